"""The targets, factories and machines of a space, as tables and the control API show them.

`--json` prints these structs (docs/json.md), so fields may be added but never renamed. Durations are in
seconds, sizes in bytes. States and flags are text, because a newer factory may have others.
"""

from __future__ import annotations

import enum

import msgspec

from vacnet.api.past_share import PastShare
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


_LIVE, _SILENT, _DRAINING = Liveness.LIVE.value, Liveness.SILENT.value, FactoryFlag.DRAINING.value
"""Looking up a member of an enum is slow, and each redraw of the dashboard asks about every factory."""


class Unscheduled(enum.StrEnum):
    """The state of a target that gets no machines anywhere. Any other target shows its `WindowState`."""

    HELD = "held"
    NO_SHARE = "no share"


class OutcomeState(msgspec.Struct, frozen=True, kw_only=True):
    """An entry in a target's strip of recent outcomes across the space."""

    kind: str
    """`ok`, `nowork`, `error` or `neutral`."""
    code: int
    factory: str
    ago_seconds: float


class RolloutState(msgspec.Struct, frozen=True, kw_only=True):
    """How far the space is with replacing a target's outdated workers and spare machines."""

    outdated: int
    """Those that are still to be replaced, also if they are finishing their jobs."""
    on_trial: int
    """Successors that have yet to show that they work."""
    is_stopped: bool
    """Whether successors fail, so that no more are replaced."""

    def __str__(self) -> str:
        outdated = plural(self.outdated, "outdated machine")
        if self.is_stopped:
            return f"{outdated} left, and replacing has stopped because successors fail"
        return f"{outdated} to replace, {plural(self.on_trial, 'successor')} on trial"


class TargetState(msgspec.Struct, frozen=True, kw_only=True):
    """A target across the space, as seen here."""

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
    """Those of its running and starting machines, also on silent hosts."""
    state: str
    """`back-off`, `probing`, `growing`, `open`, `empty`, `held` or `no share`."""
    words: str
    """Human-readable state: time left, who is probing, what is wrong."""
    window_number: int
    window_opener: str
    window_length_seconds: float
    back_off_left_seconds: float
    streak: int
    proofs: int
    noworks: int
    tickets_available: int
    tickets_taken: int
    here: str = ""
    """Why this factory would or would not start one now."""
    held_here: bool = False
    """Whether it is held on this host; the state `held` means space-wide."""
    last_code: int = 0
    last_ago_seconds: float | None = None
    last_factory: str = ""
    outcomes: tuple[OutcomeState, ...] = ()
    """Newest last, at most 24."""
    failing: bool = False
    """Whether its machines have kept failing for a long time, on every host that tried."""
    detail: str = ""
    """`words` without `here`, if it includes that; otherwise empty."""
    here_rule: str = ""
    """The rule behind `here`, such as `window.back-off`."""
    waiting: int | None = None
    """How many jobs wait, as `work_command` says; null: no command, or no recent answer."""
    due: int | None = None
    """Its share of the processors that machines have or could have on live hosts, by `past.factor` while it
    can take more; null: older releases."""
    waiting_seconds: float | None = None
    """How long its queue has not been empty, as far as this factory has seen; null: empty, or not known."""
    set_aside: int = 0
    """Waiting jobs that its machines could not take."""
    spare: int = 0
    """Machines that wait ready for a job, or boot to do so, because of `spare_machines`."""
    position: int = 0
    """From 1; it gives the target its colour, and stays when other targets come or go. 0: not known."""
    past: PastShare | None = None
    """What it has had lately; null without `share_half_life_days`."""
    rollout: RolloutState | None = None
    """Null while no machine is to be replaced."""

    @property
    def is_held_in_space(self) -> bool:
        return self.state == Unscheduled.HELD


class FactoryState(msgspec.Struct, frozen=True, kw_only=True):
    """A factory as seen by this one."""

    name: str
    itself: bool = False
    state: str
    """`live`, `silent`, `departed`, or `unknown`: a configured peer never heard from."""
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
    """The newest version of the decision rules it supports; 0: unknown."""
    detail: str = ""
    """`note` without the name of the state, if it begins with that; otherwise empty."""
    processors_by_target: dict[str, int] | None = None
    """Those of its running and starting machines, for targets that have any; null: not known."""
    overflow_after_seconds: int = 0
    """How long jobs wait before it takes them; 0: it is not in reserve."""

    @property
    def is_live(self) -> bool:
        return self.state == _LIVE

    @property
    def is_silent(self) -> bool:
        return self.state == _SILENT

    @property
    def is_overdue(self) -> bool:
        """Whether it has been stopped for longer than a reboot takes."""
        return (self.heard_seconds or 0) >= DEPARTED_COUNTED_SECONDS and self.state == Liveness.DEPARTED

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
    """The factory whose words these are; empty: none has answered, so they are general."""


class ProcessorCounts(msgspec.Struct, frozen=True, kw_only=True):
    """The processors of a space. `total` is the sum of the others, without `reserve`."""

    total: int
    in_use: int
    """Those of running and starting machines."""
    idle: int
    """Free on hosts that may start machines."""
    drained: int
    """Free on hosts that drain, have left, or start nothing for another reason."""
    silent: int
    """All processors of silent hosts."""
    reserve: int = 0
    """Free on hosts in reserve, whatever their state. They are in none of the other counts."""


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
    """`VM`, `DC`, `SC` or `PR`."""
    created: float
    started: float | None
    ended: float | None = None
    hours: float
    cpu_seconds: float = 0.0
    cpu_efficiency: float | None = None
    """CPU seconds / (wall seconds x processors) over its life (1.0: all in use); null: unmeasured."""
    cpu_efficiency_recent: float | None = None
    """The same over the last 5 min."""
    deadline: float
    proven: bool
    ticket: int
    outcome: str = ""
    message: str = ""
    by_vacnet: bool = False
    directory: str = ""
    leave_by: float | None = None
    """The time by which it was asked to leave, in Unix seconds; null: it was not asked."""
    leave_for: str = ""
    """The target that waits for its processors, if it was asked to leave."""
    grace_seconds: float = 30.0
    """Time between the request to stop and the kill."""
    leave_reason: str = ""
    """Why a worker that stays is leaving; empty if it is not."""
    outdated: bool = False
    """Whether its target has changed what it runs since it was started; false once it has ended."""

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
