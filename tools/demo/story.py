"""The demo's story: what one sees, phase after phase, and what is done when a phase begins.

A phase ends when what it describes is seen. If `seconds_max` pass on the demo's clock without that, and
without any progress on a tile, the story says so and closes. Its only actions are a site's own: work enters
the queue, and in the end the admin drains. Everything else the space does by itself.
"""

from __future__ import annotations

import enum
from collections.abc import Callable
from dataclasses import dataclass

from tools.demo.server import Progress
from vacnet.api.answers import SpaceState
from vacnet.api.space import TargetState

WORKER = "demo-mandelbrot"
"""The target that takes its work from the queue."""
WINDOWS_TO_SEE = 2
"""Back-off windows that are watched to their probe before the second batch comes."""
NEARLY = 0.75
"""This part of a share counts as met; more is rare, because machines come and go."""


class Action(enum.Enum):
    """What happens outside of the space when a phase begins."""

    NOTHING = enum.auto()
    FIRST_BATCH = enum.auto()
    SECOND_BATCH = enum.auto()
    DRAIN = enum.auto()


@dataclass(frozen=True, slots=True)
class Observation:
    """What can be seen now: one factory's view of the space, and the queue."""

    state: SpaceState | None
    """None while no factory answers."""
    factories: int
    progress: Progress

    @property
    def worker(self) -> TargetState | None:
        """Return the target that takes its work from the queue."""
        targets = self.state.targets if self.state else ()
        return next((target for target in targets if target.name == WORKER), None)

    @property
    def live(self) -> int:
        """Return how many factories are seen live."""
        return sum(one.state == "live" for one in self.state.factories) if self.state else 0

    @property
    def all_rendered(self) -> bool:
        """Whether there was work, and all of it is done."""
        return self.progress.drained and self.progress.done > 0


@dataclass(frozen=True, slots=True)
class Phase:
    """One phase of the story."""

    name: str
    caption: str
    over: Callable[[Observation, Observation], bool]
    """Called with the observations from its beginning and from now."""
    seconds_max: float
    action: Action = Action.NOTHING


def _all_meet(_: Observation, now: Observation) -> bool:
    return now.live >= now.factories and now.worker is not None


def _work_found(_: Observation, now: Observation) -> bool:
    return now.progress.takers > 1 or now.all_rendered


def _share_met(begin: Observation, now: Observation) -> bool:
    """Small work may be gone before the share is met: then there is no more to see."""
    worker = now.worker
    met = worker is not None and worker.got >= NEARLY * worker.share
    return (met and now.progress.takers > now.factories) or _queue_empty(begin, now)


def _queue_empty(_: Observation, now: Observation) -> bool:
    return now.progress.waiting == 0


def _backing_off(_: Observation, now: Observation) -> bool:
    return now.worker is not None and now.worker.state == "back-off"


def _windows_seen(begin: Observation, now: Observation) -> bool:
    if begin.worker is None or now.worker is None:
        return False
    return now.worker.window_number >= begin.worker.window_number + WINDOWS_TO_SEE


def _grown_again(begin: Observation, now: Observation) -> bool:
    return now.progress.takers > begin.progress.takers + 1 or now.all_rendered


def _all_done(_: Observation, now: Observation) -> bool:
    return now.progress.drained and now.worker is not None and now.worker.machines_running == 0


def _nothing_runs(_: Observation, now: Observation) -> bool:
    return now.state is not None and not any(
        one.machines_running + one.machines_starting for one in now.state.factories
    )


STORY: tuple[Phase, ...] = (
    Phase(
        "meeting",
        "{factories} factories start. The others list factory 1 as a peer, and its own list is empty: "
        "one line on one side is enough for all of them to meet.",
        _all_meet,
        30,
    ),
    Phase(
        "probing",
        "Work enters the queue: the left half of a picture, {waiting} tiles. No factory knows whether "
        "there is work, so one of them starts one machine to find out.",
        _work_found,
        20,
        Action.FIRST_BATCH,
    ),
    Phase(
        "growing",
        "It found work. Each machine that does lets the space start two more: no factory asks another, "
        "each sees the same table and draws the same conclusion.",
        _share_met,
        25,
    ),
    Phase(
        "shares",
        "Each target has its share of all processors as far as it has work. `idle` never has any; "
        "`faulty` fails on one factory, which blames itself and leaves it to the others.",
        _queue_empty,
        40,
    ),
    Phase(
        "draining queue",
        "The queue is empty: no tile of the left half waits any more. Machines hand in their last ones; the "
        "first that hears `300 no more work` stops new ones in the whole space.",
        _backing_off,
        25,
    ),
    Phase(
        "back-off",
        "Back-off. When a window ends, one machine in the whole space looks for work, finds none, and "
        "the next window is twice as long. What is free goes to those who have work.",
        _windows_seen,
        40,
    ),
    Phase(
        "second batch",
        "The right half of the picture enters the queue. Nobody is told: the next probe finds it.",
        _grown_again,
        45,
        Action.SECOND_BATCH,
    ),
    Phase("growing again", "The probe found work, and the space grows again.", _all_done, 40),
    Phase(
        "closing",
        "The picture is done. The admin drains all factories: what runs ends in its own time, and "
        "nothing new starts.",
        _nothing_runs,
        30,
        Action.DRAIN,
    ),
)


_BROKEN_OFF = "That did not happen within {seconds:.0f} s, so the demo ends here: all factories drain."


class Story:
    """The current phase of the story."""

    def __init__(self, phases: tuple[Phase, ...] = STORY, patience: float = 1.0) -> None:
        """Start before the first phase; each may last `patience` times its `seconds_max`."""
        self._phases = phases
        self._patience = patience
        self._index = -1
        self._begin: Observation | None = None
        self._steps = 0
        self._since = 0.0
        """When the phase began or a machine last made progress."""
        self.caption = ""
        """The text that is shown below the table."""
        self.failure = ""
        """What should have been seen and was not."""

    @property
    def ended(self) -> bool:
        """Whether the last phase is over."""
        return self._index >= len(self._phases)

    def advance(self, seen: Observation, now: float) -> Action | None:
        """Go on if the phase is over: return the action of the new one; None while nothing changes."""
        if (steps := seen.progress.done + seen.progress.renewals) != self._steps:
            self._steps, self._since = steps, now
        following = self._next_index(seen, now)
        if following == self._index:
            return None
        self._index, self._begin, self._since = following, seen, now
        return None if self.ended else self._phases[self._index].action

    def write_caption(self, seen: Observation) -> None:
        """Write the caption of the phase that just began, with the numbers as its action left them."""
        if not self.ended and not self.failure:
            caption = self._phases[self._index].caption
            self.caption = caption.format(factories=seen.factories, waiting=seen.progress.waiting)

    def _next_index(self, seen: Observation, now: float) -> int:
        """Return the index of the phase that applies from now on."""
        if self._begin is None or self.ended:
            return max(self._index, 0)
        phase = self._phases[self._index]
        longest = phase.seconds_max * self._patience
        if phase.over(self._begin, seen):
            return self._index + 1
        if now - self._since <= longest:
            return self._index
        self.failure = self.failure or f"the phase '{phase.name}' was not over after {longest:.0f} s"
        self.caption = _BROKEN_OFF.format(seconds=longest)
        return max(self._index + 1, len(self._phases) - 1)
