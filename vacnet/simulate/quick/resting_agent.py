"""An agent that puts off its decisions while its host can start nothing."""

from __future__ import annotations

import math

from vacnet.agent import events
from vacnet.agent.agent import Agent
from vacnet.agent.capacity import ScheduledTarget
from vacnet.api.rules import LACKS_ROOM, Rule
from vacnet.decide.backoff import WindowState
from vacnet.simulate.quick.direct_gossip import DirectGossip

REST_SLACKS = 5
"""A rest delays no start, so it may be longer than other delays."""
_NOTHING_TO_DO = frozenset({
    *LACKS_ROOM, Rule.FIT_NEVER, Rule.SHARE_NONE, Rule.CAP_FACTORY, Rule.CAP_SPACE,
    Rule.WINDOW_BACK_OFF, Rule.QUEUE_EMPTY,
})  # fmt: skip


class RestingAgent(Agent):
    """Rests until a machine ends, urgent news comes, or it is time to make room."""

    gossip_type = DirectGossip
    gossip: DirectGossip
    slack_seconds = 0.0
    """The delay that the run accepts."""

    def handle(self, event: events.Event, now: float) -> None:
        if not isinstance(event, events.Woke | events.MachineStarted | events.MachinesMeasured):
            self.gossip.rests_until = now
        super().handle(event, now)

    def _next_decision_at(self) -> float:
        return max(super()._next_decision_at(), self.gossip.rests_until)

    def _decide(self, now: float) -> None:
        super()._decide(now)
        needed = [self._needed_at(target, now) for target in self.scheduler.targets.values()]
        self.gossip.rests_until = min([now + REST_SLACKS * self.slack_seconds, *needed])

    def _needed_at(self, target: ScheduledTarget, now: float) -> float:
        """Return when a target next needs a decision of this factory."""
        if target.space.overflow:  # its row says that it is full, and it has to see when jobs begin to wait
            return now
        table = self.gossip.table
        status = target.space.status
        row = table.announced[target.name]
        is_full = not (table.me.row.processors_free or row.can_start)
        has_nothing_to_do = is_full or (target.reason is not None and target.reason.rule in _NOTHING_TO_DO)
        others_await_proofs = status.state is not WindowState.OPEN or bool(status.candidates)
        if not has_nothing_to_do or (row.unproven and others_await_proofs):
            return now
        room = target.awaited
        take_back_at = room.due if room.processors or room.has_turn else room.due + self.slack_seconds
        probe_at = target.next_probe.due_at
        times = (target.reservation.next_change(now), take_back_at, status.window.ends_at(), probe_at)
        return min((at for at in times if at > now), default=math.inf)
