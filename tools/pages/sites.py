"""Made-up sites for pictures of the dashboard: a day of history, and whatever troubles one asks for."""

from __future__ import annotations

import math
from collections import Counter
from collections.abc import Mapping
from dataclasses import dataclass, field
from random import Random
from typing import Any

from msgspec.structs import replace

from tests.support import scenes
from tests.support.answer_builders import NOW, make_factory, make_target, make_view
from vacnet.api.answers import SpaceState
from vacnet.api.client import Client
from vacnet.api.processors import count_processors
from vacnet.api.space import FactoryState, TargetState
from vacnet.api.timeline import DRAIN, UPDATE, Point, Sample, Timeline, mark_of, point_of, timeline_of

HOUR = 3600.0
SHARES = {"atlas": 0.35, "cms": 0.3, "gridpp": 0.15, "lhcb": 0.12, "local": 0.08}
PROCESSORS = 64
VERSION = "0.4.1"
STEP_SECONDS = 300.0
SILENT = {"state": "silent", "heard_seconds": 754.0}
OVERLOADED = {"flags": ("veto",), "note": "load is 2.3 per processor, above the limit of 1.25", "load": 147.0}
DRAINING = {"flags": ("draining", "veto"), "note": "draining since 09:40: kernel update (root)"}
SUSPECT = {"flags": ("suspect",), "note": "lhcb fails here but not elsewhere"}


@dataclass(frozen=True, kw_only=True)
class Site:
    """What is special about a site."""

    hosts: int = 60
    name: str = "vac{:02}.example.org"
    space: str = "vac.example.org"
    shares: Mapping[str, float] = field(default_factory=SHARES.copy)
    troubles: Mapping[int, Mapping[str, Any]] = field(default_factory=dict)
    """Fields of `FactoryState`, by the number of the host."""
    without_work: str = "gridpp"
    warnings: tuple[str, ...] = ()
    updated_hours_ago: float = 8.5
    free_max: int = 2
    """How many processors of a host may be idle."""


class SiteSource(Client):
    """Answers the questions of the first screen about a made-up site."""

    def __init__(self, site: Site) -> None:
        """Make up the present of a site."""
        super().__init__("/nowhere")
        self._site, random = site, Random(1)
        hosts = tuple(_host(site, number, random) for number in range(1, site.hosts + 1))
        counts = count_processors(hosts)
        targets = tuple(
            _target(site, name, hosts, counts.in_use + counts.idle) for name in sorted(site.shares)
        )
        self._state: SpaceState = make_view(
            hosts, targets, space=site.space, factory=hosts[0].name, processors=counts, warnings=site.warnings
        )

    def space(self) -> SpaceState:
        return self._state

    def timeline(self, since: float, until: float, points: int) -> Timeline:
        """Return a history that ends in the present, with a drain before the last update."""
        names, updated = (
            [one.name for one in self._state.factories],
            NOW - self._site.updated_hours_ago * HOUR,
        )
        marks = [mark_of(updated - 2 * HOUR, DRAIN, names[::3]), mark_of(updated, UPDATE, names, VERSION)]
        times = (since + STEP_SECONDS * step for step in range(math.ceil((until - since) / STEP_SECONDS)))
        present = point_of(self._state)
        samples = (Sample(at, STEP_SECONDS, _point(self._site, present, (NOW - at) / HOUR)) for at in times)
        return timeline_of(samples, since, until, points, marks)


def _host(site: Site, number: int, random: Random) -> FactoryState:
    trouble = site.troubles.get(number, {})
    free = 40 if "veto" in trouble.get("flags", ()) else random.randint(0, site.free_max)
    names = [name for name in site.shares if name != site.without_work]
    weights = [site.shares[name] * random.uniform(0.3, 1.7) for name in names]
    used = dict(Counter(random.choices(names, weights, k=PROCESSORS - free)))
    host = make_factory(
        site.name.format(number),
        itself=number == 1,
        processors_total=PROCESSORS,
        processors_free=free,
        processors_by_target=used,
        machines_running=PROCESSORS - free,
        version=VERSION,
    )
    changed: FactoryState = replace(host, **trouble)
    return changed


def _target(site: Site, name: str, hosts: tuple[FactoryState, ...], offered: int) -> TargetState:
    has = sum((host.processors_by_target or {}).get(name, 0) for host in hosts)
    lacks_work, share = name == site.without_work, site.shares[name]
    target: TargetState = make_target(
        name,
        "back-off" if lacks_work else "open",
        share=share,
        due=round(share * offered),
        processors=has,
        machines_running=has,
        back_off_left_seconds=432.0 * lacks_work,
        outcomes=scenes.outcomes("o" * 10 + "n" * 14 if lacks_work else "o" * 24),
    )
    return target


def _point(site: Site, present: Point, hours_ago: float) -> Point:
    if hours_ago < 1:
        return present
    into_drain = site.updated_hours_ago + 2 - hours_ago
    drained = present.total * min(0.3, into_drain / 3) if 0 < into_drain < 2 else 0.0  # noqa: PLR2004 (hours)
    weights = {
        name: share * (1 + 0.3 * math.sin(hours_ago / 2.5 + 2 * place))
        for place, (name, share) in enumerate(site.shares.items())
    }
    weights[site.without_work] = weights.get(site.without_work, 0.0) * min(1.0, max(0.0, hours_ago / 2 - 1))
    idle = present.total * (0.02 + 0.2 * max(0.0, math.sin(hours_ago / 2 - 1.2)) ** 4 * (hours_ago > 12))  # noqa: PLR2004 (last evening)
    scale = (present.total - drained - idle) / sum(weights.values())
    return Point(
        by_target={name: one * scale for name, one in weights.items() if one}, idle=idle, drained=drained
    )
