"""Keeps the list of a factory's servers up to date. Nova has no events, so it is asked what has changed.

A server that is missing from a list is only taken for gone when Nova says so of this very server.
"""

from __future__ import annotations

import asyncio
import dataclasses
import math
import time
from collections.abc import Mapping, Sequence
from http import HTTPStatus
from pathlib import Path

from vacnet.drivers.base import RefusalError
from vacnet.drivers.openstack.cloud import Cloud, LostAnswerError
from vacnet.drivers.openstack.ledger import Ledger
from vacnet.drivers.openstack.servers import BUILD, UNKNOWN, Server, find_server, list_changes, list_servers
from vacnet.machines import directory

OVERLAP_SECONDS = 30.0
"""Changes are asked for from a little earlier, because the hosts of a cloud have clocks of their own."""


class ServerList:
    """The servers of one factory."""

    full_seconds = 900.0
    """How often all servers are listed, in case a change was missed while a part of the cloud was down."""
    retry_seconds = 60.0
    """How long servers about which Nova gave no answer are not asked for again."""

    def __init__(self, cloud: Cloud, ledger: Ledger, machines: Path, factory: str, space: str) -> None:
        """`machines` has the machines' directories; `factory` and `space` are the names in the labels."""
        self.servers: Mapping[str, Server] = {}
        """By machine id. It includes discarded ones, and those that are gone but still in the ledger."""
        self._cloud = cloud
        self._ledger = ledger
        self._machines = machines
        self._factory = factory
        self._space = space
        self._full_at = -math.inf
        self._since_wall = 0.0
        self._doubted: set[str] = set()
        self._unanswered: Mapping[str, float] = {}
        """The machines about whose server nothing can be learned, with the time of the last attempt."""
        self._failed_at = -math.inf

    def doubt(self, machine_id: str) -> None:
        """Ask for a machine's server by its id, unless the next list has it."""
        self._doubted.add(machine_id)

    async def update(self) -> None:
        """Ask the cloud, and note in the ledger what it says; raises like `Cloud.send`."""
        began = time.monotonic()
        doubted = set(self._doubted)
        is_full, found = await self._list(began)
        since_wall = began + self._cloud.clock_offset - OVERLAP_SECONDS
        by_id = {server.id: server for server in found}
        news = {one.machine_id: one for one in found if not one.gone and self._is_ours(one)}
        missing = list[Server]()
        for machine_id, entry in list(self._ledger.entries.items()):
            known = self.servers.get(machine_id)
            if not entry.server or machine_id in news or (known and known.gone):
                continue
            last = known or Server(id=entry.server, machine_id=machine_id, name="", status=BUILD)
            if entry.server in by_id:
                news[machine_id] = await self._follow(last, by_id[entry.server])
            elif is_full or not known or machine_id in doubted or machine_id in self._unanswered:
                missing.append(last)
        news |= await self._ask_for(missing)
        for machine_id, server in news.items():
            if not server.gone and machine_id not in self._unanswered:
                await self._ledger.note(server, self._cloud.login.scope)
        kept = {key: server for key, server in self.servers.items() if key in self._ledger.entries}
        self.servers = kept | news
        self._doubted = self._doubted - doubted
        self._since_wall = since_wall
        self._full_at = began if is_full else self._full_at

    async def _ask_for(self, missing: Sequence[Server]) -> dict[str, Server]:
        """Ask for servers that a list has left out, as lists do while a part of the cloud is down.

        After one gets no answer, the others wait, so that they do not hold up the servers that can be seen.
        """
        found = dict[str, Server]()
        unanswered = dict[str, float]()
        has_failed = False
        for last in sorted(missing, key=lambda one: self._unanswered.get(one.machine_id, -math.inf)):
            key = last.machine_id
            now = time.monotonic()
            if has_failed or (key in self._unanswered and now < self._failed_at + self.retry_seconds):
                unanswered[key] = self._unanswered.get(key, now)
            else:
                try:
                    found[key] = await self._follow(last, await find_server(self._cloud, last.id))
                    continue
                except LostAnswerError:
                    has_failed = True
                    self._failed_at = time.monotonic()
                    unanswered[key] = now
            found[key] = last if last.began else dataclasses.replace(last, status=UNKNOWN)
        self._unanswered = unanswered
        return found

    async def _list(self, now: float) -> tuple[bool, list[Server]]:
        """Return whether all servers were listed and not only those that have changed, and the servers."""
        if now < self._full_at + self.full_seconds:
            try:
                return False, await list_changes(self._cloud, self._since_wall)
            except RefusalError as refusal:
                if refusal.code != HTTPStatus.BAD_REQUEST:
                    raise
        return True, await list_servers(self._cloud)

    def _is_ours(self, server: Server) -> bool:
        """Another space may have a factory of the same name, and this space may have been renamed."""
        is_known = server.space == self._space or server.machine_id in self._ledger.entries
        return bool(server.machine_id) and server.factory == self._factory and is_known

    async def _follow(self, last: Server, server: Server | None) -> Server:
        """Return what has become of a server of the ledger, given what Nova says under its id."""
        if server is not None and not server.gone:
            return dataclasses.replace(server, machine_id=last.machine_id)
        spec = await asyncio.to_thread(directory.read_spec, self._machines / last.machine_id)
        if spec is None:  # no machine is waiting for this news
            await self._ledger.discard(last.machine_id)
        return dataclasses.replace(last, labels=spec.labels() if spec else {}, deleting=True, gone=True)
