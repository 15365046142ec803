"""The step `Room` of `vacnet why`: who has the room that a target needs, and what is done about it."""

from __future__ import annotations

from vacnet.api.shortage import Shortage
from vacnet.api.why import RoomFacts, RoomHolder, Why
from vacnet.console import model
from vacnet.decide.backoff import WindowState
from vacnet.decide.resources import Resource
from vacnet.decide.tickets import NO_CAP
from vacnet.quantities import duration, plural


def room_remedy(why: Why) -> str:
    """Return what helps if machines of other targets take up the room."""
    shortage = why.shortage
    if shortage is None:
        return _wait_for(why.holders[0], why)
    if shortage.turn:
        return "wait; to avoid turns, add a host, or set min_machines_running so that a worker always runs"
    if shortage.probe:
        return (
            "wait: a machine of another target then leaves after its job, or at the end of its turn; "
            f"if {why.target} has work now, run `vacnet target wake {why.target}`"
        )
    if not (others := shortage.others(why.target)):
        return "for more machines, add a host, or lower what each machine needs"
    givers = [one.target for one in others if one.can_leave or one.leaving or not one.staying]
    if holder := next((one for name in givers for one in why.holders if one.target == name), None):
        return _wait_for(holder, why)
    return f"add a host, or lower min_machines_running of {others[0].target}, whose workers never give way"


def _wait_for(holder: RoomHolder, why: Why) -> str:
    if holder.stays and why.minimum and why.minimum.missing:
        return f"wait: a minimum comes first, so workers of {holder.target} leave after their jobs"
    if holder.stays:
        return (
            f"wait: if {why.target} has work, idle workers of {holder.target} give way, and those above its "
            "share are asked to leave after their jobs"
        )
    if holder.yield_seconds:
        unseen = why.queue is None and why.window.state == WindowState.PROBING
        wake = f"; if it has work, run `vacnet target wake {why.target}`" if unseen else ""
        return (
            f"wait: if {why.target} has shown work and is below its share for a minute, machines of "
            f"{holder.target} above its share are asked to leave within "
            f"{duration(holder.yield_seconds)}{wake}"
        )
    return (
        f"wait, or end a machine of {holder.target} (`vacnet machines`, `vacnet stop`); to wait less in "
        f"future, lower max_wallclock_seconds of {holder.target} ({holder.max_wallclock_seconds} now), or "
        "set its max_machines_per_factory; if its machines run many jobs each, set its yield_seconds; if "
        "they never exit when idle, set its idle_seconds"
    )


def room_lines(why: Why) -> list[str]:
    turn = why.shortage.turn if why.shortage else ""
    return [*holder_lines(why), turn, probe_line(why), *taking_back_lines(why), *_room_kept(why)]


def probe_line(why: Why) -> str:
    """Return when machines of other targets may be asked to leave for the target's probe, and why then."""
    shortage = why.shortage
    return f"{shortage.probe}, {shortage.probe_reason}" if shortage and shortage.probe else ""


def taking_back_lines(why: Why) -> list[str]:
    """Return where processors are being taken back for the target, and where from it."""
    places = {
        "processors being reclaimed from other targets": {one.factory: one.awaited for one in why.has},
        "processors of its machines that were asked to leave": {one.factory: one.leaving for one in why.has},
    }
    return [
        f"{what}: {model.summarize_names([f'{name} {count}' for name, count in counts.items() if count])}"
        for what, counts in places.items()
        if any(counts.values())
    ]


def holder_lines(why: Why) -> list[str]:
    """Return which other targets take up the room that this one needs, and until when."""
    has_no_jobs = why.queue is not None and why.queue.waiting == 0
    shortage = None if has_no_jobs and not (why.minimum and why.minimum.missing) else why.shortage
    if shortage and (shortage.resource != Resource.PROCESSORS or why.queue or why.minimum):
        taken = f"short of {shortage.noun}, taken by {shortage.describe_holders()}"
    elif why.holders:
        holders = [f"{one.target} with {plural(one.processors, 'processor')}" for one in why.holders]
        taken = f"taken by machines of {model.summarize_names(holders)}"
    else:
        return []
    return [f"{taken}{_until_room(why)}"]


def has_long_running(why: Why) -> bool:
    """Return whether long-running workers take room. They leave when asked, so deadlines say nothing."""
    return bool(why.queue and why.queue.slots) or any(one.stays for one in why.holders)


def _until_room(why: Why) -> str:
    if has_long_running(why):
        return ""
    if why.room_likely_in is not None:
        return f"; a machine will probably fit in {duration(why.room_likely_in)}"
    return f"; a machine will fit in {duration(why.room_in)} at the latest" if why.room_in else ""


def share_of_resource(shortage: Shortage) -> str:
    due = shortage.machines_due or 0.0
    return f"due {round(due, 1 if due >= 1 else 2):g} by its share of the {shortage.noun}"


def _room_kept(why: Why) -> list[str]:
    kept = why.kept
    if kept is None:
        return []
    quota = kept.quota
    has = sum(one.running for one in quota.contenders if one.target == why.target)
    share = sum(one.share for one in quota.contenders if one.target == why.target)
    total = sum(one.share for one in quota.contenders)
    wanted = share / total * quota.capacity if total else 0.0
    due = f"due {share:g} / {total:g} x {quota.capacity:g} = {wanted:g} in the space, has {has:g}"
    if quota.unused:
        due += f"; its counted jobs may have {quota.unused:g} more, which other targets do not use"
    elif has >= wanted:
        return [f"the target is not below its share (processors x weight): {due}", _reservation(kept)]
    group = ", capped at its group's shortfall" if kept.lack < wanted - has else ""
    more = f", and the target's own limits allow {quota.left}" if quota.left < NO_CAP else ""
    short = f"short of {plural(quota.machines_short, 'machine')}"
    rounded = "down, because it is ahead or long-running workers compete" if quota.rounds_down else "up"
    how = f"{kept.lack:g} / {quota.size:g} per machine, rounded {rounded}"
    allowed = f"so {plural(kept.allowed, 'factory')} may keep room"
    return [
        f"the target is below its share by {kept.lack:g} (processors x weight{group}): {due}",
        f"{short} ({how}); the window allows {quota.startable} now{more}, {allowed}",
        _reservation(kept),
    ]


def _reservation(kept: RoomFacts) -> str:
    """Return whether this factory keeps room for the target, and when that begins or ends."""
    if kept.processors and kept.ends_in is not None:
        return (
            f"this factory is keeping {plural(kept.processors, 'processor')} for the target, for up to "
            f"{duration(kept.ends_in)}"
        )
    if kept.starved_for is None or not kept.allowed:
        return "no room is being kept here for the target"
    starved = f"the target has been short of machines for {duration(kept.starved_for)}"
    if kept.begins_in is None:
        return f"{starved}; no room is being kept for it here"
    return (
        f"{starved}; this factory will start keeping room in {duration(kept.begins_in)}, unless a machine "
        "fits somewhere or another factory keeps room first"
    )
