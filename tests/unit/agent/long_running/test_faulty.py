"""Which stuck or unhealthy worker this host replaces, and when."""

import math

import pytest

from tests.unit.agent.long_running.builders import cases, reporting
from tests.unit.agent.long_running.site import FIRST, LAST, Site
from tests.unit.agent.small_space import NOW
from vacnet.agent.long_running.census import Group
from vacnet.agent.long_running.faulty import follow_replacements, next_faulty
from vacnet.agent.long_running.plan import Plan
from vacnet.agent.long_running.trials import State, Trial
from vacnet.gossip.worker_rows import Replaced

FAULTY = {"reports": {"faulty": 1}}
SILENT = {"factory_row": {"silent_seconds": 1000}}


def add_unhealthy(site, age=100, *, is_busy=False):
    return site.add(age=age, activity=reporting(is_unhealthy=True, is_busy=is_busy))[0]


def next_of(site, plan=Plan(), now=NOW):  # noqa: B008
    return next_faulty(site.target, site.local.unfinished(), plan, now)


def test_the_oldest_idle_faulty_worker_is_replaced_once_the_other_hosts_have_heard_of_it():
    site = Site()
    site.add(age=900)
    add_unhealthy(site, 500, is_busy=True)
    add_unhealthy(site, 100)
    oldest_idle = add_unhealthy(site, 200)
    next_of(site)
    machine, due = next_of(site, now=NOW + 3)
    assert machine is oldest_idle
    assert due == NOW + 5


def test_a_faulty_worker_stays_if_no_other_would_start():
    site = Site()
    add_unhealthy(site)
    assert next_of(site, Plan(irreplaceable=frozenset({Group.CURRENT}))) == (None, math.inf)


def test_a_successor_under_suspicion_is_left_to_its_trial():
    site = Site()
    site.rollout.judge.trials[add_unhealthy(site).uuid] = Trial(state=State.SUSPECTED)
    assert next_of(site) == (None, math.inf)


@pytest.mark.parametrize(
    ("factory", "row", "has_turn"),
    **cases(
        earlier_in_the_order=(FIRST, FAULTY, False),
        later_in_the_order=(LAST, FAULTY, True),
        it_has_had_its_turn=(FIRST, {**FAULTY, "replaced_at": NOW - 1000}, True),
        it_has_no_faulty_worker=(FIRST, {}, True),
        it_is_silent=(FIRST, FAULTY | SILENT, True),
    ),
)
def test_hosts_with_faulty_workers_take_turns(factory, row, has_turn):
    site = Site()
    add_unhealthy(site)
    site.hear(factory, 1, **row)
    assert (next_of(site)[0] is not None) is has_turn


@pytest.mark.parametrize(("row", "seconds"), **cases(live=({}, 300), silent=(SILENT, 5)))
def test_a_replacement_on_a_live_host_delays_the_next_one_here(row, seconds):
    site = Site()
    add_unhealthy(site)
    site.hear(LAST, 1, replaced=Replaced(streak=1), replaced_at=NOW, **row)
    follow_replacements(site.target)
    assert next_of(site)[1] == NOW + seconds
