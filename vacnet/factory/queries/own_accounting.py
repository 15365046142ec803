"""One factory's part of the accounting of its space: its sums, or its machines page by page."""

from __future__ import annotations

import re
import time
from collections.abc import Callable, Iterable
from functools import partial

import msgspec

from vacnet.accounting.usage import ROUNDING_SECONDS, UsageTable
from vacnet.api.accounting import Promise, Usage
from vacnet.api.answers import Accounting
from vacnet.config.model import Target
from vacnet.config.site import Settings
from vacnet.factory.accounting_export import accounting_owner
from vacnet.record.accounting import batches, serials_between
from vacnet.record.store import Record
from vacnet.record.writer import WritePriority

SUMS = "sums"
MACHINES = "machines"
_SUBJECT = re.compile(f"({SUMS}|{MACHINES})" + 3 * " ([0-9]{1,18})")

PAGE_MACHINES_MAX = 2000
STEP_MACHINES_MAX = 10_000
"""Machines that the record adds up in one step, so that writes do not wait long."""
OWN_ROWS_MAX = 10_000
"""Three years of 256 targets, month by month."""


class Sums(msgspec.Struct, frozen=True):
    """What one factory's machines used, and what its settings promise."""

    usage: tuple[Usage, ...]
    """More than `OWN_ROWS_MAX` rows mean that the factory stopped counting."""
    promises: tuple[Promise, ...]


class OwnAccounting(msgspec.Struct, frozen=True):
    """Reads the machines whose records for APEL end from `since` until `until`, in Unix seconds."""

    record: Record
    settings: Callable[[], Settings]
    targets: Callable[[], Iterable[Target]]

    async def document(self, subject: str) -> Sums | Accounting | None:
        """Return what another factory asks for; None if the subject means nothing."""
        if (found := _SUBJECT.fullmatch(subject)) is None:
            return None
        since, until, third = map(int, found.groups()[1:])
        if found[1] == SUMS:
            return await self.sums(since, until, months=bool(third))
        return await self.machines(since, until, after=third)

    async def machines(self, since: int, until: int, after: int) -> Accounting:
        """Return the first machines with a serial above `after`."""
        owner = accounting_owner(self.settings())
        machines = await self.record.accounted_after(
            after, PAGE_MACHINES_MAX, since - ROUNDING_SECONDS, until - ROUNDING_SECONDS
        )
        return Accounting(factory=owner.factory, time=time.time(), owner=owner, machines=tuple(machines))

    async def sums(self, since: int, until: int, *, months: bool) -> Sums:
        table = UsageTable()
        owner = accounting_owner(self.settings())
        begin = since - ROUNDING_SECONDS
        end = until - ROUNDING_SECONDS
        serials = await self.record.run(partial(serials_between, since=begin, until=end), WritePriority.READ)
        while serials and len(table.rows) <= OWN_ROWS_MAX:
            step = partial(
                batches, serials=serials[:STEP_MACHINES_MAX], months=months, since=begin, until=end
            )
            table.add_batches(await self.record.run(step, WritePriority.READ), owner)
            serials = serials[STEP_MACHINES_MAX:]
        promises = (
            Promise(one.name, one.accounting_fqan or one.name, one.target_share) for one in self.targets()
        )
        return Sums(tuple(table.rows.values()), tuple(promises))
