"""Unpacks archives with tar. Python's own safe way needs 3.11.4, and Debian 12 has 3.11.2."""

import subprocess


def unpack(archive, directory):
    subprocess.run(["tar", "--extract", "--no-same-owner", "--file", archive, "-C", directory], check=True)
