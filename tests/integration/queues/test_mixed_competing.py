"""Two RQ backlogs compete for memory, on a factory of today's and one whose shares count only processors."""

import time
from collections import Counter

import pytest

from tests.integration.queues.applications import Application
from tests.integration.queues.brokers import Redis
from tests.releases import RELEASES, start_from
from tools.space.space import Space
from tools.waiting import until
from vacnet.decide.rule_version import RESOURCES_VERSION

pytestmark = [
    pytest.mark.slow,
    *map(pytest.mark.engine, ("redis", "workers", "bwrap")),
    pytest.mark.timeout(900),
]

OLD = [one for one in RELEASES if one.rule_version < RESOURCES_VERSION][-1]
PROCESSORS, HOST_GIB = 4, 8
WORKER_GIB = {"large": 4, "small": 2}
"""Large workers take all the memory with half of the processors, which is their share by the old rules."""
JOBS, JOB_SECONDS = 1000, 3
QUIET_SECONDS, PATIENCE_SECONDS = 30, 180
TARGET = """
[targets.{name}]
target_share = 1
memory_per_processor = "{gib} GiB"
command = "{command}"
working_directory = "{app.directory}"
mounts = ["{app.directory}"]
environment = {{ BROKER_URL = "{app.url}", RQ_REDIS_URL = "{app.url}", JOBS = "{app.directory}" }}
queue = {{ kind = "rq", url = "${{BROKER_URL}}" }}
"""


class MixedSite:
    """Whenever it waits, it checks that no host is overbooked."""

    def __init__(self, site):
        self.apps = {name: Application(site, "rq", Redis(site).url) for name in WORKER_GIB}
        targets = "".join(
            TARGET.format(name=name, gib=WORKER_GIB[name], command=" ".join(app.command), app=app)
            for name, app in self.apps.items()
        )
        name = f"x{time.time_ns() // 1000}"
        self.space = Space.make(site.directory / "s", 2, name=name, processors=PROCESSORS, fragment=targets)
        self.old, self.new = site.cleanup.enter_context(self.space).members
        start_from(OLD.commit, self.old, site.directory)
        self.space.start()
        self.wait(lambda: self.new.space().rule_version == OLD.rule_version, "the old rules apply")

    def add_backlog(self, target):
        for _ in range(JOBS):
            self.apps[target].submit(JOB_SECONDS)

    def hosts(self):
        return [one for one in self.space.members if one.running()]

    def machines(self):
        machines = []
        for host in self.hosts():
            own = host.client().machines(ended=1000).machines
            workers = [one for one in own if not one.outcome]
            assert sum(one.processors for one in workers) <= PROCESSORS
            assert sum(WORKER_GIB[one.target] for one in workers) <= HOST_GIB
            machines += own
        return machines

    def gib_by_target(self):
        gib = Counter()
        for one in self.machines():
            if not one.outcome and not one.leave_reason:
                gib[one.target] += WORKER_GIB[one.target]
        return gib

    def is_full(self):
        return self.gib_by_target().total() == HOST_GIB * len(self.hosts())

    def asked_to_leave(self):
        return {(one.factory, one.id) for one in self.machines() if one.leave_reason or one.outcome}

    def wait(self, condition, what):
        until(condition, PATIENCE_SECONDS, what, poll_seconds=0.25)

    def wait_until_settled(self):
        first_seen = {}

        def is_settled():
            state = len(self.machines()), len(self.asked_to_leave()), self.is_full()
            since = first_seen.setdefault(state, time.monotonic())
            return self.is_full() and time.monotonic() - since >= QUIET_SECONDS

        self.wait(is_settled, "the site is full, and no worker starts or is asked to leave")


def compete(site, first, second):
    """Return a site that one backlog had filled before the other came."""
    mixed = MixedSite(site)
    mixed.add_backlog(first)
    mixed.wait(mixed.is_full, "the first backlog has all the memory")
    mixed.add_backlog(second)
    mixed.wait_until_settled()
    return mixed


def test_workers_leave_only_once_for_a_backlog_of_larger_ones(site):
    mixed = compete(site, "small", "large")
    gib = mixed.gib_by_target()
    assert gib.keys() == WORKER_GIB.keys()
    assert len(mixed.asked_to_leave()) == gib["large"] // WORKER_GIB["small"]


@pytest.mark.parametrize("is_upgraded", [True, False], ids=["upgraded", "stopped"])
@pytest.mark.fuzz(but=["upgraded"])
def test_a_starved_queue_gets_its_share_once_the_old_factory_is_gone(site, is_upgraded):
    mixed = compete(site, "large", "small")
    assert not mixed.asked_to_leave()
    assert not mixed.apps["small"].started()
    mixed.old.stop()
    if is_upgraded:
        mixed.space.start()
    share = HOST_GIB * len(mixed.hosts()) // 2
    mixed.wait(lambda: mixed.gib_by_target()["small"] >= share, "the small workers have half of the memory")
    mixed.wait(mixed.apps["small"].started, "its jobs start")
    mixed.wait_until_settled()
    gib = mixed.gib_by_target()
    assert gib["small"] == share or not is_upgraded  # the workers of a stopped factory still count
    assert len(mixed.asked_to_leave()) == gib["small"] // WORKER_GIB["large"]
    for app in mixed.apps.values():
        assert set(Counter(app.started()).values()) == {1}
