"""The sums of a rollout, and when a full host gives up outdated workers."""

import math

import pytest
from msgspec.structs import replace

from tests.unit.agent.long_running.builders import NEW, OLD, cases
from tests.unit.agent.long_running.site import FIRST, FIXED, LAST, Site, outdated
from tests.unit.agent.small_space import NOW, make_outcome
from vacnet.agent.long_running.census import Size
from vacnet.agent.long_running.plan import Plan
from vacnet.agent.long_running.replacing import Replacing
from vacnet.gossip.rows import Rollout


def full_site(elsewhere=(), size=1, *, processors=4, **options):
    """Return a host with four outdated workers, all of which are needed, as are those of one other host."""
    minimum = 4 + (elsewhere[1] if elsewhere else 0)
    definition = replace(FIXED, min_machines_running=minimum, min_processors=size, max_processors=size)
    site = Site(replace(definition, **options), processors=processors)
    site.add(4, OLD)
    if elsewhere:
        factory, count, fields = elsewhere
        site.hear(factory, count, **{"rollout": outdated(count), **fields})
    site.review()
    return site


def vacated(site, seconds):
    site.wait(seconds)
    return len(site.review().vacate(site.space.plan()))


def test_a_review_adds_up_the_rows_of_all_hosts_and_says_whether_that_is_news():
    site = full_site((LAST, 2, {}))
    assert site.space.replacement.outdated == 6
    assert not Replacing(site.target, site.capacity, NOW).review()
    site.hear(LAST, 2, rollout=outdated(2, failed=1))
    assert Replacing(site.target, site.capacity, NOW).review()
    assert site.rollout.is_stopped


@pytest.mark.parametrize(("seconds", "is_stopped"), [(1, True), (1000, False)])
def test_a_crash_does_not_count_if_the_queue_has_ceased_to_answer(seconds, is_stopped):
    site = Site(NEW)
    site.add(1, OLD)
    site.answer()
    site.review()
    (successor,) = site.add(age=0)
    site.rollout.note_end(successor, make_outcome(700), NOW + 1, ran_jobs=False)
    site.wait(seconds)
    site.review()
    assert site.rollout.is_stopped is is_stopped


@pytest.mark.parametrize(
    ("site", "expected"),
    **cases(
        full=(full_site, True),
        with_room=(lambda: full_site(processors=5), False),
        at_its_own_cap=(lambda: full_site(processors=8, max_machines_per_factory=4), True),
        above_its_own_cap=(lambda: full_site(processors=8, max_machines_per_factory=3), False),
        two_would_go_below_the_floor=(lambda: full_site(size=2), False),
        two_would_not=(lambda: full_site((LAST, 4, {}), size=2), True),
    ),
)
def test_a_host_can_vacate_if_it_lacks_only_room_and_the_floor_allows_it(site, expected):
    assert site().rollout.vacancies.can_vacate is expected


@pytest.mark.parametrize(
    ("elsewhere", "seconds", "count"),
    **cases(
        before_the_others_were_heard=((), 4, 0),
        alone=((), 5, 1),
        before_a_later_host=((LAST, 4, {}), 5, 1),
        behind_an_earlier_host=((FIRST, 4, {}), 9, 0),
        behind_one_that_does_nothing=((FIRST, 4, {}), 10, 1),
        behind_one_that_can_vacate=((FIRST, 4, {"rollout": outdated(4, can_vacate=True)}), 10, 0),
    ),
)
def test_full_hosts_vacate_in_their_order(elsewhere, seconds, count):
    assert vacated(full_site(elsewhere), seconds) == count


@pytest.mark.parametrize(("seconds", "count"), [(9, 0), (10, 1)])
def test_a_host_with_room_gets_ten_seconds_to_start_the_successor(seconds, count):
    site = full_site()
    site.wait(seconds)
    look = site.review()
    site.set_status("t", candidates=("other",))
    assert len(look.vacate(site.space.plan())) == count


def test_the_next_look_is_due_when_the_others_have_been_heard_and_then_after_the_wait():
    site = full_site()
    assert site.review().due == NOW + 5
    site.wait(5)
    assert site.review().due == NOW + 10


def test_the_wait_begins_again_when_the_host_ahead_has_given_up_a_worker():
    site = full_site((FIRST, 4, {}))
    site.wait(8)
    site.hear(FIRST, 4, rollout=outdated(3, at_start=4))
    site.review()
    assert site.rollout.vacancies.waits_since == NOW + 8


def test_nobody_hurries_when_workers_drop_out_of_the_floor():
    site = full_site((LAST, 4, {}))
    site.hear(LAST, 4, rollout=outdated(4, at_start=0))
    site.review()
    assert vacated(site, 9) == 0


@pytest.mark.parametrize(("awaited", "count"), [(0, 1), (1, 0)])
def test_no_worker_of_a_minimum_vacates_while_other_targets_give_way(awaited, count):
    site = full_site()
    site.wait(10)
    look = site.review()
    site.set_status("t", processors_awaited=awaited)
    assert len(look.vacate(site.space.plan())) == count


@pytest.mark.parametrize(
    ("size", "allowed", "count"),
    **cases(
        the_floor=(1, Size(2, 9), 2),
        the_batch=(1, Size(9, 3), 3),
        two_may_exceed_the_batch=(2, Size(2, 1), 2),
        but_not_the_floor=(2, Size(3, 9), 2),
    ),
)
def test_as_many_vacate_as_the_plan_allows(size, allowed, count):
    site = full_site((LAST, 4, {}), size)
    site.wait(10)
    assert len(site.review().vacate(Plan(vacate=allowed))) == count


@pytest.mark.parametrize(
    ("other", "is_stalled"),
    **cases(
        nothing_happens=({}, True),
        another_host_can_vacate=({"rollout": Rollout(can_vacate=True, at_start=1)}, False),
        a_successor_waits_for_its_image=({"rollout": Rollout(on_trial=1)}, False),
        an_outdated_worker_is_leaving=({"rollout": Rollout(outdated=1)}, False),
        other_targets_give_way=({"processors_awaited": 2}, False),
    ),
)
def test_a_rollout_is_stalled_if_this_host_cannot_make_room_and_none_is_coming(other, is_stalled):
    site = full_site(size=4)
    site.hear(LAST, **other)
    site.review()
    assert (site.rollout.vacancies.stalled_since < math.inf) is is_stalled


@pytest.mark.parametrize("processors", [4, 5], ids=["can vacate", "has room"])
def test_a_host_that_can_go_on_is_not_stalled(processors):
    assert full_site(processors=processors).rollout.vacancies.stalled_since == math.inf


OLD_SPARE = replace(OLD, idle_seconds=0, spare_machines=1)
SPARE = {"waits": True, "age": 0}


@pytest.mark.parametrize(
    ("definition", "fields", "is_chosen"),
    **cases(
        a_worker_that_is_being_created=(OLD, {"started_at": None}, True),
        a_new_worker=(None, {}, False),
        an_idle_spare=(OLD_SPARE, SPARE, True),
        a_spare_that_is_being_created=(OLD_SPARE, {**SPARE, "started_at": None}, False),
        a_spare_that_is_being_stopped=(OLD_SPARE, {**SPARE, "leave_by": NOW}, False),
    ),
)
def test_only_outdated_machines_that_can_be_asked_vacate(definition, fields, is_chosen):
    site = Site(replace(FIXED, min_machines_running=5), processors=1)
    (machine,) = site.add(1, definition, **fields)
    site.rollout.vacancies.waits_since = NOW - 10
    chosen = Replacing(site.target, site.capacity, NOW).vacate(Plan(vacate=Size(1, 1)))
    assert chosen == [machine] * is_chosen
