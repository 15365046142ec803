"""A simulated site to which versions of a target are deployed."""

from msgspec.structs import replace

from tests.simulation.workers import Run
from vacnet.agent.events import MachineNotMade, SettingsChanged
from vacnet.simulate.node import Node

STAYS = 'target_share = 1\nwork_command = "/bin/count"\nidle_seconds = 120\n'
BUSY = "jobs = [[0, 100000]]\nwork_seconds = 5"
NO_JOBS = "jobs = [[99, 1]]"
OLD, NEW, BROKEN, MISSING, PULLED = b"old", b"new", b"broken", b"missing", b"pulled"


class Site:
    """The target `app`. Its machines crash after `crash_seconds` if their revision is `BROKEN`."""

    def __init__(self, monkeypatch, hosts, processors, options, payload, seed=0, **others):
        self.run = Run(hosts, processors, {"app": (options, payload), **others}, seed)
        self.crash_seconds = 2
        self.nodes, self.clock, self.fewest, self.most = self.run.nodes, self.run.clock, 1000, 0
        self.retry_seconds = 20
        self.bad_host, start = None, Node._start_machine
        monkeypatch.setattr(Node, "_start_machine", lambda node, order: self._start(start, node, order))
        self.deploy(OLD)
        self.run.until(200)

    def _start(self, start, node, order):
        if (revision := order.target.revision) in {MISSING, PULLED}:
            event = MachineNotMade(order.uuid, "no image", self.retry_seconds, is_failure=revision == MISSING)
            self.clock.after(1, node.tell, event)
            return
        start(node, order)
        if revision.startswith(BROKEN) or node is self.bad_host:
            self.clock.after(self.crash_seconds, node.end_machine, order.uuid, "700 crashed", 30)

    def deploy(self, revision, nodes=None, target="app", **options):
        for node in nodes or self.nodes:
            targets = tuple(
                replace(one, revision=revision, **options) if one.name == target else one
                for one in node.settings.targets
            )
            node.settings = replace(node.settings, targets=targets)
            node.tell(SettingsChanged(node.settings))

    def serving(self):
        """Return the revision of each machine that takes jobs."""
        targets = (node.agent.scheduler.targets["app"] for node in self.nodes if node.agent)
        return [
            one.definition.revision for app in targets for one in app.local.unfinished() if not one.leave_by
        ]

    def watch(self, seconds):
        """Let time pass; note the fewest machines that work, and the most that there are."""
        for _ in range(seconds):
            self.run.until(self.clock.now + 1)
            serving = self.serving()
            self.fewest = min(self.fewest, serving.count(OLD) + serving.count(NEW))
            self.most = max(self.most, len(serving))
        return self.serving()

    def rows(self):
        return [node.agent.gossip.table.me.targets["app"].rollout for node in self.nodes]

    @property
    def is_stopped(self):
        return any(row.stopped for row in self.rows())

    @property
    def lacks_room(self):
        return any(
            node.agent.scheduler.targets["app"].rollout.vacancies.is_stalled(node.now) for node in self.nodes
        )
