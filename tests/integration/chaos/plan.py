"""The faults of a trial, drawn from a seed. They come in rounds, in each of which they overlap."""

from __future__ import annotations

import enum
from collections.abc import Collection, Iterator
from dataclasses import dataclass
from random import Random

HOSTS = (1, 2, 3, 4)
COUNTED = ("celery", "rq", "capped")
"""The targets whose queues vacnet counts. It cannot see the pilot's."""
LONG_RUNNING = (*COUNTED, "singleton")
FAULTS_IN_A_ROUND = 4
DELAY_SECONDS_MAX = 45


class Kind(enum.StrEnum):
    SPLIT = "split"
    """Its hosts and the others do not hear each other."""
    ONE_WAY = "one-way"
    """A host hears no other, or no other hears it."""
    BRIDGE = "bridge"
    """The first of three hosts reaches the other two only through the fourth."""
    LOSS = "loss"
    HOSTS_CUT_OFF = "hosts-cut-off"
    """Its hosts cannot reach Redis."""
    WORKERS_CUT_OFF = "workers-cut-off"
    """The same for their workers alone."""
    FACTORY_KILLED = "factory-killed"
    FACTORY_FROZEN = "factory-frozen"
    POWER_CUT = "power-cut"
    WIPE = "wipe"
    """A power cut, after which the state directory is empty."""
    REDIS_DOWN = "redis-down"
    REDIS_FROZEN = "redis-frozen"
    FULL_DISK = "full-disk"
    CLOCK_JUMP = "clock-jump"
    DRAIN = "drain"
    ROLLOUT = "rollout"
    BAD_ROLLOUT = "bad-rollout"
    """A version that cannot start is pushed, and later the good one again."""


POWER_CUTS = {Kind.POWER_CUT, Kind.WIPE}
REDIS_OUTAGES = {Kind.REDIS_DOWN, Kind.REDIS_FROZEN}
CUT_OFFS = {Kind.HOSTS_CUT_OFF, Kind.WORKERS_CUT_OFF}


@dataclass(frozen=True)
class Fault:
    kind: Kind
    delay: int = 0
    """Seconds from the start of its round."""
    seconds: int = 0
    order: tuple[int, ...] = HOSTS
    count: int = 1
    """It hits so many hosts: first those that work for `aim` when it begins, and then by `order`."""
    aim: str = ""
    detail: str = ""

    def hosts(self, working: set[int]) -> tuple[int, ...]:
        return tuple(sorted(self.order, key=lambda host: host not in working)[: self.count])


def rounds(seed: int, kinds: Collection[Kind] = tuple(Kind)) -> Iterator[list[Fault]]:
    """Yield rounds without end. No kind comes again before all have come."""
    rng, deck = Random(seed), []
    while True:
        if len(deck) < FAULTS_IN_A_ROUND:
            others = [kind for kind in Kind if kind in kinds and kind not in deck]
            deck += rng.sample(others, len(others))
        yield [_draw(kind, rng) for kind in deck[:FAULTS_IN_A_ROUND]]
        del deck[:FAULTS_IN_A_ROUND]


def _draw(kind: Kind, rng: Random) -> Fault:
    delay, order = rng.randint(0, DELAY_SECONDS_MAX), tuple(rng.sample(HOSTS, len(HOSTS)))
    detail = rng.choice(_DETAILS.get(kind, [""]))
    if kind in CUT_OFFS and rng.random() < 0.5:
        # Long enough for a queue to be stuck. On two hosts vacnet can prevent that; on all it can only warn.
        return Fault(kind, delay, rng.randint(450, 500), order, rng.choice([2, len(HOSTS)]), "capped", detail)
    if kind in REDIS_OUTAGES:
        seconds = rng.randint(10, 50)
    else:
        seconds = rng.randint(200, 280) if rng.random() < 0.2 else rng.randint(40, 150)
    count = rng.choice(_COUNTS.get(kind, [1]))
    return Fault(kind, delay, seconds, order, count, rng.choice(["capped", "singleton", ""]), detail)


_COUNTS = {
    Kind.SPLIT: [1, 2],
    Kind.BRIDGE: [3],
    **{kind: [len(HOSTS)] for kind in (Kind.LOSS, Kind.ROLLOUT, Kind.BAD_ROLLOUT, *REDIS_OUTAGES)},
}
_DETAILS = {
    Kind.ONE_WAY: ["deaf", "mute"],
    Kind.CLOCK_JUMP: [f"{sign}{seconds}" for sign in "+-" for seconds in (300, 3600, 86400)],
    Kind.ROLLOUT: [f"{first} {second}" for first in LONG_RUNNING for second in LONG_RUNNING],
    Kind.BAD_ROLLOUT: COUNTED,
    **{kind: ["drop", "reject with tcp reset"] for kind in CUT_OFFS},
}
