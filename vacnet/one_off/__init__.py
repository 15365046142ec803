"""`vacnet exec`: one command in a machine that no factory manages, attached to the caller's streams.

`settings` finds the target, `place` gives the machine a directory and removes all of it afterwards, and `run`
starts and attends it. `processes` and `containers` extend the code that starts workers, so that both kinds of
machine stay alike. `terminal` copies input and output.
"""
