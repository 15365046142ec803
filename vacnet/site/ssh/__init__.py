"""Runs programs on other hosts, through the admin's own ssh."""
