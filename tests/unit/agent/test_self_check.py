"""When a host suspects itself, and the counts that it goes by."""

import pytest
from hypothesis import example, given
from hypothesis import strategies as st

from vacnet.agent.self_check import SelfCheck
from vacnet.config.model import Target
from vacnet.decide.host_failures import NO_WORK_SECONDS, NOT_SUSPECTED
from vacnet.decide.target_status import TargetReport
from vacnet.gossip.rows import TargetRow, initial_window

TARGET = Target(name="t", target_share=1.0)


def _others(tried, found):
    row = TargetRow(target="t", window=initial_window(0.0), tried=tried, found=found)
    return lambda: [TargetReport("other", live=True, keeps_tickets=True, row=row)]


def _after(rounds, others):
    """Return a host that found no work so often while a later machine elsewhere did, and the time."""
    check, now = SelfCheck(), 0.0
    for now in range(10, 10 * rounds + 10, 10):
        check.start(now)
        check.record_no_work(now, now + 1.0)
        check.record_no_work(now, now + 2.0)  # a cluster counts once
        check.note_success_elsewhere(now + 3.0)
        check.review(TARGET, others, now + 3.0)
    return check, now + 3.0


@pytest.mark.parametrize(
    ("rounds", "tried", "found", "suspect"),
    [
        (3, 100.0, 100.0, False),
        (6, 100.0, 100.0, True),
        (6, 100.0, 50.0, False),  # work is scarce everywhere
        (30, 100.0, 50.0, True),
        (30, 100.0, 0.0, False),  # an older release does not tell what its machines found
        (30, 0.0, 0.0, False),
    ],
)
def test_a_host_suspects_itself_when_it_misses_work_more_often_than_chance(rounds, tried, found, suspect):
    check, _ = _after(rounds, _others(tried, found))
    assert check.suspicion.no_work == suspect
    assert bool(check.suspicion.count) == suspect


def test_noworks_that_no_later_machine_denies_say_nothing_about_the_host():
    check = SelfCheck()
    for now in range(100):
        check.start(now)
        check.record_no_work(now, now)
        check.note_success_elsewhere(0.0)
        check.review(TARGET, _others(100.0, 100.0), now)
    assert check.suspicion == NOT_SUSPECTED


def test_a_suspect_tries_again_and_work_frees_it():
    check, now = _after(6, _others(100.0, 100.0))
    first = check.suspicion
    assert now < first.until <= now + NO_WORK_SECONDS
    check.record_no_work(first.until + 1.0, first.until + 2.0)
    check.review(TARGET, _others(100.0, 100.0), first.until + 2.0)
    assert (check.suspicion.count, check.suspicion.since) == (first.count + 1, first.since)
    assert check.suspicion.until == first.until + 2.0 + NO_WORK_SECONDS
    check.record_success(check.suspicion.until, check.suspicion.until)
    assert (check.suspicion, check.noworks_in_row) == (NOT_SUSPECTED, 0)


def test_where_others_stop_finding_work_a_suspect_is_free_again():
    check, _ = _after(6, _others(100.0, 100.0))
    later = check.suspicion.until
    check.record_no_work(later, later)
    check.review(TARGET, _others(5.0, 1.0), later)
    assert check.suspicion == NOT_SUSPECTED


def test_a_suspicion_holds_over_a_restart():
    kept = _after(6, _others(100.0, 100.0))[0].suspicion
    check = SelfCheck()
    check.restore(kept)
    check.record_no_work(kept.until, kept.until)
    check.review(TARGET, _others(100.0, 100.0), kept.until)
    assert check.suspicion.count == kept.count + 1


@given(st.lists(st.tuples(st.sampled_from(["start", "forget", "fail"]), st.floats(0, 1000))))
@example([("start", 0), ("start", 10), ("start", 10.001), ("forget", 10), ("forget", 10), ("fail", 10.1)])
@example([("start", 744), ("forget", 744), ("fail", 0)])  # decays to nearly the smallest float
def test_failures_never_outnumber_tries_and_can_always_be_reviewed(steps):
    check = SelfCheck()
    for step, hours in steps:
        now = hours * 3600
        if step == "start":
            check.start(now)
        elif step == "forget":
            check.forget_start()
        else:
            check.fail(now, now)
        check.review(TARGET, _others(100.0, 100.0), now)
        assert 0 <= check.failed <= check.tried
