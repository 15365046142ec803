"""This host: its clocks, its identity, and its state (load, memory, disk and engines).

All waits, ages and deadlines use CLOCK_BOOTTIME, so that setting the wall clock does not change them. Wall
time is used for display, and for times that must survive a reboot. The timers of asyncio use CLOCK_MONOTONIC,
which stops while the host is suspended. A timer that is late by CLOCK_BOOTTIME is a stall (see `event_loop`).
"""

from __future__ import annotations

import asyncio
import os
import time
from collections.abc import Awaitable, Callable, Collection, Mapping
from pathlib import Path
from types import MappingProxyType

import psutil
from msgspec.structs import replace

from vacnet.agent.host_facts import EVERY_TARGET, HostFacts
from vacnet.agent.readiness import MARGIN
from vacnet.api.rules import Rule
from vacnet.api.vetoes import Veto
from vacnet.config.engines import Model
from vacnet.config.site import Settings
from vacnet.decide.versions import Version
from vacnet.drivers.host import is_low_on_inodes
from vacnet.drivers.openstack.offer import Offer
from vacnet.gossip.rows import RowCondition, SharedSettings
from vacnet.host.identity import build_identity
from vacnet.machines.driver import Driver
from vacnet.machines.spec import HostIdentity
from vacnet.problems import Problem

MEASURE_SECONDS = 5.0
PROBE_SECONDS = 10.0
PROBE_TIMEOUT_SECONDS = 8.0
"""Docker under load needs seconds to answer. An engine that is slower could not start a machine either."""
CLOCK_SECONDS = 5.0
"""How often to check whether the wall clock was set."""
CLOCK_STEP_SECONDS = 1.0
"""A smaller difference means that the clock is being slewed, not set."""

QUOTA_UNKNOWN = Problem("quota.unknown", "the cloud has not yet reported the project's quota")
NO_INODES = Problem(
    "disk.no-inodes",
    "less than 1% of the inodes on the state directory's disk are free",
    "remove files from this disk (`df -i` shows the usage)",
)


def boot_seconds() -> float:
    """Return CLOCK_BOOTTIME in seconds."""
    return time.clock_gettime(time.CLOCK_BOOTTIME)


def boot_id() -> str:
    """Return the kernel's id of this boot. Times from `boot_seconds` are valid only within one boot."""
    return Path("/proc/sys/kernel/random/boot_id").read_text(encoding="ascii").strip()


class HostClock:
    """Both clocks of the host, in the form that the machine manager needs."""

    def boottime(self) -> float:
        return boot_seconds()

    def wall(self) -> float:
        return time.time()


def host_identity(settings: Settings, owner: str) -> HostIdentity:
    """Return what machines are told about this host. `owner` labels the factory's objects in engines."""
    return build_identity(settings, owner, boot_id())


def until_tick(seconds: float) -> float:
    return seconds - asyncio.get_running_loop().time() % seconds


async def tick(seconds: float) -> None:
    """Sleep until the next multiple of `seconds`, so that all periodic tasks wake the process together."""
    await asyncio.sleep(until_tick(seconds))


class HostMonitor:
    """Measures the host and probes its engines. The agent decides what the results mean.

    Free memory is MemAvailable: what the kernel can provide without swapping. Free disk space is that of the
    state directory's file system, without the part that is reserved for root.
    """

    def __init__(
        self,
        settings: Callable[[], Settings],
        drivers: Mapping[Model, Driver],
        models: Callable[[], Collection[Model]],
        report: Callable[[HostFacts], None],
    ) -> None:
        """Call `report` with new facts. Only the engines of `models()`, which targets use, are probed."""
        self._settings = settings
        self._drivers = drivers
        self._models = models
        self._report = report
        self._is_project = False
        self.facts = HostFacts(repositories=MappingProxyType({}))

    def set_veto(self, veto: Veto, problem: Problem | None) -> None:
        """Stop all targets because of a problem, or with None, cease to."""
        self._update(vetoes=self._vetoes_with({veto: problem}))

    def set_holds(self, holds: Mapping[str, str]) -> None:
        """Set the targets that are held on this host, each with the reason."""
        self._update(holds=MappingProxyType(dict(holds)))

    def set_repositories(self, found: Mapping[str, Problem | None]) -> None:
        """Set the CernVM-FS repositories that were checked, each with its problem."""
        self._update(repositories=MappingProxyType(dict(found)))

    def set_blocked(self, by_rule: Mapping[Rule, Mapping[str, Problem | None]]) -> None:
        """Set the targets that were checked for some constraints, each with the problem that blocks it."""
        copies = {rule: MappingProxyType(dict(found)) for rule, found in by_rule.items()}
        self._update(blocked=MappingProxyType({**self.facts.blocked, **copies}))

    def set_offer(self, offer: Offer) -> None:
        """Set what the factory's project has room for. This host's load and repositories no longer count."""
        self._is_project = True
        blocked = {
            Rule.CLOUD_UNFIT: offer.unfit,
            Rule.QUOTA_UNKNOWN: {} if offer.is_known else {EVERY_TARGET: QUOTA_UNKNOWN},
            Rule.QUOTA_USED_UP: offer.no_room,
        }
        self._update(  # all at once, or a machine could start in between
            blocked=MappingProxyType({**self.facts.blocked, **blocked}),
            processors_max=offer.processors_max,
            repositories=None,
        )

    def set_trouble(self, problem: Problem | None) -> None:
        """Set what is wrong with this host."""
        self._update(trouble=problem)

    def set_conditions(self, conditions: tuple[RowCondition, ...]) -> None:
        """Set what other hosts should show about this one."""
        self._update(conditions=conditions)

    def set_shared(self, shared: SharedSettings) -> None:
        """Set what other hosts compare with their own settings."""
        self._update(shared=shared)

    def set_same_as_push(self, generation: int) -> None:
        """Set the later push whose files this host already has."""
        self._update(same_as_push=generation)

    def set_versions(self, versions: Mapping[str, Version]) -> None:
        """Set the version of each target."""
        self._update(versions=MappingProxyType(versions))

    def set_trials(self, targets: frozenset[str]) -> None:
        """Set the targets of which a command wants to see a worker run."""
        self._update(trials=targets)

    def set_limits(self, draining: str, deadline_at: float | None, restricted: Problem | None) -> None:
        """Set what prevents this host from starting machines.

        Args:
            draining: why the host is drained, or an empty string.
            deadline_at: when all machines must have ended, in seconds of CLOCK_BOOTTIME, or None.
            restricted: what is wrong with the settings or the keys, or None.
        """
        vetoes = self._vetoes_with({Veto.SETTINGS: restricted})
        self._update(draining=draining, deadline_at=deadline_at, vetoes=vetoes)

    def is_disk_low(self) -> bool:
        """Return whether the disk has less room than a start needs, or soon will have."""
        settings = self._settings()
        free, unusable = _check_disk(Path(settings.state_directory), was_unusable=True)
        return free < settings.factory.disk_free_bytes_min * (1 + 2 * MARGIN) or bool(unusable)

    async def run(self, excess_in: Callable[[float], Awaitable[float]]) -> None:
        """Measure the host and probe its engines, for ever. `excess_in` returns the excess in a load."""
        async with asyncio.TaskGroup() as tasks:
            tasks.create_task(self._keep_probing())
            while True:
                load = self._load()
                self._measure(load, await excess_in(load))
                await tick(MEASURE_SECONDS)

    async def follow_clock(self, deadline: Callable[[], float | None], apply: Callable[[], None]) -> None:
        """Correct the deadline, which is a time of day, when the wall clock is set, as after a boot."""
        while True:
            await tick(CLOCK_SECONDS)
            applied = self.facts.deadline_at
            deadline_at = deadline()
            if applied and deadline_at and abs(deadline_at - applied) > CLOCK_STEP_SECONDS:
                apply()

    async def _keep_probing(self) -> None:
        while True:
            await self.probe()
            await tick(PROBE_SECONDS)

    def measure(self) -> None:
        """Measure load, memory and disk, and report all facts."""
        self._measure(self._load(), 0.0)

    def _load(self) -> float:
        return 0.0 if self._is_project else os.getloadavg()[0]

    def _measure(self, load: float, load_excess: float) -> None:
        state_directory = Path(self._settings().state_directory)
        disk_free_bytes, unusable = _check_disk(state_directory, was_unusable=Veto.DISK in self.facts.vetoes)
        # These checks run in the event loop, first before any machine starts. None may block or raise.
        checked = {Veto.DISK: unusable}
        self.facts = replace(
            self.facts,
            load=load,
            load_excess=load_excess,
            processors=os.cpu_count() or 0,
            memory_free_bytes=psutil.virtual_memory().available,
            disk_free_bytes=disk_free_bytes,
            vetoes=self._vetoes_with(checked),
        )
        self._report(self.facts)

    async def probe(self) -> None:
        """Check whether the engines that targets need can start machines."""
        used = {model: self._drivers[model] for model in sorted(self._models())}
        drivers = list(dict.fromkeys(used.values()))
        found = dict(zip(drivers, await asyncio.gather(*map(_probe, drivers)), strict=True))
        away = {model: found[driver] for model, driver in used.items() if found[driver]}
        self._update(engines_away=MappingProxyType(away))

    def _vetoes_with(self, checked: Mapping[Veto, Problem | None]) -> Mapping[Veto, Problem]:
        """Return the daemon's vetoes after some were checked again."""
        merged = {**self.facts.vetoes, **checked}
        return MappingProxyType({veto: problem for veto, problem in merged.items() if problem})

    def _update(self, **changes: object) -> None:
        facts = replace(self.facts, **changes)
        if facts != self.facts:
            self.facts = facts
            self._report(facts)


async def _probe(driver: Driver) -> Problem | None:
    try:
        async with asyncio.timeout(PROBE_TIMEOUT_SECONDS):
            return await driver.probe()
    except TimeoutError:
        return Problem(
            "engine.slow",
            f"vacnet could not determine within {PROBE_TIMEOUT_SECONDS:g} s whether {driver.traits.name} "
            "machines can start",
            "check whether this host is overloaded",
        )
    except Exception as error:  # noqa: BLE001 (a bug in one driver must not stop the others)
        return Problem(
            "engine.bug",
            f"a bug in vacnet prevented it from checking whether {driver.traits.name} machines can start "
            f"({type(error).__name__}: {error})",
            "please report this",
        )


def _check_disk(directory: Path, *, was_unusable: bool) -> tuple[int, Problem | None]:
    """Return the bytes that are free for ordinary users, and the problem if they cannot be used."""
    try:
        disk = os.statvfs(directory)
    except OSError as error:
        text = f"the state directory {directory} is not available ({error.strerror})"
        return 0, Problem("disk.unavailable", text, "check this path and the host's disk")
    unusable = is_low_on_inodes(disk, MARGIN if was_unusable else 0.0)
    return disk.f_bavail * disk.f_frsize, NO_INODES if unusable else None
