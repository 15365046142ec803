"""How the central scheduler makes room for a target that is below its share and fits nowhere.

It keeps what comes free on the host that lacks least, and asks machines there to leave if their target has
`yield_seconds`. It kills nothing.
"""

from __future__ import annotations

from collections.abc import Iterator

from vacnet.config.model import Target
from vacnet.decide import placement
from vacnet.decide.placement import Allocation, Resources
from vacnet.simulate.central.ledger import Host, Ledger, Machine


def keep_room(ledger: Ledger, target: Target) -> bool:
    """Keep room for one more machine, if the target is due it and would not get it otherwise."""
    usage = ledger.usage[target.name]
    if len(usage.kept) >= ledger.wanted(target) or usage.surplus >= 0:
        return False
    costs = dict(_costs(ledger, target))
    if not costs:
        return False
    host = min(costs, key=costs.__getitem__)
    _ask_to_leave(ledger, host, target, host.free)
    host.kept.append(Allocation(target, target.min_processors))
    usage.kept.append(host)
    ledger.count(host, host.kept[-1], 1)
    return True


def _costs(ledger: Ledger, target: Target) -> Iterator[tuple[Host, tuple[bool, int]]]:
    """Yield the hosts that can make room. Those that can ask for it cost least, then the emptiest."""
    targets = ledger.targets.values()
    is_large = placement.is_large(target, targets)
    may_ask = any(one.yield_seconds and ledger.usage[one.name].surplus > 0 for one in targets)
    for host in ledger.hosts if is_large or may_ask else ():
        if host.kind in ledger.up and host.allows(target):
            taken = [*(machine.uses for machine in host.machines.values()), *host.kept]
            if may_ask and _leavers(ledger, host, target, host.free) is not None:
                yield host, (False, -host.free.processors)
            elif is_large and placement.frees_gradually(target, host.kind.resources, taken):
                yield host, (True, -host.free.processors)


def release(ledger: Ledger, host: Host, index: int) -> None:
    """Give up a room that is kept on a host."""
    kept = host.kept.pop(index)
    ledger.usage[kept.target.name].kept.remove(host)
    ledger.count(host, kept, -1)


def release_newest(ledger: Ledger, target: Target) -> None:
    host = ledger.usage[target.name].kept[-1]
    release(ledger, host, max(n for n, one in enumerate(host.kept) if one.target.name == target.name))


def release_unneeded(ledger: Ledger) -> None:
    """Give up room for which a target has no jobs any more, or without which it has its share."""
    for name, usage in ledger.usage.items():
        target = ledger.targets[name]
        while usage.kept and (
            len(usage.kept) > ledger.wanted(target)
            or usage.surplus >= usage.kept[-1].work(target.min_processors)
        ):
            release_newest(ledger, target)


def rooms_that_are_ready(ledger: Ledger) -> Iterator[tuple[Host, Target, Resources]]:
    """Release and yield each kept room that has come free. For the others, ask machines that may leave now.

    On a host, the older room is served first.
    """
    for host in dict.fromkeys(host for usage in ledger.usage.values() for host in usage.kept):
        index = 0
        while index < len(host.kept):
            target, room = host.kept[index].target, placement.freed(host.free, host.kept[index:])
            if placement.fits(target, room):
                release(ledger, host, index)
                yield host, target, room
            else:
                _ask_to_leave(ledger, host, target, room)
                index += 1


def _ask_to_leave(ledger: Ledger, host: Host, target: Target, room: Resources) -> None:
    for machine in _leavers(ledger, host, target, room) or ():
        other = machine.uses.target
        machine.worker.leave_by = ledger.clock.now + other.yield_seconds
        ledger.usage[other.name].work -= host.work(machine.uses.processors)
        ledger.log.spans[machine.uuid].was_asked_to_leave = True


def _leavers(ledger: Ledger, host: Host, target: Target, room: Resources) -> list[Machine] | None:
    """Return which machines to ask so that one of `target` fits; None if too few may be asked."""
    machines = host.machines.values()
    room = placement.freed(room, (machine.uses for machine in machines if machine.is_leaving))
    chosen: list[Machine] = []
    for machine in (one for one in machines if one.uses.target.yield_seconds and not one.is_leaving):
        if placement.fits(target, room):
            break
        if _may_ask(ledger, host, target, [*chosen, machine]):
            chosen.append(machine)
            room = placement.freed(room, (machine.uses,))
    return chosen if placement.fits(target, room) else None


def _may_ask(ledger: Ledger, host: Host, target: Target, leavers: list[Machine]) -> bool:
    """Return whether the target of the last leaver keeps its share.

    For a target that has nothing, it is enough if the other is above its share now and keeps something.
    """
    name = leavers[-1].uses.target.name
    own, other = ledger.usage[target.name], ledger.usage[name]
    lost = host.work(sum(one.uses.processors for one in leavers if one.uses.target.name == name))
    has_nothing = own.machines == len(own.kept) and own.kept in ([], [host])
    is_enough = has_nothing and other.surplus > 0 and round(other.work - lost, 6) > 0
    return name != target.name and (other.surplus >= round(lost, 6) or is_enough)
