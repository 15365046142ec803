"""A host that works goes on working: what it loses when others leave, die, cannot be heard or never were.

The section "When a host starts no machines" of `docs/development/decisions/host-failures.md` has a table
with a row for each case.
"""

from __future__ import annotations

from collections import Counter
from collections.abc import Callable
from itertools import pairwise
from pathlib import Path

import pytest

from tests.simulation.checkers import Counts
from tests.simulation.decide_space import target
from tests.simulation.faults import die
from tests.simulation.payloads import Scripted, says, works
from tests.simulation.world import Scenario, World, run
from vacnet.agent.agent import Agent
from vacnet.agent.events import Stopping
from vacnet.gossip.membership import MetMember
from vacnet.gossip.rows import BackoffWindow, Flags

PAGE = Path(__file__).parents[2] / "docs/development/decisions/host-failures.md"
AT, SECONDS = 20.0, 40.0
"""When it happens, and how long the first host is watched then: silence is noticed after 15 seconds."""
USUAL_SECONDS = 5.0
"""Between two starts of a host with one processor, whose jobs take three."""
ABSENT = ("10.9.9.9", 8884)


def _restart(node):
    node.tell(Stopping())
    node.crash()
    node.boot()


def _restart_first(world):
    _restart(world.nodes[0])


def _list_absent(world):
    world.nodes[0].configure((ABSENT,))


def _restart_with_absent(world):
    _list_absent(world)
    _restart_first(world)


def _remove_second(world):
    world.nodes[1].tell(Stopping())
    world.nodes[1].crash()


def _remove_second_and_restart(world):
    _remove_second(world)
    world.clock.after(1.0, _restart_first, world)


def _second_dies(world):
    die(world.nodes[1])


def _cut_all(world):
    world.network.partition(*([node.address] for node in world.nodes))


def _restart_each(world):
    for number, node in enumerate(world.nodes):
        world.clock.after(10.0 * number, _restart, node)


def _power_cut(world):
    for node in world.nodes:
        node.crash()
        node.boot()


def _power_cut_and_dead_switch(world):
    _cut_all(world)
    _power_cut(world)


CASES: dict[str, tuple[int, Callable[[World], None], int]] = {
    "a space's only host is restarted": (1, _restart_first, 0),
    "the only host lists a peer that is down or misspelt": (1, _list_absent, 0),
    "the same host is then restarted": (1, _restart_with_absent, 15),
    "one of two hosts dies": (2, _second_dies, 0),
    "one of two hosts is removed": (2, _remove_second, 0),
    "the remaining host is then restarted": (2, _remove_second_and_restart, 15),
    "a dead switch: every host is cut off": (3, _cut_all, 0),
    "a rolling restart of all hosts": (3, _restart_each, 0),
    "a power cut, after which hosts and network come back": (3, _power_cut, 0),
    "a power cut, after which the network stays down": (3, _power_cut_and_dead_switch, 15),
}
"""By the words of the page: how many hosts, what happens, and for how long the first starts nothing."""


@pytest.mark.medium
@pytest.mark.parametrize("case", CASES)
def test_a_host_loses_no_more_than_the_page_says(case):
    factories, event, lost = CASES[case]
    counts = Counts()
    scenario = Scenario(
        factories=factories,
        processors=1,
        targets=(target("work"),),
        behaviours=lambda: {"work": Scripted(lambda *_: works(2.0), trial_seconds=1.0)},
        faults=((AT, event),),
        seconds=AT + SECONDS,
        calm_seconds=0.0,
    )
    world = run(scenario, 1, counts)
    starts = [start.at for start in counts.starts if start.factory == world.nodes[0].name and start.at > AT]
    times = [AT, *starts, AT + SECONDS]
    longest = max(later - before for before, later in pairwise(times))
    assert lost <= longest <= lost + USUAL_SECONDS
    assert f"| {case} | {lost} |" in PAGE.read_text(encoding="utf-8")


@pytest.mark.parametrize("seed", range(2))
def test_who_is_left_of_two_does_not_wait_for_the_probe_of_the_dead(seed):
    died = []

    def strike(world):
        holder = next(node for node in world.nodes if node.machines)
        died.append(world.clock.now)
        die(holder)

    counts = Counts()
    scenario = Scenario(
        factories=2,
        targets=(target("slow", fizzle_seconds=3600),),
        behaviours=lambda: {"slow": Scripted(lambda *_: says(300), trial_seconds=3000)},
        faults=((AT, strike),),
        seconds=AT + SECONDS,
        calm_seconds=0.0,
    )
    run(scenario, seed, counts)
    first, second = (start.at for start in counts.starts if start.at < AT + SECONDS)  # then the dead is back
    assert first < died[0] < second <= died[0] + 20  # silence, a second by lot, a claim


@pytest.mark.medium
@pytest.mark.parametrize("ends", [1.0, 16.0])
def test_hosts_that_are_all_cut_off_do_not_probe_all_at_once(ends):
    """Each is alone, as behind a dead switch, and all know the end of one window, even while they settle."""
    hosts = 20

    def remember(world):
        _cut_all(world)
        met = tuple(MetMember(node.name, node.address) for node in world.nodes)
        for node in world.nodes:
            node.disk.members = tuple(member for member in met if member.name != node.name)
            node.disk.windows["idle"] = BackoffWindow(1, "f", node.now, ends, 1)

    counts = Counts()
    scenario = Scenario(
        factories=hosts,
        processors=1,
        targets=(target("idle", backoff=600),),
        behaviours=lambda: {"idle": Scripted(lambda *_: says(300))},
        faults=((0.0, remember),),
        seconds=16 + hosts + 2,
        calm_seconds=0.0,
    )
    run(scenario, 1, counts)
    assert len({start.factory for start in counts.starts}) == len(counts.starts) == hosts
    assert max(Counter(int(start.at) for start in counts.starts).values()) <= 2


@pytest.mark.parametrize(("event", "flags"), [(_remove_second, Flags.NONE), (_second_dies, Flags.ISOLATED)])
def test_who_said_goodbye_is_not_missed_though_the_list_names_it(event, flags):
    told = []

    def look(world):
        agent = world.nodes[0].agent
        assert isinstance(agent, Agent)
        told.append(agent.host.flags())

    def list_second(world):
        world.nodes[0].configure((world.nodes[1].address,))

    faults = ((5.0, list_second), (AT, event), (AT + 20, look))
    run(Scenario(factories=2, faults=faults, seconds=AT + 21, calm_seconds=0.0), 1)
    assert told == [flags]


def test_who_is_left_alone_probes_a_target_although_another_takes_all_room():
    """`busy` takes each free processor at once, so whoever only then begins to wait never has a turn."""
    ends = 16.0

    def remember(world):
        (node,) = world.nodes
        node.disk.members = tuple(MetMember(f"gone{n}", ("10.9.9.9", 8000 + n)) for n in range(10))
        node.disk.windows["idle"] = BackoffWindow(1, "f", node.now, ends, 1)

    counts = Counts()
    scenario = Scenario(
        factories=1,
        processors=1,
        targets=(target("busy"), target("idle", backoff=600)),
        behaviours=lambda: {
            "busy": Scripted(lambda *_: works(2.0), trial_seconds=1.0),
            "idle": Scripted(lambda *_: says(300)),
        },
        faults=((0.0, remember),),
        seconds=ends + 60,
        calm_seconds=0.0,
    )
    run(scenario, 1, counts)
    (probe,) = (start.at for start in counts.starts if start.target == "idle")
    assert ends < probe < ends + 30
