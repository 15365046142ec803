"""What must hold throughout a storm. Machines are counted on the hosts, never in an agent's own books."""

from __future__ import annotations

import math
from collections import Counter
from random import Random

from msgspec.structs import astuple

from tests.simulation.checkers import BrokenPromiseError
from tests.simulation.judge import needs_of
from tests.simulation.site_storms.faults import Kind as FaultKind
from tests.simulation.site_storms.faults import Push
from vacnet.agent import events
from vacnet.agent.agent import Agent
from vacnet.agent.readiness import STALL_SECONDS
from vacnet.agent.workers.faults import fault_in
from vacnet.decide.versions import DELIVERY_SECONDS
from vacnet.outcomes import Kind
from vacnet.view.reasons import explain_decision
from vacnet.view.space import view_of
from vacnet.view.why import why_of

WAKES_A_SECOND_MAX = 1000
NEWS_SECONDS = 5.0
"""Starts under other settings need not have been announced at once."""


def require(holds, promise, details):
    if not holds:
        raise BrokenPromiseError(f"{promise}: {details}")


def _lost_sizes(node, target):
    """Return the processors of each faulty worker that was asked to leave, and has outlasted its grace."""
    return [
        one.processors
        for one in node.running(target)
        if (fault_in(one.leave_reason) or node.workloads[target].cannot_work(node.workers.get(one.uuid)))
        and node.clock.now + 1 >= node.workers[one.uuid].leave_by + one.definition.grace_seconds
    ]


class Checks:
    """Watches one site."""

    def __init__(self, storm):
        self.storm = storm
        self.edited_at = -math.inf
        self._second, self._wakes = 0, Counter()
        self._empty_at = {}

    def see(self, node, what):
        """Check an effect before it is carried out."""
        if isinstance(what, events.StartMachine):
            self._check_room(node, what)
            self._check_gpus(node, what)
            self._check_caps(node, what)
            self._check_reserve(node, what)
            self._check_delivery(node, what)
        elif isinstance(what, events.Decided):
            explain_decision(node.agent.scheduler, what.decision)  # as the daemon does
            self._note_empty_queues(node)
            for row in node.agent.gossip.table.me.targets.values():
                require(0 <= row.failed <= row.tried, "more failures than tries", row)
        elif isinstance(what, events.PersistSuspicion) and what.suspicion.failed:
            ends = (
                one.outcome for one in node.machines.values() if one.target == what.target and one.outcome
            )
            require(sum(end.kind is Kind.ERROR for end in ends) > 1, "suspect after one failure", node.name)

    def _check_room(self, node, order):
        free = node.whole
        for machine in node.with_room():
            free = free.less(needs_of(machine.definition, machine.processors))
        target, size = order.target, order.processors
        require(
            target.min_processors <= size <= target.max_processors, "wrong size", f"{size} for {target.name}"
        )
        needs = needs_of(target, size)
        require(
            free.hold(needs), "overbooked", f"{node.name} has {astuple(free)}, and gives {astuple(needs)}"
        )

    def _check_gpus(self, node, order):
        host, used = node.settings, Counter(gpu for machine in node.with_room() for gpu in machine.gpus)
        free = {gpu for gpu in range(host.gpus) if used[gpu] < host.machines_per_gpu}
        details = f"{node.name} has {sorted(free)}, and gives {order.gpus}"
        require(len(free.intersection(order.gpus)) == order.target.gpus, "wrong GPUs", details)

    def _check_caps(self, node, order):
        target, nodes, now = order.target, self.storm.nodes.values(), self.storm.clock.now
        lost = {other.name: _lost_sizes(other, target.name) for other in nodes}
        uses = {"max_machines_per_factory": len(node.with_room(target.name)) + 1 - bool(lost[node.name])}
        defined = [one for other in nodes for one in other.settings.targets if one.name == target.name]
        is_agreed = all(one == defined[0] for one in defined) and now > self.edited_at + NEWS_SECONDS
        if is_agreed and now >= self.storm.whole_from:
            sizes = [
                order.processors,
                *(one.processors for other in nodes for one in other.running(target.name)),
            ]
            if largest := max((size for some in lost.values() for size in some), default=0):
                sizes.remove(largest)
            uses |= {"max_machines_running": len(sizes), "max_processors_running": sum(sizes)}
        for option, use in uses.items():
            cap = getattr(target, option) or math.inf
            require(use <= cap, "cap passed", f"{node.name} brings {target.name} to {use}; {option} is {cap}")

    def _check_reserve(self, node, order):
        if delay := node.settings.overflow_after_seconds:
            require(order.target.has_count, "no count in reserve", f"{order.target.name} on {node.name}")
            since = self._empty_at.get((node.name, order.target.name), 0.0)
            require(self.storm.clock.now >= since + delay, "out of reserve too early", node.name)

    def _check_delivery(self, node, order):
        push = self.storm.suffer(FaultKind.MISSED_PUSH, node.name)
        if (
            push
            and push.detail is Push.DELIVERED
            and node.now < node.agent.host.returned_at + DELIVERY_SECONDS
        ):
            heard = [one.row.shared for one in node.agent.gossip.table.live(node.now)]
            is_due = any(shared and shared.generation > node.facts.shared.generation for shared in heard)
            require(not is_due, "started before a delivery", f"{order.target.name} on {node.name}")

    def _note_empty_queues(self, node):
        for name, target in node.agent.scheduler.targets.items():
            if not target.demand.waiting:
                self._empty_at[node.name, name] = self.storm.clock.now

    def woken(self, node, due):
        require(node.now - due <= STALL_SECONDS, "timer in the past", f"{node.name}, by {node.now - due} s")
        if (second := int(self.storm.clock.now)) != self._second:
            self._second, self._wakes = second, Counter()
        self._wakes[node.name] += 1
        require(self._wakes[node.name] <= WAKES_A_SECOND_MAX, "busy loop", node.name)

    def look(self):
        """Check that each factory could restart now, and that an admin's questions raise no exception."""
        for node in self.storm.nodes.values():
            Agent(node.settings, node.restore(self.storm.clock.now), node.keys, Random(0), node.now)
        for node in self.storm.up():
            view_of(node.agent, node.now)
            for target in node.settings.targets:
                why_of(node.agent, target.name, node.now)
