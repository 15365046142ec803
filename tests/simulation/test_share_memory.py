"""Shares with memory in whole spaces."""

from statistics import mean

import pytest
from msgspec.structs import replace

from tests.simulation.month_judge import MonthJudge, apart
from tests.simulation.sites import table
from tests.simulation.test_quick import simulated
from tests.simulation.workers import ASKS, QUICK, Run
from vacnet.agent.events import SettingsChanged, Stopping
from vacnet.agent.readiness import Host
from vacnet.view.space import view_of

pytestmark = pytest.mark.medium

HALF_LIFE = 864.0
MEMORY = f"target_share = 1\nshare_half_life_days = {HALF_LIFE / 86400}\n"


def one_is_late(options=QUICK, payload="work_seconds = 60", **more):
    """Return three hosts on which one of two targets has no work for six minutes."""
    late = f"{payload}\nempty_hours = [[0, 0.1]]"
    return Run(3, 8, {"steady": (MEMORY + options, payload), "late": (MEMORY + options, late)}, **more)


def past(run, name):
    views = (view_of(node.agent, run.clock.now) for node in run.nodes if node.agent)
    return [one.past for view in views for one in view.targets if one.name == name]


def make_old(run, monkeypatch):
    row = Host.row

    def announced(host, *arguments, **more):
        made = row(host, *arguments, **more)
        return replace(made, rule_version=4) if host.settings.factory == run.nodes[2].name else made

    monkeypatch.setattr(Host, "row", announced)


# --- with gossip ------------------------------------------------------------------------------------------


@pytest.mark.slow
def test_all_factories_know_what_a_target_has_had_by_benchmark():
    run = one_is_late(more_hosts="processors = 4\nbenchmark = { HEPscore23 = 10 }").until(600)
    weights, had = {node.name: node.settings.weight for node in run.nodes}, {"steady": 0, "late": 0}
    for span in run.log.spans.values():
        began, ended = (2 ** (at / HALF_LIFE) for at in (span.began, span.ended or 600))
        had[span.target] += (ended - began) * span.processors * weights[span.factory]
    truth = had["late"] / sum(had.values())
    assert [one.had for one in past(run, "late")] == pytest.approx([truth] * 4, abs=0.015)


def test_fading_alone_changes_no_row():
    run = Run(2, 4, dict.fromkeys("ab", (MEMORY + QUICK, "work_seconds = 50000"))).until(200)
    agent = run.nodes[0].agent
    version, had = agent.gossip.table.me.version, agent.scheduler.memory.balances["a"].had
    run.until(800)
    assert agent.gossip.table.me.version == version
    assert agent.scheduler.memory.balances["a"].had > 2 * had


@pytest.mark.slow
@pytest.mark.parametrize("says_goodbye", [True, False])
def test_a_restart_of_all_factories_forgets_nothing(says_goodbye):
    run = one_is_late().until(300)
    before = run.nodes[0].agent.scheduler.memory.balances["steady"].had
    for node in run.nodes:
        if says_goodbye:
            node.tell(Stopping())
        node.crash()
    for node in run.nodes:
        node.boot()
    after = run.until(306).nodes[0].agent.scheduler.memory.balances["steady"].had
    assert after == pytest.approx(before, rel=0.05)


@pytest.mark.slow
@pytest.mark.parametrize("hosts", [1, 3])
def test_a_new_target_is_due_its_plain_share(hosts):
    run = one_is_late().until(300)
    del run.nodes[hosts:]  # the others run on without it
    for node in run.nodes:
        new = replace(node.settings.targets[0], name="new", min_processors=99, max_processors=99)
        node.tell(SettingsChanged(replace(node.settings, targets=(*node.settings.targets, new))))
    run.until(304)
    assert all(one.is_even and one.promised < 0.01 for one in past(run, "new"))


def test_with_an_older_factory_shares_are_plain_but_use_is_counted(monkeypatch):
    run = one_is_late()
    make_old(run, monkeypatch)
    assert [(one.is_used, one.factor) for one in past(run.until(300), "late")[:2]] == [(False, 1)] * 2
    assert run.nodes[0].agent.gossip.table.me.targets["steady"].use is None
    monkeypatch.undo()
    assert [one.factor for one in past(run.until(330), "late")] == [3] * 3


@pytest.mark.slow
def test_workers_are_asked_to_leave_only_for_a_plain_share():
    run = one_is_late(ASKS + "yield_seconds = 30", "work_seconds = 10\nstays = true").until(1500)
    assert past(run, "late")[0].factor > 2
    assert run.processors() == {"steady": 12, "late": 12}
    assert len(run.asked_to_leave) == 12


@pytest.mark.slow
def test_spare_machines_of_a_target_that_is_behind_stay_within_its_plain_share():
    counted = MEMORY + 'proof = "job_started"\nwork_command = "/bin/count"\n'
    busy = (counted, "work_seconds = 600\njobs = [[0, 16]]")
    run = Run(4, 4, {"ci": (counted + "spare_machines = 16", "jobs = [[99, 1]]"), "busy": busy})
    assert run.until(200).processors() == {"busy": 16}
    assert run.until(1100).processors() == {"ci": 8}
    assert past(run, "ci")[0].factor > 2


# --- over days --------------------------------------------------------------------------------------------

DAYS = """
hours = 144
factories.host = { count = 2, processors = 12 }
defaults = { target_share = 1, backoff_seconds = 1800, share_half_life_days = 14 }
targets = { steady = {}, late = {} }
payloads.steady = { work_seconds = 14400 }
payloads.late = { work_seconds = 14400, empty_hours = [[0, 24]] }
"""


@pytest.mark.slow
@pytest.mark.parametrize("rule", ["vacnet", "central"])
def test_a_target_gets_back_what_it_missed_and_starves_no_other(rule):
    assert simulated(DAYS, "defaults.share_half_life_days = 0", rule=rule)["late"].got_in_all < 0.43
    found = simulated(DAYS, rule=rule)
    assert 0.48 < found["late"].got_in_all < 0.51
    assert min(found["steady"].over_time) > 3
    assert all(10 < processors < 14 for processors in found["late"].over_time[-15:])


@pytest.mark.slow
@pytest.mark.parametrize("rule", ["vacnet", "central"])
def test_a_target_that_is_due_half_a_machine_has_one_about_half_the_time(rule):
    half = "targets.late.min_processors = 8\ntargets.steady.target_share = 5\npayloads.late.empty_hours = []"
    assert 0.14 < simulated(DAYS, half, rule=rule)["late"].got_in_all < 0.21


@pytest.mark.slow
@pytest.mark.timeout(1800)
@pytest.mark.parametrize("name", [name for name, site in table().items() if site.has_memory])
@pytest.mark.fuzz(but=["short-pilots-with-a-daily-gap"])
def test_parts_of_two_weeks_are_those_of_a_central_scheduler(name, record_property):
    # That site's idle part is about one standard deviation below the goal, so its mean needs more seeds.
    seeds = 12 if name == "four-days-without-work" else 3
    site = table()[name]
    verdicts = [MonthJudge(site.site(), seed).run() for seed in range(1, seeds + 1)]
    idle = mean(verdict.idle for verdict in verdicts)  # in one run, it depends on when a few machines end
    record_property("told", f"{name}: {idle:.2f}% idle over {seeds} seeds")
    for verdict in verdicts:
        assert site.missed(replace(verdict, idle=idle)) == [], verdict


def test_only_a_part_that_is_further_from_the_share_than_centrals_is_apart():
    asked, central = {"a": 0.5, "b": 0.5}, {"a": 0.4, "b": 0.6}
    assert apart({"a": 0.45, "b": 0.55}, central, asked) == 0
    assert apart({"a": 0.37, "b": 0.63}, central, asked) == pytest.approx(3)
