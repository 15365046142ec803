"""The targets, factories and machines of a space, as tables and the control API show them.

`--json` prints these structs (docs/reference/json.md), so fields may be added but never renamed. Durations
are in seconds, sizes in bytes. States and flags are text, because a newer factory may have others.
"""

from __future__ import annotations

import enum

import msgspec

from vacnet.api.concerns import FAULTS, WAITS
from vacnet.api.evidence import Evidence
from vacnet.api.past_share import PastShare
from vacnet.api.shortage import Minimum, Shortage
from vacnet.api.workers import CpuUse, JobRates, WorkTotals
from vacnet.gossip.constants import DEPARTED_COUNTED_SECONDS
from vacnet.gossip.liveness import Liveness
from vacnet.problems import Problem
from vacnet.quantities import plural


class FactoryFlag(enum.StrEnum):
    """What a factory says about itself; `gossip.rows.Flags` has the bits. Its state is a `Liveness`."""

    DRAINING = "draining"
    VETO = "veto"
    SETTLING = "settling"
    ISOLATED = "isolated"
    CONFLICT = "conflict"
    SUSPECT = "suspect"
    TROUBLE = "trouble"


AWAY = "its host is often off (may_be_away)"
"""The note of a factory that is away."""
_LIVE, _SILENT, _DRAINING = Liveness.LIVE.value, Liveness.SILENT.value, FactoryFlag.DRAINING.value
"""Looking up a member of an enum is slow, and each redraw of the dashboard asks about every factory."""


class Unscheduled(enum.StrEnum):
    """The state of a target that gets no machines anywhere. Any other target shows its `WindowState`."""

    HELD = "held"
    NO_SHARE = "no share"


class WorkerHealth(enum.StrEnum):
    """What a machine's health check says. The names are Docker's."""

    STARTING = "starting"
    HEALTHY = "healthy"
    UNHEALTHY = "unhealthy"


class OutcomeState(msgspec.Struct, frozen=True, kw_only=True):
    """How one of a target's recent machines ended, on any host."""

    kind: str
    """`ok`, `nowork`, `error` or `neutral`."""
    code: int
    factory: str
    ago_seconds: float


class RolloutState(msgspec.Struct, frozen=True, kw_only=True):
    """The progress of replacing a target's outdated workers and spare machines across the space."""

    outdated: int
    """Machines that still have to be replaced, including those that are finishing their jobs."""
    on_trial: int
    """New machines that have not yet shown that they work."""
    is_stopped: bool
    """Whether the rollout has stopped because new machines fail."""
    lacks_room: bool = False
    """Whether the rollout waits because no host can make room for a new machine."""
    fault: str = ""
    """Why it has stopped although the new workers run: `no-report`, `no-jobs`, `health` or `failed-jobs`."""
    waits_for: str = ""
    """What it waits for: one of the same words, `first-jobs` to end, or `more-jobs` to compare versions."""

    def __str__(self) -> str:
        outdated = plural(self.outdated, "outdated machine")
        if self.is_stopped:
            cause = f"workers {FAULTS[self.fault]}" if self.fault in FAULTS else "machines fail"
            return f"{outdated} left; the rollout has stopped because new {cause}"
        if self.lacks_room:
            return f"{outdated} left; the rollout waits because there is no room for a new machine"
        if self.waits_for in WAITS:
            return f"{outdated} to replace; waiting for {WAITS[self.waits_for]}"
        new = f"; watching {plural(self.on_trial, 'new machine')} for crashes" if self.on_trial else ""
        return f"{outdated} to replace{new}"


class TargetState(msgspec.Struct, frozen=True, kw_only=True):
    """A target across the space, as this factory sees it."""

    name: str
    model: str
    origin: str
    share: float
    """The fraction of the space's processors that `target_share` entitles it to, 0 to 1."""
    got: float
    """Its fraction of the processors in use, 0 to 1."""
    machines_running: int
    machines_starting: int
    processors: int
    """Processors of its running and starting machines, including those on silent hosts."""
    state: str
    """`back-off`, `probing`, `growing`, `open`, `empty`, `held` or `no share`."""
    words: str
    """The state as text for people."""
    window_number: int
    window_opener: str
    window_length_seconds: float
    back_off_left_seconds: float
    streak: int
    proofs: int
    """Machines with tickets of the window that have proved work, or show evidence of it."""
    noworks: int
    tickets_available: int
    tickets_taken: int
    here: str = ""
    """Why this factory would or would not start a machine now."""
    held_here: bool = False
    """Whether it is held on this host. The state `held` means that it is held on all hosts."""
    last_code: int = 0
    last_ago_seconds: float | None = None
    last_factory: str = ""
    outcomes: tuple[OutcomeState, ...] = ()
    """The last outcomes, at most 24, with the newest last."""
    failing: bool = False
    """Whether its machines have kept failing for a long time, on every host that tried."""
    detail: str = ""
    """If `words` includes the text of `here`, `words` without that text. Otherwise empty."""
    here_rule: str = ""
    """The rule behind `here`, such as `window.back-off`."""
    waiting: int | None = None
    """The number of waiting jobs, from `queue` or `work_command`. Null if there is no recent count."""
    due: int | None = None
    """Its share of the processors that are in use or idle on live hosts. The share is multiplied by
    `past.factor` while the target can use more. Null in older releases."""
    waiting_seconds: float | None = None
    """How long its queue has had waiting jobs, as far as this factory has seen. Null if the queue is empty,
    or if the time is unknown."""
    set_aside: int = 0
    """Waiting jobs that its machines could not take."""
    spare: int = 0
    """Machines that are idle or booting because of `spare_machines`."""
    position: int = 0
    """A number from 1 that determines the target's colour. It does not change when other targets are added or
    removed. 0 if it is unknown."""
    past: PastShare | None = None
    """Its recent use of the space. Null without `share_half_life_days`."""
    rollout: RolloutState | None = None
    """Null unless machines are being replaced."""
    stays: bool = False
    """Whether its machines are long-running workers, which exit on a signal. Always false with `--peer`."""
    minimum: Minimum | None = None
    """Null without `min_machines_running`, and with `--peer`."""
    shortage: Shortage | None = None
    """What this host lacks, if the target needs a machine for its counted jobs or its minimum, and no host
    has room. Otherwise null, and with `--peer`."""
    probe_in: float | None = None
    """The seconds until this host makes room for the target's next probe, if no host has any. Otherwise null,
    and with `--peer`."""
    jobs: JobRates | None = None
    """How its jobs are getting on. Null if neither its workers nor its queue tell."""
    jobs_running: int | None = None
    """The jobs that its workers report as running, without workers that are leaving. Null if none reports."""
    workers_unreported: int = 0
    """Its workers whose jobs are missing from `jobs_running`. 0 if that is null."""
    jobs_unacked: int | None = None
    """Tasks that workers have fetched but not acknowledged: prefetched ones, those of crashed workers and,
    with late acknowledgement, those that run. Null if the queue has no such tasks, or does not count them."""
    is_unacked_partial: bool = False
    """Whether there may be more, because Redis has too many to read them all."""
    totals: WorkTotals | None = None
    """Null in older releases."""
    cpu: CpuUse | None = None
    """Null if none of its machines is measured."""
    pipe: str = ""
    """The prefix of the pipe that defines it. Empty if the settings do, and with `--peer`."""
    version: int = 0
    """Twice the number of the push that last changed what it runs, or an odd number after an edit."""
    restarts: int = 0
    """How often `vacnet target restart` was ordered."""
    revision: str = ""
    """Changes with what it runs on this host. Empty if that is not known yet, and with `--peer`."""

    @property
    def is_held_in_space(self) -> bool:
        return self.state == Unscheduled.HELD


class FactoryState(msgspec.Struct, frozen=True, kw_only=True):
    """A factory, as the responding factory sees it."""

    name: str
    itself: bool = False
    state: str
    """`live`, `silent`, `departed` or `unknown`. The last is a configured peer that was never heard from."""
    heard_seconds: float | None = None
    address: str = ""
    flags: tuple[str, ...] = ()
    """`draining`, `veto`, `settling`, `isolated`, `conflict`, `suspect` or `trouble`."""
    processors_total: int = 0
    processors_free: int = 0
    machines_running: int = 0
    machines_starting: int = 0
    load: float = 0.0
    """One-minute average. Other factories' load, memory and disk are updated when they change by a
    quarter, at most every 30 s."""
    memory_free_bytes: int = 0
    disk_free_bytes: int = 0
    deadline_seconds: float | None = None
    version: str = ""
    settings_differ: bool = False
    note: str = ""
    """A human-readable note on what needs attention."""
    rule_version: int = 0
    """The newest version of the decision rules that it supports, or 0 if that is unknown."""
    detail: str = ""
    """If `note` begins with the name of the state, the rest of `note`. Otherwise empty."""
    processors_by_target: dict[str, int] | None = None
    """Processors of its running and starting machines, for each target that has any. Null if unknown."""
    overflow_after_seconds: int = 0
    """How long jobs must wait before this factory takes them, or 0 if it is not in reserve."""
    may_be_away: bool = False
    """Whether its host is often off, so that its absence is no fault."""
    is_blocked: bool = False
    """Whether no target can use its free processors: they do not fit, or cannot run on this host for now."""

    @property
    def is_away(self) -> bool:
        return self.may_be_away and self.state != _LIVE

    @property
    def is_live(self) -> bool:
        return self.state == _LIVE

    @property
    def is_silent(self) -> bool:
        return self.state == _SILENT

    @property
    def is_overdue(self) -> bool:
        """Whether it has been stopped for longer than a reboot takes."""
        is_long = (self.heard_seconds or 0) >= DEPARTED_COUNTED_SECONDS
        return is_long and self.state == Liveness.DEPARTED and not self.may_be_away

    @property
    def is_draining(self) -> bool:
        return _DRAINING in self.flags


class Trouble(msgspec.Struct, frozen=True, kw_only=True):
    """A condition of `vacnet health`, with all live factories that have it."""

    name: str
    target: str
    """Empty if it is not about one target."""
    status: str
    """`WARNING` or `CRITICAL`."""
    factories: tuple[str, ...]
    seconds: float
    """How long it has lasted on the factory that has had it longest."""
    problems: tuple[Problem, ...]
    """What is wrong, and what to do."""
    said_by: str = ""
    """The factory that supplied the texts. Empty if none has responded, in which case the texts are
    generic."""


class ProcessorCounts(msgspec.Struct, frozen=True, kw_only=True):
    """The processors of a space. `total` is the sum of the other fields except `reserve`."""

    total: int
    in_use: int
    """Processors of running and starting machines."""
    idle: int
    """Free processors that a target could use."""
    drained: int
    """Free processors on hosts that are draining or stopped, or start no machines for another reason."""
    silent: int
    """All processors of silent hosts."""
    reserve: int = 0
    """Free processors on hosts in reserve, whatever their state. No other count includes them."""


class MachineState(msgspec.Struct, frozen=True, kw_only=True):
    """A machine of this factory."""

    name: str
    id: str
    uuid: str
    factory: str
    target: str
    state: str
    """`created`, `starting`, `running`, `stopping` or `ended`."""
    processors: int
    memory_bytes: int
    kind: str
    """`VM` (virtual machine), `DC` (Docker container), `SC` (Apptainer container) or `PR` (process)."""
    created: float
    started: float | None
    ended: float | None = None
    hours: float
    cpu_seconds: float = 0.0
    cpu_efficiency: float | None = None
    """CPU seconds / (wall seconds x processors) over its life, so 1.0 means fully busy. Null if
    unmeasured."""
    cpu_efficiency_recent: float | None = None
    """The CPU efficiency over the last 5 minutes."""
    deadline: float
    proven: bool
    ticket: int
    outcome: str = ""
    message: str = ""
    by_vacnet: bool = False
    directory: str = ""
    leave_by: float | None = None
    """The time by which it has to leave, in Unix seconds. Null if it was not asked to leave."""
    leave_for: str = ""
    """The target that waits for its room, if it was asked to leave."""
    grace_seconds: float = 30.0
    """Time between the request to stop and the kill."""
    leave_reason: str = ""
    """Why a long-running worker was asked to leave. Empty if it was not asked."""
    outdated: bool = False
    """Whether its target has changed what it runs since the machine started. False once it has ended."""
    stays: bool = False
    """Whether its target now has long-running workers, which exit on a signal. Always false with `--peer`."""
    health: str = ""
    """`starting`, `healthy` or `unhealthy`. Empty if it has no health check, or the result is unknown."""
    health_by_image: bool = False
    """Whether the check is the image's `HEALTHCHECK`, which does not cause the machine to be replaced."""
    health_output: str = ""
    """How the last check failed, with the end of its output, as one line. Empty if that check passed."""
    worker_state: str = ""
    """`idle`, `busy`, `paused`, `silent`, `blocked`, `stuck` or `unhealthy`. Empty if it is unknown."""
    jobs_running: int | None = None
    """The jobs that it runs now. Like the next two fields, null if it does not report them, or has ended."""
    jobs_done: int | None = None
    """The attempts that have ended in it, failed ones too."""
    jobs_failed: int | None = None
    memory_used_bytes: int | None = None
    """How much of `memory_bytes` it used within the last 30 seconds, without inactive cached files. Null if
    unmeasured, for a virtual machine, and unless it is running."""
    evidence: Evidence | None = None
    """What its CPU time or age shows. Null if that is nothing, and once it is `proven` or has ended."""

    def is_called(self, text: str) -> bool:
        """Return whether a text is its id, its uuid, or its name with or without the domain."""
        return text in {self.id, self.uuid, self.name} or self.name.startswith(f"{text}.")


class SpaceView(msgspec.Struct, frozen=True, kw_only=True):
    """The whole space at one moment, as one factory sees it."""

    factories: tuple[FactoryState, ...]
    targets: tuple[TargetState, ...]
    starts_last_minute: int
    rule_version: int
    """Version of the rules by which the space decides: the lowest that a live factory announces."""
    processors: ProcessorCounts | None = None
