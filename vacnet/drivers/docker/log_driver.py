"""Chooses the log driver of containers, and its options.

If the admin has told Docker where to send the output of containers, that of machines goes there too. Docker
adds the options from its own settings to ours. Otherwise the engine keeps it in files of limited size.

Source: Docker's manuals, "Configure logging drivers" and "Use docker logs with remote logging drivers".
"""

from __future__ import annotations

import math
import time
from typing import TYPE_CHECKING

import structlog

from vacnet.api.conditions import ENDING_SECONDS, FAULT_SHOWN_SECONDS
from vacnet.config.sections import DockerSettings
from vacnet.config.text import clean
from vacnet.drivers.base import RefusalError
from vacnet.drivers.docker.client import DockerClient
from vacnet.machines.spec import LABEL_PREFIX, Spec
from vacnet.problems import Problem
from vacnet.throttle import Throttle

if TYPE_CHECKING:
    from vacnet.drivers.docker.api import Api

FILES = "json-file"
LOG_FILES = 2
SEND_NOWHERE = frozenset({"", FILES, "local", "none"})
CACHED = frozenset({"awslogs", "fluentd", "gcplogs", "gelf", "logentries", "splunk", "syslog"})
"""Docker's own drivers for which it keeps a readable copy. Plugins may refuse the options of that copy."""
LABELS = ",".join(LABEL_PREFIX + name for name in ("target", "machine", "name"))
RETRY_SECONDS = 60.0
"""How long the host's driver is not used after a container could not start with it."""
STUCK = (
    "the engine cannot finish a container, probably because the server has stopped reading; "
    "such workers count as failed"
)
REMEDY = (
    "repair the log server, and then run `vacnet target restart TARGET` for the workers that lack it; or set "
    "host_log_driver = false in [runtimes.docker]"
)

log = structlog.get_logger(__name__)


def log_options(driver: str, spec: Spec, settings: DockerSettings) -> dict[str, str]:
    sizes = {"max-size": str(settings.log_bytes_max // LOG_FILES), "max-file": str(LOG_FILES)}
    if driver == FILES:
        return sizes
    options = {"mode": "non-blocking"}
    if driver in CACHED:
        cache = {**sizes, "disabled": "false", "compress": "false"}
        options |= {f"cache-{name}": value for name, value in cache.items()}
    if driver in {"awslogs", "syslog"}:  # they have no fields
        return options | {"tag": f"{spec.target.name}/{spec.name}"}
    return options | {"labels": LABELS}


class HostLogDriver:
    """The log driver that an engine uses by default."""

    def __init__(self, client: DockerClient) -> None:
        """Ask the engine when the first container is created."""
        self._client = client
        self._name: str | None = None
        self._retry_at = self._shown_until = -math.inf
        self._problem: Problem | None = None
        self._without: set[str] = set()
        """The ids of the machines that do without the driver because it has failed."""
        self._throttle = Throttle(FAULT_SHOWN_SECONDS)
        self.factory_sends_to_journal = False
        self.has_stuck_containers = False
        """Docker cannot finish a container until its log server has taken the rest of the output."""

    def forget_engine(self) -> None:
        self._name = None
        self._retry_at = -math.inf

    def drop(self, machine_id: str) -> None:
        self._without.discard(machine_id)

    def problem(self) -> Problem | None:
        """Return the last failure, if it is recent or a machine still does without the driver."""
        return self._problem if self._without or time.monotonic() < self._shown_until else None

    async def choose(self, settings: DockerSettings, machine_id: str) -> str:
        """Return the driver for a new container."""
        name = await self._wanted(settings)
        if name != FILES and (self.has_stuck_containers or time.monotonic() < self._retry_at):
            self._without.add(machine_id)
            return FILES
        return name

    async def note_stuck(self, settings: DockerSettings) -> None:
        if await self._wanted(settings) != FILES:
            self._fail(STUCK)

    def note_failed_start(self, machine_id: str, why: str) -> None:
        self._without.add(machine_id)
        self._fail(why)

    def _fail(self, why: str) -> None:
        """Do without the host's driver for a while, so that a log server that is down stops no work."""
        now = time.monotonic()
        self._retry_at = now + RETRY_SECONDS
        self._shown_until = now + ENDING_SECONDS
        text = f"workers start without Docker's log driver, so the log server misses their output: {why}"
        self._problem = Problem("log-driver.failed", clean(text), REMEDY)
        if self._throttle.is_due("failure", why, now):
            log.warning("docker.log-driver-failed", driver=self._name, why=why)

    async def _wanted(self, settings: DockerSettings) -> str:
        if not settings.host_log_driver:
            return FILES
        if (name := self._name) is None:
            try:
                name = self._name = await self._client.ask(_default_driver)
            except RefusalError:  # a proxy in front of the socket may not allow this question
                return FILES
        is_twice = name == "journald" and self.factory_sends_to_journal
        return FILES if name in SEND_NOWHERE or is_twice else name


def _default_driver(api: Api) -> str:
    # Podman's default is the journal even if nobody chose it, and a container then waits for the journal.
    return "" if api.podman else str(api.info().get("LoggingDriver") or "")
