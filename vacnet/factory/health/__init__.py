"""Detects problems of the host, and notices when a running factory does no useful work or loses work."""
