"""A host with targets but without a scheduler, so that a test can put each part into the state it needs."""

from msgspec.structs import replace

from vacnet.agent.capacity import Capacity, new_scheduled_target
from vacnet.agent.constraints import StartCheck
from vacnet.agent.events import AgentSettings, Ticket
from vacnet.agent.host_facts import HostFacts
from vacnet.agent.local_target import new_local_target
from vacnet.agent.own_machine import OwnMachine
from vacnet.agent.readiness import Host
from vacnet.config.model import Target
from vacnet.decide.backoff import WindowState
from vacnet.decide.demand import Demand, DemandKind
from vacnet.gossip.membership import PeerContact
from vacnet.problems import Problem

NOW = 10_000.0
HOUR = 3600
PROBLEM = Problem("test.broken", "it is broken")


def make_target(name="t", size=1, **options):
    return Target(
        name=name, **{"target_share": 1.0, "min_processors": size, "max_processors": size} | options
    )


def make_machine(definition, created_at=NOW, **fields):
    """Return a machine of the smallest size that runs."""
    defaults = {"uuid": "m", "processors": definition.min_processors, "started_at": created_at}
    return OwnMachine(
        definition=definition, ticket=Ticket(0, "", -1), created_at=created_at, **defaults | fields
    )


def set_status(target, **fields):
    """Change what the rows of all factories say about a target."""
    target.space.status = target.space.status_with_us = replace(target.space.status, **fields)


def set_demand(target, kind=DemandKind.COUNTED, **fields):
    """Open a target, and give it an answer of its queue."""
    set_status(target, state=WindowState.OPEN, demand=Demand(kind, **fields))


class OneHost:
    def __init__(self, *definitions, processors=8, **settings):
        self.host = Host(AgentSettings(space="s", factory="f", processors=processors, **settings), 0.0)
        self.targets = {
            one.name: new_scheduled_target(new_local_target(one, 0.0), "f", 0.0)
            for one in definitions or [make_target()]
        }
        self.capacity = Capacity(self.host, self.targets)
        self.capacity.settings_changed()

    def __getitem__(self, name):
        return self.targets[name]

    def report(self, **facts):
        self.host.set_facts(HostFacts(**facts))
        self.host.update(PeerContact(0, None), NOW)

    def run(self, name, **fields):
        """Give a target one more machine, and return it."""
        local = self[name].local
        machine = make_machine(local.target, uuid=f"{name}{len(local.machines)}", **fields)
        local.add(machine)
        return machine

    def fill(self, name, machines, **fields):
        return [self.run(name, **fields) for _ in range(machines)]

    def check(self, name="t", now=NOW):
        return StartCheck(self[name], self.capacity, now)
