"""How the central scheduler makes room for a target that is below its share and fits nowhere.

It keeps what comes free on the host where room is expected first, judging by how long each target's machines
usually live, and asks workers there to leave if their target has `yield_seconds`. It kills nothing.
"""

from __future__ import annotations

import math
from collections.abc import Iterator

from msgspec.structs import replace

from vacnet.config.model import Target
from vacnet.decide import placement
from vacnet.decide.placement import Allocation, Resources
from vacnet.simulate.central.ledger import Host, Ledger, Machine, Room

REVIEW_SECONDS = 30.0
"""How often kept room is moved to where it is now expected first."""
AGE_PART = 0.25
"""A machine is expected to live at least this part of its age longer, as some jobs are far from usual."""


def keep_room(ledger: Ledger, target: Target) -> bool:
    """Keep room for one more machine, if the target is due it and would not get it otherwise."""
    usage = ledger.usage[target.name]
    if len(usage.kept) >= ledger.wanted(target) or usage.surplus >= -usage.margin:
        return False
    room = min(_possible_rooms(ledger, target), key=lambda room: room.expected_at, default=None)
    if room is None:
        return False
    _ask_to_leave(ledger, room.host, target, room.host.free)
    room.host.kept.append(room)
    usage.kept.append(room)
    ledger.count(room.host, room.uses, 1)
    return True


def _possible_rooms(ledger: Ledger, target: Target) -> Iterator[Room]:
    """Yield the room that each host could make, emptiest host first."""
    targets = ledger.targets.values()
    now = ledger.clock.now
    is_large = target.name in placement.large_targets(targets)
    may_ask = any(
        one.yield_seconds and ledger.usage[one.name].machines for one in targets if one is not target
    )
    hosts = (host for host in ledger.hosts if host.kind in ledger.up and host.allows(target))
    for host in sorted(hosts, key=lambda host: -host.free.processors) if is_large or may_ask else ():
        leavers = _leavers(ledger, host, target, host.free) if may_ask else None
        taken = [room.uses for room in host.kept]
        uses = [*taken, *(machine.uses for machine in host.machines.values())]
        if leavers is None and not (
            is_large and placement.frees_gradually(target, host.kind.resources, uses)
        ):
            continue
        for machine in host.machines.values():
            end = _expected_end(ledger, machine, is_asked=machine in (leavers or ()))
            taken.append(replace(machine.uses, ends_at=end))
        if (at := placement.room_at(target, host.kind.resources, taken, now)) is not None:
            yield Room(host, Allocation(target, target.min_processors), at)


def _expected_end(ledger: Ledger, machine: Machine, *, is_asked: bool) -> float:
    target = machine.uses.target
    now = ledger.clock.now
    worker = machine.worker
    workload = ledger.log.workloads[target.name]
    usual = ledger.usage[target.name].usual_seconds
    if is_asked or machine in ledger.leaving:
        return min(worker.leave_by, now + target.yield_seconds)
    if not workload.payload.stays:
        end = max(machine.began + usual, now + AGE_PART * (now - machine.began))
    elif workload.queue.waiting(now) and math.isinf(worker.leave_by):
        end = now + usual * (1 + workload.queue.waiting(now) / ledger.usage[target.name].machines)
    else:
        end = now + usual
    return min(end, worker.deadline_at)


def release(ledger: Ledger, room: Room) -> None:
    room.host.kept.remove(room)
    ledger.usage[room.uses.target.name].kept.remove(room)
    ledger.count(room.host, room.uses, -1)


def release_unneeded(ledger: Ledger) -> None:
    """Give up room for which a target has no jobs any more, or without which it has its share."""
    for room in reversed(ledger.rooms()):
        usage = ledger.usage[room.uses.target.name]
        target = ledger.targets[room.uses.target.name]
        if len(usage.kept) > ledger.wanted(target) or usage.surplus >= room.host.work(room.uses.processors):
            release(ledger, room)


def review(ledger: Ledger) -> None:
    """Stop counting on machines that have not left in time, and choose the hosts for kept room anew."""
    for machine, host in list(ledger.leaving.items()):
        if machine.worker.leave_by <= ledger.clock.now:
            ledger.count_as_staying(host, machine)
    rooms = sorted(ledger.rooms(), key=lambda room: room.expected_at)
    for room in rooms:
        release(ledger, room)
    ledger.divide()
    for room in rooms:
        keep_room(ledger, ledger.targets[room.uses.target.name])


def rooms_that_are_ready(ledger: Ledger) -> Iterator[tuple[Room, Resources]]:
    """Release and yield each kept room that has come free, with all that is free there.

    On a host, the older room is served first.
    """
    for host in dict.fromkeys(room.host for room in ledger.rooms()):
        for room in list(host.kept):
            free = placement.freed(host.free, (one.uses for one in host.kept[host.kept.index(room) :]))
            if placement.fits(room.uses.target, free):
                release(ledger, room)
                yield room, free


def _ask_to_leave(ledger: Ledger, host: Host, target: Target, free: Resources) -> None:
    for machine in _leavers(ledger, host, target, free) or ():
        machine.worker.leave_by = ledger.clock.now + machine.uses.target.yield_seconds
        ledger.count_as_leaving(host, machine)
        ledger.log.spans[machine.uuid].was_asked_to_leave = True


def _leavers(ledger: Ledger, host: Host, target: Target, free: Resources) -> list[Machine] | None:
    """Return which machines to ask so that one of `target` fits; None if too few may be asked."""
    machines = host.machines.values()
    free = placement.freed(free, (machine.uses for machine in machines if machine in ledger.leaving))
    chosen: list[Machine] = []
    for machine in machines:
        if placement.fits(target, free):
            break
        other = machine.uses.target
        is_willing = other.yield_seconds and ledger.site.payload(other.name).stays
        if (
            is_willing
            and math.isinf(machine.worker.leave_by)
            and _may_ask(ledger, host, target, [*chosen, machine])
        ):
            chosen.append(machine)
            free = placement.freed(free, (machine.uses,))
    return chosen if placement.fits(target, free) else None


def _may_ask(ledger: Ledger, host: Host, target: Target, leavers: list[Machine]) -> bool:
    """Return whether the target of the last leaver can spare it. No two targets can push each other out."""
    name = leavers[-1].uses.target.name
    taker = ledger.usage[target.name]
    giver = ledger.usage[name]
    lost = host.work(sum(one.uses.processors for one in leavers if one.uses.target.name == name))
    left = round(giver.work - lost, 6)
    has = round(taker.work + host.work(target.min_processors), 6)
    keeps_its_due = left >= round(giver.due, 6)
    both_in_their_own = left >= round(giver.own, 6) and has <= round(taker.own, 6)
    is_the_first = not taker.machines and giver.surplus > 0 and left > 0
    may_take = name != target.name and round(taker.work, 6) < round(taker.plain_due, 6)
    return may_take and (keeps_its_due or both_in_their_own or is_the_first)
