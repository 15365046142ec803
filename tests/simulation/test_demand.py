"""Each counted job gets one machine, soon: however workers boot, and whatever else the count holds."""

import math

import pytest
from msgspec.structs import replace

from tests.simulation import yardstick
from tests.simulation.test_queues import LONG_BACK_OFF, break_command, jobs
from tests.simulation.workers import ASKS, Run, at_hour
from vacnet.agent.agent import Agent
from vacnet.agent.events import HoldOrdered, HostChanged, SettingsChanged, WakeOrdered
from vacnet.agent.host_facts import HostFacts
from vacnet.agent.readiness import Host
from vacnet.decide.backoff import WindowState
from vacnet.simulate.payloads import Workload
from vacnet.view.why import why_of

pytestmark = pytest.mark.medium

SHARE = "target_share = 1\n"
ONLY_THE_COMMAND = SHARE + 'work_command = "/bin/count"\n'


def wait_of(run):
    return yardstick.waits(replace(run.space.site, seconds=run.clock.now), 0, run.space.workloads)["t"]


def taken(run):
    return run.space.workloads["t"].queue.taken_at


@pytest.mark.slow
@pytest.mark.parametrize("boot", [1, 20, 120])
@pytest.mark.parametrize(
    "arrivals", ["jobs_per_hour = 60", "jobs_per_hour = 720", "jobs = [[0.01, 60], [0.2, 60]]"]
)
@pytest.mark.fuzz(
    but=["jobs_per_hour = 60-120", "jobs_per_hour = 720-20", "jobs = [[0.01, 60], [0.2, 60]]-1"]
)
def test_the_command_alone_serves_jobs_as_soon_as_a_central_scheduler(arrivals, boot):
    payload = f"{arrivals}\nwork_seconds = 300\nboot_seconds = [{boot}, {1.5 * boot}]"
    run = Run(2, 64, {"t": (ONLY_THE_COMMAND, payload)}, writes_job_started=False).until(1800)
    assert wait_of(run).late <= 0
    while_learning = run.useless("t") - run.useless("t", since=300)
    assert while_learning <= 15
    assert run.useless("t", since=300) <= math.ceil(0.05 * len(taken(run)))


def test_a_job_that_comes_just_as_another_is_taken_does_not_wait_for_that_one_to_end():
    payload = jobs((31, 1), (61, 1), (91, 1), (102, 1), seconds=3000) + "\nboot_seconds = 7"
    run = Run(1, 8, {"t": (ONLY_THE_COMMAND, payload)}, writes_job_started=False).until(150)
    assert (len(taken(run)), len(run.machines("t"))) == (4, 4)


@pytest.mark.slow
def test_workers_that_boot_longer_than_fizzle_seconds_are_started_once():
    run = Run(4, 64, {"t": (SHARE + ASKS, jobs((30, 200), seconds=600) + "\nboot_seconds = [30, 90]")})
    assert len(run.until(300).machines("t")) == 200


@pytest.mark.parametrize(
    ("sizes", "per_processor", "count", "expected"),
    [
        ("min_processors = 8", 1, 20, [8, 8, 8]),
        ("max_processors = 8", 1, 11, [3, 8]),
        ("max_processors = 8\nmax_machines_running = 20", 1, 20, [4, 8, 8]),
        ("max_processors = 16", 0.25, 3, [12]),
        ("min_processors = 2\nmax_processors = 8", 4, 1, [2]),
    ],
)
def test_machines_that_take_several_jobs_are_as_many_and_as_large_as_needed(
    sizes, per_processor, count, expected
):
    options = f"{SHARE}{ASKS}{sizes}\njobs_per_processor = {per_processor}"
    run = Run(3, 32, {"t": (options, jobs((30, count), seconds=600))}).until(100)
    assert (sorted(span.processors for span in run.machines("t")), len(taken(run))) == (expected, count)


def test_under_a_cap_machines_for_jobs_of_several_processors_start_together():
    options = f"{SHARE}{ASKS}max_processors = 16\njobs_per_processor = 0.25\nmax_machines_running = 20"
    run = Run(8, 16, {"t": (options, jobs((30, 24), seconds=600))}).until(100)
    began = [span.began for span in run.machines("t")]
    assert (len(began), max(began) - min(began) < 1) == (6, True)


def restart(*nodes):
    for node in nodes:
        node.crash()
        node.boot()


@pytest.mark.parametrize("node", range(2))
def test_a_factory_that_restarts_does_not_start_booting_machines_a_second_time(node):
    payload = jobs((30, 12), (200, 12), seconds=30) + "\nboot_seconds = 40"
    run = Run(2, 24, {"t": (ONLY_THE_COMMAND, payload)}, writes_job_started=False).until(215)
    restart(run.nodes[node])
    assert len(run.until(260).machines("t", 190)) <= 13


def test_jobs_that_came_while_the_only_factory_was_down_do_not_wait_for_busy_machines():
    payload = jobs((10, 8), (105, 8), seconds=3000)
    run = Run(1, 16, {"t": (ONLY_THE_COMMAND, payload)}, writes_job_started=False).until(100)
    run.nodes[0].crash()
    run.until(110).nodes[0].boot()
    assert len(taken(run.until(125))) == 16


@pytest.mark.parametrize("hosts", [1, 3])
def test_jobs_stay_set_aside_when_all_factories_restart(hosts):
    run = Run(hosts, 16, {"t": (SHARE + ASKS + LONG_BACK_OFF, jobs((200, 3)) + "\nstuck_jobs = 5")})
    restart(*run.until(100).nodes)
    assert (len(taken(run.until(215))), run.useless("t", since=100)) == (3, 0)


@pytest.mark.slow
@pytest.mark.parametrize("seed", range(3))
def test_machines_that_lose_races_in_a_busy_queue_open_no_window(seed):
    payload = "jobs_per_hour = 7200\nwork_seconds = 5\nstays = true\ndrained_code = 290\nboot_seconds = 1"
    run = Run(2, 16, {"t": (SHARE + ASKS, payload)}, seed).until(600)
    assert run.useless("t") > 0
    assert run.log.windows == {}


@pytest.mark.parametrize("options", [SHARE + ASKS, ONLY_THE_COMMAND], ids=["job_started", "built-in"])
def test_jobs_that_nobody_can_take_are_set_aside_and_those_above_are_served_in_a_back_off(options):
    payload = jobs((200, 1), (300, 3), (400, 1), seconds=3000) + "\nstuck_jobs = 30"
    run = Run(3, 16, {"t": (options + LONG_BACK_OFF, payload)}, writes_job_started="job_started" in options)
    assert run.until(199).status("t").state is WindowState.BACK_OFF
    assert (run.status("t").jobs_set_aside, run.useless("t") <= 35) == (30, True)
    run.until(500)
    assert [at - came < 12 for at, came in zip(taken(run), (200, 300, 300, 300, 400), strict=True)] == [
        True
    ] * 5
    assert run.useless("t", since=100) <= 3


def test_jobs_that_were_set_aside_are_served_once_a_probe_can_take_one():
    run = Run(3, 16, {"t": (SHARE + ASKS, jobs((0, 40), seconds=3000) + "\nodd_300_part = 1")}).until(200)
    assert run.status("t").jobs_set_aside == 40
    workload = run.space.workloads["t"]
    workload.payload = replace(workload.payload, odd_300_part=0.0)
    assert len(taken(run.until(200 + 80 + 60))) == 40


def test_a_hook_does_not_bring_back_jobs_that_were_set_aside():
    run = Run(3, 16, {"t": (SHARE + ASKS + LONG_BACK_OFF, "jobs = [[0, 0]]\nstuck_jobs = 30")}).until(100)
    for second in range(100, 400, 2):
        run.until(second).nodes[second % 3].tell(WakeOrdered("t"))
    assert run.useless("t", since=100) <= 25


def test_a_count_that_is_zero_only_while_a_worker_runs_does_not_undo_the_back_off(monkeypatch):
    run = Run(2, 4, {"t": (SHARE + ASKS + "work_seconds = 2\nbackoff_seconds = 60", "jobs = [[0, 0]]")})
    monkeypatch.setattr(Workload, "counted", lambda _self: int(not run.processors()))
    assert run.until(600).useless("t") <= 2 + 600 // 60


@pytest.mark.parametrize("limit", ["", "max_machines_running = 20"])
def test_a_job_above_those_set_aside_opens_no_further_window(limit):
    run = Run(3, 16, {"t": (SHARE + ASKS + LONG_BACK_OFF + limit, jobs((200, 1)) + "\nstuck_jobs = 5")})
    assert (len(taken(run.until(220))), run.log.windows) == (1, {"t": {1}})


def test_jobs_stay_set_aside_when_the_factory_that_found_them_is_gone():
    run = Run(3, 16, {"t": (SHARE + ASKS + LONG_BACK_OFF, jobs((200, 3)) + "\nstuck_jobs = 30")}).until(100)
    next(node for node in run.nodes if node.name == run.status("t").window.opener).power_off()
    assert (len(taken(run.until(215))), run.useless("t", since=100)) == (3, 0)


@pytest.mark.slow
def test_after_a_bad_minute_a_steady_flow_has_no_job_set_aside():
    run = Run(3, 64, {"t": (SHARE + ASKS, "jobs_per_hour = 3600\nwork_seconds = 60\nboot_seconds = 15")})
    workload = run.until(100).space.workloads["t"]
    workload.payload = replace(workload.payload, odd_300_part=1.0)
    assert run.until(160).status("t").jobs_set_aside > 0
    workload.payload = replace(workload.payload, odd_300_part=0.0)
    assert (run.until(500).status("t").jobs_set_aside, workload.counted() < 30) == (0, True)


def test_machines_that_were_busy_during_a_hold_do_not_stand_for_new_jobs():
    payload = jobs((10, 20), (120, 20), seconds=3000)
    run = Run(2, 32, {"t": (ONLY_THE_COMMAND, payload)}, writes_job_started=False).until(90)
    run.nodes[0].tell(HoldOrdered("t", held=True, reason="repair"))
    run.until(130).nodes[0].tell(HoldOrdered("t", held=False, reason=""))
    assert len(taken(run.until(145))) == 40


def test_a_job_that_hides_behind_the_very_first_one_waits_half_a_minute():
    payload = jobs((100, 1), (104, 1), seconds=3000) + "\nboot_seconds = 1"
    run = Run(1, 8, {"t": (ONLY_THE_COMMAND, payload)}, writes_job_started=False)
    assert taken(run.until(145))[1] > 130


def test_after_a_wake_a_job_that_hides_behind_another_does_not_wait_for_the_next_question():
    options, payload = SHARE + ASKS + "work_seconds = 600", jobs((100, 1), (101.5, 1)) + "\nboot_seconds = 1"
    run = Run(3, 4, {"t": (options, payload)})
    for at in (100.01, 101.51):
        run.until(at).nodes[0].tell(WakeOrdered("t"))
    assert len(taken(run.until(106))) == 2


def test_a_space_with_an_older_factory_claims_machines_as_before(monkeypatch):
    row = Host.row
    monkeypatch.setattr(Host, "row", lambda *given, **more: replace(row(*given, **more), rule_version=3))
    run = Run(3, 4, {"t": (SHARE + ASKS + "work_seconds = 600", jobs((100, 3), seconds=600))}).until(100)
    run.nodes[0].tell(WakeOrdered("t"))
    assert (run.until(101).machines("t"), run.status("t").demand.is_dealt) == ([], False)
    assert len(run.until(110).machines("t")) == 3


# --- asking -------------------------------------------------------------------------------------------------

EMPTY = {"t": (SHARE + ASKS, jobs((0, 0)))}


def test_a_host_that_drains_asks_only_if_no_other_can():
    run = Run(3, 4, EMPTY).until(60)
    (first,) = run.askers(since=30)
    next(node for node in run.nodes if node.name == first).tell(HostChanged(HostFacts(draining="repair")))
    assert len(run.until(120).askers(since=70) - {first}) == len(run.askers(since=70)) == 1
    for node in run.nodes:
        node.tell(HostChanged(HostFacts(draining="repair")))
    assert run.until(180).askers(since=130) == {first}


def test_why_does_not_blame_the_queue_of_a_removed_target_whose_machine_still_runs():
    run = Run(1, 4, {"t": (SHARE + ASKS, jobs((0, 1), seconds=3600))}).until(60)
    (node,) = run.nodes
    assert why_of(node.agent, "t", node.now).queue is not None
    node.tell(SettingsChanged(replace(node.settings, targets=())))
    run.until(200)
    why = why_of(node.agent, "t", node.now)
    assert (why.has[0].machines_running, why.queue) == (1, None)


def test_the_queue_of_a_held_target_is_not_asked_until_it_is_released():
    run = Run(3, 4, EMPTY).until(60)
    run.nodes[0].tell(HoldOrdered("t", held=True, reason="its server is off"))
    assert run.until(200).askers(since=61) == set()
    run.nodes[0].tell(HoldOrdered("t", held=False, reason=""))
    assert run.until(260).askers(since=200)
    assert run.machines("t") == []


@pytest.mark.parametrize("hosts", [1, 3, pytest.param(20, marks=pytest.mark.slow)])
@pytest.mark.fuzz(but=["1", "3"])
def test_a_command_that_fails_everywhere_is_run_less_often_than_one_that_works(monkeypatch, hosts):
    run = Run(hosts, 4, EMPTY).until(60)
    break_command(monkeypatch, lambda _node: True)
    run.until(1260)
    assert sum(60 < at <= 120 for at, _ in run.asked) <= 60 / 5 + 1  # not more often while hosts take over
    assert sum(at > 660 for at, _ in run.asked) <= 600 / 5 / 3


def test_answers_that_stay_zero_cause_hardly_any_decision(monkeypatch):
    run, decided = Run(3, 4, {f"t{number}": EMPTY["t"] for number in range(20)}).until(60), []
    decide = Agent._decide
    monkeypatch.setattr(Agent, "_decide", lambda agent, now: (decided.append(now), decide(agent, now)))
    run.until(360)
    assert len(decided) <= 3 * 300 / 5
    assert {run.status(f"t{number}", 2).state for number in range(20)} == {WindowState.EMPTY}


def test_with_a_hook_a_machine_starts_without_the_wait_for_rival_claims():
    for node in range(3):
        run = Run(3, 4, {"t": (SHARE + ASKS + "work_seconds = 600", f"jobs = [[{at_hour(99)}, 1]]")}).until(
            100
        )
        run.nodes[node].tell(WakeOrdered("t"))
        assert [span.began < 100.25 for span in run.until(110).machines("t")] == [True]


@pytest.mark.slow
def test_workers_that_empty_a_seldom_asked_queue_without_a_proof_do_not_set_its_jobs_aside():
    trickle = [[at_hour(at), 1] for at in range(20, 3000, 100)]
    payload = f"jobs = {trickle}\nwork_seconds = 10\nstays = true\ndrained_code = 390"
    run = Run(2, 4, {"t": (ONLY_THE_COMMAND + "work_seconds = 100", payload)}, writes_job_started=False)
    assert [at for at in range(100, 3200, 10) if run.until(at).status("t").jobs_set_aside] == []
    assert len(taken(run)) == len(trickle)


@pytest.mark.slow
@pytest.mark.parametrize("seed", [2, 3])
def test_machines_started_during_a_split_are_not_taken_to_be_booting_when_it_heals(seed):
    far = f"processors = 16\ncut_off_hours = [[{at_hour(300)}, {at_hour(900)}]]"
    payload = "work_seconds = 200\njobs_per_hour = 300"
    run = Run(1, 16, {"t": (ONLY_THE_COMMAND, payload)}, seed, writes_job_started=False, more_hosts=far)
    waiting = [run.until(at).status("t").demand.waiting for at in range(900, 1100, 5)]
    assert 0 < max(waiting) <= 5
    assert run.useless("t", since=920) <= 1
