"""No queue starves: shares apply to what runs out, idle workers give way, and busy ones take turns."""

from statistics import mean

import pytest

from tests.simulation.competing_site import (
    NO_JOBS,
    ONE_JOB_EACH,
    PILOTS,
    WORKERS,
    CompetingSite,
    backlog,
    jobs,
    memory,
    with_share,
)
from tests.simulation.deployed_site import NEW, Site
from vacnet.agent import members, readiness
from vacnet.decide import tickets

pytestmark = pytest.mark.medium

GPU = WORKERS + "gpus = 1\n"
JOINS = ONE_JOB_EACH + "yield_seconds = 60\nmin_wallclock_seconds = 600\n"
STAYS = backlog(more="stays = true")
SELDOM_POLLED = WORKERS + "work_seconds = 60\n"
UNCOUNTED = "counts_running = false"


def trickle(per_hour, seconds, boot=3):
    return f"jobs_per_hour = {per_hour}\nwork_seconds = {seconds}\nboot_seconds = {boot}"


# --- shares -------------------------------------------------------------------------------------------------


@pytest.mark.parametrize("first", ["large", "small"])
def test_memory_is_halved_if_it_runs_out_first_and_then_nobody_is_asked_any_more(first):
    at = {"large": 200, "small": 200, first: 0}
    site = CompetingSite(
        1, 32, large=(WORKERS + memory(8), backlog(at["large"])), small=(WORKERS, backlog(at["small"]))
    ).until(400)
    assert (site.workers("large"), site.workers("small")) == (4, 16)
    assert site.until(700).requests(since=400) == []


def test_memory_is_kept_while_small_workers_leave_one_after_the_other():
    small, large = (WORKERS, backlog(seconds=20)), (WORKERS + memory(4), backlog(60, seconds=20))
    site = CompetingSite(2, 4, seed=1, small=small, large=large).until(200)
    assert (site.workers("small"), site.workers("large")) == (4, 2)
    assert len(site.requests()) == 4


def test_a_target_that_lacks_processors_and_memory_gets_no_more_than_its_share_of_the_memory():
    large, small = (WORKERS + memory(4), backlog(200)), (WORKERS + memory(1), backlog())
    site = CompetingSite(1, 8, large=large, small=small).until(500)
    assert site.watch("large", 200) == {2}
    assert site.workers("small") == 6


@pytest.mark.slow
def test_processors_are_halved_if_they_run_out_first():
    large, small = (WORKERS, backlog()), (WORKERS + memory(0.5), backlog(200))
    site = CompetingSite(2, 4, large=large, small=small).until(400)
    assert (site.workers("large"), site.workers("small")) == (4, 4)


def test_gpus_are_divided_by_shares_whatever_the_processors_of_their_workers():
    wide = (with_share(GPU, 3) + "min_processors = 4", backlog(200))
    site = CompetingSite(1, 32, gpus=4, narrow=(GPU, backlog()), wide=wide).until(400)
    assert (site.workers("narrow"), site.workers("wide")) == (1, 3)


def test_disk_is_divided_by_shares():
    hosts = "processors = 32\ndisk_gb_per_processor = 5"
    large, small = (WORKERS + f"disk_gb_per_processor = {gb}\nmin_processors = 2" for gb in (20, 10))
    site = CompetingSite(1, 1, more_hosts=hosts, large=(large, backlog()), small=(small, backlog(200)))
    assert (site.until(400).workers("large"), site.workers("small")) == (2, 4)


@pytest.mark.slow
def test_machines_for_one_job_each_share_the_memory_too():
    large, small = (ONE_JOB_EACH + memory(8), backlog(seconds=60)), (ONE_JOB_EACH, backlog(seconds=60))
    site = CompetingSite(2, 16, large=large, small=small).until(300)
    small_ones = [site.until(at).workers("small") for at in range(300, 1200, 10)]
    assert mean(small_ones) == pytest.approx(16, abs=3)


def test_machines_for_one_job_each_are_drawn_by_their_shares_of_the_memory():
    large, small = ((ONE_JOB_EACH + memory(gib), backlog(seconds=60)) for gib in (4, 1))
    site = CompetingSite(1, 16, large=large, small=small)
    large_ones = [site.until(at).workers("large") for at in range(200, 600, 10)]
    assert mean(large_ones) == pytest.approx(4, abs=1.2)


def test_under_older_rules_shares_count_only_processors(monkeypatch):
    for module in (members, readiness):
        monkeypatch.setattr(module, "RULE_VERSION", 5)
    site = CompetingSite(2, 8, large=(WORKERS + memory(8), backlog()), small=(WORKERS, backlog(200)))
    assert site.until(400).requests() == []


# --- idle workers -------------------------------------------------------------------------------------------


@pytest.mark.parametrize("more", ["", UNCOUNTED], ids=["counted", "uncounted"])
def test_a_backlog_gets_the_whole_site_soon_after_another_is_done(more):
    first, second = jobs((0, 200), seconds=5, more=more), backlog(60, seconds=5)
    site = CompetingSite(3, 4, first=(WORKERS, first), second=(WORKERS, second))
    while site.jobs_started("first") < 200:
        site.until(site.clock.now + 1)
    assert site.until(site.clock.now + 25).workers("second") == 12


@pytest.mark.slow
def test_eight_quiet_queues_on_four_processors_wait_only_seconds():
    site = CompetingSite(2, 2, **{f"q{number}": (WORKERS, trickle(120, 1)) for number in range(8)}).until(600)
    assert max(max(site.waits(f"q{number}")) for number in range(8)) < 30


@pytest.mark.slow
def test_only_the_first_host_in_the_order_gives_up_workers_if_it_has_as_many_as_are_idle():
    video = (with_share(WORKERS, 100), jobs((0, 12), seconds=3000))
    site = CompetingSite(6, 2, video=video, mail=(WORKERS, backlog(100))).until(90)
    workers = [one for node in site.nodes for one in node.workers.values()]
    for worker in sorted(workers, key=lambda one: tickets.lot(one.factory))[:2]:
        site.space.workloads["video"]._job_done(worker)
    assert len(site.until(160).requests()) == 2
    assert site.workers("mail") == 2


def test_a_worker_that_is_still_starting_does_not_give_way():
    slow = (GPU + "fizzle_seconds = 60", jobs((0, 1), (100, 2), seconds=1, boot=40))
    site = CompetingSite(1, 8, gpus=2, slow=slow, other=(GPU, backlog(110)))
    site.until(200)
    lives = [span.ended - span.began for span in site.machines("slow") if span.ended]
    assert len(lives) == 2
    assert min(lives) > 40


def test_a_busy_worker_that_seemed_idle_finishes_its_job_and_another_is_asked_within_seconds():
    payload = jobs((0, 4), seconds=3000)
    site = CompetingSite(1, 4, video=(WORKERS, payload), mail=(WORKERS, jobs((100, 1), seconds=1))).until(99)
    workload, last = site.space.workloads["video"], list(site.nodes[0].workers.values())[-1]
    workload._job_done(last)
    assert site.until(140).waits("mail")[0] < 25
    assert workload.running == 3


def test_an_idle_worker_gives_way_although_another_host_awaits_the_end_of_a_long_job():
    targets = {
        "video": (WORKERS + "max_machines_per_factory = 2\nmin_processors = 1", jobs((0, 2), seconds=3000)),
        "short": (WORKERS, jobs((30, 1), seconds=3000)),
        "mail": (WORKERS, jobs((60, 1), seconds=1)),
    }
    site = CompetingSite(1, 2, more_hosts="processors = 1", **targets).until(80)
    assert len(site.requests()) == 1
    site.space.workloads["short"]._job_done(*site.nodes[1].workers.values())
    assert site.until(95).jobs_started("mail") == 1


@pytest.mark.slow
def test_a_trickle_that_had_to_wait_keeps_its_idle_worker_beside_a_backlog():
    large, small = (WORKERS + memory(8), backlog(seconds=60)), (WORKERS, trickle(240, 10))
    site = CompetingSite(2, 8, large=large, small=small).until(1500)
    assert mean(site.waits("small")[-60:]) < 5
    assert site.workers("large") == 3


@pytest.mark.slow
def test_two_trickles_do_not_push_each_other_out_beside_a_backlog():
    trickles = {name: (WORKERS, trickle(120, 1)) for name in ("mail", "hooks")}
    site = CompetingSite(1, 8, video=(WORKERS, backlog(seconds=30)), **trickles).until(600)
    assert len(site.until(1200).machines("mail", since=600)) <= 1


@pytest.mark.slow
def test_a_busy_queue_that_hides_its_running_jobs_keeps_its_share_of_workers():
    steady = trickle(7200, 2) + "\n" + UNCOUNTED
    site = CompetingSite(2, 8, steady=(WORKERS, steady), video=(WORKERS, backlog(200, seconds=1200)))
    assert min(site.until(200).watch("steady", 100)) >= 4


# --- turns --------------------------------------------------------------------------------------------------


@pytest.mark.slow
def test_two_backlogs_take_turns_on_one_gpu_by_their_shares():
    targets = {"speech": (GPU, backlog()), "images": (with_share(GPU, 3), backlog())}
    site = CompetingSite(1, 8, gpus=1, **targets).until(2 * 1210)
    assert site.jobs_started("images") / site.jobs_started("speech") == pytest.approx(3, rel=0.15)
    assert site.longest_gap("speech") < 960


@pytest.mark.slow
@pytest.mark.parametrize(("hosts", "queues"), [(1, 4), (3, 7), (4, 5)])
def test_each_of_many_backlogs_is_served_within_a_quarter_of_an_hour(hosts, queues):
    names = [f"q{number}" for number in range(queues)]
    site = CompetingSite(hosts, 1, **dict.fromkeys(names, (SELDOM_POLLED, backlog(seconds=20)))).until(3000)
    assert max(map(site.longest_gap, names)) < 1020
    assert len(site.requests()) <= 4 * queues


@pytest.mark.slow
def test_turns_get_longer_so_that_slow_starts_cost_a_tenth_of_the_time():
    slow = (GPU + "fizzle_seconds = 300", backlog(boot=200))
    site = CompetingSite(1, 8, gpus=1, one=slow, other=slow).until(9000)
    assert site.jobs_started("other") > 200
    assert site.jobs_started("one") + site.jobs_started("other") > 0.87 * 900


@pytest.mark.slow
def test_a_slow_start_that_nobody_has_announced_is_waited_for():
    targets = {
        "quick": (with_share(GPU, 3), backlog(seconds=30)),
        "slow": (GPU, backlog(seconds=30, boot=330)),
    }
    assert CompetingSite(1, 8, gpus=1, **targets).until(1500).jobs_started("slow") > 0


@pytest.mark.slow
def test_a_job_that_nobody_takes_costs_a_backlog_little_of_the_gpu():
    stuck = (GPU, jobs((0, 1), seconds=1, more="stuck_jobs = 1"))
    site = CompetingSite(1, 8, gpus=1, stuck=stuck, good=(GPU, backlog(30, seconds=30))).until(3600)
    assert site.jobs_started("good") > 95


@pytest.mark.slow
def test_no_worker_is_sent_away_for_a_job_that_nobody_takes():
    stuck = (ONE_JOB_EACH + "gpus = 1", jobs((0, 1), seconds=1, more="stuck_jobs = 1"))
    site = CompetingSite(1, 8, gpus=1, stuck=stuck, good=(GPU, backlog(30, seconds=30))).until(2000)
    assert site.workers("good") == 1
    assert site.requests() == []


@pytest.mark.slow
def test_the_longest_wait_ends_first_although_jobs_take_minutes():
    names = ["one", "two", "three"]
    site = CompetingSite(1, 8, gpus=1, **dict.fromkeys(names, (GPU, backlog(seconds=240)))).until(7000)
    spans = sorted((span for name in names for span in site.machines(name)), key=lambda span: span.began)
    order = [span.target for span in spans]
    assert len(order) > 8
    assert order[3:] == order[:-3]


@pytest.mark.slow
def test_the_longest_wait_ends_first_whatever_the_order_of_the_targets():
    arrivals = {"a": 60, "b": 40, "c": 20, "d": 0}
    site = CompetingSite(1, 8, gpus=1, **{name: (GPU, backlog(at)) for name, at in arrivals.items()})
    site.until(1100)
    assert sorted(arrivals, key=lambda name: site.machines(name)[0].began) == ["d", "c", "b", "a"]


@pytest.mark.slow
def test_a_worker_for_a_whole_host_takes_turns_with_small_ones():
    whole = (WORKERS + "min_processors = 4", backlog(100))
    site = CompetingSite(1, 4, small=(WORKERS, backlog()), whole=whole).until(3700)
    assert max(site.longest_gap("small"), site.longest_gap("whole")) < 1000
    assert site.jobs_started("small") > 3 * site.jobs_started("whole")


@pytest.mark.slow
def test_no_room_is_kept_for_a_large_worker_while_it_rests():
    small, whole = (ONE_JOB_EACH, backlog(seconds=30)), (WORKERS + "min_processors = 4", backlog(100))
    site = CompetingSite(1, 4, small=small, whole=whole).until(2100)
    first, second, *_ = site.machines("whole")
    assert second.began - first.ended > 800


@pytest.mark.slow
def test_a_large_worker_gets_its_turn_although_those_in_its_way_are_within_their_shares():
    small = (WORKERS + "max_machines_per_factory = 1", backlog())
    site = CompetingSite(2, 4, small=small, whole=(WORKERS + "min_processors = 4", backlog(100)))
    assert site.until(1300).jobs_started("whole") > 0


@pytest.mark.slow
def test_machines_for_one_job_each_keep_the_gpu_for_their_turn():
    site = CompetingSite(1, 8, gpus=1, stays=(GPU, backlog()), ends=(ONE_JOB_EACH + "gpus = 1", backlog(50)))
    assert site.until(1900).jobs_started("ends") > 50
    assert site.until(2200).longest_gap("stays") < 1000


@pytest.mark.slow
def test_a_large_target_does_not_keep_the_room_that_it_has_just_given_up():
    pilots = (PILOTS + "claim_wait_seconds = 3", "empty_hours = [[0, 9]]")
    large = (with_share(WORKERS, 6) + "min_processors = 2", backlog(seconds=20))
    fixed = (WORKERS + "min_machines_running = 1\nmin_processors = 3", backlog(seconds=20))
    site = CompetingSite(
        1, 7, more_hosts="processors = 1\ndown_hours = [[0, 9]]", pilots=pilots, large=large, fixed=fixed
    )
    assert site.until(1200).machines("pilots", since=600)


def test_a_superslot_is_emptied_for_a_target_that_cannot_join_it():
    second = (ONE_JOB_EACH + "max_machines_running = 1", backlog(100))
    site = CompetingSite(1, "8\nprocessors_per_superslot = 4", first=(JOINS, STAYS), second=second)
    assert site.until(240).jobs_started("second") > 0


@pytest.mark.slow
def test_a_claim_gets_the_superslot_that_was_emptied_for_it():
    capped = (ONE_JOB_EACH + "max_machines_running = 1", backlog(100, seconds=3000))
    site = CompetingSite(2, "32\nprocessors_per_superslot = 8", first=(JOINS, STAYS), capped=capped)
    assert site.until(900).jobs_started("capped") == 1
    assert len(site.requests()) == 8


def test_long_running_workers_use_the_free_processors_of_a_superslot():
    pilot = (PILOTS + "min_wallclock_seconds = 3600\nmax_machines_running = 1", backlog(seconds=80_000))
    site = CompetingSite(1, "8\nprocessors_per_superslot = 8", pilot=pilot, mail=(WORKERS, backlog(100)))
    assert site.until(300).workers("mail") == 7


def test_workers_in_the_free_processors_of_a_superslot_need_not_leave_for_another():
    targets = {
        "workers": (WORKERS, backlog(seconds=30)),
        "ci": (ONE_JOB_EACH + "max_machines_running = 2", backlog(60, seconds=30)),
        "could-join": (JOINS, NO_JOBS),
    }
    site = CompetingSite(1, "12\nprocessors_per_superslot = 4", **targets).until(400)
    assert site.processors() == {"workers": 10, "ci": 2}
    assert len(site.requests()) == 2


def test_a_long_running_worker_needs_no_superslot_to_be_emptied():
    capped = (WORKERS + "max_machines_running = 1", backlog(100, seconds=3000))
    site = CompetingSite(1, "8\nprocessors_per_superslot = 8", first=(JOINS, STAYS), capped=capped)
    assert site.until(400).jobs_started("capped") == 1
    assert len(site.requests()) == 1


@pytest.mark.slow
def test_long_running_workers_do_not_flap_beside_the_superslots_of_machines_for_one_job():
    targets = {"workers": (WORKERS, backlog(seconds=30)), "ci": (with_share(ONE_JOB_EACH, 4), backlog(60))}
    site = CompetingSite(1, "15\nprocessors_per_superslot = 4", **targets).until(900)
    assert site.requests(since=300) == []
    assert site.workers("workers") == 3


def test_room_is_made_if_the_free_processors_are_spread_over_superslots():
    small = (JOINS + "max_machines_running = 2", STAYS)
    later = (JOINS + "max_machines_running = 2\nmax_wallclock_seconds = 7200", STAYS)
    large = (JOINS + "min_processors = 4", backlog(60))
    site = CompetingSite(1, "8\nprocessors_per_superslot = 4", small=small, later=later, large=large)
    assert site.until(1100).jobs_started("large") > 0


def test_a_target_that_waits_for_a_gpu_keeps_no_superslot_that_it_could_join():
    targets = {
        "long": (JOINS + "gpus = 1", backlog(seconds=6000)),
        "waiting": (JOINS + "gpus = 1", backlog(60)),
        "mail": (JOINS, jobs((1200, 1))),
    }
    site = CompetingSite(1, "8\nprocessors_per_superslot = 8", gpus=1, **targets)
    assert site.until(1230).jobs_started("mail") == 1


def test_room_from_an_idle_worker_is_not_kept_against_a_much_larger_share():
    large = (with_share(GPU, 20), jobs((0, 1), (200, 100_000)))
    site = CompetingSite(1, 4, gpus=1, large=large, ci=(ONE_JOB_EACH + "gpus = 1", backlog(100, seconds=20)))
    assert site.until(400).jobs_started("large") > 1


def test_a_target_with_a_small_share_does_not_send_a_worker_away_for_each_job():
    workers = (with_share(WORKERS, 20), backlog(seconds=20))
    site = CompetingSite(1, 8, workers=workers, ci=(ONE_JOB_EACH, backlog(60, seconds=20))).until(900)
    assert site.jobs_started("ci") > 20
    assert len(site.requests()) == 1


@pytest.mark.slow
def test_no_room_is_kept_for_a_large_worker_that_would_have_to_leave_again():
    large = (with_share(WORKERS, 2) + "min_processors = 4", backlog(30, seconds=30))
    site = CompetingSite(1, 14, large=large, ci=(ONE_JOB_EACH, backlog(seconds=5, boot=1))).until(400)
    assert site.workers("large") == 2
    assert site.requests() == []


@pytest.mark.slow
def test_workers_that_gave_way_to_machines_for_one_job_do_not_come_back_at_once():
    targets = {
        "workers": (WORKERS + memory(1), backlog(seconds=8)),
        "ci": (ONE_JOB_EACH + memory(4), backlog(seconds=30)),
    }
    assert CompetingSite(1, 10, **targets).until(600).requests(since=200) == []


@pytest.mark.slow
def test_workers_that_gave_way_keep_no_room_during_the_turn_of_machines_for_one_job():
    large = "min_processors = 2\n"
    targets = {
        "workers": (with_share(WORKERS, 4) + large, backlog(seconds=30)),
        "large": (ONE_JOB_EACH + large, backlog(60, seconds=8)),
        "small": (ONE_JOB_EACH + memory(1), backlog(seconds=30)),
    }
    site = CompetingSite(1, 6, **targets).until(600)
    assert site.requests(since=100) == []
    assert site.jobs_started("small") > 30


@pytest.mark.slow
def test_workers_that_gave_way_get_the_room_that_a_third_target_no_longer_needs():
    targets = {
        "workers": (WORKERS, backlog(seconds=8)),
        "ci": (ONE_JOB_EACH, backlog(30, seconds=8)),
        "short": (with_share(ONE_JOB_EACH, 4), jobs((30, 60), seconds=8)),
    }
    assert CompetingSite(1, 12, **targets).until(400).workers("workers") >= 5


def test_workers_that_gave_way_to_jobs_with_a_gpu_run_on_although_they_have_none():
    ci = (with_share(ONE_JOB_EACH, 4) + "gpus = 1\nmin_processors = 2", backlog(60))
    site = CompetingSite(1, 8, gpus=2, workers=(WORKERS, backlog()), model=(GPU, backlog()), ci=ci)
    assert site.until(300).jobs_started("ci") > 0
    assert site.workers("workers") > 0


def test_workers_that_gave_way_come_back_while_the_other_target_waits_for_a_gpu():
    targets = {
        "workers": (WORKERS + memory(4), backlog(20, seconds=30)),
        "short": (ONE_JOB_EACH + memory(4), jobs((0, 4), seconds=150)),
        "ci": (ONE_JOB_EACH + "gpus = 1\n" + memory(4), backlog(60, seconds=900)),
    }
    assert CompetingSite(1, 16, gpus=1, **targets).until(300).workers("workers") == 7


def test_workers_that_gave_way_come_back_if_the_host_cannot_hold_another_machine_of_the_taker():
    targets = {
        "workers": (WORKERS + memory(4), backlog(seconds=30)),
        "short": (ONE_JOB_EACH + memory(4), jobs((0, 5), seconds=200)),
        "ci": (with_share(ONE_JOB_EACH, 8) + memory(36), backlog(60, seconds=1800)),
    }
    assert CompetingSite(1, 32, **targets).until(450).workers("workers") == 7


@pytest.mark.slow
def test_workers_that_gave_way_to_two_targets_stay_back_although_they_cannot_reach_their_share():
    one_a_host = with_share(ONE_JOB_EACH, 4) + "max_machines_per_factory = 1\n"
    targets = {
        "workers": (WORKERS + "min_processors = 4", backlog(seconds=30)),
        "large": (one_a_host + "min_processors = 2", backlog(seconds=40)),
        "small": (one_a_host, backlog(seconds=30)),
    }
    assert CompetingSite(3, 10, **targets).until(500).requests(since=200) == []


def test_workers_that_gave_way_are_replaced_after_a_crash():
    site = CompetingSite(1, 4, workers=(WORKERS, backlog()), ci=(ONE_JOB_EACH, backlog(150, seconds=60)))
    node = site.until(250).nodes[0]
    worker, _ = node.agent.scheduler.targets["workers"].local.unfinished()
    node.end_machine(worker.uuid, "700 crashed", 30)
    assert site.until(330).workers("workers") == 2


def test_workers_that_gave_way_to_a_larger_machine_are_replaced_by_a_new_version(monkeypatch):
    others = {
        "large": (ONE_JOB_EACH + "min_processors = 2", backlog(150, seconds=600)),
        "short": (ONE_JOB_EACH, jobs((100, 1), seconds=80)),
    }
    site = Site(monkeypatch, 1, 6, WORKERS, backlog(seconds=5), **others)
    site.deploy(NEW)
    assert site.watch(400) == [NEW] * 4


def test_a_worker_that_gave_way_is_back_as_soon_as_the_jobs_of_the_other_target_are_done():
    site = CompetingSite(1, 2, workers=(WORKERS, backlog()), ci=(ONE_JOB_EACH, jobs((30, 3))))
    assert site.until(150).jobs_started("ci") == 3
    assert site.workers("workers") == 2


@pytest.mark.slow
def test_workers_with_a_small_share_are_drawn_beside_jobs_of_a_second():
    ci = (with_share(ONE_JOB_EACH, 20), backlog(seconds=1, boot=1))
    site = CompetingSite(1, 8, ci=ci, mail=(WORKERS, backlog(40, seconds=30)))
    assert site.until(200).jobs_started("mail") > 0


@pytest.mark.slow
def test_pilots_get_a_probe_and_then_their_share_beside_an_endless_backlog():
    pilots = (PILOTS, "empty_hours = [[0, 0.1]]\nwork_seconds = 3000")
    site = CompetingSite(2, 4, workers=(WORKERS, backlog()), pilots=pilots)
    assert site.until(700).workers("pilots") == 4
