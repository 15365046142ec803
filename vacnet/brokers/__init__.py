"""Asks queues how many jobs wait and run: by a `work_command`, or with a client for the target's `queue`."""
