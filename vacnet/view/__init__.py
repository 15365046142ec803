"""What people are shown of an agent: the space, and why a target was or was not chosen. Decides nothing."""
