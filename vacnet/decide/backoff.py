"""Back-off windows: when a target without work is probed again, and when it is open to everybody.

A window goes back-off -> probing -> growing -> open. `state_of` computes the state from the counts in the
rows, so factories with the same rows see the same state. `SpaceTarget.update` opens the next window when too
many machines find no work, or machines fail on most hosts.

Thresholds are checked against the current counts and not when an event happens: as soon as one is passed,
any factory with a nowork of its own may open the next window. If two do so at once, both windows have the
same number, and `gossip.rows.merge_windows` keeps one of them.

`docs/development/decisions/windows.md` gives the reason for each rule.
"""

from __future__ import annotations

import enum
import math

import msgspec
from msgspec.structs import replace

from vacnet.config.model import Target
from vacnet.gossip.rows import TICKETS, BackoffWindow

PROOFS_PER_NOWORK = 8
"""One nowork is ignored for this many proofs (or unproven machines)."""

MACHINES_PER_NOWORK = 16
"""One nowork is ignored for this many machines of an open target: slow proofs take long to contradict it."""

UNCONTRADICTED_MIN = 2
"""A single nowork never closes an open target."""


class WindowState(enum.StrEnum):
    """How far a target has come in its window."""

    BACK_OFF = "back-off"
    PROBING = "probing"
    GROWING = "growing"
    OPEN = "open"
    EMPTY = "empty"
    """Its queue says that no job waits, or has yet to answer."""


class Scale(msgspec.Struct, frozen=True):
    """How large and how busy the space is."""

    processors: int = 0
    is_contended: bool = False
    """Whether other targets could use the processors that a probe takes."""
    empty_targets: int = 1
    """How many targets had no work when they were last probed, this one included."""
    weighs_evidence: bool = False
    """As in `Rules`, and only for a target without a count, whatever its `proof`."""


ANY_SCALE = Scale()
"""Used by version 1 of the rules, where growth does not depend on the size of the space."""


FILL_SECONDS = 300.0
"""A target should fill an empty space in this time, or in two rounds of proofs if those take longer."""
GENTLE_FILL_SECONDS = 900.0
"""The same with `weighs_evidence`. Where work shows soon, doubling is enough, and larger steps overshoot."""
ROUNDS_MIN = 2
GAIN_MAX = 16
"""Limits the useless machines that a single proof can start."""


def gain_of(target: Target, scale: Scale, proof_seconds: float) -> int:
    """Return how many more machines may start for each proof, if a proof takes `proof_seconds`.

    This is at least the target's `gain`, and more if growth would take too long: with proofs of ten minutes
    and a gain of 1, a space with room for 256 machines takes more than an hour to fill.

    Each round of proofs multiplies the machines by about gain + 1. So the gain that fills all places in the
    rounds that `FILL_SECONDS` allows is that root of the places, less one.
    """
    places = scale.processors // target.min_processors
    fill_seconds = GENTLE_FILL_SECONDS if scale.weighs_evidence else FILL_SECONDS
    rounds = max(ROUNDS_MIN, fill_seconds / max(1.0, proof_seconds))
    wanted = math.ceil(math.pow(places, 1 / rounds)) - 1
    return max(target.gain, min(GAIN_MAX, wanted))


def tickets_available(proofs: int, gain: int) -> int:
    """Return how many tickets there are: the probe's, and for each proof a successor's and `gain` more."""
    return min(TICKETS, 1 + (gain + 1) * proofs)


def state_of(window: BackoffWindow, proofs: int, gain: int, now: float) -> WindowState:
    """Return the state of a window in which this many machines with tickets have found work."""
    if window.open:
        return WindowState.OPEN
    if now < window.ends_at():
        return WindowState.BACK_OFF
    if tickets_available(proofs, gain) >= TICKETS:
        return WindowState.OPEN
    return WindowState.GROWING if proofs else WindowState.PROBING


def too_many_noworks(proofs: int, noworks: int) -> bool:
    """Return whether machines with tickets had too many noworks, which opens the next window.

    While probing, one is enough.
    """
    return noworks * PROOFS_PER_NOWORK > proofs


def too_many_waiting(proofs: int, waiting: int) -> bool:
    """Return whether so many machines wait that the target should not grow. They may yet find work.

    A single one may be a stray, and only a machine that starts after it can show that.
    """
    return waiting >= UNCONTRADICTED_MIN and too_many_noworks(proofs, waiting)


def uncontradicted_limit(unproven: int, machines: int) -> float:
    """Return how many noworks close an open target, if no machine that started later has found work.

    `machines` are those that excuse noworks (`SpaceTarget.machines_excusing`).
    """
    return max(UNCONTRADICTED_MIN, unproven / PROOFS_PER_NOWORK, machines / MACHINES_PER_NOWORK)


STRAY_SECONDS = 21_600.0
"""How long a stray nowork is remembered. Where they are rarer, two hardly ever come together."""
STRAY_WINDOWS = 2
"""Work within this many windows of a nowork makes it a stray. A probe may be a stray too."""


class Strays(msgspec.Struct):
    """Whether a target is known to have machines that find no work although there is some."""

    _nowork_at: float = math.inf
    """When a nowork was first seen, if no later machine has found work since."""
    _window_number: int = 0
    _until: float = -math.inf

    def note_nowork(self, window_number: int, now: float) -> None:
        """Note that a growing or open target has a nowork."""
        if window_number != self._window_number or math.isinf(self._nowork_at):
            self._window_number = window_number
            self._nowork_at = now

    def note_proof(self, window_number: int, started_at: float, now: float) -> bool:
        """Note the start of the newest proven machine; return whether it shows the first stray."""
        if started_at <= self._nowork_at:
            return False
        self._nowork_at = math.inf
        if window_number > self._window_number + STRAY_WINDOWS:
            return False
        is_first = not self.are_known(now)
        self.remember(now)
        return is_first

    def remember(self, now: float) -> None:
        """Note that the target has just had a stray."""
        self._until = now + STRAY_SECONDS

    def are_known(self, now: float) -> bool:
        return now < self._until


PROBES_PART = 1 / 16
"""The part of the space's processors that probes of all targets without work may take from others."""
COSTLY_SECONDS_MAX = 900.0
"""The cost of probes makes no back-off longer than this, because new work may have arrived."""


def longest_back_off(target: Target, probe_seconds: float, scale: Scale) -> float:
    """Return the limit of a target's back-off, if a probe that finds no work lives `probe_seconds`.

    A probe costs its processors times its life, once for each back-off. All targets without work share
    `PROBES_PART` of the space equally, and the back-off is stretched until the target's probes fit into that.
    """
    longest = float(target.backoff_max_seconds)
    if not scale.is_contended:
        return longest
    cost = (
        target.min_processors * probe_seconds * scale.empty_targets / (PROBES_PART * max(1, scale.processors))
    )
    return max(longest, min(COSTLY_SECONDS_MAX, cost))


DOUBLINGS_ENOUGH = 30
"""A wait that has doubled so often is beyond any limit. A streak is not bounded, and a float is."""


def length_seconds(target: Target, streak: int, longest: float) -> float:
    """Return the length of a back-off, which doubles with each window in a row without a proof."""
    exponent = min(max(streak, 1) - 1, DOUBLINGS_ENOUGH)
    return min(longest, target.backoff_seconds * 2.0**exponent)


def next_window(
    target: Target, window: BackoffWindow, opener: str, *, proved: bool, longest: float, now: float
) -> BackoffWindow:
    """Return the window that `opener` opens after `window`.

    `proved` says whether a machine found work in `window`; `longest` limits the new back-off.
    """
    streak = 1 if proved else window.streak + 1
    return BackoffWindow(
        number=window.number + 1,
        opener=opener,
        opened_at=now,
        length_seconds=length_seconds(target, streak, longest),
        streak=streak,
    )


def shortened_after_split(
    window: BackoffWindow, target: Target, proof_started_at: float | None
) -> BackoffWindow:
    """Shorten a window that was opened during a network split while another side had work.

    If a machine that started after the window opened has found work, the shortest back-off is enough.
    """
    if window.number == 0 or proof_started_at is None or proof_started_at <= window.opened_at:
        return window
    if window.length_seconds <= target.backoff_seconds and window.streak <= 1:
        return window
    return replace(
        window,
        length_seconds=min(window.length_seconds, float(target.backoff_seconds)),
        streak=min(window.streak, 1),
    )
