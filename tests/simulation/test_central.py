"""The central scheduler is the yardstick, so it must be good: given room, jobs wait only for boots."""

from collections import Counter

import pytest
from msgspec.structs import replace

from tests.simulation.results import by_target, found, site
from tests.simulation.sites import drawn, table
from tests.simulation.yardstick import counted_targets
from vacnet.decide import placement
from vacnet.simulate.central.scheduler import CentralSpace
from vacnet.simulate.site import Arrival, Payload

pytestmark = pytest.mark.medium

SITES = table()
BOOT = 5.2


@pytest.mark.parametrize(
    "name",
    [
        "a-job-a-minute",
        "small-jobs-and-then-jobs-for-whole-hosts",
        "cpu-jobs-and-then-gpu-jobs",
        "jobs-while-hosts-fail",
        "jobs-while-the-network-is-split",
    ],
)
def test_with_room_to_spare_jobs_wait_only_for_their_machine_to_boot(name):
    result = found(SITES[name].site(), "central")
    assert {target.wait_p95_seconds for target in result.targets} == {BOOT}
    assert result.machines_useless == 0


def test_two_jobs_a_second_leave_no_processor_idle():
    assert found(SITES["two-jobs-a-second"].site(), "central").processors_idle_while_jobs_wait == 0


@pytest.mark.parametrize(
    ("name", "machines"), [("runners-that-boot-slowly", 200), ("workers-that-take-eight-jobs", 15)]
)
def test_no_machine_is_started_for_a_job_that_a_booting_one_will_take(name, machines):
    result = found(SITES[name].site(), "central")
    assert (result.machines_started, result.machines_useless) == (machines, 0)


@pytest.mark.parametrize(
    ("rare", "needs"),
    [
        (
            'processors = 4, memory_per_processor = "16 GiB"',
            'min_processors = 4, memory_per_processor = "16 GiB"',
        ),
        ("processors = 4, disk_gb_per_processor = 100", "min_processors = 4, disk_gb_per_processor = 100"),
        ("processors = 64", "min_processors = 64"),
    ],
)
def test_the_only_host_on_which_a_target_fits_is_taken_last(rare, needs):
    text = f"""
    hours = 0.2
    factories.rare = {{ {rare} }}
    factories.common = {{ processors = 8, memory_per_processor = "3 GiB", disk_gb_per_processor = 1 }}
    targets.small.target_share = 1
    targets.needy = {{ target_share = 1, {needs} }}
    payloads.small.jobs = [[0, 8]]
    payloads.needy.jobs = [[0.1, 1]]
    """
    assert by_target(site(text), "central")["needy"].wait_mean_seconds == BOOT


def test_a_broken_target_takes_no_room_from_a_sound_one():
    text = """
    hours = 0.5
    factories.host.processors = 16
    targets.broken.target_share = 1
    targets.sound.target_share = 1
    payloads.broken = { jobs = [[0, 100]], error_part = 1 }
    payloads.sound = { jobs = [[0.1, 15]] }
    """
    targets = by_target(site(text), "central")
    assert targets["sound"].wait_p95_seconds == BOOT
    assert targets["broken"].processors == pytest.approx(1)


def test_a_machine_with_a_range_of_sizes_is_no_larger_than_what_waits():
    text = """
    hours = 0.2
    factories.host.processors = 16
    targets.q = { target_share = 1, min_processors = 2, max_processors = 8 }
    payloads.q = { jobs = [[0, 11]], jobs_per_processor = 1 }
    """
    target = by_target(site(text), "central")["q"]
    assert (target.machines_started, target.processors, target.wait_p95_seconds) == (2, 11, BOOT)


FULL = """
hours = 2
factories.host = { count = 4, processors = 16 }
targets.small.target_share = 1
targets.large = { target_share = 1, min_processors = 16 }
payloads.small.work_seconds = 600
payloads.large = { work_seconds = 600, empty_hours = [[0, 0.1]] }
"""


def test_hosts_are_emptied_for_a_large_target_until_it_has_its_share():
    result = found(site(FULL), "central")
    assert [target.processors for target in result.targets] == [32, 32]
    assert result.targets[0].reached_seconds < 360 + 900 + BOOT


def test_no_room_is_kept_for_a_target_whose_gpus_are_all_in_use():
    gpus = ("factories.host.gpus = 1", "targets.large = { min_processors = 2, gpus = 1 }")
    assert found(site(FULL, *gpus), "central").processors_idle == 0


BEHIND_A_LONG_JOB = """
hours = 0.5
factories.host = { count = 2, processors = 8 }
targets.long.target_share = 1
targets.short.target_share = 1
targets.whole = { target_share = 4, min_processors = 8 }
payloads.long = { jobs = [[0, 1]], work_seconds = 20000 }
payloads.short = { jobs = [[0.01, 15]], jobs_per_hour = [[0.01, 700]], work_seconds = 60 }
payloads.whole = { jobs = [[0.2, 1]], work_seconds = 300 }
"""


@pytest.mark.parametrize("seed", range(3))
def test_room_is_kept_where_machines_end_first(seed):
    assert by_target(site(BEHIND_A_LONG_JOB), "central", seed)["whole"].wait_mean_seconds <= 90 + 2 * BOOT


def test_kept_room_moves_away_from_a_job_that_is_far_longer_than_usual():
    steady = site(BEHIND_A_LONG_JOB, "payloads.long.jobs = [[0, 0]]")
    stream = (Arrival(second, 1, 60) for second in range(721, 1800, 2))
    traced = Payload(traced=(Arrival(700, 1, 2000), Arrival(700, 15, 60), *stream))
    whole = by_target(replace(steady, payloads={**steady.payloads, "short": traced}), "central")["whole"]
    assert 90 < whole.wait_mean_seconds < 400


def test_room_that_cannot_come_free_for_hours_is_lent_to_short_jobs():
    one = ("factories.host.count = 1", "payloads.short = { jobs = [[0.25, 7]], jobs_per_hour = 0 }")
    assert by_target(site(BEHIND_A_LONG_JOB, *one), "central")["short"].wait_p95_seconds == BOOT


STAYING = ("payloads.small = { stays = true, work_seconds = 20 }", "hours = 0.5")


def test_only_willing_machines_are_asked_to_leave_and_no_more_than_the_share_needs():
    willing = by_target(site(FULL, *STAYING, "targets.small.yield_seconds = 60"), "central")
    assert (willing["small"].machines_asked_to_leave, willing["large"].processors) == (32, 32)
    assert willing["large"].reached_seconds <= 360 + 60
    unwilling = by_target(site(FULL, *STAYING), "central")
    assert (unwilling["small"].machines_asked_to_leave, unwilling["small"].processors) == (0, 64)


def test_a_target_that_is_due_less_than_one_machine_gets_one_and_keeps_it():
    both = ("targets.small.yield_seconds = 60", "targets.large = { target_share = 0.2, yield_seconds = 60 }")
    targets = by_target(site(FULL, *STAYING, *both, "payloads.large.stays = true"), "central")
    assert (targets["large"].processors, targets["large"].machines_asked_to_leave) == (16, 0)
    assert targets["small"].machines_asked_to_leave == 16


@pytest.mark.parametrize(
    ("workers", "jobs", "needs"),
    [
        ("min_processors = 8", 15, "min_processors = 1"),
        ("min_processors = 1", 6, 'memory_per_processor = "8 GiB"'),
    ],
)
def test_workers_that_keep_their_share_make_room_even_if_it_is_more_than_the_jobs_use(workers, jobs, needs):
    text = f"""
    hours = 0.3
    factories.host = {{ count = 4, processors = 16 }}
    targets.workers = {{ target_share = 1, yield_seconds = 60, {workers} }}
    targets.ci = {{ target_share = 1, {needs} }}
    payloads.workers = {{ stays = true, work_seconds = 20 }}
    payloads.ci.jobs = [[0.1, {jobs}]]
    """
    assert by_target(site(text), "central")["ci"].wait_p95_seconds <= 60 + BOOT


def test_another_worker_is_asked_when_one_does_not_leave_in_time():
    text = """
    hours = 0.3
    factories.host.processors = 8
    targets.slow = { target_share = 1, yield_seconds = 60, max_machines_running = 3 }
    targets.quick = { target_share = 1, yield_seconds = 60 }
    targets.ci.target_share = 6
    payloads.slow = { stays = true, work_seconds = 9000 }
    payloads.quick = { stays = true, work_seconds = 20 }
    payloads.ci.jobs = [[0.1, 1]]
    """
    targets = by_target(site(text), "central")
    assert (targets["slow"].machines_asked_to_leave > 0, targets["ci"].jobs_started) == (True, 1)


def test_a_group_with_an_empty_member_sends_nobody_away_again_and_again():
    text = """
    hours = 1
    factories.host.processors = 39
    targets.a = { target_share = 1, group = "pair", yield_seconds = 60 }
    targets.b = { target_share = 1, group = "pair" }
    targets.c.target_share = 2
    payloads.a = { stays = true, work_seconds = 20 }
    payloads.b.jobs = [[0, 0]]
    payloads.c.work_seconds = 120
    """
    targets = by_target(site(text), "central")
    assert (targets["a"].processors, targets["a"].machines_asked_to_leave) == (13, 0)


QUICK = {name: one for name, one in drawn(1).items() if counted_targets(one.site())}


@pytest.mark.parametrize(
    "judged",
    [
        *(pytest.param(one, id=name) for name, one in list(QUICK.items())[:3]),
        *(
            pytest.param(one, id=f"all-{name}", marks=pytest.mark.fuzz)
            for name, one in (SITES | drawn(2)).items()
        ),
    ],
)
def test_no_host_is_overfilled_and_no_limit_is_passed(judged):
    simulated = judged.site()
    space = CentralSpace(simulated, 0)
    for look in range(1, 201):
        space.clock.run_until(simulated.seconds * look / 200)
        machines, processors = Counter(), Counter()
        for host in space.ledger.hosts:
            uses = [machine.uses for machine in host.machines.values()]
            free = placement.without(host.kind.resources, uses)
            assert min(free.processors, free.memory_bytes, free.disk_bytes, free.gpus) >= 0
            for one in uses:
                machines[one.target.name] += 1
                processors[one.target.name] += one.processors
                here = sum(other.target.name == one.target.name for other in uses)
                assert here <= (one.target.max_machines_per_factory or here)
        for target in simulated.targets:
            assert machines[target.name] <= (target.max_machines_running or simulated.processors)
            assert processors[target.name] <= (target.max_processors_running or simulated.processors)
