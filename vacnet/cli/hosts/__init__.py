"""Commands for other hosts, through the admin's own ssh."""
