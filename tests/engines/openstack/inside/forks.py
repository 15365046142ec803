"""`forks.py in-turn|together 'MODULE WORD...'...` runs OpenStack's programs, forked from one process.

Importing nova or keystone takes ten seconds; this way it happens once.
"""

import importlib
import os
import sys

manner, *lines = sys.argv[1:]
commands = [(importlib.import_module(line.split()[0]), line.split()) for line in lines]
for module, words in commands:
    if os.fork() == 0:
        sys.argv = [words[0].replace(".cmd.", "-"), *words[1:]]  # the name tells it its configuration file
        sys.exit(module.main())
    if manner == "in-turn" and os.wait()[1]:
        sys.exit(f"failed: {' '.join(words)}")
if manner == "together":
    os.waitpid(-1, 0)
    sys.exit("one of the services ended")
