"""A machine that an engine shows after the start takes its room at once, as if it had been restored."""

import random

import pytest
from msgspec.structs import replace

from tests.simulation.world import Scenario, World
from vacnet.agent import scheduler
from vacnet.agent.agent import Agent
from vacnet.agent.events import (
    AgentSettings,
    KeysChanged,
    MachineAdopted,
    MachineEnded,
    MachineStarted,
    Restored,
    RestoredMachine,
    SettingsChanged,
    StartMachine,
    Ticket,
    Woke,
)
from vacnet.config.model import Proof, Target
from vacnet.gossip.broadcast import is_urgent
from vacnet.gossip.rows import BackoffWindow, TargetRow
from vacnet.outcomes import Ending, Policy, judge
from vacnet.view.space import view_of
from vacnet.view.why import why_of

NOW = 1000.0


def _settings(share):
    target = Target(name="work", target_share=share)
    return AgentSettings(space="s", factory="f.example", processors=4, targets=(target,))


def _agent():
    """Return an agent that starts nothing by itself: the share of its target is 0."""
    restored = Restored(epoch=1, instance=b"12345678")
    return Agent(_settings(0.0), restored, KeysChanged(()), random.Random(1), NOW)


def _machine(target="work", processors=3):
    return RestoredMachine(
        uuid="u-1",
        target=target,
        processors=processors,
        created_at=NOW - 50.0,
        started_at=NOW - 40.0,
        proved_at=None,
        ticket=Ticket(0, "", -1),
    )


def _free(agent):
    return view_of(agent, NOW).factories[0].processors_free


def _starts(agent):
    """Return how many machines it starts within a while once its target has a share."""
    agent.handle(SettingsChanged(_settings(1.0)), NOW)
    at, starts = NOW, 0
    for _ in range(50):
        at = max(at + 0.1, min(agent.next_timer(), at + 5.0))
        agent.handle(Woke(), at)
        starts += sum(isinstance(effect, StartMachine) for effect in agent.effects())
    return starts


def test_its_processors_are_taken_at_once_and_once_only():
    agent = _agent()
    agent.handle(MachineAdopted(_machine()), NOW)
    assert _free(agent) == 1
    agent.handle(MachineAdopted(_machine()), NOW)
    assert _free(agent) == 1
    assert view_of(agent, NOW).targets[0].machines_running == 1


def test_nothing_is_started_on_the_room_that_it_has():
    crowded, empty = _agent(), _agent()
    crowded.handle(MachineAdopted(_machine(processors=4)), NOW)
    assert _starts(crowded) == 0
    assert _starts(empty) > 0


def test_a_target_that_is_not_offered_any_more_counts_too():
    agent = _agent()
    agent.handle(MachineAdopted(_machine("gone")), NOW)
    assert _free(agent) == 1
    assert {target.name for target in view_of(agent, NOW).targets} == {"work", "gone"}


def test_its_end_gives_the_room_back_and_counts():
    agent = _agent()
    agent.handle(MachineAdopted(_machine()), NOW)
    outcome = judge(Ending(lived_seconds=40.0, message=b"200 done\n"), Policy(fizzle_seconds=600))
    agent.handle(MachineEnded("u-1", outcome, 40.0), NOW + 1)
    assert _free(agent) == 4
    assert [one.code for one in view_of(agent, NOW + 1).targets[0].outcomes] == [200]


@pytest.mark.parametrize(("news", "urgent"), [({}, False), ({"claim": 0}, True), ({"tickets": 1}, True)])
def test_the_first_row_of_a_target_is_urgent_only_if_it_takes_a_ticket(news, urgent):
    window = BackoffWindow(3, "f.example", opened_at=NOW, length_seconds=60, streak=1)
    assert is_urgent(None, TargetRow(target="work", window=window, **news), "f.example") is urgent


def test_who_lacks_room_is_told_which_target_has_it_and_until_when():
    agent = _agent()
    agent.handle(MachineAdopted(replace(_machine("atlas", processors=4), deadline_at=NOW + 3600.0)), NOW)
    agent.handle(SettingsChanged(_settings(1.0)), NOW + 1.0)
    why = why_of(agent, "work", NOW + 1.0)
    assert why.reason.rule == "fit.none"
    assert [(one.target, one.processors) for one in why.holders] == [("atlas", 4)]
    assert why.room_in == 3599.0


def test_the_age_of_a_machine_that_never_asked_what_to_do_is_no_proof_before_it_asks():
    """As one whose image boots with UEFI only hangs in the BIOS for ever."""
    target = Target(name="work", target_share=0.0, proof=Proof.FIZZLE, fizzle_seconds=60)

    def proofs(*news, seconds):
        settings = AgentSettings(space="s", factory="f.example", processors=4, targets=(target,))
        restored = Restored(epoch=1, instance=b"12345678")
        agent = Agent(settings, restored, KeysChanged(()), random.Random(1), NOW)
        agent.handle(MachineAdopted(replace(_machine(), created_at=NOW, started_at=None)), NOW)
        for at, event in news:
            agent.handle(event, NOW + at)
        agent.handle(Woke(), NOW + seconds)
        return agent.scheduler.targets["work"].local.proof_at is not None

    silent, heard = MachineStarted("u-1", silent=True), MachineStarted("u-1")
    end = judge(Ending(lived_seconds=900.0, message=None, stopped="never asked"), Policy(fizzle_seconds=60))
    assert proofs((0, heard), seconds=900)
    assert not proofs((0, silent), seconds=900)
    assert not proofs((0, silent), (900, MachineEnded("u-1", end, 900.0)), seconds=901)
    assert proofs((0, silent), (30, heard), seconds=900)


@pytest.mark.medium
def test_joining_a_space_does_not_list_its_members_once_for_each_of_them(monkeypatch):
    world = World(Scenario(factories=30), 1, ())
    for node in world.nodes[:-1]:
        node.boot()
    world.clock.run_until(20.0)
    lists, members_of = [], scheduler.members_of
    monkeypatch.setattr(
        scheduler, "members_of", lambda table, now: lists.append(table) or members_of(table, now)
    )
    world.nodes[-1].boot()
    world.clock.run_until(40.0)
    table = world.nodes[-1].agent.gossip.table
    assert len(table.factories) == 30
    assert sum(one is table for one in lists) < 10
