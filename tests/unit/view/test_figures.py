"""The figures of a target's work, and which free processors are called idle."""

import pytest
from msgspec.structs import replace

from tests.unit.agent.small_space import NOW, OPEN, SmallSpace, make_queue, make_row, make_target
from vacnet.agent.fitness import is_unusable
from vacnet.agent.host_facts import EVERY_TARGET
from vacnet.agent.space_totals import LowCpu, SpaceTotals
from vacnet.api.processors import count_processors
from vacnet.api.rules import Rule
from vacnet.api.workers import CpuUse
from vacnet.gossip.activity import RecentActivity
from vacnet.gossip.worker_rows import Jobs, Work
from vacnet.problems import Problem
from vacnet.view.space import ViewBuilder

GIB = 1 << 30


def view(space, totals=None, now=NOW):
    space.update()
    return ViewBuilder(space.scheduler, RecentActivity(), {} if totals is None else totals, now).view()


def using(processors, percent):
    return make_row(OPEN, machines_running=1, processors_running=processors, work=Work(cpu_percent=percent))


def test_the_cpu_efficiency_is_that_of_all_measured_processors():
    space = SmallSpace(window=OPEN)
    for name, row in {"a": using(6, 100), "b": using(2, 20), "cloud": using(8, None)}.items():
        space.add_factory(name, row)
    assert view(space).targets[0].cpu == CpuUse(efficiency=0.8, processors=8)


@pytest.mark.parametrize(
    ("target", "percent", "low_seconds"),
    [
        pytest.param(make_target(), 4, 10, id="pilots"),
        pytest.param(make_target(), 5, 0, id="pilots that work a little"),
        pytest.param(make_target(gpus=1), 0, 0, id="they may use their GPU"),
        pytest.param(make_queue(idle_seconds=60), 0, 0, id="workers wait by design"),
    ],
)
def test_only_pilots_are_timed_while_they_use_almost_no_cpu(target, percent, low_seconds):
    space, totals = SmallSpace(target, window=OPEN), {}
    space.add_factory("a", using(4, percent))
    view(space, totals)
    assert view(space, totals, NOW + 10).targets[0].cpu.low_seconds == low_seconds


@pytest.mark.parametrize(("busy_minutes", "low_minutes"), [(1, 600), (4, 0)])
def test_a_busy_moment_does_not_end_the_time_of_low_cpu_but_real_work_does(busy_minutes, low_minutes):
    low_cpu = LowCpu()
    readings = [0.01] * (601 - busy_minutes) + [1.0] * busy_minutes
    seconds = [low_cpu.follow(one, 60 * minute) for minute, one in enumerate(readings)]
    assert seconds[-1] == 60 * low_minutes


def test_the_failures_of_the_last_hour_do_not_shrink_when_their_host_restarts():
    space, totals = SmallSpace(make_queue(idle_seconds=60), window=OPEN), {"t": SpaceTotals()}

    def shown(failed):
        jobs = Jobs(done_per_minute=0, failed_per_minute=0, failed_per_hour=failed)
        space.add_factory("a", make_row(OPEN, jobs=jobs, work=Work(failed=failed)))
        space["t"].space.row_changed("a")
        rates = view(space, totals).targets[0].jobs
        return rates.failed_per_hour, rates.is_hour_partial

    assert [shown(0), shown(67), shown(0)] == [(0, False), (67, False), (67, True)]


def test_the_sums_are_partial_if_only_some_hosts_know_how_their_jobs_end():
    space = SmallSpace(make_queue(idle_seconds=60), window=OPEN)
    space.add_factory(
        "a", make_row(OPEN, jobs=Jobs(done_per_minute=9, failed_per_minute=2, failed_per_hour=2))
    )
    space.add_factory("b", make_row(OPEN, jobs=Jobs(done_per_minute=5)))
    rates = view(space).targets[0].jobs
    assert rates.succeeded_per_minute == 7
    assert rates.is_partial


@pytest.mark.parametrize(
    ("target", "facts", "expected"),
    [
        pytest.param(make_target(), {}, False, id="a machine fits"),
        pytest.param(make_target(min_processors=16, max_processors=16), {}, True, id="too few are free"),
        pytest.param(make_target(memory_bytes_per_processor=999 * GIB), {}, True, id="memory is short"),
        pytest.param(
            make_target(),
            {"blocked": {Rule.HEALTH_NOT_HERE: {EVERY_TARGET: Problem("test", "its owner is back")}}},
            True,
            id="the host declines work",
        ),
    ],
)
def test_free_processors_are_unusable_if_no_target_could_start(target, facts, expected):
    space = SmallSpace(target, window=OPEN, memory_bytes=16 * GIB)
    space.set_facts(**facts)
    space.decide()
    assert is_unusable(space.capacity.whole(), space.scheduler.targets.values()) is expected


def test_unusable_processors_are_not_idle():
    space = SmallSpace(window=OPEN)
    space.add_factory("a", processors_total=8, processors_free=8, is_blocked=True)
    (host,) = (one for one in view(space).factories if one.name == "a")
    assert count_processors([host]).idle == 0
    assert count_processors([replace(host, is_blocked=False)]).idle == 8
