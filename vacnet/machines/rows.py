"""Converts machines to rows of the record, to events for the agent and to the structs of the control API.

The record holds a machine's times by the clock of the boot in which it was created, so durations stay correct
if the wall clock is set. After a reboot, times are converted to the new boot's clock by comparing wall times,
and those before the reboot become negative.
"""

from __future__ import annotations

from pathlib import Path
from typing import Any

from msgspec.structs import replace

from vacnet.agent.events import PastEnd, RestoredMachine, Ticket
from vacnet.api.space import MachineState
from vacnet.config.engines import Model
from vacnet.config.model import Target
from vacnet.machines.directory import is_silent
from vacnet.machines.lifecycle import State
from vacnet.machines.machine import VERDICT_REASONS, Machine, Now
from vacnet.machines.meter import Meter
from vacnet.machines.spec import HostIdentity, Spec, decode_spec, encode_spec
from vacnet.outcomes import Blame, Kind, Message, Outcome, describe_kills
from vacnet.paths import exists
from vacnet.record.rows import Column, Finish, LastEnd, MachineRecord

STOPPED_CODE = 100
"""The message code of a machine that was ended from outside; see `outcomes`."""


def build_row(machine: Machine, host: HostIdentity) -> MachineRecord:
    """Build the row of a machine that is about to be created."""
    spec = machine.spec
    target = machine.spec.target
    return MachineRecord(
        **_common_fields(spec),
        target=target.name,
        model=target.machine_model,
        kind=target.traits.kind.code,
        accounting_fqan=target.accounting_fqan,
        benchmark_name=host.benchmark_name,
        benchmark_per_processor=host.benchmark_per_processor,
        created_wall=float(spec.created_wall),
        created_boot=machine.created_at,
        boot_id=host.boot_id,
        deadline_boot=spec.deadline_at,
        deadline_wall=float(spec.deadline_wall),
        spec=encode_spec(spec),
    )


def time_columns(machine: Machine) -> dict[str, Column]:
    """Return the columns that hold a machine's start, proof and deadline.

    They are always written together, because a time that is stored for only one of the two clocks would be
    taken for missing or outdated.
    """
    return {
        "started_boot": _to_recorded_clock(machine, machine.started_at),
        "started_wall": machine.started_wall,
        "proved_boot": _to_recorded_clock(machine, machine.proved_at),
        "deadline_boot": _to_recorded_clock(machine, machine.spec.deadline_at),
        "deadline_wall": float(machine.spec.deadline_wall),
    }


def build_finish(machine: Machine, outcome: Outcome, now: Now) -> Finish:
    """Build what the record stores when a machine ends."""
    return Finish(
        ended_wall=now.wall if machine.ended_at is None else now.wall_at(machine.ended_at),
        outcome_kind=outcome.kind,
        outcome_blame=outcome.blame,
        message_code=outcome.message.code,
        message_text=outcome.message.text,
        by_vacnet=outcome.by_vacnet,
        cpu_seconds=machine.meter.cpu_seconds,
        memory_peak_bytes=machine.meter.memory_peak_bytes,
        exit_code=machine.final_status.exit_code if machine.final_status else None,
        started_wall=machine.started_wall,
        started_boot=_to_recorded_clock(machine, machine.started_at),
        ended_boot=_to_recorded_clock(machine, machine.ended_at),
        wall_seconds=machine.lived_seconds,
        made=not machine.not_made,
    )


def restore_machine(row: MachineRecord, directory: Path, host: HostIdentity, now: Now) -> Machine:
    """Rebuild an unfinished machine from its row after a restart of the factory."""
    same_boot = row.boot_id == host.boot_id
    offset = _clock_offset(row, host, now)
    deadline_at = row.deadline_boot if same_boot else now.at(row.deadline_wall)
    spec = decode_spec(row.spec) or _spec_from_columns(row, host)
    return Machine(
        spec=replace(
            spec, directory=directory, deadline_at=deadline_at, deadline_wall=int(row.deadline_wall)
        ),
        state=State(row.state),
        own_deadline_at=spec.deadline_at if same_boot else now.at(spec.deadline_wall),
        earlier_boot=row.created_boot - offset < 0.0 or not same_boot,
        clock_offset=offset,
        restored=True,
        created_at=row.created_boot - offset,
        reference=row.reference,
        started_at=_subtract(row.started_boot, offset),
        started_wall=row.started_wall,
        silent=is_silent(directory, spec.target),
        proved_at=_subtract(row.proved_boot, offset),
        stop_reason=row.stop_reason,
        meter=Meter(row.cpu_seconds, row.memory_peak_bytes),
    )


def describe_unfinished(machine: Machine) -> RestoredMachine:
    """Describe an unfinished machine to an agent that does not know it."""
    spec = machine.spec
    return RestoredMachine(
        uuid=spec.uuid,
        target=spec.target.name,
        processors=spec.processors,
        created_at=machine.created_at,
        started_at=machine.started_at,
        proved_at=machine.proved_at,
        ticket=Ticket(spec.window_number, spec.window_opener, spec.ticket_number),
        deadline_at=spec.deadline_at,
        over=machine.end_seen,
        silent=machine.silent,
        is_leaving=machine.spec.leave is not None,
        leave_reason=machine.leave_reason,
        definition=spec.target,
        gpus=spec.gpus,
    )


def describe_ended(row: MachineRecord, directory: Path, host: HostIdentity, now: Now) -> RestoredMachine:
    """Describe an ended machine to an agent that has just started."""
    offset = _clock_offset(row, host, now)
    spec = decode_spec(row.spec) or _spec_from_columns(row, host)
    return RestoredMachine(
        uuid=row.uuid,
        target=row.target,
        processors=row.processors,
        created_at=row.created_boot - offset,
        started_at=_subtract(row.started_boot, offset),
        proved_at=_subtract(row.proved_boot, offset),
        ticket=Ticket(row.window_number, row.window_opener, row.ticket_number),
        ended_at=_ended_at(row, offset, now),
        outcome=read_outcome(row),
        silent=exists(directory) and is_silent(directory, spec.target),  # its heartbeat expires with it
    )


def describe_past_end(end: LastEnd, now: Now) -> PastEnd:
    """Describe one of a target's last ends to an agent that has just started, which only displays it."""
    outcome = Outcome(Kind(end.outcome_kind), Blame.NOBODY, Message(end.message_code), by_vacnet=False)
    return PastEnd(target=end.target, code=outcome.wire_code, at=min(now.boot, now.at(end.ended_wall)))


def read_outcome(row: MachineRecord) -> Outcome:
    """Read the outcome from the row of an ended machine."""
    stopped_from_outside = (
        row.by_vacnet and row.outcome_kind == Kind.NEUTRAL and row.message_code == STOPPED_CODE
    )
    return Outcome(
        Kind(row.outcome_kind),
        Blame(row.outcome_blame),
        Message(row.message_code, row.message_text),
        by_vacnet=row.by_vacnet,
        stopped=stopped_from_outside or (bool(row.stop_reason) and row.stop_reason not in VERDICT_REASONS),
    )


def _clock_offset(row: MachineRecord, host: HostIdentity, now: Now) -> float:
    """Return how many seconds the clock of the row's boot is ahead of this boot's clock.

    The machine's creation is known by both clocks. If the wall clock has been set back since, the offset is
    raised so that all times of the row are still before this boot.
    """
    if row.boot_id == host.boot_id:
        return 0.0
    known = (row.created_boot, row.started_boot, row.proved_boot, row.ended_boot)
    return max(row.created_boot - now.at(row.created_wall), *(at for at in known if at is not None))


def _ended_at(row: MachineRecord, offset: float, now: Now) -> float:
    """Return when a machine ended. Records made before schema 4 have only the wall time."""
    if row.ended_boot is not None:
        return row.ended_boot - offset
    return now.boot if row.ended_wall is None else min(now.boot, now.at(row.ended_wall))


def _subtract(at: float | None, offset: float) -> float | None:
    return None if at is None else at - offset


def _to_recorded_clock(machine: Machine, at: float | None) -> float | None:
    """Convert a time to the clock of the boot in which the machine was created."""
    return _subtract(at, -machine.clock_offset)


def _spec_from_columns(row: MachineRecord, host: HostIdentity) -> Spec:
    """Rebuild a spec from the other columns if the stored spec cannot be read."""
    return Spec(
        **_common_fields(row),
        factory=host.factory,
        labelled=host.labelled,
        space=host.space,
        target=Target(name=row.target, machine_model=Model(row.model), accounting_fqan=row.accounting_fqan),
        directory=Path(),
        created_wall=int(row.created_wall),
        deadline_at=row.deadline_boot,
        deadline_wall=int(row.deadline_wall),
    )


def _common_fields(source: Spec | MachineRecord) -> dict[str, Any]:
    """Copy the fields that a spec and its row have in common."""
    names = ("id", "uuid", "name", "number", "processors", "memory_bytes", "disk_bytes")
    return {
        name: getattr(source, name) for name in (*names, "ticket_number", "window_number", "window_opener")
    }


HOUR_SECONDS = 3600.0
CLOCK_STEP_SECONDS = 60.0
"""A larger difference means that the wall clock was set, as none drifts that far during a machine's life."""


def _start_for_display(started: float | None, until: float, lived_seconds: float) -> float | None:
    """Return the start time to show. If the wall clock was set since, it is calculated back from `until`."""
    if started is None or abs(until - lived_seconds - started) < CLOCK_STEP_SECONDS:
        return started
    return until - lived_seconds


def machine_state(machine: Machine, now: Now) -> MachineState:
    """Describe an unfinished machine for the control API; `message` says why it stops, or what is wrong."""
    spec = machine.spec
    target = machine.spec.target
    lived = 0.0 if machine.started_at is None else max(0.0, now.boot - machine.started_at)
    stop_reason = "" if machine.state is State.RUNNING else machine.stop_reason
    parts = stop_reason, machine.describe_signal(now.boot), describe_kills(machine.meter.oom_kills)
    message = "; ".join(filter(None, parts))
    return MachineState(
        name=spec.name,
        id=spec.id,
        uuid=spec.uuid,
        factory=spec.factory,
        target=target.name,
        state=machine.state,
        processors=spec.processors,
        memory_bytes=spec.memory_bytes,
        kind=target.traits.kind.code,
        created=float(spec.created_wall),
        started=_start_for_display(machine.started_wall, now.wall, lived),
        hours=lived / HOUR_SECONDS,
        cpu_seconds=machine.meter.cpu_seconds,
        cpu_efficiency=machine.meter.efficiency(machine.started_at, spec.processors),
        cpu_efficiency_recent=machine.meter.efficiency_recent(spec.processors),
        deadline=float(spec.deadline_wall),
        proven=machine.proved_at is not None,
        ticket=spec.ticket_number,
        message=message,
        by_vacnet=bool(message),
        directory=str(spec.directory),
        leave_by=float(spec.shutdown_wall) if spec.leave else None,
        leave_for=spec.leave.waiting_target if spec.leave else "",
        leave_reason=machine.leave_reason,
        grace_seconds=float(target.grace_seconds),
        health=machine.health.verdict or "",
        health_by_image=machine.health.by_image,
        health_output=machine.health.failure,
        memory_used_bytes=_memory_in_use(machine),
    )


def _memory_in_use(machine: Machine) -> int | None:
    """Return what counts against its limit. The size of QEMU's process does not say what a guest needs."""
    is_guest = machine.spec.target.traits.has_own_kernel
    return machine.meter.memory_bytes if machine.state is State.RUNNING and not is_guest else None


def ended_machine_state(row: MachineRecord, factory: str, directory: str) -> MachineState:
    """Describe an ended machine for the control API."""
    lived = row.lived_seconds
    outcome = read_outcome(row)
    return MachineState(
        name=row.name,
        id=row.id,
        uuid=row.uuid,
        factory=factory,
        target=row.target,
        state=row.state,
        processors=row.processors,
        memory_bytes=row.memory_bytes,
        kind=row.kind,
        created=row.created_wall,
        started=_start_for_display(row.started_wall, row.ended_wall or 0.0, lived),
        ended=row.ended_wall,
        hours=lived / HOUR_SECONDS,
        cpu_seconds=row.cpu_seconds,
        # A machine that used no CPU time at all ended before it was measured.
        cpu_efficiency=row.cpu_seconds / lived / row.processors if lived and row.cpu_seconds else None,
        deadline=row.deadline_wall,
        proven=row.proved_boot is not None or outcome.proves,
        ticket=row.ticket_number,
        outcome=outcome.kind,
        message=str(outcome.message),
        by_vacnet=row.by_vacnet,
        directory=directory,
    )
