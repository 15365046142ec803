"""Concludes from the notes of `leaving.Leaving` whether a worker had a handler for its stop signal.

The exit code alone cannot say so: a sound worker may clean up and then raise the signal again, and a shell
may hide the code. Go, Node.js and Java catch the signal in any case, so their workers count as sound.
"""

from __future__ import annotations

import signal
from collections.abc import Mapping

from vacnet.drivers.process.leaving import DROPPED, FATAL, HANDLED, PERHAPS_FATAL
from vacnet.drivers.process.processes import SIGNAL_BASE
from vacnet.machines.driver import Reaction, StopSignal

AT_ONCE_SECONDS = 2.0
"""A machine that outlives its signal by more than this has probably finished a job."""


def judge_signal(
    notes: Mapping[str, float], number: int, exit_code: int | None, ended_wall: float | None
) -> StopSignal | None:
    """Return what signal `number` did to a worker; None if it was not sent, or that is not known yet."""
    name = next((one.name for one in signal.Signals if one == number), f"signal {number}")
    if HANDLED in notes:  # any other process that got the signal was the worker's helper
        return StopSignal(name, Reaction.HANDLED)
    if DROPPED in notes:  # if it left at once, it was in sigwait(3), which other users cannot see
        has_left = (
            exit_code == 0 and ended_wall is not None and ended_wall <= notes[DROPPED] + AT_ONCE_SECONDS
        )
        return None if has_left else StopSignal(name, Reaction.IGNORED)
    if ended_wall is None:
        return None
    if PERHAPS_FATAL in notes:
        is_killed = exit_code == SIGNAL_BASE + number and ended_wall <= notes[PERHAPS_FATAL] + AT_ONCE_SECONDS
    else:
        is_killed = FATAL in notes
    return StopSignal(name, Reaction.KILLED) if is_killed else None
