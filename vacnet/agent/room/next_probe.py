"""The probe that a target without a count waits for. `probe_cost` says from when machines leave for it."""

from __future__ import annotations

import enum
import math

import msgspec

from vacnet.decide.backoff import WindowState
from vacnet.decide.target_status import TargetStatus


class ProbeDelay(enum.Enum):
    """What decides from when machines leave for a probe."""

    BACK_OFF = enum.auto()
    LEAST_WAIT = enum.auto()
    COST = enum.auto()


class NextProbe(msgspec.Struct):
    """What this factory has seen of one target's probes in the whole space."""

    since: float = math.inf
    """Since when no machine has looked for work; infinity while one does, or if it needs no such probe."""
    due_at: float = math.inf
    """From when machines of this host leave for it; infinity if none can."""
    delay: ProbeDelay = ProbeDelay.BACK_OFF
    is_due: bool = False
    """Whether that time has come. It then counts as a waiting job until it has started."""
    room_seconds: float = 0.0
    """For how long hosts awaited the room of the last probe that needed any, unless work was found since."""
    _awaited_seconds: float = 0.0
    _hosts_awaiting: float = 0.0
    _followed_at: float = 0.0

    @property
    def is_wanted(self) -> bool:
        return self.since < math.inf

    @property
    def is_early(self) -> bool:
        """Whether it is not due yet, so that a working machine leaves for it only as a turn."""
        return self.is_wanted and not self.is_due

    def follow(self, status: TargetStatus, awaited_here: int, now: float) -> None:
        """Follow the target's status, and the processors that this host awaits for it."""
        self._awaited_seconds += self._hosts_awaiting * (now - self._followed_at)
        self._followed_at = now
        if _wants_probe(status):
            self.since = min(self.since, now)
            self._hosts_awaiting = (status.processors_awaited + awaited_here) / status.target.min_processors
            return
        self.since = self.due_at = math.inf
        self.is_due = False
        has_work = status.state in {WindowState.GROWING, WindowState.OPEN}
        self.room_seconds = 0.0 if has_work else self._awaited_seconds or self.room_seconds
        self._awaited_seconds = self._hosts_awaiting = 0.0


def _wants_probe(status: TargetStatus) -> bool:
    """Return whether the next machine is a probe, and neither a count nor a wake suggests work."""
    is_next = status.state in {WindowState.BACK_OFF, WindowState.PROBING} and not status.taken
    return is_next and not (status.demand.is_known or status.demand.waiting or status.window.is_woken)
