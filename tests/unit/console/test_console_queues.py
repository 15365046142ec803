"""What factories and observers show of queues, and of processors that are taken back."""

from random import Random

import msgspec
import pytest
from msgspec.structs import replace

from tests import wording
from tests.simulation.test_queues import break_command
from tests.simulation.test_take_back import three
from tests.simulation.why_checker import wrong
from tests.simulation.workers import ASKS, Run
from vacnet.agent.events import HoldOrdered
from vacnet.agent.readiness import Host
from vacnet.console.targets import now_cell
from vacnet.console.why import proof
from vacnet.console.why_answer import answer
from vacnet.gossip.observer import Observer
from vacnet.gossip.security import KeyRing
from vacnet.simulate.agents import SECRET, address_of
from vacnet.simulate.site import SPACE
from vacnet.view.space import ObserverView, view_of
from vacnet.view.why import why_of

pytestmark = pytest.mark.medium

OPTIONS = "target_share = 1\n" + ASKS
EMPTY = {"t": (OPTIONS, "jobs = [[0, 0]]")}


def why(run, name, node=0):
    return why_of(run.nodes[node].agent, name, run.clock.now)


def targets(run):
    return {one.name: one for one in view_of(run.nodes[0].agent, run.clock.now).targets}


def observed(run):
    """Return the targets as an observer sees them after three seconds."""
    clock, network, address = run.clock, run.nodes[0].network, address_of(999)
    key = KeyRing([("member", SECRET)], SPACE).sealing
    observer = Observer(key, SPACE, [run.nodes[0].address], Random(0), clock.now)
    network.receivers[address] = lambda data, _source: observer.receive(data, clock.now)
    for _ in range(30):
        observer.wake(clock.now)
        for datagram in observer.drain():
            network.send(datagram.data, address, datagram.address)
        run.until(clock.now + 0.1)
    return {one.name: one for one in ObserverView(observer, SPACE).view(clock.now).targets}


def test_an_empty_queue_is_shown_as_such_also_to_an_observer():
    run = Run(3, 4, EMPTY).until(60)
    for target in (targets(run)["t"], observed(run)["t"]):
        assert (target.state, target.waiting, target.failing) == ("empty", 0, False)
    assert {why(run, "t").queue.asked_by} == run.askers(since=30)
    wording.check([answer(why(run, "t"), 100), proof(why(run, "t"), 100)])


def test_a_command_that_fails_is_shown_with_its_hosts(monkeypatch):
    run = Run(3, 4, EMPTY).until(60)
    break_command(monkeypatch, lambda _node: True)
    run.until(120)
    for target in (targets(run)["t"], observed(run)["t"]):
        assert (target.state in {"back-off", "probing"}, target.waiting) == (True, None)
    assert why(run, "t").queue.fails_on == tuple(node.name for node in run.nodes)
    wording.check([targets(run)["t"].words, answer(why(run, "t"), 100)])


def test_jobs_that_are_set_aside_are_shown():
    run = Run(3, 4, {"t": (OPTIONS + "backoff_seconds = 600", "jobs = [[0, 0]]\nstuck_jobs = 3")}).until(60)
    assert (why(run, "t").queue.set_aside, why(run, "t").queue.unserved) == (3, 0)
    wording.check(answer(why(run, "t"), 100))


def test_a_held_target_says_that_its_queue_is_not_asked():
    run = Run(3, 4, EMPTY).until(30)
    run.nodes[0].tell(HoldOrdered("t", held=True, reason="its server is off"))
    assert why(run.until(90), "t").queue.is_held
    wording.check(answer(why(run, "t"), 100))


def test_older_rules_keep_the_command_unused(monkeypatch):
    run, row = Run(3, 4, EMPTY), Host.row

    def announced(host, *arguments, **more):
        version = 2 if host.settings.factory == run.nodes[2].name else 3
        return replace(row(host, *arguments, **more), rule_version=version)

    monkeypatch.setattr(Host, "row", announced)
    run.until(60)
    assert not why(run, "t").queue.is_used
    assert (targets(run)["t"].waiting, observed(run)["t"].waiting) == (None, None)
    wording.check(targets(run)["t"].words)


def test_taking_back_is_shown_for_both_sides():
    run = three(3, 4).until(340)
    assert sum(one.leaving for one in why(run, "rq").has) == 9
    assert sum(one.awaited for one in why(run, "dask").has) == 6
    seen = [*targets(run).values(), *observed(run).values()]
    wording.check([*(one.words for one in seen), answer(why(run, "dask"), 100), proof(why(run, "rq"), 100)])


def test_a_starved_target_is_told_about_yield_seconds():
    run = three(3, 4, yields=0).until(420)
    assert [holder.yield_seconds for holder in why(run, "dask").holders] == [0]
    wording.check(answer(why(run, "dask"), 100))


def test_every_number_of_a_proof_with_a_queue_follows_from_the_others():
    payloads = {
        "few": "work_seconds = 30\njobs = [[0.01, 3], [0.03, 40]]",
        "large": "work_seconds = 30\njobs = [[0.02, 4]]",
        "wrong": "odd_300_part = 1",
    }
    sizes = {"large": "min_processors = 4"}
    run = Run(3, 8, {name: (OPTIONS + sizes.get(name, ""), payload) for name, payload in payloads.items()})
    states = set()
    for tenths in range(20, 2500, 7):
        run.until(tenths / 10)
        for name in payloads:
            facts = msgspec.json.decode(msgspec.json.encode(why(run, name)))
            assert wrong(facts) == []
            states.add(facts["window"]["state"])
    assert states == {"empty", "open", "back-off", "probing"}


def test_a_growing_target_on_full_hosts_is_promised_no_more_machines():
    run = Run(1, 2, {"t": ("target_share = 1", "")})
    while sum(run.until(run.clock.now + 1).processors().values()) < 2 or not targets(run)["t"].proofs:
        assert run.clock.now < 3600
    assert targets(run)["t"].state == "growing"
    assert now_cell(targets(run)["t"]).text == "running"
    wording.check(targets(run)["t"].words)
