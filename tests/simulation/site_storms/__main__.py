"""Runs storms over drawn sites, and prints each failure with the command that repeats it."""

from __future__ import annotations

import argparse
import os
import sys
import time
from concurrent.futures import ProcessPoolExecutor
from random import SystemRandom

from msgspec.structs import replace

from tests.simulation.site_storms.plan import draw
from tests.simulation.site_storms.run import COMMAND, failure_of, narrowed, run_seeds
from vacnet.agent import events


def _print_event(now, where, what):
    if isinstance(what, events.Decided):
        what = ", ".join(f"{reason.target} {reason.rule}" for reason in what.decision.reasons)
    elif isinstance(what, events.StartMachine):
        what = f"starts {what.target.name} {what.uuid[:4]}, size {what.processors}, {what.ticket}"
    elif isinstance(what, events.MachineEnded):
        what = f"{what.uuid[:4]} ends after {what.lived_seconds:.0f} s: {what.outcome.message}"
    elif isinstance(what, events.AskQueue | events.PersistUse | events.PersistMembers):
        return
    print(f"{now:9.1f} {where.partition('.')[0]:9} {what}")


def _repeat(options):
    plan = narrowed(draw(options.seed)) if options.narrow else draw(options.seed)
    failure = failure_of(plan, _print_event if options.trace else None)
    targets = (f"{name}: {replace(one, arrivals=())}" for name, one in plan.targets.items())
    print(*plan.hosts, *targets, *plan.faults, failure or "no failure", sep="\n")
    return int(bool(failure))


def _explore(options):
    deadline, jobs = time.monotonic() + options.seconds, options.jobs
    print(f"storms for {options.seconds:g} s, from seed {options.first}", flush=True)
    with ProcessPoolExecutor(jobs) as pool:
        parts = [pool.submit(run_seeds, options.first + job, jobs, deadline) for job in range(jobs)]
        passed = [result for part in parts for result in part.result()]
    print(f"storms: {passed.count(True)} passed, {passed.count(False)} failed")
    return int(not all(passed))


def main(words):
    """Carry out one command line."""
    parser = argparse.ArgumentParser(prog=COMMAND, description=__doc__)
    parser.add_argument("seed", type=int, nargs="?", help="repeat this storm, and print its plan")
    parser.add_argument(
        "--narrow", action="store_true", help="leave out the faults that its failure does not need"
    )
    parser.add_argument("--trace", action="store_true", help="print all that happens in it")
    parser.add_argument("--seconds", type=float, default=600, help="without a seed: begin storms for so long")
    parser.add_argument("--first", type=int, default=SystemRandom().randrange(10**9), help="their first seed")
    parser.add_argument("--jobs", type=int, default=os.cpu_count(), help="how many run at once")
    options = parser.parse_args(words)
    return _explore(options) if options.seed is None else _repeat(options)


if __name__ == "__main__":
    sys.exit(main(sys.argv[1:]))
