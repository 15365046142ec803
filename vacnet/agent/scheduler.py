"""The scheduler: decides which machine this factory starts next, if any.

`schedule` makes one decision. It runs when something has changed or a timer is due, never on a fixed cycle:

    status of each target in the space (`space_target`)
        -> shares with memory (`share_memory`), machines that are not needed (`leaving`, `spares`)
        -> room for targets that are due more (`room`)
        -> per target: what keeps it from starting here (`constraints`), its ticket (`claims`) or turn
        -> pick one of the targets that could start now, at random by share -> claim or start (`starts`)

A factory pauses between two choices. Without the pause, a growing target would take every processor the
moment it is free, and open targets, which start at random times, would get none. The larger the host, the
shorter the pause (`tickets.choice_seconds`).
"""

from __future__ import annotations

import math
from collections.abc import Iterable, Iterator, Sequence
from dataclasses import dataclass, field
from functools import partial
from random import Random

from msgspec.structs import replace

from vacnet.agent.capacity import Capacity, ScheduledTarget, new_scheduled_target
from vacnet.agent.claims import ClaimStep
from vacnet.agent.constraints import StartCheck
from vacnet.agent.declining import ask_declined
from vacnet.agent.draws import Draws
from vacnet.agent.events import AgentSettings, Effect
from vacnet.agent.fitness import announce_need, fitness_of
from vacnet.agent.growth import RoomToGrow
from vacnet.agent.local_target import LocalTarget, new_local_target
from vacnet.agent.long_running.leavers import review_leavers
from vacnet.agent.long_running.leaving import Leaving
from vacnet.agent.long_running.minimum import review_take_over
from vacnet.agent.long_running.replacing import Replacing
from vacnet.agent.members import CountedMembers, members_of, rule_version_of
from vacnet.agent.readiness import Host
from vacnet.agent.room.probe_cost import ProbeCosts
from vacnet.agent.room.reservation import KeepRoom
from vacnet.agent.room.standing import Standings, announce_possible
from vacnet.agent.room.take_back import TakeBack
from vacnet.agent.saved_target import SavedTarget
from vacnet.agent.share_memory import ShareMemory
from vacnet.agent.spares import Spares, edit
from vacnet.agent.starts import Starts
from vacnet.agent.turns import Turns
from vacnet.agent.versions import review_versions
from vacnet.api.rules import LACKS_ROOM, Decision, Reason, Rule
from vacnet.config.model import Target
from vacnet.decide import placement
from vacnet.decide.backoff import ANY_SCALE, Scale, WindowState
from vacnet.decide.rule_version import FIRST_RULES, Rules
from vacnet.decide.shares import KNOWN_SECONDS, Choice
from vacnet.gossip.table import Member, Table

TOTALS_SECONDS = 1.0


@dataclass(slots=True)
class Scheduler:
    """All targets of one factory, and the decision about them."""

    host: Host
    table: Table
    rng: Random
    targets: dict[str, ScheduledTarget] = field(default_factory=dict)
    capacity: Capacity = field(init=False)
    memory: ShareMemory = field(init=False)
    large: tuple[str, ...] = ()
    """Targets that smaller machines could starve: this factory may keep room for them."""
    saved_targets: dict[str, SavedTarget] = field(default_factory=dict)
    """What is remembered of targets that are not offered at the moment."""
    rules: Rules = FIRST_RULES
    """Those of the last decision."""
    space_processors: int = 0
    """Processors of all factories; added up only once a second, because there may be thousands."""
    space_free: int = 0
    """Free processors of all factories, also added up once a second."""
    space_capacity: float = 0.0
    """Processors x weight of live factories, likewise."""
    choice: Choice | None = None
    """The last choice between targets, made at `chosen_at`."""
    chosen_at: float = 0.0
    next_choice_at: float = 0.0
    effects: list[Effect] = field(default_factory=list)
    """Actions that the decisions ask for; the agent's shell carries them out."""
    wake_at: float = 0.0
    """When the next decision is due."""
    ask_at: float = math.inf
    """When it may next be this factory's turn to ask a queue."""
    only_elsewhere: frozenset[str] | None = None
    """Targets that have a share only on other hosts; None if they have to be looked for again."""
    deciding_for: ScheduledTarget | None = None
    """The target that the decision is at, so that a bug can be put down to it."""
    _members: CountedMembers | None = None
    _totalled: CountedMembers | None = None
    _totalled_at: float = -math.inf

    def __post_init__(self) -> None:
        """Let the capacity count the machines of the same targets."""
        self.capacity = Capacity(self.host, self.targets)
        self.memory = ShareMemory(self.capacity)

    @property
    def settings(self) -> AgentSettings:
        return self.host.settings

    # --- targets come and go ----------------------------------------------------------------------------

    def set_settings(self, settings: AgentSettings, now: float) -> None:
        """Apply new settings. Targets that they no longer offer stay until their last machine has ended."""
        self.host.settings = settings
        self._totalled = None
        for definition in settings.targets:
            target = self._add(definition, now)
            edit(target, definition, now)
            target.offered = True
            target.has_spares |= definition.spare_machines > 0
            target.has_long_running |= definition.is_long_running
            target.space.mark_changed()
        offered = {definition.name for definition in settings.targets}
        for name in self.targets.keys() - offered:
            self.targets[name].offered = False
            self.targets[name].local.define(replace(self.targets[name].definition, target_share=0.0))
        self._forget_ended(now)
        self.capacity.settings_changed()
        self.memory.settings_changed(now)
        self.large = placement.large_targets(settings.targets)
        for name in self.targets.keys() - {*self.large}:
            self.targets[name].reservation.withdraw()
        self.only_elsewhere = None

    def _add(self, definition: Target, now: float) -> ScheduledTarget:
        name = definition.name
        factory = self.settings.factory
        if name not in self.targets:
            local = new_local_target(definition, now)
            self.saved_targets.pop(name, SavedTarget()).restore(local)
            self.targets[name] = new_scheduled_target(local, factory, now)
        return self.targets[name]

    def restore(self, name: str, saved: SavedTarget, now: float) -> None:
        """Restore what the record kept of a target: at once, or later when the target is offered."""
        if name in self.targets:
            saved.restore(self.targets[name].local)
        elif saved.is_worth_keeping(now):
            self.saved_targets[name] = saved

    def target_of_machine(self, definition: Target, now: float) -> LocalTarget:
        """Return the target of a machine found at start-up, and add the target if it is not offered."""
        if definition.name not in self.targets:
            self._add(replace(definition, target_share=0.0), now).offered = False
        return self.targets[definition.name].local

    def _forget_ended(self, now: float) -> None:
        """Forget targets that are not offered once their last machine has ended."""
        for name, target in list(self.targets.items()):
            if not target.offered and not target.local.unfinished():
                self.saved_targets[name] = SavedTarget.of(target.local)
                self.saved_targets = {
                    name: saved for name, saved in self.saved_targets.items() if saved.is_worth_keeping(now)
                }
                del self.targets[name]

    # --- what has changed -------------------------------------------------------------------------------

    def wake(self, at: float) -> None:
        """Schedule the next decision for this time, unless one is due earlier."""
        self.wake_at = min(self.wake_at, at)

    def target_changed(self, name: str, now: float) -> None:
        """Decide again at once, because a target has changed."""
        self.targets[name].space.mark_changed()
        self.wake(now)

    def members(self, now: float) -> CountedMembers:
        """Return the other factories. The list is cached until one of them may have fallen silent."""
        if self._members is None or now >= self._members.changes_at:
            self._members = members_of(self.table, now)
        return self._members

    def members_changed(self) -> None:
        """Drop the cached list of factories, and update every target."""
        self._members = self.only_elsewhere = None
        for target in self.targets.values():
            target.space.mark_changed()

    def factory_changed(self, member: Member) -> bool:
        """Take note of a new weight or version of the rules of a factory; return whether to decide again."""
        factory = member.name
        changed = False
        known = self._members.by_name.get(factory) if self._members else None
        if known is not None and known.rule_version != rule_version_of(member):
            self.members_changed()
            changed = True
        for target in self.targets.values():
            report = target.space.totals.reports.get(factory)
            if report is not None and report.weight != member.row.weight:
                target.space.row_changed(factory)
                changed = True
        return changed

    # --- the decision -----------------------------------------------------------------------------------

    def schedule(self, now: float) -> Decision:
        """Look at every target, and start or claim machines of at most one; actions go to `effects`."""
        self.wake_at = math.inf
        self.deciding_for = None
        self._forget_ended(now)
        for target in self.targets.values():
            if now >= target.resume_at:
                target.resume(now)
            self.wake(target.resume_at)
        are_all_paused = self.targets and all(target.has_bug for target in self.targets.values())
        choice = None if are_all_paused else self._decide(self.members(now), now)
        self.plan_asking()
        vetoes = (Reason("", veto) for veto in self.host.vetoes)
        reasons = (target.reason for target in self.targets.values() if target.reason)
        return Decision(now, choice.chosen if choice else "", (*vetoes, *reasons), choice)

    def in_turn(self, targets: Iterable[ScheduledTarget] | None = None) -> Iterator[ScheduledTarget]:
        """Yield these targets or all, except those that a bug has paused, and keep `deciding_for`."""
        for target in self.targets.values() if targets is None else targets:
            if not target.has_bug:
                self.deciding_for = target
                yield target
        self.deciding_for = None

    def _decide(self, members: CountedMembers, now: float) -> Choice | None:
        self.rules = members.rules
        self._total_processors(now)
        for target in self.in_turn():
            target.is_candidate = False
            target.watch.expire(target.space, now)
            switched = target.switch_queue(self.host, self.rules, now)
            if switched or now >= min(target.space.next_update(now), target.local.queue.due):
                self._update(target, now)
        review_versions(self.in_turn(), self.host, members, now)
        self._review_fitness(members, now)
        self.memory.review(members, self.space_capacity, now)
        self._review_rollouts(now)
        self._review_long_running(now)
        self._review_spares(now)
        self._review_declined(now)
        with self.capacity.same_occupants():
            ready = self._find_ready(members, now)
        choice = self._choose(ready, members, now) if ready else None
        self.deciding_for = None
        self.effects += self.memory.record(now)
        self.wake(self.memory.save_at)
        return choice

    def _find_ready(self, members: CountedMembers, now: float) -> list[ScheduledTarget]:
        """Make room where that is due; return the targets that could claim or start a machine now."""
        self._take_back(members, now)
        updates = (target.next_decision(now) for target in self.in_turn())
        self.wake(min(updates, default=members.changes_at))
        keep_room = self.keep_room(now)
        for target in self.in_turn(self.targets[name] for name in self.large):
            keep_room.review(target)
            self.wake(target.reservation.next_change(now))
        growing = [one for one in self.in_turn() if one.space.growth.goes_on(now) and self.rules.knows_demand]
        growth = RoomToGrow(self.capacity, growing, self.space_capacity, now)
        effects = len(self.effects)
        ready = [target for target in self.in_turn() if self._advance_claim(target, growth, now)]
        if len(self.effects) > effects:  # a claimed machine has started, perhaps in a new superslot
            ready = [
                one for one in self.in_turn(ready) if not StartCheck(one, self.capacity, now).first_unmet()
            ]
        return ready

    def _review_fitness(self, members: CountedMembers, now: float) -> None:
        has_changed = self.only_elsewhere is None
        if self.only_elsewhere is None:
            self.only_elsewhere = members.targets_except(
                {one.name for one in self.targets.values() if one.has_share}
            )
        for target in self.in_turn():
            fitness = fitness_of(StartCheck(target, self.capacity, now))
            if fitness is not target.local.fitness:
                target.local.fitness = fitness
                has_changed = True
                self._update(target, now)
        if has_changed:
            announce_need(self.capacity, self.only_elsewhere)

    def _update(self, target: ScheduledTarget, now: float) -> None:
        weighs_evidence = self.rules.weighs_evidence and target.definition.is_probed
        scale = (
            Scale(self.space_processors, weighs_evidence=weighs_evidence) if self.rules.by_size else ANY_SCALE
        )
        find_contention = partial(self._with_contention, scale, target)
        self.effects += target.space.update(self.settings, self.members(now), scale, find_contention, now)

    def refresh(self, target: ScheduledTarget, now: float) -> None:
        """Update one target after news of its queue, and decide again only if that changes anything."""
        if target.has_bug:
            return
        before = target.space.effect_of_answers(now)
        self._update(target, now)
        self.wake(target.next_decision(now) if target.space.effect_of_answers(now) == before else now)

    def plan_asking(self) -> None:
        self.ask_at = min([target.refresh_at for target in self.targets.values()], default=math.inf)

    def _total_processors(self, now: float) -> None:
        if now >= self._totalled_at + TOTALS_SECONDS or self.members(now) is not self._totalled:
            self._totalled = self.members(now)
            self._totalled_at = now
            self.space_processors = self.settings.processors + self._totalled.processors()
            self.space_free = self.capacity.free(now).processors + self._totalled.free_processors()
            self.space_capacity = self.settings.processors * self.settings.weight + self._totalled.capacity()

    def _with_contention(self, scale: Scale, target: ScheduledTarget) -> Scale:
        """Return the scale with what decides how far apart the probes of a target must be.

        A probe costs something only if it takes processors from a target that has work. That is assumed when
        the space has no room for two of its machines, and another target runs machines and is neither paused
        nor in need of a probe. All targets whose last probe found nothing then share one budget
        (`backoff.longest_back_off`).
        """
        has_room = self.space_free >= 2 * target.definition.min_processors  # for the last probe and one more
        if has_room or not self.rules.by_size:
            return scale
        others = [other.space.status for other in self.targets.values() if other is not target]
        is_contended = any(one.machines_running and not (one.is_paused or one.needs_probe) for one in others)
        is_empty = (one.window.streak > 0 and one.proofs == 0 and not one.window.open for one in others)
        return Scale(scale.processors, is_contended, 1 + sum(is_empty))

    @property
    def pause(self) -> float:
        """Return the seconds between two choices of this factory."""
        return self.rules.choice_seconds(self.settings.processors)

    def _review_rollouts(self, now: float) -> None:
        for target in self.in_turn(one for one in self.targets.values() if one.may_roll_out):
            self._review_rollout(target, now)

    def _review_rollout(self, target: ScheduledTarget, now: float) -> None:
        look = Replacing(target, self.capacity, now)
        if look.review():
            self._update(target, now)
        self.wake(look.due)

    def _review_long_running(self, now: float) -> None:
        for target in self.in_turn(one for one in self.targets.values() if one.has_long_running):
            stops, due = review_leavers(target, now)
            self.effects += stops
            self.wake(due)
            look = Leaving(target, self.capacity, now)
            if asked := look.review():
                self.effects += asked
                self._update(target, now)
                self._review_rollout(target, now)
            self.wake(look.due)
            if review_take_over(target, self.capacity, now):
                self._update(target, now)

    def _review_spares(self, now: float) -> None:
        """Stop idle machines that are not needed, and let the missing spare machines count as demand."""
        for target in self.in_turn(one for one in self.targets.values() if one.has_spares):
            look = Spares(self.capacity, self.space_processors, self.space_free, self.space_capacity, now)
            stops = list(look.review(target))
            allowed = look.allowed(target)
            self.effects += stops
            self.wake(look.due)
            if stops or allowed != target.space.spares_allowed:
                target.space.spares_allowed = allowed
                self._update(target, now)

    def _review_declined(self, now: float) -> None:
        for target in self.in_turn(one for one in self.targets.values() if one.definition.yield_seconds):
            if asked := list(ask_declined(target, self.host.facts, now)):
                self.effects += asked
                self._update(target, now)

    def _take_back(self, members: CountedMembers, now: float) -> None:
        """Ask machines to leave for targets that are below their share."""
        targets = self.targets.values()
        takes_back = self.rules.knows_workers and any(
            one.definition.yields or one.has_spares for one in targets
        )
        keeps_room = bool(self.large) and any(target.space.source.counts_jobs for target in targets)
        for target in self.in_turn():
            if takes_back or keeps_room:
                announce_possible(target, self.capacity)
            if not takes_back:
                target.awaited.reset()
            elif self.rules.knows_demand and target.local.count_as_staying(
                now - placement.MARGIN_SECONDS, now
            ):
                target.space.mark_changed()
                self._update(target, now)
            target.starvation.follow(target.space.status, now, may_have_work=target.may_have_work)
        if not takes_back:
            return
        found = Standings(self.targets, self.space_capacity, self.settings.weight, self.rules)
        costs = ProbeCosts(self.capacity, found, now)
        for target in self.in_turn():
            self.wake(costs.review(target))
        factories = members.live + 1
        look = TakeBack(self.capacity, found, self.space_processors, factories, self.rng, now, self.rules)
        for target in self.in_turn(look.in_order()):
            self.effects += look.review(target)
        self.wake(look.due)

    def keep_room(self, now: float) -> KeepRoom:
        """Return a look at the room that is kept for large targets."""
        members = self.members(now)
        return KeepRoom(
            self.capacity, self.large, self.space_processors, self.space_capacity, members, self.rng, now
        )

    def _advance_claim(self, target: ScheduledTarget, growth: RoomToGrow, now: float) -> bool:
        """Update a target's claim; return whether a machine could be claimed or started now.

        A target reaches a start in one of two ways. With tickets, it waits for its rank, is chosen, claims,
        and starts here when the claim's wait is over. An open target waits only for its turn in the order of
        hosts, and claims only if `Starts.claim_or_start` says so. A claim already has its room, so its start
        needs no second choice.
        """
        unmet = StartCheck(target, self.capacity, now).first_unmet()
        target.note_constraint(unmet, now)
        if now < target.others_first_until:
            self.wake(target.others_first_until)
        claim = target.claim
        status = target.status
        self._limit_growth(target, growth, now)
        lacks_room = unmet in LACKS_ROOM
        unreachable = self.host.contact.met
        is_dealt = self.packs and status.state is WindowState.GROWING
        deal = partial(self.turns(now).for_tickets, target) if is_dealt else None
        claim.review(
            status, now, able=target.is_candidate, lacks_room=lacks_room, unreachable=unreachable, deal=deal
        )
        if claim.due > now:  # otherwise the claim is waiting for this factory's next choice, not for a timer
            self.wake(claim.due)
        if unmet is not None or claim.open or status.state is not WindowState.OPEN:
            target.turn.reset()
        if unmet is not None:
            target.reason = Reason(target.name, unmet)
            return False
        if not target.machines_due and claim.claimed_at is None:
            target.reason = Reason(target.name, Rule.SHARE_GROWING)
            return False
        if status.state is WindowState.OPEN and not claim.open:
            return self._has_turn(target, now)
        if claim.step is ClaimStep.READY_TO_START:
            self.wake(now if self._starts(now).start_claimed(target) else now + self.pause)
            return False
        target.reason = claim.reason(status, now)
        return claim.step is ClaimStep.READY_TO_CLAIM

    def _limit_growth(self, target: ScheduledTarget, growth: RoomToGrow, now: float) -> None:
        before = target.machines_due
        target.machines_due = growth.machines_due(target)
        if target.machines_due > before:  # tickets are dealt anew only when the status changes
            self.target_changed(target.name, now)
        elif not target.machines_due:
            self.wake(now + KNOWN_SECONDS)

    def _has_turn(self, target: ScheduledTarget, now: float) -> bool:
        """Return whether the order of hosts lets this one start machines of an open target."""
        if target.demand.is_dealt:
            has_turn = self.turns(now).for_counted_jobs(target)
        else:
            has_turn = not self.packs or self.turns(now).for_open_target(target)
        self.wake(target.turn.due)
        return has_turn

    @property
    def packs(self) -> bool:
        """Return whether even machines without a count follow the order of hosts, to leave others room."""
        return self.rules.knows_demand and bool(self.large)

    def turns(self, now: float) -> Turns:
        """Return a look at the order of hosts."""
        return Turns(self.capacity, self.table.announced, bool(self.large), self.space_processors, now)

    def _starts(self, now: float) -> Starts:
        return Starts(
            capacity=self.capacity,
            effects=self.effects,
            rng=self.rng,
            rules=self.rules,
            pause=self.pause,
            space_processors=self.space_processors,
            space_free=self.space_free,
            now=now,
        )

    # --- the choice -------------------------------------------------------------------------------------

    def _choose(self, ready: Sequence[ScheduledTarget], members: CountedMembers, now: float) -> Choice | None:
        """Pick one of the targets that are ready, at random by share, and claim or start it.

        Shares matter only if room is short. So counted jobs that all fit into the space start at once.
        Otherwise there is one choice in each `pause`, and the field narrows step by step: to the targets that
        do not stay back, to those that the room is meant for, and to those that their allowance lets take
        part. The draw among the rest goes by share.
        """
        draws = Draws(
            self.capacity, members, self.rng, self.pause, self.space_processors, self.space_capacity, now
        )
        if draws.has_room_for_all(ready, self.space_free):
            return self._start_turn(ready, draws, now)
        if not (ready := draws.not_staying_back(ready)):
            self.wake(now + KNOWN_SECONDS)
            return None
        if now < self.next_choice_at:
            self.wake(self.next_choice_at)
            _pass_over(ready, Rule.CHOICE_PAUSE)
            return None
        self.next_choice_at = now + self.pause
        _pass_over(ready, Rule.CHOICE_KEPT)
        drawn = [target for target in self.in_turn(draws.first_in_line(ready)) if draws.takes_part(target)]
        if not drawn:
            self.wake(now + min(draws.seconds_to_start(target) for target in ready))
            return None
        self.wake(self.next_choice_at)
        _pass_over(drawn, Rule.SHARE_OTHER)
        is_meant_for_them = any(one.demand.for_minimum or one.processors_kept for one in drawn)
        self.choice = draws.by_share(drawn if is_meant_for_them else [*drawn, *draws.between_claims()])
        self.chosen_at = now
        chosen = self.deciding_for = self.targets[self.choice.chosen]
        if chosen.claim.step is ClaimStep.CLAIMED:  # the room waits until it can claim again
            self.next_choice_at = chosen.claim.due + self.pause
            return None
        self._starts(now).claim_or_start(chosen)
        self.wake(now if chosen.claim.claimed_at is None else chosen.claim.due)
        return self.choice

    def _start_turn(self, ready: Sequence[ScheduledTarget], draws: Draws, now: float) -> Choice:
        """Start all machines of one target without a pause; those that are hardest to place first."""
        chosen = max(draws.first_in_line(ready), key=lambda one: placement.needs(one.definition))
        _pass_over(ready, Rule.SHARE_OTHER)
        self.choice = draws.by_share([chosen])
        self.chosen_at = now
        self.deciding_for = chosen
        self._starts(now).start_turn(chosen)
        self.wake(now)
        return self.choice


def _pass_over(targets: Sequence[ScheduledTarget], rule: Rule) -> None:
    for target in targets:
        target.reason = Reason(target.name, rule)
