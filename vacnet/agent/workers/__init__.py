"""What this host's workers do, as far as their broker or a health check tells it.

`news` has the events, and `watch` takes them for one target. `activity` follows one worker, and `throughput`
counts jobs. `replacements` decides when a worker that is stuck or unhealthy may be replaced.
"""
