"""One host with machines, the rows of others, and what the queues say: all that the rules for room read.

The demand is given and not learned from answers, so that a test can state it in one line.
"""

from random import Random

from msgspec.structs import replace

from vacnet.agent import readiness
from vacnet.agent.capacity import Capacity, new_scheduled_target
from vacnet.agent.constraints import StartCheck
from vacnet.agent.events import AgentSettings, Ticket
from vacnet.agent.local_target import new_local_target
from vacnet.agent.members import RULE_VERSION, CountedMembers
from vacnet.agent.own_machine import OwnMachine
from vacnet.agent.room.givers import Givers
from vacnet.agent.room.probe_cost import ProbeCosts
from vacnet.agent.room.reservation import KeepRoom
from vacnet.agent.room.standing import Standings, announce_possible
from vacnet.agent.room.take_back import TakeBack
from vacnet.agent.space_target import own_report
from vacnet.config.model import Target
from vacnet.decide.backoff import WindowState
from vacnet.decide.demand import Demand, DemandKind
from vacnet.decide.placement import large_targets
from vacnet.decide.rule_version import Rules
from vacnet.decide.target_status import TargetReport, TargetTotals, status_from_totals
from vacnet.gossip.rows import BackoffWindow, TargetRow

NOW = 100_000.0
MINUTE = 60
HOUR = 3600
GIB = 1 << 30
BACKLOG = 100
"""More jobs than any host here has room for."""

OPEN = BackoffWindow(1, "here", 0.0, 10.0, 0, open=True)
BACK_OFF = BackoffWindow(1, "here", NOW, HOUR, 1)


def probing(streak):
    """Return the window of a target whose back-off is over, after so many windows without work."""
    return BackoffWindow(1, "here", 0.0, 10.0, streak)


def pilots(name, share=1, size=1, **options):
    """Return a target whose jobs are not counted."""
    return Target(name=name, target_share=share, min_processors=size, max_processors=size, **options)


def batch(name, share=1, size=1, **options):
    """Return a target with one machine for each counted job."""
    return pilots(name, share, size, work_command="count", **options)


def workers(name, share=1, size=1, **options):
    """Return a target with long-running workers, which start up in 30 s."""
    return batch(name, share, size, **{"idle_seconds": 300, "fizzle_seconds": 30, **options})


class Host:
    """The factory `here`. Its machines are called after their targets: `mail0`, `mail1` and so on."""

    def __init__(self, processors=4, *, version=RULE_VERSION, elsewhere=0, **settings):
        """`elsewhere` is the number of processors that other hosts have."""
        self.now = NOW
        self.rules = Rules(version)
        self.space_processors = processors + elsewhere
        self.settings = AgentSettings(space="s", factory="here", processors=processors, **settings)
        self.targets = {}
        self.capacity = Capacity(readiness.Host(self.settings, 0.0), self.targets)
        self._demands = {}
        self._reports = {}

    def __getitem__(self, name):
        return self.targets[name]

    # --- setting the scene ------------------------------------------------------------------------------

    def add(self, definition, running=0, *, window=OPEN, age=HOUR, **demand):
        """Add a target that has a backlog, unless `demand` says otherwise, and machines that have work."""
        local = new_local_target(definition, 0.0)
        local.window = window
        target = self.targets[definition.name] = new_scheduled_target(local, "here", 0.0)
        target.has_long_running = definition.is_long_running
        target.has_spares = definition.spare_machines > 0
        target.space.choose_source(self.rules, is_offered=True)
        self.capacity.settings_changed()
        self._reports[definition.name] = {}
        self.set_demand(definition.name, **demand)
        for _ in range(running):
            self.start(definition.name, age=age)
        return target

    def set_demand(self, name, waiting=BACKLOG, **fields):
        definition = self[name].definition
        kind = DemandKind.LONG_RUNNING if definition.is_long_running else DemandKind.COUNTED
        wanted = max(waiting, fields.get("for_minimum", 0))
        demand = replace(Demand(kind, waiting, unserved=wanted, wanted=wanted), **fields)
        self._demands[name] = demand if definition.has_count else Demand()

    def start(self, name, *, age=HOUR, **fields):
        local = self[name].local
        definition = local.target
        began = self.now - age
        machine = OwnMachine(
            uuid=f"{name}{len(local.machines)}",
            definition=definition,
            processors=definition.min_processors,
            ticket=Ticket(0, "", -1),
            created_at=began,
            started_at=began,
            proved_at=began,
            deadline_at=began + definition.max_wallclock_seconds,
            jobs=int(definition.is_long_running),
        )
        machine = replace(machine, **fields)
        local.add(machine)
        return machine

    def start_spare(self, name, **fields):
        return self.start(name, waits=True, proved_at=None, **fields)

    def machine(self, uuid):
        return self[uuid.rstrip("0123456789")].local.machines[uuid]

    def ask_to_leave(self, uuid, *, ago=0):
        machine = self.machine(uuid)
        self[machine.definition.name].local.ask_to_leave(machine, self.now - ago)

    def end(self, *uuids):
        for machine in map(self.machine, uuids):
            machine.ended_at = self.now
            self[machine.definition.name].local.invalidate_counts()

    def hear(self, name, factory="other", *, live=True, **row):
        """Take another factory's row about a target."""
        row = TargetRow(target=name, window=self[name].local.window, **row)
        self._reports[name][factory] = TargetReport(factory, live, keeps_tickets=True, row=row)

    def wait(self, seconds):
        self.recount()
        self.now += seconds

    def recount(self):
        """Bring the status of each target up to date, as the scheduler does before it makes room."""
        for name, target in self.targets.items():
            announce_possible(target, self.capacity)
            window = target.local.window
            reports = [own_report(target.local, self.settings, self.now), *self._reports[name].values()]
            space = target.space
            space.totals = TargetTotals(window.identity, reports)
            status = status_from_totals(target.definition, window, space.totals, self.now)
            demand = self._demands[name]
            state = WindowState.EMPTY if demand.is_known and not demand.wanted else status.state
            space.status = space.status_with_us = replace(status, demand=demand, state=state)
            target.starvation.follow(space.status, self.now, may_have_work=target.may_have_work)

    # --- looking at it ----------------------------------------------------------------------------------

    def standings(self):
        self.recount()
        weight = self.settings.weight
        return Standings(self.targets, self.space_processors * weight, weight, self.rules)

    def review_probes(self):
        """Return when the next probe is due."""
        costs = ProbeCosts(self.capacity, self.standings(), self.now)
        return min(costs.review(target) for target in self.targets.values())

    def givers(self, taker):
        standings = self.standings()
        with_unused = [one for one in self.targets.values() if one.demand.spare or one.demand.idle]
        return Givers(StartCheck(self[taker], self.capacity, self.now), standings, with_unused, self.rules)

    def take_back(self):
        return TakeBack(
            self.capacity, self.standings(), self.space_processors, 1, Random(1), self.now, self.rules
        )

    def keep_room(self):
        self.recount()
        large = large_targets([one.definition for one in self.targets.values()])
        members = CountedMembers({}, 0, float("inf"), self.rules)
        capacity = self.space_processors * self.settings.weight
        return KeepRoom(self.capacity, large, self.space_processors, capacity, members, Random(1), self.now)
