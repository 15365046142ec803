"""From submitting a job to its first instruction: three idle factories, beside Nomad and Slurm.

All get the same script, which notes the time. They get it by turns, so the load of the host hits all alike.
Everything runs in a network name space with nothing but loopback, because Nomad looks for a cloud's metadata
and Slurm for names in DNS. Needs root. With `ENGINES=install`, missing programs are installed.
"""

from __future__ import annotations

import math
import os
import random
import sys
import time
from collections.abc import Callable, Iterator, Mapping
from dataclasses import dataclass, field
from itertools import cycle
from pathlib import Path
from statistics import median

from tests.engines.loopback import only_loopback
from tests.engines.nomad import find_nomad
from tests.integration.examples.site import Site
from tools.bench.figure import Figure
from tools.bench.nomad import running_nomad
from tools.bench.programs import why_missing
from tools.bench.slurm import Cluster

FACTORIES = 3
PROCESSORS = 4
ROUNDS = 15
ABOVE_NOMAD_SECONDS_MAX = 0.3
WORK_SECONDS = 5.0
"""The default interval at which vacnet asks a queue."""
PEER_SECONDS = 1.0
"""The interval at which Slurm looks for jobs here."""
PAUSE_SECONDS = 0.2
"""Asking more often whether a system is idle would take the processors from it."""
WITH_WAKE, WITHOUT_WAKE, NOMAD, SLURM = "vacnet with wake", "vacnet without wake", "Nomad", "Slurm"

_TARGET = "jobs"
_SETTINGS = f"""
[targets.{_TARGET}]
target_share = 1
machine_model = "process"
user_data = "{{jobs}}/worker"
work_command = "/bin/sh -c 'ls {{jobs}}/new | wc -l'"
mounts = ["{{jobs}}"]
"""
_WORKER = """\
if mv {jobs}/new/job {jobs}/taken && {jobs}/taken; then end="200 done"; else end="300 no job"; fi
echo "$end" >"$JOBOUTPUTS/shutdown_message"
"""
_JOB = "date +%s.%N >{jobs}/started\n"


@dataclass(frozen=True)
class _System:
    submit: Callable[[], None]
    is_idle: Callable[[], bool]
    interval_seconds: float
    """A job comes at a random time within this, so that it is out of step with the system's timers."""
    seconds: list[float] = field(default_factory=list)


def measure(_seconds: float) -> Iterator[Figure]:
    """Give each system one job at a time; the medians count."""
    if os.geteuid() != 0:
        yield Figure("submitted to started", math.nan, "s", None, "not measured: it needs root")
        return
    problems = {NOMAD: why_missing("nomad"), SLURM: why_missing("slurm")}
    with only_loopback(), Site() as site:
        jobs = _make_jobs(site.directory / "jobs")
        systems = _vacnet(site, jobs)
        for name, start in ((NOMAD, _nomad), (SLURM, _slurm)):
            if problems[name]:
                sys.stderr.write(f"the comparison with {name} is left out: {problems[name]}\n")
            else:
                systems[name] = start(site, jobs)
        for _ in range(ROUNDS):
            for name in random.sample(list(systems), len(systems)):
                _run_job(site, name, systems[name], jobs / "started")
    yield from _figures({name: system.seconds for name, system in systems.items()}, problems)


def _make_jobs(jobs: Path) -> Path:
    for directory in (jobs, jobs / "new"):
        directory.mkdir()
        directory.chmod(0o777)  # machines run as another user
    for name, text in (("worker", _WORKER), ("job", _JOB)):
        (jobs / name).write_text(f"#!/bin/sh\n{text.format(jobs=jobs)}", encoding="utf-8")
        (jobs / name).chmod(0o755)
    return jobs


def _vacnet(site: Site, jobs: Path) -> dict[str, _System]:
    site.start(_SETTINGS.format(jobs=jobs), FACTORIES, PROCESSORS)
    clients = [factory.client() for factory in site.factories]
    hooks = cycle(clients)

    def submit() -> None:
        (jobs / "taken").unlink(missing_ok=True)  # mv refuses to replace a link to the same file
        (jobs / "new" / "job").hardlink_to(jobs / "job")

    def submit_and_wake() -> None:
        submit()
        next(hooks).wake(_TARGET)

    def is_idle() -> bool:
        is_empty = all(target.state == "empty" for client in clients for target in client.space().targets)
        return is_empty and all(machine.outcome for machine in site.machines())

    site.wait(is_idle, "all factories know that the queue is empty")
    return {
        WITH_WAKE: _System(submit_and_wake, is_idle, WORK_SECONDS),
        WITHOUT_WAKE: _System(submit, is_idle, WORK_SECONDS),
    }


def _nomad(site: Site, jobs: Path) -> _System:
    nomad = site.cleanup.enter_context(running_nomad(str(find_nomad()), site.directory / "nomad"))
    return _System(lambda: nomad.submit(jobs / "job"), nomad.is_idle, PEER_SECONDS)


def _slurm(site: Site, jobs: Path) -> _System:
    slurm = site.cleanup.enter_context(Cluster(site.directory / "slurm", PROCESSORS))
    return _System(lambda: slurm.submit(jobs / "job", 1), slurm.is_idle, PEER_SECONDS)


def _run_job(site: Site, name: str, system: _System, started: Path) -> None:
    """Time one job, and wait until its system is at rest again, so that it does not slow down the next."""

    def is_idle() -> bool:
        time.sleep(PAUSE_SECONDS)
        return system.is_idle()

    time.sleep(random.uniform(0, system.interval_seconds))
    submitted = time.time()
    system.submit()
    site.wait(started.exists, f"a job of {name} starts")
    site.wait(is_idle, f"{name} is idle")
    system.seconds.append(float(started.read_text(encoding="utf-8")) - submitted)
    started.unlink()


def _figures(seconds: Mapping[str, list[float]], problems: Mapping[str, str]) -> Iterator[Figure]:
    for name in (WITH_WAKE, WITHOUT_WAKE, NOMAD, SLURM):
        if taken := seconds.get(name):
            value, how = median(taken), f"median of {len(taken)}: {min(taken):.3f} to {max(taken):.3f}"
        else:
            value, how = math.nan, f"not measured: {problems[name]}"
        yield Figure(f"{name}: submitted to started", value, "s", None, how)
    if NOMAD in seconds:
        above = median(seconds[WITH_WAKE]) - median(seconds[NOMAD])
        yield Figure(f"{WITH_WAKE} minus {NOMAD}", above, "s", ABOVE_NOMAD_SECONDS_MAX, "of the medians")
