"""Which factory polls a queue, how often, and how long an answer counts."""

import math

import pytest
from msgspec.structs import replace

from tests.unit.agent.small_space import (
    BACK_OFF,
    NEVER_TRIED,
    NOW,
    PROBING,
    QUEUE,
    answered,
    make_queue,
    make_report,
    make_status,
    make_target,
)
from vacnet.agent.queues.asking import QueueWatch
from vacnet.config.model import Proof
from vacnet.config.queue import Queue, QueueKind
from vacnet.decide.backoff import WindowState
from vacnet.decide.target_status import QueueAnswer
from vacnet.decide.tickets import lot
from vacnet.gossip.rows import NOT_COUNTED, Asking

FIRST, SECOND, THIRD = sorted(("a", "b", "c"), key=lambda name: lot(name, "t"))
SELDOM = make_queue(work_seconds=60)
FAILED = {"asking": Asking.FAILED}


def make_watch(at=NOW, *, is_held=False):
    watch = QueueWatch()
    watch.enable(at, is_enabled=True, is_held=is_held)
    return watch


def line(first=(), second=(), third=()):
    """Return the reports of three factories in the order of their hashes, with these fields changed."""
    changes = {FIRST: first, SECOND: second, THIRD: third}
    return [make_report(name, **{"asking": Asking.ABLE, **dict(fields)}) for name, fields in changes.items()]


def polls(watch, factory, reports, seconds, *, target=QUEUE, waiting=0):
    """Return when the factory polls in so many seconds from `NOW`. Each poll is answered at once."""
    times = []
    while (now := watch.due) <= NOW + seconds:
        if watch.should_ask(target, factory, reports, now):
            watch.record(waiting, now)
            times.append(now - NOW)
    return times


def after_a_poll(waiting, target=SELDOM):
    watch = make_watch()
    polls(watch, FIRST, line(), 0, target=target, waiting=waiting)
    return watch


# --- who polls --------------------------------------------------------------------------------------------


@pytest.mark.parametrize(
    ("factory", "reports", "times"),
    [
        pytest.param(FIRST, line(), [0, 5, 10, 15], id="the first"),
        pytest.param(SECOND, line(), [10, 15], id="the second, when no answer comes"),
        pytest.param(SECOND, line({"waiting_at": NOW + 5}), [15], id="the second, after the last answer"),
        pytest.param(THIRD, line(), [], id="never the third"),
        pytest.param(SECOND, line({"live": False}), [0, 5, 10, 15], id="the first is silent"),
        pytest.param(SECOND, line({"asking": Asking.NO_COMMAND}), [0, 5, 10, 15], id="the first is held"),
        pytest.param(SECOND, line(FAILED), [0, 5, 10, 15], id="the first has failed"),
        pytest.param(SECOND, line({"asks_last": True}), [0, 5, 10, 15], id="the first is unfit"),
        pytest.param(THIRD, line(FAILED, FAILED), [5, 10, 15], id="no hurry if the queue seems down"),
        pytest.param(SECOND, line((), {"asks_last": True}, FAILED), [], id="unfit, behind a fit one"),
        pytest.param(SECOND, line(*[{"asks_last": True}] * 3), [10, 15], id="unfit, like all"),
    ],
)
def test_the_first_in_line_polls_and_the_second_stands_by(factory, reports, times):
    assert polls(make_watch(), factory, reports, 15) == times


def test_a_factory_that_has_just_become_first_gets_its_time_before_the_second_polls():
    watch = make_watch()
    polls(watch, THIRD, line(), 20)
    assert polls(watch, THIRD, line({"live": False}), 35) == [35]


def test_a_factory_on_which_the_target_is_held_never_polls():
    watch = make_watch(is_held=True)
    watch.ask_soon(NOW)
    assert not watch.is_wanted_now
    assert polls(watch, FIRST, line(), 15) == []


def test_no_poll_begins_before_it_is_due():
    assert not after_a_poll(0).should_ask(SELDOM, FIRST, line(), NOW + 59)


@pytest.mark.parametrize(("later", "asks"), [(19, False), (20, True)])
def test_a_poll_that_hangs_is_repeated_after_twice_the_timeout(later, asks):
    watch = make_watch()
    watch.should_ask(QUEUE, FIRST, line(), NOW)
    assert watch.should_ask(QUEUE, FIRST, line(), NOW + later) is asks


@pytest.mark.parametrize(
    ("factory", "target", "seconds", "times"),
    [
        pytest.param(FIRST, QUEUE, 200, [5, 15, 35, 75, 135, 195], id="the first: up to a minute"),
        pytest.param(FIRST, make_queue(work_seconds=1), 10, [1, 3, 7], id="the first, a short period"),
        pytest.param(THIRD, make_queue(work_seconds=10), 250, [120, 240], id="others: 4 periods for all"),
        pytest.param(THIRD, make_queue(work_seconds=1), 130, [60, 120], id="others: a minute at least"),
    ],
)
def test_a_command_that_fails_is_run_ever_less_often(factory, target, seconds, times):
    watch = after_a_poll(None, target)
    assert polls(watch, factory, line(), seconds, target=target, waiting=None) == times


def test_a_command_that_has_failed_is_run_again_after_a_minute_if_another_host_gets_answers():
    target = make_queue(work_seconds=10)
    reports = line({"waiting_at": NOW + 5})
    assert polls(after_a_poll(None, target), THIRD, reports, 130, target=target, waiting=None) == [60]


@pytest.mark.parametrize(
    ("waiting", "times"),
    [pytest.param(1, [0, 2, 6, 14, 30, 62], id="jobs wait"), pytest.param(0, [0], id="none does")],
)
def test_after_a_wake_any_factory_polls_at_doubling_intervals_while_jobs_are_counted(waiting, times):
    watch = make_watch()
    watch.ask_soon(NOW)
    assert polls(watch, THIRD, line(), 300, target=SELDOM, waiting=waiting) == times


@pytest.mark.parametrize(
    ("waiting", "later", "due"),
    [
        pytest.param(0, 0.2, 1, id="a second after the last poll"),
        pytest.param(None, 0.2, 5, id="five after one that failed"),
        pytest.param(0, 30, 30, id="at once if that is over"),
    ],
)
def test_a_wake_brings_the_next_poll_forward(waiting, later, due):
    watch = after_a_poll(waiting)
    watch.ask_soon(NOW + later)
    assert watch.due == NOW + due


@pytest.mark.parametrize(("gap", "later", "due"), [(1, 0.2, 1), (1, 30, 30), (90, 30, 60)])
def test_news_of_a_job_brings_the_next_poll_forward_but_never_puts_it_off(gap, later, due):
    watch = after_a_poll(0)
    watch.hurry(gap, NOW + later)
    assert watch.due == NOW + due


def test_nothing_makes_a_factory_poll_that_does_not_use_the_command():
    watch = make_watch()
    watch.enable(NOW, is_enabled=False, is_held=False)
    watch.ask_soon(NOW)
    watch.hurry(1, NOW)
    watch.restart(NOW)
    assert watch.due == math.inf


@pytest.mark.parametrize(
    ("target", "asks"),
    [
        pytest.param(make_queue(work_seconds=11), True, id="answers are rare"),
        pytest.param(make_queue(work_seconds=10), False, id="the next comes soon"),
        pytest.param(replace(SELDOM, proof=Proof.JOB_STARTED), False, id="machines report their jobs"),
    ],
)
def test_a_machine_without_work_causes_a_poll_if(target, asks):
    watch = after_a_poll(1, target)
    watch.ask_why_no_work(target, NOW + 2)
    assert watch.is_wanted_now is asks


BUILT_IN = make_target(queue=Queue(kind=QueueKind.RQ, url="redis://broker"))


@pytest.mark.parametrize(
    ("target", "now", "due", "expected"),
    [
        pytest.param(BUILT_IN, 102, 107, 105, id="the next multiple of work_seconds"),
        pytest.param(BUILT_IN, 104.5, 109.5, 105.5, id="not within a second"),
        pytest.param(BUILT_IN, 102, 103, 103, id="never later"),
        pytest.param(QUEUE, 102, 107, 107, id="a command is not batched"),
    ],
)
def test_built_in_queues_fall_in_step(target, now, due, expected):
    watch = QueueWatch(due=due)
    watch.fall_in_step(target, now)
    assert watch.due == expected


# --- what the row says ------------------------------------------------------------------------------------


@pytest.mark.parametrize(
    ("watch", "asking"),
    [
        pytest.param(QueueWatch(), Asking.ABLE, id="works"),
        pytest.param(QueueWatch(failures=1), Asking.FAILED, id="fails"),
        pytest.param(QueueWatch(is_held=True), Asking.NO_COMMAND, id="held"),
        pytest.param(QueueWatch(is_declined=True), Asking.ABLE, id="declined, but works"),
        pytest.param(QueueWatch(is_declined=True, failures=1), Asking.NO_COMMAND, id="declined and fails"),
    ],
)
def test_a_row_says_whether_its_factory_can_poll(watch, asking):
    assert watch.asking is asking


@pytest.mark.parametrize(
    ("was_declined", "is_declined", "waiting", "is_repeated", "is_change"),
    [
        pytest.param(True, False, None, True, True, id="accepted after a failure"),
        pytest.param(True, False, 0, False, False, id="accepted after an answer"),
        pytest.param(True, True, None, False, False, id="still declined"),
        pytest.param(False, False, None, False, False, id="never declined"),
        pytest.param(False, True, None, False, True, id="declined after a failure"),
    ],
)
def test_a_failed_poll_is_repeated_once_the_host_accepts_the_target(
    was_declined, is_declined, waiting, is_repeated, is_change
):
    watch = after_a_poll(waiting)
    watch.is_declined = was_declined
    assert watch.set_declined(NOW + 1, is_declined=is_declined) is is_change
    assert (watch.due == NOW + 1) is is_repeated


@pytest.mark.parametrize(("was_held", "is_change"), [(False, False), (True, True)])
def test_polls_begin_again_only_after_a_change(was_held, is_change):
    watch = make_watch(is_held=was_held)
    assert watch.enable(NOW + 1, is_enabled=True, is_held=False) is is_change
    assert (watch.due == NOW + 1) is is_change


def test_a_failed_poll_keeps_the_last_count():
    watch = after_a_poll(3)
    watch.record(None, NOW + 60)
    assert watch.waiting == 3
    assert watch.answered_at == NOW


@pytest.mark.parametrize(("took", "seconds"), [(2, 2), (15, 10)])
def test_a_row_says_how_long_the_poll_took_up_to_the_timeout(took, seconds):
    watch = make_watch()
    watch.should_ask(QUEUE, FIRST, line(), NOW)
    watch.record(0, NOW + took)
    assert watch.asking_seconds == seconds


@pytest.mark.parametrize(("running", "recorded"), [(None, NOT_COUNTED), (0, 0), (3, 3)])
def test_running_jobs_that_are_not_counted_differ_from_none(running, recorded):
    watch = make_watch()
    watch.record_load(running, has_moved=False)
    assert watch.running == recorded


# --- how long an answer counts ----------------------------------------------------------------------------


@pytest.mark.parametrize(
    ("watch", "age", "counts"),
    [
        pytest.param(make_watch(), 14.9, True, id="fresh"),
        pytest.param(make_watch(), 15, False, id="three periods old"),
        pytest.param(QueueWatch(), 0, False, id="this factory does not use the command"),
    ],
)
def test_an_answer_counts_for_three_periods(watch, age, counts):
    assert watch.has_answer(make_status(QUEUE, **answered(1, NOW - age)), NOW) is counts


@pytest.mark.parametrize(
    ("watch", "window", "state"),
    [
        pytest.param(make_watch(NOW - 14.9), PROBING, WindowState.EMPTY, id="the first is still to come"),
        pytest.param(make_watch(NOW - 15), PROBING, WindowState.PROBING, id="it is overdue"),
        pytest.param(make_watch(), BACK_OFF, WindowState.BACK_OFF, id="a back-off stays"),
        pytest.param(QueueWatch(), PROBING, WindowState.PROBING, id="none is expected"),
    ],
)
def test_without_an_answer_machines_probe_for_work(watch, window, state):
    assert watch.without_answer(make_status(QUEUE, window), NOW).state is state


# --- beside older factories -------------------------------------------------------------------------------


@pytest.mark.parametrize(
    ("window", "waiting", "state"),
    [
        (NEVER_TRIED, 0, WindowState.EMPTY),
        (NEVER_TRIED, 1, WindowState.OPEN),
        (PROBING, 1, WindowState.PROBING),
        (BACK_OFF, 1, WindowState.BACK_OFF),
    ],
)
def test_under_version_3_a_count_opens_a_target_that_needs_no_probe(window, waiting, state):
    assert make_watch().apply_version_3(make_status(QUEUE, window, **answered(waiting))).state is state


@pytest.mark.parametrize(
    ("launched", "unproven", "answered_at", "wanted"),
    [
        pytest.param(12, 2, NOW, 3, id="two are booting"),
        pytest.param(12, 0, NOW, 3, id="two have taken jobs since the answer"),
        pytest.param(12, 0, NOW + 0.5, 3, id="a copy of that answer"),
        pytest.param(12, 0, NOW + 1, 5, id="a later answer"),
        pytest.param(19, 9, NOW, 0, id="more machines than jobs"),
        pytest.param(0, 0, NOW, 5, id="the factory with the starts is gone"),
    ],
)
def test_under_version_3_jobs_are_served_by_machines_without_an_earlier_verdict(
    launched, unproven, answered_at, wanted
):
    watch = make_watch()
    watch.apply_version_3(make_status(QUEUE, launched=10, **answered(5)))
    status = make_status(QUEUE, launched=launched, unproven=unproven, **answered(5, answered_at))
    assert watch.apply_version_3(status).demand.wanted == wanted


def after_polls(*steps, shares_way=True):
    """Return a watch after own polls that fail or succeed, and answers of another host, six seconds apart."""
    watch = make_watch()
    watch.shares_way = shares_way
    status = make_status(QUEUE)
    for number, step in enumerate(steps):
        now = NOW + 6 * number
        if step == "other":
            status = replace(status, answer=QueueAnswer(now, now), answered_at=now)
        elif step != "nothing":
            watch.ask_out_of_turn(now)
            assert watch.should_ask(QUEUE, THIRD, line(), now)
            watch.record(None if step == "fails" else 0, now)
        watch.follow_others(status, now)
    return watch


@pytest.mark.parametrize(
    ("steps", "is_cut_off"),
    [
        (("fails", "other", "fails"), True),
        (("other", "fails", "fails"), False),
        (("fails", "fails", "other"), False),
        (("fails", "other", "fails", "succeeds"), False),
        (("fails", "other", "fails", "nothing", "nothing"), False),
    ],
    ids=str,
)
def test_a_host_is_cut_off_while_others_get_answers_between_its_failures(steps, is_cut_off):
    assert after_polls(*steps).is_cut_off == is_cut_off


def test_a_factory_whose_workers_run_elsewhere_is_never_cut_off():
    assert not after_polls("fails", "other", "fails", shares_way=False).is_cut_off


def test_a_failed_poll_is_repeated_as_soon_as_another_host_has_an_answer():
    assert after_polls("fails", "other").should_ask(QUEUE, THIRD, line(), NOW + 6)
    assert not after_polls("fails", "nothing").should_ask(QUEUE, THIRD, line(), NOW + 6)
