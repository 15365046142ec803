"""A central scheduler that knows everything: the yardstick for vacnet's rules.

It sees every queue and host without delay, even across a split, and is not misled by stuck jobs. It does not
know when jobs will come, and of their lengths only the average. It is greedy, so it is no proved bound.
"""
