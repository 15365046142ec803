"""Workers that report what they do: idle ones leave first, and stuck or unhealthy ones are replaced."""

from itertools import pairwise

import pytest
from msgspec.structs import replace

from tests import wording
from tests.simulation.deployed_site import BROKEN, NO_JOBS, OLD, STAYS, Site
from tests.simulation.workers import Run, at_hour
from vacnet.agent.long_running.leaving import NOT_NEEDED
from vacnet.agent.long_running.leaving import OLD as OLD_AGE
from vacnet.agent.workers.activity import Activity, Waiting
from vacnet.agent.workers.faults import Fault
from vacnet.agent.workers.news import WorkerChecked, WorkerReport, WorkersReported
from vacnet.config import layers
from vacnet.decide import tickets
from vacnet.simulate.node import Node
from vacnet.simulate.payloads import Workload
from vacnet.simulate.site import Arrival
from vacnet.view.figures import published_rates
from vacnet.view.long_running import IgnoredRequests
from vacnet.view.workers import faulty_workers

pytestmark = pytest.mark.medium

CELERY = 'target_share = 1\nidle_seconds = 120\nqueue = { kind = "celery", url = "redis://broker" }\n'
CELERY += 'machine_model = "process"\ncommand = "celery worker"\n'
HIDDEN = "counts_running = false\nboot_seconds = 3\n"


def site(payload, options="", hosts=3, processors=4, seed=0):
    """The options replace those of `CELERY` that have the same names."""
    lines = {line.split()[0]: line for line in (CELERY + options).splitlines()}
    return Run(hosts, processors, {"app": ("\n".join(lines.values()), HIDDEN + payload)}, seed)


def jobs(*batches, seconds=1):
    return f"jobs = {[[at_hour(at), count] for at, count in batches]}\nwork_seconds = {seconds}\n"


def with_lengths(run, *seconds):
    """Give the jobs of each batch a length of its own."""
    queue = run.space.workloads["app"].queue
    queue.arrivals = [
        Arrival(one.at, one.jobs, each) for one, each in zip(queue.arrivals, seconds, strict=True)
    ]
    return run


def workers(run):
    return {uuid: worker for node in run.nodes for uuid, worker in node.workers.items()}


def asked(run, reason):
    return [at for at, request in run.asked_to_leave if request.reason == reason]


def warnings(run):
    return sorted({one.code for node in run.nodes for one in faulty_workers(node.agent, {}, node.now)})


def deafen(run):
    """Make all idle workers take no more jobs."""
    run.space.workloads["app"]._listening.clear()


def change_reports(monkeypatch, only=None, **changes):
    report_of = Node.report_of

    def changed(node, uuid):
        report = report_of(node, uuid)
        return replace(report, **changes) if report and only in {None, uuid} else report

    monkeypatch.setattr(Node, "report_of", changed)


def change_events(monkeypatch, **changes):
    tell = Node.tell

    def told(node, event):
        tell(node, replace(event, **changes) if isinstance(event, WorkersReported) else event)

    monkeypatch.setattr(Node, "tell", told)


# --- who leaves -------------------------------------------------------------------------------------------


@pytest.mark.parametrize("seed", range(4))
@pytest.mark.parametrize(("hosts", "processors"), [(1, 8), (4, 2)])
def test_idle_workers_leave_and_those_with_long_jobs_stay(hosts, processors, seed):
    run = with_lengths(site(jobs((10, 3), (30, 200)), "", hosts, processors, seed), 3000, 2).until(500)
    assert len(run.machines("app")) == 8
    assert [(one.jobs, one.leave_by) for one in workers(run).values()] == [(1, float("inf"))] * 3


def test_the_only_worker_stays_during_a_long_job_and_takes_the_next_ones():
    options = "jobs_per_processor = 4\nmax_machines_running = 1\n"
    run = site(jobs((10, 1), (900, 10)) + "jobs_per_processor = 4", options)
    assert max(with_lengths(run, 3000, 1).until(920).waits("app")[1:]) < 5


@pytest.fixture
def short_default_age(monkeypatch):
    defaults = layers.with_long_running_defaults
    monkeypatch.setattr(
        layers,
        "with_long_running_defaults",
        lambda *args: replace(defaults(*args), max_wallclock_seconds=2000),
    )


@pytest.fixture
def aging_worker(short_default_age):
    """One worker, whose default age is 2,000 s. It begins a job, and ten more come at that age."""
    options = "jobs_per_processor = 4\nmax_machines_running = 1\nidle_seconds = 1000\n"
    return site(jobs((10, 1), (2000, 10)) + "jobs_per_processor = 4", options, hosts=1)


def test_a_worker_leaves_for_the_default_age_only_after_its_long_job(aging_worker):
    run = with_lengths(aging_worker, 2490, 1)
    assert run.until(2010).jobs_started("app") == 11
    [asked_at] = asked(run.until(3100), OLD_AGE)
    assert asked_at > 2500


@pytest.mark.slow
def test_workers_that_were_busy_at_the_default_age_do_not_all_leave_when_their_jobs_end(short_default_age):
    run = site(jobs((10, 500), (600, 12)), "idle_seconds = 9000\n")
    with_lengths(run, 2, 1900).until(3100)
    times = asked(run, OLD_AGE)
    assert len(times) == 12
    assert sum(at < 2550 for at in times) <= 4


def test_a_worker_that_is_never_idle_leaves_before_twice_the_default_age(aging_worker):
    assert len(asked(with_lengths(aging_worker, 9000, 1).until(4000), OLD_AGE)) == 1


def test_a_busy_worker_leaves_when_its_jobs_have_fitted_into_the_others_for_ten_minutes():
    payload = jobs((10, 1), (11, 3), (12, 1)) + "jobs_per_processor = 4"
    run = with_lengths(site(payload, "jobs_per_processor = 4\n"), 9000, 60, 9000).until(600)
    assert [one.jobs for one in workers(run).values()] == [1, 1]
    assert not run.asked_to_leave
    assert len(asked(run.until(900), NOT_NEEDED)) == 1


def test_the_busy_worker_becomes_the_minimum_and_the_idle_one_leaves():
    run = site(jobs((30, 1), (40, 20)), "min_machines_running = 1\n", hosts=1)
    with_lengths(run, 3000, 2).until(400)
    assert [(one.jobs, one.leave_by) for one in workers(run).values()] == [(1, float("inf"))]


def test_an_idle_worker_gives_way_to_another_target_and_the_busy_one_does_not():
    app = CELERY.replace("120", "3600"), HIDDEN + jobs((10, 1), (20, 20))
    rival = CELERY, HIDDEN + jobs((200, 1), seconds=100)
    run = with_lengths(Run(1, 2, {"app": app, "rival": rival}), 3000, 2).until(230)
    assert max(run.waits("rival")) < 10
    assert len(run.asked_to_leave) == 1


def test_a_frozen_worker_does_not_become_the_minimum(monkeypatch):
    run = site(jobs((30, 40), seconds=4), "min_machines_running = 1\n", hosts=1).until(80)
    frozen = next(iter(workers(run)))
    change_reports(monkeypatch, only=frozen, is_silent=True)
    assert len(workers(run.until(1500))) == 1
    assert frozen not in workers(run)


def test_a_busy_worker_stays_while_its_reports_cannot_be_read_for_a_moment(monkeypatch):
    run = with_lengths(site(jobs((10, 1)), "idle_seconds = 20\n"), 3000).until(100)
    change_events(monkeypatch, reports=None)
    assert not run.until(150).asked_to_leave


def test_a_busy_worker_counts_as_idle_once_no_reports_come_any_more():
    activity, no_jobs = Activity(), Waiting(float("inf"), 0.0, 0.0)
    activity.read(WorkerReport(uuid="one", running=1), no_jobs, 100.0)
    activity.forget()
    activity.read(None, no_jobs, 115.0)
    assert activity.is_free


def test_busy_workers_that_are_unhealthy_do_not_leave_as_surplus():
    payload = jobs((10, 1), (11, 3), (12, 1), (13, 3), (14, 1)) + "jobs_per_processor = 4"
    run = with_lengths(site(payload, "jobs_per_processor = 4\n"), 9000, 60, 9000, 60, 9000).until(100)
    assert [one.jobs for one in workers(run).values()] == [1, 1, 1]
    check(run, lambda _: False, 200)
    assert not asked(run, NOT_NEEDED)


@pytest.mark.slow
@pytest.mark.parametrize("program", ["command =", 'root_image = "shop"\nentrypoint ='])
def test_a_solo_worker_stays_during_a_long_job_without_a_warning(monkeypatch, program):
    change_reports(monkeypatch, is_silent=True, running=0)
    run = site(jobs((10, 1), (1000, 1)), f'{program} "celery worker -P solo"\nmax_machines_running = 1\n')
    assert warnings(with_lengths(run, 3000, 1).until(1200)) == []
    assert not run.asked_to_leave


# --- stuck workers ----------------------------------------------------------------------------------------


def deaf_site(count, options=""):
    """Return a full site whose workers are all deaf when jobs come, after 100 s."""
    run = site(jobs((100, 500), seconds=20), f"min_machines_running = {count}\n{options}", count, 1).until(90)
    deafen(run)
    return run


def test_a_deaf_worker_on_a_full_host_is_replaced_within_three_minutes_and_health_says_so():
    run = deaf_site(1).until(210)
    assert (run.jobs_started("app"), warnings(run)) == (0, [])
    assert run.until(250).jobs_started("app") > 0
    assert warnings(run) == ["workers.replaced"]
    assert warnings(run.until(290)) == []


def test_the_warning_stays_between_replacements_that_do_not_help_and_ends_with_one_that_does(monkeypatch):
    run = deaf_site(1)
    with monkeypatch.context() as fault:
        fault.setattr(Workload, "_take_more", lambda *_: None)
        (node,) = run.until(620).nodes
        (problem,) = faulty_workers(node.agent, {}, node.now)
        assert problem.code == "workers.keep-failing"
        wording.check(problem)
        run.until(1100)
    assert run.until(1200).jobs_started("app") > 0
    assert warnings(run) == []


def test_deaf_workers_on_several_hosts_are_replaced_one_at_a_time():
    run = deaf_site(4).until(400)
    times = asked(run, Fault.STUCK)
    assert len(times) == 4
    assert min(later - earlier for earlier, later in pairwise(times)) > 15


@pytest.mark.slow
def test_replacing_backs_off_while_the_new_workers_are_deaf_too(monkeypatch):
    run = deaf_site(3)
    monkeypatch.setattr(Workload, "_take_more", lambda *_: None)
    gaps = [round((later - earlier) / 60) for earlier, later in pairwise(asked(run.until(2600), Fault.STUCK))]
    assert gaps == [5, 10, 20]
    assert "workers.stuck" in warnings(run)


def test_hosts_take_turns_if_the_workers_of_one_are_always_deaf(monkeypatch):
    run, take_more = deaf_site(2), Workload._take_more
    bad = min((node.name for node in run.nodes), key=tickets.lot)
    monkeypatch.setattr(Workload, "_take_more", lambda load, one: one.factory == bad or take_more(load, one))
    assert run.until(600).jobs_started("app") > 0


def test_a_passed_check_does_not_show_that_replacing_a_deaf_worker_has_helped(monkeypatch):
    run = deaf_site(3)
    monkeypatch.setattr(Workload, "_take_more", lambda *_: None)
    check(run, lambda _: True, 400)
    assert len(run.asked_to_leave) == 1


@pytest.mark.parametrize("is_silent", [False, True])
def test_a_faulty_worker_that_stays_is_reported_with_the_command_that_kills_it(monkeypatch, is_silent):
    run = deaf_site(1)
    change_reports(monkeypatch, is_silent=is_silent)
    monkeypatch.setattr(Workload, "ask_to_leave", lambda *_: None)
    (node,), (uuid,) = run.until(280).nodes, workers(run)
    (problem,) = IgnoredRequests().find(node.agent, node.now, {uuid: "wn01-00"})
    assert "vacnet stop wn01-00 " in problem.remedy


def test_a_silent_worker_is_asked_to_leave_after_jobs_have_waited_for_90_seconds(monkeypatch):
    run = deaf_site(1)
    change_reports(monkeypatch, is_silent=True)
    assert not run.until(185).asked_to_leave
    assert asked(run.until(205), Fault.SILENT)


def test_a_worker_that_may_wait_for_a_rate_limit_is_only_reported(monkeypatch):
    run = deaf_site(1)
    change_events(monkeypatch, held_seconds=120.0)
    assert warnings(run.until(600)) == ["workers.blocked"]
    assert not run.asked_to_leave


@pytest.mark.parametrize("report", [{"is_paused": True}, {"done": None}, {"running": 1}], ids=str)
def test_a_worker_that_is_paused_or_may_be_working_is_not_stuck(monkeypatch, report):
    run = deaf_site(1)
    change_reports(monkeypatch, **report)
    assert warnings(run.until(600)) == []
    assert not run.asked_to_leave


def test_the_two_minutes_begin_again_after_an_outage_of_the_broker(monkeypatch):
    run = deaf_site(1).until(200)
    with monkeypatch.context() as outage:
        change_events(outage, reports=None)
        run.until(500)
    assert not run.until(610).asked_to_leave
    assert asked(run.until(640), Fault.STUCK)


def test_an_old_answer_of_a_queue_that_is_seldom_polled_makes_no_worker_stuck():
    run = site(jobs((10, 1)), "work_seconds = 400\n").until(600)
    assert not asked(run, Fault.STUCK)


@pytest.mark.slow
def test_no_worker_is_stuck_in_half_an_hour_of_long_and_short_jobs():
    batches = [(10, 6), *((20 + 100 * number, 150) for number in range(18))]
    run = with_lengths(site(jobs(*batches)), 900, *[4, 0.2] * 9)
    assert not any(warnings(run.until(now)) for now in range(10, 1800, 10))


# --- unhealthy workers ------------------------------------------------------------------------------------


def check(run, is_healthy, seconds):
    """Let time pass, and tell each factory the verdict on each new worker."""
    seen = set()
    for _ in range(seconds):
        for node in run.until(run.clock.now + 1).nodes:
            for uuid in node.workers.keys() - seen:
                node.tell(WorkerChecked(uuid, is_healthy(uuid)))
                seen.add(uuid)


def test_unhealthy_workers_are_replaced_one_after_the_other():
    run = site(jobs((9999, 1)), "min_machines_running = 4\n").until(100)
    first = set(workers(run))
    check(run, lambda uuid: uuid not in first, 120)
    assert len(asked(run, Fault.UNHEALTHY)) == len(workers(run).keys() - first) == 4


def test_only_one_worker_is_replaced_in_five_minutes_if_all_are_unhealthy():
    run = site(jobs((9999, 1)), "min_machines_running = 4\n").until(100)
    check(run, lambda _: False, 290)
    assert len(run.asked_to_leave) == 1
    assert warnings(run) == ["workers.unhealthy"]


@pytest.mark.slow
def test_replacing_backs_off_if_the_checks_of_new_workers_pass_and_fail_later():
    run, seen = site(jobs((9999, 1)), "min_machines_running = 6\n").until(100), set()
    for now in range(100, 900):
        for node in run.until(now).nodes:
            for uuid in node.workers.keys() - seen:
                node.tell(WorkerChecked(uuid, is_healthy=True))
                run.clock.after(90, node.tell, WorkerChecked(uuid, is_healthy=False))
                seen.add(uuid)
    assert len(run.asked_to_leave) <= 7


def test_health_does_not_advise_to_kill_an_unhealthy_worker_that_finishes_its_job(monkeypatch):
    run = with_lengths(site(jobs((10, 1)), hosts=1), 3000).until(100)
    check(run, lambda _: False, 10)
    change_reports(monkeypatch, is_silent=True)
    assert asked(run.until(400), Fault.UNHEALTHY)
    assert IgnoredRequests().find(run.nodes[0].agent, 400) == []


def test_unhealthy_workers_stay_while_a_broken_version_is_deployed(monkeypatch):
    deployed = Site(monkeypatch, 2, 4, STAYS + "min_machines_running = 4\n", NO_JOBS)
    deployed.deploy(BROKEN)
    deployed.watch(100)
    check(deployed.run, lambda _: False, 400)
    assert deployed.serving().count(OLD) == 4


# --- rates ------------------------------------------------------------------------------------------------


def rates(node):
    return published_rates(node.agent.scheduler.targets["app"], node.now)


@pytest.mark.slow
def test_every_factory_shows_the_jobs_per_minute_of_the_whole_space():
    run = site("jobs_per_hour = 14400\nwork_seconds = 2")
    assert rates(run.until(2).nodes[0]).done_per_minute is None
    taken = sum(at > 535 for at in run.until(595).space.workloads["app"].queue.taken_at)
    for node in run.until(600).nodes:
        assert rates(node).done_per_minute == pytest.approx(taken, rel=0.1)
        assert (rates(node).failed_per_minute, rates(node).is_partial) == (None, False)


def test_the_rate_falls_to_zero_after_the_last_worker_has_left():
    run = site(jobs((10, 40)), hosts=2)
    assert rates(run.until(50).nodes[0]).done_per_minute == 40
    assert [rates(node).done_per_minute for node in run.until(400).nodes] == [0, 0]


@pytest.mark.slow
def test_the_rate_is_partial_while_a_factory_is_down_and_whole_after_its_restart():
    run = site("work_seconds = 2\njobs = [[0, 99999]]").until(300)
    whole = rates(run.nodes[0]).done_per_minute
    run.nodes[1].crash()
    assert rates(run.until(400).nodes[0]).is_partial
    run.nodes[1].boot()
    assert rates(run.until(440).nodes[0]).done_per_minute == pytest.approx(whole, rel=0.1)


def test_the_rate_is_partial_if_one_worker_does_not_report_and_unknown_if_none_does(monkeypatch):
    run = site("work_seconds = 2\njobs = [[0, 99999]]", hosts=1).until(100)
    first, report_of = next(iter(workers(run))), Node.report_of
    monkeypatch.setattr(Node, "report_of", lambda node, uuid: uuid != first and report_of(node, uuid))
    assert rates(run.until(110).nodes[0]).is_partial
    change_events(monkeypatch, reports=())
    assert rates(run.until(200).nodes[0]).done_per_minute is None


def test_gossip_does_not_grow_with_the_number_of_jobs(monkeypatch):
    def datagrams(job_seconds):
        run, sent = site(f"work_seconds = {job_seconds}\njobs = [[0, 999999]]").until(200), []
        send = type(run.nodes[0].network).send
        with monkeypatch.context() as counting:
            counting.setattr(
                type(run.nodes[0].network), "send", lambda *given: sent.append(1) or send(*given)
            )
            run.until(400)
        return len(sent)

    assert datagrams(1) <= 1.1 * datagrams(1000)
