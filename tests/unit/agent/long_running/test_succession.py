"""When a host needs the results of jobs, and when its rollout waits for them."""

import pytest

from tests.unit.agent.long_running.builders import NEW, OLD, jobs, reporting, worker
from tests.unit.agent.small_space import NOW
from vacnet.agent.long_running.succession import Succession


def with_record(succeeded):
    succession = Succession()
    succession.follow_revision(OLD.revision, is_accepted=True)
    succession.read_reports([worker(OLD, activity=reporting(0, succeeded))], NOW, is_judging=False)
    return succession


def after_change(succeeded=200):
    succession = with_record(succeeded)
    succession.follow_revision(NEW.revision, is_accepted=True)
    succession.read_reports([], NOW, is_judging=True)
    return succession


def awaits_jobs(succession, seconds=0):
    succession.review(NOW + seconds, is_judging=True, has_outdated=False, old_job_at=NOW + seconds)
    return succession.awaits_jobs


@pytest.mark.parametrize(("here", "elsewhere", "expected"), [(19, 0, False), (20, 0, True), (10, 10, True)])
def test_a_rollout_waits_only_if_the_hosts_together_have_a_record(here, elsewhere, expected):
    succession = after_change(here)
    succession.read_space(jobs(), {"other": jobs(elsewhere)}, NOW, has_old_workers=False)
    assert awaits_jobs(succession) is expected


@pytest.mark.parametrize(("failed", "seconds"), [(0, 300), (1, 600)])
def test_a_rollout_waits_longer_after_a_failure(failed, seconds):
    succession = after_change()
    succession.read_space(jobs(1, failed), {}, NOW, has_old_workers=False)
    assert (awaits_jobs(succession, seconds - 1), awaits_jobs(succession, seconds)) == (True, False)


@pytest.mark.parametrize("has_old_workers", [False, True])
def test_the_record_convicts_only_when_no_old_worker_is_left(has_old_workers):
    succession = after_change()
    for seconds in range(100):
        succession.read_space(jobs(3, 1), {}, NOW + seconds, has_old_workers=has_old_workers)
    assert (succession.worse is None) is has_old_workers
