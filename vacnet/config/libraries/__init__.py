"""What vacnet knows about each queue library without asking its broker. No other code names a library.

Each module NAME has a `LIBRARY` (see `library.py`), and `kinds.py` lists them. `recognise.py` and
`schedulers.py` ask all of them about a command. `brokers/libraries/NAME.py` has the rest.
"""
