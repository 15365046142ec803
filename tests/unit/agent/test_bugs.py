"""A bug in the agent costs the daemon one target for a minute. Anywhere else, it is raised."""

from collections import Counter
from contextlib import contextmanager
from pkgutil import resolve_name
from random import Random
from unittest.mock import patch

import pytest

from tests import wording
from tests.simulation.workers import ASKS, HOUR, Run
from vacnet.agent.agent import Agent
from vacnet.agent.capacity import BUG_PAUSE_SECONDS
from vacnet.agent.events import ReportBug
from vacnet.view.why import why_of

JOBS = f"work_seconds = 20\nboot_seconds = [1, 1]\njobs = {[[at / HOUR, 1] for at in range(0, 300, 15)]}"
OPTIONS = f"target_share = 1\n{ASKS}"
STEPS = [
    "space_target.SpaceTarget.update",
    "queues.answers.CountedQueue.read_answer",
    "spares.Spares.allowed",
    "room.take_back.TakeBack.review",
    "room.reservation.KeepRoom.review",
    "turns.Turns.for_counted_jobs",
    "starts.Starts._start",
    "local_target.LocalTarget.end",
    "local_target.LocalTarget.row",
]


@contextmanager
def bug_in(step):
    """Let a method raise when it is called for the target `bad`."""
    real = resolve_name(f"vacnet.agent.{step}")

    def broken(*arguments):
        targets = (getattr(getattr(one, "local", one), "target", None) for one in arguments)
        if any(target and target.name == "bad" for target in targets):
            raise ZeroDivisionError
        return real(*arguments)

    with patch(f"vacnet.agent.{step}", broken):
        yield


def site():
    bad = f"{OPTIONS}min_processors = 2\nspare_machines = 1"
    return Run(1, 16, {"bad": (bad, JOBS), "good": (OPTIONS, JOBS)}).until(60)


def restart_as_daemon(run):
    """Restart the factory so that it reports its bugs; return how often it has, by event and target."""
    node, reports = run.nodes[0], Counter()

    def watch(factory, what, now):
        run.log.see(factory, what, now)
        if isinstance(what, ReportBug):
            reports[what.name, what.target] += 1

    node.watch = watch
    node.crash()
    node.start(
        Agent(node.settings, node.restore(node.now), node.keys, Random(0), node.now, outlives_bugs=True)
    )
    return reports


@pytest.mark.parametrize("step", STEPS)
def test_a_bug_pauses_only_its_target_which_then_comes_back(step):
    run = site()
    reports = restart_as_daemon(run)
    with bug_in(step):
        while not reports and run.clock.run_next(200):
            pass
        failed_at, started = run.clock.now, len(run.machines("bad"))
        run.until(failed_at + BUG_PAUSE_SECONDS - 1)
    assert reports == {("decision.failed", "bad"): 1}
    assert len(run.machines("bad")) == started
    assert run.machines("good", failed_at)
    assert len(run.until(failed_at + BUG_PAUSE_SECONDS + 10).machines("bad")) > started
    assert (
        run.nodes[0].agent.scheduler.capacity.unclaimed(run.clock.now).processors
        == 16 - run.processors().total()
    )


def test_a_bug_in_a_common_step_pauses_all_targets_and_why_says_so():
    run = site()
    reports = restart_as_daemon(run)
    with patch("vacnet.agent.share_memory.ShareMemory.review", side_effect=ZeroDivisionError):
        run.until(90)
    assert reports.keys() == {("decision.failed", "bad"), ("decision.failed", "good")}
    wording.check(why_of(run.nodes[0].agent, "good", 90).reason.words)
    assert run.until(140).machines("good", 90)


@pytest.mark.parametrize("step", ["end", "prove"])
def test_a_record_that_cannot_be_replayed_leaves_exactly_the_running_machines(step):
    run = site().until(120)
    with bug_in(f"local_target.LocalTarget.{step}"):
        reports = restart_as_daemon(run)
    assert reports.keys() == {("record.not-replayed", "bad")}
    targets = run.nodes[0].agent.scheduler.targets.values()
    known = {one.uuid for target in targets for one in target.local.unfinished()}
    assert known == run.nodes[0].workers.keys()


@pytest.mark.parametrize("step", ["counts", "age_needed"])
def test_a_factory_that_cannot_count_its_machines_starts_and_recovers(step):
    run = site()
    with bug_in(f"local_target.LocalTarget.{step}"):
        reports = restart_as_daemon(run)
        run.until(200)
    assert reports
    assert run.until(270).machines("bad", 200)


def test_a_simulation_raises_bugs_in_decisions_and_in_a_replay():
    run = site().until(120)
    with bug_in("space_target.SpaceTarget.update"), pytest.raises(ZeroDivisionError):
        run.until(200)
    with bug_in("local_target.LocalTarget.end"), pytest.raises(ZeroDivisionError):
        run.nodes[0].boot()
