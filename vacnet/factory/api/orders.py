"""The orders of admins: drain and undrain a host, hold, release and wake a target, and stop a machine.

Drains and holds are stored in the record as JSON, before the order is answered. They stay in force after
restarts, upgrades and reboots, except a drain that was ordered until the next reboot. They use wall time,
because admins do, and because it survives a reboot.

The settings apply as well: `[factory] draining` also drains the host, and if both `shutdown_time` and a drain
set a deadline, the earlier one counts.

Each answer asks the engines which machines are left, and does not conclude it from earlier orders.
"""

from __future__ import annotations

import re
import time
from collections.abc import Awaitable, Callable, Iterable, Mapping
from contextlib import suppress
from http import HTTPStatus

import msgspec

from vacnet.agent.agent import Agent
from vacnet.agent.events import HoldOrdered, Notify, PersistHold, WakeOrdered
from vacnet.api.answers import (
    DrainOrder,
    DrainState,
    HoldOrder,
    HoldState,
    RefusedError,
    StopOrder,
    Stopped,
    WakeResult,
    WakeState,
)
from vacnet.api.space import MachineState
from vacnet.config.model import Settings, Target
from vacnet.config.sections import FactorySettings
from vacnet.factory.api import wake
from vacnet.factory.host import boot_id, boot_seconds
from vacnet.fetch.downtimes import Downtimes
from vacnet.fetch.gocdb import Outage
from vacnet.gossip.constants import TEXT_BYTES_MAX
from vacnet.gossip.rows import Hold
from vacnet.machines.lifecycle import GRACE_SECONDS, State
from vacnet.machines.machine import VERDICT_REASONS
from vacnet.machines.manager import MachineManager
from vacnet.machines.spec import machine_name
from vacnet.quantities import plural
from vacnet.record.rows import MachineRecord
from vacnet.record.store import Record
from vacnet.throttle import Throttle

DRAIN_KEY = "drain"
HOLDS_KEY = "holds"
"""The keys of drains and holds in the record."""

IN_SETTINGS = "[factory] draining = true"
NEAR_SECONDS = 600.0
"""Deadlines that are nearer than this are shown with seconds."""
REASON_CHARACTERS_MAX = 200
BY_SECONDS_MAX = 366 * 86_400.0
LOCAL_TIME_MAX = 1e11
"""The largest Unix time that is converted to a date."""


# --- drains and holds, as they are stored --------------------------------------------------------------


class Drain(msgspec.Struct, frozen=True, kw_only=True):
    """A drain that an admin ordered. Times are in Unix seconds."""

    reason: str
    who: str
    since: float
    by: float | None = None
    """When the last machine must have ended. None: machines end by themselves."""
    now: bool = False
    """Whether all machines are stopped at once."""
    boot_id: str = ""
    """The boot with which the drain ends. Empty: only `vacnet undrain` ends it."""

    def summary(self) -> str:
        """Return a short description for tables, which show the deadline in a column."""
        since = clock_time(self.since)
        return f"draining since {since}{', ending machines' * self.now}: {self.reason} ({self.who})"

    def in_full(self) -> str:
        """Return a description with the deadline and what ends the drain."""
        gone = ""
        if self.by is not None:
            near = self.by - self.since < NEAR_SECONDS
            seconds = time.strftime(":%S", time.localtime(self.by)) if near else ""
            gone = f"; machines must end by {clock_time(self.by)}{seconds}"
        end = "the next reboot" if self.boot_id else "`vacnet undrain`"
        return f"{self.summary()}{gone}; the drain ends with {end}"


def decode_drain(stored: str, boot_id: str) -> Drain | None:
    """Return the drain from the record, or None if there is none or a reboot has ended it.

    Raises:
        ValueError: the record was written by an unknown version.
    """
    drain = msgspec.json.decode(stored, type=Drain) if stored else None
    return drain if drain and drain.boot_id in {"", boot_id} else None


def draining(settings: FactorySettings, drain: Drain | None, outage: Outage | None = None) -> str:
    """Return why the host is drained, by an order or for another reason, or an empty string."""
    return "; ".join(filter(None, (drain.summary() if drain else "", _drained_by_settings(settings, outage))))


def _drained_by_settings(settings: FactorySettings, outage: Outage | None) -> str:
    """Return what drains the host except an order (settings and outages), or an empty string."""
    return "; ".join(filter(None, (IN_SETTINGS if settings.draining else "", _outage_notice(outage))))


def _outage_notice(outage: Outage | None) -> str:
    return f"[downtime] draining for {_describe_outage(outage)}" if outage else ""


def _describe_outage(outage: Outage) -> str:
    times = f"from {clock_time(outage.start)} to {clock_time(outage.end)}"
    return f"an outage announced in GOCDB, {times}: {outage.description or 'no description'}"


def deadline(settings: FactorySettings, drain: Drain | None, outage_at: float | None = None) -> float | None:
    """Return when all machines must have ended, in Unix seconds, or None."""
    ordered = drain and (drain.since if drain.now else drain.by)
    return min((at for at in (settings.shutdown_time, ordered, outage_at) if at), default=None)


class HostHold(msgspec.Struct, frozen=True, kw_only=True):
    """A hold that applies only to this host; `since` is in Unix seconds."""

    reason: str
    who: str
    since: float

    def summary(self) -> str:
        return f"held on this host since {clock_time(self.since)}: {self.reason} ({self.who})"


class SpaceHold(msgspec.Struct, frozen=True, kw_only=True):
    """The last hold or release of a target in the whole space; `at` is in Unix seconds.

    Releases are stored too. Otherwise a factory that was offline would bring back an old hold.
    """

    number: int
    author: str
    at: float
    held: bool
    reason: str

    def summary(self) -> str:
        """Return a description of the hold, or an empty string if the target was released."""
        if not self.held:
            return ""
        return f"held across the space since {clock_time(self.at)} by {self.author}: {self.reason}"


class Holds(msgspec.Struct, frozen=True, kw_only=True):
    """All holds of this host and of the space, by target."""

    here: Mapping[str, HostHold] = {}
    space: Mapping[str, SpaceHold] = {}

    def with_here(self, target: str, hold: HostHold | None) -> Holds:
        """Return a copy in which a target's hold on this host is replaced, or removed if `hold` is None."""
        others = {name: other for name, other in self.here.items() if name != target}
        return msgspec.structs.replace(self, here=others | ({target: hold} if hold else {}))

    def with_space(self, target: str, hold: Hold, wall: float, now: float) -> Holds:
        """Return a copy with a new hold for the space; `wall` and `now` are the same moment on two clocks."""
        stored = SpaceHold(
            number=hold.number,
            author=hold.author,
            at=wall - (now - hold.at),
            held=hold.held,
            reason=hold.reason,
        )
        return msgspec.structs.replace(self, space={**self.space, target: stored})

    def summaries(self) -> dict[str, str]:
        """Return the targets that are held on this host, each with a description of the hold."""
        return {target: hold.summary() for target, hold in self.here.items()}

    def for_gossip(self, wall: float, now: float) -> dict[str, Hold]:
        """Return the holds of the space for gossip; `wall` and `now` are the same moment on two clocks."""
        return {
            target: Hold(one.number, one.author, now - max(0.0, wall - one.at), one.held, one.reason)
            for target, one in self.space.items()
        }


def encode(stored: Drain | Holds | None) -> str:
    """Return the JSON for the record, or an empty string for None."""
    return msgspec.json.encode(stored).decode() if stored else ""


def decode_holds(stored: str) -> Holds:
    """Return the holds from the record.

    Raises:
        ValueError: the record was written by an unknown version.
    """
    return msgspec.json.decode(stored, type=Holds) if stored else Holds()


def clock_time(at: float) -> str:
    """Return a time in the local time zone, with the date unless it is today."""
    date, clock = time.strftime("%Y-%m-%d %H:%M", time.localtime(at)).split(" ")
    return clock if date == time.strftime("%Y-%m-%d") else f"{date} {clock}"


# --- orders ---------------------------------------------------------------------------------------------


class AdminOrders(msgspec.Struct, kw_only=True):
    """Carries out the orders of admins. An order that is refused raises `RefusedError`."""

    record: Record
    manager: MachineManager
    notify: Callable[[Notify], None]
    settings: Callable[[], Settings]
    targets: Callable[[], tuple[Target, ...]]
    agent: Callable[[], Agent]
    downtimes: Downtimes
    tell_agent: Callable[[HoldOrdered | WakeOrdered], Awaitable[None]]
    changed: Callable[[], None]
    """Called when `ordered_drain` or `holds` has changed."""
    ordered_drain: Drain | None = None
    holds: Holds = msgspec.field(default_factory=Holds)
    _woken: Throttle = msgspec.field(default_factory=lambda: Throttle(wake.LOG_SECONDS))

    async def load(self) -> None:
        """Load drain and holds from the record."""
        try:
            self.holds = decode_holds(await self.record.text(HOLDS_KEY))
        except ValueError as error:
            self.notify(Notify("factory.holds-unreadable", {"why": str(error)}, warning=True))
        stored = await self.record.text(DRAIN_KEY)
        try:
            self.ordered_drain = decode_drain(stored, boot_id())
        except ValueError as error:
            self.notify(Notify("factory.drain-unreadable", {"why": str(error)}, warning=True))
            return
        if stored and self.ordered_drain is None:
            self.record.save_text(DRAIN_KEY, "")
            self.notify(Notify("factory.undrained", {"why": "the host was rebooted"}))

    async def drain(self, order: DrainOrder, who: str) -> DrainState:
        """Drain this host: start no new machines."""
        reason, now = _checked_reason(order.reason), time.time()
        _check_by(order, now)
        drain = Drain(
            reason=reason,
            who=who,
            since=now,
            by=None if order.by is None else max(order.by, now + GRACE_SECONDS),
            now=order.now,
            boot_id=boot_id() if order.until_reboot else "",
        )
        return await self._replace_drain(drain, "factory.drained-by-order", who)

    async def undrain(self, who: str) -> DrainState:
        """End an ordered drain. Machines get back their original deadlines."""
        if self.ordered_drain is None:
            return await self.drain_state()
        return await self._replace_drain(None, "factory.undrained", who)

    async def _replace_drain(self, drain: Drain | None, event: str, who: str) -> DrainState:
        replaced, self.ordered_drain = self.ordered_drain, drain
        before = replaced.in_full() if replaced else ""
        self.record.save_text(DRAIN_KEY, encode(drain))
        self.changed()
        await self.record.flush()
        fields = {"who": who, "drain": drain.in_full() if drain else "", "before": before}
        self.notify(Notify(event, fields, warning=drain is not None))
        return await self.drain_state(replaced)

    def draining(self) -> str:
        """Return why the host is drained, or an empty string."""
        return draining(self.settings().factory, self.ordered_drain, self.downtimes.draining())

    def drained(self) -> str:
        """Return the details of an ordered drain and of the site's outage, or an empty string."""
        ordered = self.ordered_drain.in_full() if self.ordered_drain else ""
        return "; ".join(filter(None, (ordered, _outage_notice(self.downtimes.draining()))))

    def deadline(self) -> float | None:
        """Return when all machines must have ended, in Unix seconds, or None."""
        return deadline(self.settings().factory, self.ordered_drain, self.downtimes.deadline())

    async def drain_state(self, replaced: Drain | None = None) -> DrainState:
        """Return why the host is drained, which machines are left, and which drain an order has replaced."""
        drain, settings = self.ordered_drain, self.settings().factory
        remaining = await self.manager.find_remaining()
        outage = self.downtimes.draining()
        wanted = {target.machine_model for target in self.targets()}
        return DrainState(
            factory=settings.name,
            time=time.time(),
            draining=bool(self.draining()),
            words=drain.in_full() if drain else "",
            reason=drain.reason if drain else "",
            who=drain.who if drain else "",
            since=drain.since if drain else None,
            by=drain.by if drain else None,
            now=bool(drain and drain.now),
            until_reboot=bool(drain and drain.boot_id),
            in_settings=_drained_by_settings(settings, outage),
            setting=IN_SETTINGS if settings.draining else "",
            outage=_describe_outage(outage) if outage else "",
            before=replaced.in_full() if replaced else "",
            before_summary=replaced.summary() if replaced else "",
            left=tuple(sorted(remaining.ids)),
            last_deadline=max(map(ends_by, self.manager.live()), default=None),
            unknown="; ".join(
                sorted({why for model, why in remaining.unreachable.items() if model in wanted})
            ),
        )

    async def hold(self, target: str, order: HoldOrder, who: str) -> HoldState:
        """Hold a target or release it, on this host or across the space."""
        self._refuse_if_unknown(target)
        reason = _checked_reason(order.reason) if order.held or order.reason else ""
        here, space = self._describe_holds(target)
        before = space if order.space else here
        changed = bool(before or order.held)
        if changed:
            await self._change_hold(target, order, reason, who)
            await self.record.flush()
        here, space = self._describe_holds(target)
        return HoldState(
            factory=self.settings().factory.name,
            time=time.time(),
            target=target,
            here=here,
            space=space,
            before=before,
            changed=changed,
            in_space=order.space,
        )

    async def wake(self, target: str, who: str) -> WakeState:
        """End a target's back-off across the space, or ask its queue now."""
        self._refuse_if_unknown(target)
        result = wake.effect_of_waking(self.agent(), target, boot_seconds())
        await self.tell_agent(WakeOrdered(target))
        if result is WakeResult.BACK_OFF_ENDED and self._woken.is_due(target, who, boot_seconds()):
            self.notify(Notify("target.woken", {"target": target, "who": who}))
        factory, (here, space) = self.settings().factory.name, self._describe_holds(target)
        return WakeState(
            factory=factory, time=time.time(), target=target, result=result, here=here, space=space
        )

    def _refuse_if_unknown(self, target: str) -> None:
        if target not in {offered.name for offered in self.targets()}:
            text, remedy = f"this factory has no target {target!r}", "`vacnet targets` lists all targets"
            raise RefusedError(HTTPStatus.NOT_FOUND, "target.unknown", text, remedy)

    async def _change_hold(self, target: str, order: HoldOrder, reason: str, who: str) -> None:
        if order.space:
            await self.tell_agent(HoldOrdered(target, order.held, _reason_for_space(reason, who)))
            return
        hold = HostHold(reason=reason, who=who, since=time.time()) if order.held else None
        self._store_holds(self.holds.with_here(target, hold))
        self.changed()
        fields = {"target": target, "who": who, "reason": reason}
        self.notify(Notify("target.held" if order.held else "target.released", fields))

    def save_space_hold(self, effect: PersistHold) -> None:
        """Store a hold or release for the whole space, on whichever host it was ordered."""
        target, hold = effect.target, effect.hold
        self._store_holds(self.holds.with_space(target, hold, time.time(), boot_seconds()))
        fields = {"target": target, "factory": hold.author, "space": True, "reason": hold.reason}
        self.notify(Notify("target.held" if hold.held else "target.released", fields))

    def _describe_holds(self, target: str) -> tuple[str, str]:
        """Return descriptions of a target's holds on this host and in the space; empty if there is none."""
        here, space = self.holds.here.get(target), self.holds.space.get(target)
        return here.summary() if here else "", space.summary() if space else ""

    def _store_holds(self, holds: Holds) -> None:
        self.holds = holds
        self.record.save_text(HOLDS_KEY, encode(holds))

    async def stop(self, machine: str, order: StopOrder, who: str) -> Stopped:
        """Stop one machine, given by id, uuid or name. If several had that name, the newest is stopped."""
        reason = _checked_reason(order.reason)
        matching = [live for live in self.manager.live() if machine in {live.id, live.uuid, live.name}]
        found = max(matching, key=lambda live: live.created, default=None)
        if found is None:
            if row := await self.record.machine(machine):
                raise RefusedError(HTTPStatus.CONFLICT, "machine.has-ended", _describe_end(row))
            raise unknown_machine(machine, self.agent(), self.settings(), f"stop {machine} --reason TEXT")
        self._refuse_if_ending(found)
        fields = {"machine": found.name, "id": found.id, "who": who, "reason": reason}
        self.notify(Notify("machine.stop-ordered", fields))
        self.manager.stop(found.uuid, reason)
        return Stopped(
            factory=self.settings().factory.name,
            time=time.time(),
            name=found.name,
            id=found.id,
            state=found.state,
            grace_seconds=found.grace_seconds,
        )

    def _refuse_if_ending(self, machine: MachineState) -> None:
        if machine.state == State.STOPPING:
            text = f"{machine.name} is already being ended: {machine.message}"
            raise RefusedError(HTTPStatus.CONFLICT, "machine.is-stopping", text)
        if self.manager.start_unconfirmed(machine.uuid):
            text = (
                f"vacnet cannot tell whether {machine.name} is running: the factory was restarted while this "
                "machine was starting, and the machine's engine (such as Docker) is not answering"
            )
            remedy = "see `vacnet health`, and try again when the engine answers"
            raise RefusedError(HTTPStatus.CONFLICT, "machine.unconfirmed", text, remedy)


def unknown_machine(machine: str, agent: Agent, settings: Settings, command: str) -> RefusedError:
    """Return the error for a machine that this factory never had; it says where to run `vacnet COMMAND`."""
    others = (member.name for member in agent.gossip.table.others())
    text = f"this factory has no machine {machine!r}"
    if owner := _owning_factory(machine, others, settings.factory.machine_name_pattern):
        remedy = (
            f"judging by its name, it belongs to {owner}, so run `vacnet {command}` there (`vacnet machines "
            f"--factory {owner}` lists that host's machines)"
        )
        return RefusedError(HTTPStatus.NOT_FOUND, "machine.elsewhere", text, remedy)
    remedy = (
        "`vacnet machines --ended 100` lists this factory's latest machines, and this command works only on "
        "the machine's own host"
    )
    return RefusedError(HTTPStatus.NOT_FOUND, "machine.unknown", text, remedy)


def _checked_reason(given: str) -> str:
    reason = " ".join(given.split())
    if not reason or not reason.isprintable() or len(reason) > REASON_CHARACTERS_MAX:
        text = f"reason {given[:40]!r}: expected 1 to {REASON_CHARACTERS_MAX} printable characters"
        raise RefusedError(HTTPStatus.BAD_REQUEST, "reason.invalid", text)
    if reason in VERDICT_REASONS:
        text = f"reason {reason!r}: vacnet uses this text for machines that it stops itself"
        raise RefusedError(HTTPStatus.BAD_REQUEST, "reason.reserved", text, "give a different reason")
    return reason


def _reason_for_space(reason: str, who: str) -> str:
    """Return the reason with its author. It must be short, as each gossip row of the target contains it."""
    author = f" ({who})"
    room = TEXT_BYTES_MAX - len(author.encode())
    if (over := len(reason.encode()) - room) > 0:
        text = f"the reason is {plural(over, 'byte')} too long"
        remedy = f"with --space, the limit is {room} bytes, because your name is sent along with the reason"
        raise RefusedError(HTTPStatus.BAD_REQUEST, "reason.too-long", text, remedy)
    return reason + author


def _check_by(order: DrainOrder, now: float) -> None:
    if order.by is None:
        return
    if order.now:
        raise RefusedError(HTTPStatus.BAD_REQUEST, "drain.now-and-by", "give either `now` or `by`, not both")
    if not now < order.by < now + BY_SECONDS_MAX:
        by = clock_time(order.by) if 0 <= order.by < LOCAL_TIME_MAX else f"{order.by:g}"
        text = f"by {by}: expected a time within the next 366 days"
        raise RefusedError(HTTPStatus.BAD_REQUEST, "drain.bad-deadline", text)


def ends_by(machine: MachineState) -> float:
    """Return when a machine must end, in Unix seconds. One that is being stopped is soon killed."""
    stopping = machine.state == State.STOPPING
    return min(machine.deadline, time.time() + machine.grace_seconds) if stopping else machine.deadline


def _describe_end(row: MachineRecord) -> str:
    at = "" if row.ended_wall is None else f" at {clock_time(row.ended_wall)}"
    return f"{row.name} already ended{at} with the message `{row.message_code} {row.message_text}`"


def _owning_factory(machine: str, factories: Iterable[str], pattern: str) -> str:
    """Return the factory to which a machine's name belongs, if all factories use our pattern, or nothing."""
    numbers = {int(digits) for digits in re.findall(r"\d{1,4}", machine)}
    for factory in factories:
        host, dot, domain = factory.partition(".")
        with suppress(ValueError):
            if machine in {machine_name(pattern, host, dot + domain, number) for number in numbers}:
                return factory
    return ""
