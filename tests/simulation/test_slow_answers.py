"""A queue that answers some questions at once, and others after seconds."""

from random import Random

import pytest

from tests.simulation.test_demand import ONLY_THE_COMMAND, taken
from tests.simulation.test_queues import jobs
from tests.simulation.workers import Run
from vacnet.agent.events import WakeOrdered
from vacnet.simulate import node


def site(*arrivals, options="", seed=0):
    payload = jobs(*arrivals, seconds=30) + "\nboot_seconds = 3"
    return Run(2, 16, {"t": (ONLY_THE_COMMAND + options, payload)}, seed, writes_job_started=False)


def test_a_slow_answer_does_not_replace_a_count_that_was_asked_later(monkeypatch):
    run = site((30, 4), options="work_seconds = 600").until(31)
    monkeypatch.setattr(node, "ASK_SECONDS", 9.5)
    run.nodes[0].tell(WakeOrdered("t"))
    run.until(31.5)
    monkeypatch.setattr(node, "ASK_SECONDS", 0.1)
    run.nodes[1].tell(WakeOrdered("t"))
    run.until(40.7)
    assert [run.status("t", host).demand.is_empty for host in (0, 1)] == [True, True]
    assert len(run.until(60).machines("t")) == 4


@pytest.mark.medium
@pytest.mark.parametrize("seed", range(3))
def test_all_jobs_are_served_while_slow_and_quick_answers_overlap(monkeypatch, seed):
    times, rng = range(20, 80, 2), Random(seed)
    run = site(*((at, 1) for at in times), seed=seed)
    for at in times:
        monkeypatch.setattr(node, "ASK_SECONDS", rng.choice((0.1, 3, 9)))
        rng.choice(run.until(at + 0.1).nodes).tell(WakeOrdered("t"))
    assert len(taken(run.until(140))) == len(times)


def test_a_slow_answer_with_an_older_count_still_shows_that_the_queue_works(monkeypatch):
    run = site((5000, 1), options="work_seconds = 3").until(30)
    for host, seconds in enumerate((9.5, 0.1)):
        monkeypatch.setattr(node, "ASK_SECONDS", seconds)
        run.nodes[host].tell(WakeOrdered("t"))
        run.until(run.clock.now + 1.5)
    monkeypatch.setattr(node, "ASK_SECONDS", 100)
    assert run.until(47).status("t").demand.is_empty
    assert not run.until(52).status("t").demand.is_known
