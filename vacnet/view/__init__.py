"""Reads an agent for people and for the daemon: the space, reasons for decisions, and what gets done."""
