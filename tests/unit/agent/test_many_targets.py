"""The work of an agent grows in proportion to its targets. It is counted in lines of Python that run."""

import sys
from random import Random

import pytest
from msgspec.structs import replace

from vacnet.agent import events
from vacnet.agent.agent import Agent
from vacnet.agent.space_target import SpaceTarget
from vacnet.agent.workers.news import WorkersReported
from vacnet.agent.workers.watch import WorkerWatch
from vacnet.api.vetoes import Veto
from vacnet.config.model import Target
from vacnet.config.queue import Queue, QueueKind
from vacnet.decide.demand import DemandKind

FEW, MANY = 15, 120


def make_agent(count, processors=4, **options):
    targets = tuple(
        Target(name=f"q{number}", target_share=1, work_command="/bin/count", idle_seconds=60, **options)
        for number in range(count)
    )
    settings = events.AgentSettings(space="s", factory="f", processors=processors, targets=targets)
    keys = events.KeysChanged((("member", bytes(32)),))
    return Agent(settings, events.Restored(epoch=1, instance=b"i" * 8), keys, Random(1), 0.0)


def answer(agent, waiting, now):
    answers = (events.QueueAnswered(name, waiting) for name in agent.scheduler.targets)
    agent.handle(events.QueueNews(tuple(answers)), now)


def poll_empty_queues(agent):
    agent.handle(events.Woke(0), 5.0)
    answer(agent, 0, 5.1)


def find_jobs_everywhere(agent):
    answer(agent, 1, 2.0)


def edit(agent):
    agent.handle(events.SettingsChanged(agent.settings), 2.0)


def lines_per_target(step, count, processors=4):
    agent, lines = make_agent(count, processors), 0
    answer(agent, 0, 0.1)

    def trace(*_):
        nonlocal lines
        lines += 1
        return trace

    before = sys.gettrace()
    sys.settrace(trace)
    try:
        step(agent)
    finally:
        sys.settrace(before)
    return lines / count


@pytest.mark.medium
@pytest.mark.parametrize("step", [poll_empty_queues, find_jobs_everywhere, edit])
def test_a_target_costs_no_more_among_many(step):
    assert lines_per_target(step, MANY) < 1.05 * lines_per_target(step, FEW)


@pytest.mark.medium
def test_a_poll_costs_no_more_among_many_if_the_space_is_short_of_room():
    few, many = (lines_per_target(poll_empty_queues, count, processors=1) for count in (FEW, MANY))
    assert many < 1.05 * few


def test_measurements_of_an_idle_host_cause_a_decision_only_when_they_cross_a_limit():
    agent = make_agent(2)
    answer(agent, 0, 0.1)
    decision = agent.decision
    agent.handle(events.HostChanged(replace(agent.host.facts, load=0.1)), 1.0)
    assert agent.decision is decision
    agent.handle(events.HostChanged(replace(agent.host.facts, load=1000.0)), 2.0)
    assert Veto.OVERLOAD in agent.host.vetoes


def test_empty_queues_are_polled_together_again_after_each_had_a_job_at_another_time():
    agent, polled_at = make_agent(3, queue=Queue(kind=QueueKind.RQ, url="redis://broker")), {}
    changes = {12: "q0", 26: "q1", 43: "q2"}
    for tenths in range(1, 200):
        now = tenths / 10
        agent.handle(events.QueueChanged(changes[tenths]) if tenths in changes else events.Woke(0), now)
        for asked in [one for one in agent.effects() if isinstance(one, events.AskQueue)]:
            polled_at[asked.target.name] = now
            agent.handle(events.QueueAnswered(asked.target.name, 0), now)
    assert polled_at == {"q0": 15.0, "q1": 15.0, "q2": 15.0}


def test_a_factory_that_leaves_the_polls_to_another_looks_at_all_empty_queues_together():
    agent = make_agent(3, queue=Queue(kind=QueueKind.RQ, url="redis://broker"))
    answer(agent, 0, 0.1)
    for number, target in enumerate(agent.scheduler.targets.values()):
        target.local.queue.is_held, target.local.queue.due = True, 2.0 + number  # so it gets no answer
        list(target.space.ask_if_due(2.0 + number))
    assert {one.local.queue.due for one in agent.scheduler.targets.values()} == {5.0}


def test_a_failed_poll_is_repeated_after_one_period_even_if_its_timer_was_late():
    agent = make_agent(1, queue=Queue(kind=QueueKind.RQ, url="redis://broker"))
    answer(agent, 0, 0.1)
    agent.handle(events.Woke(0), 5.01)
    answer(agent, None, 5.02)
    agent.handle(events.Woke(0), 10.0)
    agent.handle(events.Woke(0), 10.01)
    assert sum(isinstance(one, events.AskQueue) for one in agent.effects()) == 3


def test_a_queue_that_failed_is_polled_as_soon_as_its_broker_is_back():
    agent = make_agent(1)
    answer(agent, None, 0.1)
    agent.effects()
    agent.handle(events.QueueChanged("q0", is_back=True), 2.0)
    assert any(isinstance(one, events.AskQueue) for one in agent.effects())


def run_at_rest(agent, since, until, waiting=0):
    """Wake the agent whenever it asks for it, and answer each poll; None lets the polls hang."""
    while (now := max(since, agent.next_timer())) < until:
        agent.handle(events.Woke(0), now)
        asked = [one.target.name for one in agent.effects() if isinstance(one, events.AskQueue)]
        if asked and waiting is not None:
            agent.handle(events.QueueNews(tuple(events.QueueAnswered(name, waiting) for name in asked)), now)


def make_resting_agent():
    agent = make_agent(1, queue=Queue(kind=QueueKind.RQ, url="redis://broker"))
    run_at_rest(agent, 0.0, 31.0)
    return agent, agent.scheduler.targets["q0"]


def test_a_queue_that_stays_empty_causes_no_decision_and_no_update(monkeypatch):
    agent, _ = make_resting_agent()
    decision, updates, update = agent.decision, [], SpaceTarget.update
    monkeypatch.setattr(SpaceTarget, "update", lambda *given: updates.append(given) or update(*given))
    run_at_rest(agent, 31.0, 121.0)
    assert agent.decision is decision
    assert not updates


def test_each_answer_of_a_queue_that_stays_empty_is_shown_and_passed_on():
    agent, target = make_resting_agent()
    run_at_rest(agent, 31.0, 121.0)
    assert target.status.answered_at == 120.0
    assert agent.gossip.table.me.targets["q0"].waiting_at == 120.0


def test_the_last_answer_of_an_empty_queue_expires_in_time_when_its_polls_hang():
    agent, target = make_resting_agent()
    run_at_rest(agent, 31.0, 35.1, waiting=None)
    agent.handle(events.QueueAnswered("q0", 0), 35.5)  # no poll is due when this one expires
    run_at_rest(agent, 35.5, 50.4, waiting=None)
    assert target.demand.kind is DemandKind.LONG_RUNNING
    run_at_rest(agent, 50.4, 50.6, waiting=None)
    assert target.demand.kind is DemandKind.UNANSWERED


def test_a_job_in_a_queue_that_was_empty_for_long_starts_a_worker():
    agent, target = make_resting_agent()
    run_at_rest(agent, 31.0, 39.0, waiting=1)
    assert target.status.workers == 1


@pytest.mark.parametrize(
    ("method", "event"),
    [("read_reports", WorkersReported("q0", ())), ("read_answer", events.QueueAnswered("q0", 0))],
)
def test_a_bug_in_following_the_workers_pauses_only_their_target(monkeypatch, method, event):
    agent = make_agent(2)
    agent._outlives_bugs = True
    monkeypatch.setattr(WorkerWatch, method, lambda *_: 1 / 0)
    agent.handle(event, 1.0)
    assert [one.has_bug for one in agent.scheduler.targets.values()] == [True, False]
