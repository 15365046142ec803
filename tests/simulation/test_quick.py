"""Quick simulations give what full ones give."""

from statistics import fmean

import pytest
from msgspec.structs import replace

from tests.simulation.sites import table
from vacnet.config.toml import SourceFile
from vacnet.simulate.result import build_result
from vacnet.simulate.rules import RULES
from vacnet.simulate.scenario import read_site
from vacnet.simulate.site import factory_name

SMALL = """
hours = 1
factories.slow = { processors = 8 }
factories.fast = { processors = 8, gpus = 8, benchmark = { HEPscore23 = 3 } }
defaults = { target_share = 1, fizzle_seconds = 10 }
targets = { a = {}, b = {} }
payloads = { a = { work_seconds = 300 }, b = { work_seconds = 300 } }
"""


def site_of(*texts):
    reading = read_site([SourceFile(f"{number}.toml", text.encode()) for number, text in enumerate(texts)])
    assert not reading.problems
    return reading.site


def simulated(*texts, rule="vacnet", is_quick=True, seed=1):
    site = replace(site_of(*texts), is_quick=is_quick)
    result = build_result(
        site, RULES[rule](site, seed, lambda _part: None), rule, seed, changes=(), assumed=()
    )
    return {target.name: target for target in result.targets}


def assert_alike(*texts, seeds=(1,)):
    both = [[simulated(*texts, is_quick=is_quick, seed=seed) for seed in seeds] for is_quick in (True, False)]
    for target in site_of(*texts).targets:
        quick, full = (fmean(run[target.name].got_in_all for run in runs) for runs in both)
        assert quick == pytest.approx(full, abs=0.02)
    busy = [fmean(sum(fmean(one.over_time) for one in run.values()) for run in runs) for runs in both]
    assert busy[0] == pytest.approx(busy[1], abs=0.02 * site_of(*texts).processors)


@pytest.mark.slow
@pytest.mark.parametrize(
    "change",
    [
        "payloads.a.empty_hours = [[0.2, 0.5]]",
        "factories.fast.cut_off_hours = [[0.2, 0.5]]",
        "target_shares.a = [[0.5, 3]]",
        'targets.a.work_command = "/bin/count"\npayloads.a.jobs_per_hour = 40',
    ],
)
def test_parts_and_idle_processors_are_those_of_the_full_simulation(change):
    assert_alike(SMALL, "factories.fast.benchmark.HEPscore23 = 1", change)


@pytest.mark.slow
def test_after_a_power_cut_parts_are_alike_on_average():
    """From seed to seed, a part on this site varies by 0.025."""
    change = "factories.fast.down_hours = [[0.2, 0.5]]"
    assert_alike(SMALL, "factories.fast.benchmark.HEPscore23 = 1", change, seeds=range(4))


@pytest.mark.slow
@pytest.mark.parametrize("name", ["five-shares", "large-machines-beside-small-ones", "a-cap-on-machines"])
@pytest.mark.fuzz(but=["large-machines-beside-small-ones"])
def test_sites_of_the_table_come_out_alike(name):
    assert_alike(table()[name].scenario)


def test_factories_that_start_together_do_not_each_probe():
    no_sign_of_work = "defaults.fizzle_seconds = 600\npayloads.a.copying_part = 1"
    found = simulated(SMALL, "factories.slow.count = 9\nhours = 0.05", no_sign_of_work)
    assert found["a"].machines_started <= 2


def test_only_runs_of_over_two_weeks_are_quick_by_themselves():
    assert [site_of(SMALL, f"hours = {hours}").is_quick for hours in (336, 337)] == [False, True]


def test_machines_under_the_rules_of_vac3_have_the_hosts_that_weight_them():
    log = RULES["vac3"](site_of(SMALL), 1, lambda _part: None)
    assert {span.factory for span in log.spans.values()} == {factory_name(0), factory_name(1)}


@pytest.mark.parametrize("rule", ["vacnet", "central"])
def test_the_part_of_the_whole_run_is_weighted_by_benchmark(rule):
    one_each = "defaults.max_machines_per_factory = 1\ntargets.a.gpus = 1\nhours = 24"
    long = "payloads.a.work_seconds = 200000\npayloads.b.work_seconds = 200000"
    found = simulated(SMALL, one_each, long, rule=rule)
    assert found["a"].got_in_all > found["a"].got + 0.03


def test_a_target_overrides_the_defaults_of_a_scenario():
    assert [one.target_share for one in site_of(SMALL, "targets.b.target_share = 4").targets] == [1, 4]
