"""The control API's server on a Unix socket: what it answers, and the orders that it carries out."""
