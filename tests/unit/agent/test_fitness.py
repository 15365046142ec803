"""Whether a host is fit for a target, and how little other targets need it."""

import pytest

from tests.unit.agent.one_host import NOW, PROBLEM, OneHost, make_target
from vacnet.agent.constraints import CONSTRAINTS, Blocked
from vacnet.agent.fitness import announce_need, fitness_of
from vacnet.api.rules import Rule
from vacnet.api.vetoes import Veto
from vacnet.decide.host_order import Fitness

PASSING = {Rule.HEALTH_UNCHECKED, Rule.QUOTA_UNKNOWN, Rule.QUOTA_USED_UP}
"""Constraints of the daemon that end by themselves."""


@pytest.mark.parametrize(
    ("vetoes", "fitness"),
    [
        pytest.param([], Fitness.FIT, id="none"),
        pytest.param([Veto.SETTLING, Veto.OVERLOAD, Veto.MEMORY], Fitness.FIT, id="a busy moment"),
        pytest.param([Veto.OVERLOAD, Veto.DISK], Fitness.UNFIT, id="one of two lasts"),
        *(
            pytest.param([veto], Fitness.UNFIT, id=veto.value)
            for veto in (
                Veto.DRAINING,
                Veto.SETTINGS,
                Veto.CONFLICT,
                Veto.DEADLINE,
                Veto.CRASHES,
                Veto.HEALTH,
            )
        ),
    ],
)
def test_only_a_veto_that_lasts_makes_a_host_unfit(vetoes, fitness):
    host = OneHost()
    host.report(vetoes=dict.fromkeys(vetoes, PROBLEM))
    assert fitness_of(host.check()) is fitness


@pytest.mark.parametrize("rule", [rule for rule, test in CONSTRAINTS.items() if isinstance(test, Blocked)])
def test_a_constraint_of_the_daemon_makes_a_host_unfit_unless_it_passes(rule):
    host = OneHost()
    host.report(blocked={rule: {"t": PROBLEM}})
    assert fitness_of(host.check()) is (Fitness.FIT if rule in PASSING else Fitness.UNFIT), (
        "add the rule to UNFIT in vacnet/api/rules.py or, if it ends by itself, to PASSING in this file"
    )


def test_a_host_stays_fit_for_the_targets_that_are_not_blocked():
    host = OneHost(make_target("t"), make_target("other"))
    host.report(blocked={Rule.FILES_AWAY: {"other": PROBLEM}})
    assert fitness_of(host.check("t")) is Fitness.FIT


def test_a_full_host_is_fit():
    host = OneHost(processors=1)
    host.run("t")
    assert fitness_of(host.check()) is Fitness.FIT


def test_a_factory_in_reserve_is_unfit():
    assert fitness_of(OneHost(overflow_after_seconds=60).check()) is Fitness.UNFIT


@pytest.mark.parametrize(("seconds", "fitness"), [(599, Fitness.DOUBTED), (600, Fitness.FIT)])
def test_a_doubt_lasts_ten_minutes(seconds, fitness):
    host = OneHost()
    host["t"].local.self_check.doubt(NOW)
    assert fitness_of(host.check(now=NOW + seconds)) is fitness


@pytest.mark.parametrize(
    ("other", "elsewhere", "tenths"),
    [
        pytest.param({}, [], 0, id="another target can use all of it"),
        pytest.param({"max_machines_per_factory": 4}, [], 5, id="it can use half"),
        pytest.param({"gpus": 1}, [], 10, id="it does not fit"),
        pytest.param({"gpus": 1, "target_share": 0.0}, [], 0, id="it has no share"),
        pytest.param({}, ["a", "b"], 20, id="two targets are only on other hosts"),
    ],
)
def test_a_row_says_how_much_of_the_host_other_targets_cannot_use(other, elsewhere, tenths):
    host = OneHost(make_target("t", max_machines_per_factory=1), make_target("other", **other))
    announce_need(host.capacity, elsewhere)
    assert host["t"].local.jobs.unneeded == tenths
