"""Tickets: which factory may start the next machine.

Every factory works this out by itself, and all come to the same result without asking each other.

All factories put the candidates in the same line, by a hash (rendezvous hashing, Thaler and Ravishankar
1998). The first in line claim the free tickets at once, those behind them two seconds later, and so on.
After a claim, a factory waits long enough to hear of competing claims; the smallest hash wins.

Claims also enforce the limits that a target has across the space: the best claims are kept, as many as the
limit allows. An open target has no tickets. Its candidates start machines at random, at a rate that fills
the allowance of unproven machines within a second.
"""

from __future__ import annotations

import hashlib
import math
from collections.abc import Collection, Iterable, Iterator
from functools import lru_cache

import msgspec

from vacnet.config.model import Target
from vacnet.decide.backoff import UNCONTRADICTED_MIN, WindowState, too_many_waiting
from vacnet.decide.target_status import Claim, TargetStatus
from vacnet.gossip.rows import NO_CLAIM, BackoffWindow, initial_window

RANKS_IN_TURN = 8
RANK_SECONDS = 2.0
"""So many ranks claim one after the other, so far apart: time enough to hear of the claim before."""
ISOLATED_PROBE_SPREAD_MAX = 60.0
"""A tenth of the shortest usual back-off. If a switch dies, its first 60 hosts probe one second apart."""

_MASK = (1 << 64) - 1
_FIRST_WINDOW = initial_window(0.0)


class Turn(msgspec.Struct, frozen=True):
    """The ticket a factory should take, and its rank among the candidates for it."""

    ticket: int
    rank: int


@lru_cache(maxsize=65536)
def _base(target: str, number: int, opener: str, factory: str) -> int:
    key = f"{target}\0{number}\0{opener}\0{factory}".encode()
    return int.from_bytes(hashlib.blake2b(key, digest_size=8, person=b"vacnet-rank").digest(), "big")


def lot(factory: str, target: str = "") -> int:
    """Return a number that orders the factories alike everywhere, and in every window."""
    return priority(target, _FIRST_WINDOW, factory, 0)


def priority(target: str, window: BackoffWindow, factory: str, ticket: int) -> int:
    """Return a factory's priority for a ticket, a hash of 64 bits. The smallest goes first.

    Each factory is hashed only once, and the ticket is mixed in by the finaliser of SplitMix64 (Steele, Lea
    and Flood 2014).
    """
    z = (_base(target, window.number, window.opener, factory) + (ticket + 1) * 0x9E3779B97F4A7C15) & _MASK
    z = ((z ^ (z >> 30)) * 0xBF58476D1CE4E5B9) & _MASK
    z = ((z ^ (z >> 27)) * 0x94D049BB133111EB) & _MASK
    return z ^ (z >> 31)


def _priority(status: TargetStatus, factory: str, ticket: int) -> int:
    return priority(status.target.name, status.window, factory, ticket)


def free_tickets(status: TargetStatus, *, except_factory: str = "") -> Iterator[int]:
    """Yield the tickets that nobody holds or claims, lowest first; ignore claims of `except_factory`."""
    claimed = {claim.ticket for claim in status.claims if claim.factory != except_factory}
    for ticket in range(status.available):
        if not status.taken >> ticket & 1 and ticket not in claimed:
            yield ticket


def turn_of(status: TargetStatus, factory: str) -> Turn | None:
    """Return the ticket that `factory` should claim, or None when no ticket is free.

    The free tickets are dealt out along the line. Factories with a claim are busy, so they are left out.
    """
    free = list(free_tickets(status, except_factory=factory))
    if not free:
        return None
    own = _priority(status, factory, free[0])
    busy = {claim.factory for claim in status.claims}
    ahead = sum(_priority(status, name, free[0]) < own for name in status.candidates if name not in busy)
    rank, index = divmod(ahead, len(free))
    return Turn(free[index], rank)


def wait_seconds(rank: int) -> float:
    """Return how long a factory of this rank waits before it claims.

    Far back in line, the wait grows by only a second each time the rank doubles. So a large space loses
    little time even if hundreds of factories at the front are dead.
    """
    if rank < RANKS_IN_TURN:
        return rank * RANK_SECONDS
    return RANKS_IN_TURN * RANK_SECONDS + math.log2(rank / RANKS_IN_TURN)


def isolated_probe_delay(status: TargetStatus, factory: str, unreachable: Collection[str]) -> float:
    """Return how long a factory that hears nobody waits before it probes; `unreachable`: those it has met.

    If all factories are cut off from each other, each believes that it is first in line, and all would probe
    when the back-off ends. So each waits a second for every factory that would normally go before it.
    """
    own = _priority(status, factory, 0)
    rank = sum(_priority(status, name, 0) < own for name in unreachable)
    return rank * min(1.0, ISOLATED_PROBE_SPREAD_MAX / len(unreachable)) if rank else 0.0


def must_yield(status: TargetStatus, factory: str, ticket: int) -> bool:
    """Return whether a factory must give up its claim: the ticket is taken, or another claim is better."""
    is_outbid = any(claim.ticket == ticket for claim in claims_before(status, factory, ticket))
    return is_outbid or bool(status.taken >> ticket & 1)


NO_CAP = 1 << 30
"""More machines than any space has."""
OPEN_CLAIM = 0
"""Stands for the ticket in claims on an open target, which has no tickets."""


def claims_before(status: TargetStatus, factory: str, ticket: int) -> tuple[Claim, ...]:
    """Return the claims that go before the one of `factory`: all others if it has none."""
    others = (claim for claim in status.claims if claim.factory != factory)
    if ticket == NO_CLAIM:
        return tuple(others)
    own = (ticket, _priority(status, factory, ticket))
    return tuple(one for one in others if (one.ticket, _priority(status, one.factory, one.ticket)) < own)


def claimed_machines(target: Target, claims: Iterable[Claim]) -> int:
    """Return how many machines are claimed. A claim on several is always for machines of the largest size."""
    return sum(max(1, claim.processors // target.max_processors) for claim in claims)


def machines_left(
    status: TargetStatus, claims: Iterable[Claim] | None = None, *, except_processors: int = 0
) -> int:
    """Return how many more machines the target's limits allow.

    Args:
        status: The target's machines and claims across the space.
        claims: The claims to count; None for all.
        except_processors: Processors in use that are not counted.
    """
    counted = status.claims if claims is None else tuple(claims)
    target = status.target
    left = NO_CAP
    if target.max_machines_running:
        machines = status.machines_running + status.machines_starting - status.demand.lost
        left = target.max_machines_running - machines - claimed_machines(target, counted)
    if target.max_processors_running:
        free = processors_left(status, counted) + except_processors
        left = min(left, max(free // target.max_processors, int(free >= target.min_processors)))
    return max(0, left)


def processors_left(status: TargetStatus, claims: Iterable[Claim]) -> int:
    """Return how many more processors the target's limit allows after these claims; below 0 if exceeded."""
    if not (most := status.target.max_processors_running):
        return NO_CAP
    uncounted = sum(one.processors for one in status.claims) - sum(one.processors for one in claims)
    return most - status.processors + uncounted + status.demand.processors_lost


def is_capped(target: Target) -> bool:
    """Return whether a target has a limit across the space, so that each start needs a claim."""
    return bool(target.max_machines_running or target.max_processors_running)


ALLOWANCE_MIN = 4
ALLOWANCE_PART = 0.05
"""Unproven machines that an open target may have, as a part of the space's processors."""
CANDIDATES_PER_JOB = 4
"""So many try at once to claim a machine for a waiting job. With one, a third of all jobs would find none."""
DRAW_SECONDS = 1.0
"""All candidates together fill the allowance in this time, which is longer than a datagram needs."""


TURNOVER_SECONDS = 4.0
"""A factory can fill all its processors in this time, so even jobs of ten seconds keep it busy."""
CHOICE_SECONDS_MIN = 1 / 32


def choice_seconds(processors: int) -> float:
    """Return how long a factory with this many processors pauses between two choices."""
    return min(DRAW_SECONDS, max(CHOICE_SECONDS_MIN, TURNOVER_SECONDS / max(1, processors)))


def proven(status: TargetStatus) -> int:
    """Return how many machines of this window have work. A successor counts until it has a verdict."""
    return status.proven_running - status.proven_earlier + status.successors


def seems_empty(status: TargetStatus) -> bool:
    """Return whether most of an open target's new machines only wait, so that no further one starts."""
    most_wait = status.machines_waiting >= max(UNCONTRADICTED_MIN, status.unproven / 2)
    return most_wait and not status.one_host_waits


def looking(status: TargetStatus) -> int:
    """Return how many machines count against the allowance, because they are still looking for work."""
    demand = status.demand
    return demand.waiting - demand.wanted if demand.is_known else status.unproven - status.successors


def allowance(status: TargetStatus, processors: int) -> float:
    """Return how many unproven machines an open target may have in a space of `processors`."""
    if status.demand.is_known:
        return status.demand.waiting
    if seems_empty(status):
        return 0
    least = max(ALLOWANCE_MIN, ALLOWANCE_PART * processors)
    if too_many_waiting(proven(status), status.machines_waiting):
        return least
    return max(least, status.gain * proven(status))


GROWTH_PROOFS = 1.5
GROWTH_SECONDS_MAX = 900.0
"""The next round of proofs is expected for this multiple of the time that a proof takes, at most so long."""
GROWTH_CLAIM_SECONDS = 2 * RANK_SECONDS
"""The time that the tickets of that round get to be claimed."""


class Growth(msgspec.Struct):
    """Whether a target without a count is still filling the space, one round of proofs after the other."""

    _most: int | None = None
    """The most machines that had work at once since the probe; None until a probe is under way."""
    _until: float = -math.inf

    def note(self, status: TargetStatus, now: float) -> None:
        """Expect another round after the first probe, and whenever more machines have work than before."""
        size = max(status.proofs, proven(status))
        if status.demand.is_known or status.is_paused or status.needs_probe:
            self._most = None
            self._until = -math.inf
        elif status.state is WindowState.PROBING:
            if self._most is None and status.unproven:
                self._most = 0
                self._until = now + GROWTH_SECONDS_MAX
        elif size > (self._most or 0) and status.proof_at and status.proof_started_at is not None:
            seconds = status.proof_at - status.proof_started_at
            wait = min(GROWTH_SECONDS_MAX, GROWTH_PROOFS * seconds + GROWTH_CLAIM_SECONDS)
            self._most = size
            self._until = now + wait * (seconds < GROWTH_SECONDS_MAX)

    def goes_on(self, now: float) -> bool:
        return now < self._until


def jobs_left(status: TargetStatus, claims: Iterable[Claim]) -> int:
    """Return for how many waiting jobs there is neither a machine nor one of these claims."""
    target = status.target
    if not status.demand.is_known:
        return NO_CAP
    if target.jobs_per_processor and status.demand.is_dealt:  # in machines of the smallest size
        claimed = sum(target.jobs_per_machine(claim.processors) for claim in claims)
        return math.ceil(max(0, status.demand.unserved - claimed) / target.slots_each)
    return max(0, status.demand.wanted - claimed_machines(target, claims))


def chance(status: TargetStatus, processors: int, seconds: float = DRAW_SECONDS) -> float:
    """Return the chance, 0 to 1, that a candidate starts a machine within `seconds`.

    No candidate knows what the others are starting at this moment. If each starts with the chance of room
    over candidates, all together fill the room on average, and hear of each other before the next draw.
    """
    if not status.demand.is_known:
        room = allowance(status, processors) - looking(status)
    else:
        room = CANDIDATES_PER_JOB * jobs_left(status, status.claims)
    return min(1.0, max(0.0, room / max(1, len(status.candidates)) * seconds / DRAW_SECONDS))
