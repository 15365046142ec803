"""The data in a machine's engine folder: the plan that its supervisor runs, and what has become of it."""

from __future__ import annotations

import os
from pathlib import Path
from typing import NotRequired, TypedDict, cast

import msgspec

from vacnet.drivers.process import processes
from vacnet.drivers.process.processes import Values

DOCKER_DATA = "/run/docker-data"
"""Where a machine's own Docker engine keeps images and containers, as it sees the path."""


class User(TypedDict):
    """The user that a payload runs as, by its numeric ids."""

    uid: int
    gid: int
    groups: list[int]


class DockerPlan(TypedDict):
    """How to run a machine's own Docker engine."""

    sandbox: list[str]
    """Starts bwrap with the files that the engine is to see, and in it a program that repeats its input."""
    arguments: list[str]
    run: str
    """The folder that engine and payload see as /run."""
    first_uid: int
    first_gid: int
    """Where the ids of the host begin that stand for the users and groups of containers."""


class ServicesPlan(TypedDict):
    """What runs beside a payload."""

    slirp4netns: str
    docker: NotRequired[DockerPlan]


class Plan(TypedDict):
    """Everything that a supervisor needs to know, as saved in `plan.json`. Paths are absolute."""

    machine: str
    engine: NotRequired[str]
    """The name of the driver. Plans of older versions do not have it; there it is `process`."""
    labels: dict[str, str]
    directory: str
    arguments: list[str]
    """The program and its arguments. No shell is involved."""
    environment: dict[str, str]
    scratch: str
    """The payload's working directory."""
    console: str
    user: User | None
    """None means the factory's own user."""
    cgroups: list[str]
    sandboxed: bool
    """True if `arguments` start bwrap, and the payload runs in its name space."""
    forwards: NotRequired[bool]
    """True if `arguments` start a program that forwards SIGTERM to the payload."""
    disk_bytes: int
    """The limit for the machine's directory, and also for each file (RLIMIT_FSIZE); 0 means no limit."""
    memory_bytes: int
    niceness: int
    cpus: NotRequired[list[int]]
    """The CPUs that the payload is pinned to; none means all."""
    stop_signal: NotRequired[int]
    one_signal: NotRequired[bool]
    """True if it is asked to end as in `leaving`, and not as in `stopping`."""
    safe_moment: NotRequired[bool]
    """True if that signal waits as in `safe_moment`."""
    services: NotRequired[ServicesPlan]


class PrivatePlan(TypedDict):
    """What is really run, if the target has variables. A `Plan` is kept and logged, so it lacks them."""

    arguments: list[str]
    environment: dict[str, str]
    directory: str
    """The working directory; empty means the plan's `scratch`."""
    streams: NotRequired[list[int]]
    """For `vacnet exec`: file descriptors of the fork server that become stdin, stdout and stderr."""
    terminal: NotRequired[str]
    """The path of the controlling terminal."""


class EngineFolder(msgspec.Struct, frozen=True):
    """The content of a machine's engine folder."""

    directory: Path
    plan: Plan
    supervisor: Values
    ended: Values | None
    over: Values
    held: bool
    """A supervisor holds the lock, so it is running."""

    @property
    def reference(self) -> str:
        """PID and start time of the supervisor."""
        return f"{self.supervisor['pid']}:{self.supervisor['start']}" if self.supervisor else ""

    @property
    def running(self) -> bool:
        """True from when the supervisor has written `keeper.json` until it writes `ended.json`."""
        return self.held and bool(self.supervisor) and self.ended is None

    @property
    def finished(self) -> bool:
        """True if the machine ran, has ended, and its end is recorded."""
        return self.ended is not None and "failed" not in self.ended

    def number(self, key: str) -> int:
        """Return a number from `keeper.json`, or 0 if it is missing."""
        return cast("int", self.supervisor.get(key, 0))

    def write(self, name: str, values: Values) -> None:
        """Write a file in the folder, atomically and durably.

        Raises:
            OSError: the disk is full, or the folder was removed.
        """
        handle = processes.open_folder(str(self.directory))
        try:
            processes.write(handle, name, values)
        finally:
            os.close(handle)
