"""Tells the agent what the workers of this host report to their brokers."""
