"""The versions of the protocol, and how two factories agree on one."""

from __future__ import annotations

from vacnet.gossip.security import VERSION

VERSION_MIN = VERSION_MAX = VERSION
"""What this release supports. A change needs a new version only if older releases would misunderstand it."""


def common_version(lowest: int, highest: int) -> int | None:
    """Return the highest version that both factories support, or None."""
    highest = min(highest, VERSION_MAX)
    return highest if highest >= max(lowest, VERSION_MIN) else None


def mismatch_message(lowest: int, highest: int) -> str:
    """Explain why a factory that supports only these versions cannot join, and what to update."""
    older = "this host" if lowest > VERSION_MAX else "the other host"
    theirs = _versions(lowest, highest)
    ours = _versions(VERSION_MIN, VERSION_MAX)
    return (
        f"the peer speaks {theirs} of the gossip protocol, but this factory speaks only {ours}; upgrade "
        f"vacnet on {older}"
    )


def _versions(lowest: int, highest: int) -> str:
    return f"version {lowest}" if lowest == highest else f"versions {lowest} to {highest}"
