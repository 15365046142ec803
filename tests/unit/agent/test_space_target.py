"""Which factories count, for what, and how much their processors are worth."""

import pytest
from msgspec.structs import replace

from tests.unit.agent.test_local_target import outcome
from tests.unit.gossip.net import row_of, space
from vacnet.agent.events import AgentSettings, Ticket
from vacnet.agent.local_target import new_local_target
from vacnet.agent.members import members_of
from vacnet.agent.own_machine import OwnMachine
from vacnet.agent.space_target import new_space_target
from vacnet.config.model import Target
from vacnet.decide.backoff import Scale
from vacnet.decide.target_status import status_of
from vacnet.decide.tickets import DRAW_SECONDS
from vacnet.gossip.constants import DEPARTED_COUNTED_SECONDS, FORGET_SECONDS
from vacnet.gossip.rows import BackoffWindow, FactoryRow
from vacnet.gossip.table import Table

TARGET = Target(name="work", target_share=1.0)
RUNS = {"machines_running": 3, "processors_running": 3, "can_start": 5, "tickets": 1}


def _space():
    """Return f0 and f1, of which f1 runs three machines, holds ticket 0, and could start five more."""
    net = space(2)
    net.set_row("f1", row_of("work", net.now, **RUNS), urgent=True)
    net.run(5.0)
    assert _free(net) == 8.0
    assert _status(net).candidates == ("f1",)
    return net


def _free(net):
    return members_of(net.gossip("f0").table, net.now).free_work(8, lambda _processors: DRAW_SECONDS)


def _status(net, later=0.0):
    """Return how the target stands for f0, also if nothing more is heard for so many seconds."""
    now = net.now + later
    peers = members_of(net.gossip("f0").table, now).reports("work")
    window = peers[0].row.window if peers else row_of("work", now).window
    return status_of(TARGET, window, peers, now)


def _leave(net):
    net.gossip("f1").goodbye(net.now)
    net.collect(net.nodes["f1"])
    net.run(0.1)


def _fall_silent(net):
    net.stop("f1")
    net.run(20.0)


@pytest.mark.parametrize(
    ("go", "counted_seconds"), [(_leave, DEPARTED_COUNTED_SECONDS), (_fall_silent, FORGET_SECONDS)]
)
def test_room_and_candidacy_end_at_once_and_what_it_runs_counts_on(go, counted_seconds):
    net = _space()
    go(net)
    assert _free(net) == 0.0
    stands = _status(net)
    assert stands.candidates == ()
    assert (stands.machines_running, stands.processors, stands.taken) == (3, 3, 1)
    assert _status(net, counted_seconds - 60.0).machines_running == 3
    assert _status(net, counted_seconds + 60.0).machines_running == 0


def test_own_processors_count_by_their_weight():
    local = new_local_target(Target(name="t", target_share=1.0), 0.0)
    local.add(OwnMachine("u", local.target, 4, Ticket(0, "", 0), 0.0))
    settings = AgentSettings(space="s", factory="f", processors=8, weight=2.5)
    target = new_space_target(local, "f", 0.0)
    list(target.update(settings, members_of(Table(FactoryRow(name="f"), 1, 0.0), 1.0), Scale(), Scale, 1.0))
    assert target.status.processors == 4
    assert target.status.work == 10.0


@pytest.mark.parametrize(
    ("others", "number"),
    [
        ({"proven_running": 3}, 1),
        ({"proven_running": 0}, 2),
        ({"proven_running": 3, "uncontradicted": 1}, 2),
        ({"proven_running": 3, "noworks": 1}, 2),
    ],
)
def test_noworks_of_one_host_alone_close_no_target_on_which_others_work(others, number):
    net = space(2)
    opened = BackoffWindow(1, "f1", net.now - 100.0, 60.0, 1, open=True)
    net.set_row("f1", replace(row_of("work", net.now, **others), window=opened), urgent=True)
    net.run(5.0)
    local = new_local_target(TARGET, net.now)
    local.adopt(opened)
    target = new_space_target(local, "f0", net.now)
    settings = AgentSettings(space="s", factory="f0", processors=8)
    for number_here in range(2):
        machine = OwnMachine(
            f"m{number_here}", local.target, 1, Ticket(1, "f1", -1), net.now, started_at=net.now
        )
        local.add(machine)
        local.end(machine, outcome(300), 5.0, net.now + 5.0)
    list(target.update(settings, members_of(net.gossip("f0").table, net.now), Scale(), Scale, net.now + 5.0))
    assert local.window.number == number
    assert local.back_off.no_work == (number == 1)
    assert len(local.nowork_ends) == (1 if number == 1 else 2)


def test_a_host_without_work_tries_again_soon_once_others_find_some():
    local = new_local_target(TARGET, 0.0)
    for number in range(5):
        machine = OwnMachine(f"m{number}", local.target, 1, Ticket(1, "f1", -1), 0.0, started_at=0.0)
        local.add(machine)
        local.end(machine, outcome(300), 5.0, 5.0 + number)
        local.pause_here(5.0 + number)
        local.pause_here(6.0 + number)  # nothing new
    assert local.back_off.until == 9.0 + TARGET.backoff_max_seconds
    local.learn(0.0, 0.0, 4.0, 20.0)
    assert local.back_off.until == 9.0 + TARGET.backoff_max_seconds
    local.learn(0.0, 0.0, 10.0, 20.0)
    assert local.back_off.until == 20.0 + TARGET.backoff_seconds
