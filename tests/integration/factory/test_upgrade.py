"""One space of every release and today's code works on a queue, while its factories are upgraded in turn."""

import re
import time
from collections import Counter
from pathlib import Path
from typing import NamedTuple

import pytest

from tests.releases import RELEASES, Release, start_from
from tools.space import settings
from tools.space.space import Member, Space
from tools.waiting import until
from vacnet import __version__
from vacnet.agent.members import RULE_VERSION
from vacnet.drivers.process.processes import find_process
from vacnet.outcomes import Kind

pytestmark = [pytest.mark.slow, pytest.mark.timeout(900)]

PATIENCE_SECONDS = 120
TODAY = Release("HEAD", __version__, RULE_VERSION)
FIRST_RULES_WITH_QUEUES = 3
PROCESSORS = 2
BACKLOG = 3
"""Jobs that wait while the space is full."""
DELAY_SECONDS = 10
ALL_ENDED = 1000
"""More machines than one factory ends in this test."""
ERROR = re.compile(r"Traceback|internal error|\[(error|critical) *\]")

WORKER = """\
#!/bin/sh
for job in $(ls {queue}/waiting); do
    mv {queue}/waiting/$job {queue}/taken/ 2>/dev/null || continue
    : >"$JOBOUTPUTS/job_started"
    echo "$job ##user_data_uuid## $$" >>{queue}/started
    until [ -e {queue}/may-finish/$job ]; do sleep 0.2; done
    echo $job >>{queue}/done
    echo "200 $job" >"$JOBOUTPUTS/shutdown_message"
    exit
done
echo "300 no work" >"$JOBOUTPUTS/shutdown_message"
"""
COUNT = "#!/bin/sh\nls {queue}/waiting | wc -l\n"
TARGET = """
[runtimes.process]
sandbox = "none"  # workers share the folder of the queue

[targets.jobs]
target_share = 1
machine_model = "process"
user_data = "{queue}/worker"
proof = "job_started"
fizzle_seconds = 600
backoff_seconds = 2
backoff_max_seconds = 4
memory_per_processor = "64 MiB"
"""
ASKING = '[targets.jobs]\nwork_command = "{queue}/count"\nwork_seconds = 2\n'


class Job(NamedTuple):
    """A job that a worker has started."""

    name: str
    machine: str
    pid: int

    def is_running(self) -> bool:
        process = find_process(self.pid)
        return process is not None and process.alive


class Queue:
    """A folder of jobs, each of which runs until the test lets it finish."""

    def __init__(self, path: Path) -> None:
        self.path = path
        self.submitted: list[str] = []
        for folder in ("waiting", "taken", "may-finish"):
            (path / folder).mkdir()
            (path / folder).chmod(0o777)  # workers may run as another user
        files = (
            ("worker", WORKER, 0o755),
            ("count", COUNT, 0o755),
            ("started", "", 0o666),
            ("done", "", 0o666),
        )
        for name, text, mode in files:
            (path / name).write_text(text.format(queue=path))
            (path / name).chmod(mode)

    def submit(self, count: int) -> None:
        for _ in range(count):
            self.submitted.append(f"job-{len(self.submitted):03}")
            (self.path / "waiting" / self.submitted[-1]).touch()

    def let_finish(self, *names: str) -> None:
        for name in names:
            (self.path / "may-finish" / name).touch()

    def started(self) -> list[Job]:
        lines = map(str.split, (self.path / "started").read_text().splitlines())
        return [Job(name, machine, int(pid)) for name, machine, pid in lines]

    def done(self) -> list[str]:
        return sorted((self.path / "done").read_text().split())

    def jobs_on(self, member: Member) -> list[Job]:
        """Return the jobs of the machines that a factory lists as running."""
        running = {one.uuid for one in member.client().machines().machines if one.state == "running"}
        return [job for job in self.started() if job.machine in running]


@pytest.fixture
def queue(directory):
    return Queue(directory)


@pytest.fixture
def space(directory, queue):
    target = TARGET.format(queue=queue.path)
    with Space.make(directory / "s", len(RELEASES) + 1, processors=PROCESSORS, fragment=target) as made:
        yield made
        for member in made.members:
            print(f"The log of {member.name}:\n{member.log.read_text() if member.pid else ''}")


def test_all_releases_share_a_queue_and_are_upgraded_while_their_machines_run(space, queue, tmp_path):
    releases = [*RELEASES, TODAY]
    for member, release in zip(space.members, releases, strict=True):
        if release.rule_version >= FIRST_RULES_WITH_QUEUES:
            add_work_command(member, queue)
        if release is not TODAY:
            start_from(release.commit, member, tmp_path)
    space.start()
    wait_for_versions(space, releases)
    fill(space, queue)
    finish_all(space, queue)

    upgraded_at = {}
    for index, member in enumerate(space.members[:-1]):
        fill(space, queue)
        upgraded_at[member.name] = upgrade(space, member, queue)
        releases[index] = TODAY
        wait_for_versions(space, releases)
        finish_all(space, queue)

    wait_for_count(space, 0)
    fill(space, queue)
    wait_for_count(space, BACKLOG)
    finish_all(space, queue)
    wait_for_count(space, 0)

    assert queue.done() == queue.submitted
    check_records(space, queue, upgraded_at)
    space.stop()
    for member in space.members:
        assert member.exit_code == 0
        assert list(filter(ERROR.search, member.log.read_text().splitlines())) == []


def test_a_reserve_takes_only_the_jobs_that_hosts_of_an_old_release_have_no_room_for(
    directory, queue, tmp_path
):
    target = TARGET.format(queue=queue.path)
    with Space.make(directory / "s", 2, processors=PROCESSORS, fragment=target) as space:
        home, reserve = space.members
        for member in space.members:
            add_work_command(member, queue)
        settings.add(reserve, "reserve.local", f"[factory]\noverflow_after_seconds = {DELAY_SECONDS}")
        start_from(RELEASES[3].commit, home, tmp_path)
        space.start()
        wait_for_versions(space, [RELEASES[3], TODAY])
        wait_for_count(space, 0)

        submitted_at = time.time()
        queue.submit(PROCESSORS + 1)
        until(lambda: len(queue.started()) == len(queue.submitted), PATIENCE_SECONDS, "all jobs run")
        assert len(queue.jobs_on(home)) == PROCESSORS
        finish_all(space, queue)
        (rented,) = reserve.client().machines(ALL_ENDED).machines
        assert rented.created >= submitted_at + DELAY_SECONDS


def add_work_command(member, queue):
    settings.add(member, "queue", ASKING.format(queue=queue.path))


def wait_for_all(space, read, expected, what):
    """Wait until `read` gives the expected value for every factory; a failure shows what it gave."""
    found = {}

    def all_agree():
        found.update({member.name: read(member) for member in space.members})
        return all(value == expected for value in found.values())

    try:
        until(all_agree, PATIENCE_SECONDS, f"{what} is {expected} on all factories")
    except TimeoutError as error:
        pytest.fail(f"{error}: {found}")


def wait_for_versions(space, releases):
    def live_versions(member):
        return {one.name: one.version for one in member.client().space().factories if one.is_live}

    versions = {member.name: one.version for member, one in zip(space.members, releases, strict=True)}
    wait_for_all(space, live_versions, versions, "the list of live factories")
    lowest = min(one.rule_version for one in releases)
    wait_for_all(space, lambda member: member.client().space().rule_version, lowest, "the rule version")
    assert space.members[-1].client().why("jobs").why.queue.is_used == (lowest >= FIRST_RULES_WITH_QUEUES)


def wait_for_count(space, count):
    wait_for_all(space, lambda member: member.client().space().targets[0].waiting, count, "the queue's count")


def fill(space, queue):
    """Give every processor a job, so that every release has to take some."""
    queue.submit(PROCESSORS * len(space.members) + BACKLOG)
    wait_for_all(space, lambda member: len(queue.jobs_on(member)), PROCESSORS, "the number of running jobs")


def upgrade(space, member, queue):
    """Restart a factory with today's code, and return when. One job ends while it is down; one runs on."""
    ending, surviving = queue.jobs_on(member)
    member.stop()
    assert member.exit_code == 0
    queue.let_finish(ending.name)
    until(lambda: not ending.is_running(), PATIENCE_SECONDS, f"{ending.name} ends")
    add_work_command(member, queue)
    restarted_at = time.time()
    space.start()

    def is_full_again():
        return len(set(queue.jobs_on(member)) - {ending}) == PROCESSORS

    until(is_full_again, PATIENCE_SECONDS, f"{member.name} has taken a waiting job")
    assert surviving in queue.jobs_on(member)
    assert surviving.is_running()
    return restarted_at


def finish_all(space, queue):
    queue.let_finish(*queue.submitted)
    until(lambda: set(queue.done()) == set(queue.submitted), PATIENCE_SECONDS, "all jobs are done")
    wait_for_all(space, queue.jobs_on, [], "the list of running jobs")


def check_records(space, queue, upgraded_at):
    """Check that each job's machine is recorded once with its message, and that all others found no work."""
    wait_for_all(space, lambda member: len(member.client().machines().machines), 0, "the number of machines")
    machines = [one for member in space.members for one in member.client().machines(ALL_ENDED).machines]
    worked = [one for one in machines if one.message != "300 no work" and not met_old_race(one, upgraded_at)]
    expected = Counter((job.machine, f"200 {job.name}") for job in queue.started())
    assert Counter((one.uuid, one.message) for one in worked) == expected
    assert {one.outcome for one in worked} == {Kind.OK}


def met_old_race(machine, upgraded_at):
    """Return whether an old release failed to make a machine's cgroup, because another one just ended."""
    return machine.created < upgraded_at.get(machine.factory, 0) and "File exists" in machine.message
