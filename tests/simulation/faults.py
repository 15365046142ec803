"""Faults: what befalls machines, factories and their network.

A scenario names the faults that it wants, each a function of a world or node. A storm draws them from
`EVENTS`: each draws from its own generator, counts what took effect, and does nothing any more once it is
calm; `end` ends what goes on.

The list is that of TigerBeetle's simulator and of the tests of gossip libraries.
"""

from __future__ import annotations

from copy import copy
from functools import partial
from random import Random

from msgspec.structs import replace

from tests.simulation import strangers
from tests.simulation.gossip_only import GossipOnly
from vacnet.agent.events import KeysChanged, RestoredMachine, Stopping, Ticket
from vacnet.gossip.rows import BackoffWindow
from vacnet.simulate.node import Disk

# --- of machines and hosts, for scenarios ------------------------------------------------------------------

HOURS_AGO = 3.0


def unfinished(node, target=""):
    """Return the machines of a host that have not ended, of one target or of all."""
    return [
        machine
        for machine in node.machines.values()
        if machine.ended_at is None and target in ("", machine.target)
    ]


def stop_machines(node, why, target=""):
    """Stop a host's machines, as a drain or a deadline does; return how many there were."""
    stopped = unfinished(node, target)
    for machine in stopped:
        node.end_machine(machine.uuid, "", 0.0, stopped=why)
    return len(stopped)


def die(node):
    """Let a host die with its machines and its disk, for ever."""
    node.crash()
    node.disk = Disk(epoch=node.disk.epoch)
    node.machines.clear()


def power_cut(world, least, most):
    """Take the power from all hosts; each is back after a while, without its machines."""
    for node in world.nodes:
        node.crash()
        world.clock.after(world.rng.uniform(least, most), _reboot, node)


def _reboot(node):
    lost = unfinished(node)
    node.boot()
    for machine in lost:
        node.end_machine(machine.uuid, "", 0.0, stopped="the host was rebooted")


def at_work_before(node, target, count, *, open_window=None):
    """Have a host run so many proven machines from before the run; return their ids."""
    began = node.now - HOURS_AGO * 3600
    window = open_window or BackoffWindow(1, node.name, began - 1.0, 0.0, 1, open=True)
    node.disk.windows[target.name] = window
    uuids = [f"before{number}.{node.name}" for number in range(count)]
    for uuid in uuids:
        node.machines[uuid] = RestoredMachine(
            uuid=uuid,
            target=target.name,
            processors=1,
            created_at=began,
            started_at=began,
            proved_at=began + 1.0,
            ticket=Ticket(window.number, window.opener, -1),
        )
    return uuids


# --- of a storm --------------------------------------------------------------------------------------------

DAY_SECONDS = 86_400.0
PAUSE_SECONDS = (1.0, 60.0)
DOWN_SECONDS = (0.5, 90.0)
CUT_SECONDS = (10.0, 150.0)
TWIN_SECONDS = (10.0, 120.0)
ROTATION_STEP_SECONDS = 40.0
"""Between two edits of a rotation; each factory's file is edited within half of it."""
QUIET_SECONDS = 5.0
"""After the start, before the first fault: a space is there to be harmed."""
URGENT = 0.2
"""Fraction of written rows that are urgent."""
ROW_SECONDS = (20.0, 200.0)
"""Between two rows of a factory on average."""
REPLAYED = 20
RESOLVE_SECONDS = 60.0
"""Between two looks at names (chitchat's)."""


def schedule(storm):
    """Schedule the writing of rows and each fault of the plan."""
    plan, clock = storm.plan, storm.clock
    if not plan.agents:
        rng = plan.rng("rows")
        mean = rng.uniform(*ROW_SECONDS)
        for node in storm.nodes:
            clock.after(rng.uniform(0.0, mean), _write, storm, node, mean, Random(rng.random()))
    for kind, (most, act) in EVENTS.items():
        if kind in plan.faults:
            rng = plan.rng(kind)
            for _ in range(rng.randint(1, most)):
                at = rng.uniform(QUIET_SECONDS, max(QUIET_SECONDS, 0.9 * plan.seconds))
                clock.at(at, _act, storm, act, rng)
    storm.network.recording = "replay" in plan.faults


def end(storm):
    """End every fault that goes on."""
    for twin in storm.twins:
        _end_twin(storm, twin)
    for node in storm.nodes:
        node.resume()
        _resolve(storm, node)
        _boot(storm, node)
        node.give_keys(storm.keys)


def _act(storm, act, rng):
    if not storm.calm:
        act(storm, rng)


def _write(storm, node, mean, rng):
    """Write a row at a factory, and schedule its next."""
    if storm.calm:
        return
    if node.agent is not None:
        node.agent.write(rng.choice(storm.scenario.targets).name, node.now, urgent=rng.random() < URGENT)
        node.carry_out()
    storm.clock.after(rng.expovariate(1 / mean), _write, storm, node, mean, rng)


def _cut(storm, rng, *, one_way):
    if storm.network.sides or len(storm.nodes) < 2:
        return
    side = rng.sample(storm.nodes, rng.randint(1, len(storm.nodes) - 1))
    storm.network.partition([], [node.address for node in side], one_way=one_way)
    storm.clock.after(rng.uniform(*CUT_SECONDS), storm.network.partition)


def _replay(storm, rng):
    """Repeat what was delivered, to whom it was delivered: nothing of it may change anything."""
    recorded = storm.network.recorded
    for data, source, target in rng.sample(recorded, min(REPLAYED, len(recorded))):
        for node in storm.up():
            if node.address == target and not node.paused:
                storm.did["replay"] += 1
                strangers.send_in_vain(storm, node, data, source, "replayed traffic")


def _intrude(storm, rng):
    """Have somebody without a key, or with one that may only ask, say what members say."""
    for node in rng.sample(storm.up(), min(3, len(storm.up()))):
        if not node.paused:
            storm.did["intruder"] += 1
            strangers.intrude(storm, node, rng)


def _some(rng, nodes):
    return rng.choice(nodes) if nodes else None


def _pause(storm, rng):
    if node := _some(rng, storm.up()):
        seconds = rng.uniform(*PAUSE_SECONDS)
        storm.did["pause"] += 1
        longest = seconds + storm.network.conditions.longest_seconds
        storm.waited_seconds = max(storm.waited_seconds, longest)
        node.pause()
        storm.clock.after(seconds, node.resume)


def _crash(storm, rng, kind, before_boot=None):
    """Take a factory down for a while; `before_boot` changes its host meanwhile."""
    if node := _some(rng, storm.up()):
        storm.did[kind] += 1
        if kind == "leave":
            node.resume()
            node.tell(Stopping())
        node.crash(lose_disk=kind == "wiped-disk")
        if before_boot is not None:
            before_boot(node)
        storm.clock.after(rng.uniform(*DOWN_SECONDS), _boot, storm, node)


def _boot(storm, node):
    if node.agent is None and node in storm.nodes:
        node.boot()


def _step_clock(storm, rng):
    """Step a wall clock; it is looked at when a factory starts."""

    def step(node):
        node.wall_step = rng.uniform(-DAY_SECONDS, DAY_SECONDS)

    _crash(storm, rng, "clock-step", step)


def _rename(storm, rng):
    def rename(node):
        storm.retire(node)
        name = f"renamed{storm.did['rename']}.{node.settings.space}"
        node.settings = replace(node.settings, factory=name)

    _crash(storm, rng, "rename", rename)


def _move(storm, rng):
    """Give a factory another address, in the midst of its life; names are resolved again at all others."""
    if node := _some(rng, storm.nodes):
        storm.did["new-address"] += 1
        before = node.address
        node.move(storm.new_address())
        storm.moved.update({old: node.address for old, new in storm.moved.items() if new == before})
        storm.moved[before] = node.address
        for other in storm.nodes:
            storm.clock.after(rng.uniform(1.0, RESOLVE_SECONDS), _resolve, storm, other)


def _resolve(storm, node):
    """Have a factory resolve the names on its peer list again."""
    node.configure(tuple(storm.moved.get(peer, peer) for peer in node.peers))


def _rotate(storm, rng):
    """Change the member key by three edits at each factory: add, put first, take the old away."""
    if len([role for role, *_ in storm.keys.keys if role == "member"]) > 1:
        return
    storm.did["key-rotation"] += 1
    (old,) = (key for key in storm.keys.keys if key[0] == "member")
    rest = tuple(key for key in storm.keys.keys if key[0] != "member")
    new = ("member", rng.randbytes(32), storm.encryption.random() < 1 / 2)
    for number, keys in enumerate(((old, new, *rest), (new, old, *rest), (new, *rest))):
        storm.clock.after(number * ROTATION_STEP_SECONDS, _edit_keys, storm, KeysChanged(keys), rng)


def _edit_keys(storm, keys, rng):
    if storm.calm:
        return
    storm.keys = keys
    for node in storm.nodes:
        storm.clock.after(rng.uniform(0.0, ROTATION_STEP_SECONDS / 2), node.give_keys, keys)


def _change_rules(storm, rng):
    node = _some(rng, storm.up())
    if node is not None and isinstance(node.agent, GossipOnly):
        storm.did["rule-versions"] += 1
        node.agent.restate(node.now, rng.randint(1, 3))
        node.carry_out()


def _twin(storm, rng):
    """Run a copy of a factory elsewhere for a while: a cloned host."""
    if node := _some(rng, storm.up()):
        storm.did["twin"] += 1
        storm.twinned.add(node.name)
        twin = storm.add(node.name)
        twin.disk = copy(node.disk)
        twin.keys = node.keys
        twin.boot()
        storm.twins.append(twin)
        storm.clock.after(rng.uniform(*TWIN_SECONDS), _end_twin, storm, twin)


def _end_twin(storm, twin):
    if twin in storm.nodes:
        twin.crash()
        storm.retire(twin)
        storm.nodes.remove(twin)


EVENTS = {
    "partition": (3, partial(_cut, one_way=False)),
    "one-way": (3, partial(_cut, one_way=True)),
    "pause": (5, _pause),
    "clock-step": (3, _step_clock),
    "crash": (8, partial(_crash, kind="crash")),
    "wiped-disk": (4, partial(_crash, kind="wiped-disk")),
    "leave": (4, partial(_crash, kind="leave")),
    "rename": (2, _rename),
    "new-address": (3, _move),
    "key-rotation": (1, _rotate),
    "rule-versions": (10, _change_rules),
    "twin": (2, _twin),
    "replay": (10, _replay),
    "intruder": (10, _intrude),
}
"""By name: how often at most, and what it does."""
