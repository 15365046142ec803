"""One scenario on three real factories and in the simulator: both must come to the same figures.

1. A large job gets a machine, which boots slowly. A second job gets another, but the first machine is done
   in time to take it, so the other is useless.
2. Small jobs fill all processors, with workers that stay.
3. A third large job comes. The four workers of one host are asked to leave, and finish their jobs first.
4. When the large job is done, four new workers help with the small jobs that are left.

Events whose order decides a figure are several seconds apart, so that load does not swap them.
"""

from __future__ import annotations

import math
import time
from collections.abc import Callable
from pathlib import Path
from statistics import mean
from typing import NamedTuple

import pytest
from msgspec.structs import replace

from tools.space.space import Space
from tools.waiting import until
from vacnet.api.space import MachineState
from vacnet.config.toml import SourceFile
from vacnet.outcomes import EMPTIED
from vacnet.simulate.agents import run_agents
from vacnet.simulate.result import build_result
from vacnet.simulate.scenario import read_site
from vacnet.simulate.site import Arrival, Payload

pytestmark = pytest.mark.slow

FACTORIES, PROCESSORS, WORK_SECONDS = 3, 4, 2
TARGETS = "".join(
    f"""
[targets.{name}]
{options}
work_seconds = {WORK_SECONDS}
claim_wait_seconds = 2  # a host that is busy with other tests keeps its turn
proof = "job_started"
memory_per_processor = "64 MiB"
work_command = "/bin/sh -c 'ls DIRECTORY/{name}/waiting | wc -l'"
machine_model = "process"
user_data = "DIRECTORY/{name}/worker"
mounts = ["DIRECTORY/{name}"]
"""
    for name, options in (
        ("small", "target_share = 2\nyield_seconds = 14"),
        ("large", f"target_share = 1\nmin_processors = {PROCESSORS}"),
    )
)
BOOT_SECONDS = {"small": 1, "large": 10}
ARRIVALS = {
    "small": (Arrival(at=30, jobs=40, seconds=14),),
    "large": (Arrival(at=0, seconds=10), Arrival(at=14, seconds=1), Arrival(at=38, seconds=4)),
}

SETTLED_SECONDS = 20
"""Simulated factories get this long to meet before the first job. The real ones are waited for."""
PATIENCE_SECONDS = 120.0
WAIT_TOLERANCE_SECONDS = WORK_SECONDS + 2.0
"""A job comes anywhere between two questions to its queue, and real machines start late under load."""
USELESS_TOLERANCE = 1
"""Real factories may start so many more in vain: if one stalls for its whole turn, the next starts too."""

WORKER = """\
#!/bin/sh
end() {{ echo "$1" >"$JOBOUTPUTS/shutdown_message"; exit; }}
take() {{
    for job in {queue}/waiting/*; do
        name=${{job##*/}} seconds=${{job##*-}}
        [ -e "$job" ] || continue
        read -r last <"$MACHINEFEATURES/shutdowntime"
        [ $(($(date +%s) + seconds)) -lt "$last" ] || end "200 no time for another job"
        mv "$job" {queue}/taken/ 2>/dev/null && return
    done
    return 1
}}
sleep {boot_seconds}
while take; do
    : >{queue}/started/$name
    : >"$JOBOUTPUTS/job_started"
    sleep "$seconds"
done
[ -e "$JOBOUTPUTS/job_started" ] && end "290 no more jobs"
end "300 no job"
"""


class Figures(NamedTuple):
    """Of one target."""

    jobs_started: int
    machines_started: int
    machines_useless: int
    machines_asked_to_leave: int
    wait_mean_seconds: float


class Queue:
    """A directory with a file for each job, whose name ends with the job's length."""

    def __init__(self, directory: Path, name: str) -> None:
        self.name, self.path = name, directory / name
        self.submitted: dict[str, float] = {}
        for folder in ("waiting", "taken", "started"):
            (self.path / folder).mkdir(parents=True)
            (self.path / folder).chmod(0o777)  # workers are another user's
        (self.path / "worker").write_text(WORKER.format(queue=self.path, boot_seconds=BOOT_SECONDS[name]))

    def submit(self, arrival: Arrival) -> None:
        for _ in range(arrival.jobs):
            job = f"{len(self.submitted):03}-{arrival.seconds}"
            self.submitted[job] = time.time()
            (self.path / "waiting" / job).touch()

    def is_empty(self) -> bool:
        return not any((self.path / "waiting").iterdir())

    def figures(self, space: Space) -> Figures:
        machines = [one for one in machines_of(space) if one.target == self.name]
        events = (one for member in space.members for one in member.client().events(0, 1000).events)
        asked = [one.fields["target"] for one in events if one.name == "machine.asked-to-leave"]
        waits = [one.stat().st_mtime - self.submitted[one.name] for one in (self.path / "started").iterdir()]
        useless = sum(one.outcome == "nowork" for one in machines)
        return Figures(len(waits), len(machines), useless, asked.count(self.name), round(mean(waits), 1))


def simulated() -> dict[str, Figures]:
    hosts = f"hours = 0.1\n[factories.host]\ncount = {FACTORIES}\nprocessors = {PROCESSORS}\n"
    reading = read_site([SourceFile("site.toml", (hosts + TARGETS.replace("DIRECTORY", "/queues")).encode())])
    assert reading.site, reading.problems
    payloads = {
        name: Payload(
            traced=tuple(one._replace(at=SETTLED_SECONDS + one.at) for one in ARRIVALS[name]),
            boot_seconds=(boot, boot),
            empty_seconds=0,
            job_started_seconds=0,
            stays=True,
            drained_code=EMPTIED,
        )
        for name, boot in BOOT_SECONDS.items()
    }
    site, seed = replace(reading.site, payloads=payloads), 0
    result = build_result(site, run_agents(site, seed, lambda *_: None), "", seed, changes=(), assumed=())
    return {
        one.name: Figures(
            one.jobs_started or 0,
            one.machines_started,
            one.machines_useless,
            one.machines_asked_to_leave,
            round(one.wait_mean_seconds or math.inf, 1),
        )
        for one in result.targets
    }


def real(directory: Path) -> dict[str, Figures]:
    queues = {name: Queue(directory, name) for name in ARRIVALS}
    with Space.make(directory / "s", FACTORIES, processors=PROCESSORS) as space:
        space.start()
        space.settings("targets", TARGETS.replace("DIRECTORY", str(directory)))
        until(lambda: knows_empty_queues(space), PATIENCE_SECONDS, "all factories know the empty queues")
        began = time.monotonic()
        for arrival, name in sorted((one, name) for name, some in ARRIVALS.items() for one in some):
            time.sleep(max(0.0, began + arrival.at - time.monotonic()))  # the scenario's timetable
            queues[name].submit(arrival)
        until(lambda: all(map(Queue.is_empty, queues.values())), PATIENCE_SECONDS, "all jobs are taken")
        until(lambda: all(one.outcome for one in machines_of(space)), PATIENCE_SECONDS, "all machines end")
        return {name: queue.figures(space) for name, queue in queues.items()}


def knows_empty_queues(space: Space) -> bool:
    seen = [one.waiting for member in space.members for one in member.client().space().targets]
    return seen == [0] * FACTORIES * len(ARRIVALS)


def machines_of(space: Space) -> list[MachineState]:
    return [one for member in space.members for one in member.client().machines(ended=1000).machines]


def test_real_factories_and_the_simulator_come_to_the_same_figures(
    directory: Path, record_property: Callable[[str, object], None]
) -> None:
    expected = simulated()
    assert (expected["large"].machines_useless, expected["small"].machines_asked_to_leave) == (1, PROCESSORS)
    found = real(directory)
    told = f"real: {found}; simulated: {expected}"
    record_property("told", told)
    in_vain = {name: found[name].machines_useless - one.machines_useless for name, one in expected.items()}
    assert min(in_vain.values()) >= 0, told
    assert sum(in_vain.values()) <= USELESS_TOLERANCE, told
    for name, want in expected.items():
        got = found[name]
        assert got.jobs_started == want.jobs_started == sum(one.jobs for one in ARRIVALS[name]), told
        assert got.machines_started == want.machines_started + in_vain[name], told
        assert got.machines_asked_to_leave == want.machines_asked_to_leave, told
        assert abs(got.wait_mean_seconds - want.wait_mean_seconds) <= WAIT_TOLERANCE_SECONDS, told
