"""The driver for containers of Docker and Podman, for model `docker`.

`drivers.engine` has what all engines have in common. This file adds the events of the engine, the reasons why
containers ended, and the regular work while they run: measuring, copying logs and checking disk limits.
"""

from __future__ import annotations

import asyncio
import os
import time
from collections.abc import Mapping, Sequence
from contextlib import closing, suppress
from functools import partial
from pathlib import Path
from typing import TYPE_CHECKING, Any

import structlog

from vacnet.config.engines import DOCKER
from vacnet.config.sections import DockerSettings
from vacnet.config.site import Settings
from vacnet.drivers.base import RefusalError
from vacnet.drivers.docker.checks import ContainerChecks
from vacnet.drivers.docker.client import (
    CONFLICT,
    CONNECTED,
    LOST,
    NO_SUCH,
    START_REMEDIES,
    ContainerEvent,
    ContainerEvents,
    DockerClient,
    DockerTimeouts,
)
from vacnet.drivers.docker.create import ONE_SIGNAL_LABEL, TMP_BINDS
from vacnet.drivers.docker.images import DockerImages
from vacnet.drivers.docker.leaving import ContainerLeaving, read_signalled, write_signalled
from vacnet.drivers.docker.log_driver import FILES
from vacnet.drivers.docker.logs import ConsoleLogs, CopyError
from vacnet.drivers.docker.monitor import Monitor, Observations, cgroups_of, is_layer_hidden
from vacnet.drivers.docker.pull import ImagePulls
from vacnet.drivers.docker.start import ContainerStarter, kill_orphans
from vacnet.drivers.docker.status import (
    UNKNOWN_EXIT,
    UNRESPONSIVE,
    Container,
    ContainerList,
    describe,
    describe_as_running,
    failed_by_itself,
    is_unexplained_kill,
    parse_container,
)
from vacnet.drivers.engine import PAUSED, EngineDriver, Stuck
from vacnet.drivers.file_copies import COPIES
from vacnet.drivers.host import CVMFS
from vacnet.drivers.process.leaving import POLL_SECONDS, signal_number
from vacnet.machines import directory
from vacnet.machines.driver import (
    CheckResult,
    DriverImages,
    MachineStatus,
    ProcessTree,
    UnavailableError,
    Usage,
)
from vacnet.machines.spec import Spec
from vacnet.problems import Problem
from vacnet.throttle import Throttle

if TYPE_CHECKING:
    from vacnet.drivers.docker.api import Api

OOM_SECONDS = 1.0
"""How long to report a container as running after a SIGKILL that nothing explains yet.

On a busy host, Docker may report the end of a container before the OOM kill that caused it. Docker 20.10 sets
`OOMKilled` only if containerd's OOM event comes before the event of the end (moby,
libcontainerd/remote/client.go). The event `oom` arrives in both cases.
"""
LONG_AGO_SECONDS = 60.0
"""If a container ended longer ago, as when a factory starts, no more events about its end will arrive."""
DISK_CHECK_SECONDS = 5.0
"""How long an end waits for the engine to measure the disk, which is enough for a million files."""
DISK_PAUSE_FACTOR = 20.0
"""The pause after each check of all disks, as a multiple of its duration. It may read millions of files."""
DISK_PAUSE_SECONDS_MAX = 600.0
_END_SIGNALS = frozenset({"2", "3", "9", "15", "SIGINT", "SIGQUIT", "SIGKILL", "SIGTERM"})
_LIMITS = {
    "MemoryLimit": "memory",
    "SwapLimit": "swap",
    "CpuCfsQuota": "processors",
    "PidsLimit": "processes",
}

log = structlog.get_logger(__name__)


class DockerDriver(EngineDriver[Container]):
    """Runs machines as containers."""

    traits = DOCKER
    engine = "the engine"
    objects = "containers"
    remedies = START_REMEDIES
    console_seconds = 2.0
    """How often to copy the output of containers."""
    disk_seconds = 10.0
    """The minimum time between checks of the containers' disk usage."""

    def __init__(
        self,
        settings: DockerSettings,
        state_directory: Path,
        factory: str,
        *,
        cvmfs: Path = CVMFS,
        timeouts: DockerTimeouts | None = None,
        leftovers: frozenset[str] = frozenset(),
    ) -> None:
        """Manage the containers with the label of `factory`. They see the directory `cvmfs` as /cvmfs."""
        self._client = DockerClient(settings.socket, timeouts)
        # Two paths may lead to one engine: /var/run is a link to /run.
        address = f"unix://{os.path.realpath(self._client.path)}"
        super().__init__(state_directory, address=address, leftovers=leftovers)
        self.pulls = ImagePulls(self._client, settings, factory)
        self._starter = ContainerStarter(self._client, self.pulls, cvmfs)
        self._containers = ContainerList(factory)
        self._monitor = Monitor(self._machines)
        self._logs = ConsoleLogs(self._machines)
        self._events = ContainerEvents(self._client, factory, self._handle)
        self._checks = ContainerChecks(self._client)
        self._signalled: set[str] = set()
        """Containers to which we have sent a signal."""
        self._throttle = Throttle()
        self._described = False
        self._began_wall = time.time()

    @property
    def images(self) -> DriverImages:
        return DockerImages(self.pulls)

    def use(self, settings: Settings) -> None:
        """Use new settings for containers that start later. The engine stays the same."""
        self.pulls.settings = settings.docker
        self._starter.site_files = settings.files_directory
        self._starter.log_driver.factory_sends_to_journal = settings.factory.output_to_journal

    async def _check(self) -> None:
        await self._client.probe(lambda api: api.ping())
        if not self._described:
            self._run("description", self._log_description)

    async def _log_description(self) -> None:
        """Log what the engine is. This runs in the background, because Podman asks the package manager."""
        description = describe_engine(await self._client.make(lambda api: api.info()))
        if self._throttle.is_due("description", description):
            log.info("docker.means", socket=self._client.path, engine=description)
        self._described = True

    # --- containers ---------------------------------------------------------------------------

    async def _snapshot(self) -> Mapping[str, Container]:
        found = await self._client.ask(self._list_corrected)
        log_driver = self._starter.log_driver
        log_driver.has_stuck_containers = any(map(self._may_wait_for_log_server, found.values()))
        if log_driver.has_stuck_containers:
            self._run("check the log driver", partial(log_driver.note_stuck, self.pulls.settings))
        return found

    def _may_wait_for_log_server(self, container: Container) -> bool:
        is_missed = container.missed and container.shown_running
        return container.log_driver != FILES and (is_missed or container.id in self._containers.unresponsive)

    def log_problem(self) -> Problem | None:
        """See `SendsLogs`."""
        return self._starter.log_driver.problem()

    def _list_corrected(self, api: Api) -> Mapping[str, Container]:
        found = self._containers.refresh(api)
        return {machine_id: self._monitor.correct(found[machine_id]) for machine_id in found}

    async def _create(self, spec: Spec) -> str:
        return await self._starter.start(spec)

    async def ask_to_leave(self, machine_id: str) -> None:
        container = (await self._list_objects()).get(machine_id)
        if container is not None and container.running:
            self._check_responsive(container)
            self._begin_leaving(container)

    def _begin_leaving(self, container: Container) -> None:
        self._signalled.add(container.id)
        self._run(f"ask {container.machine_id} to exit", partial(self._follow_leaving, container))

    async def _follow_leaving(self, container: Container) -> None:
        leaving = await asyncio.to_thread(ContainerLeaving, self._machines / container.machine_id)
        began = time.monotonic()
        while (current := self._objects.get(container.machine_id)) and current.running:
            with self._failures.tolerate(f"signal {container.machine_id}"):
                try:
                    if not self._is_being_stopped(current):
                        await self._client.ask(partial(leaving.advance, container=current))
                except RefusalError as refusal:
                    if refusal.code not in {NO_SUCH, CONFLICT}:  # it has just ended
                        raise
            # Less and less often, because a job can take hours.
            await asyncio.sleep(min(POLL_SECONDS * (1 + time.monotonic() - began), self.ask_again_seconds))

    def _is_being_stopped(self, container: Container) -> bool:
        """Whether the engine has signalled it and is waiting, so that ours would be a second signal."""
        signalled = self._monitor.of(container.machine_id).foreign_signal_wall
        return signalled is not None and abs(time.time() - signalled) < container.stop_timeout_seconds

    async def _ask_to_end(self, container: Container, grace_seconds: float) -> bool:
        if ONE_SIGNAL_LABEL in container.labels:
            self._begin_leaving(container)
        elif not self._is_being_stopped(container):
            await self._signal(container, container.stop_signal)
            home = self._machines / container.machine_id
            if not await asyncio.to_thread(read_signalled, home):  # a stop of Docker looks for this note
                await asyncio.to_thread(write_signalled, home, {container.id: 0.0})
        return await self._has_ended(container, grace_seconds)

    async def _kill(self, container: Container) -> None:
        # If the first process of a container is killed, the kernel kills all others too (pid_namespaces(7)).
        await self._signal(container, "SIGKILL")

    async def _signal(self, container: Container, signal: str) -> None:
        """Send a signal. The engine's own `stop` would block a thread for the whole grace period."""
        self._check_responsive(container)
        self._signalled.add(container.id)
        for _ in range(2):
            try:
                await self._client.ask(lambda api: api.kill(container.id, signal=signal))
            except RefusalError as refusal:
                # A container that has ended needs no signal. A paused one gets it when it is resumed.
                if refusal.code not in {NO_SUCH, CONFLICT}:
                    text = f"cannot send {signal} to {container}: {refusal.message}"
                    raise UnavailableError("container.cannot-signal", text) from refusal
                with suppress(RefusalError):
                    await self._client.ask(lambda api: api.unpause(container.id))
            else:
                return

    def _check_responsive(self, container: Container) -> None:
        """Check that the engine responds for a container, since waiting in vain would delay others.

        Raises:
            UnavailableError: it does not.
        """
        if container.id in self._containers.unresponsive:
            text = f"the engine is not responding to requests for {container}, so {UNRESPONSIVE.text}"
            raise UnavailableError(UNRESPONSIVE.code, text, UNRESPONSIVE.remedy)
        self._containers.invalidate(container.id)  # if it hangs now, the next listing finds that out

    async def _is_running(self, container: Container) -> bool:
        data = await self._client.ask(lambda api: api.inspect(container.id))
        return data is not None and parse_container(data, container.machine_id).running

    async def _delete(self, container: Container) -> None:
        self._check_responsive(container)
        if not container.running and not container.never_ran:
            try:
                await self._client.make(lambda api: self._logs.copy(api, container))
            except (RefusalError, CopyError) as error:
                log.warning("docker.console-lost", machine=container.machine_id, why=str(error))
        # The engine may still start a container if it had not answered the request to start it.
        force = container.shown_running or container.machine_id in self._abandoned
        try:
            await self._client.make(lambda api: api.remove_container(container.id, v=True, force=force))
        except RefusalError as refusal:
            being_removed = refusal.code == CONFLICT and "in progress" in refusal.message
            if refusal.code != NO_SUCH and not being_removed:
                raise
        unseen = container.never_ran or container.exit_code == UNKNOWN_EXIT
        if unseen and (killed := await asyncio.to_thread(kill_orphans, container.id)):
            log.warning("docker.orphans-ended", id=container.machine_id, processes=killed)
        self._signalled.discard(container.id)
        self._checks.drop(container.id)

    async def _remove_files(self, machine_id: str) -> None:
        for name in (COPIES, TMP_BINDS):
            with suppress(OSError):  # tried again when the machine's directory expires
                await asyncio.to_thread(directory.remove, self._machines / machine_id / name)

    async def _clean_up(self, machine_id: str) -> None:
        self._monitor.drop(machine_id)
        self._logs.drop(machine_id)
        self._starter.log_driver.drop(machine_id)

    # --- status -------------------------------------------------------------------------------

    async def _describe(self, containers: Sequence[Container]) -> Mapping[str, MachineStatus]:
        if any(container.running for container in containers):
            self._run("copy logs", self._copy_logs)
            self._run("hold disks", self._enforce_disk_limits)
        await asyncio.to_thread(self._monitor.read_reasons, containers)
        boot_wall = time.time() - time.clock_gettime(time.CLOCK_BOOTTIME)
        statuses = {}
        for container in containers:
            if _is_paused(container):
                self._run(
                    f"end {container.machine_id} if it stays paused",
                    partial(self._end_if_still_paused, container),
                )
            if container.restarts:
                self._run(
                    f"reset the restart policy of {container.machine_id}",
                    partial(self._forbid_restarts, container),
                )
            observed = self._monitor.of(container.machine_id)
            observed.boot_wall = boot_wall
            observed.engine_started_wall = self._containers.engine_started_wall
            if container.disk_bytes and failed_by_itself(container) and not observed.disk_checked:
                observed.over_disk |= await self._is_disk_full(container)
                observed.disk_checked = True
            await self._recall_oom(container, observed)
            hide_end = self._awaits_oom(container, observed)
            statuses[container.machine_id] = (describe_as_running if hide_end else describe)(
                container, observed
            )
        return statuses

    async def _end_if_still_paused(self, container: Container) -> None:
        with suppress(UnavailableError):  # the next listing finds it paused again
            if await self._stays_in_state(container.machine_id, _is_paused, self.pause_seconds):
                await self._end_stuck(container, Stuck(lost=PAUSED))

    async def _forbid_restarts(self, container: Container) -> None:
        """Remove a restart policy: it would hide each end, and the machine would run until its deadline."""
        await self._client.ask(lambda api: api.forbid_restarts(container.id))
        self._containers.invalidate(container.id)
        log.warning("docker.restart-policy-undone", id=container.machine_id, container=container.id[:12])

    async def _is_disk_full(self, container: Container) -> bool:
        """Check the disk of an ended container. If the engine is slow, count only what we can see."""
        if is_layer_hidden(container):
            with suppress(UnavailableError, RefusalError):
                request = partial(self._monitor.disk_used, container=container)
                return await self._client.ask(request, DISK_CHECK_SECONDS) >= container.disk_bytes
        return await asyncio.to_thread(self._monitor.disk_visible, container) >= container.disk_bytes

    async def _recall_oom(self, container: Container, observed: Observations) -> None:
        """Ask whether a container ran out of memory before this driver followed the engine's events."""
        ended = container.ended_wall
        if observed.oom_recalled or ended is None or ended > self._began_wall:
            return
        observed.oom_recalled = True
        if is_unexplained_kill(container, observed):
            filters = {"container": [container.id], "event": ["oom"]}
            with suppress(UnavailableError, RefusalError):  # the end is then reported without this reason
                if await self._client.ask(
                    lambda api: api.past_events(filters, ended - OOM_SECONDS, time.time())
                ):
                    observed.oom_event = True

    def _awaits_oom(self, container: Container, observed: Observations) -> bool:
        """Return True while the engine may still report that a killed container ran out of memory."""
        long_ago = container.ended_wall is not None and time.time() - container.ended_wall > LONG_AGO_SECONDS
        if container.id in self._signalled or long_ago or not is_unexplained_kill(container, observed):
            return False
        if observed.oom_awaited is None:
            observed.oom_awaited = True
            asyncio.get_running_loop().call_later(OOM_SECONDS, self._stop_awaiting_oom, container, observed)
        return observed.oom_awaited

    def _stop_awaiting_oom(self, container: Container, observed: Observations) -> None:
        observed.oom_awaited = False
        self._containers.invalidate(container.id)
        self._changed.put_nowait(container.machine_id)

    async def _measure(self, containers: Sequence[Container]) -> Mapping[str, Usage]:
        return await asyncio.to_thread(self._measure_all, containers)

    def _measure_all(self, containers: Sequence[Container]) -> Mapping[str, Usage]:
        usages = {}
        for container in containers:
            with self._failures.tolerate(f"measure {container.machine_id}"):
                usages[container.machine_id] = self._monitor.measure(container)
        return usages

    def process_tree(self, machine_id: str) -> ProcessTree | None:
        """See `RunsProcesses`."""
        container = self._objects.get(machine_id)
        cgroups = cgroups_of(container.pid, container.id) if container else []
        return ProcessTree(container.pid, cgroups) if container and cgroups else None

    async def run_check(self, machine_id: str, command: Sequence[str], seconds: float) -> CheckResult:
        """See `RunsChecks`."""
        container = self._objects.get(machine_id) or (await self._list_objects()).get(machine_id)
        return await self._checks.run(container, command, seconds)

    # --- events -------------------------------------------------------------------------------

    def _follow_events(self) -> None:
        self._events.follow()

    def _handle(self, event: ContainerEvent) -> None:
        if event.action in {CONNECTED, LOST}:
            # We may have missed events, and the engine may have been replaced.
            self._containers.invalidate_all()
            self._starter.forget_engine()
            self._described = False
            for machine_id in self._objects or ("",):
                self._changed.put_nowait(machine_id)
            return
        machine = self._objects.get(event.machine_id)
        if machine is not None and machine.id != event.container:
            return  # the event is about a copy of the container
        self._containers.invalidate(event.container)
        if event.action == "oom":
            observed = self._monitor.of(event.machine_id)
            observed.oom_event = True
            observed.oom_wall = event.at_wall
        elif event.action == "kill" and event.container not in self._signalled:
            is_stop_signal = machine is not None and event.signal == str(signal_number(machine.stop_signal))
            if is_stop_signal or event.signal in _END_SIGNALS:
                self._monitor.of(event.machine_id).foreign_signal_wall = event.at_wall
        elif event.action in {"die", "destroy"}:
            self._wake(event.container)
        if event.action in {"start", "pause", "update", "oom", "die", "destroy"}:
            self._changed.put_nowait(event.machine_id)

    # --- regular work -------------------------------------------------------------------------

    def _responsive_containers(self) -> list[Container]:
        running = [container for container in self._objects.values() if container.running]
        return [container for container in running if container.id not in self._containers.unresponsive]

    async def _copy_logs(self) -> None:
        while True:
            changed = filter(self._logs.has_new_output, self._responsive_containers())
            for container in await asyncio.to_thread(list, changed):
                with self._failures.tolerate(f"copy the output of {container.machine_id}"):
                    try:
                        await self._client.ask(partial(self._logs.copy_new_output, container=container))
                    except (UnavailableError, RefusalError, CopyError) as error:
                        log.debug("docker.console-later", machine=container.machine_id, why=str(error))
            await asyncio.sleep(self.console_seconds)

    async def _enforce_disk_limits(self) -> None:
        """End containers that exceed their disk limit, if the engine does not enforce it."""
        pause = self.disk_seconds
        while True:
            await asyncio.sleep(pause)
            began = time.monotonic()
            for container in self._responsive_containers():
                if container.disk_bytes:
                    with self._failures.tolerate(f"measure the disk of {container.machine_id}"):
                        await self._enforce_disk_limit(container)
            took = time.monotonic() - began
            pause = self.disk_seconds + min(DISK_PAUSE_SECONDS_MAX, DISK_PAUSE_FACTOR * took)

    async def _enforce_disk_limit(self, container: Container) -> None:
        try:
            used = await self._client.make(partial(self._monitor.disk_used, container=container))
        except (UnavailableError, RefusalError) as error:
            log.debug("docker.disk-later", machine=container.machine_id, why=str(error))
            return
        if used > container.disk_bytes:
            # In the background, because the grace period would delay the checks of other disks.
            what = f"end {container.machine_id}, which exceeds its disk limit"
            self._run(what, partial(self._end_over_disk, container, used))

    async def _end_over_disk(self, container: Container, used: int) -> None:
        machine_id = container.machine_id
        values = {"used_bytes": used, "limit_bytes": container.disk_bytes}
        log.warning("docker.over-disk", machine=machine_id, **values)
        try:
            await asyncio.to_thread(self._monitor.write_over_disk, container, used)
            await self.stop(machine_id, self.pulls.settings.stop_grace_seconds)
        except (UnavailableError, OSError) as error:
            log.warning("docker.over-disk-later", machine=machine_id, why=str(error))

    async def close(self) -> None:
        """Close threads and connections. Containers keep running."""
        await super().close()
        self._events.close()
        await self.pulls.close()
        self._client.close()


def _is_paused(container: Container) -> bool:
    return container.status == "paused"


def describe_engine(info: Mapping[str, Any]) -> str:
    """Describe an engine, and the limits that it cannot enforce."""
    version = info.get("ServerVersion", "?")
    driver = info.get("Driver", "?")
    missing = [_LIMITS[key] for key in _LIMITS if info.get(key) is False]
    unenforced = f"; the kernel does not enforce limits on {', '.join(missing)}" if missing else ""
    cgroup = f"cgroup v{info.get('CgroupVersion', '1')} ({info.get('CgroupDriver', '?')} driver)"
    return f"version {version}, storage driver {driver}, {cgroup}{unenforced}"


async def find_engine_problem(settings: DockerSettings) -> Problem | None:
    """Return why the engine does not answer, or None if it does."""
    with closing(DockerClient(settings.socket)) as client:
        try:
            await client.probe(lambda api: api.ping())
        except UnavailableError as error:
            return error.problem
    return None
