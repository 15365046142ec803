"""The state of our containers, as the engine reports it, and why they ended.

The list of containers has only their states and labels, but costs a single call. Everything else costs a call
for each container. So a container is inspected again only if its state has changed or an event named it.

An engine locks a container while it works on it. If that work hangs (because of a stuck shim, or a file
system whose server is gone), every call about that container hangs too, but the list still works. We call
such a container *unresponsive*. It must not delay checks of the others, and we assume nothing about it.

Data from the engine is not trusted: labels can also come from images, and Podman leaves out some fields that
Docker has. A machine's id becomes part of a path, so a container without a valid id does not count as ours.

An exit code alone says little. For example, 137 may come from the kernel's OOM killer, from ``docker kill``,
or from a restart of the engine. So:

- *Out of memory* needs a report from the engine or the cgroup, and an exit code other than 0. If a payload
  continued after one of its processes was killed, and then succeeded, it did not run out of memory.
- A container is *lost* if something other than itself or vacnet ended it. If it started before this boot, the
  host was rebooted. If it ended before the last start of the engine, that restart ended it, provided that a
  signal ended it (137, 143), its exit code is unknown (255), or it ended shortly before the start,
  while the old engine was shutting down. If it ended soon after a signal that we did not send, it was ended
  from outside vacnet.
- If a container was created but never started, the factory stopped in between.
- If the engine missed the end of a container, its exit code is unknown. The machine's own message still
  counts.

Sources: Docker Engine API 1.41 and 1.52, "Inspect a container"; the latter has `Storage` in place of
`GraphDriver` where images are in containerd's store.
"""

from __future__ import annotations

import re
import signal
import time
from collections.abc import Iterator, Mapping
from contextlib import suppress
from dataclasses import dataclass, replace
from datetime import datetime
from pathlib import Path
from typing import TYPE_CHECKING, Any

import msgspec
import structlog

from vacnet.drivers.base import FACTORY_LABEL, machine_id_from_labels
from vacnet.drivers.docker.client import RESTART_IF_PERSISTS, json_object
from vacnet.drivers.docker.create import DISK_LABEL
from vacnet.drivers.docker.image_check import parse_image_check
from vacnet.drivers.engine import ENDED_FROM_OUTSIDE, EngineObject, Stuck
from vacnet.drivers.process.handlers import judge_signal
from vacnet.drivers.process.leaving import signal_number
from vacnet.drivers.process.processes import FILE_TOO_LARGE, SIGNAL_BASE
from vacnet.machines.driver import ImageCheck, MachineStatus, Usage
from vacnet.machines.machine import NEVER_STARTED, REBOOTED
from vacnet.machines.spec import LABEL_PREFIX
from vacnet.problems import Problem

if TYPE_CHECKING:
    from vacnet.drivers.docker.api import Api

UNKNOWN_EXIT = 255
"""Engines report this if the exit code is unknown."""
INSPECT_SECONDS = 3.0
"""How long to wait for an inspection. It takes milliseconds, but a hundred times that during many starts."""
RETRY_SECONDS = 10.0
"""How often to retry an unresponsive container."""
UNRESPONSIVE = Problem(
    "container.unresponsive", "vacnet cannot stop or remove the container", RESTART_IF_PERSISTS
)
DEFAULT_NETWORK = "bridge"
_RUNNING = frozenset({"running", "paused", "restarting", "stopping"})
"""Only Podman has `stopping`."""
_NAME = LABEL_PREFIX + "name"
_UUID = LABEL_PREFIX + "uuid"
_SIZING_DRIVERS = frozenset({"overlay2", "btrfs", "zfs", "devicemapper", "vfs"})
"""Storage drivers that enforce the size of a layer, or refuse it. containerd's store silently ignores it."""

log = structlog.get_logger(__name__)


@dataclass(frozen=True, slots=True, kw_only=True)
class Container(EngineObject):
    """A container of this factory."""

    status: str
    """One of created, running, paused, restarting, removing, exited and dead."""
    pid: int = 0
    exit_code: int = 0
    oom_killed: bool = False
    started_wall: float | None = None
    ended_wall: float | None = None
    memory_limit_bytes: int = 0
    stop_signal: str = "SIGTERM"
    stop_timeout_seconds: int = 0
    """How long the engine waits for it at `docker stop`, and when the engine itself is stopped."""
    log_path: str = ""
    log_driver: str = ""
    """Empty if it is not known."""
    disk_bytes: int = 0
    """Its disk limit; 0 means none."""
    engine_limits_layer: bool = False
    """True if the engine enforces the limit for the writable layer."""
    layer: Path | None = None
    """The path of its writable layer on this host, if the engine reports it."""
    volumes: tuple[Path, ...] = ()
    missed: bool = False
    """True if it has ended, but the engine missed that and still reports it as running."""
    restarts: bool = False
    """True if the engine would restart it after its end, because somebody changed its restart policy."""
    start_unconfirmed: bool = False
    """True if it was listed as created, and no inspection has been answered since."""
    image_check: ImageCheck | None = None

    def __str__(self) -> str:
        """Return the name for messages, with the id as ``docker ps`` shows it."""
        return f"container {self.id[:12]}"

    @property
    def shown_running(self) -> bool:
        """Whether the engine reports it as running."""
        return self.status in _RUNNING

    @property
    def running(self) -> bool:
        return self.shown_running and not self.missed

    @property
    def never_ran(self) -> bool:
        """Whether it was created but never started. It may be in the process of being removed."""
        return self.status == "created" or (self.started_wall is None and not self.running)

    @property
    def may_be_starting(self) -> bool:
        return self.never_ran


def parse_container(data: Mapping[str, Any], machine_id: str) -> Container:
    """Parse the engine's answer to an inspection of a machine's container."""
    state = json_object(data, "State")
    host = json_object(data, "HostConfig")
    config = json_object(data, "Config")
    labels = json_object(config, "Labels")
    driver = json_object(data, "GraphDriver")
    upper = json_object(driver, "Data").get("UpperDir")
    mounts = [one for one in data.get("Mounts") or () if _is_own_volume(one)]
    return Container(
        id=str(data["Id"]),
        machine_id=machine_id,
        labels={str(name): str(labels[name]) for name in labels},
        status=str(state.get("Status", "")).lower(),
        pid=_int_or_zero(state.get("Pid")),
        exit_code=_int_or_zero(state.get("ExitCode")),
        oom_killed=bool(state.get("OOMKilled")),
        started_wall=unix_seconds(state.get("StartedAt")),
        ended_wall=unix_seconds(state.get("FinishedAt")),
        memory_limit_bytes=_int_or_zero(host.get("Memory")),
        stop_signal=str(config.get("StopSignal") or "SIGTERM"),
        stop_timeout_seconds=_int_or_zero(config.get("StopTimeout")),
        log_path=str(data.get("LogPath") or _cached_log(data)),
        log_driver=str(json_object(host, "LogConfig").get("Type") or ""),
        disk_bytes=_int_or_zero(labels.get(DISK_LABEL)),
        engine_limits_layer=bool(host.get("StorageOpt")) and str(driver.get("Name")) in _SIZING_DRIVERS,
        layer=Path(str(upper)) if upper else None,
        volumes=tuple(Path(str(mount["Source"])) for mount in mounts),
        restarts=json_object(host, "RestartPolicy").get("Name") not in {None, "", "no"},
        image_check=parse_image_check(state),
    )


def _is_own_volume(mount: Mapping[str, Any]) -> bool:
    """Whether it is an anonymous volume. A named one is shared, and so is not part of a machine's disk."""
    is_anonymous = re.fullmatch("[0-9a-f]{64}", str(mount.get("Name")))
    return bool(mount.get("Type") == "volume" and mount.get("Source") and is_anonymous)


def unix_seconds(text: object) -> float | None:
    """Convert an engine's timestamp to Unix seconds. Return None if it is missing or Go's zero time."""
    if isinstance(text, str) and not text.startswith("0001-"):
        with suppress(ValueError):
            return datetime.fromisoformat(text).timestamp()
    return None


def _cached_log(data: Mapping[str, Any]) -> str:
    """Return where Docker keeps its copy of the output that a log driver sends away, if it keeps one."""
    beside = data.get("HostnamePath")
    return str(Path(str(beside)).parent / "container-cached.log") if beside else ""


def _int_or_zero(value: object) -> int:
    with suppress(TypeError, ValueError):
        return int(str(value))
    return 0


class ContainerList:
    """The containers of a factory, as the engine last reported them. The methods block."""

    def __init__(self, factory: str) -> None:
        self._factory = factory
        self._containers: Mapping[str, Container] = {}
        self._inherited: set[str] | None = None
        """The containers of the first list. The engine may still be starting them for a factory that died."""
        self._stale: set[str] = set()
        """Containers to inspect again even if their state has not changed."""
        self.unresponsive: dict[str, bool] = {}
        """Unresponsive containers in the order of their next retry, and whether each was logged."""
        self._retry_at = 0.0
        self._damaged: dict[str, float] = {}
        """Containers that the engine lists but cannot inspect, and since when (monotonic seconds)."""
        self._copies: dict[str, bool] = {}
        """By container id, the cached result of `is_copy`."""
        self.engine_started_wall: float | None = None
        self._ended: set[tuple[str, float | None]] = set()
        """The containers that had ended at the last check of the engine's start time, and when they ended."""

    def invalidate(self, container: str) -> None:
        """Inspect a container again at the next refresh."""
        self._stale.add(container)

    def invalidate_all(self) -> None:
        """Inspect all containers again at the next refresh, because events may have been lost."""
        self._stale |= {container.id for container in self._containers.values()}
        self._ended.clear()

    def refresh(self, api: Api) -> Mapping[str, Container]:
        """Return our containers by machine id. Errors of the Docker library are passed on."""
        stale = self._stale
        self._stale = set()
        try:
            self._containers = {found.machine_id: found for found in self._find(api, stale)}
            found = self._containers.values()
            ended = {(one.id, one.ended_wall) for one in found if not (one.running or one.never_ran)}
            if ended - self._ended:  # after a restart of the engine, its events may arrive later
                self.engine_started_wall = engine_started(api)
            self._ended = ended
        except BaseException:
            self._stale |= stale
            raise
        return self._containers

    def _find(self, api: Api, stale: set[str]) -> Iterator[Container]:
        rows = api.containers(all=True, filters={"label": [f"{FACTORY_LABEL}={self._factory}"]})
        listed = {row["Id"] for row in rows}
        if self._inherited is None:
            self._inherited = listed
        self._retry(api, listed)
        self._copies = {row["Id"]: self._is_copy(api, row) for row in rows}
        for row in rows:
            # The engine has already filtered by factory, but its answer is checked again.
            machine_id = machine_id_from_labels(row.get("Labels"), self._factory)
            state = str(row.get("State", "")).lower()
            if not machine_id or self._copies[row["Id"]]:
                continue
            known = self._containers.get(machine_id)
            if known and (known.id, known.status) == (row["Id"], state) and known.id not in stale:
                yield known
            elif state == "created" and row["Id"] not in self._inherited:
                # The engine answers an inspection only after a start, and we know how our own starts end.
                yield Container(id=row["Id"], machine_id=machine_id, labels=row["Labels"], status=state)
            elif (found := self._inspect(api, row, machine_id)) and found.status != "removing":
                # After a failed removal, the list shows "removing" for ever, but the inspection "dead".
                yield found

    def _is_copy(self, api: Api, row: Mapping[str, Any]) -> bool:
        known = self._copies.get(row["Id"])
        return is_copy(api, row) if known is None else known

    def _inspect(self, api: Api, row: Mapping[str, Any], machine_id: str) -> Container | None:
        """Inspect a container. Return an unresponsive one as last known, or else as running."""
        container = row["Id"]
        if container not in self.unresponsive:
            try:
                data = api.inspect(container, INSPECT_SECONDS)
                return parse_container(data, machine_id) if data else None
            except _read_timeout():
                self.unresponsive[container] = False
                self._retry_at = time.monotonic() + RETRY_SECONDS
            except _api_error_class() as error:
                since = self._damaged.setdefault(container, time.monotonic())
                if row["State"].lower() not in _RUNNING and time.monotonic() - since >= RETRY_SECONDS:
                    log.warning("docker.damaged", container=container[:12], why=str(error))
                    return _as_listed(row, machine_id)
        self._stale.add(container)
        known = self._containers.get(machine_id)
        if known and known.id == container and not known.never_ran:  # else it may have started since
            return known
        guess = Container(id=container, machine_id=machine_id, labels=row["Labels"], status="running")
        return replace(guess, start_unconfirmed=row["State"].lower() == "created")

    def _retry(self, api: Api, listed: set[str]) -> None:
        """Retry the unresponsive containers now and then, until the first that still does not respond."""
        self.unresponsive = {one: self.unresponsive[one] for one in self.unresponsive if one in listed}
        self._damaged = {one: self._damaged[one] for one in self._damaged if one in listed}
        for container in list(self.unresponsive):
            if time.monotonic() < self._retry_at:
                return
            is_logged = self.unresponsive.pop(container)
            try:
                api.inspect(container, INSPECT_SECONDS)
            except _read_timeout():
                if not is_logged:
                    log.warning("docker.unresponsive", container=container[:12], what=str(UNRESPONSIVE))
                self.unresponsive[container] = True  # moves it to the end, so that the others get their turn
                self._retry_at = time.monotonic() + RETRY_SECONDS


def is_copy(api: Api, row: Mapping[str, Any]) -> bool:
    """Return True if a container has a machine's labels only because it inherited them from its image."""
    labels = row.get("Labels") or {}
    image = row.get("ImageID")
    if not image or labels.get(_NAME) in {name.lstrip("/") for name in row.get("Names") or ()}:
        return False  # it has the machine's name, so it is the original
    with suppress(_api_error_class()):
        inherited = json_object(json_object(api.image(image) or {}, "Config"), "Labels")
        return _UUID in inherited and inherited[_UUID] == labels.get(_UUID)
    return False


def _as_listed(row: Mapping[str, Any], machine_id: str) -> Container:
    """Return an ended container that the engine can list but not inspect."""
    return Container(
        id=row["Id"],
        machine_id=machine_id,
        labels=row["Labels"],
        status=row["State"].lower(),
        exit_code=UNKNOWN_EXIT,
        started_wall=row.get("Created"),
        missed=True,
    )


def _read_timeout() -> type[Exception]:
    from requests.exceptions import ReadTimeout  # late: see `client`

    return ReadTimeout


def _api_error_class() -> type[Exception]:
    from docker.errors import APIError  # late: see `client`

    return APIError


def engine_started(api: Api) -> float | None:
    """Return when the engine was started, as Unix seconds, or None if that is not known.

    Engines do not report it. But Docker creates its default network again at each start. It does not do so if
    live-restore keeps containers running, but then none is lost. Podman does not do so either, and its
    containers keep running while it restarts.
    """
    networks = api.networks(names=[DEFAULT_NETWORK])
    created = [network.get("Created") for network in networks if network.get("Name") == DEFAULT_NETWORK]
    return unix_seconds(created[0]) if created else None


ENGINE_RESTARTED = "engine restarted"

ENDED_BY_ENGINE = frozenset({137, 143, 255})
SHUTDOWN_SECONDS = 60.0
"""How long a restart of the engine may take, apart from the stop timeout of a container."""
OUTLIVED_SECONDS = 5.0
"""If a container runs for so long after an OOM kill, the kill was not the reason for its end."""
KILLED = SIGNAL_BASE + signal.SIGKILL


class ContainerEvidence(msgspec.Struct, kw_only=True):
    """What we know about a container in addition to its state on the engine. A restart may lose it."""

    usage: Usage = msgspec.field(default_factory=Usage)
    memory_peak_bytes: int = 0
    oom_kills: int = 0
    """The number of OOM kills, from its cgroup."""
    oom_event: bool = False
    """True if the engine reported an OOM kill."""
    oom_wall: float | None = None
    """The time of the last OOM kill, or when we noticed it in a container that was still running."""
    over_disk: bool = False
    """True if it was ended for exceeding its disk limit, or failed by itself while its disk was full."""
    over_limit: bool = False
    """True if we ended it for exceeding its disk limit."""
    stuck: Stuck | None = None
    """Why we ended it, if it could not continue."""
    signalled: Mapping[str, float] = msgspec.field(default_factory=dict)
    """What we have sent to its worker, with the notes of `Leaving`."""
    foreign_signal_wall: float | None = None
    """When somebody other than us last sent it a signal to end."""
    engine_started_wall: float | None = None
    boot_wall: float = 0.0


def describe(container: Container, evidence: ContainerEvidence) -> MachineStatus:
    number = signal_number(container.stop_signal)
    ended_wall = None if container.running else container.ended_wall
    return MachineStatus(
        machine_id=container.machine_id,
        labels=container.labels,
        reference=container.id,
        running=container.running,
        began=not container.never_ran,
        start_unconfirmed=container.start_unconfirmed,
        started_wall=container.started_wall,
        memory_limit_bytes=container.memory_limit_bytes,
        image_check=container.image_check,
        stop_signal=judge_signal(evidence.signalled, number, container.exit_code, ended_wall),
        **({} if container.running else _ending_fields(container, evidence)),
    )


def describe_as_running(container: Container, evidence: ContainerEvidence) -> MachineStatus:
    """Return the status of an ended machine as if it were running, while its end is not to be reported."""
    return describe(replace(container, status="running"), evidence)


def _ending_fields(container: Container, evidence: ContainerEvidence) -> dict[str, Any]:
    out_of_memory = _out_of_memory(container, evidence)
    over_disk = _over_disk(container, evidence)
    used = max(container.memory_limit_bytes, evidence.memory_peak_bytes)
    # The cgroup is gone, so only the engine knows of a kill since the last measurement.
    kills = max(evidence.oom_kills, int(container.oom_killed or evidence.oom_event))
    return {
        "ended_wall": container.ended_wall,
        "exit_code": None if container.never_ran or container.missed else container.exit_code,
        "out_of_memory": out_of_memory,
        "memory_used_bytes": used if out_of_memory else 0,
        "over_disk": over_disk,
        "over_limit": evidence.over_limit,
        "lost": "" if out_of_memory or over_disk else _lost_reason(container, evidence),
        "usage": msgspec.structs.replace(evidence.usage, oom_kills=kills),
    }


def is_unexplained_kill(container: Container, evidence: ContainerEvidence) -> bool:
    """Return True if a container was killed for an unknown reason that may be its memory."""
    killed = not container.running and not container.never_ran and container.exit_code == KILLED
    return (
        killed
        and container.memory_limit_bytes > 0
        and not (
            _out_of_memory(container, evidence)
            or _over_disk(container, evidence)
            or _lost_reason(container, evidence)
        )
    )


def failed_by_itself(container: Container) -> bool:
    """Return True if a container ended with an error code of its own, not by a signal."""
    return not container.running and not container.never_ran and 0 < container.exit_code < SIGNAL_BASE


def _over_disk(container: Container, evidence: ContainerEvidence) -> bool:
    return evidence.over_disk or (container.disk_bytes > 0 and container.exit_code == FILE_TOO_LARGE)


def _out_of_memory(container: Container, evidence: ContainerEvidence) -> bool:
    """Return True if it ended for lack of memory. It may run for days after an OOM kill of one job."""
    reported = container.oom_killed or evidence.oom_event or evidence.oom_kills > 0
    if not reported or container.never_ran or container.exit_code == 0:
        return False
    last = evidence.oom_wall
    ended = container.ended_wall
    continued = last is not None and ended is not None and ended - last > OUTLIVED_SECONDS
    return not (continued and _lost_reason(container, evidence))


def _lost_reason(container: Container, evidence: ContainerEvidence) -> str:
    """Return the first reason that applies if something other than itself or vacnet ended the container."""
    if container.never_ran:
        return NEVER_STARTED
    if evidence.stuck:
        return evidence.stuck.lost
    if container.started_wall is not None and container.started_wall < evidence.boot_wall:
        return REBOOTED
    if _ended_with_engine(container, evidence.engine_started_wall):
        return ENGINE_RESTARTED
    signalled = evidence.foreign_signal_wall
    if signalled is not None and container.ended_wall is not None:
        return ENDED_FROM_OUTSIDE if container.ended_wall - signalled <= _stop_seconds(container) else ""
    return ""


def _ended_with_engine(container: Container, engine_started_wall: float | None) -> bool:
    if engine_started_wall is None or (container.started_wall or 0.0) > engine_started_wall:
        return False
    ended = engine_started_wall if container.ended_wall is None else container.ended_wall
    by_signal = container.exit_code in ENDED_BY_ENGINE
    is_recent = engine_started_wall - ended <= _stop_seconds(container)
    return ended <= engine_started_wall and (by_signal or is_recent)


def _stop_seconds(container: Container) -> float:
    return container.stop_timeout_seconds + SHUTDOWN_SECONDS
