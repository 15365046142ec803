"""What a host collects about old and new workers, and how the space adds it up."""

import math

import pytest
from msgspec.structs import replace

from tests.unit.agent.long_running.builders import OLD, SOUND, cases, jobs, reporting, worker
from tests.unit.agent.small_space import NOW
from vacnet.agent.long_running.evidence import HostEvidence, SpaceEvidence
from vacnet.agent.workers.activity import Activity
from vacnet.gossip.evidence_rows import Attempts, Evidence, OldWorkers

NO_RESULTS = {"results": None}
UNCOUNTED = {"done": None, "results": None}


class Host:
    """An old and a new worker. The factory has run for 50 s."""

    def __init__(self, new_age=10):
        self.evidence = HostEvidence()
        self.old = worker(OLD)
        self.new = worker(age=new_age)

    def read(self, old=None, new=None, seconds=0):
        self.old.activity = old or self.old.activity
        self.new.activity = new or self.new.activity
        self.evidence.read_reports([self.old, self.new], {self.new.uuid}, NOW - 50, NOW + seconds)
        return self.evidence.row


@pytest.mark.parametrize(("age", "counted"), [(50, jobs(3, 1)), (51, jobs())], ids=["started", "adopted"])
def test_the_first_report_of_a_successor_counts_unless_an_earlier_factory_started_it(age, counted):
    assert Host(age).read(new=reporting(0, 3, 1)).new == counted


@pytest.mark.parametrize(
    ("reports", "attempts", "old_jobs"),
    **cases(
        one_report=([reporting(0, 5)], jobs(), 0),
        two_reports=([reporting(0, 5), reporting(1, 7, 1)], Attempts(4, 2, 1), 4),
        a_gap_between_them=([reporting(0, 5), Activity(), reporting(0, 7)], jobs(2), 2),
        a_result_that_is_read_late=([reporting(), reporting(1), reporting(), reporting(0, 1)], jobs(1), 1),
        no_results=([reporting(0, 5, report=NO_RESULTS), reporting(0, 7, report=NO_RESULTS)], jobs(), 2),
        results_that_come_late=([reporting(0, 5, report=NO_RESULTS), reporting(0, 7)], jobs(), 2),
        no_count_of_jobs=([reporting(2, report=UNCOUNTED)] * 2, jobs(), 2),
    ),
)
def test_only_what_an_old_worker_does_between_reports_counts(reports, attempts, old_jobs):
    host = Host()
    for report in reports:
        row = host.read(old=report)
    assert row.old == attempts
    assert row.old_jobs == old_jobs


def test_results_that_a_successor_first_lacks_count_from_zero():
    host = Host()
    host.read(new=reporting(report=NO_RESULTS))
    assert host.read(new=reporting(0, 1, 2)).new == jobs(1, 2)


@pytest.mark.parametrize(
    ("report", "has_worked"),
    **cases(
        a_success=(reporting(0, 1), True),
        a_failure=(reporting(0, 0, 1), False),
        a_running_job=(reporting(1), False),
        an_unknown_result=(reporting(0, 0, 1, report=NO_RESULTS), True),
    ),
)
def test_a_successor_has_worked_once_a_job_has_ended_and_is_not_known_to_have_failed(report, has_worked):
    assert Host().read(new=report).has_worked is has_worked


@pytest.mark.parametrize(
    ("failed", "later", "expected"),
    **cases(
        five_failures=(5, {}, True),
        four_failures=(4, {}, False),
        an_old_worker_succeeds=(5, {"old": reporting(0, 1, 5)}, False),
        a_new_worker_succeeds=(5, {"new": reporting(0, 1)}, False),
        just_under_five_minutes_later=(5, {"seconds": 299}, True),
        five_minutes_later=(5, {"seconds": 300}, False),
    ),
)
def test_jobs_fail_anyway_on_a_host_whose_old_workers_fail_five_in_a_row(failed, later, expected):
    host = Host()
    host.read(old=reporting())
    host.read(old=reporting(failed=failed))
    host.read(**later)
    assert host.evidence.jobs_fail_anyway is expected


def test_the_failures_of_a_successor_do_not_count_on_such_a_host():
    host = Host()
    host.read(old=reporting())
    assert host.read(old=reporting(failed=5), new=reporting(failed=3)).new == jobs()


@pytest.mark.parametrize(
    ("failed", "seconds", "expected"),
    **cases(lately=(0, 299, True), long_ago=(0, 300, False), before_a_failure=(1, 0, False)),
)
def test_the_old_workers_did_succeed_if_their_last_job_did(failed, seconds, expected):
    host = Host()
    for report in (reporting(), reporting(0, 1), reporting(0, 1, failed)):
        host.read(old=report)
    host.evidence.look_at_old([], NOW + seconds)
    assert host.evidence.row.old_workers.did_succeed is expected


def mixed_host():
    activities = [
        reporting(passes_check=True, start_seconds=4.0, quiet_since=NOW - 30),
        reporting(passes_check=False, start_seconds=9.0, quiet_since=NOW - 29),
        reporting(report={"is_silent": True}),
        Activity(),
    ]
    evidence = HostEvidence()
    evidence.look_at_old([worker(OLD, activity=one) for one in activities], NOW)
    return evidence


REMEMBERED = OldWorkers(unhealthy=1, start_seconds=9, did_report=True, were_healthy=True)


def test_the_old_workers_are_counted_by_what_they_do():
    expected = replace(REMEMBERED, count=4, reporting=2, silent=1, quiet=1, healthy=1)
    assert mixed_host().row.old_workers == expected


def test_a_host_remembers_how_its_last_old_workers_did():
    evidence = mixed_host()
    evidence.look_at_old([], NOW)
    evidence.begin_again()
    assert evidence.row.old_workers == REMEMBERED


# --- the space ----------------------------------------------------------------------------------------------


def read(*looks, jobs_wait=False):
    """Return the evidence of a space after a look at these rows each second."""
    space = SpaceEvidence()
    for seconds, rows in enumerate(looks):
        space.read(rows, NOW + seconds, jobs_wait=jobs_wait)
    return space


def test_only_what_is_added_to_the_counters_of_known_hosts_counts():
    before = {"a": Evidence(new=jobs(10), old_jobs=10)}
    space = read(before, {"a": Evidence(new=jobs(12), old_jobs=13), "b": Evidence(new=jobs(50), old_jobs=50)})
    assert space.comparison.total.new == jobs(2)
    assert space.old_jobs == 3
    assert space.old_job_at == NOW + 1


@pytest.mark.parametrize("old_jobs", [10, 0], ids=["stands still", "was reset"])
def test_no_job_was_taken_unless_a_counter_rises(old_jobs):
    space = read({"a": Evidence(old_jobs=10)}, {"a": Evidence(old_jobs=old_jobs, has_worked=True)})
    assert space.old_job_at == -math.inf


def test_one_host_shows_that_a_version_has_worked():
    assert read({"a": Evidence(has_worked=True), "b": Evidence()}).has_worked


@pytest.mark.parametrize(
    ("other", "expected"),
    **cases(
        has_workers=(OldWorkers(count=2), OldWorkers(count=2)),
        has_none_either=(OldWorkers(), replace(REMEMBERED, did_succeed=True)),
    ),
)
def test_what_a_host_remembers_counts_only_if_no_host_has_old_workers(other, expected):
    remembers = Evidence(old_workers=replace(REMEMBERED, did_succeed=True))
    assert read({"a": remembers, "b": Evidence(old_workers=other)}).old == expected


@pytest.mark.parametrize(
    ("quiet", "jobs_wait", "expected"), [(1, True, True), (0, True, False), (1, False, False)]
)
def test_the_old_workers_leave_jobs_if_one_is_idle_while_jobs_wait_also_after_they_have_gone(
    quiet, jobs_wait, expected
):
    rows = {"a": Evidence(old_workers=replace(SOUND, quiet=quiet))}
    assert read(rows, {"a": Evidence()}, jobs_wait=jobs_wait).old_leave_jobs is expected
