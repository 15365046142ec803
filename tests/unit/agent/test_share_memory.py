"""The ledger of this host, and the factors that follow from the use of all hosts."""

import math

import pytest
from msgspec.structs import replace

from tests.unit.agent.small_space import BACK_OFF, NOW, SmallSpace, make_row, make_target, running
from vacnet.gossip.rows import PastUse

DAY = 86_400


def make_space(half_life_days=1.0, **settings):
    """Return a host with eight processors, and two targets with equal shares."""
    targets = (make_target(name, share_half_life_days=half_life_days) for name in "ab")
    return SmallSpace(*targets, window=BACK_OFF, **settings)


def review(space, now=NOW):
    """Do what a decision does about the memory, and return the ledgers that are saved."""
    space.update(now)
    memory = space.scheduler.memory
    memory.review(space.scheduler.members(now), 8, now)
    return [effect.ledger for effect in memory.record(now)]


@pytest.mark.parametrize(
    ("half_life_days", "version", "factor"),
    [
        pytest.param(1, 5, 3, id="with a memory"),
        pytest.param(0, 5, 1, id="without"),
        pytest.param(1, 4, 1, id="beside older factories"),
    ],
)
def test_a_target_that_has_had_less_than_its_share_gets_more(half_life_days, version, factor):
    space = make_space(half_life_days)
    space.add_factory("other", rule_version=version)
    space.add_machines("a", 4)
    review(space)
    space.add_machines("b", 4)
    review(space, NOW + DAY)
    review(space, NOW + DAY + 60)
    assert space["b"].share_factor == factor


def test_a_row_changes_only_with_the_processors_of_its_target():
    space = make_space()
    space.add_machines("a", 4)
    review(space)
    space.add_machines("b", 4)
    review(space, NOW + DAY)
    assert space.scheduler.memory.use_of("a").at == NOW
    assert space.scheduler.memory.use_of("b").at == NOW + DAY


def test_a_row_says_what_its_target_has_had_by_weight():
    space = make_space(weight=2.0)
    space.add_machines("a", 4)
    review(space)
    space.add_machines("a", 1)
    review(space, NOW + DAY)
    assert space.scheduler.memory.use_of("a").had == 4


@pytest.mark.parametrize(("name", "has_factor"), [("a", True), ("b", False)])
def test_a_row_says_whether_its_own_target_has_a_memory(name, has_factor):
    space = SmallSpace(make_target("a", share_half_life_days=1), make_target("b"))
    review(space)
    assert space.scheduler.memory.use_of(name).has_factor is has_factor


@pytest.mark.parametrize(
    ("version", "delay"),
    [pytest.param(4, 0, id="beside older factories"), pytest.param(5, 60, id="in reserve")],
)
def test_a_row_reports_no_use(version, delay):
    space = make_space(overflow_after_seconds=delay)
    space.add_factory("other", rule_version=version)
    review(space)
    assert space.scheduler.memory.use_of("a") is None


def test_the_use_of_other_hosts_is_worked_out_from_their_rows():
    space = make_space()
    use = PastUse(had=8, correction=0, at=NOW - DAY, half_life_seconds=DAY, has_factor=True)
    space.add_factory("other", make_row(target="a", use=use, **running(2)))
    review(space)
    assert space.scheduler.memory.balances["a"].had == 5


@pytest.mark.parametrize(
    ("half_life_days", "seconds"),
    [
        pytest.param(0.001, 1, id="at most once a second"),
        pytest.param(10_000 / DAY, 20, id="500 times in a half-life"),
        pytest.param(30, 60, id="at least once a minute"),
    ],
)
def test_rows_are_added_up_now_and_then_and_the_ledger_is_saved_a_tenth_as_often(half_life_days, seconds):
    space = make_space(half_life_days)
    memory = space.scheduler.memory
    space.add_machines("a", 4)
    assert review(space)
    review(space, NOW + 0.9 * seconds)
    assert memory.balances["a"].had == 0
    assert not review(space, NOW + seconds)
    assert memory.balances["a"].had > 0
    assert review(space, NOW + 10 * seconds)


def test_rows_are_added_up_at_once_when_another_factory_comes():
    space = make_space()
    review(space)
    use = PastUse(had=8, correction=0, at=NOW, half_life_seconds=DAY, has_factor=True)
    space.add_factory("other", make_row(target="a", use=use))
    review(space)
    assert space.scheduler.memory.balances["a"].had == 8


def test_nothing_is_saved_without_a_memory():
    space = make_space(0)
    assert review(space) == []
    assert space.scheduler.memory.save_at == math.inf


def test_a_new_share_is_promised_only_from_then_on():
    space = make_space()
    space.add_machines("a", 8)
    review(space)
    first, second = space.settings.targets
    edited = replace(space.settings, targets=(replace(first, target_share=3), second))
    space.scheduler.set_settings(edited, NOW + DAY)
    (ledger,) = review(space, NOW + DAY)
    assert ledger.balances["a"].promised == 2


@pytest.mark.parametrize(("over", "had"), [(False, 2), (True, 0)])
def test_for_the_time_without_a_factory_only_machines_that_still_run_count(over, had):
    space = make_space()
    (saved,) = review(space, NOW - DAY)
    space = make_space()
    space.scheduler.memory.ledger = saved
    space.add_machines("a", 4, age=DAY, over=over)
    (ledger,) = review(space)
    assert ledger.balances["a"].had == had
