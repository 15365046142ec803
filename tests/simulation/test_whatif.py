"""What-if: a scenario run by the real agents, and what of it reaches the result.

The scenarios are small; what the rules promise is held elsewhere. Here it is held that a result says what
happened, that it is the same each time, and that a change to the site shows in it.
"""

from __future__ import annotations

from itertools import pairwise
from pathlib import Path

import msgspec
import pytest
from hypothesis import given
from hypothesis import strategies as st

from tests.simulation.results import by_target, found, site
from vacnet.config.toml import SourceFile
from vacnet.simulate.result import STEPS, RunLog, Span, course
from vacnet.simulate.rules import RULES
from vacnet.simulate.scenario import read_site

pytestmark = pytest.mark.medium

SCENARIOS = Path(__file__).parents[2] / "conf" / "scenarios"

SMALL = """
hours = 1.5
[factories.node]
count = 2
processors = 12
[targets.one]
target_share = 2
backoff_seconds = 60
fizzle_seconds = 60
gain = 2
[targets.two]
target_share = 1
backoff_seconds = 60
fizzle_seconds = 60
gain = 2
[payloads.one]
work_seconds = 600
[payloads.two]
work_seconds = 300
"""


def workers(*changes, rule="vacnet"):
    text = (SCENARIOS / "workers.toml").read_text(encoding="utf-8")
    return by_target(site(text, "hours = 0.2", *changes), rule)


@pytest.mark.slow
def test_the_result_says_when_shares_were_reached_and_who_yielded():
    targets = workers()
    assert [targets[name].machines_asked_to_leave for name in ("rq", "celery", "dask")] == [9, 0, 0]
    assert 360 < targets["dask"].reached_seconds < 360 + 180
    without = workers("targets.rq.yield_seconds = 0")
    assert (without["rq"].machines_asked_to_leave, without["dask"].reached_seconds) == (0, None)


@pytest.mark.slow
@pytest.mark.parametrize("rule", RULES)
def test_workers_that_stay_take_many_jobs_and_are_not_useless_with_390(rule):
    rq = workers("payloads.rq.jobs = [[0, 30]]", "payloads.rq.drained_code = 390", rule=rule)["rq"]
    assert 0 < rq.machines_started - rq.machines_useless <= 12
    with_200 = workers("payloads.rq.jobs = [[0, 30]]", "payloads.rq.drained_code = 200", rule=rule)["rq"]
    assert rq.machines_useless <= with_200.machines_useless
    assert rq.over_time[-1] < 1


@pytest.mark.slow
@pytest.mark.parametrize("rule", RULES)
def test_the_same_seed_gives_the_same_result_and_another_one_another(rule):
    small = site(SMALL, "hours = 0.25")
    first, again, other = (msgspec.json.encode(found(small, rule, seed)) for seed in (1, 1, 2))
    assert first == again
    assert first != other


@pytest.mark.slow
@pytest.mark.parametrize("rule", RULES)
def test_shares_are_got_as_asked_where_there_is_work_for_all(rule):
    one, two = found(site(SMALL), rule).targets
    assert (one.name, two.name) == ("one", "two")
    assert one.asked == pytest.approx(2 / 3)
    assert two.asked == pytest.approx(1 / 3)
    assert one.got == pytest.approx(one.asked, abs=0.06)


@pytest.mark.slow
def test_a_changed_share_changes_what_is_got():
    one, two = found(site(SMALL, "targets.one.target_share = 0.5")).targets[::-1]
    assert (one.name, two.name) == ("one", "two")
    assert one.asked == pytest.approx(1 / 3)
    assert one.got == pytest.approx(1 / 3, abs=0.06)


@pytest.mark.parametrize("rule", RULES)
def test_shares_can_change_during_the_run(rule):
    changes = (
        "payloads.one.work_seconds = 400",
        "payloads.two.work_seconds = 400",
        "target_shares.two = [[0.5, 18]]",
    )
    result = found(site(SMALL, "factories.node.count = 1", *changes), rule)
    two, one = result.targets
    assert (two.name, two.target_share, two.asked) == ("two", 18, 0.9)
    assert sum(two.over_time[:30]) < 0.8 * sum(two.over_time[30:])
    assert two.got > 2 * one.got


@pytest.mark.slow
def test_what_an_empty_queue_leaves_goes_to_the_others_and_costs_a_probe_a_window():
    result = found(site(SMALL, "payloads.one.empty_hours = [[0.5, 1.1]]"))
    one, two = result.targets
    assert min(one.over_time) == pytest.approx(0.0, abs=0.2)
    assert max(two.over_time) == pytest.approx(24, abs=0.5)
    assert one.windows >= 3
    assert one.probes_mean == pytest.approx(1.0, abs=0.2)
    assert 1 <= one.machines_useless <= 20
    assert two.machines_useless == 0


def test_busy_and_idle_are_all_processors_at_every_step():
    result = found(site(SMALL, "hours = 0.3"))
    for step, idle in enumerate(result.idle_over_time):
        busy = sum(target.over_time[step] for target in result.targets)
        assert busy + idle == pytest.approx(24, abs=0.01)
    assert min(result.idle_over_time) < 12
    assert len(result.idle_over_time) == STEPS


def test_more_factories_are_of_the_kind_that_there_is_most_of():
    mixed = site(SMALL + "[factories.big]\nprocessors = 64\n").with_more(5)
    assert [(kind.name, kind.count) for kind in mixed.hosts] == [("node", 7), ("big", 1)]
    assert (mixed.factories, mixed.processors) == (8, 7 * 12 + 64)


def test_progress_goes_from_nothing_to_the_whole():
    parts = []
    RULES["vacnet"](site(SMALL, "hours = 0.1"), 0, parts.append)
    assert parts[-1] == 1.0
    assert all(before < after for before, after in pairwise(parts))


@pytest.mark.slow
@pytest.mark.parametrize("rule", RULES)
@pytest.mark.parametrize("path", sorted(SCENARIOS.glob("*.toml")), ids=lambda path: path.stem)
def test_the_scenarios_that_are_shipped_run(path, rule):
    reading = read_site([SourceFile(path.name, path.read_bytes()), SourceFile("--set", b"hours = 0.6")])
    assert reading.site is not None, reading.problems
    result = found(reading.site, rule)
    assert all(target.machines_started for target in result.targets)


SPANS = st.lists(st.tuples(st.floats(0, 3600), st.floats(0, 3600), st.integers(1, 8)), max_size=20)


@given(SPANS)
def test_a_course_loses_no_second_of_a_machine(spans):
    lives = [Span("any", size, min(a, b), ended=max(a, b)) for a, b, size in spans]
    seconds = sum(size * abs(a - b) for a, b, size in spans)
    assert sum(course(lives, 3600.0)) * 3600 / STEPS == pytest.approx(seconds, abs=1e-3)


def test_a_window_that_nobody_has_probed_yet_is_not_counted_as_free():
    log = RunLog()
    for number in (1, 2, 3):
        log.open_window("empty", number)
    log.spans["a"] = Span("empty", 1, 0.0, probe_of=1)
    assert log.probes("empty") == [1, 0]
    log.spans["b"] = Span("empty", 1, 9.0, probe_of=3)
    assert log.probes("empty") == [1, 0, 1]
