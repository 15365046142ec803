"""How the benchmark `rollout` counts the workers that work, and the jobs that fail."""

from tools.bench.rollout_shop import FAILING, OLD, Entry, count_failed, fewest_working


def test_a_worker_is_missing_from_its_last_job_until_the_first_one_of_its_successor():
    times = {"steady": (0, 4, 5, 30), "old": (1, 10), "new": (12, 29)}
    entries = (Entry("", "", "", worker, wall) for worker, walls in times.items() for wall in walls)
    log = sorted(entries, key=lambda one: one.wall)
    assert [fewest_working(log, *between) for between in ((2, 9), (2, 20), (11, 20), (13, 20))] == [
        2,
        1,
        1,
        2,
    ]


def test_a_worker_that_fails_its_jobs_does_not_count_as_working():
    log = [
        Entry("start", "1", OLD, "old", 0),
        Entry("start", "2", FAILING, "new", 1),
        Entry("fail", "2", FAILING, "new", 5),
        Entry("end", "1", OLD, "old", 6),
    ]
    assert fewest_working(log, 2, 4) == 1


def test_only_failures_within_the_period_are_counted():
    events = (("start", 1), ("end", 2), ("fail", 3), ("fail", 9))
    assert count_failed([Entry(event, "", "", "", wall) for event, wall in events], 5) == 1
