"""The table of sites that judge the rules (`sites.toml`), with what is right for each."""

from __future__ import annotations

import math
import tomllib
from pathlib import Path
from random import Random

import msgspec
import tomlkit

from tests.simulation.judge import Verdict
from vacnet.config.toml import SourceFile
from vacnet.simulate.scenario import read_site
from vacnet.simulate.site import Payload

TABLE = Path(__file__).with_suffix(".toml")


class Goal(msgspec.Struct, frozen=True):
    """The most that a figure may be."""

    most: float
    because: str = ""
    """Why a site has a goal of its own."""


class JudgedSite(msgspec.Struct, frozen=True):
    """A site and its goals."""

    name: str
    scenario: str
    """As `vacnet simulate` takes it."""
    goals: dict[str, Goal]

    def site(self):
        """Return the site to simulate."""
        reading = read_site([SourceFile(self.name, self.scenario.encode())])
        if reading.site is None:
            raise ValueError("\n".join(map(str, reading.problems)))
        return reading.site

    @property
    def has_memory(self):
        return "share_half_life_days" in self.scenario

    def missed(self, verdict):
        """Return the figures of a verdict that miss their goal."""
        found = {figure: getattr(verdict, figure) for figure in self.goals}
        return [name for name, value in found.items() if value is not None and value > self.goals[name].most]


def table():
    """Return all sites of the table by name."""
    sites = _tables()
    general = general_goals()
    return {name: judged_site(name, site, general) for name, site in sites.items() if name != "goals"}


def general_goals():
    """Return the goals of every site."""
    return {figure: Goal(most) for figure, most in _tables()["goals"].items()}


def _tables():
    return tomllib.loads(TABLE.read_text(encoding="utf-8"))


def judged_site(name, table, general):
    """Return a site of a table; its own goals replace the general ones, or add to them.

    Sites where queues compete have only their own: the general ones know only shares of processors.
    """
    own = msgspec.convert(table.pop("goals", {}), dict[str, Goal])
    figures = Verdict.__struct_fields__
    if wrong := [figure for figure, goal in own.items() if figure not in figures or not goal.because]:
        raise ValueError(f"{name}: unknown goal, or one without a reason: {', '.join(wrong)}")
    return JudgedSite(name, tomlkit.dumps(table), own if "starved" in own else general | own)


# --- sites drawn at random ---------------------------------------------------------------------------------

DRAWN = 12
"""Sites of each kind for one seed."""
LIVES = (30, 86400)
"""Seconds that machines with work live."""
HOSTS_MAX, PROCESSORS_MAX = 200, 512
HOST_HOURS_MAX = 250
"""Hosts squared, times hours: a run takes a processor about 12 s for their gossip."""
STARTS_MAX = 3000
"""Machines: they take as long."""
NEVER = 86400
"""When a machine writes `job_started` that proves only by its message."""
WIDER = {"idle": 15, "shares": 15, "wasted": 8}
LARGE = "room for large machines comes free bit by bit, and each is a large part of the site"


def drawn(seed):
    """Return sites drawn from a seed by name."""
    general = general_goals()
    kinds = {
        "drawn": _draw_site,
        "drawn-queues": _draw_site_with_queues,
        "drawn-weeks": _draw_weeks,
        "drawn-rivals": _draw_rivals,
        "drawn-pilots": _draw_pilots,
    }
    names = {f"{kind}-{number}": draw for kind, draw in kinds.items() for number in range(1, DRAWN + 1)}
    return {name: judged_site(name, draw(Random(f"{seed} {name}")), general) for name, draw in names.items()}


def _between(rng, least, most):
    """Draw a whole number; each of its sizes is as likely."""
    return round(math.exp(rng.uniform(math.log(least), math.log(max(least, most)))))


def _draw_site(rng):
    life = _between(rng, *LIVES)
    jobs = [
        _draw_job(rng, min(LIVES[1], life * rng.choice((1, 1, 3))))
        for _ in range(rng.choice((1, 1, 2, 4, 8)))
    ]
    hours = max(0.3, min(12, 2 * life / 3600), 4 * max(proof + 300 for _, _, proof in jobs) / 3600)
    count = _between(rng, 1, min(HOSTS_MAX, math.sqrt(HOST_HOURS_MAX / hours)))
    processors = _between(rng, 2, min(PROCESSORS_MAX, STARTS_MAX * life / (3600 * hours) / count))
    gpus = rng.choice((0, 0, 1, 4))
    table = {
        "hours": round(hours, 2),
        "factories": {"host": {"count": count, "processors": processors, "gpus": gpus}},
        "targets": {f"target{number}": target for number, (target, _, _) in enumerate(jobs, 1)},
        "payloads": {f"target{number}": payload for number, (_, payload, _) in enumerate(jobs, 1)},
    }
    for target, payload, _ in jobs:
        size = min(processors, rng.choice((1, 1, 1, 4, 8, 16)))
        target |= {"min_processors": size, "max_processors": size}
        if gpus and rng.random() < 0.3:
            target["gpus"] = 1
        if rng.random() < 0.2:  # hosts have 2 GiB for each processor
            target["memory_per_processor"] = f"{rng.randint(2, 2 * processors // size)} GiB"
        if rng.random() < 0.2:
            target["max_machines_running"] = max(1, count * processors // size // 2)
        if rng.random() < 0.2:
            since = round(rng.uniform(0, hours / 2), 2)
            payload["empty_hours"] = [[since, round(since + rng.uniform(0.05, hours / 2), 2)]]
    if any(target.get("min_processors", 1) > 1 for target, _, _ in jobs):
        table["goals"] = {name: {"most": most, "because": LARGE} for name, most in WIDER.items()}
    return table


def _draw_job(rng, life):
    """Return a target, its payload, and after how many seconds a machine proves that it has work."""
    target = {"target_share": rng.randint(1, 10), "min_wallclock_seconds": 600}
    payload = {"work_seconds": life}
    proof = rng.choice(("file", "message", "age"))
    if proof == "message" and life <= 3600:
        return target | {"proof": "job_started"}, payload | {"job_started_seconds": NEVER}, life
    if proof == "file":
        return (
            target | {"proof": "job_started", "fizzle_seconds": 10},
            payload | {"job_started_seconds": 3},
            Payload().boot_seconds[1] + 3,
        )
    fizzle = rng.choice((60, 600))
    return target | {"fizzle_seconds": fizzle}, payload, min(life, fizzle)


JOB_LIVES = (5, 14400)
"""Seconds that the jobs of a counted queue run."""
LOADS = (0.1, 0.8)
"""The part of a site that its jobs use on average."""


def _draw_site_with_queues(rng):
    """Draw a site with room to spare, whose targets all have `work_command`."""
    life = _between(rng, *JOB_LIVES)
    hours = round(max(0.5, min(12, 6 * life / 3600)), 2)
    count = _between(rng, 1, math.sqrt(HOST_HOURS_MAX / hours))
    processors = _between(rng, 4, min(PROCESSORS_MAX, STARTS_MAX * life / (3600 * hours) / count))
    factories = {"host": {"count": count, "processors": processors}}
    if rng.random() < 0.3:
        factories["gpu"] = {"processors": processors, "gpus": rng.choice((1, 4))}
    names = [f"target{number}" for number in range(1, rng.choice((1, 2, 2, 3, 4)) + 1)]
    load, targets, payloads = rng.uniform(*LOADS), {}, {}
    for name in names:
        size = 1 if name == names[0] else min(processors, rng.choice((1, 1, 4, 8, processors)))
        targets[name], payloads[name] = _draw_queue(rng, life * rng.choice((1, 1, 3)), size)
        machines = count * (processors // size) / len(names)
        if "gpu" in factories and name == names[-1] and len(names) > 1:
            targets[name]["gpus"], machines = 1, min(factories["gpu"]["gpus"], processors // size)
        payloads[name] |= _draw_arrivals(rng, payloads[name], load * machines, size, hours)
    return {"hours": hours, "factories": factories, "targets": targets, "payloads": payloads}


def _draw_queue(rng, life, size):
    """Return a target with `work_command`, and its payload without the jobs."""
    boot = _between(rng, 1, min(180, 2 * life))
    target = {"target_share": rng.randint(1, 10), "min_processors": size, "work_command": "/bin/count"}
    payload = {"work_seconds": life, "boot_seconds": [boot, round(boot * rng.uniform(1, 2), 1)]}
    payload["empty_seconds"] = rng.choice((1, 10, 60))
    if rng.random() < 0.3:
        target["work_seconds"] = 30
    if rng.random() < 0.5:
        target["proof"], payload["job_started_seconds"] = "job_started", 1
    if rng.random() < 0.4:
        payload |= {"stays": True, "drained_code": 290}
        target["yield_seconds"] = min(2 * life, 86400)
        if size > 1 and rng.random() < 0.5:
            target["jobs_per_processor"] = payload["jobs_per_processor"] = 1
    return target, payload


def _draw_arrivals(rng, payload, machines, size, hours):
    """Return jobs that keep so many machines busy on average: one by one, or in a few bursts."""
    seconds = payload["work_seconds"] + (0 if payload.get("stays") else payload["boot_seconds"][1])
    rate = machines * (size if "jobs_per_processor" in payload else 1) * 3600 / seconds
    if rng.random() < 0.7:
        return {"jobs_per_hour": [[0.01, round(rate, 2)]]}
    bursts = rng.randint(2, 8)
    at = sorted(round(rng.uniform(0.01, 0.8 * hours), 3) for _ in range(bursts))
    return {"jobs": [[hour, math.ceil(rate * hours / bursts)] for hour in at]}


WEEKS_LIVES = (7200, 115200)
WEEKS_STARTS_MAX = 2000


def _draw_weeks(rng):
    """Draw a full site whose shares have a memory. All targets but the first come and go."""
    hours, life = 24 * rng.randint(7, 30), _between(rng, *WEEKS_LIVES)
    count = _between(rng, 1, 6)
    processors = 8 * _between(rng, 2, min(32, WEEKS_STARTS_MAX * life / (3600 * hours) / count / 4))
    targets, payloads = {}, {}
    for number in range(1, rng.randint(2, 5) + 1):
        name, size = f"target{number}", rng.choice((1, 1, 4, 8))
        targets[name] = {"target_share": rng.randint(1, 10), "min_processors": size, "max_processors": size}
        payloads[name] = {"work_seconds": min(WEEKS_LIVES[1], life * rng.choice((1, 1, 3)))}
        if number > 1:
            gaps = [rng.randrange(hours) for _ in range(rng.randint(1, 3))]
            payloads[name]["empty_hours"] = [[at, at + _between(rng, 2, hours / 3)] for at in gaps]
    defaults = {"max_wallclock_seconds": 172800, "backoff_seconds": rng.choice((300, 600))}
    table = {
        "hours": hours,
        "factories": {"host": {"count": count, "processors": processors}},
        "defaults": defaults | {"share_half_life_days": rng.choice((2, 7, 7, 14))},
        "targets": targets,
        "payloads": payloads,
    }
    if any(target["min_processors"] > 1 for target in targets.values()):
        table["goals"] = {name: {"most": most, "because": LARGE} for name, most in WIDER.items()}
    return table


STARVED_MINUTES = 19
STARVED = "a quarter of an hour, two running jobs of up to 90 s, polls and a start"


def _draw_rivals(rng):
    """Draw a small site with more work than room, whose targets differ in memory, GPUs, size and kind."""
    host = {"count": rng.randint(1, 3), "processors": rng.choice((2, 4, 8)), "gpus": rng.choice((0, 1, 2))}
    targets, payloads = {}, {}
    for number in range(1, rng.randint(2, 6) + 1):
        name, size = f"target{number}", min(host["processors"], rng.choice((1, 1, 1, 2, 4)))
        memory = min(rng.choice((1, 2, 2, 8)), 2 * host["processors"] // size)
        targets[name] = {"target_share": _between(rng, 1, 10), "min_processors": size, "work_seconds": 15}
        targets[name] |= {"memory_per_processor": f"{memory} GiB", "work_command": "/bin/count"}
        targets[name]["gpus"] = int(host["gpus"] > 0 and rng.random() < 0.5)
        payloads[name] = {"work_seconds": _between(rng, 5, 60), "boot_seconds": _between(rng, 1, 12)}
        payloads[name] |= rng.choice(({"jobs": [[rng.uniform(0, 0.2), 100_000]]}, {"jobs_per_hour": 60}))
        if number > 1 and rng.random() < 0.25:
            targets[name]["proof"] = "job_started"
            payloads[name] |= {"job_started_seconds": 1, "empty_seconds": 1}
        else:
            targets[name]["idle_seconds"], payloads[name]["counts_running"] = 120, rng.random() < 0.5
    goals = {"starved": {"most": STARVED_MINUTES, "because": STARVED}}
    return {"hours": 1, "factories": {"host": host}, "targets": targets, "payloads": payloads, "goals": goals}


TRAPS_PART = 0.25


def _draw_pilots(rng):
    """Draw a site whose pilots write no file and have some traps, and whose jobs come in bursts."""
    life = _between(rng, 600, 7200)
    hours = round(max(3, 4 * life / 3600), 2)
    count, processors = rng.randint(1, 3), 8 * rng.randint(1, 4)
    factories = {"host": {"count": count, "processors": processors, "benchmark": {"HS06": 20}}}
    if rng.random() < 0.5:
        other = rng.choice(({"benchmark": {"HS06": 10}}, {"measures_cpu": False, "extra_boot_seconds": 120}))
        factories["other"] = factories["host"] | {"count": 1} | other
    targets, payloads = {}, {}
    for name in ("target1", "target2")[: rng.randint(1, 2)]:
        targets[name] = {"target_share": rng.randint(1, 10)}
        at = sorted(round(rng.uniform(0, 0.7 * hours), 2) for _ in range(rng.randint(2, 4)))
        jobs = [[hour, _between(rng, 2, 2 * count * processors)] for hour in at]
        payloads[name] = {"work_seconds": life, "jobs": jobs} | _draw_pilot(rng)
    return {"hours": hours, "factories": factories, "targets": targets, "payloads": payloads}


def _draw_pilot(rng):
    """Return how a pilot behaves."""
    pilot = {
        "boot_seconds": _between(rng, 10, 90),
        "empty_seconds": _between(rng, 60, 300),
        "stays": rng.random() < 0.5,
    }
    traps = (
        {"benchmark_seconds": _between(rng, 20, 120)},
        {"cold_cache_seconds": _between(rng, 60, 300)},
        {"guest_boot_seconds": _between(rng, 60, 240)},
        {"copying_part": rng.choice((0.3, 1))},
        {"empty_seconds": _between(rng, 600, 2400), "ask_again_seconds": 60},
        {"spinning_part": 0.02},
    )
    for trap in traps:
        if rng.random() < TRAPS_PART:
            pilot |= trap
    return pilot
