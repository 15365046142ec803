"""Builders for tests of the scheduler and its parts: windows, rows, machines, and a space without gossip."""

import itertools
import math
from random import Random

from msgspec.structs import replace

from vacnet.agent.constraints import StartCheck
from vacnet.agent.events import AgentSettings, StartMachine, Ticket
from vacnet.agent.local_target import new_local_target
from vacnet.agent.members import RULE_VERSION
from vacnet.agent.own_machine import OwnMachine
from vacnet.agent.readiness import Host
from vacnet.agent.scheduler import Scheduler
from vacnet.config.model import Target
from vacnet.decide.backoff import ANY_SCALE, Scale
from vacnet.decide.demand import Demand, DemandKind
from vacnet.decide.target_status import QueueAnswer, TargetReport, status_of
from vacnet.gossip.membership import PeerContact
from vacnet.gossip.rows import BackoffWindow, FactoryRow, TargetRow
from vacnet.gossip.table import Table
from vacnet.outcomes import Ending, Policy, judge

NOW = 10_000_000.0
"""Months after the clock began, so that a time that was never set is long ago."""
HERE = "here"
"""The factory under test."""
NO_TICKET = -1

NEVER_TRIED = BackoffWindow(0, "", opened_at=NOW - 1000, length_seconds=0.0, streak=0)
BACK_OFF = BackoffWindow(1, "other", opened_at=NOW - 5, length_seconds=60.0, streak=1)
PROBING = BackoffWindow(1, "other", opened_at=NOW - 1000, length_seconds=10.0, streak=1)
"""Its back-off is over. With proofs on its tickets, the target is growing."""
WOKEN = replace(PROBING, length_seconds=0.0, streak=0)
OPEN = replace(PROBING, open=True)

_numbers = itertools.count()


def make_target(name="t", **options):
    return Target(name=name, **{"target_share": 1.0, **options})


def make_queue(name="t", **options):
    """Return a target whose jobs are counted."""
    return make_target(name, work_command="/bin/count", **options)


TARGET = make_target()
QUEUE = make_queue()
WORKERS = make_queue(idle_seconds=60)


def make_row(window=PROBING, target="t", **fields):
    return TargetRow(target=target, window=window, **fields)


def make_report(factory, window=PROBING, *, live=True, **fields):
    return TargetReport(factory, live=live, keeps_tickets=True, row=make_row(window, **fields))


def make_status(target=TARGET, window=PROBING, *reports, **fields):
    """Return the status that the reports give `NOW`, with some fields replaced."""
    return replace(status_of(target, window, reports, NOW), **fields)


def running(machines, processors=1):
    """Return the fields of a row with so many machines that have found work."""
    return {
        "machines_running": machines,
        "proven_running": machines,
        "processors_running": machines * processors,
    }


def answered(waiting, at=NOW):
    """Return the fields of a status whose queue has counted so many jobs."""
    return {"answer": QueueAnswer(at, at, waiting), "answered_at": at}


def counted(waiting, unserved=None, **fields):
    """Return the demand of so many jobs, each of which needs a machine unless `unserved` says otherwise."""
    unserved = waiting if unserved is None else unserved
    return replace(Demand(DemandKind.COUNTED, waiting, unserved, wanted=unserved), **fields)


def make_machine(target=TARGET, ticket=NO_TICKET, window=PROBING, *, age=0.0, processors=1, **fields):
    """Return a machine that was created and started `age` seconds before `NOW`."""
    fields = {"started_at": NOW - age, **fields}
    uuid = f"machine-{next(_numbers)}"
    return OwnMachine(uuid, target, processors, Ticket(*window.identity, ticket), NOW - age, **fields)


def make_local(target=TARGET, window=PROBING, *machines):
    local = new_local_target(target, NEVER_TRIED.opened_at)
    local.adopt(window)
    for machine in machines:
        local.add(machine)
    return local


def make_outcome(code, *, stopped=""):
    """Return the outcome of a machine whose shutdown message has this code."""
    ending = Ending(lived_seconds=10.0, message=f"{code} words".encode(), stopped=stopped)
    return judge(ending, Policy(fizzle_seconds=600))


def end_machine(local, code, ticket=NO_TICKET, *, at=NOW, lived=10.0, **fields):
    """Let a machine of the present window end with this code, and return it."""
    machine = make_machine(local.target, ticket, local.window, age=NOW - at + lived, **fields)
    local.add(machine)
    local.end(machine, make_outcome(code), lived, at)
    return machine


def add_member(table, name, *rows, silent_seconds=0.0, **fields):
    """Put a factory with eight processors, all in use, into a table. It stays live unless it is silent."""
    member = table.factories.get(name) or table.add(name, 1, NOW)
    member.heard_at = NOW - silent_seconds if silent_seconds else math.inf
    member.row = FactoryRow(name=name, **{"processors_total": 8, "rule_version": RULE_VERSION, **fields})
    member.row_version = 1
    member.targets.update({row.target: row for row in rows})
    return member


class SmallSpace:
    """The scheduler of the factory `HERE`, and the rows that it has of others. `space[name]` is a target."""

    def __init__(self, *targets, window=PROBING, processors=8, **settings):
        self.settings = AgentSettings(
            space="s", factory=HERE, processors=processors, targets=targets or (TARGET,), **settings
        )
        self.table = Table(FactoryRow(name=HERE), 1, NOW)
        self.scheduler = Scheduler(Host(self.settings, NOW), self.table, Random(0))
        self.scheduler.set_settings(self.settings, NEVER_TRIED.opened_at)
        self.host = self.scheduler.host
        self.capacity = self.scheduler.capacity
        for target in self.scheduler.targets.values():
            target.local.adopt(window)

    def __getitem__(self, name):
        return self.scheduler.targets[name]

    def add_factory(self, name, *rows, **fields):
        """Add another factory, or give it new rows."""
        member = add_member(self.table, name, *rows, **fields)
        self.scheduler.members_changed()
        return member

    def add_machines(self, name, count, **fields):
        """Add machines that run here and have found work."""
        local = self[name].local
        fields = {"processors": local.target.min_processors, "proved_at": NOW, **fields}
        machines = [make_machine(local.target, window=local.window, **fields) for _ in range(count)]
        for machine in machines:
            local.add(machine)
        self[name].space.mark_changed()
        return machines

    def set_facts(self, **facts):
        self.host.set_facts(replace(self.host.facts, **facts))

    def update(self, now=NOW, scale=ANY_SCALE):
        """Read all rows, as a decision does first, but start nothing. Return the effects."""
        members = self._hear_others(now)
        effects = []
        for target in self.scheduler.targets.values():
            target.switch_queue(self.host, members.rules, now)
            effects += target.space.update(self.settings, members, scale, Scale, now)
            target.note_constraint(StartCheck(target, self.capacity, now).first_unmet(), now)
        return effects

    def set_status(self, name, **fields):
        """Replace fields of a target's status, until the next update."""
        space = self[name].space
        space.status = replace(space.status, **fields)
        space.status_with_us = replace(space.status_with_us, **fields)

    def decide(self, now=NOW):
        """Make one decision."""
        self._hear_others(now)
        return self.scheduler.schedule(now)

    def run(self, seconds=0.0, since=NOW):
        """Make all decisions that are due in so many seconds."""
        now = since
        for _ in range(200):
            self.decide(now)
            now = max(now, min(self.scheduler.wake_at, self.scheduler.ask_at))
            if now > since + seconds:
                return
        raise AssertionError("the scheduler does not come to rest")

    def started(self):
        return [effect for effect in self.scheduler.effects if isinstance(effect, StartMachine)]

    def _hear_others(self, now):
        members = self.scheduler.members(now)
        unheard = () if members.live else members.silent
        self.host.update(PeerContact(members.live, NOW, bool(unheard), unheard), now)
        return members
