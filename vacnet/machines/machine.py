"""The state of one unfinished machine, including its heartbeat.

Only a machine's own `MachineWorker` changes its `Machine`. `MachineContext` holds what all workers share.
Times without `_wall` in their name are CLOCK_BOOTTIME seconds of this boot. Times that the record holds from
an earlier boot are converted when they are loaded (see `rows`).
"""

from __future__ import annotations

import math
import signal
from collections.abc import Callable, Iterator
from itertools import count
from pathlib import Path

import msgspec
import structlog
from msgspec.structs import replace

from vacnet.agent.events import Event as AgentEvent
from vacnet.agent.events import Notify, RoomFreed
from vacnet.api.space import WorkerHealth
from vacnet.config.engines import Model
from vacnet.config.model import Proof, Target
from vacnet.machines.driver import ImageCheck, MachineStatus, Reaction, StopSignal
from vacnet.machines.lifecycle import Event, State
from vacnet.machines.meter import Meter
from vacnet.machines.spec import (
    Clock,
    Epilogs,
    HostIdentity,
    LeaveRequest,
    Prologs,
    Repositories,
    Sources,
    Spec,
)
from vacnet.machines.user_data import TemplateValues
from vacnet.outcomes import FOUND_NO_WORK, SIGNALS_FROM, SPARE_NOT_NEEDED, Ending, Outcome, Policy
from vacnet.record.store import Record
from vacnet.throttle import Throttle

NOT_CREATED = "heartbeat file not created"
NOT_UPDATED = "heartbeat file not updated"
HEARTBEAT_REASONS = frozenset({NOT_CREATED, NOT_UPDATED})
"""Stop reasons that mean a missed heartbeat. They are part of the record's format."""
IDLE_REASONS = frozenset({FOUND_NO_WORK, SPARE_NOT_NEEDED})
"""Stop reasons that no longer hold once the machine has found work."""
VERDICT_REASONS = HEARTBEAT_REASONS | IDLE_REASONS
"""Stop reasons that say how the machine did, so only vacnet may give them. Part of the record's format."""
DEADLINE_REASON = "its deadline has passed"
FAULT_REASONS = HEARTBEAT_REASONS | {FOUND_NO_WORK, DEADLINE_REASON}
"""Stop reasons that may mean that the machine hangs. A healthy one ends by itself before its deadline."""

NEVER_STARTED = "factory restarted before the machine started"
REBOOTED = "host rebooted"
REMOVED = "removed from outside vacnet"

CLOCK_STEP_SECONDS = 2.0
"""If a time in a machine's files is off by more than this, the wall clock was set."""
CHECK_GAP_SECONDS_MAX = 5.0
"""If two checks of a heartbeat file are further apart, only this much counts as silence. Normally 1 s."""


class Heartbeat(msgspec.Struct):
    """Watches a machine's heartbeat file.

    A file is stale when its modification time stops changing. The time itself is not compared with a clock,
    because the machine can set it. Only time during which the factory was checking counts as silence, not a
    restart of the factory, a suspended host or a stalled event loop.
    """

    stamp: int | None = None
    """The file's modification time in nanoseconds; None if there is no file."""
    silent_seconds: float = 0.0
    """Observed time since the modification time last changed, or since the first check."""
    checked_at: float | None = None

    def update(self, stamp: int | None, now: float) -> None:
        """Note the file's current modification time."""
        elapsed = 0.0 if self.checked_at is None else now - self.checked_at
        self.checked_at = now
        self.silent_seconds += min(max(elapsed, 0.0), CHECK_GAP_SECONDS_MAX)
        if stamp != self.stamp:
            self.stamp = stamp
            self.silent_seconds = 0.0

    def missed(self, target: Target, started_at: float, factory_started_at: float, now: float) -> str:
        """Return `NOT_CREATED`, `NOT_UPDATED`, or an empty text if the heartbeat is fine.

        The rules are those of Vac 3. Checks begin `fizzle_seconds` after the machine and the factory have
        started, and `fizzle_seconds` = 0 turns them off. With `heartbeat_seconds` = 0 the file only has to
        exist.
        """
        if not target.heartbeat_file or target.fizzle_seconds <= 0:
            return ""
        if now < max(started_at, factory_started_at) + target.fizzle_seconds:
            return ""
        if self.stamp is None:
            patience = min(target.fizzle_seconds, target.heartbeat_seconds or target.fizzle_seconds)
            return NOT_CREATED if self.silent_seconds >= patience else ""
        return NOT_UPDATED if 0 < target.heartbeat_seconds < self.silent_seconds else ""


class Health(msgspec.Struct, frozen=True):
    """What is shown of a machine's health check; see `health`."""

    verdict: WorkerHealth | None = None
    failure: str = ""
    by_image: bool = False


class Now(msgspec.Struct, frozen=True, kw_only=True):
    """One moment on both clocks."""

    boot: float
    wall: float

    def at(self, wall: float) -> float:
        """Convert wall time to this boot's clock; times before this boot are negative."""
        return self.boot - (self.wall - wall)

    def wall_at(self, boot: float) -> float:
        """Convert a time of this boot's clock to wall time."""
        return self.wall - (self.boot - boot)


NOT_FROM_POLL = 1 << 62
"""The value of `MachineEvent.poll` for events that come from elsewhere; they are never outdated."""


class MachineEvent(msgspec.Struct, frozen=True, kw_only=True):
    """Something that happened to a machine, for its worker."""

    kind: Event
    reason: str = ""
    """Why it is stopped, could not start or was not created, or why it ended if the engine does not say."""
    status: MachineStatus | None = None
    poll: int = NOT_FROM_POLL
    """Serial number of the poll of the engine that reported it."""
    deadline_at: float = 0.0
    """The new deadline (`LOWERED` only)."""
    leave: LeaveRequest | None = None
    """A new request to leave (`LOWERED` only)."""
    no_program: bool = False
    """No host could start the machine, so its target is to blame (`REFUSED` only)."""


class Machine(msgspec.Struct, kw_only=True):
    """A machine, from the decision to create it until its end has been processed."""

    spec: Spec
    state: State
    created_at: float
    own_deadline_at: float | None = None
    """The deadline it was created with, restored when the host's deadline is withdrawn."""
    earlier_boot: bool = False
    """It was created before the host last booted, so it cannot be running."""
    clock_offset: float = 0.0
    """Seconds by which the clock of its times in the record is ahead of this boot's clock."""
    end_seen: bool = False
    """An engine has reported its end, which may not have been processed yet."""
    restored: bool = False
    """It was already in the record when this factory started."""
    reference: str = ""
    """The engine's own name for it."""
    started_at: float | None = None
    started_wall: float | None = None
    silent: bool = False
    """It has yet to ask for its user_data or to send its first heartbeat, and the agent knows."""
    out_of_sight: bool = False
    """It runs in a cloud that does not answer, so it may have ended long ago."""
    proved_at: float | None = None
    newly_proved: bool = False
    """The last check found its first proof that it found work."""
    known_to_agent: bool = True
    """The agent requested it, or learned of it when the factory started."""
    stop_reason: str = ""
    """Why it was last asked to stop. It stays set if the machine is reprieved."""
    reason: str = ""
    """The reason given by the last event."""
    start_failure: str = ""
    """The engine's error message when the start failed."""
    no_program: str = ""
    """Why no host could start it: what it should run is not a program."""
    not_made: bool = False
    """It was never created, because something it needs was unavailable."""
    awaits_image: bool = False
    """It was not created only because its image had not arrived yet."""
    final_status: MachineStatus | None = None
    """What the engine reported when it had ended."""
    user_data: tuple[bytes, TemplateValues] | None = None
    """The template and its values, until they are written; None if its target has none."""
    token: bytes | None = None
    """The content to write to the machine's directory; None if its target has none."""
    message: bytes | None = None
    """Its `shutdown_message`."""
    ended_at: float | None = None
    outcome: Outcome | None = None
    newly_ended: bool = False
    """The outcome has just been recorded for the first time, so it has to be reported to the agent."""
    deadline_unwritten: bool = False
    """Its files do not show its deadline, because the disk was full or the factory was killed."""
    engine_asked: bool = False
    """This factory has told the engine to ask it to leave."""
    stop_signal: StopSignal | None = None
    image_check: ImageCheck | None = None
    """Both as its engine last reported them."""
    health: Health = Health()
    changed_at_poll: int = 0
    """Polls with a lower serial number began before the last change to the machine, so they are outdated."""
    heartbeat: Heartbeat = msgspec.field(default_factory=Heartbeat)
    meter: Meter = msgspec.field(default_factory=Meter)

    @property
    def start_unconfirmed(self) -> bool:
        """Whether the factory died while starting it, and its engine has not yet shown how far that got."""
        return self.state is State.CREATED and self.restored

    @property
    def leave_reason(self) -> str:
        """Why a long-running worker was asked to leave; empty if it was not, or is no such worker."""
        leave = self.spec.leave
        return leave.why if leave and (leave.by_signal or self.spec.target.is_long_running) else ""

    @property
    def lived_seconds(self) -> float:
        """How long it ran until it ended; 0 if it never ran."""
        if self.started_at is None or self.ended_at is None:
            return 0.0
        return max(0.0, self.ended_at - self.started_at)

    @property
    def showed_work(self) -> bool:
        """Whether the ended machine left a proof file, or ran long enough where that is a proof."""
        target = self.spec.target
        age_counts = target.proof is Proof.FIZZLE and not self.silent
        return self.proved_at is not None or (age_counts and self.lived_seconds >= target.fizzle_seconds)

    @property
    def needs_evidence(self) -> bool:
        """Whether it runs, and its CPU time may show whether it has work, which no file has proved."""
        return self.state is State.RUNNING and self.spec.target.is_probed and self.proved_at is None

    def is_young(self, now: float) -> bool:
        """Whether it has run for less than `fizzle_seconds`."""
        return self.started_at is not None and now < self.started_at + self.spec.target.fizzle_seconds

    def lacks_handler(self, now: float) -> bool:
        """Whether a long-running worker had no handler for its stop signal, although it had time to start."""
        target = self.spec.target
        sent = self.stop_signal
        if (
            not target.is_long_running
            or sent is None
            or sent.reaction is Reaction.HANDLED
            or self.started_at is None
        ):
            return False
        return (now if self.ended_at is None else self.ended_at) >= self.started_at + target.fizzle_seconds

    def describe_signal(self, now: float) -> str:
        """Say what the stop signal did to a worker that lacks a handler; empty for all others."""
        if self.stop_signal is None or not self.lacks_handler(now):
            return ""
        verb = "killed by" if self.stop_signal.reaction is Reaction.KILLED else "ignored"
        return f"{verb} {self.stop_signal.name} (no handler)"

    def is_idle_too_long(self, factory_started_at: float, now: float) -> bool:
        """Whether it has shown no work for `find_work_seconds`.

        The time begins again with the factory, because a virtual machine cannot upload its proof without one.
        A virtual machine that has not booted says nothing about the queue. Where machines may be spare, only
        the agent knows which should have found work.
        """
        seconds = 0 if self.spec.target.spare_machines else self.spec.target.find_work_seconds
        if not seconds or self.started_at is None or self.proved_at is not None or self.silent:
            return False
        return now >= max(self.started_at, factory_started_at) + seconds

    def apply(self, event: MachineEvent, now: Now) -> None:
        """Store what an event says. The worker does this before it carries out the event's steps."""
        self.reason = event.reason
        match event.kind:
            case Event.REFUSED if event.no_program:
                self.no_program = event.reason
            case Event.REFUSED:
                self.start_failure = event.reason
            case Event.NOT_NOW:
                self.not_made = True
            case Event.LOWERED:
                if self.own_deadline_at is None:
                    self.own_deadline_at = self.spec.deadline_at
                deadline_wall = int(now.wall_at(event.deadline_at))
                self.spec = replace(self.spec, deadline_at=event.deadline_at, deadline_wall=deadline_wall)
                self._set_leave(event.leave or self.spec.leave, now)
            case Event.FOUND if event.status is not None:
                self.reference = self.reference or event.status.reference
                self.set_started(event.status.began_wall, now)
            case Event.OVER if event.status is not None:
                self.final_status = event.status
                self.stop_signal = event.status.stop_signal
                if event.status.began:
                    self.set_started(event.status.began_wall, now)
                self.meter.sample(event.status.usage, now.boot)

    def _set_leave(self, leave: LeaveRequest | None, now: Now) -> None:
        """Store a request to leave. Its time changes only if the wall clock was set."""
        if leave and abs(now.at(leave.by_wall) - leave.by_at) > CLOCK_STEP_SECONDS:
            leave = replace(leave, by_wall=int(now.wall_at(leave.by_at)))
        self.spec = replace(self.spec, leave=leave)

    def set_started(self, started_wall: float | None, now: Now) -> None:
        """Set its start time if that is unknown, limited to the time between its creation and now."""
        if self.started_at is None:
            started_at = self.created_at if started_wall is None else now.at(started_wall)
            self.started_at = min(max(started_at, self.created_at), now.boot)
            self.started_wall = now.wall_at(self.started_at)

    def set_proved(self, now: Now) -> None:
        """Set the time at which it proved that it found work; the proof has just been noticed."""
        self.proved_at = self._latest(now)

    def set_ended(self, now: Now) -> None:
        """Set its end time to what the engine reports, otherwise to now, or to the end of its boot.

        A machine that left a message or a proof has run, even if nobody saw it running.
        """
        if self.message is not None or self.proved_at is not None:
            self.set_started(None, now)
        latest = self._latest(now)
        if self.final_status is None or self.final_status.ended_wall is None:
            self.ended_at = latest
            return
        ended_wall = self.final_status.ended_wall
        by_now = now.at(ended_wall)
        if self.started_at is None or self.started_wall is None:
            self.ended_at = min(by_now, latest)
            return
        # The wall clock may have been set since the start: use the reading that lies between start and now.
        by_start = self.started_at + ended_wall - self.started_wall
        fitting = (at for at in (by_now, by_start) if self.started_at <= at <= latest)
        self.ended_at = next(fitting, min(max(by_now, self.started_at), latest))

    def _latest(self, now: Now) -> float:
        """The latest time at which anything can have happened to it: now, or the end of its boot."""
        return min(now.boot, 0.0) if self.earlier_boot else now.boot

    def ending(self) -> Ending:
        """Gather the facts about its end from which `outcomes.judge` determines the outcome."""
        status = self.final_status or MachineStatus(machine_id=self.spec.id, running=False)
        heartbeat = self.stop_reason if self.stop_reason in HEARTBEAT_REASONS else ""
        reprieved = self.stop_reason in IDLE_REASONS and self.proved_at is not None
        reason = "" if reprieved else self.stop_reason
        idle = reason if reason == FOUND_NO_WORK else ""
        never_ran = bool(self.start_failure or self.no_program)
        stopped = "" if heartbeat or idle or never_ran else reason or self._lost_reason()
        if (why := stopped or self.leave_reason) and (unhandled := self.describe_signal(math.inf)):
            stopped = f"{unhandled}: {why}"
        # A worker may leave with any exit code; an earlier OOM kill of a task does not make that an error.
        has_left = (
            self.leave_reason and not status.over_limit and status.exit_code != SIGNALS_FROM + signal.SIGKILL
        )
        out_of_memory = status.out_of_memory and not has_left
        return Ending(
            lived_seconds=self.lived_seconds,
            message=self.message,
            start_failure=self.start_failure,
            no_program=self.no_program,
            stopped=stopped,
            memory_used_bytes=status.memory_used_bytes,
            memory_limit_bytes=(status.memory_limit_bytes or self.spec.memory_bytes) * out_of_memory,
            over_disk=status.over_disk,
            over_limit=status.over_limit,
            heartbeat=heartbeat,
            idle=idle,
            reprieved=reprieved,
            exit_code=status.exit_code,
            failed=status.failed,
            rebooted=status.rebooted,
            showed_work=self.showed_work,
            asked_to_leave=self.leave_reason,
            oom_kills=self.meter.oom_kills,
        )

    def policy(self) -> Policy:
        """Gather the target's settings that `outcomes.judge` needs."""
        target = self.spec.target
        return Policy(
            fizzle_seconds=target.fizzle_seconds,
            exit_codes=target.exit_codes,
            stays=target.is_long_running,
            host_gives_memory="memory_bytes_per_processor" in target.host_gives,
            host_gives_disk="disk_gb_per_processor" in target.host_gives,
        )

    def _lost_reason(self) -> str:
        """Explain an end that neither the machine nor the factory caused; empty if there is no such cause."""
        rebooted = REBOOTED if self.earlier_boot else ""
        if self.final_status is not None:
            lost = self.final_status.lost
            # Docker's driver recognises a reboot by the wall clock, which may have been set since.
            return rebooted if lost == REBOOTED else lost or rebooted
        return self.reason or (NEVER_STARTED if self.started_at is None else rebooted or REMOVED)


RETRY_SECONDS_MIN = 10.0
RETRY_SECONDS_MAX = 600.0
AVOIDED_SECONDS = 3600.0
"""How long a machine name is avoided after something else, such as a forgotten container, had it. The same
goes for the name of a deleted server, which a cloud's DNS may keep for a quarter of an hour."""
WARNING_REPEAT_SECONDS = 600.0
"""A warning about a problem that persists is repeated after this time."""


class MachineContext(msgspec.Struct, kw_only=True):
    """What the workers of all machines share; `host` is replaced as a whole when settings change."""

    record: Record
    host: HostIdentity
    sources: Sources
    machines_directory: Path
    clock: Clock
    send_to_agent: Callable[[AgentEvent], None]
    """Sends an event to the agent."""
    notify: Callable[[Notify], None]
    """Logs an event for admins."""
    on_step: Callable[[str], None]
    """Called with the name of each fault point; tests kill the factory there."""
    is_model_used: Callable[[frozenset[Model]], bool] = bool
    """Whether any target uses one of these models."""
    note_kills: Callable[[Machine], None] = lambda _machine: None
    """Reports what is new about a machine's stop signal and OOM kills."""
    repositories: Repositories | None = None
    prologs: Prologs | None = None
    epilogs: Epilogs | None = None
    stop_all_reason: str = ""
    """Why all machines have to end now; empty if they do not."""
    host_deadline_at: float | None = None
    """When all machines must have ended; infinity if the host has no deadline, None if none was ever set."""
    started_at: float = 0.0
    """When this factory started."""
    awaiting_image: set[str] = msgspec.field(default_factory=set)
    """The targets that pause because their image had not arrived."""
    being_cleaned: dict[str, Spec] = msgspec.field(default_factory=dict)
    """By UUID, the ended machines that keep their room until their epilog has run."""
    _failures: dict[str, tuple[int, float]] = msgspec.field(default_factory=dict)
    """For each target, how many times in a row machines could not be created, and when last."""
    _avoided: dict[int, float] = msgspec.field(default_factory=dict)
    """Machine numbers that are not used now, and until when."""
    _throttle: Throttle = msgspec.field(default_factory=lambda: Throttle(WARNING_REPEAT_SECONDS))
    _serials: Iterator[int] = msgspec.field(default_factory=count)

    def next_serial(self) -> int:
        """Return the next serial number. They put polls of engines and changes to machines in order."""
        return next(self._serials)

    def now(self) -> Now:
        return Now(boot=self.clock.boottime(), wall=self.clock.wall())

    def has_epilog(self, spec: Spec) -> bool:
        return bool(spec.target.epilog_command and self.epilogs)

    def keep_room(self, spec: Spec) -> Callable[[], None]:
        """Keep an ended machine's room for its epilog, and return the function that frees it."""

        def free() -> None:
            self.being_cleaned.pop(spec.uuid, None)
            self.send_to_agent(RoomFreed(spec.uuid))

        self.being_cleaned[spec.uuid] = spec
        return free

    def count_failure(self, target: str, created_at: float = math.inf) -> float:
        """Count a machine that could not be created, and return how many seconds to wait before the next.

        Machines that were being created side by side count as one.
        """
        failures, last_at = self._failures.get(target, (0, -math.inf))
        failures += created_at >= last_at
        self._failures[target] = failures, self.clock.boottime()
        return float(min(RETRY_SECONDS_MAX, RETRY_SECONDS_MIN * 2 ** min(failures - 1, 16)))

    def clear_failures(self, target: str) -> None:
        """Go back to the shortest wait, because a machine of the target could be created."""
        self._failures.pop(target, None)

    def avoid_number(self, number: int) -> None:
        """Do not use this machine number for a while, because something else may have its name."""
        self._avoided[number] = self.clock.boottime() + AVOIDED_SECONDS

    def avoided_numbers(self) -> set[int]:
        now = self.clock.boottime()
        self._avoided = {number: until for number, until in self._avoided.items() if until > now}
        return set(self._avoided)

    def log_event(self, name: str, machine: Machine, *, warning: bool = False, **fields: object) -> None:
        """Log an event about a machine, with its name, id and target."""
        spec = machine.spec
        known = {"machine": spec.name, "id": spec.id, "target": spec.target.name}
        self.notify(Notify(name, {**known, **fields}, warning=warning))

    def warn_throttled(self, name: str, machine: Machine, **fields: str) -> None:
        """Warn about a problem, but repeat the same warning only every ten minutes."""
        if self.is_warning_due(name, machine.spec.id, fields):
            self.log_event(name, machine, warning=True, **fields)

    def is_warning_due(self, name: str, machine_id: str, fields: dict[str, str]) -> bool:
        """Whether a warning is new, or its last repetition was ten minutes ago. It then counts as given."""
        if self._throttle.is_due((name, machine_id), fields, self.clock.boottime()):
            return True
        structlog.get_logger().debug(name, **{"id": machine_id, **fields})  # health sees that it lasts
        return False
