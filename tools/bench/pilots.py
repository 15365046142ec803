"""How soon a site notices that the real PanDA pilot has work, if nothing writes `job_started`.

Needs root. The site has a network namespace of its own.
"""

from __future__ import annotations

import math
import shutil
import statistics
import sys
import time
from collections.abc import Iterator

from tests.integration.pilots.grid_site import PANDA_JOB_RUNS, GridSite, output_of
from tools.bench.figure import Figure
from tools.bench.programs import why_missing
from tools.bench.table import BENCHES
from tools.space.space import CHECKOUT

FACTORIES = 3
PROCESSORS = 4
EMPTY_PROBES = 2
JOBS = 6
GOAL_SECONDS = 360
AFTER_SECONDS = 120
"""How long a site is watched once all jobs run, because it may still start pilots in vain."""
RUN_SECONDS_MAX = 1800
POLL_SECONDS = 1.0
JOB = CHECKOUT / "tests/integration/pilots/steady_job"


def measure(_seconds: float) -> Iterator[Figure]:
    """Watch a site from its first probe until all its jobs run."""
    if problem := "; ".join(filter(None, map(why_missing, BENCHES["pilots"]))):
        sys.stderr.write(f"pilots is left out: {problem}\n")
        return
    with GridSite(FACTORIES, PROCESSORS) as site:
        trial = Trial(site)
        while not trial.is_over:
            trial.look()
            time.sleep(POLL_SECONDS)  # polls: the site does not announce that a job has started
        yield from trial.figures()


class Trial:
    """A site that gets its jobs after some probes have found none. Times are in Unix seconds."""

    def __init__(self, site: GridSite) -> None:
        """Start the factories."""
        self._site = site
        self._submitted_at = math.inf
        self._job_starts: dict[str, float] = {}
        self._ends_at = time.time() + RUN_SECONDS_MAX
        shutil.copy(JOB, site.directory / "pilots/job")
        for factory in site.factories:
            example = site.panda_example(factory.number)
            example.remove("proof", "backoff_seconds")
            example.edit_wrapper(': >"$JOBOUTPUTS/job_started"', ":")
        site.run()

    @property
    def is_over(self) -> bool:
        """Return whether there is nothing more to watch."""
        return time.time() >= self._ends_at

    def look(self) -> None:
        """Submit the jobs when it is time, and note those that have started."""
        now = time.time()
        if self._submitted_at > now and self._site.codes().count("300") >= EMPTY_PROBES:
            self._site.panda.submit(*["/opt/pilots/job"] * JOBS)
            self._submitted_at = now
        for machine in self._site.machines():
            if machine.uuid not in self._job_starts and PANDA_JOB_RUNS in output_of(machine):
                self._job_starts[machine.uuid] = now
                if len(self._job_starts) == JOBS:
                    self._ends_at = now + AFTER_SECONDS

    def figures(self) -> Iterator[Figure]:
        """Yield the results. If some jobs never ran, the time until the last is infinite."""
        if not self._job_starts or self._site.panda.reports:
            raise OSError(f"no job has run, or one has failed; codes: {self._site.codes()}")
        first, *others = sorted(self._job_starts.values())
        machines = [one for one in self._site.machines() if one.created >= self._submitted_at]
        working = [one for one in machines if one.uuid in self._job_starts]
        yield Figure("pilots: until the first job runs", first - self._submitted_at, "s")
        last = others[-1] - first if len(self._job_starts) == JOBS else math.inf
        how = "each: " + ", ".join(f"{start - first:.0f}" for start in others)
        yield Figure("pilots: from the first job to the sixth", last, "s", GOAL_SECONDS, how)
        how = f"from the submission until {AFTER_SECONDS} s after the sixth job's start"
        yield Figure("pilots: pilots that found no job", len(machines) - len(working), "", None, how)
        use = statistics.median(one.cpu_efficiency or 0.0 for one in working)
        yield Figure("pilots: CPU use of a pilot with its job", use, "cores", None, "median, over its life")
