"""The comparison of the results of new and old workers."""

from vacnet.decide.job_results import ROUND_SECONDS, Comparison
from vacnet.gossip.evidence_rows import Attempts

GOOD, BAD = Attempts(begun=50, succeeded=50), Attempts(begun=50, failed=50)


def is_worse(*rounds):
    comparison = Comparison()
    comparison.add(Attempts(), Attempts(), 0)
    for number, (new, old) in enumerate(rounds):
        comparison.add(new, old, number * ROUND_SECONDS + 1)
        comparison.add(Attempts(), Attempts(), (number + 1) * ROUND_SECONDS)
    return comparison.is_worse


def test_new_workers_may_suffer_first_and_last_from_an_outage():
    assert not is_worse((GOOD, GOOD), (BAD, GOOD), (BAD, BAD), (BAD, GOOD))


def test_a_third_bad_round_is_no_outage():
    assert is_worse((GOOD, GOOD), (BAD, GOOD), (BAD, GOOD), (BAD, GOOD))


def test_a_version_that_fails_every_job_is_found_although_the_jobs_come_far_apart():
    comparison, fails, succeeds = Comparison(), Attempts(begun=1, failed=1), Attempts(begun=1, succeeded=1)
    for now in range(0, 600, 60):
        comparison.add(fails, Attempts(), now)
        comparison.add(Attempts(), succeeds, now + 30)
    assert comparison.fails_every_job(600, old_are_gone=False)
