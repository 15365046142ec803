"""Each guard of a storm catches the mutant it is there for, and finds nothing in the engine as it is."""

from __future__ import annotations

import itertools
import math
from dataclasses import replace

import pytest

from tests.simulation.checkers import BrokenPromiseError, OneMachineATicket, TablesEqual
from tests.simulation.guards import Fits, Frugal, NeverBack, NoYounger, OneContent, Strange, all_guards
from tests.simulation.storm import Plan, run_plan
from tests.simulation.world import FaultyNode
from vacnet.gossip import replication
from vacnet.gossip.anti_entropy import AntiEntropy, Pulls
from vacnet.gossip.discovery import AddressValidation
from vacnet.gossip.membership import Membership
from vacnet.gossip.security import KeyRing, Role

pytestmark = pytest.mark.medium

Patch = pytest.MonkeyPatch


def storm(*faults, guards, factories=6, chaos=300.0):
    return run_plan(Plan(1, factories, frozenset(faults), chaos), guards)


@pytest.mark.parametrize(
    "faults",
    [
        ("crash", "wiped-disk", "leave"),
        ("delay", "crash"),
        ("replay", "loss"),
        ("intruder", "key-rotation"),
        ("partition", "pause", "reordering"),
    ],
)
def test_the_engine_as_it_is_breaks_no_promise(faults):
    report = storm(*faults, guards=all_guards)
    assert all(report.did[kind] for kind in faults)


def test_a_life_that_takes_the_last_ones_epoch_is_caught(monkeypatch):
    boot = FaultyNode.boot

    def careless(node):
        node.wall_step, node.disk.epoch = -math.floor(node.clock.now), node.disk.epoch - 1
        boot(node)

    monkeypatch.setattr(FaultyNode, "boot", careless)
    with pytest.raises(BrokenPromiseError, match="two contents"):
        storm("crash", guards=lambda: [OneContent()])


def test_hearsay_that_lowers_a_counter_is_caught(monkeypatch):
    def gullible(self, known, evidence):
        if evidence.epoch == known.epoch:
            known.counter = evidence.counter

    monkeypatch.setattr(Membership, "apply_evidence", gullible)
    with pytest.raises(BrokenPromiseError, match="and now"):
        storm("crash", "loss", guards=lambda: [NeverBack()])


@pytest.mark.slow
def test_an_age_ratchet_is_caught(monkeypatch):
    def ratchet(self, known, evidence):
        known.heard_at = max(known.heard_at, self._core.now - evidence.age / 10)

    monkeypatch.setattr(Membership, "apply_evidence", ratchet)
    with pytest.raises(BrokenPromiseError, match="younger"):
        storm("crash", "delay", guards=lambda: [NoYounger()], factories=12, chaos=600.0)


def test_a_page_that_is_too_long_is_caught(monkeypatch):
    monkeypatch.setattr("vacnet.gossip.replication.PAGE_BYTES", 1500)
    with pytest.raises(BrokenPromiseError, match="bytes was sent"):
        storm("crash", "wiped-disk", guards=lambda: [Fits()])


@pytest.mark.slow
def test_beats_that_come_too_often_are_caught(monkeypatch):
    monkeypatch.setattr("vacnet.gossip.constants.heartbeat_seconds", lambda _count: 0.3)
    with pytest.raises(BrokenPromiseError, match="the formula gives"):
        storm(guards=lambda: [Frugal()])


def test_an_echo_that_is_taken_twice_is_caught(monkeypatch):
    def take(self, nonce, now):
        return self._sent.get(nonce)

    monkeypatch.setattr(AddressValidation, "redeem", take)
    with pytest.raises(BrokenPromiseError, match="replayed traffic changed"):
        storm("replay", "crash", guards=list)


def test_an_observer_that_is_believed_is_caught(monkeypatch):
    find = KeyRing.find

    def promoting(self, wanted):
        key = find(self, wanted)
        return replace(key, role=Role.MEMBER) if key else None

    monkeypatch.setattr(KeyRing, "find", promoting)
    with pytest.raises(BrokenPromiseError, match="without a member's key changed"):
        storm("intruder", guards=list)


def test_a_name_that_is_no_factorys_is_caught(monkeypatch):
    monkeypatch.setattr(Membership, "find_or_add", _misread)
    with pytest.raises(BrokenPromiseError, match="strangers"):
        storm("crash", guards=lambda: [Strange()])


def _misread(self, origin):
    self._add(f"{origin.name}.", origin.epoch, self._core.now)


def test_tables_that_stay_apart_are_caught(monkeypatch):
    def never(repair):
        repair.next_at += 1.0

    monkeypatch.setattr(AntiEntropy, "wake", never)
    monkeypatch.setattr(Pulls, "note_gap", lambda *_: None)
    with pytest.raises(BrokenPromiseError, match="into the calm"):
        storm("loss", "partition", guards=list)


def test_contents_that_differ_under_one_mark_are_caught(monkeypatch):
    make_room, asked = replication._make_room, itertools.count()

    def forgetful(known, target):
        return make_room(known, target) and (known.itself or next(asked) % 2 == 0)

    monkeypatch.setattr(replication, "_make_room", forgetful)
    with pytest.raises(BrokenPromiseError, match="differ in what they hold"):
        storm(guards=lambda: [TablesEqual(most=12)])


@pytest.mark.slow
def test_an_agent_that_never_yields_a_claim_is_caught(monkeypatch):
    monkeypatch.setattr("vacnet.agent.claims.must_yield", lambda *_: False)
    monkeypatch.setattr("vacnet.agent.claims.wait_seconds", lambda *_: 0.0)
    plan = Plan(1, 8, frozenset({"delay"}), 120.0, agents=True)
    with pytest.raises(BrokenPromiseError, match="two machines on one ticket"):
        run_plan(plan, lambda: [OneMachineATicket()])
