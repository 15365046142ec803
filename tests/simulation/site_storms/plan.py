"""Draws a site with its jobs and faults from a seed.

Each seed uses only some kinds of faults, because all at once hide what a few of them show.
"""

from __future__ import annotations

import math
from random import Random
from typing import Any

import msgspec
import tomlkit
from msgspec.structs import replace

from tests.simulation.site_storms.faults import (
    FOR_ANY_TARGET,
    REPOSITORY,
    STANDSTILLS,
    WHOLE_FLAWS,
    Fault,
    Flaw,
    Kind,
    Push,
    troubles,
)
from vacnet.agent.members import RULE_VERSION
from vacnet.config.sections import GIB
from vacnet.config.toml import SourceFile
from vacnet.decide.placement import GB
from vacnet.simulate.scenario import read_site
from vacnet.simulate.site import Payload
from vacnet.simulate.start_up import SPREAD

HOUR, DAY = 3600, 86400
DATAGRAM_HOSTS_MAX = 4
JOBS_MAX = 150
"""For each target."""
DEPLOYS_PART, RIVALS_PART, REPORTS_PART, FLAWS_PART = 0.5, 0.4, 0.5, 0.6
EXTRAS_PART = 0.2
"""So many storms have shared GPUs, so many epilogs, and so many hosts in reserve."""
STANDSTILLS_PART = 0.3
HELD_JOBS_PART = 0.2
DEAD_QUEUE_PART = 0.5
MISSED_PUSH_PART = 0.5
RABBITMQ = {"kind": "rabbitmq", "url": "amqp://broker", "name": "a", "management_url": "http://broker"}
PROGRAM_OPTIONS = ("work_command", "user_data", "container_command", "entrypoint")
PILOTS_PART = 0.3
TRAPS_PART = 0.3
PILOT = "pilot"
PROOF_OPTIONS = ("proof", "find_work_seconds", "heartbeat_file")
SPEED_MIN = 0.5
"""Of hosts with the least `weight`."""
STOP_ALL_WORK = {
    Kind.NOT_MADE, Kind.TARGET_REMOVED, Kind.HOLD, Kind.HOLD_HERE, Kind.DRAIN, Kind.UNHEALTHY,
    Kind.HOST_TROUBLE, Kind.KILL, Kind.POWER_CUT,
}  # fmt: skip
"""These are mostly short, or the other faults would find no machines."""


class Pace(msgspec.Struct, frozen=True, kw_only=True):
    """The ranges from which sizes and times in seconds are drawn."""

    hosts: tuple[int, int]
    storm: tuple[int, int]
    life: tuple[int, int]
    boot: tuple[int, int]
    work_seconds: tuple[int, int]
    backoff: tuple[int, int]


MINUTES = Pace(
    hosts=(1, 8), storm=(300, 1800), life=(2, 900), boot=(1, 90), work_seconds=(4, 60), backoff=(5, 60)
)
DAYS = Pace(
    hosts=(1, 4),
    storm=(4 * HOUR, 2 * DAY),
    life=(600, 3 * DAY),
    boot=(5, 300),
    work_seconds=(120, 600),
    backoff=(120, 600),
)


class PlannedTarget(msgspec.Struct, frozen=True):
    """A target and its work."""

    options: dict[str, Any]
    """As in a settings file."""
    payload: Payload
    arrivals: tuple[tuple[float, int], ...]
    """When how many jobs come during the storm."""
    hosts: tuple[int, ...]
    """Those whose settings have it."""
    spins: bool = False
    """Whether its machines keep a processor busy when they hang before a job."""


class Plan(msgspec.Struct, frozen=True, kw_only=True):
    """One storm."""

    seed: int
    seconds: float
    hosts: tuple[dict[str, Any], ...]
    """Fields of `AgentSettings`."""
    targets: dict[str, PlannedTarget]
    faults: tuple[Fault, ...]
    has_datagrams: bool
    """If not, factories read each other's rows directly, which makes days affordable."""
    has_rivals: bool = False
    """Whether all queues get a backlog at the end."""
    clouds: tuple[int, ...] = ()
    """The hosts that do not measure CPU time."""


def draw(seed, pace=None, *, may_have_pilot=True):
    """Return the plan of a seed."""
    rng = Random(f"site storm {seed}")
    pace = pace or rng.choice((MINUTES, MINUTES, DAYS))
    seconds = between(rng, *pace.storm)
    hosts = tuple(_host(rng) for _ in range(between(rng, *pace.hosts)))
    targets = {name: _target(rng, pace, hosts, seconds) for name in "abcd"[: between(rng, 1, 4)]}
    part = rng.choice((0.15, 0.3, 0.6))
    kinds = [kind for kind in FOR_ANY_TARGET if rng.random() < part for _ in range(between(rng, 1, 3))]
    faults = [_fault(rng, pace, kind, len(hosts), targets, seconds) for kind in kinds]
    # A generator of its own leaves the other storms as they are without these.
    extras = Random(f"site extras {seed}")
    if extras.random() < EXTRAS_PART:
        _share_gpus(extras, hosts, targets)
    if extras.random() < EXTRAS_PART:
        for target in extras.sample(list(targets.values()), extras.randint(1, len(targets))):
            target.options["epilog_command"] = f"/bin/sleep {extras.choice((0.1, 2, 30))}"
    if extras.random() < EXTRAS_PART:
        for host in extras.sample(hosts, extras.randrange(len(hosts))):
            host["overflow_after_seconds"] = extras.choice((1, 30, 30, 300))
    if pace is MINUTES and extras.random() < DEPLOYS_PART:
        for name in [name for name, target in targets.items() if "idle_seconds" in target.options]:
            faults += _deploy_under_load(extras, targets, name, seconds)
    if pace is MINUTES:
        for target in targets.values():
            target.options.update(_program(extras, target.options))
    rivals = _rivals(extras, hosts, seconds) if pace is MINUTES else {}
    _let_workers_report(extras, (targets | rivals).values() if pace is MINUTES else ())
    faults += _deploy_flaws(extras, targets, seconds) if pace is MINUTES else ()
    plan = Plan(
        seed=seed,
        seconds=seconds,
        hosts=hosts,
        targets=targets | rivals,
        has_rivals=bool(rivals),
        faults=tuple(sorted(faults, key=lambda fault: fault.at)),
        has_datagrams=pace is not DAYS and len(hosts) <= DATAGRAM_HOSTS_MAX and rng.random() < 1 / 3,
    )
    has_pilot = may_have_pilot and pace in (MINUTES, DAYS) and extras.random() < PILOTS_PART
    plan = _with_pilot(extras, pace, plan) if has_pilot else plan
    return _with_missed_push(extras, _with_harms_to_jobs(extras, plan)) if pace is MINUTES else plan


def definition(name, options):
    """Return a target as the reader of settings makes it, so that no storm has options that it refuses."""
    scenario = tomlkit.dumps({"factories": {"host": {"processors": 1}}, "targets": {name: options}})
    reading = read_site([SourceFile("storm.toml", scenario.encode())])
    assert not reading.problems, reading.problems
    target = reading.site.targets[0]
    return replace(target, revision=target.digest())  # so every edit outdates the machines


def between(rng, least, most):
    """Draw a whole number; each order of magnitude is as likely."""
    return round(math.exp(rng.uniform(math.log(least), math.log(most))))


def _some(rng, chance, values):
    return {key: value for key, value in values.items() if rng.random() < chance}


def _some_hosts(rng, count):
    return tuple(sorted(rng.sample(range(count), rng.choice((1, rng.randint(1, count), count)))))


def _host(rng):
    processors = between(rng, 2, 24)
    rare = {
        "disk_bytes": processors * 10 * GB,
        "gpus": rng.choice((1, 4)),
        "weight": rng.choice((SPEED_MIN, 3.0)),
        "processors_per_superslot": min(processors, 4),
        "starting_max": rng.choice((1, 4)),
        "overload_per_processor": 2.0,
        "memory_free_bytes_min": GIB,
        "disk_free_bytes_min": GB,
    }
    memory_bytes = processors * rng.choice((2, 2, 8)) * GIB
    return {"processors": processors, "memory_bytes": memory_bytes} | _some(rng, 0.25, rare)


def _share_gpus(rng, hosts, targets):
    for host in hosts:
        host |= {"gpus": rng.choice((0, 2, 2, 3)), "machines_per_gpu": rng.choice((1, 2, 4))}
    for target in targets.values():
        target.options["gpus"] = rng.choice((0, 1, 1, 2))


def _deploy_under_load(rng, targets, name, seconds):
    """Give a target a backlog, and return faults that deploy other sizes or limits to all of its hosts."""
    target, size = targets[name], targets[name].options["min_processors"]
    targets[name] = replace(target, arrivals=((0, JOBS_MAX), *target.arrivals))
    changes = (
        {"min_processors": 2 * size},
        {"memory_per_processor": "6 GiB"},
        {"jobs_per_processor": 4},
        {"max_machines_running": between(rng, 1, 8)},
        {"max_processors_running": 2 * size * between(rng, 1, 4)},
        {"max_machines_per_factory": 1},
    )
    at = rng.uniform(0.2, 0.5) * seconds
    edit = Fault(Kind.EDIT, at, seconds, target.hosts, name, target.options | rng.choice(changes))
    return [edit, replace(edit, kind=Kind.BROKEN_VERSION, detail=1)][: rng.choice((1, 1, 2))]


def _let_workers_report(rng, targets):
    for target in targets if rng.random() < REPORTS_PART else ():
        if "idle_seconds" in target.options and target.options.pop("work_command", None):
            target.options["queue"] = {"kind": "celery", "url": "redis://broker"}


def _deploy_flaws(rng, targets, seconds):
    """Yield versions that keep running but are bad, for targets whose workers report. They get jobs too."""
    for name, target in targets.items():
        if {"idle_seconds", "queue"} <= target.options.keys() and rng.random() < FLAWS_PART:
            targets[name] = replace(target, arrivals=((0, between(rng, 10, JOBS_MAX)), *target.arrivals))
            at = rng.uniform(0.2, 0.5) * seconds
            yield Fault(Kind.BROKEN_VERSION, at, seconds, target.hosts, name, rng.choice(WHOLE_FLAWS))
            if rng.random() < 0.5:
                target.options.update(worker_health_command="true", worker_health_seconds=between(rng, 5, 60))


def _rivals(rng, hosts, seconds):
    names = "xyz"[: rng.randint(2, 3)] if rng.random() < RIVALS_PART else ""
    return {name: _rival(rng, hosts, seconds) for name in names}


def _rival(rng, hosts, seconds):
    """Draw a target whose workers differ from others in memory, GPUs, size or kind."""
    boot, life = between(rng, 1, 40), between(rng, 2, 300)
    options = {"target_share": between(rng, 1, 10), "min_processors": rng.choice((1, 1, 2, 4))}
    options |= {
        "memory_per_processor": rng.choice(("512 MiB", "2 GiB", "8 GiB")),
        "fizzle_seconds": 3 * boot + 20,
    }
    options |= {"gpus": int(rng.random() < 0.4 and any(host.get("gpus") for host in hosts))}
    counted = {"work_command": "/bin/count", "work_seconds": between(rng, 10, 30)}
    minimum = {"idle_seconds": 120, "min_machines_running": between(rng, 1, 4)}
    long_running, one_job_each = counted | {"idle_seconds": 120}, counted | {"proof": "job_started"}
    options |= rng.choice(
        (long_running, long_running, long_running, one_job_each, counted | minimum, minimum)
    )
    payload = Payload(
        work_seconds=life,
        boot_seconds=(boot, boot),
        empty_seconds=1,
        job_started_seconds=1 if "proof" in options else None,
        counts_running=rng.random() < 0.5,
    )
    arrivals = sorted((rng.uniform(0, seconds), rng.choice((1, 1, 30))) for _ in range(between(rng, 1, 10)))
    offered = _some_hosts(rng, len(hosts)) if rng.random() < 0.2 else tuple(range(len(hosts)))
    return PlannedTarget(options, payload, tuple(arrivals), offered)


def _with_pilot(rng, pace, plan):
    """Return the plan with a further target, faults of that target, and perhaps hosts in a cloud."""
    pilot = _pilot(rng, pace, plan.hosts, plan.seconds)
    kinds = rng.sample(FOR_ANY_TARGET, rng.randint(0, 4)) + [Kind.HANGS_BEFORE_JOB] * pilot.spins
    faults = [_fault(rng, pace, kind, len(plan.hosts), {PILOT: pilot}, plan.seconds) for kind in kinds]
    return replace(
        plan,
        targets=plan.targets | {PILOT: pilot},
        faults=tuple(sorted((*plan.faults, *faults), key=lambda fault: fault.at)),
        clouds=_some_hosts(rng, len(plan.hosts)) if rng.random() < TRAPS_PART else (),
    )


def _with_harms_to_jobs(rng, plan):
    for add in (_with_standstills, _with_held_jobs, _with_partial_flaws, _with_dead_queue):
        plan = add(rng, plan)
    return plan


def _with_standstills(rng, plan):
    """Return the plan with workers that stop working while jobs wait. A frozen one may fail its check."""
    targets, faults = dict(plan.targets), list(plan.faults)
    for name, target in plan.targets.items():
        if {"idle_seconds", "queue"} <= target.options.keys():
            for kind in [kind for kind in STANDSTILLS if rng.random() < STANDSTILLS_PART]:
                fault = _fault(rng, MINUTES, kind, len(plan.hosts), {name: target}, plan.seconds)
                faults.append(replace(fault, detail=kind is Kind.FROZEN and rng.random() < 0.5))
                arrivals = (*targets[name].arrivals, (fault.at / 2, 20), (fault.at, 20))
                targets[name] = replace(target, arrivals=arrivals)
    if rng.random() < EXTRAS_PART:
        rng.choice(plan.hosts)["in_cloud"] = True
    return replace(plan, targets=targets, faults=tuple(sorted(faults, key=lambda fault: fault.at)))


def _with_held_jobs(rng, plan):
    """Return the plan with Celery on RabbitMQ, whose jobs run again if a busy worker is asked to leave."""
    targets = dict(plan.targets)
    for name, target in plan.targets.items():
        if {"idle_seconds", "work_command"} <= target.options.keys() and rng.random() < HELD_JOBS_PART:
            options = {key: value for key, value in target.options.items() if key not in PROGRAM_OPTIONS}
            options |= {"command": "celery worker", "queue": RABBITMQ}
            payload = replace(target.payload, counts_running=True)
            targets[name] = replace(target, options=options, payload=payload)
    return replace(plan, targets=targets)


def _with_partial_flaws(rng, plan):
    """Return the plan with half of the versions that fail jobs failing only some."""
    faults = (
        replace(one, detail=Flaw.FAILS_SOME_JOBS)
        if one.detail is Flaw.FAILS_JOBS and rng.random() < 0.5
        else one
        for one in plan.faults
    )
    return replace(plan, faults=tuple(faults))


def _with_dead_queue(rng, plan):
    """Return the plan with a target whose workers all stop working, while no other can be created."""
    names = sorted({one.target for one in plan.faults if one.kind in STANDSTILLS})
    if not names or rng.random() >= DEAD_QUEUE_PART:
        return plan
    name, at = rng.choice(names), rng.uniform(0.1, 0.4) * plan.seconds
    target = plan.targets[name]
    kinds = (Kind.NOT_MADE, rng.choice((Kind.FROZEN, Kind.QUIET)))
    faults = (*plan.faults, *(Fault(kind, at, plan.seconds, target.hosts, name) for kind in kinds))
    targets = plan.targets | {name: replace(target, arrivals=(*target.arrivals, (0, 20), (at, 20)))}
    return replace(plan, targets=targets, faults=tuple(sorted(faults, key=lambda fault: fault.at)))


def _with_missed_push(rng, plan):
    """Return the plan with hosts that are off during a push, and return to a backlog before they get it."""
    has_versions = any(one.kind in (Kind.EDIT, Kind.BROKEN_VERSION) for one in plan.faults)
    if has_versions or len(plan.hosts) < 2 or rng.random() >= MISSED_PUSH_PART:
        return plan
    absent = tuple(sorted(rng.sample(range(len(plan.hosts)), rng.randint(1, len(plan.hosts) // 2))))
    for number in absent:
        plan.hosts[number]["may_be_away"] = rng.random() < 0.5
    name = rng.choice(list(plan.targets))
    off_at, pushed_at, back_at = sorted(rng.uniform(0.1, 0.6) * plan.seconds for _ in range(3))
    caught_up_at = min(plan.seconds, back_at + between(rng, 10, 300))
    faults = (
        *plan.faults,
        Fault(Kind.POWER_CUT, off_at, back_at, absent, name),
        Fault(Kind.MISSED_PUSH, pushed_at, caught_up_at, absent, name, rng.choice(list(Push))),
    )
    target = replace(plan.targets[name], arrivals=(*plan.targets[name].arrivals, (back_at, 20)))
    return replace(
        plan, targets=plan.targets | {name: target}, faults=tuple(sorted(faults, key=lambda fault: fault.at))
    )


def _pilot(rng, pace, hosts, seconds):
    """Draw a target that has no count and writes no file, so that evidence decides. It has some traps."""
    plain = _target(rng, pace, hosts, seconds)
    boot, life = plain.payload.boot_seconds[0], plain.payload.work_seconds
    traps = {
        "guest_boot_seconds": between(rng, *pace.boot),
        "cold_cache_seconds": between(rng, *pace.boot),
        "benchmark_seconds": between(rng, *pace.boot),
        "copying_part": rng.choice((0.5, 1)),
    }
    payload = replace(plain.payload, job_started_seconds=None, jobs_per_processor=0)
    payload = replace(payload, **_some(rng, TRAPS_PART, traps))
    if rng.random() < TRAPS_PART:
        payload = replace(payload, empty_seconds=8 * (boot + 5), ask_again_seconds=boot + 5)
    options = _options_without_count(rng, pace, math.ceil(longest_boot(payload)), life)
    options = {key: value for key, value in options.items() if key not in PROOF_OPTIONS}
    return replace(plain, options=options, payload=payload, spins=rng.random() < TRAPS_PART)


def epilog_seconds(target):
    return float(target.epilog_command.removeprefix("/bin/sleep ") or 0)


def longest_boot(payload):
    """Return how many seconds it can take until a machine asks for a job."""
    busy = (payload.guest_boot_seconds + payload.benchmark_seconds) / SPEED_MIN
    return payload.boot_seconds[1] + (1 + SPREAD) * (busy + payload.cold_cache_seconds)


def _program(rng, options):
    """Draw what long-running workers run, which decides whether machines of an edit count as such."""
    # No number is drawn for this, so that each seed keeps its storm.
    entry = {"entrypoint": "env"} if options.get("idle_seconds", 0) % 2 else {}
    programs = [{}, {"command": "worker", **entry}, {"user_data": "https://example.org/worker"}]
    if options["machine_model"] == "docker":
        programs.append({"container_command": "/worker"})
    return rng.choice(programs) if "idle_seconds" in options else {}


def _target(rng, pace, hosts, seconds):
    boot, life = between(rng, *pace.boot), between(rng, *pace.life)
    options = _options(rng, pace, boot, life)
    payload = Payload(
        work_seconds=life,
        boot_seconds=(boot, boot * rng.choice((1, 1.5))),
        empty_seconds=between(rng, 1, boot + 10),
        job_started_seconds=1 if "proof" in options or rng.random() < 0.2 else None,
        jobs_per_processor=options.get("jobs_per_processor", 0),
        stays=rng.random() < 0.3,
        drained_code=rng.choice((200, 290, 390)),
        counts_running=rng.random() < 0.5,
    )
    places = sum(host["processors"] for host in hosts) / options["min_processors"]
    jobs = min(JOBS_MAX, rng.uniform(0.2, 1.5) * places * (1 + seconds / (boot + life)))
    each = rng.choice((1, 1, 5, 30))
    arrivals = sorted((rng.uniform(0, seconds), each) for _ in range(math.ceil(jobs / each)))
    offered = _some_hosts(rng, len(hosts)) if rng.random() < 0.3 else tuple(range(len(hosts)))
    return PlannedTarget(options, payload, tuple(arrivals), offered)


def _options(rng, pace, boot, life):
    """Draw options that suit a worker with these times."""
    options = _options_without_count(rng, pace, boot, life)
    return _with_count(rng, pace, options) if rng.random() < 0.8 else options


def _options_without_count(rng, pace, boot, life):
    size, backoff, patience = rng.choice((1, 1, 1, 2, 4, 8)), between(rng, *pace.backoff), 3 * boot + 20
    wallclock = max(HOUR, 2 * life) * rng.choice((1, 8))
    options = {
        "target_share": rng.randint(1, 10),
        "min_processors": size,
        "backoff_seconds": backoff,
        "max_wallclock_seconds": wallclock,
        "fizzle_seconds": rng.choice((patience, max(patience, 600))),
    }
    rare = {
        "share_half_life_days": rng.choice((0.01, 7)) if pace is not DAYS else 7,
        "group": "experiment",
        "max_processors": 2 * size,
        "memory_per_processor": rng.choice(("1 GiB", "4 GiB", "8 GiB")),
        "disk_gb_per_processor": rng.choice((5, 20)),
        "grace_seconds": rng.choice((0, 300)),
        "min_wallclock_seconds": wallclock // 2,
        "backoff_max_seconds": 2 * backoff,
        "proof_seconds": 2 * options["fizzle_seconds"],
        "gain": rng.choice((2, 16)),
        "claim_wait_seconds": rng.choice((0.5, 3)),
        "yield_seconds": min(DAY, 2 * life),
        "max_machines_running": between(rng, 1, 20),
        "max_processors_running": 2 * size * between(rng, 1, 10),
        "max_machines_per_factory": between(rng, 1, 8),
        "cvmfs_repositories": [REPOSITORY],
    }
    options |= _some(rng, 0.15, rare) | _some(rng, 0.05, {"gpus": 1})
    options |= rng.choice(
        ({"machine_model": "process"}, {"machine_model": "docker", "root_image": "docker://a:b"})
    )
    if rng.random() < 0.5:
        options |= {"proof": "job_started"} | _some(rng, 0.25, {"find_work_seconds": patience})
    elif rng.random() < 0.15:
        options |= {"proof": "heartbeat", "heartbeat_file": "heartbeat"}
    return options


def _with_count(rng, pace, options):
    queue = {"kind": rng.choice(("celery", "rq")), "url": "redis://broker"}
    options |= _some(rng, 0.25, {"queue": queue}) or {"work_command": "/bin/count"}
    options |= {"work_seconds": between(rng, *pace.work_seconds)}
    options |= _some(rng, 0.2, {"jobs_per_processor": rng.choice((0.5, 1, 2))})
    if "find_work_seconds" not in options:
        options |= _some(rng, 0.4, {"idle_seconds": between(rng, 5, 300)})
    if "idle_seconds" in options and rng.random() < 0.5:
        del options["max_wallclock_seconds"]
    if options.get("proof") == "job_started" or "idle_seconds" in options:
        options |= _some(rng, 0.3, {"spare_machines": rng.randint(1, 4)})
    return options


def _fault(rng, pace, kind, hosts, targets, seconds):
    at, name = rng.uniform(1, seconds), rng.choice(list(targets))
    is_long = rng.random() < (0.1 if kind in STOP_ALL_WORK else 0.6)
    length = rng.uniform(1, seconds) if is_long else between(rng, 1, seconds / 3)
    detail = _detail(rng, pace, kind, targets[name])
    return Fault(kind, at, min(seconds, at + length), _some_hosts(rng, hosts), name, detail)


def _detail(rng, pace, kind, target):
    if kind is Kind.EDIT:
        resized = target.options | {"memory_per_processor": rng.choice(("512 MiB", "8 GiB"))}
        boot, life = target.payload.boot_seconds[0], target.payload.work_seconds
        return rng.choice((resized, _options(rng, pace, boot, life)))
    if kind is Kind.HOST_RESIZED:
        return _host(rng)
    choices = {
        Kind.STUCK_JOBS: (1, 30),
        Kind.FAILS_BEFORE_JOB: ("", "100", "300", "500", "600", "700", "no code"),
        Kind.FAILS_AFTER_JOB: ("", "300", "500", "600", "700"),
        Kind.HANGS_BEFORE_JOB: ("", "300", "300", "700"),
        Kind.HANGS_AFTER_JOB: ("200", "300", "700"),
        Kind.OLDEST_JOB_FAILS: ("500", "600", "700"),
        Kind.BROKEN_VERSION: (1, 20, 200),
        Kind.HOST_TROUBLE: tuple(troubles("", 0)),
        Kind.OLD_RULES: range(1, RULE_VERSION),
    }
    return rng.choice(choices.get(kind, (None,)))
