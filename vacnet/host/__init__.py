"""This host's files and sockets, as both a factory and its commands read and check them."""
