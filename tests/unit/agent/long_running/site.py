"""A host with one target of long-running workers, and the rows of other hosts."""

from msgspec.structs import replace

from tests.unit.agent.long_running.builders import NEW, worker
from tests.unit.agent.small_space import HERE, NOW, OPEN, SmallSpace, make_row
from vacnet.agent.events import QueueAnswered
from vacnet.agent.long_running.leaving import Leaving
from vacnet.agent.long_running.load import Keep
from vacnet.agent.long_running.replacing import Replacing
from vacnet.decide import tickets
from vacnet.gossip.rows import Rollout
from vacnet.gossip.worker_rows import Workers

_NAMES = sorted((f"host{number}" for number in range(100)), key=tickets.lot)
FIRST = _NAMES[0]
LAST = _NAMES[-1]
"""In the fixed order of hosts, `HERE` is between these two."""
assert tickets.lot(FIRST) < tickets.lot(HERE) < tickets.lot(LAST)

FIXED = replace(NEW, work_command="")
"""It has no queue, so it needs `min_machines_running`."""


def outdated(count, **fields):
    """Return the `rollout` of a row with so many outdated workers."""
    counts = dict.fromkeys(("outdated", "outdated_serving", "slots_outdated", "at_start"), count)
    return Rollout(**{**counts, "slots_largest": min(1, count), **fields})


class Site(SmallSpace):
    """Each change is followed by an update of the status, but no decision starts a machine."""

    def __init__(self, definition=NEW, *others, **settings):
        super().__init__(definition, *others, window=OPEN, **settings)
        self.now = NOW
        self.target = self["t"]
        self.local = self.target.local
        self.space = self.target.space
        self.rollout = self.target.rollout
        self.wait(0)

    def wait(self, seconds):
        self.now += seconds
        self.update(self.now)

    def add(self, count=1, definition=None, *, age=100.0, **fields):
        """Add workers of this host, and return them."""
        definition = definition or self.local.target
        fields = {"processors": definition.min_processors, **fields}
        added = [worker(definition, age=NOW - self.now + age, **fields) for _ in range(count)]
        for one in added:
            self[definition.name].local.add(one)
        self.wait(0)
        return added

    def end(self, machine):
        self.local.release(machine.uuid)
        self.wait(0)

    def hear(self, factory, count=0, *, target="t", reports=(), factory_row=(), **fields):
        """Take the row of another host that has so many proven workers."""
        counts = ("machines_running", "proven_running", "processors_running", "jobs_unproven")
        workers = Workers(count, count, **dict(reports)) if count else None
        row = make_row(OPEN, target, **{**dict.fromkeys(counts, count), "workers": workers, **fields})
        self.add_factory(factory, row, **dict(factory_row))
        self.wait(0)

    def answer(self, waiting=0, running=None, **fields):
        self.space.source.record_answer(QueueAnswered("t", waiting, running, **fields), self.now)
        self.wait(0)

    def keep(self, slots, waiting=0):
        """Let the queue answer, and the steps down have reached so many slots."""
        self.answer(waiting, running=slots)
        self.space.source.keep = Keep(slots)
        self.wait(0)

    def review(self):
        """Add up the rollout's rows, as each decision does; return the look."""
        look = Replacing(self.target, self.capacity, self.now)
        look.review()
        self.wait(0)
        return look

    def ask(self):
        """Return the reason for each worker that is asked to leave now, by UUID."""
        self.review()
        look = Leaving(self.target, self.capacity, self.now)
        self.asked = look.review()
        self.due = look.due - self.now
        self.wait(0)
        return {one.uuid: one.reason for one in self.asked}
