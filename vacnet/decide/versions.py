"""Which of two hosts has the newer version of a target, and whether a push was addressed to a host.

Revisions cannot be compared between hosts, but pushes have an order. So the *version* of a target is twice
the number of the push that last changed what it runs. After an edit that is not pushed yet, it is one more
than twice the number of the host's last push.
"""

from __future__ import annotations

from collections.abc import Iterable
from itertools import islice

import msgspec

from vacnet.gossip.constants import AWAITED_MAX
from vacnet.gossip.rows import SharedSettings
from vacnet.gossip.security import factory_id

MARK_BYTES = 2
DELIVERY_SECONDS = 120.0
"""How long a host that has returned waits for the delivery of a push, before it warns."""


class Version(msgspec.Struct, frozen=True):
    """One target on this host."""

    number: int = 0
    includes: int = 0
    """The highest version that it is up to date with, since later pushes may have left it as it was."""
    push_read: int = 0
    """The last push of which the factory has certainly read all files."""


NO_VERSION = Version()


def pushed(changed_in: int, generation: int) -> Version:
    """Return the version on a host that has push `generation`, if push `changed_in` last changed it."""
    return Version(2 * changed_in, 2 * generation, generation)


def edited(generation: int) -> Version:
    """Return the version after an edit on a host that has push `generation`."""
    return Version(2 * generation + 1, 2 * generation + 1, generation)


class MissedPush(msgspec.Struct, frozen=True):
    """A push that was addressed to this host, and a host that has it."""

    generation: int
    factory: str
    is_delivered: bool = False
    """Whether that host delivers it."""


def marks_of(factories: Iterable[str]) -> bytes:
    """Return `SharedSettings.awaited` for the first of these factories."""
    return b"".join(factory_id(name.lower())[:MARK_BYTES] for name in islice(factories, AWAITED_MAX))


def has_missed(factory: str, generation: int, other: SharedSettings) -> bool:
    """Return whether another host has a later push than `generation` that was addressed to a factory.

    A host that has never had a push may get its settings by other means, so it has to be named.
    """
    if other.generation <= generation:
        return False
    marks = (other.awaited[at : at + MARK_BYTES] for at in range(0, len(other.awaited), MARK_BYTES))
    return (other.is_for_all and generation > 0) or marks_of([factory]) in marks
