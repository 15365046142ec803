"""Checks of this host and its settings, for `vacnet doctor` and `vacnet config check`."""
