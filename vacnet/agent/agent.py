"""One factory without any I/O: events in, effects out.

The daemon and the simulation drive it by the same calls. The agent only connects its parts. After each event
it reads the news from gossip (`inbox`), lets the scheduler decide if a decision is due, hands this factory's
rows to gossip, and turns what gossip has to send into effects.

For example, a machine ends here without work, and that passes a threshold of its target's window. The next
window opens at once (`space_target`), the new row is sent, and within a second the other factories start no
more machines of the target.

After a datagram the decision comes a little later, because one change arrives in many datagrams. The same
inputs always give the same outputs, byte for byte; recordings and the simulation rely on that.
"""

from __future__ import annotations

from collections.abc import Iterable, Iterator, Sequence
from contextlib import contextmanager
from random import Random
from typing import ClassVar, assert_never

from msgspec.structs import replace

from vacnet.agent import events
from vacnet.agent.capacity import ScheduledTarget
from vacnet.agent.events import AgentSettings, Effect, Notify, Restored
from vacnet.agent.fitness import is_unusable
from vacnet.agent.host_facts import HostFacts
from vacnet.agent.inbox import URGENT_DELAY_SECONDS, GossipInbox
from vacnet.agent.local_target import LocalTarget
from vacnet.agent.own_machine import OwnMachine
from vacnet.agent.own_rows import is_urgent, row_of, without_offers
from vacnet.agent.queues.asking import GAP_SECONDS_COLD, GAP_SECONDS_MIN
from vacnet.agent.readiness import Host
from vacnet.agent.restore import replay, restore
from vacnet.agent.scheduler import Scheduler
from vacnet.agent.space_totals import SpaceTotals
from vacnet.agent.workers.news import WorkerChecked, WorkersReported
from vacnet.agent.workers.throughput import HOUR
from vacnet.api.rules import Decision
from vacnet.gossip.activity import RecentActivity
from vacnet.gossip.core import Datagram, GossipConfig
from vacnet.gossip.protocol import Gossip
from vacnet.gossip.rows import TargetRow, next_hold
from vacnet.gossip.security import KeyRing


class Agent:
    """The decisions of one factory."""

    gossip_type: ClassVar[type[Gossip]] = Gossip
    """Quick simulations have another."""

    def __init__(
        self,
        settings: AgentSettings,
        restored: Restored,
        keys: events.KeysChanged,
        rng: Random,
        now: float,
        *,
        outlives_bugs: bool = False,
    ) -> None:
        """Start from what the record has kept; `now` is in monotonic seconds.

        Only the daemon's agent `outlives_bugs`. Others raise them, so that no test passes over one.
        """
        self.host = Host(settings, listening_since=now)
        self._outlives_bugs = outlives_bugs
        self._instance = restored.instance
        row = self.host.row(restored.instance, settings.processors)
        self.gossip = self.gossip_type(
            _gossip_config(settings), restored.epoch, KeyRing(keys.keys, settings.space), row, rng, now
        )
        self.scheduler = Scheduler(self.host, self.gossip.table, rng)
        self.activity = RecentActivity()
        self.totals: dict[str, SpaceTotals] = {}
        self.gossip.set_members(restored.members, now)
        self._effects: list[Effect] = []
        self._inbox = GossipInbox(self.scheduler, self.activity, self._effects)
        self._last_rules: tuple[tuple[str, str], ...] = ()
        self.decision = Decision(now, "", ())
        self.scheduler.set_settings(settings, now)
        restore(self.scheduler, restored, now, self._report_bug)
        for end in restored.ends:
            self.activity.add_end(end.target, settings.factory, end.code, end.at)
        worked = {one.target for one in restored.ends if now < one.at + HOUR}
        worked.update(one.target for one in restored.machines if one.outcome is None)
        for name in worked & self.scheduler.targets.keys():  # their jobs were counted by another process
            self.scheduler.targets[name].work.misses = 1
        self._follow_up(now)

    @property
    def settings(self) -> AgentSettings:
        return self.host.settings

    # --- what the daemon and the simulation call ------------------------------------------------------

    def handle(self, event: events.Event, now: float) -> None:
        """Handle one event. Afterwards, `effects()` returns what to do about it."""
        if isinstance(event, events.DatagramReceived):
            self._receive(event, now)
            return
        if isinstance(event, events.MachineNews):
            self._machine_changed(event, now)
        elif isinstance(event, events.MachineAdopted):
            self._adopt(event.machine, now)
        elif isinstance(event, events.MachinesMeasured | events.MachinesRead):
            self._machines_measured(event, now)
        elif isinstance(event, events.RoomFreed):
            self.scheduler.capacity.end_epilog(event.uuid, now)
            self.scheduler.wake(now)
        elif isinstance(event, events.TargetEvent):
            self._target_changed(event, now)
        elif isinstance(event, events.QueueEvent):
            self._queues_changed([event], now)
        elif isinstance(event, events.QueueNews):
            self._queues_changed(event.events, now)
        elif isinstance(event, WorkersReported | WorkerChecked):
            self._workers_changed(event, now)
        else:
            self._control(event, now)
        self._follow_up(now)

    def next_timer(self) -> float:
        """Return the monotonic time at which a `Woke` is due."""
        return min(self.gossip.next_timer(), self._next_decision_at(), self.scheduler.ask_at)

    def effects(self) -> list[Effect]:
        """Return the effects to carry out, in order, and forget them."""
        if not self._effects:
            return []
        effects = self._effects.copy()
        self._effects.clear()
        return effects

    # --- events ---------------------------------------------------------------------------------------

    def _find(self, uuid: str) -> tuple[LocalTarget, OwnMachine] | None:
        for target in self.scheduler.targets.values():
            if (machine := target.local.machines.get(uuid)) is not None:
                return target.local, machine
        return None

    def _adopt(self, machine: events.RestoredMachine, now: float) -> None:
        if self._find(machine.uuid) is None:
            replay(self.scheduler, [machine], now, self._report_bug)
            self.scheduler.target_changed(machine.target, now)

    def _machine_changed(self, event: events.MachineNews, now: float) -> None:
        """Record what an engine reports about a machine. Repeated news and unknown machines are ignored."""
        if (found := self._find(event.uuid)) is None:
            return
        local, machine = found
        if isinstance(event, events.MachineEnded | events.MachineNotMade) and event.has_epilog:
            self.scheduler.capacity.epilogs[event.uuid] = machine.allocation
        try:
            self._record_news(local, machine, event, now)
        except Exception as error:  # noqa: BLE001 (other targets carry on)
            self._pause(local.target.name, error, now)
            if isinstance(event, events.MachineEnded | events.MachineNotMade):
                local.release(event.uuid)

    def _record_news(
        self, local: LocalTarget, machine: OwnMachine, event: events.MachineNews, now: float
    ) -> None:
        target = self.scheduler.targets[local.target.name]
        space = target.space
        rollout = target.rollout
        match event:
            case events.MachineStarted() if machine.started_at is None:
                machine.silent = event.silent
                local.begin(machine, now)
                self.activity.add_starts(1, now)
            case events.MachineStarted() if machine.silent:
                local.mark_booted(machine)
            case events.MachineProved():
                if machine.is_idle:  # if it was being stopped, it now stays
                    machine.is_leaving = False
                    machine.leave_by = None
                local.prove(machine, now)
            case events.MachineRevised():
                machine.definition = replace(machine.definition, revision=event.revision)
            case events.GpusFound():
                local.set_gpus(machine, event.gpus)
            case events.MachineEnded() if machine.unfinished:
                if event.cpu_seconds is not None:
                    machine.cpu.add(event.cpu_seconds, now)
                target.work.end(machine, event, now, is_adopted=machine.created_at < target.watch.began_at)
                end = space.source.judge_end(machine, event.outcome, space.others, now)
                local.end(machine, end.outcome, event.lived_seconds, now)
                rollout.note_end(machine, end.outcome, now, ran_jobs=end.ran_jobs)
                code = event.outcome.wire_code
                self.activity.add_end(local.target.name, self.settings.factory, code, now)
            case events.MachineNotMade():
                local.drop(event.uuid, event.reason, event.retry_seconds, now)
                rollout.note_not_made(machine, local.not_made_until if event.is_failure else now)
            case _:
                return
        self.scheduler.target_changed(local.target.name, now)

    def _machines_measured(self, event: events.MachinesMeasured | events.MachinesRead, now: float) -> None:
        if isinstance(event, events.MachinesRead):
            self._machines_read(event, now)
            return
        for target in self.scheduler.targets.values():
            with self._pausing_on_bug(target.name, now):
                if target.local.measure(event.cpu_seconds, now):
                    self.scheduler.target_changed(target.name, now)

    def _machines_read(self, event: events.MachinesRead, now: float) -> None:
        changed = []
        for target in self.scheduler.targets.values():
            with self._pausing_on_bug(target.name, now):
                machines = [one for one in target.local.unfinished() if one.uuid in event.readings]
                for one in machines:
                    is_adopted = one.created_at < target.watch.began_at
                    target.work.read(one, event.readings[one.uuid], now, is_adopted=is_adopted)
                if machines:
                    target.work.update_cpu(now)
                    if target.row and target.row.work != target.work.row(target.watch):
                        changed.append(target)
        self._publish_rows(changed, now)

    def _control(self, event: events.ControlEvent, now: float) -> None:
        match event:
            case events.HostChanged():
                self._host_changed(event.facts, now)
            case events.SettingsChanged():
                self.scheduler.set_settings(event.settings, now)
                self.gossip.set_config(_gossip_config(event.settings), now)
                self.scheduler.members_changed()
                self.scheduler.wake(now)
            case events.PeersChanged():
                self.gossip.met.unresolved = event.unresolved
                self.gossip.met.excused = event.excused
                self.gossip.set_peers(event.addresses, now)
                self.scheduler.wake(now)
            case events.KeysChanged():
                self.gossip.set_keys(KeyRing(event.keys, self.settings.space), now)
            case events.RemovalOrdered():
                self.gossip.remove_factory(event.factory, now)
            case events.QuestionAnswered():
                self.gossip.answer(event.question, event.items, now)
            case events.Stopping():
                self._effects += self.scheduler.memory.save(now)
                self.gossip.goodbye(now)
            case events.Woke():
                if self.host.stalled(event.stalled_seconds, now):
                    fields = {"seconds": event.stalled_seconds}
                    self._effects.append(Notify("loop.stalled", fields, warning=True))
                    self.scheduler.wake(now)
                self.gossip.wake(now)
            case _:
                assert_never(event)

    def _host_changed(self, facts: HostFacts, now: float) -> None:
        """Decide again, unless new measurements can change nothing. Those come every few seconds."""
        is_routine = self.host.set_facts(facts)
        targets = self.scheduler.targets.values()
        if is_routine and all(one.space.is_dormant for one in targets) and now < self._next_decision_at():
            self._publish_factory(now)
        else:
            self.scheduler.wake(now)

    def _target_changed(self, event: events.TargetEvent, now: float) -> None:
        if (target := self.scheduler.targets.get(event.target)) is None:
            return
        local = target.local
        match event:
            case events.HoldOrdered():
                local.hold = next_hold(
                    local.hold, self.settings.factory, event.reason, held=event.held, now=now
                )
                self._effects.append(events.PersistHold(event.target, local.hold))
            case events.WakeOrdered():
                target.space.wake(now)
            case events.RestartOrdered():
                local.restarts += 1
                self._effects.append(events.PersistRestart(event.target, local.restarts))
        self.scheduler.target_changed(event.target, now)

    def _queues_changed(self, news: Iterable[events.QueueEvent], now: float) -> None:
        changed = {}
        for event in news:
            if (target := self.scheduler.targets.get(event.target)) is None:
                continue
            changed[event.target] = target
            queue = target.local.queue
            if isinstance(event, events.QueueAnswered):
                with self._pausing_on_bug(target.name, now):
                    self._take_answer(target, event, now)
            else:
                queue.is_wanted_now |= event.is_back
                queue.hurry(GAP_SECONDS_MIN if target.status.processors else GAP_SECONDS_COLD, now)
        if changed:
            self._refresh(list(changed.values()), now)

    def _take_answer(self, target: ScheduledTarget, answer: events.QueueAnswered, now: float) -> None:
        space = target.space
        queue = target.local.queue
        before = queue.state
        target.watch.read_answer(answer, target.definition.work_seconds, now)
        space.source.record_answer(answer, now)
        if answer.waiting == 0 and space.is_dormant:
            queue.fall_in_step(target.definition, now)
        row = target.row
        is_repeated = answer.waiting == 0 and queue.state == before and not target.has_bug
        if row and row.waiting_at is not None and is_repeated and space.is_at_rest(now):
            row = replace(row, waiting_at=queue.answered_at, asking_seconds=queue.asking_seconds)
            row = target.row = replace(row, jobs=target.watch.jobs(now), work=target.work.row(target.watch))
            space.repeat_answer(self.settings.factory, row, now)
            self.gossip.set_target_row(row, now)
        else:
            space.mark_changed()

    def _workers_changed(self, event: WorkersReported | WorkerChecked, now: float) -> None:
        """Take news of workers. Reports come every few seconds, so a decision follows only if need be."""
        if isinstance(event, WorkersReported):
            if target := self.scheduler.targets.get(event.target):
                with self._pausing_on_bug(target.name, now):
                    is_news = target.watch.read_reports(event, target.space, now)
                    target.rollout.read_reports(target.local, target.watch.began_at, now)
                    if is_news or target.rollout.is_judging or target.rollout.is_stopped:
                        self.scheduler.wake(now)
                self._refresh([target], now)
        elif found := self._find(event.uuid):
            local, machine = found
            machine.activity.check(event, now)
            local.invalidate_counts()
            self.scheduler.target_changed(local.target.name, now)

    def _receive(self, event: events.DatagramReceived, now: float) -> None:
        """Handle a datagram. Heartbeats and junk cost next to nothing."""
        if self.gossip.receive(event.data, event.address, now):
            self._read_gossip(now, decide_at=now + URGENT_DELAY_SECONDS)
            self._collect()
        elif self._has_settled():  # the sync that the host waits for is no gossip event
            self.scheduler.wake(now + URGENT_DELAY_SECONDS)

    # --- what follows from an event ---------------------------------------------------------------------

    def _follow_up(self, now: float) -> None:
        self._read_gossip(now, decide_at=now)
        if now >= self._next_decision_at():
            self._decide(now)
        elif now >= self.scheduler.ask_at:
            self._refresh([one for one in self.scheduler.targets.values() if now >= one.refresh_at], now)
        self._collect()

    def _refresh(self, targets: Sequence[ScheduledTarget], now: float) -> None:
        """Ask queues or take their answers. Most answers change nothing, and so need no decision."""
        self._inbox.read_rows()
        updated = []
        for target in targets:
            with self._pausing_on_bug(target.name, now):
                if target.space.is_dormant and now < target.space.next_update(now):
                    self.scheduler.effects += target.space.ask_if_due(now)
                else:
                    updated.append(target)
                    self.scheduler.refresh(target, now)
        self.scheduler.plan_asking()
        if now < self._next_decision_at():
            self._publish_rows(updated, now)
        self._take_effects()

    def _take_effects(self) -> None:
        self._effects += self.scheduler.effects
        self.scheduler.effects.clear()

    def _read_gossip(self, now: float, *, decide_at: float) -> None:
        if self._inbox.take(self.gossip.events(), now) or self._has_settled():
            self.scheduler.wake(decide_at)

    def _next_decision_at(self) -> float:
        return min(self.scheduler.wake_at, self.host.wake_at)

    def _has_settled(self) -> bool:
        """Return whether the sync that the host was waiting for is complete."""
        return self.host.is_settling and self.host.has_synced(self.gossip.synced_at)

    def _decide(self, now: float) -> None:
        self._inbox.read_rows()
        conflicted = self.host.is_conflicted
        live = self.scheduler.members(now).live
        self.host.update(self.gossip.met.contact(live, self.gossip.synced_at, now), now)
        if conflicted and not self.host.is_conflicted:
            words = "the other factory with this name has been unreachable for a minute"
            fields = {"factory": self.settings.factory, "words": words}
            self._effects.append(Notify("factory.conflict-over", fields))
        self.decision = self._schedule(now)
        self._publish(now)
        for name, target in self.scheduler.targets.items():
            check = target.local.self_check
            if check.suspicion != check.saved_suspicion:
                check.saved_suspicion = check.suspicion
                self._effects.append(events.PersistSuspicion(name, check.suspicion))
            self._effects += target.rollout.save(name)
        rules = tuple((reason.target, reason.rule) for reason in self.decision.reasons)
        if self.decision.chosen or rules != self._last_rules:  # otherwise it repeats the last decision
            self._effects.append(events.Decided(self.decision))
        self._last_rules = rules
        self._take_effects()

    def _schedule(self, now: float) -> Decision:
        """Decide, and do so again without a target that meets a bug. One in a common step pauses all."""
        scheduler = self.scheduler
        while True:
            try:
                return scheduler.schedule(now)
            except Exception as error:
                paused = [scheduler.deciding_for] if scheduler.deciding_for else list(scheduler.in_turn())
                if not paused:
                    raise
                for target in paused:
                    self._pause(target.name, error, now)

    def _report_bug(self, event: str, error: Exception, target: str) -> None:
        if not self._outlives_bugs:
            raise error
        self._effects.append(events.ReportBug(event, error, target))

    @contextmanager
    def _pausing_on_bug(self, name: str, now: float) -> Iterator[None]:
        try:
            yield
        except Exception as error:  # noqa: BLE001 (other targets carry on)
            self._pause(name, error, now)

    def _pause(self, name: str, error: Exception, now: float) -> None:
        """Report a bug and pause its target, unless that is paused already."""
        if not (target := self.scheduler.targets[name]).has_bug:
            self._report_bug("decision.failed", error, name)
            target.pause_after_bug(now)
            self.scheduler.wake(now)

    def _publish(self, now: float) -> None:
        """Hand this factory's rows to gossip."""
        targets = self.scheduler.targets
        own = self.gossip.table.me.targets
        for row in [row for name, row in own.items() if name not in targets and not row.gone]:
            left = TargetRow(target=row.target, window=row.window, hold=row.hold, gone=True)
            self.gossip.set_target_row(left, now)  # first, because removed rows make room for others
        self._publish_rows(targets.values(), now)
        self._publish_factory(now)

    def _publish_factory(self, now: float) -> None:
        targets = self.scheduler.targets
        try:
            room = self.scheduler.capacity.free(now)
            free = room.processors
            is_blocked = not self.host.vetoes and is_unusable(room, targets.values())
        except Exception as error:  # noqa: BLE001 (running machines carry on)
            free = 0
            is_blocked = False
            for name in targets:
                self._pause(name, error, now)
        suspect = any(target.local.self_check.suspicion.count for target in targets.values())
        row = self.host.row(self._instance, free, suspect=suspect)
        self.gossip.set_factory_row(replace(row, is_blocked=is_blocked), now)

    def _publish_rows(self, targets: Iterable[ScheduledTarget], now: float) -> None:
        with self.scheduler.capacity.same_occupants():
            for target in targets:
                self._publish_row(target, now)

    def _publish_row(self, target: ScheduledTarget, now: float) -> None:
        try:
            row = target.row = row_of(self.scheduler, target, now)
            self.gossip.set_target_row(row, now, at_once=is_urgent(self.scheduler, target, row))
        except Exception as error:  # noqa: BLE001 (other targets carry on)
            self._pause(target.name, error, now)
            if last := self.gossip.table.me.targets.find(target.name):
                self.gossip.set_target_row(without_offers(last), now)

    def _collect(self) -> None:
        """Turn what gossip has to send into effects. A new epoch is stored before anything after it."""
        if (members := self.gossip.met.take_unsaved()) is not None:
            self._effects.append(events.PersistMembers(members))
        for output in self.gossip.drain():
            if isinstance(output, Datagram):
                self._effects.append(events.Send(output.data, output.address))
            else:
                self._effects.append(events.PersistEpoch(output.epoch))


def _gossip_config(settings: AgentSettings) -> GossipConfig:
    return GossipConfig(settings.factory, settings.exclude)
