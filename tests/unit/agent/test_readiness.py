"""A factory about itself: whether it is alone, what it announces, and whom it has met."""

from random import Random

import msgspec
import pytest

from tests import wording
from vacnet.agent.agent import Agent
from vacnet.agent.events import (
    AgentSettings,
    DatagramReceived,
    HostChanged,
    KeysChanged,
    PeersChanged,
    PersistMembers,
    Restored,
    Send,
    SettingsChanged,
    Stopping,
    Woke,
)
from vacnet.agent.host_facts import HostFacts
from vacnet.agent.readiness import SETTLE_SECONDS, STALL_SECONDS, Host
from vacnet.api.rules import Rule
from vacnet.api.vetoes import Veto
from vacnet.gossip import constants
from vacnet.gossip.membership import MetMember, PeerContact
from vacnet.gossip.messages import Address
from vacnet.gossip.rows import Flags
from vacnet.problems import Problem
from vacnet.view.vetoes import explain_vetoes

NOW = 1000.0
PEER = ("192.0.2.1", 8885)
NOBODY = PeersChanged(())
LISTED, UNRESOLVED = PeersChanged((PEER,)), PeersChanged((), unresolved=1)
MET = (MetMember("f2", PEER),)


def _agent(peers, members=()):
    settings = AgentSettings(space="s", factory="f1", processors=4, memory_bytes=1 << 33, disk_bytes=0)
    restored = Restored(epoch=1, instance=bytes(8), members=members)
    agent = Agent(settings, restored, KeysChanged(()), Random(1), NOW)
    agent.handle(HostChanged(HostFacts(memory_free_bytes=1 << 33, disk_free_bytes=1 << 40)), NOW)
    agent.handle(peers, NOW)
    return agent


def _rules(agent):
    return [reason.rule for reason in explain_vetoes(agent.host)]


@pytest.mark.parametrize(
    ("peers", "members", "at_first", "later"),
    [
        (NOBODY, (), [], Flags.NONE),
        (LISTED, (), ["host.settling"], Flags.ISOLATED),
        (UNRESOLVED, (), ["host.settling"], Flags.ISOLATED),
        (LISTED, MET, ["host.settling"], Flags.ISOLATED),
        (NOBODY, MET, ["host.settling"], Flags.NONE),  # taken out of the list: nobody is to be warned of it
    ],
)
def test_who_hears_nobody_listens_at_its_start_and_then_works(peers, members, at_first, later):
    agent = _agent(peers, members)
    assert _rules(agent) == at_first
    agent.handle(Woke(), NOW + SETTLE_SECONDS)
    assert _rules(agent) == []
    assert agent.host.flags() == later


@pytest.mark.parametrize("peers", [LISTED, UNRESOLVED])
def test_a_peer_that_is_listed_before_it_runs_stops_nobody(peers):
    agent = _agent(NOBODY)
    agent.handle(peers, NOW + 3600)
    assert _rules(agent) == []


@pytest.mark.parametrize(("seconds", "listens"), [(SETTLE_SECONDS - 1, []), (3600.0, ["host.settling"])])
def test_after_a_stall_who_was_alone_listens_only_if_others_may_have_come(seconds, listens):
    agent = _agent(LISTED)
    agent.handle(Woke(), NOW + 100)
    agent.handle(Woke(stalled_seconds=seconds), NOW + 100 + seconds)
    assert _rules(agent) == listens


SETTINGS = AgentSettings(space="s", factory="f", processors=4)
KEYS = KeysChanged((("member", bytes(range(32))),))
HERE, THERE = ("10.0.0.1", 995), ("10.0.0.2", 995)


def _settings(name, exclude=()):
    return AgentSettings(space="s", factory=name, processors=4, exclude=frozenset(exclude))


def _met_agent(name, members=(), now=0.0):
    restored = Restored(epoch=1, instance=name.encode(), members=members)
    return Agent(_settings(name), restored, KEYS, Random(name), now)


def _kept(agent):
    effects = agent.effects()
    return [tuple(m.name for m in one.members) for one in effects if isinstance(one, PersistMembers)]


def _wake_until(agent, end):
    """Let time pass for an agent whose datagrams reach nobody."""
    kept = []
    while (now := agent.next_timer()) < end:
        agent.handle(Woke(), now)
        kept += _kept(agent)
    return kept


def _exchange(one, other, now):
    """Carry datagrams between two until none is left; return what `one` keeps."""
    kept: list[tuple[str, ...]] = []
    sides: list[tuple[Agent, Address, Agent]] = [(one, HERE, other), (other, THERE, one)]
    for _ in range(20):
        for sender, address, receiver in sides:
            for effect in sender.effects():
                if isinstance(effect, Send):
                    receiver.handle(DatagramReceived(effect.data, address), now)
                elif isinstance(effect, PersistMembers) and sender is one:
                    kept.append(tuple(member.name for member in effect.members))
    return kept


@pytest.mark.slow
def test_a_member_met_is_kept_and_forgotten_after_a_day_of_silence():
    one, other = _met_agent("one", (MetMember("other", THERE),)), _met_agent("other")
    one.handle(Woke(), 0.1)
    _exchange(one, other, 0.1)
    assert "other" in one.gossip.table.factories
    kept = _wake_until(one, 0.1 + constants.FORGET_SECONDS + 200.0)
    assert kept[-1] == ()


@pytest.mark.slow
def test_a_member_that_is_never_met_again_is_forgotten_after_a_day():
    one = _met_agent("one", (MetMember("gone", THERE),))
    assert _wake_until(one, constants.FORGET_SECONDS - 100.0) == []
    assert _wake_until(one, constants.FORGET_SECONDS + 200.0) == [()]


def test_a_member_that_left_is_waited_for_at_the_next_start_only_for_ten_minutes():
    one, other = _met_agent("one", (MetMember("other", THERE),)), _met_agent("other")
    one.handle(Woke(), 0.1)
    _exchange(one, other, 0.1)
    other.handle(Stopping(), 1.0)
    _exchange(one, other, 1.0)
    left_for = constants.DEPARTED_COUNTED_SECONDS
    assert _wake_until(one, left_for - 1.0) == []
    assert _wake_until(one, left_for + 60.0) == [()]


def test_a_member_that_is_excluded_is_forgotten_at_once():
    one, other = _met_agent("one", (MetMember("other", THERE),)), _met_agent("other")
    one.handle(Woke(), 0.1)
    _exchange(one, other, 0.1)
    one.handle(SettingsChanged(_settings("one", ["other"])), 1.0)
    assert _kept(one)[-1] == ()


@pytest.mark.parametrize(
    "count", [constants.SAVED_MEMBERS_MAX - 1, constants.SAVED_MEMBERS_MAX, 2 * constants.SAVED_MEMBERS_MAX]
)
def test_no_more_members_are_kept_than_so_many_and_the_newest_is(count):
    before = tuple(MetMember(f"m{n}", (f"10.1.{n // 250}.{1 + n % 250}", 995)) for n in range(count))
    one, other = _met_agent("one", (*before, MetMember("first", THERE))), _met_agent("other")
    one.handle(Woke(), 0.1)
    kept = _exchange(one, other, 0.1)[-1]
    assert len(kept) == min(constants.SAVED_MEMBERS_MAX, count + 2)
    assert kept[-1] == "other"


# --- vetoes -----------------------------------------------------------------------------------------------


def _host(facts, **settings):
    return Host(AgentSettings(space="s", factory="f1", processors=8, **settings), NOW, HostFacts(**facts))


def _vetoes(host, before=()):
    host.vetoes = tuple(before)
    host.update(PeerContact(0, None), NOW)
    return [reason.rule for reason in explain_vetoes(host)]


def test_a_healthy_host_has_no_veto():
    assert _vetoes(_host({})) == []


@pytest.mark.parametrize(
    ("load", "processors", "vetoes"),
    [
        (10.0, 0, []),
        (10.1, 0, ["host.overload"]),
        (10.1, 2, ["host.overload"]),  # a factory may have more processors than its host
        (64.0, 64, []),  # others are busy on their part of the host
        (80.1, 64, ["host.overload"]),
    ],
)
def test_the_load_is_compared_with_all_processors_of_the_host(load, processors, vetoes):
    assert _vetoes(_host({"load": load, "processors": processors})) == vetoes


def test_the_veto_ignores_the_excess_but_the_row_has_the_whole_load():
    host = _host({"load": 40.0, "load_excess": 31.0})
    assert _vetoes(host) == []
    assert host.row(b"", 0).load == 40.0
    assert host.set_facts(HostFacts(load=41.0, load_excess=32.0))
    assert not host.set_facts(HostFacts(load=41.0, load_excess=30.0))
    assert _vetoes(host) == ["host.overload"]
    wording.check([reason.words for reason in explain_vetoes(host)])


@pytest.mark.parametrize(("load", "stays"), [(9.9, True), (9.0, False)])
def test_overload_ends_only_a_tenth_below_its_limit(load, stays):
    host = _host({"load": load})
    assert _vetoes(host) == []
    assert (_vetoes(host, before=["host.overload"]) == ["host.overload"]) is stays


def test_within_the_margin_the_words_tell_when_machines_start_again():
    host = _host({"load": 9.9, "memory_free_bytes": 105}, memory_free_bytes_min=100)
    _vetoes(host, before=["host.overload", "host.memory"])
    wording.check([reason.words for reason in explain_vetoes(host)])


def test_memory_and_disk_have_the_same_margin():
    free = {"memory_free_bytes": 105, "disk_free_bytes": 99}
    host = _host(free, memory_free_bytes_min=100, disk_free_bytes_min=100)
    assert _vetoes(host) == ["host.disk"]
    assert _vetoes(host, before=["host.memory"]) == ["host.memory", "host.disk"]


def test_room_is_of_no_use_on_a_disk_that_takes_no_files():
    host = _host({"vetoes": {Veto.DISK: Problem("disk.no-inodes", "no files")}})
    assert _vetoes(host) == ["host.disk"]
    assert explain_vetoes(host)[0].words == "no files"


def test_every_veto_has_words_and_they_come_in_an_order():
    facts = {
        "vetoes": {Veto.SETTINGS: Problem("settings.restricted", "bad")},
        "deadline_at": NOW,
        "load": 99.0,
    }
    lacking = {"memory_free_bytes": 0, "disk_free_bytes": 0}
    host = _host({**facts, **lacking}, memory_free_bytes_min=1, disk_free_bytes_min=1)
    host.note_conflict("twin", NOW)
    host.update(PeerContact(1, None), NOW)
    rules = ["settings", "conflict", "deadline", "settling", "overload", "memory", "disk"]
    assert [reason.rule for reason in explain_vetoes(host)] == [f"host.{rule}" for rule in rules]
    assert all(reason.words for reason in explain_vetoes(host))


def test_a_drain_that_has_a_deadline_is_one_reason():
    host = _host({"draining": "new disks", "deadline_at": NOW})
    host.update(PeerContact(1, None), NOW)
    rules = [reason.rule for reason in explain_vetoes(host)]
    assert rules[0] == "host.draining"
    assert "host.deadline" not in rules


def test_of_all_texts_about_a_host_only_the_reasons_of_the_admin_get_into_its_note():
    secret = Problem("test.secret", "SECRET", "SECRET")
    fields = msgspec.structs.fields(HostFacts)
    texts = {one.name: "SECRET" for one in fields if one.type is str}
    problems = {one.name: secret for one in fields if one.type == Problem | None}
    tables = {one.name: {"SECRET": secret} for one in fields if "Mapping" in str(one.type)}
    assert "trouble" in problems
    assert "blocked" in tables
    tables["vetoes"] = dict.fromkeys((Veto.SETTINGS, Veto.CRASHES, Veto.DISK), secret)
    orders = {"draining": "new disks", "holds": {"atlas": "held: bad image"}}
    host = _host(texts | problems | tables | orders)
    host.note_conflict("SECRET", NOW)
    host.update(PeerContact(0, None), NOW)
    row = host.row(bytes(8), 0, suspect=True)
    assert "SECRET" not in repr(row)
    assert row.flags & Flags.TROUBLE
    wording.check(row.note)


@pytest.mark.parametrize(
    ("free", "before", "is_short"),
    [(100, False, False), (99, False, True), (109, True, True), (110, True, False)],
    ids=["at the limit", "below it", "within the margin", "beyond the margin"],
)
@pytest.mark.parametrize(("veto", "name"), [(Veto.MEMORY, "memory"), (Veto.DISK, "disk")])
def test_a_shortage_begins_below_its_limit_and_ends_a_tenth_above(veto, name, free, before, is_short):
    host = _host({f"{name}_free_bytes": free}, **{f"{name}_free_bytes_min": 100})
    assert _vetoes(host, before=[veto] * before) == [veto] * is_short


@pytest.mark.parametrize(("deadline_at", "vetoes"), [(None, []), (NOW + 1, []), (NOW, [Veto.DEADLINE])])
def test_the_veto_of_a_deadline_begins_at_its_time(deadline_at, vetoes):
    assert _vetoes(_host({"deadline_at": deadline_at})) == vetoes


def test_a_conflict_ends_when_the_namesake_has_been_quiet_for_long_enough():
    host = _host({})
    host.note_conflict("twin", NOW)
    host.update(PeerContact(0, None), NOW)
    assert host.is_conflicted
    assert host.wake_at == NOW + constants.CONFLICT_SECONDS
    host.update(PeerContact(0, None), host.wake_at)
    assert not host.is_conflicted


@pytest.mark.parametrize(
    ("contact", "seconds", "is_settling"),
    [
        pytest.param(PeerContact(0, None), 0, False, id="it expects nobody"),
        pytest.param(PeerContact(0, None, missing=True), SETTLE_SECONDS - 1, True, id="a peer is missing"),
        pytest.param(PeerContact(0, None, met=["f2"]), SETTLE_SECONDS - 1, True, id="it has met another"),
        pytest.param(PeerContact(0, None, missing=True), SETTLE_SECONDS, False, id="nobody has answered"),
        pytest.param(PeerContact(1, None), 3600, True, id="a peer is live, but there was no sync"),
        pytest.param(PeerContact(1, NOW - 1), 0, True, id="the sync was before a stall"),
        pytest.param(PeerContact(1, NOW), 0, False, id="it has synced"),
    ],
)
def test_a_factory_settles_until_it_knows_what_the_others_do(contact, seconds, is_settling):
    host = _host({})
    host.update(contact, NOW + seconds)
    assert host.is_settling is is_settling


@pytest.mark.parametrize(
    ("missing", "seconds", "is_isolated"),
    [(True, SETTLE_SECONDS, True), (True, 0, False), (False, SETTLE_SECONDS, False)],
    ids=["a peer is missing", "it is still listening", "it expects nobody"],
)
def test_a_factory_is_isolated_once_it_has_listened_in_vain(missing, seconds, is_isolated):
    host = _host({})
    host.update(PeerContact(0, None, missing=missing), NOW + seconds)
    assert host.is_isolated is is_isolated


@pytest.mark.parametrize(("seconds", "settles"), [(STALL_SECONDS, False), (STALL_SECONDS + 1, True)])
def test_beside_a_live_peer_a_factory_settles_again_after_a_stall(seconds, settles):
    host = _host({})
    contact = PeerContact(1, NOW)
    host.update(contact, NOW)
    assert host.stalled(seconds, NOW + 60) is settles
    host.update(contact, NOW + 60)
    assert host.is_settling is settles


@pytest.mark.parametrize(
    ("facts", "is_routine"),
    [
        pytest.param({"load": 1.0}, True, id="a new load"),
        pytest.param({}, False, id="no new measurement"),
        pytest.param({"load": 99.0}, False, id="a load beyond its limit"),
        pytest.param({"load": 1.0, "draining": "new fans"}, False, id="an order"),
    ],
)
def test_only_measurements_that_cross_no_limit_are_routine(facts, is_routine):
    assert _host({}).set_facts(HostFacts(**facts)) is is_routine


@pytest.mark.parametrize(
    ("delay", "free", "total", "announced", "in_reserve"),
    [(0, 3, 8, 3, 0), (0, -2, 8, 0, 0), (60, 3, 5, 0, 3)],
    ids=["usually", "overfull", "in reserve"],
)
def test_a_row_offers_only_processors_that_any_target_may_get(delay, free, total, announced, in_reserve):
    row = _host({}, overflow_after_seconds=delay).row(b"", free)
    assert row.processors_total == total
    assert row.processors_free == announced
    assert row.processors_in_reserve == in_reserve


@pytest.mark.parametrize(
    ("facts", "do_leave"),
    [
        pytest.param({"draining": "new fans"}, True, id="a drain"),
        pytest.param({"blocked": {Rule.HEALTH_FAILED: {"": Problem("t.t", "fails")}}}, True, id="its check"),
        pytest.param({"vetoes": {Veto.SETTINGS: Problem("t.t", "a typing error")}}, False, id="bad settings"),
        pytest.param({"load": 99.0}, False, id="a high load"),
    ],
)
def test_workers_leave_only_a_host_on_which_the_admin_wants_no_job_begun(facts, do_leave):
    host = _host(facts)
    assert _vetoes(host)
    assert bool(host.why_workers_leave) is do_leave
