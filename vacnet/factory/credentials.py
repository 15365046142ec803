"""Checks the credentials of all targets, so that no machine is started without them."""

from __future__ import annotations

import asyncio
from collections import defaultdict
from collections.abc import Iterator, Mapping

from vacnet.api.conditions import Topic
from vacnet.api.rules import Rule
from vacnet.config.model import Target
from vacnet.factory.health.warnings import Warnings
from vacnet.factory.host import HostMonitor, tick
from vacnet.factory.targets import TargetCatalog
from vacnet.fetch.credentials import CredentialSource, CredentialStatus
from vacnet.problems import Problem

CHECK_SECONDS = 5.0
UNCHECKED = CredentialStatus(
    error=Problem("credentials.unchecked", "this target's credentials have not been checked yet")
)


class CredentialWatch:
    """Checks the credentials of all targets regularly."""

    def __init__(
        self, targets: TargetCatalog, source: CredentialSource, host: HostMonitor, warnings: Warnings
    ) -> None:
        """Report missing credentials to `host`, which then starts no machines, and to `warnings`."""
        self._targets = targets
        self._source = source
        self._host = host
        self._warnings = warnings
        self._found: dict[str, CredentialStatus] = {}
        self._checking: set[str] = set()

    async def run(self) -> None:
        """Check all targets, for ever. A command that hangs delays only the targets that use it."""
        async with asyncio.TaskGroup() as checks:
            while True:
                for target in self.note_targets():
                    if target.name not in self._checking:
                        self._checking.add(target.name)
                        checks.create_task(self._check(target))
                await tick(CHECK_SECONDS)

    def note_targets(self) -> list[Target]:
        """Return the targets that need credentials. New ones start no machines until they are checked."""
        targets = [target for target in self._targets.all() if target.needs_credentials]
        self._found = {target.name: self._found.get(target.name, UNCHECKED) for target in targets}
        self._report()
        return targets

    async def _check(self, target: Target) -> None:
        try:
            found = await self._source.check(target)
        finally:
            self._checking.discard(target.name)
        if target.name in self._found:
            self._found[target.name] = found
            self._report()

    def _report(self) -> None:
        errors = {name: status.error for name, status in self._found.items()}
        self._host.set_blocked({Rule.CREDENTIALS_AWAY: errors})
        needed = {name: status for name, status in self._found.items() if not self._host.facts.declines(name)}
        self._warnings.replace(Topic.CREDENTIALS, _problems(needed))


def _problems(found: Mapping[str, CredentialStatus]) -> Iterator[Problem]:
    """Yield each problem once, not once per target, because the targets of a pipe often share one."""
    targets = defaultdict[CredentialStatus, list[str]](list)
    for name in sorted(found):
        if found[name] is not UNCHECKED:
            targets[found[name]].append(name)
    for status, names in targets.items():
        if status.error:
            yield status.error.about(f"no machines can start on this host for {', '.join(names)}")
        elif status.warning:
            yield status.warning.about(", ".join(names))
