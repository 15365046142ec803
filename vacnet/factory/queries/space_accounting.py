"""What machines used across the space: asks all factories, checks their answers and adds them up."""

from __future__ import annotations

import asyncio
import time
from collections.abc import Awaitable, Callable, Iterable, Mapping
from functools import partial
from http import HTTPStatus
from itertools import chain, pairwise
from operator import attrgetter

from msgspec.structs import astuple

from vacnet.accounting.usage import ROUNDING_SECONDS, UsageTable
from vacnet.api.accounting import ASKING_SECONDS, Promise, SpaceAccounting
from vacnet.api.answers import Accounting, RefusedError
from vacnet.api.history import AccountingOwner
from vacnet.api.space import FactoryState
from vacnet.config.sections import BENCHMARKS
from vacnet.factory.accounting_export import accounting_owner
from vacnet.factory.queries.ask_all import ask_all
from vacnet.factory.queries.own_accounting import (
    MACHINES,
    OWN_ROWS_MAX,
    PAGE_MACHINES_MAX,
    SUMS,
    OwnAccounting,
    Sums,
)
from vacnet.factory.queries.remote import RemoteFactories
from vacnet.gossip.constants import TARGETS_MAX
from vacnet.gossip.liveness import Liveness
from vacnet.gossip.messages import Topic

COUNTING_SECONDS = 7.0
"""How long a factory may count. Any longer, and repeated queries would use up its `ANSWERS_AT_ONCE_MAX`."""
ROWS_MAX = 50_000
"""Factories whose rows of usage and promises would exceed it are left out."""
TEXT_MAX = 256
FIGURE_MAX = 1e18
LIFE_SECONDS_MAX = 1e10
NOT_ASKED: Mapping[str, str] = {Liveness.DEPARTED: "remote.departed", Liveness.UNKNOWN: "remote.unheard"}


async def space_accounting(
    own: OwnAccounting,
    remote: RemoteFactories,
    factories: Iterable[FactoryState],
    period: tuple[int, int],
    *,
    months: bool,
) -> SpaceAccounting:
    """Ask the live factories, and name all other `factories`: one that is away now may have worked before."""
    owner = accounting_owner(own.settings())
    since, until = period
    live, silent = remote.others()
    away = {one.name: NOT_ASKED[one.state] for one in factories if one.state in NOT_ASKED}

    async def ask(name: str) -> Sums:
        if name == owner.factory:
            return await own.sums(since, until, months=months)
        subject = f"{SUMS} {since} {until} {months:d}"
        sums: Sums = await remote.document(live[name], Topic.ACCOUNTING, subject, Sums, COUNTING_SECONDS)
        return sums

    return await add_up(owner, live, ask, silent | away)


async def add_up(
    owner: AccountingOwner,
    others: Iterable[str],
    ask: Callable[[str], Awaitable[Sums]],
    away: Mapping[str, str],
) -> SpaceAccounting:
    """Add up the sums of the `owner` and the `others`. `ask` raises RefusedError if one gives none."""
    totals = _Totals()
    missing = await ask_all((owner.factory, *others), partial(_checked, ask), totals.take, ASKING_SECONDS)
    return SpaceAccounting(
        factory=owner.factory,
        time=time.time(),
        owner=owner,
        usage=tuple(totals.table.rows.values()),
        promises=tuple(totals.promises.values()),
        counted=totals.counted,
        missing={**away, **missing},
        without_benchmark=tuple(sorted(totals.without_benchmark)),
    )


class _Totals:
    """The sums so far. Where shares differ, the largest counts, so that every host gives the same report."""

    def __init__(self) -> None:
        self.table = UsageTable()
        self.promises: dict[str, Promise] = {}
        self.counted: dict[str, int] = {}
        self.without_benchmark: list[str] = []

    def take(self, name: str, sums: Sums) -> bool:
        """Add a factory's sums; return False if there is no room for them."""
        rows = len(self.table.rows) + len(self.promises) + len(sums.usage) + len(sums.promises)
        if rows > ROWS_MAX or len(sums.usage) > OWN_ROWS_MAX:
            return False
        self.table.join(sums.usage)
        for one in sums.promises:
            if (known := self.promises.setdefault(one.target, one)) != one:
                self.promises[one.target] = max(known, one, key=attrgetter("share", "group"))
        self.counted[name] = sum(one.machines for one in sums.usage)
        if not all(one.benchmark for one in sums.usage):
            self.without_benchmark.append(name)
        return True


async def _checked(ask: Callable[[str], Awaitable[Sums]], name: str) -> Sums:
    sums = await ask(name)
    rows = map(astuple, chain(sums.usage[:OWN_ROWS_MAX], sums.promises))
    if len(sums.promises) > TARGETS_MAX or not _are_plain(rows):
        raise _invalid(name)
    return sums


async def accounting_of(
    own: OwnAccounting, remote: RemoteFactories, name: str, period: tuple[int, int], after: int
) -> Accounting:
    """Return a factory's first machines with a serial above `after`; raise RefusedError if it gives none."""
    member = remote.find(name)
    since, until = period
    if member.itself:
        return await own.machines(since, until, after)
    subject = f"{MACHINES} {since} {until} {after}"
    page: Accounting = await remote.document(member, Topic.ACCOUNTING, subject, Accounting, COUNTING_SECONDS)
    if not await asyncio.to_thread(is_valid_page, page, member.name, period, after):
        raise _invalid(member.name)
    return page


def is_valid_page(page: Accounting, name: str, period: tuple[int, int], after: int) -> bool:
    """Return whether a factory sent the machines that were asked for, and records can be made of them."""
    machines = page.machines
    since, until = period
    return (
        page.owner.factory == name
        and len(machines) <= PAGE_MACHINES_MAX
        and _are_plain(map(astuple, (page.owner, *machines)))
        and {page.owner.benchmark_name, *(one.benchmark_name for one in machines)} <= {"", *BENCHMARKS}
        and all(since <= one.ended + ROUNDING_SECONDS < until for one in machines)
        and all(one.wall_seconds < LIFE_SECONDS_MAX for one in machines)
        and all(earlier < later for earlier, later in pairwise((after, *(one.serial for one in machines))))
    )


def _are_plain(rows: Iterable[tuple[str | float, ...]]) -> bool:
    """Return whether all texts are short lines, and all numbers can be added up."""
    return all(
        len(value) <= TEXT_MAX and value.isprintable() if isinstance(value, str) else 0 <= value < FIGURE_MAX
        for value in set(chain.from_iterable(rows))
    )


def _invalid(name: str) -> RefusedError:
    text = f"the accounting of {name} has impossible values"
    remedy = "run `vacnet accounting` on its host"
    return RefusedError(HTTPStatus.CONFLICT, "remote.invalid", text, remedy)
