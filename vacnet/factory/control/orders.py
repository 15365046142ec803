"""The orders of admins: drain and undrain a host, hold, release and wake a target, stop a machine, and so on.

Drains and holds are stored in the record before the order is answered. Each answer asks the engines which
machines are left, and does not conclude it from earlier orders.
"""

from __future__ import annotations

import re
import time
from collections.abc import Awaitable, Callable, Sequence
from contextlib import suppress
from http import HTTPStatus
from pathlib import Path

import msgspec

from vacnet.agent.agent import Agent
from vacnet.agent.events import HoldOrdered, Notify, PersistHold, RemovalOrdered, RestartOrdered, WakeOrdered
from vacnet.api.answers import (
    DrainOrder,
    DrainState,
    HoldOrder,
    HoldState,
    RefusedError,
    Response,
    StopOrder,
    Stopped,
    UndrainOrder,
    WakeResult,
    WakeState,
)
from vacnet.api.conditions import SHUTTING_DOWN
from vacnet.api.rollouts import RestartState
from vacnet.api.space import MachineState
from vacnet.config.model import Target
from vacnet.config.site import Settings
from vacnet.factory.holds_and_drains import (
    DRAIN_KEY,
    HOLDS_KEY,
    IN_SETTINGS,
    Drain,
    Holds,
    HostHold,
    _outage_notice,
    after_undrain,
    clock_time,
    deadline,
    decode_drains,
    decode_holds,
    describe_outage,
    drained_by_settings,
    draining,
    encode_drains,
    encode_holds,
    in_full,
    summaries,
    with_drain,
)
from vacnet.factory.host import boot_id, boot_seconds
from vacnet.fetch.downtimes import Downtimes
from vacnet.gossip.constants import TEXT_BYTES_MAX
from vacnet.gossip.liveness import Liveness
from vacnet.gossip.table import Member
from vacnet.host.exec_commands import running_commands
from vacnet.machines.lifecycle import GRACE_SECONDS, State
from vacnet.machines.machine import IDLE_REASONS, VERDICT_REASONS
from vacnet.machines.manager import MachineManager
from vacnet.machines.spec import machine_name
from vacnet.quantities import plural
from vacnet.record.rows import MachineRecord
from vacnet.record.store import Record
from vacnet.throttle import Throttle
from vacnet.view.rollouts import names_of, out_of_reach
from vacnet.view.work import effect_of_waking

REASON_CHARACTERS_MAX = 200
DRAINS_MAX = 8
BY_SECONDS_MAX = 366 * 86_400.0
LOCAL_TIME_MAX = 1e11
"""The largest Unix time that is converted to a date."""
WAKE_LOG_SECONDS = 600.0
"""How often the end of a back-off is logged at most, by target and user: hooks may wake all the time."""


class AdminOrders(msgspec.Struct, kw_only=True):
    """Carries out the orders of admins. An order that is refused raises `RefusedError`."""

    record: Record
    manager: MachineManager
    notify: Callable[[Notify], None]
    settings: Callable[[], Settings]
    targets: Callable[[], tuple[Target, ...]]
    agent: Callable[[], Agent]
    downtimes: Downtimes
    tell_agent: Callable[[HoldOrdered | RemovalOrdered | RestartOrdered | WakeOrdered], Awaitable[None]]
    changed: Callable[[], None]
    """Called when `drains` or `holds` has changed."""
    read_peers: Callable[[], None]
    drains: tuple[Drain, ...] = ()
    holds: Holds = msgspec.field(default_factory=Holds)
    is_shutting_down: bool = False
    """Whether the host is going down. This is not stored, and leaves the drains of admins as they are."""
    _woken: Throttle = msgspec.field(default_factory=lambda: Throttle(WAKE_LOG_SECONDS))

    async def load(self) -> None:
        """Load drain and holds from the record."""
        try:
            self.holds = decode_holds(await self.record.text(HOLDS_KEY))
        except ValueError as error:
            self.notify(Notify("factory.holds-unreadable", {"why": str(error)}, warning=True))
        try:
            stored = decode_drains(await self.record.text(DRAIN_KEY))
        except ValueError as error:
            self.notify(Notify("factory.drain-unreadable", {"why": str(error)}, warning=True))
            return
        self.drains = tuple(one for one in stored if one.boot_id in {"", boot_id()})
        if self.drains != stored:
            self.record.save_text(DRAIN_KEY, encode_drains(self.drains))
        if stored and not self.drains:
            self.notify(Notify("factory.undrained", {"why": "the host was rebooted"}))

    async def drain(self, order: DrainOrder, who: str) -> DrainState:
        """Drain this host: start no new machines."""
        reason = _checked_reason(order.reason)
        now = time.time()
        _check_by(order, now)
        drain = Drain(
            reason=reason,
            who=who,
            since=now,
            by=None if order.by is None else max(order.by, now + GRACE_SECONDS),
            now=order.now,
            boot_id=boot_id() if order.until_reboot else "",
            range_id=order.range_id,
        )
        drains = with_drain(self.drains, drain)
        if len(drains) > DRAINS_MAX:
            text = f"this host already has {DRAINS_MAX} drains with other reasons"
            remedy = "drain only this host, which replaces those drains"
            raise RefusedError(HTTPStatus.CONFLICT, "drain.too-many", text, remedy)
        kept = {one.reason for one in drains[:-1]}
        replaced = [one for one in self.drains if one.reason not in kept]
        return await self._set_drains(drains, "factory.drained-by-order", replaced, who)

    async def undrain(self, order: UndrainOrder, who: str) -> DrainState:
        """End an ordered drain. Machines get back their original deadlines."""
        drains = after_undrain(self.drains, order.range_id)
        if not (ended := [one for one in self.drains if one not in drains]):
            return await self.drain_state()
        return await self._set_drains(drains, "factory.undrained", ended, who)

    async def _set_drains(
        self, drains: tuple[Drain, ...], event: str, replaced: Sequence[Drain], who: str
    ) -> DrainState:
        self.drains = drains
        self.record.save_text(DRAIN_KEY, encode_drains(drains))
        self.changed()
        await self.record.flush()
        fields = {"who": who, "drain": in_full(drains), "before": in_full(replaced)}
        self.notify(Notify(event, fields, warning=bool(drains)))
        return await self.drain_state(replaced)

    def draining(self) -> str:
        """Return why the host is drained, or an empty string."""
        drained = draining(self.settings().factory, self.drains, self.downtimes.draining())
        return "; ".join(filter(None, (drained, self._shutdown_reason())))

    def _shutdown_reason(self) -> str:
        return SHUTTING_DOWN if self.is_shutting_down else ""

    def drained(self) -> str:
        """Return the details of ordered drains and of the site's outage, or an empty string."""
        return "; ".join(filter(None, (in_full(self.drains), _outage_notice(self.downtimes.draining()))))

    def deadline(self) -> float | None:
        """Return when all machines must have ended, in Unix seconds, or None."""
        return deadline(self.settings().factory, self.drains, self.downtimes.deadline())

    def reason_to_stop_all(self) -> str:
        """Return why all machines are to be stopped now, or an empty string."""
        return next((one.reason for one in self.drains if one.now), self._shutdown_reason())

    async def drain_state(self, replaced: Sequence[Drain] = ()) -> DrainState:
        """Return why the host is drained, which machines are left, and which drains an order has replaced."""
        drains = self.drains
        settings = self.settings().factory
        drain = drains[-1] if drains else None
        remaining = await self.manager.find_remaining()
        running, failed = self.manager.epilogs_left()
        outage = self.downtimes.draining()
        wanted = {target.machine_model for target in self.targets()}
        live = self.manager.live()
        unlimited = {one.name for one in self.targets() if one.outlives_deadline}
        has_end = bool(drain and (drain.by or drain.now)) or all(one.target not in unlimited for one in live)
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
            in_settings=drained_by_settings(settings, outage),
            setting=IN_SETTINGS if settings.draining else "",
            outage=describe_outage(outage) if outage else "",
            before=in_full(replaced),
            before_summary=summaries(replaced),
            earlier=summaries(drains[:-1]),
            left=tuple(sorted(remaining.ids)),
            commands=running_commands(Path(self.settings().state_directory)),
            epilogs_running=running,
            epilogs_failed=failed,
            last_deadline=max(map(ends_by, live), default=None) if has_end else None,
            unknown="; ".join(
                sorted({why for model, why in remaining.unreachable.items() if model in wanted})
            ),
        )

    async def remove_factory(self, member: Member, who: str) -> Response:
        """Remove a stopped or silent factory from the whole space."""
        if member.liveness(boot_seconds()) is Liveness.LIVE:
            text = f"{member.name} is running"
            remedy = "stop its factory first"
            raise RefusedError(HTTPStatus.CONFLICT, "factory.is-live", text, remedy)
        if not member.is_removed:
            await self.tell_agent(RemovalOrdered(member.name))
            self.notify(Notify("factory.removed", {"factory": member.name, "who": who}))
        self.read_peers()  # the command has deleted its line, which may be added again before the next look
        return Response(factory=self.settings().factory.name, time=time.time())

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
        result = effect_of_waking(self.agent(), target, boot_seconds())
        await self.tell_agent(WakeOrdered(target))
        if result is WakeResult.BACK_OFF_ENDED and self._woken.is_due(target, who, boot_seconds()):
            self.notify(Notify("target.woken", {"target": target, "who": who}))
        factory = self.settings().factory.name
        here, space = self._describe_holds(target)
        return WakeState(
            factory=factory, time=time.time(), target=target, result=result, here=here, space=space
        )

    async def restart(self, target: str, who: str) -> RestartState:
        """Have all factories fetch a target's image again, and replace its workers."""
        self._refuse_if_unknown(target)
        await self.tell_agent(RestartOrdered(target))
        await self.record.flush()
        local = self.agent().scheduler.targets[target].local
        self.notify(
            Notify("target.restart-ordered", {"target": target, "who": who, "number": local.restarts})
        )
        too_old, absent = out_of_reach(self.agent().gossip.table, boot_seconds())
        here, space = self._describe_holds(target)
        return RestartState(
            factory=self.settings().factory.name,
            time=time.time(),
            target=target,
            number=local.restarts,
            is_replaced=local.target.is_replaced,
            hold=space or here,
            too_old=names_of(too_old, target),
            absent=names_of(absent, target),
        )

    def _refuse_if_unknown(self, target: str) -> None:
        if target not in {offered.name for offered in self.targets()}:
            text = f"this factory has no target {target!r}"
            remedy = "`vacnet targets` lists all targets"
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
        target = effect.target
        hold = effect.hold
        self._store_holds(self.holds.with_space(target, hold, time.time(), boot_seconds()))
        fields = {"target": target, "factory": hold.author, "space": True, "reason": hold.reason}
        self.notify(Notify("target.held" if hold.held else "target.released", fields))

    def _describe_holds(self, target: str) -> tuple[str, str]:
        """Return descriptions of a target's holds on this host and in the space; empty if there is none."""
        here = self.holds.here.get(target)
        space = self.holds.space.get(target)
        return here.summary() if here else "", space.summary() if space else ""

    def _store_holds(self, holds: Holds) -> None:
        self.holds = holds
        self.record.save_text(HOLDS_KEY, encode_holds(holds))

    async def stop(self, machine: str, order: StopOrder, who: str) -> Stopped:
        """Stop one machine, given by id, uuid or name. If several had that name, the newest is stopped."""
        reason = _checked_reason(order.reason)
        matching = [live for live in self.manager.live() if live.is_called(machine)]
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
        if machine.state == State.STOPPING and machine.message not in IDLE_REASONS:  # else it might run on
            text = f"{machine.name} is already being stopped: {machine.message}"
            raise RefusedError(HTTPStatus.CONFLICT, "machine.is-stopping", text)
        if self.manager.start_unconfirmed(machine.uuid):
            text = (
                f"vacnet cannot tell whether {machine.name} is running: the factory was restarted while "
                "this machine was starting, and the machine's engine (such as Docker) is not responding"
            )
            remedy = "see `vacnet health`, and try again when the engine responds"
            raise RefusedError(HTTPStatus.CONFLICT, "machine.unconfirmed", text, remedy)


def unknown_machine(machine: str, agent: Agent, settings: Settings, command: str) -> RefusedError:
    """Return the error for a machine that this factory never had; it says where `vacnet COMMAND` works."""
    text = f"this factory has no machine {machine!r}"
    if owner := owning_factory(machine, agent, settings):
        remedy = f"judging by its name, it belongs to {owner}, so run `vacnet {command} --factory {owner}`"
        return RefusedError(HTTPStatus.NOT_FOUND, "machine.elsewhere", text, remedy)
    remedy = (
        "`vacnet machines --space --ended 20` lists the machines of all hosts; for another host, add "
        "--factory"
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


def owning_factory(machine: str, agent: Agent, settings: Settings) -> str:
    """Return the factory to which a machine's name belongs, if all factories use our pattern, or nothing."""
    numbers = {int(digits) for digits in re.findall(r"\d{1,4}", machine)}
    pattern = settings.factory.machine_name_pattern
    for factory in (member.name for member in agent.gossip.table.others()):
        host, dot, domain = factory.partition(".")
        with suppress(ValueError):
            names = (machine_name(pattern, host, dot + domain, number) for number in numbers)
            if any(f"{name}.".startswith(f"{machine}.") for name in names):
                return factory
    return ""
