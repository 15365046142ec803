"""Starts containers: creates each under its machine's name, and then starts it.

Little is checked in advance, so a normal start takes few calls. Instead, we handle the engine's errors:

- The image is missing: it is pulled, once for all machines that wait for it.
- The engine cannot limit the size of a layer: it is not asked to do so again.
- The host's log driver does not work: the container is created again without it.
- The name is in use: if the labels of that container belong to this machine, an earlier start was interrupted
  and is continued. Any other container keeps its name.
"""

from __future__ import annotations

import asyncio
import re
import signal
from collections.abc import Mapping
from functools import partial
from pathlib import Path
from typing import TYPE_CHECKING, Any

import structlog

from vacnet.config.sections import PullPolicy
from vacnet.drivers import gpus, host
from vacnet.drivers.base import (
    AwayError,
    HangSafeReader,
    RefusalError,
    file_error,
    launch_of,
    machine_id_from_labels,
    name_taken_error,
)
from vacnet.drivers.docker import create
from vacnet.drivers.docker.client import (
    NO_SUCH,
    RESTART_IF_PERSISTS,
    DockerClient,
    json_object,
    name_is_taken,
)
from vacnet.drivers.docker.create import ContainerPlan
from vacnet.drivers.docker.log_driver import FILES, HostLogDriver
from vacnet.drivers.docker.named_objects import check_network
from vacnet.drivers.docker.pull import ImagePulls, image_reference
from vacnet.drivers.docker.status import INSPECT_SECONDS, Container, parse_container
from vacnet.drivers.file_copies import with_mounts_copied
from vacnet.drivers.local_addresses import refuse_local_image
from vacnet.drivers.process import processes
from vacnet.machines.driver import NameTakenError, UnavailableError
from vacnet.machines.environment import Launch
from vacnet.machines.spec import Spec

if TYPE_CHECKING:
    from vacnet.drivers.docker.api import Api

TRIES = 4
"""One without a layer size, one with the image, and another if somebody removes the image meanwhile."""
KILL_ROUNDS = 20
"""How often to look for new processes while killing, because processes may fork in the meantime."""
_LOG_DRIVER_FAILED = re.compile("logging driver|logging plugin|log opt")
_HANGS = frozenset({"docker.timeout", "docker.silent"})
_CONTAINER_ID = re.compile("[0-9a-f]{64}")

log = structlog.get_logger(__name__)


class ContainerStarter:
    """Starts containers on one engine."""

    def __init__(self, client: DockerClient, pulls: ImagePulls, cvmfs: Path) -> None:
        """Use the settings of `pulls`. `cvmfs` is the directory that containers see as /cvmfs."""
        self._client = client
        self._pulls = pulls
        self._cvmfs = cvmfs
        self.files = HangSafeReader(client.timeouts.ask_seconds)
        self.site_files = ""
        self.log_driver = HostLogDriver(client)
        self._can_limit_layers: bool | None = None
        """Whether the engine can limit the size of writable layers; None if not known yet."""
        self._remaps_users: bool | None = None
        """Whether users have other uids in containers than on this host; None if not known yet."""

    def forget_engine(self) -> None:
        """Forget what we know about the engine, because it may have been replaced."""
        self._can_limit_layers = self._remaps_users = None
        self.log_driver.forget_engine()

    async def start(self, spec: Spec) -> str:
        """Start a machine's container and return its id.

        Raises:
            RefusalError: the engine returned an error that cannot be handled here.
            UnavailableError: the engine, the image, the name or something on this host is not available.
        """
        try:
            await asyncio.to_thread(create.prepare, spec)
        except OSError as error:
            text = f"{error.filename} cannot be created or changed"
            raise file_error("container.cannot-prepare", text, error) from error
        await host.check_host_mounts(spec.target, self.files)
        await check_network(self._client, spec.target)
        if spec.target.cvmfs_repositories:
            await host.check_cvmfs_in_time(self._cvmfs, spec.target.cvmfs_repositories, self.files)
        always_pulls = self._pulls.settings.pull_policy is PullPolicy.ALWAYS
        await refuse_local_image(spec.target, look_up=always_pulls)
        if always_pulls:
            await self._pulls.refresh(image_reference(spec.target.root_image))
        launch = await launch_of(spec, self.files)
        spec = await with_mounts_copied(spec, self.site_files)
        try:
            return await self._run_with_any_log_driver(spec, launch)
        except RefusalError as refusal:
            refusal.message = launch.as_written(refusal.message, spec.target)
            raise

    async def _run_with_any_log_driver(self, spec: Spec, launch: Launch) -> str:
        if (log_driver := await self.log_driver.choose(self._pulls.settings, spec.id)) != FILES:
            try:
                return await self._run(spec, launch, log_driver)
            except AwayError as error:
                if error.problem.code in _HANGS:  # the engine may be waiting for a log server
                    self.log_driver.note_failed_start(spec.id, error.problem.text)
                raise
            except RefusalError as refusal:
                if not _LOG_DRIVER_FAILED.search(refusal.message):
                    raise
                self.log_driver.note_failed_start(spec.id, refusal.message)
            if await self._client.ask(lambda api: api.inspect(spec.name, INSPECT_SECONDS)):
                failed = await self._find_by_name(spec)
                await self._client.make(lambda api: api.remove_container(failed.id, v=True))
        return await self._run(spec, launch, FILES)

    async def _run(self, spec: Spec, launch: Launch, log_driver: str) -> str:
        container = await self._create(spec, launch, log_driver)
        if container.never_ran:
            if spec.has_token:
                await self._restrict_token(spec)
            await self._client.make(partial(self._send_start, container.id))
        return container.id

    async def _create(self, spec: Spec, launch: Launch, log_driver: str) -> Container:
        """Create the container, or return the one that an earlier start created."""
        podman = await self._client.ask(lambda api: api.podman)
        devices = await asyncio.to_thread(gpus.for_container, spec.gpus, podman) if spec.gpus else ()
        for _ in range(TRIES):
            plan = ContainerPlan(
                spec=spec,
                settings=self._pulls.settings,
                cvmfs=self._cvmfs,
                gpu_devices=devices,
                podman=bool(podman),
                layer_bytes=await self._layer_bytes(spec),
                launch=launch,
                log_driver=log_driver,
            )
            try:
                created = await self._client.make(partial(self._send_plan, plan))
            except RefusalError as refusal:
                if name_is_taken(refusal):
                    return await self._find_by_name(spec)
                if plan.layer_bytes and "storage-opt" in refusal.message:
                    self._set_can_limit_layers(refusal.message)
                elif refusal.code == NO_SUCH:
                    await refuse_local_image(spec.target, look_up=True)
                    await self._pulls.ensure(plan.image)
                else:
                    raise
            else:
                # Log later, so that the start does not wait for it.
                asyncio.get_running_loop().call_soon(_log_created, plan, created)
                return Container(id=created["Id"], machine_id=spec.id, status="created")
        image = spec.target.root_image
        raise UnavailableError(
            "image.keeps-disappearing",
            f"image {image} keeps disappearing from this host after it is pulled",
            "look for a job that removes images, such as `docker image prune --all`",
        )

    def _send_plan(self, plan: ContainerPlan, api: Api) -> dict[str, Any]:
        return api.create(plan.body(), plan.spec.name)

    def _send_start(self, container: str, api: Api) -> None:
        api.start(container)

    async def _restrict_token(self, spec: Spec) -> None:
        """Let only the image's user read the machine's token, if the uid of that user is known.

        XRootD's client refuses a token that other users can read.
        """
        if self._remaps_users is None:
            self._remaps_users = await self._client.ask(remaps_users)
        image = await self._client.ask(lambda api: api.image(image_reference(spec.target.root_image)))
        if not self._remaps_users:
            await asyncio.to_thread(
                create.restrict_token, spec, user_number(image or {}, spec.target.container_user)
            )

    async def _layer_bytes(self, spec: Spec) -> int:
        """Return the size limit of the writable layer; 0 if it has none or the engine cannot enforce it."""
        if spec.disk_bytes and self._can_limit_layers is None:
            takes_sizes = await self._client.ask(can_limit_layers)
            self._set_can_limit_layers("" if takes_sizes else "the containerd image store is in use")
        if not spec.disk_bytes or not self._can_limit_layers:
            return 0
        image = image_reference(spec.target.root_image)
        return spec.disk_bytes + await self._client.ask(lambda api: image_bytes_in_layer(api, image))

    def _set_can_limit_layers(self, why_not: str) -> None:
        self._can_limit_layers = not why_not
        if why_not:
            log.info("docker.no-layer-sizes", engine_says=why_not, instead="disk use is measured")

    async def _find_by_name(self, spec: Spec) -> Container:
        """Return the container that already has the machine's name, if it belongs to this machine.

        Raises:
            NameTakenError: it does not. The message says what to do.
        """
        try:
            data = await self._client.ask(lambda api: api.inspect(spec.name, INSPECT_SECONDS))
        except AwayError as error:
            raise NameTakenError(
                "name.unresponsive",
                f"the name {spec.name} is in use by a container, but the engine is not responding to "
                "requests about it",
                RESTART_IF_PERSISTS,
            ) from error
        if data is None:
            text = f"the name {spec.name} is still reserved for a container that no longer exists"
            raise NameTakenError("name.reserved", text, RESTART_IF_PERSISTS)
        labels = json_object(json_object(data, "Config"), "Labels")
        if machine_id_from_labels(labels, spec.owner) == spec.id:
            return parse_container(data, spec.id)
        raise name_taken_error(spec, f"container {data['Id'][:12]}", labels, "rename that container")


def _log_created(plan: ContainerPlan, created: dict[str, Any]) -> None:
    spec = plan.spec
    log.info("docker.create", machine=spec.name, id=spec.id, container=created["Id"][:12])
    log.debug("docker.by-hand", machine=spec.name, id=spec.id, command=plan.command_line())
    for warning in created.get("Warnings") or ():
        log.warning("docker.create-warning", machine=spec.name, warning=warning)


def can_limit_layers(api: Api) -> bool:
    """Return True if an engine either enforces the size of a writable layer or refuses it with an error.

    containerd's image store, the default for new installations of Docker 29, silently ignores the size.
    """
    status = api.info().get("DriverStatus") or ()
    return not any("io.containerd.snapshotter" in str(row) for row in status)


def remaps_users(api: Api) -> bool:
    """Return True if root in a container is another user on this host (Docker's `userns-remap`)."""
    return not api.podman and any("userns" in str(row) for row in api.info().get("SecurityOptions") or ())


def user_number(image: Mapping[str, Any], container_user: str = "") -> int | None:
    """Return the uid of a container's user, or None if it is a name that only the image can resolve."""
    name = str(container_user or (image.get("Config") or {}).get("User") or "").partition(":")[0].lstrip("+-")
    return 0 if name in {"", "root"} else int(name) if name.isdecimal() else None


def image_bytes_in_layer(api: Api, image: str) -> int:
    """Return how many bytes of an image count towards the size of its containers' layers.

    With overlay file systems, only what a container writes counts. Drivers that give each container a copy of
    the whole file system (btrfs, zfs) also count the image.
    """
    data = api.image(image) or {}
    driver = str((data.get("GraphDriver") or {}).get("Name"))
    return 0 if "overlay" in driver else int(data.get("Size") or 0)


def kill_orphans(container: str) -> int:
    """Kill the processes of a container that its engine has lost track of, and return how many there were.

    If an engine is killed just after it has started a process, it later reports the container as never
    started. If it loses containers that it kept running during an upgrade, it reports them as ended. When
    such a container is removed, its processes keep running. They can still be found, because the path of
    their cgroup contains the container's id. It has to be the complete id: a part of it could match other
    paths. This reads all of /proc and blocks.
    """
    if not is_container_id(container):
        return 0
    killed = 0
    for _ in range(KILL_ROUNDS):
        found = processes.find_living("cgroup", container.encode())
        if not found:
            break
        for process in found:
            processes.send(process, signal.SIGKILL)
        killed += len(found)
    return killed


def is_container_id(text: str) -> bool:
    """Return True if a text is a complete container id, which cannot match the path of another container."""
    return _CONTAINER_ID.fullmatch(text) is not None
