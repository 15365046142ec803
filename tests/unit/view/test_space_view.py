"""What is shown of factories and targets: why nothing starts there, why no more is made, what each got."""

from random import Random

import pytest

from tests import wording
from tests.support.answer_builders import make_machine
from tests.unit.gossip.net import space
from vacnet.agent.agent import Agent
from vacnet.agent.events import (
    AgentSettings,
    HostChanged,
    KeysChanged,
    MachineStarted,
    Notify,
    Restored,
    StartMachine,
    Ticket,
    Woke,
)
from vacnet.agent.host_facts import HostFacts
from vacnet.agent.local_target import new_local_target
from vacnet.agent.members import members_of
from vacnet.agent.own_machine import OwnMachine
from vacnet.agent.readiness import Host
from vacnet.agent.scheduler import Scheduler
from vacnet.config.engines import Model
from vacnet.config.model import Target
from vacnet.decide.target_status import status_of
from vacnet.gossip.activity import RecentActivity
from vacnet.gossip.constants import CONFLICT_SECONDS
from vacnet.gossip.core import NameConflict
from vacnet.gossip.rows import BackoffWindow, FactoryRow, Flags, TargetRow
from vacnet.problems import Problem
from vacnet.view.space import TOO_OLD, ViewBuilder, view_of, with_marks

NOW = 1000.0
OPEN = BackoffWindow(number=1, opened_at=NOW - 60.0, length_seconds=10.0, streak=1, opener="f1", open=True)
CAPPED = Target(name="capped", target_share=1.0, max_machines_running=3)
CALM = HostFacts()
FREE = Target(name="free", target_share=1.0)


def _seen(flags):
    """Return how f0 shows f1, whose row has these flags."""
    net = space(2)
    net.gossip("f1").set_factory_row(FactoryRow(name="f1", instance=bytes(8), flags=flags), net.now)
    net.run(5.0)
    return next(one for one in _view(net.gossip("f0").table, net.now).factories if one.name == "f1")


def _view(table, now, *targets, facts=CALM, window=OPEN):
    settings = AgentSettings(space="s", factory="f0", processors=4, targets=targets)
    scheduler = Scheduler(Host(settings, now, facts=facts), table, Random(0))
    scheduler.set_settings(settings, now)
    for name, target in scheduler.targets.items():
        peers = members_of(table, now).reports(name)
        target.space.status = status_of(target.definition, window, peers, now)
    return ViewBuilder(scheduler, RecentActivity(), {}, now).view()


@pytest.mark.parametrize(
    ("flags", "note"),
    [
        (Flags.NONE, ""),
        (Flags.VETO, TOO_OLD),
        (Flags.VETO | Flags.DRAINING, f"draining, {TOO_OLD}"),
        (Flags.VETO | Flags.CONFLICT, TOO_OLD),
        (Flags.VETO | Flags.SETTLING, ""),
        (Flags.VETO | Flags.ISOLATED, TOO_OLD),
        (Flags.ISOLATED, ""),
        (Flags.TROUBLE, TOO_OLD),
    ],
)
def test_an_older_host_that_starts_nothing_is_too_old_to_say_why(flags, note):
    assert _seen(flags).note == note


@pytest.mark.parametrize(
    ("theirs", "departs", "differ"),
    [(b"other", False, True), (b"same", False, False), (b"", False, False), (b"other", True, False)],
)
def test_settings_differ_where_a_live_factory_tells_other_ones(theirs, departs, differ):
    net = space(2)
    for name, digest in (("f0", b"same"), ("f1", theirs)):
        row = FactoryRow(name=name, instance=bytes(8), settings_digest=digest)
        net.gossip(name).set_factory_row(row, net.now)
    net.run(5.0)
    if departs:
        net.gossip("f1").goodbye(net.now)
        net.run(1.0)
    seen = next(one for one in _view(net.gossip("f0").table, net.now).factories if one.name == "f1")
    assert (seen.settings_differ, "settings differ" in seen.note) == (differ, differ)


def test_a_stopped_host_is_shown_for_a_day_but_counts_for_ten_minutes():
    net = space(2)
    net.set_row("f1", _row("free", machines_running=2, processors_running=2), urgent=True)
    net.gossip("f1").goodbye(net.now)
    net.collect(net.nodes["f1"])
    net.run(1.0)
    early, late, forgotten = (
        _view(net.gossip("f0").table, net.now + ago, FREE) for ago in (590, 610, 86_500)
    )
    assert (early.factories[1].is_overdue, early.processors.total, early.processors.in_use) == (False, 16, 2)
    assert (late.factories[1].is_overdue, late.processors.total, late.processors.in_use) == (True, 8, 0)
    assert [one.name for one in forgotten.factories] == ["f0"]


@pytest.mark.parametrize("every", [10, 60, 600])
def test_each_start_elsewhere_is_counted_however_many_came_before(every):
    local, starts, counted = new_local_target(FREE, 0.0), RecentActivity(), 0
    before = local.row(0.0)
    for number in range(100):
        now = float(every * number)
        machine = OwnMachine(f"{number}", local.target, 1, Ticket(1, "f1", -1), now)
        local.add(machine)
        local.begin(machine, now)
        after = local.row(now)
        starts.row_changed("other", before, after, now)
        counted, before = counted + starts._starts.count(now), after
    assert counted == 100


def _row(target, **counts):
    return TargetRow(target=target, window=OPEN, **counts)  # type: ignore[arg-type]


def _targets(*rows):
    """Return how f0 shows two targets of which f1 has these rows."""
    net = space(2)
    for row in rows:
        net.set_row("f1", row, urgent=True)
    net.run(5.0)
    seen = _view(net.gossip("f0").table, net.now, CAPPED, FREE)
    return {target.name: target for target in seen.targets}


def test_a_target_that_fails_on_another_host_is_said_to_fail_there():
    net = space(2)
    net.set_row("f1", _row("free", error_at=net.now), urgent=True)
    net.run(5.0)
    notes = {one.name: one.note for one in _view(net.gossip("f0").table, net.now, FREE).factories}
    assert "free fails there" in notes["f1"]
    assert "fails" not in notes["f0"]


def test_an_open_target_at_its_cap_says_why_no_more_are_made():
    seen = _targets(_row("capped", machines_running=3, processors_running=3, proven_running=3), _row("free"))
    wording.check([seen["capped"].words, seen["free"].words])


def test_a_cap_that_a_dead_host_fills_names_the_way_out():
    net = space(2)
    net.set_row("f1", _row("capped", machines_running=3, processors_running=3, proven_running=3), urgent=True)
    net.run(5.0)
    wording.check(_view(net.gossip("f0").table, net.now + 120, CAPPED).targets[0].words)


def test_a_probe_that_is_claimed_is_told_with_who_starts_it():
    probing = BackoffWindow(number=1, opened_at=NOW - 60.0, length_seconds=10.0, streak=1, opener="f1")
    row = TargetRow(target="free", window=probing, claim=0, claim_at=NOW, processors_claimed=1)
    net = space(2)
    net.set_row("f1", row, urgent=True)
    net.run(5.0)
    assert _view(net.gossip("f0").table, net.now, FREE, window=probing).targets[0].words.split()[1] == "f1"


def test_a_target_held_here_says_so_before_how_it_stands_elsewhere():
    held = HostFacts(holds={"free": "held on this host since 18:07: bad image"})
    seen = _view(space(1).gossip("f0").table, NOW, FREE, facts=held).targets[0]
    there = "state in the space: open, no machine is running"
    words = f"held on this host since 18:07: bad image; {there}"
    assert (seen.state, seen.words, seen.held_here) == ("open", words, True)


def test_a_target_has_got_what_its_machines_have_and_not_what_is_claimed():
    seen = _targets(
        _row("capped", processors_running=1, processors_starting=1, machines_running=1, machines_starting=1),
        _row("free", processors_claimed=2),
    )
    assert (seen["capped"].got, seen["free"].got) == (1.0, 0.0)
    assert (seen["capped"].processors, seen["free"].processors) == (2, 0)


def test_the_end_of_a_conflict_is_told_once():
    settings = AgentSettings(space="s", factory="f1", processors=4)
    agent = Agent(settings, Restored(epoch=1, instance=bytes(8)), KeysChanged(()), Random(1), NOW)
    agent.gossip._core.emit(NameConflict("f1", "another runs"))
    agent.handle(Woke(0.0), NOW)
    for now in (NOW + 1, NOW + CONFLICT_SECONDS, NOW + CONFLICT_SECONDS + 1):
        agent.handle(Woke(0.0), now)
    told = [effect.name for effect in agent.effects() if isinstance(effect, Notify)]
    assert told == ["factory.conflict", "factory.conflict-over"]


@pytest.mark.parametrize(
    ("least", "words"),
    [(1, "needs 1 processor (this factory offers 0)"), (2, "needs 2 processors (this factory offers 0)")],
)
def test_numbers_agree_with_their_nouns(least, words):
    target = Target(name="t", target_share=1.0, min_processors=least, max_processors=least)
    settings = AgentSettings(space="s", factory="f1", processors=0, memory_bytes=1 << 40, targets=(target,))
    agent = Agent(settings, Restored(epoch=1, instance=bytes(8)), KeysChanged(()), Random(1), NOW)
    facts = HostFacts(memory_free_bytes=1 << 40, disk_free_bytes=1 << 40)
    agent.handle(HostChanged(facts), NOW)
    assert words in view_of(agent, NOW).targets[0].here


WORDS = "this version of vacnet does not support machine_model vm"
TARGETS = (
    Target(name="cern", machine_model=Model.VM, target_share=3.0),
    Target(name="hello", machine_model=Model.PROCESS, target_share=1.0),
)


def agent_with(away, now=NOW):
    settings = AgentSettings(space="s", factory="f1", processors=4, memory_bytes=1 << 33, targets=TARGETS)
    agent = Agent(settings, Restored(epoch=1, instance=bytes(8)), KeysChanged(()), Random(1), now)
    agent.handle(HostChanged(HostFacts(engines_away=away)), now)
    return agent


def targets(agent, now=NOW):
    return {target.name: target for target in view_of(agent, now).targets}


def test_it_holds_no_share_and_says_why():
    seen = targets(agent_with({Model.VM: Problem("test.broken", WORDS)}))
    assert (seen["cern"].share, seen["hello"].share) == (0.0, 1.0)
    assert seen["cern"].state == "no share"
    assert "model vm" in seen["cern"].words
    assert seen["cern"].here == WORDS


def test_where_it_can_be_made_it_holds_its_share():
    seen = targets(agent_with({}))
    assert (seen["cern"].share, seen["hello"].share) == (0.75, 0.25)


def test_an_engine_that_is_away_for_a_while_takes_no_share_from_what_was_made_with_it():
    agent = agent_with({})
    now = NOW
    while not (starts := [effect for effect in agent.effects() if isinstance(effect, StartMachine)]):
        now = max(now + 0.1, agent.next_timer())
        agent.handle(HostChanged(HostFacts()), now)
    for start in starts:
        agent.handle(MachineStarted(start.uuid), now)
    model = starts[0].target.machine_model
    agent.handle(
        HostChanged(HostFacts(engines_away={model: Problem("test.broken", "docker is restarting")})), now
    )
    assert targets(agent, now)[starts[0].target.name].share > 0


def test_a_machine_that_is_proven_by_age_is_shown_so():
    agent, now = agent_with({}), NOW
    while not (starts := [effect for effect in agent.effects() if isinstance(effect, StartMachine)]):
        now = max(now + 0.1, agent.next_timer())
        agent.handle(HostChanged(HostFacts()), now)
    agent.handle(MachineStarted(starts[0].uuid), now)
    shown = [make_machine(1, starts[0].target.name, "running", uuid=starts[0].uuid, proven=False)]
    assert not with_marks(shown, agent, now)[0].proven
    agent.handle(Woke(0.0), now + starts[0].target.fizzle_seconds + 1)
    assert with_marks(shown, agent, now)[0].proven


def test_the_machines_of_a_silent_host_are_due_to_nobody():
    net = space(2)
    net.set_row("f1", _row("free", machines_running=8, processors_running=8), urgent=True)
    net.run(5.0)
    seen = _view(net.gossip("f0").table, net.now + 120, FREE)
    assert (seen.processors.silent, seen.targets[0].due) == (8, seen.processors.idle)
