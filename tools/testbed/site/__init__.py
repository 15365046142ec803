"""A testbed that runs the user's own settings, on nodes that look like real hosts."""
