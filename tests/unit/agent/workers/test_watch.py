"""What a host makes of the news of one target's workers."""

import math

import pytest
from msgspec.structs import replace

from tests.unit.agent.small_space import NOW, WORKERS, SmallSpace, answered, counted, make_row
from vacnet.agent.events import QueueAnswered
from vacnet.agent.workers.news import QueueCounters, Unacked, WorkerReport, WorkersReported
from vacnet.agent.workers.watch import WorkerWatch
from vacnet.api.workers import WorkerState
from vacnet.config.queue import Queue, QueueKind
from vacnet.gossip.worker_rows import Jobs, Workers

BEGAN_AT = NOW - 100
NEW = 10
ADOPTED = 200
"""Ages of workers: the second is older than the factory's process."""


class Watched:
    """A target with two workers, of which only the first reports. Times count from `NOW`."""

    def __init__(self, age=NEW, machine=None, **options):
        self.host = SmallSpace(replace(WORKERS, **options))
        self.worker, _ = self.host.add_machines("t", 2, age=age, **(machine or {}))
        self.space = self.host["t"].space
        self.watch = WorkerWatch(BEGAN_AT)

    def report(self, seconds=0, running=0, **fields):
        return self.hear((WorkerReport(uuid=self.worker.uuid, running=running, **fields),), seconds)

    def hear(self, reports, seconds=0):
        return self.watch.read_reports(WorkersReported("t", reports), self.space, NOW + seconds)

    def answer(self, seconds=0, **fields):
        self.watch.read_answer(QueueAnswered("t", 1, **fields), 5, NOW + seconds)

    def expire(self, seconds):
        self.watch.expire(self.space, NOW + seconds)

    def jobs(self, seconds):
        return self.watch.jobs(NOW + seconds)


# --- reports ----------------------------------------------------------------------------------------


@pytest.mark.parametrize(("age", "seconds"), [(NEW, NEW + 4), (ADOPTED, 0)], ids=["new", "adopted"])
def test_the_first_report_of_a_new_worker_shows_how_long_it_took_to_start(age, seconds):
    watched = Watched(age)
    watched.hear((), 2)
    watched.report(4)
    watched.report(6)
    assert watched.worker.activity.start_seconds == seconds


@pytest.mark.parametrize(
    ("command", "is_silent", "state"),
    [
        pytest.param("celery -A shop worker", True, WorkerState.SILENT, id="silent"),
        pytest.param('celery -A shop worker -P "solo"', True, WorkerState.BUSY, id="silent while busy"),
        pytest.param('celery -A shop worker -P "solo"', False, WorkerState.IDLE, id="not silent"),
    ],
)
def test_silence_means_a_job_for_a_worker_that_cannot_report_during_one(command, is_silent, state):
    watched = Watched(command=("sh", "-c", command))
    watched.report(is_silent=is_silent)
    assert watched.worker.activity.state is state


def test_a_worker_that_takes_none_of_the_waiting_jobs_is_news_once_it_is_stuck():
    watched = Watched()
    watched.report(done=0)
    watched.space.backlog.since = NOW
    watched.host.set_status("t", demand=counted(3), **answered(3, NOW + 200))
    assert watched.report(200, done=0)
    assert watched.worker.activity.state is WorkerState.STUCK


def test_only_a_workers_first_job_is_news():
    watched = Watched()
    assert [watched.report(running=running) for running in (0, 1, 0, 1)] == [False, True, False, False]


@pytest.mark.parametrize(
    ("awaits_idle", "idle", "running", "is_news"),
    [
        pytest.param(True, 0, 0, True, id="one is to leave"),
        pytest.param(False, 1, 0, True, id="the space has idle workers"),
        pytest.param(False, 0, 0, False, id="nobody waits for that"),
        pytest.param(True, 0, 1, False, id="still busy"),
    ],
)
def test_a_worker_that_becomes_free_is_news_if_it_may_have_to_leave(awaits_idle, idle, running, is_news):
    watched = Watched()
    watched.report(running=0)
    watched.report(2, running=1)
    watched.watch.awaits_idle = awaits_idle
    watched.host.set_status("t", demand=counted(0, idle=idle))
    assert watched.report(4, running=running) is is_news


@pytest.mark.parametrize(("reports", "is_readable"), [((), True), (None, False)])
def test_no_reports_are_not_the_same_as_unreadable_ones(reports, is_readable):
    watched = Watched()
    watched.hear(reports)
    assert watched.watch.is_readable is is_readable


@pytest.mark.parametrize(
    ("work_seconds", "seconds", "is_busy"), [(2, 14, True), (2, 15, False), (60, 179, True), (60, 180, False)]
)
def test_reports_count_for_three_polls_and_at_least_15_seconds(work_seconds, seconds, is_busy):
    watched = Watched(work_seconds=work_seconds)
    watched.report(running=1)
    watched.expire(seconds)
    assert watched.worker.activity.is_busy is is_busy


# --- the jobs of this host's workers ----------------------------------------------------------------


@pytest.mark.parametrize(
    ("age", "counters", "total"),
    [
        pytest.param(NEW, [5, 8], 8, id="a new worker"),
        pytest.param(ADOPTED, [5, 8], 3, id="an adopted one"),
        pytest.param(NEW, [5, 1, 3], 7, id="a counter was reset"),
        pytest.param(NEW, [None, 3], 3, id="a counter appears"),
        pytest.param(NEW, [None], None, id="no counter"),
    ],
)
def test_each_job_is_counted_once(age, counters, total):
    watched = Watched(age)
    for counter in counters:
        watched.report(done=counter, failed=counter)
    assert watched.watch.of_workers.done_total == total
    assert watched.watch.of_workers.failed_total == total


def test_a_worker_that_misses_a_round_is_not_counted_again():
    watched = Watched(machine={"proved_at": None})
    watched.report(done=5)
    watched.hear(())
    watched.report(done=6)
    assert watched.watch.of_workers.done_total == 6


@pytest.mark.parametrize(("age", "jobs"), [(NEW, Jobs(done_per_minute=5)), (ADOPTED, None)])
def test_the_rate_is_known_at_once_only_if_all_workers_are_new(age, jobs):
    watched = Watched(age)
    watched.report(done=5)
    assert watched.jobs(0) == jobs


@pytest.mark.parametrize(
    ("reports", "proved_at", "is_known"),
    [
        pytest.param(None, None, False, id="the broker cannot be read"),
        pytest.param((), NOW, False, id="a worker that runs does not report"),
        pytest.param((), None, True, id="the workers are still starting"),
    ],
)
def test_the_rate_is_unknown_while_jobs_may_be_missed(reports, proved_at, is_known):
    watched = Watched(machine={"proved_at": None})
    watched.report(done=5)
    watched.worker.proved_at = proved_at
    watched.hear(reports, 2)
    assert (watched.jobs(2) is not None) is is_known


def test_after_a_gap_the_rate_leaves_out_the_jobs_of_the_gap():
    watched = Watched()
    watched.report(done=0)
    watched.hear(None, 2)
    watched.report(100, done=500)
    watched.report(130, done=510)
    assert watched.jobs(130).done_per_minute == 20


# --- the answers of the queue -----------------------------------------------------------------------


def test_the_counters_of_the_queue_beat_those_of_the_workers():
    watched = Watched()
    watched.report(done=1)
    watched.answer(counters=QueueCounters(1000, 100))
    watched.answer(30, counters=QueueCounters(1010, 101))
    expected = Jobs(done_per_minute=20, failed_per_minute=2, failed_per_hour=1, is_whole_queue=True)
    assert watched.jobs(30) == expected


def test_the_messages_that_workers_hold_are_told_to_the_space():
    watched = Watched()
    watched.answer(unacked=Unacked(2000, is_partial=True))
    assert watched.jobs(0) == Jobs(unacked=2000, is_unacked_partial=True)


def test_an_answer_without_counters_ends_their_rate():
    watched = Watched()
    watched.answer(counters=QueueCounters(0))
    watched.answer(20)
    watched.answer(30, counters=QueueCounters(10))
    assert watched.jobs(30) is None


@pytest.mark.parametrize(("seconds", "jobs"), [(14, Jobs(oldest_seconds=7)), (15, None)])
def test_an_answer_counts_for_three_polls(seconds, jobs):
    watched = Watched()
    watched.answer(oldest_seconds=7.5)
    watched.expire(seconds)
    assert watched.jobs(seconds) == jobs


@pytest.mark.parametrize(
    ("answer", "reports_at", "seconds"),
    [
        pytest.param({}, None, math.inf, id="nothing to forget"),
        pytest.param({"oldest_seconds": 1}, None, 15, id="an age"),
        pytest.param({"counters": QueueCounters(0)}, None, 15, id="counters"),
        pytest.param({}, 2, 17, id="reports"),
        pytest.param({"oldest_seconds": 1}, 2, 15, id="the earlier of both"),
    ],
)
def test_the_next_change_is_when_news_expires(answer, reports_at, seconds):
    watched = Watched()
    watched.answer(**answer)
    if reports_at is not None:
        watched.report(reports_at)
    assert watched.watch.next_change(NOW + 2) == NOW + seconds


def test_without_reports_the_next_change_is_when_a_count_expires():
    watched = Watched(machine={"proved_at": None})
    watched.report(done=5)
    watched.expire(15)
    assert watched.watch.next_change(NOW + 15) == NOW + 60


@pytest.mark.parametrize(("faulty_since", "faulty"), [(NOW, 1), (math.inf, 0)])
def test_the_row_has_faulty_workers_only_if_this_host_would_replace_one(faulty_since, faulty):
    watch = WorkerWatch(BEGAN_AT, faulty_since=faulty_since)
    row = watch.add_to(make_row(workers=Workers(count=2, processors=2, faulty=1)), NOW)
    assert row.workers.faulty == faulty


def test_a_row_without_workers_gets_none():
    assert WorkerWatch(BEGAN_AT).add_to(make_row(), NOW) == make_row()


@pytest.mark.parametrize(("kind", "is_final"), [(QueueKind.SIDEKIQ, True), (QueueKind.RQ, False)])
def test_only_sidekiqs_pause_is_for_good(kind, is_final):
    watched = Watched(queue=Queue(kind=kind, url="redis://broker"))
    watched.report(is_paused=True)
    assert watched.worker.activity.report.is_paused_for_good == is_final


def test_an_adopted_worker_that_was_silent_at_first_brings_no_old_jobs():
    watched = Watched(ADOPTED)
    watched.report(is_silent=True)
    for seconds in range(2, 70, 2):
        watched.report(seconds, done=500)
    assert watched.watch.jobs(NOW + 70).done_per_minute == 0
