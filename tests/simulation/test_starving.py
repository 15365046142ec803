"""Health warns of targets that lack workers, and says why. Ordinary waits are no warning."""

from itertools import chain

import pytest

from tests import wording
from tests.simulation.competing_site import NO_JOBS, PILOTS, WORKERS, CompetingSite, backlog, jobs, memory
from tests.simulation.test_minimum import NO_QUEUE, minimum
from vacnet.agent.events import HoldOrdered, HostChanged
from vacnet.agent.host_facts import HostFacts
from vacnet.api.conditions import TargetProblem
from vacnet.gossip.rows import RowCondition
from vacnet.view.starving import MissingWorkers

pytestmark = pytest.mark.medium

GPU = WORKERS + "gpus = 1\n"
LONG_JOBS = (WORKERS, backlog(seconds=1000))
MAIL = (WORKERS, jobs((60, 3)))


class Health:
    """Looks at each host every five seconds."""

    def __init__(self, site, told=()):
        self.site, self.told = site, told
        self.watches = [MissingWorkers() for _ in site.nodes]
        self.now, self.seen = {}, []
        """The warnings of each host that has any, and when any host had one."""

    def until(self, seconds):
        for now in range(int(self.site.clock.now) + 5, seconds + 1, 5):
            self.site.until(now)
            found = {
                number: [*chain(*self.watches[number].find(node.agent, self.told, now).values())]
                for number, node in enumerate(self.site.nodes)
                if node.agent
            }
            self.now = {number: problems for number, problems in found.items() if problems}
            self.seen += [now] * bool(self.now)
        return self

    def expect(self, code, first_at):
        (problem,) = next(iter(self.now.values()))
        assert problem.code == code
        assert first_at <= self.seen[0] <= first_at + 20
        wording.check(problem)


def test_jobs_behind_long_jobs_of_another_target_are_reported_until_they_have_a_worker():
    health = Health(CompetingSite(1, 2, video=LONG_JOBS, mail=MAIL))
    health.until(500).expect("workers.starved", 360)
    assert health.until(1100).now == {}


def test_jobs_behind_machines_that_cannot_be_asked_to_leave_are_reported():
    site = CompetingSite(1, 1, pilots=(PILOTS, "work_seconds = 9000"), mail=MAIL)
    Health(site).until(1300).expect("workers.starved", 1260)


def test_jobs_behind_the_minimum_of_another_target_are_reported():
    Health(CompetingSite(1, 2, app=minimum(2), mail=MAIL)).until(500).expect("workers.starved", 360)


def test_jobs_are_reported_if_every_host_has_a_veto():
    site = CompetingSite(2, 2, mail=MAIL).until(30)
    for node in site.nodes:
        node.tell(HostChanged(HostFacts(load=100.0)))
    Health(site).until(500).expect("workers.starved", 360)


@pytest.mark.slow
def test_a_turn_is_no_warning_but_a_job_that_outlasts_it_is():
    turns = CompetingSite(1, 4, gpus=1, a=(GPU, backlog()), b=(GPU, backlog(60)))
    assert Health(turns).until(2500).seen == []
    late = CompetingSite(1, 4, gpus=1, a=(GPU, backlog(seconds=9000)), b=(GPU, backlog(60)))
    Health(late).until(1300).expect("workers.starved", 1260)


def test_backlogs_that_are_worked_on_are_no_warning():
    site = CompetingSite(1, 4, a=(WORKERS, backlog()), b=(WORKERS, backlog(30, seconds=1000)))
    assert Health(site).until(700).seen == []


@pytest.mark.parametrize("how", ["space", "here", "share"])
def test_a_target_that_the_admin_has_turned_off_is_no_warning(how):
    options = WORKERS.replace("share = 1", "share = 0") if how == "share" else WORKERS
    site = CompetingSite(1, 2, app=minimum(1, options + memory(999)), other=(WORKERS, NO_JOBS)).until(70)
    if how == "space":
        site.nodes[0].tell(HoldOrdered("app", held=True, reason="migration"))
    if how == "here":
        site.nodes[0].tell(HostChanged(HostFacts(holds={"app": "held here"})))
    assert Health(site).until(500).seen == []


@pytest.mark.parametrize(
    "options",
    [NO_QUEUE + memory(999), NO_QUEUE + "max_machines_per_factory = 1\n", WORKERS + "min_processors = 2\n"],
    ids=["fits nowhere", "cap", "hosts too small"],
)
def test_a_minimum_that_cannot_be_met_is_reported(options):
    Health(CompetingSite(2, 2, app=minimum(3, options))).until(200).expect("workers.below-minimum", 150)


def test_a_minimum_that_needs_an_absent_host_names_it():
    health = Health(CompetingSite(2, 2, app=minimum(2, NO_QUEUE + "max_machines_per_factory = 1\n"))).until(
        200
    )
    health.site.nodes[1].crash()
    health.until(700).expect("workers.below-minimum", 350)


def test_replacing_a_worker_of_a_failed_host_is_no_warning():
    health = Health(CompetingSite(2, 2, app=minimum(2))).until(200)
    health.site.nodes[0].crash()
    assert health.until(500).seen == []


@pytest.mark.parametrize(
    ("options", "code", "first_at"),
    [(WORKERS, "workers.starved", 300), (WORKERS + "min_machines_running = 1", "workers.below-minimum", 150)],
    ids=["jobs", "minimum"],
)
def test_workers_that_keep_crashing_neither_reset_the_clock_nor_end_the_warning(options, code, first_at):
    options += "\nbackoff_seconds = 10\nbackoff_max_seconds = 10"
    health = Health(CompetingSite(1, 1, app=(options, backlog(boot=9000))))
    node = health.site.nodes[0]
    for now in range(20, 700, 20):
        health.until(now)
        for uuid in list(node.workers):
            node.end_machine(uuid, "600 crashed", 10)
    assert len(health.site.machines("app")) > 5
    assert health.seen == list(range(health.seen[0], 681, 5))
    health.expect(code, first_at)


def test_a_cause_that_another_warning_reports_is_not_reported_again():
    told = [TargetProblem("queue.waiting", "fits nowhere", target="app")]
    assert Health(CompetingSite(1, 2, app=minimum(3)), told).until(200).seen == []
    site = CompetingSite(2, 2, app=minimum(5)).until(10)
    site.nodes[1].tell(HostChanged(HostFacts(conditions=(RowCondition("machines", "app", 1, 0.0),))))
    assert Health(site).until(200).seen == []


def test_a_host_that_cannot_run_the_target_leaves_the_warning_to_those_that_can():
    site = CompetingSite(1, 2, gpus=1, more_hosts="count = 1\nprocessors = 2", app=minimum(2, GPU))
    assert list(Health(site).until(200).now) == [0]


def test_an_empty_queue_is_no_warning():
    assert Health(CompetingSite(1, 2, video=LONG_JOBS, mail=(WORKERS, NO_JOBS))).until(500).seen == []
