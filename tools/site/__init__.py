"""The configuration with which `make docs` builds the site."""
