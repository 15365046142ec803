"""What users see of factories in reserve: views, warnings, and the results of simulations."""

import msgspec
import pytest

from tests import wording
from tests.simulation.test_overflow import WORKERS, burst, cloud, site
from tests.simulation.test_waiting_jobs import warnings_of
from tests.simulation.workers import Run, at_hour
from tests.support.answer_builders import drawn
from vacnet.agent.events import HostChanged
from vacnet.agent.host_facts import HostFacts
from vacnet.api.space import ProcessorCounts
from vacnet.api.timeline import Sample, point_of, timeline_of
from vacnet.config.engines import Model
from vacnet.config.toml import SourceFile
from vacnet.console.factories import describe, status_counts
from vacnet.console.plot.colours import Depth, palette_for
from vacnet.console.plot.stack import stack_of
from vacnet.console.plot.svg import plot_svg
from vacnet.console.simulate import simulate_view
from vacnet.console.why_answer import answer
from vacnet.problems import Problem
from vacnet.simulate.result import build_result, timeline_of_run
from vacnet.simulate.rules import RULES
from vacnet.simulate.scenario import read_site
from vacnet.view.reserve import NO_OWN_HOST
from vacnet.view.space import view_of
from vacnet.view.why import why_of

pytestmark = pytest.mark.medium

WORKER = WORKERS["says when it has a job"]
SCENARIO = f"""
hours = 0.25
[factories.own]
processors = 4
[factories.cloud]
count = 2
{cloud(8, more="extra_boot_seconds = 60")}
[targets.ci]
{WORKER}
[payloads.ci]
job_started_seconds = 1
{burst(6, seconds=9000, at=0)}
"""


@pytest.fixture(scope="module")
def busy():
    """Return a site with 8 jobs at home and 2 in reserve."""
    return site(WORKER, burst(10), hosts=1, others={"pilots": ("target_share = 0", "")}).until(300)


def test_every_factory_counts_the_free_processors_in_reserve_apart(busy):
    for node in busy.nodes:
        view = view_of(node.agent, busy.clock.now)
        assert view.processors == ProcessorCounts(
            total=10, in_use=10, idle=0, drained=0, silent=0, reserve=198
        )
        rented = view.factories[1]
        assert (rented.processors_total, rented.processors_free, rented.note) == (200, 198, "")
    wording.check([describe(rented), *(one.text for one in status_counts(view.factories))])


def test_why_names_the_reserve_and_does_not_doubt_it(busy):
    whys = [why_of(node.agent, name, busy.clock.now) for name in ("ci", "pilots") for node in busy.nodes]
    rented = [one for why in whys for one in why.has if one.factory == busy.nodes[1].name]
    assert {(one.overflow_after_seconds, one.doubted) for one in rented} == {(120, False)}
    wording.check("\n".join(answer(why, 100) for why in whys[:3]))


def test_a_large_reserve_does_not_flatten_the_plot(busy):
    point = point_of(view_of(busy.nodes[0].agent, busy.clock.now))
    timeline = timeline_of([Sample(0, 60, point)], 0, 60, 3)
    palette = palette_for({}, timeline, Depth.NONE)
    stack = stack_of(timeline, palette, "target", 3)
    assert (stack.top, stack.reserve) == (13, 198)
    assert stack.caption(stack.layers[-1]) in plot_svg(timeline, palette, "", dark=False)
    wording.check([stack.caption(layer) for layer in stack.layers])


@pytest.mark.parametrize("needs", ["", "min_processors = 16", "gpus = 1"])
def test_jobs_that_wait_for_the_delay_raise_no_warning(needs):
    run = site(WORKER + needs, burst(10, seconds=9000), cloud(delay=3000, more="gpus = 1"), hosts=1)
    assert warnings_of(run, 500) == {}


def test_jobs_are_reported_if_every_factory_is_in_reserve():
    run = Run(2, "4\noverflow_after_seconds = 1", {"ci": (WORKER, burst(3))})
    wording.check(warnings_of(run, 400)["queue.waiting"][1])
    assert [one.note for one in view_of(run.nodes[0].agent, run.clock.now).factories] == [NO_OWN_HOST] * 2


def test_a_reserve_that_is_cut_off_says_that_it_starts_nothing():
    run = site(WORKER, burst(3), cloud(more=f"cut_off_hours = [[{at_hour(30)}, 1]]"), hosts=1).until(200)
    agent = run.nodes[1].agent
    assert view_of(agent, run.clock.now).factories[1].note == NO_OWN_HOST
    wording.check(why_of(agent, "ci", run.clock.now).reason.words)


def test_a_target_keeps_its_share_if_only_the_reserve_has_its_engine():
    run = site(WORKER, burst(3, at=600), hosts=1).until(30)
    run.nodes[0].tell(
        HostChanged(HostFacts(engines_away={Model.PROCESS: Problem("test.broken", "none here")}))
    )
    assert view_of(run.until(60).nodes[0].agent, run.clock.now).targets[0].share == 1


def simulated(rule, *, is_quick=False):
    read = msgspec.structs.replace(read_site([SourceFile("site", SCENARIO.encode())]).site, is_quick=is_quick)
    log = RULES[rule](read, 0, lambda _: None)
    return build_result(read, log, rule, 0, changes=(), assumed=()), timeline_of_run(read, log, 10)


@pytest.mark.parametrize("is_quick", [False, True])
def test_a_simulation_counts_the_hours_in_reserve_and_none_of_it_as_idle(is_quick):
    result, timeline = simulated("vacnet", is_quick=is_quick)
    (kind,), last = result.reserve, timeline.points[-1]
    assert (kind.processors, kind.processors_most, kind.machines_started) == (16, 2, 2)
    assert kind.processor_hours == pytest.approx(2 * (900 - 120) / 3600, abs=0.01)
    assert (result.processors, result.processors_idle, last.idle, last.reserve) == (4, 0, 0, 14)
    assert result.processors_idle_while_jobs_wait < 0.1


def test_the_table_of_a_simulation_has_the_reserve():
    result, _ = simulated("central")
    wording.check(drawn(simulate_view(msgspec.structs.replace(result, before=result)), 100))


@pytest.mark.parametrize("rule", ["central", "vac3"])
def test_other_rules_say_that_they_keep_nothing_in_reserve_and_boot_as_slowly(rule):
    result, _ = simulated(rule)
    assert (len(result.assumed), result.reserve[0].processor_hours > 0.45) == (1, True)
    assert result.targets[0].wait_p95_seconds > 60


def test_added_factories_are_not_in_reserve():
    grown = read_site([SourceFile("site", SCENARIO.encode())]).site.with_more(1)
    assert [kind.count for kind in grown.hosts] == [2, 2]
