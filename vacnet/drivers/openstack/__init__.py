"""Machines as servers of an OpenStack project."""
