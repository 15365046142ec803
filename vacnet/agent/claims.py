"""What this factory claims: a ticket or a turn for its next machine, or free processors for a large one.

A claim and a reservation only keep state; the scheduler acts on it. A claim goes through these steps:

    no turn -> waiting for its rank -> ready to claim -> claimed -> ready to start

It starts again when the window changes, another factory takes the ticket, or there is no room here. A
reservation goes through these:

    none -> no room for a while -> let factories with earlier room go first -> keep room -> start the machine

It is dropped when the target has its share, or cannot start here for a reason other than room.
"""

from __future__ import annotations

import enum
import math
from collections.abc import Callable, Collection
from random import Random

import msgspec

from vacnet.api.rules import Reason, Rule
from vacnet.config.model import Target
from vacnet.decide import placement
from vacnet.decide.backoff import WindowState
from vacnet.decide.host_order import Line
from vacnet.decide.target_status import TargetStatus, WindowIdentity
from vacnet.decide.tickets import OPEN_CLAIM, Turn, isolated_probe_delay, must_yield, turn_of, wait_seconds
from vacnet.gossip.rows import NO_CLAIM, BackoffWindow

NO_TURN = Turn(NO_CLAIM, 0)
Deal = Callable[[], Turn | None]


class ClaimStep(enum.StrEnum):
    """The steps of a claim."""

    NO_TURN = "no turn"
    WAITING = "waiting"
    READY_TO_CLAIM = "ready to claim"
    CLAIMED = "claimed"
    READY_TO_START = "ready to start"


_RULE_OF_STEP = {
    ClaimStep.WAITING: Rule.TICKET_WAITING,
    ClaimStep.READY_TO_CLAIM: Rule.TICKET_READY_TO_CLAIM,
    ClaimStep.CLAIMED: Rule.TICKET_CLAIMED,
}


class OwnClaim(msgspec.Struct):
    """This factory's claim on the next machine of a target."""

    factory: str
    step: ClaimStep = ClaimStep.NO_TURN
    identity: WindowIdentity = (0, "")
    turn: Turn = NO_TURN
    candidates: int = 0
    since: float = 0.0
    due: float = math.inf
    """When the next step begins, if nothing else changes."""
    claimed_at: float | None = None
    processors: int = 0
    """Processors taken by the claim; 0 until the ticket is claimed."""
    machines: int = 0
    """Machines claimed at once; more than one only if the target is open."""
    open: bool = False
    """Whether the claim is for an open target with a cap, which has no tickets."""
    alone_since: float | None = None
    """Since when this factory could probe the target but hears no other factory."""
    _last_turn: tuple[TargetStatus, Turn | None] | None = None

    @property
    def ticket(self) -> int:
        """Return the claimed ticket, or `NO_CLAIM`."""
        return self.turn.ticket if self.claimed_at is not None else NO_CLAIM

    def withdraw(self) -> None:
        """Give up the claim and the place in line."""
        self.step = ClaimStep.NO_TURN
        self.due = math.inf
        self.turn = NO_TURN
        self.claimed_at = None
        self.open = False
        self.processors = self.machines = 0

    def review(
        self,
        status: TargetStatus,
        now: float,
        *,
        able: bool,
        lacks_room: bool = False,
        unreachable: Collection[str] = (),
        deal: Deal | None = None,
    ) -> None:
        """Update the claim after a change.

        Args:
            status: The target's status across the space.
            now: Monotonic seconds.
            able: Whether a machine could start here now.
            lacks_room: Whether room is all that is missing.
            unreachable: All factories that this one has met, if it hears none of them.
            deal: Returns this factory's turn if the order of hosts decides it, and not a hash.
        """
        has_tickets = status.state in (WindowState.PROBING, WindowState.GROWING)
        may_claim = has_tickets or (status.state is WindowState.OPEN and self.open)
        if status.state is not WindowState.PROBING or not unreachable or not (able or lacks_room):
            self.alone_since = None
        elif self.alone_since is None:
            self.alone_since = now
        if not able or not may_claim or self.identity != status.window.identity:
            self.withdraw()
            self.identity = status.window.identity
        if self.claimed_at is not None:
            if has_tickets and must_yield(status, self.factory, self.turn.ticket):
                self.withdraw()
            else:
                self._finish_wait(status.target.claim_wait_seconds, now)
        if able and has_tickets and self.claimed_at is None:
            self._take_turn(status, now, unreachable, deal)

    def _finish_wait(self, wait: float, now: float) -> None:
        """Allow the start once the claim's wait has passed.

        If the timer fired late by more than half the wait, this factory may have missed a better claim, so
        it waits once more.
        """
        if now < self.due:
            return
        if now - self.due > wait / 2 and self.step is ClaimStep.CLAIMED:
            self.claimed_at = now
            self.due = now + wait
        else:
            self.step = ClaimStep.READY_TO_START

    def _take_turn(
        self, status: TargetStatus, now: float, unreachable: Collection[str], deal: Deal | None
    ) -> None:
        """Find this factory's ticket and rank, and when it may claim.

        All factories compute the same line, so normally only the first claims, and the others hear of it
        before their wait is over. The wait belongs to the ticket: a factory that moves up in line keeps the
        time that it has waited, and one that is dealt another ticket begins again.
        """
        if self._last_turn is None or self._last_turn[0] is not status:  # the same status, the same turn
            self._last_turn = status, deal() if deal else turn_of(status, self.factory)
        turn = self._last_turn[1]
        if turn is None:
            self.withdraw()
            return
        if self.step is ClaimStep.NO_TURN or turn.ticket != self.turn.ticket:
            self.since = now
        if self.step is ClaimStep.NO_TURN or turn != self.turn:
            self.due = self.since + wait_seconds(turn.rank)
            if self.alone_since is not None:  # counted without room too, or a busy target would come first
                delay = isolated_probe_delay(status, self.factory, unreachable)
                self.due = max(self.due, self.alone_since + delay)
        self.turn = turn
        self.candidates = len(status.candidates)
        self.step = ClaimStep.READY_TO_CLAIM if now >= self.due else ClaimStep.WAITING

    @property
    def size(self) -> int:
        """Return the processors of each claimed machine."""
        return self.processors // self.machines if self.machines else 0

    def claim(self, status: TargetStatus, processors: int, machines: int, now: float, *, alone: bool) -> None:
        """Claim the ticket, or machines of an open target. Others must hear of it, so wait unless `alone`."""
        if status.state is WindowState.OPEN:
            self.turn = Turn(OPEN_CLAIM, 0)
            self.open = True
        self.step = ClaimStep.CLAIMED
        self.claimed_at = now
        self.processors = processors * machines
        self.machines = machines
        self.due = now if alone else now + status.target.claim_wait_seconds

    def reason(self, status: TargetStatus, now: float) -> Reason:
        """Return why no machine is started yet."""
        name = status.target.name
        if status.state is WindowState.EMPTY:
            return Reason(name, Rule.QUEUE_EMPTY if status.demand.is_known else Rule.QUEUE_UNANSWERED)
        if status.state is WindowState.BACK_OFF:
            left = max(0.0, status.window.ends_at() - now)
            return Reason(name, Rule.WINDOW_BACK_OFF, numbers={"left_seconds": round(left, 1)})
        if self.open:
            return Reason(name, Rule.CAP_CLAIMED)
        if self.step is ClaimStep.NO_TURN:
            return Reason(name, Rule.TICKET_NONE_FREE, numbers={"available": status.available})
        numbers = {"ticket": self.turn.ticket, "rank": self.turn.rank, "candidates": self.candidates}
        return Reason(name, _RULE_OF_STEP[self.step], numbers=numbers)


class OwnTurn(msgspec.Struct):
    """How many of an open target's machines fall to this factory, and when; `turns.py` has the rules."""

    machines: int = 0
    """How many it should start now."""
    due: float = math.inf
    """When its turn comes, if the hosts ahead do nothing."""
    launched: int = 0
    """The target's starts in the space when the wait began."""
    _since: float = math.inf

    def reset(self) -> None:
        self.machines = 0
        self.due = math.inf
        self._since = math.inf

    def review(self, line: Line, room: int, turn_seconds: float, now: float) -> None:
        """Update the turn; `room` is how many machines this host can start."""
        self._since = min(self._since, now)
        due = self._since + line.wait_seconds(turn_seconds)
        self.machines, self.due = (min(room, line.part), math.inf) if now >= due else (0, due)


class RoomDemand(msgspec.Struct, frozen=True):
    """How much room the space needs for a large target."""

    target: Target
    window: BackoffWindow
    allowed: int
    """How many factories may keep room."""
    holders: tuple[str, ...]
    """Other factories that keep room already."""
    able: bool
    """Whether some factory could start a machine without a reservation."""
    factories: int
    """Live factories, this one included."""
    able_here: bool = False
    """Whether this factory could."""
    idle_here: bool = False
    """Whether processors are free here, but too few."""
    patience_seconds: float = placement.PATIENCE_SECONDS
    """How long the target goes without room before a factory keeps some."""
    haste: float = 1.0
    """What the wait for factories with earlier room is multiplied by."""
    expected_in: Callable[[], float] | None = None
    """Returns the seconds until room is likely to be there; only for counted jobs."""
    others_first: bool = False
    """Whether another large target comes first, because room is kept for it.

    Room kept here always counts; room kept elsewhere counts if this target only needs a probe.
    """


class OwnReservation(msgspec.Struct):
    """Processors that this factory keeps free for one machine of a large target."""

    factory: str
    starved_since: float | None = None
    """Since when the target has had no room."""
    due: float = math.inf
    """When this factory begins to keep room, unless others do so first."""
    kept_at: float | None = None
    until: float = math.inf
    rest_until: float = -math.inf
    """Until when this factory lets other targets use the room, after it kept some in vain."""
    processors: int = 0
    """Processors to keep, whether they are free yet or not."""
    likely_at: float = math.inf
    """When the room should be complete; infinity if that is not known. It is never put off."""
    has_idled: bool = False
    """Whether processors have stood idle for this reservation."""

    def withdraw(self) -> None:
        """Release the room, and start to wait from the beginning."""
        self.starved_since = None
        self._release()

    def renew(self, now: float) -> None:
        """Go on to keep room for the next machine, after one has started."""
        if self.kept_at is not None:
            self.until = now + self.until - self.kept_at
            self.kept_at = now
            self.likely_at = math.inf

    def _release(self) -> None:
        self.due = self.until = self.likely_at = math.inf
        self.kept_at = None
        self.processors = 0
        self.has_idled = False

    def review(
        self, demand: RoomDemand, room_in: Callable[[], float | None], now: float, rng: Random
    ) -> None:
        """Update the reservation after a change.

        `room_in` returns the seconds until there is room at the latest, or None for never.

        If the room came free in one piece, because another large machine ended, no processor stood idle for
        it. The reservation is then dropped and all targets compete for the room by share. Otherwise large
        targets would pass the room on among themselves for ever.
        """
        if self.kept_at is not None and demand.expected_in:
            self.likely_at = min(self.likely_at, now + demand.expected_in())
        self.has_idled |= self.kept_at is not None and demand.idle_here
        if demand.allowed <= 0 or (demand.able_here and not self.has_idled):
            self.withdraw()
        elif self.kept_at is None:
            self._wait(demand, room_in, now, rng)
        elif now >= self.until:
            self._release()
            self.rest_until = now + placement.REST_SECONDS
        elif not placement.keeps_reservation(
            demand.target.name, demand.window, self.factory, demand.holders, demand.allowed
        ):
            self._release()

    def _wait(self, demand: RoomDemand, room_in: Callable[[], float | None], now: float, rng: Random) -> None:
        """Begin to keep room if the target has waited long enough, and too few other factories keep any.

        Kept processors stand idle, so the target first goes without room for `patience_seconds`. Each factory
        then waits the longer, the later its own room would come. The best placed ones thus begin first, and
        the others hear of them and find that enough room is being kept.
        """
        if self.starved_since is None:
            self.starved_since = now
        if demand.others_first or len(demand.holders) >= demand.allowed or now < self.rest_until:
            self.due = math.inf
            return
        if math.isinf(self.due):
            seconds = room_in()
            if seconds is None:
                return
            begin = max(now, self.starved_since + demand.patience_seconds)
            likely = min(seconds, demand.expected_in()) if demand.expected_in else seconds
            self.due = begin + demand.haste * placement.reservation_wait_seconds(
                likely, demand.factories, rng
            )
        if now >= self.due and not demand.able:
            seconds = room_in()
            self.due = math.inf
            if seconds is not None:
                self.kept_at = now
                self.until = now + placement.keep_seconds(seconds)
                self.processors = demand.target.min_processors

    def next_change(self, now: float) -> float:
        """Return when the reservation changes next if nothing else happens."""
        return min((at for at in (self.due, self.until, self.rest_until) if at > now), default=math.inf)
