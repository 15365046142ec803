"""Real factories and process machines with a queue that says what waits, and with `vacnet target wake`."""

from __future__ import annotations

import json
import sqlite3
import tarfile
import time
import urllib.request
from collections import Counter
from collections.abc import Callable, Iterator
from contextlib import closing
from pathlib import Path

import pytest

from tests.integration.factory.test_drain import vacnet
from tools.space.space import Member, Space
from tools.waiting import until
from vacnet.api.space import TargetState

pytestmark = pytest.mark.slow

PATIENCE_SECONDS = 120.0
PASSWORD = "hunter2-of-the-queue"  # noqa: S105 (made up)
Told = Callable[[str, object], None]

ONE_JOB = """\
for job in {queue}/waiting/*; do
    if mv "$job" {queue}/taken/ 2>/dev/null; then
        : >"$JOBOUTPUTS/job_started"
        while [ ! -e {queue}/finish ]; do sleep 0.5; done
        echo "290 done" >"$JOBOUTPUTS/shutdown_message"
        exit 0
    fi
done
echo "300 no work" >"$JOBOUTPUTS/shutdown_message"
"""
STAYS = """\
: >"$JOBOUTPUTS/job_started"
while [ "$(cat "$JOBFEATURES/shutdowntime_job")" -gt $(($(date +%s) + 2)) ]; do sleep 1; done
echo "200 time is up" >"$JOBOUTPUTS/shutdown_message"
"""
COUNT = """\
echo $PPID >>{queue}/asked
if [ -e {queue}/fails-for-$PPID ]; then echo "password $1 refused" >&2; exit 1; fi
if [ -e {queue}/hangs-for-$PPID ]; then sleep 600; fi
ls {queue}/waiting | wc -l
"""
NO_SANDBOX = '[runtimes.process]\nsandbox = "none"  # payloads share the directory of the queue\n'
TARGET = """
[targets.{name}]
target_share = {share}
machine_model = "process"
user_data = "{payload}"
proof = "job_started"
fizzle_seconds = 600
backoff_seconds = 3000
memory_per_processor = "16 MiB"
"""


class Queue:
    """A directory of jobs, and the settings of a target that works on it."""

    def __init__(self, directory: Path, name: str, payload: str = ONE_JOB, share: int = 1) -> None:
        self.path = directory / name
        for made in (self.path / "waiting", self.path / "taken"):
            made.mkdir(parents=True)
            made.chmod(0o777)  # payloads are another user's
        for file, script in (("payload", payload), ("count", COUNT)):
            (self.path / file).write_text("#!/bin/sh\n" + script.format(queue=self.path))
            (self.path / file).chmod(0o755)
        (self.path / "asked").touch()
        self.probed = TARGET.format(name=name, share=share, payload=self.path / "payload")
        self.asked = f'{self.probed}work_command = "{self.path}/count {PASSWORD}"\nwork_seconds = 2\n'

    def submit(self, jobs: int) -> None:
        for _ in range(jobs):
            (self.path / "waiting" / str(time.monotonic_ns())).touch()

    def wait_until_taken(self) -> float:
        return until(
            lambda: not any((self.path / "waiting").iterdir()), PATIENCE_SECONDS, "all jobs are taken"
        )

    def next_askers(self, count: int) -> list[int]:
        """Wait for some more questions, and return the process of the factory that asked each."""
        read = (self.path / "asked").read_text
        before = len(read().split())
        until(lambda: len(read().split()) >= before + count, PATIENCE_SECONDS, "the queue is asked")
        return [int(pid) for pid in read().split()[before:]]


@pytest.fixture
def queue(directory: Path) -> Queue:
    return Queue(directory, "jobs")


@pytest.fixture
def space(directory: Path) -> Iterator[Space]:
    with Space.make(directory / "s", 3, fragment=NO_SANDBOX) as made:
        made.start()
        yield made


def offer(space: Space, targets: str, state: str) -> None:
    space.settings("targets", targets)
    wait_for_state(space, state)


def wait_for_state(space: Space, state: str) -> None:
    def is_reached() -> bool:
        return all(state in {one.state for one in targets_of(member)} for member in space.members)

    until(is_reached, PATIENCE_SECONDS, f"all factories see the state {state}")


def targets_of(member: Member) -> tuple[TargetState, ...]:
    return member.client().space().targets


def rows(member: Member, table: str) -> int:
    with closing(sqlite3.connect(member.state / "vacnet.db", timeout=60)) as connection:
        return int(connection.execute(f"SELECT count(*) FROM {table}").fetchone()[0])  # noqa: S608


def machines_made(space: Space) -> int:
    return sum(rows(member, "machines") for member in space.members)


def events(member: Member, name: str) -> int:
    return sum(event.name == name for event in member.client().events(0, 1000).events)


def failures(member: Member) -> list[str]:
    return [
        one.problem.code
        for one in member.client().health().conditions
        if one.name == "queues" and one.problem
    ]


def metric(member: Member, name: str) -> float:
    with urllib.request.urlopen(f"http://127.0.0.1:{member.port}/metrics", timeout=60) as answer:
        lines = answer.read().decode().splitlines()
    return next(float(line.split()[-1]) for line in lines if line.startswith(name + "{"))


def only_asker(space: Space, queue: Queue) -> Member:
    until(lambda: len(set(queue.next_askers(4))) == 1, PATIENCE_SECONDS, "only one factory asks")
    (pid,) = set(queue.next_askers(3))
    return next(member for member in space.members if member.pid == pid)


def test_an_empty_queue_costs_no_machine_and_each_job_gets_one(
    space: Space, queue: Queue, record_property: Told
) -> None:
    offer(space, queue.asked, "empty")
    only_asker(space, queue)
    assert machines_made(space) == 0
    assert {metric(member, "vacnet_space_jobs_waiting") for member in space.members} == {0}
    queue.submit(5)
    seconds = queue.wait_until_taken()
    wait_for_state(space, "empty")
    (queue.path / "finish").touch()
    queue.next_askers(4)
    made = machines_made(space)
    record_property("told", f"5 jobs started within {seconds:.1f} s, on {made} machines")
    assert 5 <= made <= 10  # at most as many useless machines as the last answer said


@pytest.mark.parametrize(("fault", "code"), [("fails", "queue.command-failed"), ("hangs", "queue.timeout")])
def test_another_host_asks_while_the_command_is_broken_on_one(
    space: Space, queue: Queue, directory: Path, fault: str, code: str
) -> None:
    offer(space, queue.asked, "empty")
    broken = only_asker(space, queue)
    flag = queue.path / f"{fault}-for-{broken.pid}"
    flag.touch()
    until(lambda: failures(broken) == [code], PATIENCE_SECONDS, "the failure is told")
    assert only_asker(space, queue) is not broken
    assert machines_made(space) == 0
    assert metric(broken, "vacnet_work_command_failures_total") >= 1
    queue.submit(1)
    queue.wait_until_taken()
    archive = directory / "support.tar.gz"
    assert vacnet(broken, "support", str(archive), "--config", str(broken.config)).returncode == 0
    with tarfile.open(archive) as opened:
        files = [file.read() for one in opened if (file := opened.extractfile(one))]
    assert not any(PASSWORD.encode() in body for body in (*files, broken.log.read_bytes()))
    flag.unlink()
    assert broken.client().wake("jobs").result == "queue-asked"
    until(lambda: events(broken, "queues.good") == 1, PATIENCE_SECONDS, "it works again")
    assert (events(broken, "queues.bad"), failures(broken)) == (1, [])


def test_a_back_off_ends_across_the_space_by_an_order_and_by_an_edit(space: Space, queue: Queue) -> None:
    first, second, _ = space.members
    offer(space, queue.probed, "back-off")
    assert vacnet(second, "target", "hold", "jobs", "--reason", "others must start it").returncode == 0
    queue.submit(1)
    answer = json.loads(vacnet(second, "target", "wake", "jobs", "--json").stdout)
    assert (answer["result"], bool(answer["here"])) == ("back-off-ended", True)
    queue.wait_until_taken()
    assert events(second, "target.woken") == 1
    (queue.path / "finish").touch()
    wait_for_state(space, "back-off")
    queue.submit(1)
    space.settings("targets", queue.probed + "max_wallclock_seconds = 7200\n")
    queue.wait_until_taken()
    assert vacnet(first, "target", "wake", "nothing").returncode == 66


def test_a_hook_may_wake_a_target_for_every_job(space: Space, queue: Queue, record_property: Told) -> None:
    offer(space, queue.asked, "empty")
    member = only_asker(space, queue)
    asked, client = (queue.path / "asked").read_text, member.client()

    def written() -> tuple[int, ...]:
        return rows(member, "events"), rows(member, "decisions"), len(asked().split())

    before, began = written(), time.monotonic()
    assert {client.wake("jobs").result for _ in range(2000)} == {"queue-asked"}
    queue.next_askers(1)
    more, seconds = (
        [now - then for then, now in zip(before, written(), strict=True)],
        time.monotonic() - began,
    )
    record_property("told", f"2000 orders in {seconds:.1f} s: {more} more events, decisions and questions")
    assert max(more) <= 2 * seconds + 2
    assert machines_made(space) == 0


@pytest.mark.timeout(900)
def test_shares_are_reached_with_workers_that_never_leave_by_themselves(
    space: Space, directory: Path, record_property: Told
) -> None:
    queues = [Queue(directory, name, STAYS, share) for name, share in (("a", 1), ("b", 1), ("c", 2))]
    offer(space, "".join(f"{one.asked}yield_seconds = 10\n" for one in queues), "empty")

    def running() -> Counter[str]:
        machines = (one for member in space.members for one in member.client().machines().machines)
        return Counter(one.target for one in machines if one.state == "running")

    queues[0].submit(50)
    until(lambda: running() == {"a": 12}, PATIENCE_SECONDS, "one target has all processors")
    for one in queues[1:]:
        one.submit(50)
    seconds = until(lambda: running() == {"a": 3, "b": 3, "c": 6}, 600, "the shares are reached")
    record_property("told", f"shares of 1 : 1 : 2 after {seconds:.0f} s, with yield_seconds = 10")
    queues[0].next_askers(10)
    assert sum(events(member, "machine.asked-to-leave") for member in space.members) == 9
    assert (running(), machines_made(space)) == ({"a": 3, "b": 3, "c": 6}, 21)
