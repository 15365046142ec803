"""Turns a factory's answers into tables, and draws them."""
