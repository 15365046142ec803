"""Polling: one request of each kind at a time, and a failed one keeps the old data."""

import asyncio
from functools import partial

import pytest
from msgspec.structs import replace

from tests import wording
from tests.support import scenes
from tests.support.answer_builders import make_factory, make_machine
from tests.support.past import event
from tests.support.scenes import NOW
from tests.unit.console.dashboard.sources import GONE, HERE, FakeSource
from tools.waiting import eventually
from vacnet.api.answers import DecisionState, Machines, SpaceMachines
from vacnet.api.rules import Decision, Reason
from vacnet.console.dashboard.data import (
    EVENTS_KEPT,
    FACTORIES_ASKED_MAX,
    MachinesAnswer,
    Poller,
    Scope,
    ScreenData,
)
from vacnet.problems import Problem

DEADLINE_SECONDS = 20.0


def asking(source):
    snapshot = ScreenData(space=source.state, machines=MachinesAnswer(scope=Scope(factory=HERE)))
    return Poller(source, snapshot, lambda: NOW)


def questions(one):
    return {"space": one.space, "peers": one.delay, "events": one.events, "machines": one.machines}


until = partial(eventually, seconds=DEADLINE_SECONDS)


@pytest.mark.parametrize("question", ["space", "peers", "events", "machines"])
async def test_a_slow_source_is_never_asked_the_same_twice_at_a_time(question):
    source = FakeSource()
    one = asking(source)
    with source.hanging(question):
        first = asyncio.create_task(questions(one)[question]())
        await until(lambda: source.at_once[question] == 1)
        for _ in range(5):
            await questions(one)[question]()
        assert source.asked[question] == 1
    await first
    asked = source.asked[question]
    await questions(one)[question]()
    assert source.asked[question] > asked
    assert source.most_at_once[question] == 1


@pytest.mark.parametrize("question", ["space", "peers", "events"])
async def test_a_failed_request_keeps_the_old_data_and_is_retried(question):
    source = FakeSource()
    one = asking(source)
    await questions(one)[question]()
    before = replace(one.snapshot, events=list(one.snapshot.events))
    source.failing = {question: GONE}
    source.state = scenes.EMPTY
    await questions(one)[question]()
    troubles = {"space": one.snapshot.trouble, "events": one.snapshot.events_trouble}
    assert str(troubles.get(question, GONE)) == GONE
    assert replace(one.snapshot, trouble=None, events_trouble=None) == before
    source.failing = {}
    await questions(one)[question]()
    assert (one.snapshot.trouble, one.snapshot.events_trouble) == (None, None)


async def test_a_failed_request_for_machines_keeps_the_last_answer():
    source = FakeSource()
    one = asking(source)
    await one.machines()
    before = one.snapshot.machines
    assert before.asked_at == NOW
    source.failing = {"machines": GONE}
    await one.machines()
    assert one.snapshot.machines == replace(before, trouble=Problem("test.failed", GONE))


async def test_an_answer_that_comes_when_others_are_shown_is_dropped():
    source = FakeSource()
    one = asking(source)
    with source.hanging("machines"):
        first = asyncio.create_task(one.machines())
        await until(lambda: source.at_once["machines"] == 1)
        one.snapshot.machines = MachinesAnswer(scope=Scope(factory="vac02.example.org"))
    await first
    assert one.snapshot.machines.asked_at is None


def of_lhcb(source, *names):
    """Return a poller for the machines of a target that runs on these hosts, and not on two others."""
    hosts = [make_factory(name, processors_by_target={"lhcb-prod": 1}) for name in (*names, "gone")]
    hosts[-1:] = [replace(hosts[-1], state="silent"), make_factory("other", processors_by_target={})]
    one = asking(source)
    one.snapshot.space = replace(one.snapshot.space, factories=tuple(hosts))
    one.snapshot.machines = MachinesAnswer(scope=Scope(target="lhcb-prod"))
    return one


class Many(FakeSource):
    """A source whose target runs on several factories, of which one does not answer."""

    names: tuple[str, ...] = ()
    silent = ""

    def machines_of(self, factory, ended=0):
        self.failing = {"machines": f"{factory} does not answer"} if factory == self.silent else {}
        self._enter("machines")
        own = make_machine(1, "lhcb-prod", "running", factory=factory, id=f"of {factory}")
        other = make_machine(2, "ska-sim", "running", factory=factory)
        return Machines(factory=factory, time=NOW, machines=(own, other), age_seconds=0.5)


async def test_a_silent_factory_does_not_hide_the_machines_of_others():
    source = Many()
    source.names, source.silent = ("a", "b", "c"), "b"
    one = of_lhcb(source, *source.names)
    await one.machines()
    answer = one.snapshot.machines
    assert [machine.id for machine in answer.machines] == ["of a", "of c"]
    assert answer.asked_at == NOW - 0.5
    wording.check(answer.trouble)


async def test_only_a_limited_number_of_factories_is_asked():
    source = Many()
    source.names = tuple(f"n{number:02d}" for number in range(FACTORIES_ASKED_MAX + 4))
    one = of_lhcb(source, *source.names)
    await one.machines()
    assert source.asked["machines"] == FACTORIES_ASKED_MAX
    wording.check(one.snapshot.machines.trouble)


async def test_a_source_that_can_ask_all_hosts_is_asked_once_and_says_who_is_missing():
    source, machines = Many(), tuple(make_machine(number, "a", "running") for number in range(1000))
    found = SpaceMachines(
        factory=HERE, time=NOW, machines=machines, counted=99, missing={"b": "remote.silent"}
    )
    answers = [found]
    source.space_machines, source.why_of = lambda _ended: answers.pop(), source.why
    one = asking(source)
    one.snapshot.machines = MachinesAnswer(scope=Scope())
    await one.machines()
    await one.machines()  # so many are not asked for again at once
    assert (one.snapshot.machines.machines, source.asked["machines"]) == (machines, 0)
    wording.check(one.snapshot.machines.trouble)


async def test_if_no_factory_answers_the_first_error_is_shown():
    source = Many()
    source.names = source.silent, *_ = ("b",)
    one = of_lhcb(source, *source.names)
    await one.machines()
    assert one.snapshot.machines.trouble.code == "test.failed"


async def test_events_are_asked_for_once_each_and_the_newest_are_kept():
    source = FakeSource(happened=tuple(event(n, 9_000 - n, "some") for n in range(1, EVENTS_KEPT + 500)))
    one = asking(source)
    await one.events()
    kept = [found.serial for found in one.snapshot.events if found.serial]
    assert kept[-1] == EVENTS_KEPT + 499
    assert len(one.snapshot.events) == EVENTS_KEPT
    source.happened = (*source.happened, event(5_000, 0, "newest"))
    await one.events()
    assert [found.serial for found in one.snapshot.events].count(5_000) == 1
    await one.events()
    assert [found.serial for found in one.snapshot.events].count(5_000) == 1
    assert [found.name for found in one.snapshot.events].count("decision") == 1


def decided(made, chosen):
    reasons = (Reason("a", "share.other", "FIRST"), Reason("b", "window.back-off", "SECOND"))
    decision = Decision(at=1.0, chosen=chosen, reasons=reasons)
    return DecisionState(factory=HERE, time=NOW, made=made, decision=decision)


async def test_each_decision_is_listed_once_with_its_reasons():
    source = FakeSource(happened=(), decided=decided(NOW - 5, "a"))
    one = asking(source)
    await one.events()
    await one.events()
    source.decided = decided(NOW - 1, "")
    await one.events()
    assert [found.fields for found in one.snapshot.events] == [
        {"chose": "a", "why": ["FIRST"]},
        {"chose": "nothing", "why": ["a: FIRST", "b: SECOND"]},
    ]


async def test_the_gossip_delay_is_the_median_of_all_peers():
    one = asking(FakeSource())
    await one.delay()
    assert one.snapshot.delay_seconds == pytest.approx((0.00021 + 0.01065) / 2)
