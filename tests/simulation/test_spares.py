"""Spare machines wait ready, stay within their target's share, and give way to any other work."""

from statistics import mean

import pytest
from msgspec.structs import replace

from tests.simulation.test_queues import jobs
from tests.simulation.workers import ASKS, HOUR, Run, at_hour
from vacnet.agent.events import HoldOrdered, HostChanged, SettingsChanged
from vacnet.agent.host_facts import HostFacts
from vacnet.api.rules import Rule
from vacnet.outcomes import Kind
from vacnet.problems import Problem
from vacnet.simulate.payloads import Workload

pytestmark = pytest.mark.medium

COUNTED = 'proof = "job_started"\nwork_command = "/bin/count"\ntarget_share = 1\n'
SLOW_BOOT = "boot_seconds = 60\nwork_seconds = 120\n"
NO_JOBS = "jobs = [[99, 1]]\n"


def spare(count, options=""):
    return f"{COUNTED}spare_machines = {count}\n{options}"


def now_running(run, target="ci"):
    return [one for one in run.machines(target) if one.ended is None]


@pytest.mark.slow
@pytest.mark.parametrize(("hosts", "processors"), [(1, 4), (3, 8), (12, 2), (2, 512)])
@pytest.mark.fuzz(but=["3-8"])
def test_exactly_the_spare_machines_wait_and_are_neither_jobs_nor_useless(hosts, processors):
    run = Run(hosts, processors, {"ci": (spare(3), SLOW_BOOT + NO_JOBS)}).until(HOUR / 2)
    status = run.status("ci")
    assert len(run.machines("ci")) == len(now_running(run)) == status.demand.spare == 3
    assert status.demand.is_empty


@pytest.mark.slow
def test_jobs_start_at_once_although_machines_need_a_minute_to_boot():
    jobs = f"jobs = {[[at_hour(200 + 45 * number), 1] for number in range(30)]}"
    run = Run(3, 8, {"ci": (spare(2), SLOW_BOOT + jobs)}).until(HOUR / 2)
    assert (max(run.waits("ci")) < 1, len(run.machines("ci")), run.useless("ci")) == (True, 32, 0)


@pytest.mark.slow
@pytest.mark.parametrize("options", ["", "jobs_per_processor = 1\nmax_processors = 4"])
def test_a_burst_waits_no_longer_than_without_spare_machines_and_leaves_only_them(options):
    payload = f"{SLOW_BOOT}jobs = [[0.1, 20]]\n" + "jobs_per_processor = 1\n" * bool(options)
    runs = [Run(3, 8, {"ci": (spare(count, options), payload)}).until(HOUR / 3) for count in (0, 2)]
    assert mean(runs[1].waits("ci")) < mean(runs[0].waits("ci"))
    assert (len(now_running(runs[1])), runs[1].useless("ci")) == (2, 0)


@pytest.mark.slow
@pytest.mark.parametrize(("options", "most"), [("", 4), ("max_machines_running = 3", 3)])
def test_spare_machines_stay_within_the_share_and_the_cap(options, most):
    targets = {"ci": (spare(10, options), NO_JOBS), "other": (COUNTED.replace("= 1", "= 3"), NO_JOBS)}
    assert len(Run(4, 4, targets).until(600).machines("ci")) == most


@pytest.mark.slow
@pytest.mark.parametrize("size", [1, 4])
def test_spare_machines_give_way_to_the_jobs_of_another_target_and_come_back(size):
    jobs = f"work_seconds = 600\njobs = [[0.1, {16 // size}]]"
    targets = {"ci": (spare(6), SLOW_BOOT + NO_JOBS), "other": (f"{COUNTED}min_processors = {size}", jobs)}
    run = Run(4, 4, targets).until(450)
    assert (run.processors(), max(run.waits("other")) < 30) == ({"other": 16}, True)
    assert (run.until(1500).processors(), len(run.machines("ci")), run.useless("ci")) == ({"ci": 6}, 12, 0)


@pytest.mark.slow
def test_only_as_many_give_way_as_are_needed_and_before_any_machine_that_works():
    targets = {
        "ci": (spare(4), NO_JOBS),
        "stays": (f"{COUNTED}yield_seconds = 60", "stays = true\nwork_seconds = 9000\njobs = [[0.05, 12]]"),
        "other": (COUNTED, "work_seconds = 9000\njobs = [[0.1, 2]]"),
    }
    run = Run(4, 4, targets).until(900)
    assert (run.processors(), run.asked_to_leave) == ({"ci": 2, "stays": 12, "other": 2}, [])
    assert len(run.machines("ci")) == 4


@pytest.mark.slow
def test_spare_machines_give_way_as_soon_to_pilots_that_were_long_without_work():
    pilots = 'target_share = 1\nproof = "job_started"\nfizzle_seconds = 60\nmin_processors = 8'
    payload = "work_seconds = 9000\nempty_hours = [[0, 1.2]]"
    run = Run(1, 8, {"ci": (spare(2), NO_JOBS), "pilots": (pilots, payload)})
    assert run.until(1.2 * HOUR + 240).processors() == {"pilots": 8}


@pytest.mark.slow
def test_pilots_that_have_work_get_the_room_of_spare_machines():
    pilots = 'target_share = 1\nproof = "job_started"\nfizzle_seconds = 60'
    targets = {"ci": (spare(4), NO_JOBS), "pilots": (pilots, "work_seconds = 600\nempty_hours = [[0, 0.1]]")}
    run = Run(4, 4, targets)
    assert run.until(300).processors()["ci"] == 4
    assert run.until(900).processors()["ci"] == 0
    assert len(run.until(HOUR).machines("ci")) <= 6


@pytest.mark.slow
def test_a_spare_machine_is_replaced_before_its_time_gets_short_and_one_is_always_ready():
    jobs = f"jobs = {[[at_hour(seconds), 1] for seconds in (730, 1500, 2300)]}"
    run = Run(2, 4, {"ci": (spare(1, "max_wallclock_seconds = 7200"), SLOW_BOOT + jobs)}).until(HOUR)
    lives = [(one.ended or HOUR) - one.began for one in run.machines("ci") if one.kind is not Kind.OK]
    assert (max(run.waits("ci")) < 1, max(lives) < 900, run.useless("ci")) == (True, True, 0)


@pytest.mark.slow
def test_jobs_that_nobody_can_take_are_set_aside_and_do_not_keep_the_site_full():
    jobs = "stuck_jobs = 50\njobs = [[0.9, 1]]"
    run = Run(3, 4, {"ci": (spare(2, "find_work_seconds = 60"), jobs)}).until(HOUR)
    assert (run.status("ci").jobs_set_aside, max(run.waits("ci")) < 1) == (50, True)
    assert len(run.machines("ci", since=HOUR / 2)) <= 10


def test_a_job_that_was_set_aside_is_tried_again_although_no_spare_machine_fits_the_share(monkeypatch):
    options = spare(1, "min_processors = 4\nfind_work_seconds = 60")
    run = Run(1, 4, {"ci": (options, "jobs = [[0, 1]]"), "other": (COUNTED, NO_JOBS)})
    with monkeypatch.context() as hanging:
        hanging.setattr(Workload, "_look", lambda *_: None)
        assert run.until(90).status("ci").jobs_set_aside == 1
    assert max(run.until(600).waits("ci")) < 200


def test_a_spare_machine_has_not_missed_a_job_that_was_taken_since_the_queue_was_asked():
    options = spare(2, "find_work_seconds = 90\nwork_seconds = 400")
    run = Run(1, 4, {"ci": (options, SLOW_BOOT + "jobs = [[0, 1]]")}).until(HOUR / 2)
    assert (run.jobs_started("ci"), run.useless("ci")) == (1, 0)


def test_spare_machines_that_fail_are_replaced_slowly():
    run = Run(3, 4, {"ci": (spare(2), f"{NO_JOBS}error_part = 1.0\nerror_code = 600")}).until(800)
    assert 4 <= len(run.machines("ci")) <= 24


def test_a_drain_moves_spare_machines_and_a_restart_or_a_power_cut_leaves_their_number():
    run = Run(3, 4, {"ci": (spare(4), SLOW_BOOT + NO_JOBS)}).until(200)
    drained = max(run.nodes, key=lambda node: len(node.workers))
    drained.tell(HostChanged(HostFacts(draining="new fans")))
    assert (len(now_running(run.until(300))), drained.workers) == (4, {})
    busiest, before = max(run.nodes, key=lambda node: len(node.workers)), len(run.machines("ci"))
    busiest.crash()
    busiest.boot()
    assert len(run.until(600).machines("ci")) == before
    busiest.power_off()
    assert len(now_running(run.until(900))) == 4


@pytest.mark.parametrize("count", [1, 0])
def test_an_edit_replaces_all_spare_machines_by_as_many_as_it_asks_for(count):
    run = Run(3, 2, {"ci": (spare(5), NO_JOBS)}).until(100)
    for node in run.nodes:
        (target,) = node.settings.targets
        node.tell(SettingsChanged(replace(node.settings, targets=(replace(target, spare_machines=count),))))
    assert [one.began >= 100 for one in now_running(run.until(300))] == [True] * count


@pytest.mark.parametrize(
    ("facts", "stay"),
    [
        (HostFacts(blocked={Rule.HEALTH_NOT_HERE: {"ci": Problem("test.broken", "it is day")}}), 0),
        (HostFacts(blocked={Rule.HEALTH_FAILED: {"": Problem("test.broken", "broken")}}), 0),
        (HostFacts(deadline_at=HOUR), 0),
        (HostFacts(blocked={Rule.HEALTH_UNCHECKED: {"ci": Problem("test.broken", "not yet")}}), 2),
    ],
    ids=["not now", "broken", "shutdown", "unchecked"],
)
def test_no_spare_machine_waits_on_a_host_that_should_begin_no_job(facts, stay):
    run = Run(1, 4, {"ci": (spare(2), NO_JOBS)}).until(100)
    run.nodes[0].tell(HostChanged(facts))
    assert len(now_running(run.until(110))) == stay


def test_no_job_gets_less_than_min_wallclock_seconds():
    options = spare(1, "max_wallclock_seconds = 900\nmin_wallclock_seconds = 600")
    run = Run(1, 4, {"ci": (options, NO_JOBS)}).until(HOUR / 2)
    assert max((one.ended or HOUR / 2) - one.began for one in run.machines("ci")) < 301


@pytest.mark.slow
def test_spare_machines_use_what_a_backlog_of_large_jobs_leaves_and_a_range_of_sizes_fits_the_host():
    large = (f"{COUNTED}min_processors = 6", "work_seconds = 9000\njobs = [[0, 9]]")
    assert Run(4, 8, {"ci": (spare(1), NO_JOBS), "large": large}).until(600).processors()["ci"] == 1
    assert Run(2, 4, {"ci": (spare(1, "max_processors = 64"), NO_JOBS)}).until(100).processors() == {"ci": 4}


def test_a_hold_stops_spare_machines():
    run = Run(2, 4, {"ci": (spare(3), NO_JOBS)}).until(100)
    run.nodes[0].tell(HoldOrdered("ci", held=True, reason="test"))
    assert not now_running(run.until(110))


def test_a_spare_machine_gives_way_if_its_superslot_ends_too_soon_for_a_job():
    targets = {
        "ci": (spare(1) + "\nmax_wallclock_seconds = 3600\nmin_processors = 2", NO_JOBS),
        "long": (f"target_share = 1\n{ASKS}min_processors = 2", jobs((100, 1))),
    }
    run = Run(1, 1, targets, more_hosts="processors = 6\nprocessors_per_superslot = 6")
    assert run.until(99).processors() == {"ci": 2}
    assert run.until(120).processors()["long"] == 2
