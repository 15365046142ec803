"""Questions between factories, for what is too long for a gossip row."""
