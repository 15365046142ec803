"""The checks of a host that concern only one engine. `table.py` says which engine has which."""
