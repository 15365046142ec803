"""A bad host is passed over, and bad jobs are not held against hosts."""

from itertools import pairwise
from random import Random

import pytest
from msgspec.structs import replace

from tests import wording
from tests.simulation.test_queues import jobs
from tests.simulation.workers import ASKS, HOUR, QUICK, Run
from vacnet.agent.events import HostChanged, SettingsChanged
from vacnet.agent.host_facts import EVERY_TARGET, HostFacts
from vacnet.api.rules import Rule
from vacnet.api.vetoes import Veto
from vacnet.outcomes import Kind
from vacnet.problems import Problem
from vacnet.view.why import why_of

pytestmark = pytest.mark.medium

COUNTED = f"target_share = 1\n{ASKS}"
BOOT = "\nboot_seconds = [1, 2]"


def let_jobs_fail(run, fails, code, after=2):
    """End a worker after it has taken a job, if `fails` is true of its host and the number of the job."""
    workload = run.space.workloads["t"]
    take = workload._take_first

    def taking(worker):
        if fails(worker.factory, len(workload.queue.taken_at)):
            run.clock.after(after, workload._end, worker, code)
        take(worker)

    workload._take_first = taking
    return run


def ruined(run):
    return [span for span in run.machines("t") if span.kind is Kind.ERROR]


def taken_at(run):
    return run.space.workloads["t"].queue.taken_at


def is_suspect(node):
    return node.agent.scheduler.targets["t"].local.self_check.suspicion.count > 0


@pytest.mark.parametrize(("code", "since"), [(500, 30), (700, 30), (600, 30), (600, 100)])
@pytest.mark.parametrize("processors", [1, 16])
def test_a_black_hole_ruins_two_jobs_for_each_processor_and_then_tries_one_at_a_time(processors, code, since):
    """At 100 s, the other host is busy with older jobs."""
    run = Run(2, processors, {"t": (COUNTED, jobs((30, 1000), seconds=300) + BOOT)})
    run.until(20).nodes[0].tell(HostChanged(UNFIT["drain"]))
    run.until(since).nodes[0].tell(HostChanged(HostFacts()))
    let_jobs_fail(run, lambda host, _: host == run.nodes[0].name, code).until(200)
    spans = ruined(run)[2 * processors - 1 :]
    assert len(ruined(run)) >= processors
    assert all(later.began >= span.ended + 10 for span, later in pairwise(spans))


@pytest.mark.slow
@pytest.mark.parametrize("options", [ASKS, QUICK], ids=["counted", "not counted"])
def test_a_black_hole_suspects_itself_also_after_a_restart_and_is_back_soon_after_a_repair(options):
    run = Run(2, 4, {"t": (f"target_share = 1\n{options}", jobs((0, 1000), seconds=120) + BOOT)})
    hole = run.nodes[0]
    let_jobs_fail(run, lambda host, _: host == hole.name and 60 < run.clock.now < HOUR, 600).until(200)
    wording.check(why_of(hole.agent, "t", 200).reason.words)
    before = len(ruined(run.until(1200)))
    hole.crash()
    hole.boot()
    assert len(ruined(run.until(HOUR))) == before + 1
    assert list(map(is_suspect, run.nodes)) == [True, False]
    assert run.until(1.5 * HOUR).processors()["t"] >= 7
    assert not is_suspect(hole)


@pytest.mark.slow
@pytest.mark.parametrize("hosts", [1, 2, 5])
@pytest.mark.parametrize(
    "is_bad",
    [lambda job: job < 100, lambda job: 40 <= job < 140, lambda job: Random(job).random() < 0.3],
    ids=["at first", "in the middle", "here and there"],
)
@pytest.mark.fuzz(but=["at first-1", "in the middle-2", "here and there-5"])
def test_bad_jobs_take_hardly_longer_than_short_good_ones(hosts, is_bad):
    def seconds(code):
        run = Run(hosts, 8, {"t": (COUNTED, jobs((0, 300), seconds=30) + BOOT)})
        let_jobs_fail(run, lambda _, job: is_bad(job), code)
        while len(taken_at(run)) < 300 and run.clock.run_next(HOUR):
            pass
        assert not any(map(is_suspect, run.nodes))
        return run.clock.now

    assert seconds(600) <= 1.1 * seconds(200)


def test_two_black_holes_beside_busy_hosts_do_not_excuse_each_other():
    run = Run(4, 4, {"t": (COUNTED, jobs((30, 1000), seconds=HOUR) + BOOT)})
    holes = {node.name for node in run.nodes[:2]}
    let_jobs_fail(run, lambda host, _: host in holes, 600).until(130)
    assert len(ruined(run)) <= 2 * (2 * 4 + 100 / 10)


@pytest.mark.slow
def test_a_host_where_jobs_fail_late_tries_one_at_a_time_after_two_rounds():
    run = Run(2, 4, {"t": (COUNTED + "work_seconds = 60", jobs((0, 1000), seconds=1500) + BOOT)})
    let_jobs_fail(run, lambda host, _: host == run.nodes[0].name, 500, after=1200).until(2 * HOUR)
    assert 4 < len(ruined(run)) <= 2 * 4 + 4  # and one in each of the other four rounds


@pytest.mark.slow
def test_a_run_of_bad_jobs_makes_no_suspect_of_the_only_host_with_room():
    run = Run(2, 8, {"t": (COUNTED, jobs((30, 12), (40, 44), seconds=8 * HOUR) + BOOT)})
    let_jobs_fail(run, lambda _, job: 12 <= job < 52, 600).until(1200)
    assert len(taken_at(run)) == 56


def test_single_jobs_avoid_the_host_where_one_has_failed_and_why_says_so():
    run = Run(3, 4, {"t": (COUNTED, jobs(*[(at, 1) for at in range(30, 300, 30)], seconds=5) + BOOT)})
    first, *later = let_jobs_fail(run, lambda _, job: job == 0, 600).until(300).machines("t")
    assert first.factory not in {span.factory for span in later}
    assert [one.factory for one in why_of(run.nodes[0].agent, "t", 300).has if one.doubted] == [first.factory]


def test_spare_machines_move_away_from_a_host_where_they_hang():
    options = COUNTED.replace("60", "600") + "spare_machines = 3"
    run = Run(3, 8, {"t": (options, jobs((100, 1), seconds=5) + BOOT)})
    workload = run.space.workloads["t"]
    look = workload._look
    workload._look = lambda worker: worker.factory == run.machines("t")[0].factory or look(worker)
    first, *later = run.until(400).machines("t")
    assert 160 < taken_at(run)[0] < 180
    assert [span.factory == first.factory for span in later if span.ended is None] == [False] * 3


def test_spare_machines_that_boot_slowly_are_not_stopped_and_get_one_more_a_minute():
    options = COUNTED.replace("60", "600") + "spare_machines = 3"
    run = Run(6, 8, {"t": (options, jobs((0, 1), seconds=5) + "\nboot_seconds = [200, 200]")}).until(220)
    assert taken_at(run)
    assert len(run.machines("t")) <= 1 + 3 + 3 + 2  # the last two because the spare ones move


UNFIT = {
    "the host's check": HostFacts(
        blocked={Rule.HEALTH_FAILED: {EVERY_TARGET: Problem("test.broken", "fails")}}
    ),
    "the target's check": HostFacts(
        blocked={Rule.HEALTH_NOT_HERE: {"t": Problem("test.broken", "no mount")}}
    ),
    "disk": HostFacts(vetoes={Veto.DISK: Problem("test.broken", "read-only")}),
    "drain": HostFacts(draining="repair"),
}


@pytest.mark.parametrize("fault", UNFIT)
def test_an_unfit_host_leaves_the_queue_to_another_and_asks_again_when_it_is_fit(fault):
    run = Run(2, 4, {"t": (COUNTED, jobs((0, 0)))}).until(30)
    (asker,) = [node for node in run.nodes if node.name in run.askers(20)]
    asker.tell(HostChanged(UNFIT[fault]))
    assert run.until(60).askers(31) == {node.name for node in run.nodes} - {asker.name}
    asker.tell(HostChanged(HostFacts()))
    assert run.until(90).askers(70) == {asker.name}


@pytest.mark.parametrize("plain", [0, 1])
@pytest.mark.parametrize("lacks", ["definition", "mount"])
def test_the_only_host_that_is_fit_for_a_target_fills_last(plain, lacks):
    run = Run(2, 4, {"other": (COUNTED, jobs((60, 4))), "t": (COUNTED, jobs((0, 0)))}).until(30)
    node = run.nodes[plain]
    without = SettingsChanged(replace(node.settings, targets=node.settings.targets[:1]))
    node.tell(without if lacks == "definition" else HostChanged(UNFIT["the target's check"]))
    assert {span.factory for span in run.until(80).machines("other")} == {node.name}
