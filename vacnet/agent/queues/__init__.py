"""Targets whose queue says how many jobs wait: who asks it, and how many machines the answer calls for."""
