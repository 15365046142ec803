"""Reports what interrupts jobs although no machine fails: a stop signal without a handler, and OOM kills.

Each is an event, and the last of each kind is kept in the record for `vacnet health`. The agent is not told,
because a back-off would also stop the jobs that do succeed.

A worker that starts slowly has no handler yet either. So one that has never reported causes no warning if
others of its revision report to their broker, or if the last one has handled the signal.
"""

from __future__ import annotations

from collections.abc import Container, Iterator, Mapping
from contextlib import suppress

import msgspec

from vacnet.api.conditions import ENDING_SECONDS, MEMORY_KILL_SECONDS, UNHANDLED_SIGNAL_SECONDS, TargetProblem
from vacnet.config.model import Target
from vacnet.machines.driver import Reaction, StopSignal
from vacnet.machines.machine import Machine, MachineContext
from vacnet.quantities import size

NOTE = "kills"
"""The key in the record."""


class Kill(msgspec.Struct, frozen=True):
    """The last kill of one kind in a target, and the settings that the machine had."""

    problem: TargetProblem
    wall: float
    revision: bytes
    stop_signal: str
    had_reported: bool = True


class Saved(msgspec.Struct):
    """What survives a restart."""

    signal: dict[str, Kill] = msgspec.field(default_factory=dict)
    """By target."""
    memory: dict[str, Kill] = msgspec.field(default_factory=dict)
    """By target and revision, because machines of several revisions run during a rollout."""
    counted: dict[str, int] = msgspec.field(default_factory=dict)
    """By machine id, the OOM kills that were reported."""
    handled: dict[str, tuple[bytes, str]] = msgspec.field(default_factory=dict)
    """By target, the revision and stop signal of the last worker that was signalled, if it had a handler."""


class Kills:
    """The recent kills in the machines of one factory."""

    def __init__(self, context: MachineContext) -> None:
        self._context = context
        self._saved = Saved()
        self._signals: dict[str, StopSignal] = {}
        """By machine id, what was noted already."""
        self._reported: set[str] = set()
        """The UUIDs of the unfinished workers that have reported to their broker."""

    async def load(self, unfinished: Container[str]) -> None:
        with suppress(msgspec.DecodeError):  # there is none, or another version of vacnet wrote it
            self._saved = saved = msgspec.json.decode(await self._context.record.text(NOTE), type=Saved)
            saved.counted = {key: count for key, count in saved.counted.items() if key in unfinished}

    def note(self, machine: Machine) -> None:
        """Report what is new about a machine, which may have just ended."""
        self._note_signal(machine)
        self._note_memory(machine)
        if machine.outcome:
            self._signals.pop(machine.spec.id, None)
            self._saved.counted.pop(machine.spec.id, None)
            self._reported.discard(machine.spec.uuid)

    def note_report(self, uuid: str, target: Target) -> None:
        """Note that an unfinished worker has reported. `target` is its own definition."""
        self._reported.add(uuid)
        kill = self._saved.signal.get(target.name)
        if kill and not kill.had_reported and kill.revision == target.revision:
            del self._saved.signal[target.name]
            self._save()

    def _note_signal(self, machine: Machine) -> None:
        spec = machine.spec
        sent = machine.stop_signal
        if sent is None or sent == self._signals.get(spec.id):
            return
        name = spec.target.name
        version = spec.target.revision, spec.target.stop_signal
        if sent.reaction is Reaction.HANDLED:
            self._signals[spec.id] = sent
            if self._saved.signal.pop(name, None) or self._saved.handled.get(name) != version:
                self._saved.handled[name] = version
                self._save()
        elif machine.lacks_handler(self._context.clock.boottime()):
            self._signals[spec.id] = sent
            problem = _signal_problem(name, sent)
            self._context.log_event("machine.no-handler", machine, warning=True, why=str(problem))
            kill = self._kill(machine, problem)
            if self._saved.handled.pop(name, None) != version or kill.had_reported:
                self._saved.signal[name] = kill
            self._save()

    def _note_memory(self, machine: Machine) -> None:
        spec = machine.spec
        status = machine.final_status
        count = max(machine.meter.oom_kills, int(status is not None and status.out_of_memory))
        if (new := count - self._saved.counted.get(spec.id, 0)) > 0:
            problem = _memory_problem(machine)
            self._context.log_event("machine.oom-kill", machine, warning=True, kills=new, why=str(problem))
            self._saved.counted[spec.id] = count
            key = f"{spec.target.name} {spec.target.revision.hex()}"
            self._saved.memory = self._recent_memory_kills() | {key: self._kill(machine, problem)}
            self._save()

    def _kill(self, machine: Machine, problem: TargetProblem) -> Kill:
        target = machine.spec.target
        had_reported = machine.spec.uuid in self._reported
        return Kill(problem, self._context.clock.wall(), target.revision, target.stop_signal, had_reported)

    def _save(self) -> None:
        self._context.record.save_text(NOTE, msgspec.json.encode(self._saved).decode())

    def signal_problems(self, targets: Mapping[str, Target]) -> Iterator[TargetProblem]:
        """Yield the warnings about stop signals. A deployment may bring the fix, but it kills workers too."""
        for name, kill in self._saved.signal.items():
            if target := targets.get(name):
                is_current = (kill.revision, kill.stop_signal) == (target.revision, target.stop_signal)
                if self._age(kill) < (UNHANDLED_SIGNAL_SECONDS if is_current else ENDING_SECONDS):
                    yield kill.problem

    def memory_problems(self, targets: Mapping[str, Target]) -> Iterator[TargetProblem]:
        for kill in self._recent_memory_kills().values():
            if (target := targets.get(kill.problem.target)) and target.revision == kill.revision:
                yield kill.problem

    def _recent_memory_kills(self) -> dict[str, Kill]:
        kills = self._saved.memory
        return {key: kill for key, kill in kills.items() if self._age(kill) < MEMORY_KILL_SECONDS}

    def _age(self, kill: Kill) -> float:
        return abs(self._context.clock.wall() - kill.wall)  # the clock may have been set back


def _signal_problem(target: str, sent: StopSignal) -> TargetProblem:
    remedy = (
        f"make the worker finish its job and exit on {sent.name}, or set stop_signal to a signal that it "
        "handles; if it was still starting, raise fizzle_seconds"
    )
    if sent.reaction is Reaction.KILLED:
        text = (
            f"a worker of {target} has no handler for {sent.name} and was killed by it, perhaps during a job"
        )
        return TargetProblem("worker.killed-by-signal", text, remedy, target=target)
    text = f"a worker of {target} has no handler for {sent.name} and ignored it, so it can only be killed"
    return TargetProblem("worker.ignores-signal", text, remedy, target=target)


def _memory_problem(machine: Machine) -> TargetProblem:
    target = machine.spec.target.name
    limit = size(machine.spec.memory_bytes)
    if machine.meter.is_below_limit:
        text = f"processes of {target} were killed below their limit of {limit}: the host ran out of memory"
        remedy = "run fewer machines on this host, or stop other programs that use its memory"
        return TargetProblem("memory.host-ran-out", text, remedy, target=target)
    text = f"processes of {target} were killed at the memory limit of {limit}, so jobs may have failed"
    remedy = "raise memory_per_processor, or run fewer jobs at once in each machine"
    return TargetProblem("memory.limit-reached", text, remedy, target=target)
