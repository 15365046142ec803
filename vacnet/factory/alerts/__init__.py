"""Tells the admin of problems anywhere in the space, through `alert_command`."""
