"""Records to which hosts a push was addressed, so that a host knows whether it was left out on purpose."""

from __future__ import annotations

from collections.abc import Sequence

from msgspec.structs import replace

from vacnet.host.pushes import Push
from vacnet.site.push.destination import Destination


def addressed(push: Push, others: Sequence[Destination]) -> Push:
    """Return a push that is also for these hosts. One that is repeated keeps its earlier addressees."""
    is_for_all = bool(others) and not any(host.is_named for host in others)
    hosts = {*push.hosts, *(host.name for host in others if host.is_named or host.error)}
    return replace(push, is_for_all=push.is_for_all or is_for_all, hosts=tuple(sorted(hosts)))


def lacks_addressees(own: Destination, others: Sequence[Destination]) -> bool:
    """Return whether a host's record of a repeated push would not tell those that miss it this time."""
    push = own.survey.push
    return bool(
        push and not push.is_for_all and any(one.error and one.name not in push.hosts for one in others)
    )
