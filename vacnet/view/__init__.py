"""What people are shown: the state of the space, and why a target was or was not chosen."""
