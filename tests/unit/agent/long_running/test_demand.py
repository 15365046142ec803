"""From the answers of a queue and the workers of the space to a target's demand."""

import pytest
from msgspec.structs import replace

from tests.unit.agent.long_running.builders import NEW, OLD, cases, worker
from tests.unit.agent.long_running.site import FIXED, LAST, Site
from tests.unit.agent.small_space import BACK_OFF, NOW, make_outcome, make_row, make_status, running
from vacnet.agent.demand_source import Situation, TakeOver
from vacnet.agent.long_running.demand import ADOPTED, count_as_worker, counts_all_running
from vacnet.decide.backoff import WindowState
from vacnet.decide.demand import DemandKind
from vacnet.decide.host_failures import LocalBackOff
from vacnet.decide.rollout import Replacement
from vacnet.decide.target_status import QueueAnswer
from vacnet.gossip.rows import NOT_COUNTED, RUNNING_MAX
from vacnet.outcomes import Blame, Ending, Policy, judge

SILENT = {"factory_row": {"silent_seconds": 1000}}


def site_of(workers=0, definition=NEW, **options):
    site = Site(replace(definition, **options))
    site.add(workers)
    return site


def leavers(site, **situation):
    plan = site.space.source.plan(site.space.status, site.space.replacement, Situation(**situation))
    return sum(min(cut.size.workers, cut.size.slots) for cut in plan.leave)


@pytest.mark.parametrize(
    ("workers", "options", "waiting", "wanted", "state"),
    **cases(
        nothing_to_do=(0, {}, 0, 0, WindowState.EMPTY),
        jobs_wait=(0, {}, 3, 3, WindowState.OPEN),
        they_wait_beside_busy_workers=(2, {}, 3, 3, WindowState.OPEN),
        workers_are_busy=(2, {}, 0, 0, WindowState.OPEN),
        a_minimum=(0, {"min_machines_running": 2}, 0, 2, WindowState.OPEN),
        a_cap=(2, {"max_machines_running": 3}, 3, 1, WindowState.OPEN),
    ),
)
def test_workers_are_wanted_for_waiting_jobs_and_the_minimum(workers, options, waiting, wanted, state):
    site = site_of(workers, **options)
    site.answer(waiting, running=workers)
    assert site.target.demand.wanted == wanted
    assert site.target.status.state is state


@pytest.mark.parametrize(
    ("definition", "seconds", "kind", "wanted"),
    **cases(
        no_queue=(replace(FIXED, min_machines_running=2), 0, DemandKind.FIXED, 2),
        the_first_answer_is_awaited=(NEW, 0, DemandKind.UNKNOWN, 0),
        a_minimum_does_not_await_it=(replace(NEW, min_machines_running=2), 0, DemandKind.UNANSWERED, 2),
        it_does_not_come=(NEW, 1000, DemandKind.UNANSWERED, 1),
    ),
)
def test_without_an_answer_the_minimum_or_one_worker_runs(definition, seconds, kind, wanted):
    site = Site(definition)
    site.wait(seconds)
    assert site.target.demand.kind is kind
    assert site.target.demand.wanted == wanted


def test_a_back_off_stands_although_jobs_wait():
    site = Site()
    site.local.adopt(replace(BACK_OFF, number=2))
    site.answer(waiting=3)
    assert site.target.status.state is WindowState.BACK_OFF


@pytest.mark.parametrize(("silence", "is_paused"), [(1, True), (1000, False)])
def test_a_pause_ends_when_the_queue_answers_again_after_an_outage(silence, is_paused):
    site = Site()
    site.answer()
    site.local.back_off = LocalBackOff(count=1, until=NOW + 5000)
    site.wait(silence)
    site.answer()
    assert (site.local.back_off.until > site.now) is is_paused


@pytest.mark.parametrize(
    ("seconds", "waiting", "has_started"),
    **cases(the_same_answer=(0.4, 3, True), a_later_one=(10, 3, False), another_count=(0.4, 2, True)),
)
def test_a_factory_has_started_workers_for_an_answer_until_a_later_one_comes(seconds, waiting, has_started):
    site = Site()
    site.hear(LAST)
    site.answer(waiting=3)
    site.hear(LAST, starts=1)
    assert not site.space.source.has_started(LAST)
    site.hear(LAST, 1)
    site.wait(seconds)
    site.answer(waiting)
    assert site.space.source.has_started(LAST) is has_started
    assert site.target.demand.waiting == waiting


@pytest.mark.parametrize(("first_row", "wanted"), [({}, 0), (SILENT, 1)], ids=["started", "came back"])
def test_only_new_workers_count_as_yet_to_take_a_job(first_row, wanted):
    site = Site()
    site.hear(LAST, int(bool(first_row)), **first_row)
    site.answer(waiting=1)
    site.hear(LAST, 1)
    site.wait(1)
    site.answer(waiting=1)
    assert site.target.demand.wanted == wanted


@pytest.mark.parametrize(
    ("options", "replacement", "kept"),
    **cases(
        for_jobs=({}, Replacement(), 3),
        as_spares=({"spare_machines": 3}, Replacement(), 0),
        as_successors=({}, Replacement(outdated=1), 0),
    ),
)
def test_workers_that_another_host_starts_count_as_in_use_unless_they_have_another_reason(
    options, replacement, kept
):
    site = site_of(**options)
    site.answer()
    site.space.replacement = replacement
    site.hear(LAST, 3)
    assert site.space.source.keep.slots == kept
    assert site.space.source.needs_every_answer is bool(kept)


@pytest.mark.parametrize(("slots_kept", "wanted"), [(1, 1), (0, 0)], ids=["gave way", "was surplus"])
def test_a_target_whose_worker_was_missed_gets_it_back_while_the_queue_is_empty(slots_kept, wanted):
    site = Site()
    (idle,) = site.add()
    site.answer(running=0)
    site.space.source.keep.slots = slots_kept
    site.end(idle)
    for waiting in (1, 0):
        site.wait(1)
        site.answer(waiting, running=0)
    assert site.target.demand.wanted == wanted


@pytest.mark.parametrize(
    ("workers", "waiting", "spare", "spare_wanted"),
    **cases(missing=(1, 0, 1, 1), there=(2, 0, 2, 0), jobs_go_first=(0, 1, 0, 0)),
)
def test_spare_workers_are_wanted_once_all_jobs_have_workers(workers, waiting, spare, spare_wanted):
    site = site_of(workers, spare_machines=2)
    site.answer(waiting, running=0)
    assert site.target.demand.spare == spare
    assert site.target.demand.spare_wanted == spare_wanted


@pytest.mark.parametrize(
    ("options", "situation", "expected"),
    **cases(
        above_the_need=({}, {}, 2),
        spares_stay=({"spare_machines": 2}, {}, 1),
        but_not_in_reserve=({"spare_machines": 2}, {"is_in_reserve": True}, 2),
        slots_move_from_the_reserve=({"spare_machines": 3}, {"slots_to_move": 1}, 1),
        a_minimum_stays=({"min_machines_running": 3}, {"slots_to_move": 1}, 0),
        it_leaves_first_at_its_cap=(
            {"min_machines_running": 3, "max_machines_running": 3},
            {"slots_to_move": 1},
            2,
        ),
    ),
)
def test_workers_leave_down_to_what_is_kept(options, situation, expected):
    site = site_of(3, **options)
    site.keep(1)
    assert leavers(site, **situation) == expected


@pytest.mark.parametrize(("age", "expected"), [(0, 0), (100, 1)], ids=["starts up", "has started up"])
def test_a_worker_of_a_minimum_leaves_only_when_the_one_that_takes_over_has_started_up(age, expected):
    site = site_of(1, FIXED, min_machines_running=1)
    site.add(age=age)
    assert leavers(site) == expected


@pytest.mark.parametrize(
    ("takes_over", "for_minimum"), [(TakeOver.FROM_DOUBTED, 1), (TakeOver.FROM_CROWDED, 0)]
)
def test_a_host_that_takes_over_wants_one_more_and_urgently_only_for_a_doubted_host(takes_over, for_minimum):
    site = site_of(2, FIXED, min_machines_running=2)
    site.space.source.takes_over = takes_over
    site.wait(0)
    assert site.target.demand.wanted == 1
    assert site.target.demand.for_minimum == for_minimum


def test_the_successor_of_a_minimums_worker_is_needed_for_the_minimum():
    site = site_of(0, FIXED, min_machines_running=2)
    site.add(2, OLD)
    site.review()
    assert site.target.demand.for_minimum == 1


def test_the_minimum_of_a_silent_host_is_started_again_after_a_minute_even_at_a_cap():
    site = site_of(0, FIXED, min_machines_running=1, max_machines_running=1)
    site.hear(LAST, 1, factory_row={"silent_seconds": 100})
    assert site.target.demand.wanted == 0
    assert site.target.demand.for_minimum == 0
    assert site.space.source.next_change(NOW) == NOW + 60
    site.wait(60)
    assert site.target.demand.wanted == 1


@pytest.mark.parametrize(
    ("age", "running_jobs", "is_doubted"),
    **cases(a_young_worker=(0, None, True), an_old_one=(500, None, False), one_known_to_idle=(500, 0, True)),
)
def test_a_host_is_doubted_if_its_worker_takes_no_job_for_fizzle_seconds(age, running_jobs, is_doubted):
    site = Site()
    site.answer(waiting=1, running=running_jobs)
    site.add(age=age)
    for seconds in (10, 10, 10):
        assert not site.target.demand.stands_still
        site.wait(seconds)
        site.answer(waiting=1, running=running_jobs)
    assert site.target.demand.stands_still
    assert (site.local.self_check.doubted_until > site.now) is is_doubted


def test_a_start_takes_fizzle_seconds_until_one_has_been_timed():
    site = Site()
    site.answer(waiting=1, running=0)
    site.add(age=0)
    assert site.space.source.may_be_starting
    assert site.space.source.start_seconds == 30
    site.wait(8)
    site.answer(waiting=0, running=1)
    assert site.space.source.start_seconds == 4


@pytest.mark.parametrize(
    ("definition", "running_jobs", "slots"),
    **cases(a_bare_count=(NEW, None, 2), running_jobs_are_counted=(NEW, 0, 0), no_queue=(FIXED, None, 0)),
)
def test_young_workers_are_only_guessed_to_be_busy_if_running_jobs_are_not_counted(
    definition, running_jobs, slots
):
    site = Site(definition)
    site.answer(running=running_jobs)
    row = make_row(machines_starting=2, **running(3))
    assert site.space.source.slots_starting(site.space.status, [row]) == slots


@pytest.mark.parametrize(("count", "expected"), [(NOT_COUNTED, False), (0, True), (RUNNING_MAX, False)])
def test_a_count_of_running_jobs_is_complete_below_the_limit_of_the_row(count, expected):
    assert counts_all_running(make_status(NEW, answer=QueueAnswer(running=count))) is expected


@pytest.mark.parametrize(
    ("options", "leaving", "held", "idle"),
    **cases(
        none_leaves=({}, 0, 1, 2),
        the_job_is_that_of_the_leaver=({}, 1, 1, 3),
        a_large_leaver_has_at_least_one=({"jobs_per_processor": 4}, 1, 2, 2),
    ),
)
def test_a_worker_that_is_leaving_counts_as_holding_one_job(options, leaving, held, idle):
    site = site_of(3, **options)
    for machine in site.add(leaving):
        site.local.ask_to_leave(machine, NOW)
    site.answer(running=held)
    assert site.target.demand.idle == idle


@pytest.mark.parametrize(
    ("fields", "taken", "ran_jobs"),
    **cases(after_jobs=({}, 1, True), without_jobs=({}, 0, False), when_asked=({"leave_by": NOW}, 1, False)),
)
def test_a_crash_after_jobs_is_put_down_to_the_target_and_not_the_host(fields, taken, ran_jobs):
    site = Site()
    (crashed,) = site.add(age=10, **fields)
    site.answer(waiting=1)
    site.wait(1)
    site.answer(waiting=1 - taken)
    outcome = judge(Ending(lived_seconds=11.0, exit_code=12), Policy(fizzle_seconds=30, stays=True))
    end = site.space.source.judge_end(crashed, outcome, list, site.now)
    assert end.ran_jobs is ran_jobs
    assert (end.outcome.blame is Blame.TARGET) is ran_jobs


RUNS = replace(NEW, command=("work",))
RAN = replace(RUNS, idle_seconds=0, revision=b"old")


@pytest.mark.parametrize(
    ("definition", "fields", "revision"),
    **cases(
        the_same_command=(RAN, {}, ADOPTED),
        another_command=(replace(RAN, command=("work", "--once")), {}, b"old"),
        a_spare=(RAN, {"waits": True}, b"old"),
        a_worker=(RUNS, {}, b"new"),
    ),
)
def test_a_machine_from_before_idle_seconds_becomes_an_outdated_worker_if_it_would_never_end(
    definition, fields, revision
):
    (machine,) = Site(RUNS).add(1, definition, **fields)
    assert machine.definition.revision == revision


@pytest.mark.parametrize(("leave_by", "slots"), [(None, 6), (NOW, 0)])
def test_a_worker_has_the_slots_that_it_was_started_with_until_it_is_asked_to_leave(leave_by, slots):
    machine = worker(replace(NEW, jobs_per_processor=3), processors=2, leave_by=leave_by)
    count_as_worker(machine)
    assert machine.jobs == slots


def test_an_exit_without_an_error_is_no_crash():
    site = Site()
    (exited,) = site.add(age=10)
    site.answer(waiting=0, running=1)
    assert not site.space.source.judge_end(exited, make_outcome(200), list, NOW).ran_jobs


def test_a_host_that_comes_back_has_no_workers_that_have_yet_to_take_a_job():
    site = Site()
    site.hear(LAST, 1, **SILENT)
    site.answer(waiting=1)
    site.hear(LAST, 2)
    for _ in range(2):
        site.wait(1)
        site.answer(waiting=1)
    assert site.target.demand.wanted == 1


def test_busy_workers_are_not_spare():
    site = site_of(3)
    site.keep(2)
    assert site.target.demand.spare == 1


@pytest.mark.parametrize(
    ("each", "leaving", "is_sure"),
    **cases(a_small_one_leaves=(1, 1, True), large_ones_stay=(4, 0, True), a_large_one_leaves=(4, 1, False)),
)
def test_the_count_of_running_jobs_is_exact_unless_a_leaver_may_hold_several(each, leaving, is_sure):
    site = site_of(2, jobs_per_processor=each)
    for machine in site.add(leaving):
        site.local.ask_to_leave(machine, NOW)
    site.answer(running=leaving, has_moved=True)
    assert site.target.demand.surely_idle == (2 if is_sure else 0)


def test_a_worker_that_is_still_being_created_has_not_failed_to_take_a_job():
    site = Site()
    site.answer(waiting=1)
    site.add(age=0, started_at=None)
    for _ in range(4):
        site.wait(10)
        site.answer(waiting=1)
    assert not site.target.demand.stands_still


def test_the_queue_is_asked_sooner_while_workers_are_being_added():
    site = site_of(work_seconds=20)
    site.answer(waiting=100)
    assert site.local.queue.due == NOW + 4


def test_a_host_without_workers_is_not_doubted_for_those_of_another():
    site = Site()
    site.hear(LAST, 1)
    for _ in range(4):
        site.answer(waiting=1, running=0)
        site.wait(10)
    assert site.target.demand.stands_still
    assert site.local.self_check.doubted_until < NOW


def test_no_slots_move_from_the_reserve_while_the_queue_does_not_answer():
    assert leavers(site_of(2), slots_to_move=1) == 0
