"""How the benchmark `rollout` counts the workers that work."""

from tools.bench.rollout_shop import Entry, fewest_working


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
