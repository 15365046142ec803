"""How each queue library uses Redis. The module NAME has the `PARTS` of the kind NAME; see `parts.py`.

`config/libraries/NAME.py` has its traits. Tests compare both with the library itself.
"""
