"""A central scheduler that knows everything: the yardstick for vacnet's rules.

It sees every queue and host without delay, even across a split, and is not misled by stuck jobs. It does not
know the future: when jobs will come, or how long they will run. It is greedy, so it is no proved bound.
"""
