"""Brings `conf.d` and `files` to all hosts. `far/` is what runs on each of them."""
