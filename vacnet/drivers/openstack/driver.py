"""Runs machines as servers of an OpenStack project.

- A start ends when the cloud has built the server. So a server that it refuses late, for its quota or for
  lack of hosts, never becomes a machine.
- Nova has no events. All callers share one list of the servers, and lists keep a distance. A server that is
  missing from a list is only taken for gone when Nova says so of this very server.
- A server is deleted in the background, again and again, until it is gone with its ports and volumes. The
  `Ledger` keeps track of that across restarts.
"""

from __future__ import annotations

import asyncio
import dataclasses
import math
import time
from collections.abc import Mapping, Sequence
from contextlib import suppress
from pathlib import Path
from urllib.parse import quote

import msgspec
import structlog
from msgspec.structs import replace

from vacnet.config.model import Model, Network, Settings, Target
from vacnet.config.sections import MIB, DockerSettings, OpenStackSettings
from vacnet.drivers.base import RefusalError
from vacnet.drivers.engine import PAUSED, EngineDriver
from vacnet.drivers.openstack.cloud import COMPUTE, SECTION, Cloud, LostAnswerError
from vacnet.drivers.openstack.container import with_container_end
from vacnet.drivers.openstack.images import PROJECT_IMAGE, Image, Uploads, check_unpinned, find_named
from vacnet.drivers.openstack.ledger import Ledger, sweep
from vacnet.drivers.openstack.project import Project
from vacnet.drivers.openstack.quota import Needs, Offer
from vacnet.drivers.openstack.request import is_container, make_user_data, server_request
from vacnet.drivers.openstack.servers import (
    BUILD,
    ERROR,
    PAUSED_STATES,
    UNKNOWN,
    Server,
    find_fault,
    find_server,
    list_servers,
    save_console,
)
from vacnet.machines import directory
from vacnet.machines.driver import Images, MachineStatus, MetadataService, UnavailableError
from vacnet.machines.spec import CONSOLE, JOBOUTPUTS, Spec
from vacnet.problems import Problem
from vacnet.throttle import Throttle

BUILD_POLL_SECONDS_MAX = 10.0
PROBE_SECONDS = 6.0
"""The factory waits little longer for a probe."""
DELETE_SECONDS = 20.0
"""For this long after a deletion, lists follow each other closely: the quota is about to become free."""
REMEDIES = {
    r"quota|limit ?exceeded|maximum number of": "if this goes on, ask for a larger quota",
    r"no valid host|not enough hosts|maximum number of retries|exhausted all hosts|no more ip addresses": (
        "the cloud is full, and the factory tries again; if this goes on, ask the cloud's admins"
    ),
    r"security.?group": f"check security_groups in {SECTION}",
    r"network": f"check network in {SECTION}",
    r"key_name|keypair": f"check key_name in {SECTION}",
    r"availability zone": f"check availability_zones in {SECTION}",
    r"flavor": f"choose other flavors in {SECTION}",
    r"policy|not authorized|forbidden": "ask the cloud's admins for the role member in the project",
}

log = structlog.get_logger(__name__)


class _Id(msgspec.Struct):
    id: str


class _Created(msgspec.Struct):
    server: _Id


class OpenStackDriver(EngineDriver[Server]):
    """The driver of one project."""

    name = "openstack"
    models = frozenset(Model) - {Model.PROCESS}
    remote = True
    engine = "OpenStack"
    objects = "servers"
    remedies = REMEDIES
    ask_again_seconds = 3.0
    list_seconds = 2.0
    """Least time between two lists."""
    lost_seconds = 30.0
    """How long a start looks for a server whose request got no answer."""
    report_seconds = 20.0
    """What a server gets beyond its grace period, to hear of the stop and to send its last files."""
    sweep_seconds = 60.0
    """Least time between two attempts to delete the same thing."""

    def __init__(
        self,
        settings: OpenStackSettings,
        state_directory: Path,
        factory: str,
        space: str,
        images: Images,
        metadata: MetadataService,
        *,
        leftovers: frozenset[str] = frozenset(),
    ) -> None:
        """`factory` and `space` are the names in the labels of the servers."""
        super().__init__(state_directory, address=settings.cloud, leftovers=leftovers)
        self._needed.set()  # even if the state directory is new: servers cost money
        self.cloud = Cloud(settings)
        self.project = Project(self.cloud, settings)
        self._factory, self._space = factory, space
        self._images, self._metadata = images, metadata
        self._docker = DockerSettings()
        self._uploads = Uploads(self.cloud, factory)
        self._ledger = Ledger(state_directory / self.name / quote(settings.cloud, safe=""))
        self._servers: Mapping[str, Server] = {}
        """As last listed, by machine id, including discarded ones."""
        self._listed_at = -math.inf
        self._since: Mapping[tuple[str, str], float] = {}
        """When each server was first seen with its status."""
        self._swept: dict[tuple[str, bool], float] = {}
        """When it was last tried to delete a machine's server (True) or the rest (False)."""
        self._warnings = Throttle()

    def use(self, settings: Settings) -> None:
        self.project.use(settings.openstack)
        self._docker = settings.docker

    def offer(self, targets: Sequence[Target]) -> Offer:
        """Return what the project had room for when it was last asked."""
        unfit = {one.name: str(why) for one in targets if (why := why_unfit(one, self.project.settings))}
        offer = self.project.offer(target for target in targets if target.name not in unfit)
        return replace(offer, unfit={**offer.unfit, **unfit})

    async def close(self) -> None:
        await super().close()
        await self._uploads.close()
        await self.project.close()
        self.cloud.close()

    async def _check(self) -> None:
        await self._metadata.listen_remote(self._machines)
        await self.project.refresh(PROBE_SECONDS)

    # --- listing ------------------------------------------------------------------------------

    async def _wait_for_turn(self) -> None:
        await asyncio.sleep(max(0.0, self._listed_at + self.list_seconds - time.monotonic()))

    async def _snapshot(self) -> Mapping[str, Server]:
        with suppress(UnavailableError):  # first: servers report to the factory even while the API is away
            await self._metadata.listen_remote(self._machines)
        try:
            servers = {one.machine_id: one for one in await list_servers(self.cloud) if self._is_ours(one)}
            for machine_id, entry in list(self._ledger.entries.items()):
                if entry.server and machine_id not in servers:
                    servers[machine_id] = await self._look_for(machine_id, entry.server)
        finally:
            self._listed_at = time.monotonic()
        existing = {key: server for key, server in servers.items() if not server.gone}
        for server in existing.values():
            await self._ledger.note(server.machine_id, server.id, server)
        self._servers = servers
        self.project.count(existing, self._ledger.is_discarded)
        states = ((server.id, server.status) for server in servers.values())
        self._since = {state: self._since.get(state, self._listed_at) for state in states}
        self.undeleted = frozenset(key for key, entry in self._ledger.entries.items() if entry.server)
        self._run("sweep", self._sweep)
        return {key: self._judge(one) for key, one in servers.items() if not self._ledger.is_discarded(key)}

    def _is_ours(self, server: Server) -> bool:
        """Another space may have a factory of the same name, and this space may have been renamed."""
        is_known = server.space == self._space or server.machine_id in self._ledger.entries
        return server.factory == self._factory and is_known

    async def _look_for(self, machine_id: str, server_id: str) -> Server:
        """Ask for a server that a list has left out, as lists do while a part of the cloud is down."""
        last = self._servers.get(machine_id)
        if last is not None and last.gone:
            return last
        last = last or Server(id=server_id, machine_id=machine_id, name="", status=BUILD)
        try:
            server = await find_server(self.cloud, server_id)
        except LostAnswerError:  # only this server is unknown
            return dataclasses.replace(last, status=UNKNOWN) if last.status == BUILD else last
        if server is not None:
            return dataclasses.replace(server, machine_id=machine_id)
        spec = await asyncio.to_thread(directory.read_spec, self._machines / machine_id)
        if spec is None:  # no machine is waiting for this news
            await self._ledger.discard(machine_id)
        return dataclasses.replace(last, labels=spec.labels() if spec else {}, deleting=True, gone=True)

    def _judge(self, server: Server) -> Server:
        """Mark a server that has been building or paused for too long."""
        seconds, build_seconds = (
            self._listed_at - self._since[server.id, server.status],
            self.project.settings.build_seconds,
        )
        is_building = server.status == BUILD or (server.status == UNKNOWN and not server.began)
        if is_building and seconds > build_seconds:
            return dataclasses.replace(server, overdue=f"the cloud did not start it within {build_seconds} s")
        if server.status in PAUSED_STATES and seconds > self.pause_seconds:
            return dataclasses.replace(server, overdue=PAUSED)
        return server

    async def _describe(self, objects: Sequence[Server]) -> Mapping[str, MachineStatus]:
        ended = [server for server in objects if not server.running]
        found = await asyncio.to_thread(lambda: list(map(self._describe_end, ended))) if ended else []
        running = (server.describe() for server in objects if server.running)
        return {status.machine_id: status for status in (*running, *found)}

    def _describe_end(self, server: Server) -> MachineStatus:
        """Return the status of an ended server. If it has said how it ended, that counts. Blocks."""
        home = self._machines / server.machine_id
        status = with_container_end(server.describe(), home)
        has_spoken = status.exit_code is not None or directory.read_message(home / JOBOUTPUTS) is not None
        return replace(status, lost="") if has_spoken and server.deleting else status

    # --- starting -----------------------------------------------------------------------------

    async def _create(self, spec: Spec) -> str:
        if spec.id not in self._ledger.entries:
            await self._request_server(spec)
        return await self._wait_until_built(spec)

    async def _request_server(self, spec: Spec) -> None:
        settings = self.project.settings
        if why := why_unfit(spec.target, settings):
            raise UnavailableError(why)
        await self.project.refresh()
        base_url = "" if spec.target.network is Network.NONE else await self._metadata.add_remote(spec)
        user_data = await asyncio.to_thread(make_user_data, spec, base_url, self._docker)
        image = await self._find_image(spec)
        needs = Needs(
            spec.processors, max(spec.memory_bytes, image.min_ram * MIB), spec.disk_bytes, image.root_bytes
        )
        flavor, networks = self.project.reserve(spec.id, needs), self.project.networks
        body = server_request(
            spec,
            settings,
            image=image,
            flavor=flavor,
            networks=networks,
            user_data=user_data,
            base_url=base_url,
        )
        await self._ledger.add(spec.id)
        try:
            created = await self.cloud.send(COMPUTE, "/servers", body, _Created)
        except LostAnswerError as error:
            self._warn("openstack.answer-lost", spec.id, error)
        except RefusalError:
            await self._ledger.forget(spec.id)
            self.project.doubt()
            raise
        else:
            await self._ledger.note(spec.id, created.server.id)
            log.info("openstack.create", id=spec.id, server=created.server.id, flavor=flavor.name)

    async def _find_image(self, spec: Spec) -> Image:
        target = spec.target
        if is_container(target):
            unpinned = {"image_sha256": "", "image_sha512": "", "image_signing_dn": ""}
            image = self.project.settings.container_image
            target = replace(target, machine_model=Model.VM, root_image=image, **unpinned)
        if target.root_image.startswith(PROJECT_IMAGE):
            check_unpinned(target)
            return await find_named(self.cloud, target.root_image.removeprefix(PROJECT_IMAGE))
        try:
            return await self._uploads.provide(await self._images.hold(target, spec.directory))
        finally:
            await self._images.release(spec.directory)

    async def _wait_until_built(self, spec: Spec) -> str:
        """Return the id of a machine's server once it runs.

        If the cloud stops answering, the server may well run. So in the end it counts as started, and the
        first list that succeeds shows what became of it.
        """
        began = time.monotonic()
        while True:
            waited = time.monotonic() - began
            try:
                server = (await self._list_objects()).get(spec.id)
            except UnavailableError:
                if waited > self.project.settings.build_seconds:
                    return self._ledger.entries[spec.id].server
            else:
                if server is not None and server.began:
                    return server.id
                await self._check_building(spec, server, waited)
            await asyncio.sleep(min(waited / 5, BUILD_POLL_SECONDS_MAX))

    async def _check_building(self, spec: Spec, server: Server | None, waited_seconds: float) -> None:
        """Raise an error if a server that has not begun to run never will."""
        entry = self._ledger.entries.get(spec.id)
        if entry is None or entry.discarded or (server and server.deleting):
            raise UnavailableError("openstack.deleted", "the server was deleted before it had started")
        if server is None and not entry.server and waited_seconds > self.lost_seconds:
            text = f"cloud {self.cloud.name} gave no clear answer to the request for a server, and made none"
            raise UnavailableError("openstack.answer-lost", text)
        if server and server.status == ERROR:
            self.project.doubt()
            if fault := server.fault or await find_fault(self.cloud, server.id):
                raise RefusalError(0, fault)
            text = f"cloud {self.cloud.name} could not build {server}, and gives no reason"
            raise UnavailableError("openstack.build-failed", text, "if this goes on, ask the cloud's admins")
        if server and server.overdue:
            remedy = f"ask the cloud's admins, or raise build_seconds in {SECTION}"
            raise UnavailableError("openstack.build-slow", f"{server} is deleted: {server.overdue}", remedy)

    # --- ending -------------------------------------------------------------------------------

    async def _ask_to_end(self, obj: Server, grace_seconds: float) -> bool:
        with suppress(RefusalError, UnavailableError, OSError):
            await save_console(self.cloud, obj, self._machines / obj.machine_id / CONSOLE)
        try:
            await self.cloud.send(COMPUTE, f"/servers/{obj.id}/action", {"os-stop": None}, object)
        except RefusalError:  # 409: it is still building, or already stopping
            if obj.status == BUILD:
                return False
        return await self._has_ended(obj, grace_seconds + self.report_seconds)

    async def _kill(self, obj: Server) -> None:
        """Delete the server, because Nova has no other way to end one at once."""
        try:
            await self._delete(obj)
        except RefusalError as refusal:
            text = f"{obj} cannot be deleted: {refusal.message}"
            remedy = f"if it is locked, run `openstack server unlock {obj.id}`"
            raise UnavailableError("openstack.cannot-delete", text, remedy) from None

    async def _is_running(self, obj: Server) -> bool:
        if self._ledger.is_discarded(obj.machine_id):
            return False
        server = (await self._list_objects()).get(obj.machine_id)
        return server is not None and server.running

    async def _delete(self, obj: Server) -> None:
        if not obj.gone:
            await self.cloud.delete(COMPUTE, f"/servers/{obj.id}")
        self._swept[obj.machine_id, True] = time.monotonic()
        await self._ledger.discard(obj.machine_id)

    async def _clean_up(self, machine_id: str) -> None:
        await self._ledger.discard(machine_id)
        self.project.release(machine_id)
        self._poll_soon(machine_id)
        await self._metadata.remove_client(machine_id)

    async def _sweep(self) -> None:
        """Delete what is left of discarded machines."""
        for machine_id in list(filter(self._ledger.is_discarded, self._ledger.entries)):
            server, now = self._servers.get(machine_id), time.monotonic()
            if server is None and self._ledger.entries[machine_id].server:
                continue  # it is newer than the list
            server = None if server and server.gone else server
            key = machine_id, server is not None
            waited_seconds = now - self._swept.get(key, -math.inf)
            if server is not None and waited_seconds < DELETE_SECONDS:
                self._poll_soon(machine_id)
            if waited_seconds >= self.sweep_seconds:
                self._swept[key] = now
                try:
                    await sweep(self.cloud, self._ledger, machine_id, server)
                except (RefusalError, UnavailableError) as error:
                    self._warn("openstack.not-deleted", machine_id, error)
        self._swept = {key: at for key, at in self._swept.items() if key[0] in self._ledger.entries}

    def _poll_soon(self, machine_id: str) -> None:
        if self._changed.empty():
            self._changed.put_nowait(machine_id)

    def _warn(self, event: str, machine_id: str, error: Exception) -> None:
        if self._warnings.is_due(event, str(error)):
            log.warning(event, id=machine_id, why=str(error))


def why_unfit(target: Target, settings: OpenStackSettings) -> Problem | None:
    """Return why a target's machines cannot be servers, or None if they can."""
    if target.machine_model is Model.PROCESS:
        return Problem("openstack.no-processes", "this factory starts only servers of a cloud, no processes")
    if is_container(target) and not settings.container_image:
        text = f"containers run inside a server, but container_image is not set in {SECTION}"
        remedy = f"set it to a cloud image with cloud-init: {PROJECT_IMAGE}NAME or a URL"
        return Problem("openstack.no-container-image", text, remedy)
    if is_container(target) and target.network is Network.NONE:
        text = "the target has no network, but a container's server gets its files from the factory"
        return Problem(
            "openstack.no-way-back", text, "remove network, or leave the target to other factories"
        )
    if target.mounts:
        text = "the target has mounts, but a server cannot see directories of this host"
        return Problem("openstack.mounts", text, "remove mounts, or leave the target to other factories")
    return None
