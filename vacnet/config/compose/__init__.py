"""Converts a service of a Compose project into a target. Compose itself has parsed the files."""
