"""Judges a repository by whether its client can reach a server, and decides when to ask again.

A client lists directories and opens cached files without any server, and one missing file is an error for it
although all else works. So its errors are only a reason to ask at once, and through every proxy.
"""

from __future__ import annotations

import asyncio
import random
import time
from functools import partial
from pathlib import Path

from vacnet.drivers.host import MOUNTINFO, find_mount, parse_mounts
from vacnet.drivers.process import processes
from vacnet.factory.cvmfs.child import Answer
from vacnet.factory.cvmfs.client import DIRECT, Client, parse_client
from vacnet.factory.cvmfs.probe import Failure, Prober
from vacnet.fetch.http import redact_url
from vacnet.problems import Problem

PAUSE_SECONDS = 15.0
"""The longest pause between probes, for each repository of the host: the more it has, the rarer they are."""
PAUSE_SECONDS_MAX = 300.0
"""With this, a repository is probed about as often as its client looks for a new revision."""
FAILING_PAUSE_SECONDS_MAX = 45.0
ERROR_PAUSE_SECONDS = 15.0
"""Errors bring a probe forward only this often, because a program may try a bad file all the time."""
AGE_SECONDS_MAX = 15
"""How old a proxy's copy may be for a regular probe, so that many hosts share one request to the server."""
CONFIRMED_SECONDS = 1
"""Machines that start within this time share one probe, and a proxy's copy may be only this old."""
SUSPICION_SECONDS = 600.0
"""How long an error may be blamed on one bad proxy among good ones. A client that is stuck with that proxy
fails again within this time, when it looks for a new revision."""
RETRY_SECONDS = 2.0
"""A probe that fails is repeated after this time, because one request may get lost."""


class ServerWatch:
    """Follows the servers of one repository."""

    def __init__(self, path: Path, prober: Prober) -> None:
        self._path = path
        self._prober = prober
        self._probing = asyncio.Lock()
        self._client: Client | None = None
        self._directory = path
        self._repositories = 1
        self._failure: Failure | None = None
        self._confirmed_until = 0.0
        self._due_at = 0.0
        self._errors_ignored_until = 0.0
        self._errors_when_good = 0
        self._errors_seen = 0
        self._suspicious_until = 0.0
        self._has_answered = False

    @property
    def problem(self) -> Problem | None:
        return _explain(self._path, self._failure) if self._failure else None

    async def check(self, answer: Answer, repositories: int) -> None:
        """Probe if that is due. The host needs this number of `repositories`."""
        async with self._probing:
            self._client = parse_client(answer.attributes)
            self._directory = answer.directory
            self._repositories = repositories
            if self._client is None:
                self._failure = None
                return
            if self._client.errors != self._errors_seen:
                self._errors_seen = self._client.errors
                self._suspicious_until = time.monotonic() + SUSPICION_SECONDS
            has_failed = self._client.errors != self._errors_when_good
            is_urgent = has_failed and not self._failure and time.monotonic() >= self._errors_ignored_until
            if is_urgent:
                self._errors_ignored_until = time.monotonic() + ERROR_PAUSE_SECONDS
            if is_urgent or time.monotonic() >= self._due_at:
                # A proxy's copy from before a failure must not end the warning.
                await self._judge(self._client, 0 if self._failure else AGE_SECONDS_MAX)

    async def confirm(self) -> None:
        """Probe for a machine that is about to start, unless that was just done for another."""
        asked_at = time.monotonic()
        async with self._probing:
            if self._client and not self._failure and asked_at >= self._confirmed_until:
                self._confirmed_until = time.monotonic() + CONFIRMED_SECONDS
                await self._judge(self._client, CONFIRMED_SECONDS)

    async def _judge(self, client: Client, max_age: int) -> None:
        failures = await self._probe(client, max_age)
        if self._failure not in failures:  # each change of the warning is an event
            self._failure = failures[0] if failures else None
        if not failures:
            self._errors_when_good = client.errors
        self._due_at = time.monotonic() + self._pause()

    async def _probe(self, client: Client, max_age: int) -> list[Failure]:
        has_failed = client.errors != self._errors_when_good
        may_use_other_proxy = not client.lists_proxies and not has_failed
        if may_use_other_proxy or not _has_local_client(self._directory):
            return []
        if has_failed and time.monotonic() < self._suspicious_until:
            probe = partial(self._prober.probe_each_proxy, client)
        else:
            probe = partial(self._prober.probe, client, max_age)
        failures = await probe()
        if failures and client.may_be_preloaded and not self._has_answered:
            return []
        if failures and self._failure is None:
            await asyncio.sleep(RETRY_SECONDS)
            failures = await probe()
        if not failures:
            self._has_answered = True
        return failures

    def _pause(self) -> float:
        limit = FAILING_PAUSE_SECONDS_MAX if self._failure else PAUSE_SECONDS_MAX
        return min(PAUSE_SECONDS * self._repositories, limit) * random.uniform(0.5, 1.0)


def _has_local_client(directory: Path) -> bool:
    """Return True for a FUSE mount. NFS can pass on the attributes of a client on another host."""
    mount = find_mount(directory, parse_mounts(processes.text(MOUNTINFO)))
    return mount is not None and mount.kind.partition(".")[0] == "fuse"


def _explain(path: Path, failure: Failure) -> Problem:
    server = redact_url(failure.server)
    is_direct = failure.proxy == DIRECT
    way = "without a proxy" if is_direct else f"through the proxy {redact_url(failure.proxy)}"
    suspects = "that server and this host's network" if is_direct else "that proxy and that server"
    return Problem(
        "cvmfs.unreachable",
        f"{path} cannot be downloaded: asking {server} {way} failed because {failure.reason}",
        f"check {suspects}, and any others that `cvmfs_config showconfig {path.name}` lists as "
        "CVMFS_SERVER_URL and CVMFS_HTTP_PROXY",
    )
