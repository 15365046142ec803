"""The text that follows an order (drain, hold, wake), and the progress of a space towards a goal.

A drain is over only when no machine is left *and* every engine has answered. A silent factory never counts as
idle, because nobody knows what it runs. A factory that has departed may have left machines behind, so its
last count still applies.
"""

from __future__ import annotations

import time
from collections.abc import Iterable, Mapping
from typing import Literal

import msgspec

from vacnet import quantities
from vacnet.api.answers import DrainState, ExecCommand, HoldState, SpaceState, WakeResult, WakeState
from vacnet.api.space import FactoryState
from vacnet.console import model
from vacnet.console.model import clean
from vacnet.gossip.liveness import Liveness
from vacnet.problems import Problem

NEAR_SECONDS = 600.0
"""Times that are closer than this are shown with seconds."""
_UNTIL_KNOWN = (
    "the drain cannot finish until the engine responds (if the engine is gone for good, remove its "
    "targets from the settings)"
)


def is_over(state: DrainState) -> bool:
    """Return whether a drain is over: all engines have answered, and no machine, epilog or command runs."""
    return not (state.left or state.unknown or state.epilogs_running or state.commands)


def left(state: DrainState) -> str:
    """Return what is left to wait for, such as `3 machines left, which must end by 18:00`."""
    parts = []
    if state.left:
        names = f" ({', '.join(state.left)})" if len(state.left) <= model.NAMES_SHOWN else ""
        last = state.last_deadline
        until = "" if last is None else f", which must end by {_format_time(last, state.time)}"
        parts.append(f"{quantities.plural(len(state.left), 'machine')} left{names}{until}")
    if state.epilogs_running:
        parts.append(f"{quantities.plural(state.epilogs_running, 'epilog')} running")
    parts += (_running(command, state.time) for command in state.commands)
    if state.unknown:
        what = "anything else" if parts else "anything"
        parts.append(f"cannot tell whether {what} is running: {clean(state.unknown)}; {_UNTIL_KNOWN}")
    return "; ".join(parts) or "nothing is running"


def _running(command: ExecCommand, now: float) -> str:
    what = f"{clean(command.program) or 'a shell'}, since {_format_time(command.since, now)}"
    return f"`vacnet exec {clean(command.target)}` is running as process {command.pid} ({what})"


def _format_time(at: float, now: float) -> str:
    """Return a time of day, with seconds if it is near and with the date if it is on another day."""
    if abs(at - now) < NEAR_SECONDS:
        format_ = "%H:%M:%S"
    else:
        is_today = time.localtime(at)[:3] == time.localtime(now)[:3]
        format_ = "%H:%M" if is_today else "%Y-%m-%d %H:%M"
    return time.strftime(format_, time.localtime(at))


def drained(state: DrainState) -> str:
    """Return the answer to an order to drain."""
    before = [f"this replaces: {_previous(state)}"] if state.before else []
    kept = [f"this keeps: {clean(state.earlier)}"] if state.earlier else []
    return "\n".join(
        (f"{state.factory}: {clean(state.words)}", *before, *kept, left(state), *_failed_epilogs(state))
    )


def _previous(state: DrainState) -> str:
    return clean(state.before_summary or state.before)


def over(state: DrainState, *, is_here: bool = True) -> str:
    """Return the message for a finished drain."""
    until = "the host is rebooted or you" if state.until_reboot and not state.earlier else "you"
    command = "vacnet undrain" if is_here else f"vacnet undrain {state.factory}"
    text = f"{state.factory}: nothing is running and nothing will start until {until} run `{command}`"
    return "\n".join((text, *_failed_epilogs(state)))


def _failed_epilogs(state: DrainState) -> list[str]:
    text = f"{quantities.plural(state.epilogs_failed, 'epilog')} failed and will be tried again"
    return [f"{text}; see `vacnet health`"] if state.epilogs_failed else []


def undrained(state: DrainState) -> str:
    """Return the answer to an order to undrain."""
    if state.words:
        ended = [f"ended: {_previous(state)}"] if state.before else []
        kept = f"{state.factory} keeps its drain for {clean(state.reason)!r} ({clean(state.who)})"
        return "\n".join((kept, f"to end that too, run `vacnet undrain {state.factory}`", *ended))
    if not state.before:
        return f"{state.factory} is not draining; nothing was changed"
    return f"{state.factory} is no longer draining\nbefore: {_previous(state)}"


def why_still_draining(state: DrainState) -> Problem:
    """Return why a factory is still draining after `vacnet undrain`, and what would end that."""
    because = f"{state.factory} is still draining because of"
    if state.setting:
        remedy = "remove that line (`vacnet config show` shows the file)"
        return Problem("drain.by-setting", f"{because} `{state.setting}` in its settings", remedy)
    if state.outage:
        return Problem(
            "drain.by-outage", f"{because} {state.outage}", "machines will start again after the outage"
        )
    # An older factory does not say which of the two it is.
    return Problem(
        "drain.continues", f"{because} its settings: {state.in_settings}", "see `vacnet config show`"
    )


def held(state: HoldState) -> str:
    """Return the answer to an order to hold or release a target: the holds in force, and the one before."""
    name = clean(state.target)
    lines = _holds_in_force(state)
    where = "across the space" if state.in_space else "on this host"
    if not state.changed:
        return "\n".join([f"{name} was not held {where}; nothing was changed", *lines])
    if not lines:
        hosts = "every host except those where it is still held" if state.in_space else state.factory
        lines = [f"{name} is released; its machines can start again on {hosts}"]
    elif not (state.space if state.in_space else state.here):
        lines.insert(0, f"{name} is no longer held {where}")
    return "\n".join([*lines, *([f"before: {clean(state.before)}"] if state.before else [])])


def _holds_in_force(state: HoldState | WakeState) -> list[str]:
    name = clean(state.target)
    return [
        f"{name}: {clean(hold)}; to release it, run `vacnet target release {name}{option}`"
        for hold, option in ((state.here, ""), (state.space, " --space"))
        if hold
    ]


WAKE_RESULTS: Mapping[str, str] = {
    WakeResult.BACK_OFF_ENDED: "its back-off has ended across the space",
    WakeResult.QUEUE_ASKED: "its queue is being polled now",
    WakeResult.PAUSE_ENDED: "its pause on this host has ended",
    WakeResult.PROBING: "it is being probed; if the probe looks too early, another one will start",
    WakeResult.NOTHING_TO_END: "it has no back-off to end",
}


def woken(state: WakeState) -> str:
    """Return the answer to an order to wake a target, and the holds that still keep it from starting."""
    result = WAKE_RESULTS.get(state.result, clean(state.result))  # a newer factory may have more
    return "\n".join([f"{clean(state.target)}: {result}", *_holds_in_force(state)])


Goal = Literal["drained", "idle"]


class GoalProgress(msgspec.Struct, frozen=True):
    """How far a space is from a goal."""

    done: bool
    text: str
    """What is left, or the message that the goal is reached."""
    problem: Problem | None = None
    """Why the goal cannot be reached."""


def progress(state: SpaceState, goal: Goal) -> GoalProgress:
    """Return how far a space is from `idle` (no machines) or `drained` (none on draining factories)."""
    if goal == "idle":
        factories = [one for one in state.factories if one.state != Liveness.UNKNOWN and not one.is_away]
        where = quantities.plural(len(factories), "factory")
        done = f"{clean(state.space)} is idle: {where}, no machines"
    else:
        factories = [factory for factory in state.factories if factory.is_draining]
        done = f"no machines are left on {_format_names(factories)}"
    if not factories and goal == "drained":
        remedy = "run `vacnet drain HOST --reason TEXT`"
        problem = Problem("wait.none-draining", "no factory in the space is draining", remedy)
        return GoalProgress(done=False, text="", problem=problem)
    busy = [factory for factory in factories if _machines(factory) or factory.is_silent]
    return GoalProgress(done=False, text=_left_on(busy)) if busy else GoalProgress(done=True, text=done)


def _machines(factory: FactoryState) -> int:
    return factory.machines_running + factory.machines_starting


def _left_on(busy: list[FactoryState]) -> str:
    machines = quantities.plural(sum(map(_machines, busy)), "machine")
    silent = [factory for factory in busy if factory.is_silent]
    verb = "is" if len(silent) == 1 else "are"
    unknown = f"; {_format_names(silent)} {verb} silent, so the count may be out of date" if silent else ""
    return f"{machines} left on {_format_names(busy)}{unknown}"


def _format_names(factories: Iterable[FactoryState]) -> str:
    return model.summarize_names(sorted(factory.name for factory in factories))
