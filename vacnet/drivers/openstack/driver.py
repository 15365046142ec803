"""Runs machines as servers of an OpenStack project.

- A start ends when the cloud has built the server. So a server that it refuses late, for its quota or for
  lack of hosts, never becomes a machine.
- All callers share one `ServerList`, and its updates keep a distance.
- A server is deleted in the background by the `Sweeper`. The `Ledger` keeps track of that across restarts.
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

from vacnet.config.contradictions import PROGRAM_OPTIONS
from vacnet.config.engines import OPENSTACK, Model
from vacnet.config.model import Target
from vacnet.config.network import Network
from vacnet.config.sections import MIB, DockerSettings, OpenStackSettings
from vacnet.config.site import Settings
from vacnet.drivers.base import HangSafeReader, RefusalError, launch_of
from vacnet.drivers.engine import PAUSED, EngineDriver
from vacnet.drivers.openstack.cloud import Cloud, LostAnswerError
from vacnet.drivers.openstack.container import reports_age, with_container_end
from vacnet.drivers.openstack.flavors import Needs
from vacnet.drivers.openstack.images import (
    FRESH_SECONDS,
    PROJECT_IMAGE,
    CloudImages,
    Image,
    NamedImages,
    check_unpinned,
)
from vacnet.drivers.openstack.launch import launch_script, needs_launch
from vacnet.drivers.openstack.ledger import Ledger
from vacnet.drivers.openstack.listing import ServerList
from vacnet.drivers.openstack.login import COMPUTE, SECTION
from vacnet.drivers.openstack.offer import Offer
from vacnet.drivers.openstack.project import Project
from vacnet.drivers.openstack.quota import USED_UP
from vacnet.drivers.openstack.refusals import REMEDIES
from vacnet.drivers.openstack.request import is_container, make_user_data, request_version, server_request
from vacnet.drivers.openstack.servers import (
    BUILD,
    ERROR,
    PAUSED_STATES,
    UNKNOWN,
    Server,
    save_console,
    with_fault,
)
from vacnet.drivers.openstack.shortages import Choice
from vacnet.drivers.openstack.sweep import Sweeper
from vacnet.drivers.openstack.uploads import Uploads
from vacnet.machines import directory, server_pages
from vacnet.machines.driver import (
    DriverImages,
    Images,
    MachineStatus,
    MetadataService,
    UnavailableError,
    WayBack,
)
from vacnet.machines.server_pages import Asked
from vacnet.machines.spec import CONSOLE, JOBOUTPUTS, NEVER_ASKED, Spec
from vacnet.problems import Problem
from vacnet.throttle import Throttle

BUILD_POLL_SECONDS_MAX = 10.0
PROBE_SECONDS = 6.0
"""The factory waits little longer for a probe."""
CANCELLED = "the factory was drained before the cloud had started it"
UNWANTED = "it was asked to leave before its server had started the container"

log = structlog.get_logger(__name__)


class _Id(msgspec.Struct):
    id: str


class _Created(msgspec.Struct):
    server: _Id


class OpenStackDriver(EngineDriver[Server]):
    """The driver of one project."""

    traits = OPENSTACK
    engine = "OpenStack"
    objects = "servers"
    remedies = REMEDIES
    ask_again_seconds = 3.0
    list_seconds = 2.0
    """Least time between two lists."""
    lost_seconds = 30.0
    """How long a start looks for a server whose request got no answer."""
    deletion_seconds = 60.0
    """How long a start waits for the quota of a server that is being deleted."""
    report_seconds = 20.0
    """What a server gets beyond its grace period, to hear of the stop and to send its last files."""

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
        home = state_directory / self.traits.name / quote(settings.cloud, safe="")
        self._ledger = Ledger(home)
        self.cloud = Cloud(settings, lambda: self._ledger.scope)
        self.project = Project(self.cloud, settings)
        self.listed = ServerList(self.cloud, self._ledger, self._machines, factory, space)
        self.sweeper = Sweeper(self.cloud, self._ledger, self.listed, self._poll_soon)
        self._images = images
        self._metadata = metadata
        self._docker = DockerSettings()
        self._files = HangSafeReader()
        self._named = NamedImages(self.cloud, home / "image-owners")
        self._uploads = Uploads(self.cloud, factory)
        self._of_pipes: Sequence[Target] = ()
        """The targets whose pipe names an image of the cloud."""
        self._listed_at = -math.inf
        self._since: Mapping[tuple[str, str], float] = {}
        """When each server was first seen with its status."""
        self._cancelled: set[str] = set()
        self._unwanted: set[str] = set()
        """The machines that were asked to leave before they had a container."""
        self._warnings = Throttle()

    @property
    def images(self) -> DriverImages:
        return CloudImages(self._images, self._named)

    def use(self, settings: Settings) -> None:
        self.project.use(settings.openstack)
        self._docker = settings.docker
        self._named.pipes = settings.pipes

    def offer(self, targets: Sequence[Target]) -> Offer:
        """Return what the project had room for when it was last asked."""
        named = (one for one in targets if one.root_image.startswith(PROJECT_IMAGE) and not is_container(one))
        self._of_pipes = [one for one in named if one.image_pipe]
        refused = {one.name: why for one in self._of_pipes if (why := self._named.why_refused(one))}
        unfit = {one.name: why for one in targets if (why := why_unfit(one, self.project.settings))} | refused
        offer = self.project.offer([target for target in targets if target.name not in unfit])
        building = (key for key, one in self.listed.servers.items() if one.status == BUILD and not one.gone)
        return replace(
            offer,
            unfit={**offer.unfit, **unfit},
            given_up=sum(map(self._ledger.is_discarded, building)),
            refused_images=tuple(refused.values()),
        )

    async def close(self) -> None:
        await super().close()
        await self._named.close()
        await self._uploads.close()
        await self.project.close()
        self.cloud.close()

    async def _check(self) -> None:
        await self._metadata.listen_remote(self._machines)
        await self.project.refresh(PROBE_SECONDS)
        self._run("images", self._look_at_images)

    async def _look_at_images(self) -> None:
        """Keep asking for the images of pipes, since one that is refused may be made public."""
        for target in self._of_pipes:
            with suppress(RefusalError, UnavailableError):  # a start reports it
                await self._named.find(target)
        await asyncio.sleep(FRESH_SECONDS if self._of_pipes else 0)

    # --- listing ------------------------------------------------------------------------------

    async def _wait_for_turn(self) -> None:
        await asyncio.sleep(max(0.0, self._listed_at + self.list_seconds - time.monotonic()))

    async def _snapshot(self) -> Mapping[str, Server]:
        with suppress(UnavailableError):  # first: servers report to the factory even while the API is away
            await self._metadata.listen_remote(self._machines)
        try:
            await self.listed.update()
        finally:
            self._listed_at = time.monotonic()
        servers = self.listed.servers
        self.project.count(
            {key: one for key, one in servers.items() if not one.gone}, self._ledger.is_discarded
        )
        states = ((server.id, server.status) for server in servers.values())
        self._since = {state: self._since.get(state, self._listed_at) for state in states}
        self.undeleted = frozenset(key for key, entry in self._ledger.entries.items() if entry.server)
        self._run("sweep", self.sweeper.run)
        return {key: self._judge(one) for key, one in servers.items() if not self._ledger.is_discarded(key)}

    def _judge(self, server: Server) -> Server:
        """Mark a server that has been building or paused for too long, or that is no longer wanted."""
        seconds = self._listed_at - self._since[server.id, server.status]
        build_seconds = self.project.settings.build_seconds
        is_building = server.status == BUILD or (server.status == UNKNOWN and not server.began)
        if is_building and server.machine_id in self._cancelled:
            return dataclasses.replace(server, overdue=CANCELLED)
        if is_building and seconds > build_seconds:
            return dataclasses.replace(server, overdue=f"the cloud did not start it within {build_seconds} s")
        if server.status in PAUSED_STATES and seconds > self.pause_seconds:
            return dataclasses.replace(server, overdue=PAUSED)
        if server.running and server.machine_id in self._unwanted:
            return dataclasses.replace(server, overdue=UNWANTED)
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
        if spec.id in self._ledger.entries:
            return await self._wait_until_built(spec)
        if why := why_unfit(spec.target, self.project.settings):
            raise UnavailableError(why)
        image = await self._find_image(spec)
        way_back = await self._serve(spec)
        user_data = await asyncio.to_thread(make_user_data, spec, way_back, self._docker)
        memory_bytes = max(spec.memory_bytes, image.min_ram * MIB)
        needs = Needs(spec.processors, memory_bytes, spec.disk_bytes, spec.target.gpus, image.root_bytes)
        choice = await self._reserve(spec.id, needs)
        settings = self.project.settings
        networks = self.project.networks
        body = server_request(
            spec,
            settings,
            image=image,
            choice=choice,
            networks=networks,
            user_data=user_data,
            base_url=way_back.url,
        )
        try:
            await self._request_server(spec, body, choice.flavor.name, request_version(settings))
            server_id = await self._wait_until_built(spec)
        except RefusalError as refusal:
            self._named.doubt()
            self._uploads.doubt()
            if not_made := self.project.note_refusal(refusal, choice, needs):
                raise not_made from refusal
            raise
        self.project.note_built(choice)
        return server_id

    async def _serve(self, spec: Spec) -> WayBack:
        """Let the metadata service answer a machine's server."""
        if not needs_launch(spec.target):
            return WayBack(
                "" if spec.target.network == Network.NONE else await self._metadata.add_remote(spec)
            )
        launch = await asyncio.to_thread(launch_script, spec, await launch_of(spec, self._files))
        way_back = await self._metadata.add_launch(spec, launch)
        if reports_age(spec.target):
            with suppress(OSError):  # a full disk: its age then counts from the server's start
                (spec.directory / NEVER_ASKED).touch()
        return way_back

    def cancel_start(self, machine_id: str) -> None:
        if machine_id in self._ledger.entries and not self._ledger.is_discarded(machine_id):
            self._cancelled.add(machine_id)

    async def _reserve(self, machine_id: str, needs: Needs) -> Choice:
        """Reserve quota. A machine's successor is often ordered before its server has been deleted."""
        until = time.monotonic() + self.deletion_seconds
        while True:
            await self.project.refresh()
            try:
                return self.project.reserve(machine_id, needs)
            except UnavailableError as error:
                if error.problem.code != USED_UP or time.monotonic() > until or not self._is_deleting():
                    raise
            await self._list_objects()

    def _is_deleting(self) -> bool:
        servers = (server for server in self.listed.servers.values() if not server.gone)
        return any(not server.running or self._ledger.is_discarded(server.machine_id) for server in servers)

    async def _request_server(
        self, spec: Spec, body: Mapping[str, object], flavor: str, version: str
    ) -> None:
        await self._ledger.add(spec.id, await self.cloud.scope())
        try:
            created = await self.cloud.send(COMPUTE, "/servers", body, _Created, version)
        except LostAnswerError as error:
            if self._warnings.is_due("answer-lost", str(error)):
                log.warning("openstack.answer-lost", id=spec.id, why=str(error))
        except RefusalError:
            await self._ledger.forget(spec.id)
            raise
        else:
            await self._ledger.note_id(spec.id, created.server.id)
            log.info("openstack.create", id=spec.id, server=created.server.id, flavor=flavor)

    async def _find_image(self, spec: Spec) -> Image:
        target = spec.target
        settings = self.project.settings
        if is_container(target):
            of_site = {"image_sha256": "", "image_sha512": "", "image_signing_dn": "", "image_pipe": ""}
            target = replace(
                target,
                machine_model=Model.VM,
                root_image=settings.container_image,
                from_outside=frozenset(),
                **of_site,
            )
        if target.root_image.startswith(PROJECT_IMAGE):
            check_unpinned(target)
            return await self._named.find(target)
        try:
            disk = await self._images.hold(target, spec.directory)
            return await self._uploads.provide(disk, settings.image_properties, target.image_pipe)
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
            text = (
                f"cloud {self.cloud.name} gave no clear response to the request for a server, and did not "
                "create one"
            )
            raise UnavailableError("openstack.answer-lost", text)
        if server and server.status == ERROR:
            with suppress(RefusalError, UnavailableError):
                server = await with_fault(self.cloud, server)
            if server.fault:
                raise RefusalError(0, server.fault)
            self.project.doubt()
            text = f"cloud {self.cloud.name} could not build {server}, and gave no reason"
            raise UnavailableError("openstack.build-failed", text, "if this persists, ask the cloud's admins")
        if server and spec.id in self._cancelled:
            raise UnavailableError("openstack.build-cancelled", f"{server} is being deleted: {CANCELLED}")
        if server and server.overdue:
            remedy = f"ask the cloud's admins, or raise build_seconds in {SECTION}"
            raise UnavailableError(
                "openstack.build-slow", f"{server} is being deleted: {server.overdue}", remedy
            )

    # --- ending -------------------------------------------------------------------------------

    async def ask_to_leave(self, machine_id: str) -> None:
        server_pages.ask(home := self._machines / machine_id, Asked.LEAVE)
        # It will now start no container, and if it never boots it would never hear the request.
        if server_pages.is_launch_waiting(home):
            self._unwanted.add(machine_id)
            self._poll_soon(machine_id)

    async def cancel_stop(self, machine_id: str) -> None:
        server_pages.withdraw(self._machines / machine_id, Asked.STOP)

    async def _ask_to_end(self, obj: Server, grace_seconds: float) -> bool:
        with suppress(RefusalError, UnavailableError, OSError):
            await save_console(self.cloud, obj, self._machines / obj.machine_id / CONSOLE)
        # Nova cuts the power a minute after its request, so that is only for a server that does not hear us.
        was_asked = await _ask_to_stop(self._machines / obj.machine_id)
        if was_asked and await self._has_ended(obj, grace_seconds + self.report_seconds):
            return True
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
            await self.sweeper.delete_server(obj)
        await self._ledger.discard(obj.machine_id)

    async def _clean_up(self, machine_id: str) -> None:
        await self._ledger.discard(machine_id)
        self._cancelled.discard(machine_id)
        self._unwanted.discard(machine_id)
        self.project.release(machine_id)
        self._poll_soon(machine_id)
        await self._metadata.remove_client(machine_id)

    async def _remove_files(self, machine_id: str) -> None:
        with suppress(OSError):  # a failing disk: it ends with the machine's directory
            server_pages.remove_launch(self._machines / machine_id)

    def _poll_soon(self, machine_id: str) -> None:
        if self._changed.empty():
            self._changed.put_nowait(machine_id)


async def _ask_to_stop(home: Path) -> bool:
    """Ask a server to stop its container; return False if it would not look for that request."""
    spec = await asyncio.to_thread(directory.read_spec, home)
    if spec and spec.target.gets_one_signal and not server_pages.is_launch_waiting(home):
        with suppress(OSError):
            server_pages.ask(home, Asked.STOP)  # in a thread, it could come after `cancel_stop`
            return True
    return False


def why_unfit(target: Target, settings: OpenStackSettings) -> Problem | None:
    """Return why a target's machines cannot be servers, or None if they can."""
    if target.machine_model is Model.PROCESS:
        return Problem("openstack.no-processes", "this factory starts only cloud servers, not processes")
    if is_container(target) and not settings.container_image:
        text = f"containers run inside a server, but container_image is not set in {SECTION}"
        remedy = f"set it to a cloud image with cloud-init: {PROJECT_IMAGE}NAME or a URL"
        return Problem("openstack.no-container-image", text, remedy)
    if is_container(target) and target.network == Network.NONE:
        text = "the target has no network, but a container's server gets its files from the factory"
        return Problem(
            "openstack.no-way-back", text, "remove network, or run the target only on other factories"
        )
    if not target.traits.runs_program_in_cloud and (needs_launch(target) or target.stop_signal):
        used = (option for option in (*PROGRAM_OPTIONS, "idle_seconds") if getattr(target, option))
        what = ", ".join(used) or "an image's own command"
        remedy = "set machine_model to docker, or run the target only on other factories"
        return Problem("openstack.not-as-is", f"in a cloud, only Docker containers support {what}", remedy)
    return _why_out_of_reach(target)


def _why_out_of_reach(target: Target) -> Problem | None:
    """Return what a target needs that only a machine on the factory's own host can have."""
    if target.worker_health_command:
        text = "the target has worker_health_command, but vacnet cannot run a command inside a server"
        return Problem("openstack.health-check", text, "remove it, or run the target only on other factories")
    if target.docker_network:
        text = "the target has a Docker network, but a server has only its engine's default network"
        return Problem(
            "openstack.docker-network", text, "remove network, or run the target only on your hosts"
        )
    if target.mounts:
        text = "the target has mounts, but a server cannot see directories of this host"
        return Problem("openstack.mounts", text, "remove mounts, or run the target only on other factories")
    return None
