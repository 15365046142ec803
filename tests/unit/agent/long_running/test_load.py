"""How many slots long-running workers need. `tests/simulation/test_long_running.py` has whole sites."""

import pytest
from msgspec.structs import replace

from vacnet.agent.long_running.load import Keep, Need, Reading
from vacnet.config.model import Target
from vacnet.decide.target_status import QueueAnswer
from vacnet.gossip.rows import NOT_COUNTED

TARGET = Target(name="t", idle_seconds=120, fizzle_seconds=30)
FIVE_SLOTS_EACH = replace(TARGET, jobs_per_processor=5)


class Workers:
    """The workers of a target, which follow the answers of its queue."""

    def __init__(self, slots=0, target=TARGET):
        self.slots, self.target = slots, target
        self.need, self.keep = Need(), Keep()
        self.keep.note_use(slots, at=0)

    def reading(self, at, waiting=0, running=NOT_COUNTED, *, has_moved=False, is_creating=False):
        answer = QueueAnswer(at, at, waiting, running, has_moved)
        is_exact = running != NOT_COUNTED
        return Reading(answer, self.slots, held=max(0, running), is_exact=is_exact, is_creating=is_creating)

    def change(self, at, more):
        self.slots += more
        self.need.slots_changed(more, at)

    def needed(self, at, **answer):
        """Return the slots that are needed after an answer."""
        self.need.read(self.target, self.reading(at, **answer))
        return self.need.slots

    def grow(self, *times, **answer):
        """Give the same answer at each time, and start what is missing. Return the new slots by time."""
        steps = {}
        for at in times:
            if (needed := self.needed(at, **answer)) > self.slots:
                self.change(at, needed - self.slots)
                steps[at] = needed
        return steps

    def shrink(self, *times, needed=0, **answer):
        """Give the same answer at each time, and let the surplus leave. Return the slots left by time."""
        steps = {}
        for at in times:
            self.keep.read(self.target, self.reading(at, **answer), needed)
            if self.keep.slots < self.slots:
                steps[at] = self.slots = self.keep.slots
        return steps


# --- when workers start -------------------------------------------------------------------------------------


@pytest.mark.parametrize(("running", "needed"), [(NOT_COUNTED, 0), (0, 0), (1, 1), (5, 1)])
def test_an_empty_queue_needs_one_worker_only_while_a_job_is_held(running, needed):
    assert Workers().needed(0, running=running) == needed


def test_a_target_needs_its_busy_slots_and_one_for_each_waiting_job():
    assert Workers(6).needed(0, waiting=3, running=5) == 8


@pytest.mark.parametrize("running", [NOT_COUNTED, 0])
def test_no_second_worker_starts_for_a_job_whose_worker_is_booting(running):
    assert Workers().grow(*range(30), waiting=3, running=running) == {0: 3}


def test_without_a_running_count_an_idle_worker_gets_a_moment_to_take_the_job():
    assert Workers(2).grow(10, 10.5, 11, waiting=1) == {11: 3}


def test_without_a_running_count_new_workers_are_busy_once_the_count_falls():
    workers = Workers()
    workers.grow(0, waiting=3)
    assert workers.needed(5, waiting=1) == 3


def test_a_job_that_is_seen_to_run_was_taken_although_the_queue_is_no_shorter():
    workers = Workers(4)
    for at, running in enumerate([0, 1, 1]):
        workers.needed(at, waiting=3, running=running)
    assert workers.need.taken_at == 1


def test_a_worker_that_ends_while_it_boots_is_replaced():
    workers = Workers(5)
    workers.grow(0, 1, waiting=2)
    workers.change(2, -1)
    assert workers.needed(3, waiting=2) == 7


def test_four_workers_start_at_once_and_their_number_doubles_every_five_seconds():
    assert Workers().grow(*range(25), waiting=50, has_moved=True) == {0: 4, 5: 8, 10: 16, 15: 32, 20: 50}


@pytest.mark.parametrize(("waiting", "slots"), [(300, 8), (299, 16), (277, 16), (276, 8)])
def test_workers_quadruple_if_the_count_falls_but_would_last_a_minute(waiting, slots):
    workers = Workers()
    workers.grow(0, waiting=300)
    assert workers.needed(5, waiting=waiting) == slots


def test_the_first_step_is_four_workers_however_many_slots_each_has():
    assert Workers(target=FIVE_SLOTS_EACH).needed(0, waiting=99) == 20


def test_the_first_step_doubles_a_larger_target():
    assert Workers(10).needed(0, waiting=99, running=10) == 20


def test_steps_come_further_apart_while_no_job_is_taken():
    assert list(Workers().grow(*range(100, 145), waiting=999)) == [100, 105, 110, 120, 140]


def test_steps_do_not_slow_down_while_the_workers_of_the_last_one_have_no_room():
    workers = Workers()
    assert [workers.needed(at, waiting=999) for at in range(0, 25, 5)] == [4, 8, 16, 32, 64]


def test_steps_are_not_saved_up_while_few_jobs_wait():
    workers = Workers()
    workers.grow(0, 5, 10, waiting=4, has_moved=True)
    assert workers.needed(15, waiting=99) == 8


def test_the_next_burst_begins_with_the_first_step_again():
    workers = Workers()
    workers.grow(0, 5, 10, waiting=99)
    workers.needed(15, waiting=0)
    workers.change(20, -16)
    assert workers.needed(25, waiting=99) == 4


@pytest.mark.parametrize(("waiting", "needed"), [(199, 4), (200, 8)])
def test_no_step_is_taken_if_the_queue_will_be_empty_within_ten_seconds(waiting, needed):
    workers = Workers()
    workers.grow(100, waiting=300)
    assert workers.needed(105, waiting=waiting) == needed


@pytest.mark.parametrize(("waiting", "is_settled"), [(0, True), (4, True), (5, False)])
def test_the_need_is_settled_unless_a_further_step_is_to_come(waiting, is_settled):
    workers = Workers()
    workers.needed(0, waiting=waiting)
    assert workers.need.is_settled == is_settled


def test_workers_beyond_the_first_step_are_needed_while_jobs_wait_for_them():
    workers = Workers()
    workers.grow(0, waiting=60)
    workers.change(1, 2)  # a late host has started the same ones as another
    assert workers.needed(2, waiting=60) == 6


@pytest.mark.parametrize("waiting", [2, 3])
def test_a_worker_whose_first_job_was_hidden_by_a_burst_does_not_hold_back_the_last_job(waiting):
    workers = Workers()
    workers.grow(0, waiting=1)
    workers.grow(1, 2, waiting=waiting)  # so many jobs came, and the worker took the first one
    assert workers.grow(4, 5, waiting=1) == {5: waiting + 1}


def test_a_worker_that_may_still_boot_counts_as_free_while_more_jobs_arrive():
    workers = Workers()
    workers.grow(0, waiting=1)
    workers.grow(1, waiting=2)
    workers.grow(4, waiting=1)
    assert workers.needed(5, waiting=2) == 3


def test_a_worker_that_starts_after_a_burst_was_taken_gets_time_to_boot():
    workers = Workers()
    workers.grow(0, waiting=1)
    workers.grow(1, waiting=3)
    assert workers.grow(4, 5, 6, 7, waiting=1) == {5: 4}


@pytest.mark.parametrize("moved_at", [None, 1, 2])
def test_a_booting_worker_counts_as_free_until_a_job_was_taken_after_the_burst_and_all_is_still(moved_at):
    workers = Workers()
    workers.grow(0, waiting=1)
    workers.needed(1, waiting=3, has_moved=moved_at == 1)
    assert workers.needed(2, waiting=3, has_moved=moved_at == 2) == 3


def test_the_jobs_of_booting_workers_whose_host_falls_silent_get_other_workers():
    workers = Workers()
    workers.grow(0, waiting=3)
    workers.slots = 0  # no row says that they have ended
    assert workers.needed(5, waiting=3) == 3


def test_a_first_answer_without_running_jobs_is_no_sign_that_a_job_was_taken():
    workers = Workers()
    workers.needed(0, waiting=3, running=0)
    assert workers.need.taken_at < 0


def test_jobs_that_busy_workers_have_taken_need_no_more_slots():
    workers = Workers(10)
    workers.needed(0, waiting=5)
    assert workers.needed(1, waiting=2) == 12


def test_the_replacement_of_a_busy_worker_counts_as_free():
    workers = Workers(5)
    workers.needed(0, waiting=1)
    workers.change(1, -1)
    workers.change(1, 1)
    assert workers.needed(2, waiting=1) == 5


def test_a_worker_that_boots_more_slowly_than_the_others_gets_no_second_one():
    workers = Workers()
    workers.grow(0, 1, waiting=3)
    assert workers.grow(5, 6, 7, waiting=1) == {}


def test_a_job_that_arrives_while_a_worker_boots_starts_only_one_more():
    workers = Workers()
    workers.grow(0, waiting=1)
    assert workers.grow(1, 2, 3, waiting=2) == {1: 2}


# --- jobs that no worker takes ------------------------------------------------------------------------------


@pytest.mark.parametrize("running", [NOT_COUNTED, 0])
def test_a_job_that_none_takes_gets_three_workers_fizzle_seconds_apart(running):
    assert Workers().grow(*range(0, 200, 10), waiting=1, running=running) == {0: 1, 30: 2, 60: 3}


def workers_with_two_jobs_set_aside():
    """They are set aside after 90 s, and all workers but one leave."""
    workers = Workers()
    workers.grow(0, 30, 60, 90, waiting=2)
    workers.change(90, 1 - workers.slots)
    return workers


def test_jobs_that_are_set_aside_keep_one_worker():
    assert workers_with_two_jobs_set_aside().needed(100, waiting=2) == 1


def test_jobs_that_are_set_aside_get_two_more_tries_after_ten_minutes():
    assert workers_with_two_jobs_set_aside().grow(*range(680, 800), waiting=2) == {691: 3, 721: 5}


def test_an_idle_worker_does_not_put_off_the_next_try():
    workers = workers_with_two_jobs_set_aside()
    assert workers.grow(*range(100, 700, 10), waiting=2, running=0) == {690: 2}


def test_waking_a_target_tries_such_jobs_at_once():
    workers = workers_with_two_jobs_set_aside()
    workers.need.try_again()
    assert workers.grow(100, 101, waiting=2) == {101: 3}


def test_a_new_job_gets_a_worker_while_others_stay_set_aside():
    workers = workers_with_two_jobs_set_aside()
    assert workers.grow(100, 101, waiting=3) == {101: 2}
    assert workers.grow(105, 106, waiting=2) == {}


def test_a_new_job_that_none_takes_either_is_set_aside_after_one_try():
    workers = workers_with_two_jobs_set_aside()
    workers.grow(100, 101, 131, waiting=3)
    assert workers.need.set_aside == 3


def test_jobs_are_no_longer_set_aside_once_one_of_them_is_taken():
    assert workers_with_two_jobs_set_aside().grow(100, 101, waiting=1) == {101: 2}


@pytest.mark.parametrize(("running", "set_aside"), [(0, 999), (1, 0), (NOT_COUNTED, 0)])
def test_more_jobs_than_slots_are_set_aside_only_if_it_is_certain_that_none_runs(running, set_aside):
    workers = Workers(1)
    workers.grow(0, 30, 60, 90, 120, waiting=999, running=running)
    assert workers.need.set_aside == set_aside


@pytest.mark.parametrize(
    ("slots", "running", "failed"), [(1, 0, 3), (0, 0, 0), (1, 1, 0), (1, NOT_COUNTED, 0)]
)
def test_on_a_full_site_tries_fail_only_if_a_worker_is_known_to_be_idle(slots, running, failed):
    workers = Workers(slots)
    for at in range(0, 200, 10):
        workers.needed(at, waiting=5, running=running)
    assert workers.need.failed_tries == failed


def test_a_worker_that_starts_late_gets_all_of_fizzle_seconds():
    workers = Workers()
    workers.needed(0, waiting=1)
    workers.change(20, 1)
    assert workers.grow(49, 50, waiting=1) == {50: 2}


def test_a_worker_that_ends_gives_the_other_new_workers_no_more_time():
    workers = Workers()
    workers.grow(0, waiting=2)
    workers.change(20, -1)
    assert workers.needed(30, waiting=2) == 3


def test_a_worker_that_took_no_job_counts_as_busy_while_the_next_one_boots():
    workers = Workers()
    workers.grow(0, 30, waiting=1, running=0)
    assert workers.needed(35, waiting=1, running=0) == 2


def test_an_idle_worker_gets_fizzle_seconds_for_a_new_job_beside_those_set_aside():
    workers = workers_with_two_jobs_set_aside()
    workers.grow(200, 229, waiting=3, running=0)
    assert workers.need.set_aside == 2


def test_no_try_has_failed_if_the_queue_is_empty_at_its_end():
    workers = Workers()
    workers.grow(0, waiting=1, running=0)
    workers.needed(30, waiting=0, running=0)
    assert workers.need.failed_tries == 0


def test_waking_a_target_is_no_failed_try():
    need = Need()
    need.try_again()
    assert need.failed_tries == 0


def test_workers_that_boot_for_over_ten_minutes_get_only_three_tries_too():
    workers = Workers(target=replace(TARGET, fizzle_seconds=700))
    assert workers.grow(0, 700, 1400, 2100, waiting=1) == {0: 1, 700: 2, 1400: 3}


def test_each_job_that_is_taken_gives_the_other_new_workers_more_time():
    workers = Workers()
    workers.grow(0, waiting=2)
    assert workers.grow(20, 49, 50, waiting=1) == {50: 3}


def test_a_job_that_is_taken_clears_the_failed_tries():
    workers = Workers()
    workers.grow(0, 30, 60, waiting=2)
    workers.needed(65, waiting=1)
    assert workers.need.failed_tries == 0


def test_workers_that_took_no_job_count_again_once_the_queue_was_empty():
    workers = Workers()
    workers.grow(0, 30, waiting=1, running=0)
    workers.needed(35, waiting=0, running=1)
    assert workers.needed(40, waiting=2, running=0) == 2


def test_a_worker_that_is_still_being_created_gets_ten_more_minutes():
    assert Workers().grow(0, 300, 599, 600, 628, 629, waiting=1, is_creating=True) == {0: 1, 629: 2}


# --- when workers exit --------------------------------------------------------------------------------------


def test_idle_workers_leave_in_growing_steps_from_an_eighth_of_idle_seconds_until_all_of_it():
    steps = {15: 30, 19: 26, 23: 18, 27: 9, 31: 4, 35: 2, 39: 1, 120: 0}
    assert Workers(32).shrink(*range(130)) == steps


def test_a_step_down_is_at_least_one_whole_worker():
    assert Workers(20, FIVE_SLOTS_EACH).shrink(15) == {15: 15}


@pytest.mark.parametrize("use", [{"running": 6}, {"needed": 6}])
def test_slots_that_are_busy_or_needed_stay(use):
    assert Workers(8).shrink(*range(0, 200, 5), **use) == {15: 7, 20: 6}


def test_steps_down_begin_small_again_after_the_load_was_steady():
    workers = Workers(8)
    workers.shrink(15, 20, 25, running=5)
    assert workers.shrink(40) == {40: 4}


def test_a_job_between_two_answers_keeps_the_last_worker():
    workers = Workers(1)
    workers.shrink(100, has_moved=True)
    assert workers.shrink(219, 220) == {220: 0}


def test_slots_that_were_needed_but_never_started_are_not_kept():
    workers = Workers(4)
    workers.shrink(5, needed=50)
    assert workers.keep.slots == 4


def test_steps_down_go_on_while_workers_have_yet_to_be_asked_to_leave():
    workers = Workers(32)
    for at in (15, 20):
        workers.keep.read(TARGET, workers.reading(at), needed=0)
    assert workers.keep.slots == 26


def test_a_target_that_never_had_a_job_keeps_no_worker():
    workers = Workers()
    workers.shrink(5)
    assert workers.keep.slots == 0


def test_steps_down_begin_at_the_workers_that_are_left():
    workers = Workers(32)
    workers.change(10, -24)
    assert workers.shrink(15) == {15: 7}


@pytest.mark.parametrize(("at", "needed", "seconds"), [(75, 8, 60), (76, 8, 15), (75, 7, 15)])
def test_idle_workers_stay_longer_if_jobs_wait_soon_after_one_has_left(at, needed, seconds):
    workers = Workers(8)
    workers.shrink(15)
    workers.shrink(at, needed=needed)
    assert workers.keep.seconds(TARGET) == seconds


def test_idle_workers_stay_for_eight_times_idle_seconds_at_most():
    workers = Workers(8)
    for at in range(1000, 6000, 1000):
        workers.shrink(at)
        workers.shrink(at + 1, needed=8)
    assert workers.keep.seconds(TARGET) == 8 * 120


def test_idle_workers_leave_sooner_again_after_a_step_that_made_no_job_wait():
    workers = Workers(8)
    workers.shrink(15)
    workers.shrink(20, needed=8)
    workers.shrink(80, 141, 142, running=6)
    assert workers.keep.seconds(TARGET) == 30
