"""Checks the credentials of all targets, so that no machine is started without them."""

from __future__ import annotations

import asyncio
from collections import defaultdict
from collections.abc import Iterator, Mapping

from vacnet.config.model import Target
from vacnet.factory.host import HostMonitor, tick
from vacnet.factory.logs import Warnings
from vacnet.factory.targets import TargetCatalog
from vacnet.fetch.credentials import CredentialSource, CredentialStatus
from vacnet.problems import Problem

LOOK_SECONDS = 5.0
NOT_YET = CredentialStatus(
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
        self._looking: set[str] = set()

    async def run(self) -> None:
        """Check all targets, for ever. A command that hangs delays only the targets that use it."""
        async with asyncio.TaskGroup() as looks:
            while True:
                for target in self.note_targets():
                    if target.name not in self._looking:
                        self._looking.add(target.name)
                        looks.create_task(self._look(target))
                await tick(LOOK_SECONDS)

    def note_targets(self) -> list[Target]:
        """Return the targets that need credentials. New ones start no machines until they are checked."""
        needy = [target for target in self._targets.all() if target.needs_credentials]
        self._found = {target.name: self._found.get(target.name, NOT_YET) for target in needy}
        self._tell()
        return needy

    async def _look(self, target: Target) -> None:
        """Check the credentials of one target."""
        try:
            found = await self._source.check(target)
        finally:
            self._looking.discard(target.name)
        if target.name in self._found:
            self._found[target.name] = found
            self._tell()

    def _tell(self) -> None:
        self._host.set_credentials({name: str(finding.error or "") for name, finding in self._found.items()})
        self._warnings.replace("credentials", _lines(self._found))


def _lines(found: Mapping[str, CredentialStatus]) -> Iterator[Problem]:
    """Yield a line for each problem, not for each target, because the targets of a pipe often share one."""
    names = defaultdict[CredentialStatus, list[str]](list)
    for name in sorted(found):
        if found[name] is not NOT_YET:
            names[found[name]].append(name)
    for finding, those in names.items():
        if finding.error:
            yield finding.error.about(f"nothing starts here for {', '.join(those)}")
        elif finding.warning:
            yield finding.warning.about(", ".join(those))
