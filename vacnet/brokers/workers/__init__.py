"""Reads what workers tell their broker about themselves."""
