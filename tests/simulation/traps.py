"""Sites whose pilots mislead the rules of evidence, and what a day on each costs.

The yardstick is the same code with the last version of the rules
that knew no evidence.
"""

from __future__ import annotations

from collections import Counter
from statistics import fmean

import msgspec

from tests.simulation.releases import rule_version
from tests.simulation.results import site
from vacnet.agent.members import RULE_VERSION
from vacnet.decide.rule_version import RESOURCES_VERSION
from vacnet.simulate.quick.space import QuickSpace
from vacnet.simulate.site import HOUR_SECONDS
from vacnet.simulate.waits import waits_of

WORSE_MAX = 1.1
"""With evidence, a figure may be this factor of what it is without."""
LOOK_SECONDS = 10.0

SITE = """
hours = 24
factories.first = { count = 2, processors = 16 }
factories.second = { count = 2, processors = 16 }
targets.pilot = { target_share = 1 }
payloads.pilot = { work_seconds = 2400, boot_seconds = [20, 40], empty_seconds = 120 }
"""
SLOW_HOSTS = """
factories.first.benchmark = { HS06 = 24 }
factories.second.benchmark = { HS06 = 8 }
"""
DAYS = {
    "bursts": """
        payloads.pilot.jobs = [[1, 40], [4, 6], [7, 150], [13, 20], [16, 1], [18, 80]]
        payloads.pilot.jobs_per_hour = [[21, 15], [23, 0]]
    """,
    "cold-start": "payloads.pilot.jobs = [[0, 100], [12, 10]]",
    "no-work": "payloads.pilot.empty_hours = [[0, 24]]",
}
"""The jobs of each kind of day. At a cold start, they wait before any machine has ended."""
BURSTS = ("bursts",)
NO_WORK = ("no-work",)
MANY_HOSTS = "factories.first.count = 11\nfactories.second.count = 1\n"
"""Most of these have had no probe for hours."""
WITH_WORK = ("bursts", "cold-start")
PATIENT = "payloads.pilot.empty_seconds = 2400\npayloads.pilot.ask_again_seconds = 60\n"
TRAPS = {
    "benchmark": ("payloads.pilot.benchmark_seconds = 60", DAYS),
    "long-benchmark": ("payloads.pilot.benchmark_seconds = 300", DAYS),
    "cold-cache": ("payloads.pilot.cold_cache_seconds = 300", DAYS),
    "many-cold-caches": (MANY_HOSTS + "payloads.pilot.cold_cache_seconds = 300", NO_WORK),
    "guest": ("payloads.pilot.guest_boot_seconds = 240", DAYS),
    "copying": ("payloads.pilot.copying_part = 1", WITH_WORK),
    "some-copying": ("payloads.pilot.copying_part = 0.5", BURSTS),
    "waiting": (PATIENT, DAYS),
    "waiting-again": (PATIENT + "payloads.pilot.stays = true", BURSTS),
    "uneven-lives": ("payloads.pilot.boot_seconds = [10, 270]", ("bursts", "no-work")),
    "spinning": ("payloads.pilot.spinning_part = 0.02", BURSTS),
    "slow-hosts": (SLOW_HOSTS + "payloads.pilot.benchmark_seconds = 60", DAYS),
    "one-slow-host": (MANY_HOSTS + SLOW_HOSTS + "payloads.pilot.benchmark_seconds = 60", NO_WORK),
    "cloud": ("factories.first.measures_cpu = false\nfactories.second.measures_cpu = false", WITH_WORK),
    "half-cloud": ("factories.second = { measures_cpu = false, extra_boot_seconds = 180 }", DAYS),
}
"""What each trap changes in `SITE`, and the days on which it matters."""
SITES = {f"{name}/{day}": f"{trap}\n{DAYS[day]}" for name, (trap, days) in TRAPS.items() for day in days}
EXEMPT = "spinning/bursts"
"""A pilot that spins cannot be told from one that works."""


class Cost(msgspec.Struct, frozen=True):
    """What a day has cost."""

    wait: float
    """The mean wait of a job in seconds; 0 without jobs."""
    wasted: float
    """Processor hours of machines without a job, except for the start-up of those that got one."""


class Comparison(msgspec.Struct, frozen=True):
    """The mean costs of one site without evidence and with it."""

    name: str
    before: Cost
    now: Cost

    @property
    def missed(self):
        """Return the figures that evidence makes too much worse."""
        figures = () if self.name == EXEMPT else Cost.__struct_fields__
        return [one for one in figures if getattr(self.now, one) > WORSE_MAX * getattr(self.before, one)]


def compare(name, seeds):
    """Run a site with each seed, without evidence and with it."""
    trapped = site(SITE, SITES[name])
    before = _mean([cost_of(trapped, seed, RESOURCES_VERSION) for seed in seeds])
    now = _mean([cost_of(trapped, seed, RULE_VERSION) for seed in seeds])
    return Comparison(name, before, now)


def _mean(costs):
    return Cost(fmean(one.wait for one in costs), fmean(one.wasted for one in costs))


def cost_of(trapped, seed, version):
    """Run a site by a version of the rules, without gossip. As the site is not quick, no agent rests."""
    looks = Counter()
    booting_looks = Counter()
    with rule_version(version):
        space = QuickSpace(trapped, seed, lambda *_: None)
        while space.clock.now < trapped.seconds:
            space.clock.run_until(space.clock.now + LOOK_SECONDS)
            for worker in (one for node in space.nodes for one in node.workers.values() if not one.jobs):
                (looks if worker.has_booted else booting_looks)[worker] += worker.processors
    in_vain = sum(count for worker, count in booting_looks.items() if not worker.jobs + worker.jobs_done)
    wait = waits_of(space.workloads["pilot"].queue, trapped.seconds).mean_seconds
    return Cost(wait or 0.0, (looks.total() + in_vain) * LOOK_SECONDS / HOUR_SECONDS)
