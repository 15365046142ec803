"""Tells which hosts have an older release."""

from __future__ import annotations

import re

from vacnet.api.answers import Peers


def is_older(version: str, than: str) -> bool:
    def numbers(text: str) -> list[int]:
        return [int(number) for number in re.findall("[0-9]{1,9}", text)]

    return numbers(version) < numbers(than)


def runs_old_release(peers: Peers) -> bool:
    """Return whether the factory that gave this answer cannot encrypt, whatever is installed on its host."""
    return any(key.encrypts is None for key in peers.keys)
