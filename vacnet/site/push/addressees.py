"""Records to which hosts a push was addressed, so that a host knows whether it was left out on purpose."""

from __future__ import annotations

from collections.abc import Sequence

from msgspec.structs import replace

from vacnet.host.pushes import Push
from vacnet.site.push.destination import Destination
from vacnet.site.push.far.messages import History


def addressed(push: Push, others: Sequence[Destination]) -> Push:
    """Return a push that is also for these hosts. One that is repeated keeps its earlier addressees."""
    is_for_all = bool(others) and not any(host.is_named for host in others)
    hosts = {*push.hosts, *(host.name for host in others if host.is_named or host.error)}
    return replace(push, is_for_all=push.is_for_all or is_for_all, hosts=tuple(sorted(hosts)))


def with_addressees(history: History, push: Push) -> History:
    """Return a history whose first version remembers for whom it was, in case an undo restores it."""
    version, *earlier = history.versions
    return replace(
        history, versions=(replace(version, is_for_all=push.is_for_all, hosts=push.hosts), *earlier)
    )


def lacks_addressees(record: Push, push: Push) -> bool:
    """Return whether a host's record of a repeated push would not tell those that it is now for too."""
    return not record.is_for_all and (push.is_for_all or not set(push.hosts) <= set(record.hosts))
