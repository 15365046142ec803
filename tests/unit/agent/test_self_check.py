"""When a host suspects itself, and the counts that it goes by."""

import math

import pytest
from hypothesis import example, given
from hypothesis import strategies as st
from msgspec.structs import replace

from tests.unit.agent.test_local_target import outcome
from vacnet.agent.events import Ticket
from vacnet.agent.local_target import new_local_target
from vacnet.agent.own_machine import OwnMachine
from vacnet.agent.self_check import DECAY_SECONDS, DOUBT_SECONDS, SelfCheck, Verdicts
from vacnet.config.model import Target
from vacnet.decide.host_failures import (
    NO_WORK_SECONDS,
    NOT_SUSPECTED,
    PAUSE_SECONDS_MAX,
    STRIKES_MAX,
    TRIAL_SECONDS,
    Cause,
    FailedJobs,
    Suspicion,
)
from vacnet.decide.target_status import TargetReport
from vacnet.gossip.rows import TargetRow, initial_window
from vacnet.outcomes import Blame

TARGET = Target(name="t", target_share=1.0)


def _others(tried, found):
    row = TargetRow(target="t", window=initial_window(0.0), tried=tried, found=found)
    return lambda: [TargetReport("other", live=True, keeps_tickets=True, row=row)]


def _machine(began):
    return OwnMachine("m", TARGET, 1, Ticket(0, "", -1), began, started_at=began)


def _after(rounds, others):
    """Return a host that found no work so often while a later machine elsewhere did, and the time."""
    check, now = SelfCheck(), 0.0
    for now in range(10, 10 * rounds + 10, 10):
        check.note_no_work(now, now + 1.0)
        check.note_no_work(now, now + 2.0)  # a cluster counts once
        check.note_success_elsewhere(now + 3.0)
        check.review(TARGET, 0, others, now + 3.0)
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
        check.note_no_work(now, now)
        check.note_success_elsewhere(0.0)
        check.review(TARGET, 0, _others(100.0, 100.0), now)
    assert check.suspicion == NOT_SUSPECTED


def test_a_suspect_tries_again_and_work_frees_it():
    check, now = _after(6, _others(100.0, 100.0))
    first = check.suspicion
    assert now < first.until <= now + NO_WORK_SECONDS
    check.note_no_work(first.until + 1.0, first.until + 2.0)
    check.review(TARGET, 0, _others(100.0, 100.0), first.until + 2.0)
    assert check.suspicion.count == first.count + 1
    assert check.suspicion.since == first.since
    assert check.suspicion.until == first.until + 2.0 + NO_WORK_SECONDS
    check.note_proof(_machine(check.suspicion.until), check.suspicion.until)
    assert check.suspicion == NOT_SUSPECTED
    assert check.nowork_strikes == 0


def test_where_others_stop_finding_work_a_suspect_is_free_again():
    check, _ = _after(6, _others(100.0, 100.0))
    later = check.suspicion.until
    check.note_no_work(later, later)
    check.review(TARGET, 0, _others(5.0, 1.0), later)
    assert check.suspicion == NOT_SUSPECTED


def test_a_suspicion_holds_over_a_restart():
    kept = _after(6, _others(100.0, 100.0))[0].suspicion
    check = SelfCheck()
    check.restore(kept)
    check.note_no_work(kept.until, kept.until)
    check.review(TARGET, 0, _others(100.0, 100.0), kept.until)
    assert check.suspicion.count == kept.count + 1


@given(
    st.lists(st.tuples(st.sampled_from([100, 200, 300, 500, 600, 700]), st.floats(0, 1000), st.floats(0, 20)))
)
@example([(100, 10, 0.001), (100, 10, 0.001), (700, 0, 10.1)])
def test_counts_stay_within_their_bounds_after_any_ends_in_any_order(ends):
    local = new_local_target(TARGET, 0.0)
    for code, hour, hours in ends:
        began, life = hour * 3600, hours * 3600
        local.add(machine := _machine(began))
        local.end(machine, outcome(code, lived=life), life, began + life)
        local.self_check.review(TARGET, 0, _others(100.0, 100.0), began + life)
        row = local.row(began + life)
        assert 0 <= row.failed <= row.tried
        assert 0 <= row.found <= row.tried
        assert 0 <= local.self_check.strikes <= len(ends)


def test_errors_between_probes_that_run_properly_do_not_add_up():
    local = new_local_target(TARGET, 0.0)
    for began in range(0, 2000, 100):
        local.add(machine := _machine(began))
        local.end(machine, outcome(300 if began % 200 else 700), 10, began + 10)
        local.self_check.review(TARGET, 0, _others(100.0, 0.0), began + 10)
        assert not local.self_check.suspicion.count


# --- the counts for other hosts -----------------------------------------------------------------------------


def test_verdicts_fade_over_an_hour():
    verdicts = Verdicts()
    verdicts.add(0.0, found=1, failed=1, no_work=1)
    verdicts.add(DECAY_SECONDS, found=1)
    assert verdicts.tried == pytest.approx(1 + 3 / math.e)


def test_a_verdict_that_is_reported_late_turns_no_time_back():
    verdicts = Verdicts()
    for at in (DECAY_SECONDS, 0.0, DECAY_SECONDS):
        verdicts.add(at, found=1)
    assert verdicts.found == 3


# --- strikes ------------------------------------------------------------------------------------------------

HOST_ERROR = replace(outcome(500), blame=Blame.FACTORY)
JOB_ERROR = replace(outcome(700), blame=Blame.TARGET)
FAILED_JOBS = FailedJobs(count=2, since=100.0, last_at=200.0, longest_seconds=50.0)
"""A machine outlives them after 130 s."""
SUSPECT = Suspicion(count=1, since=100.0, until=150.0, failed=5.0, tried=5.0)


def _worker(began, **fields):
    return replace(_machine(began), proved_at=began, **fields)


def _fail(check, began, others):
    check.note_error(_machine(began), HOST_ERROR, began + 5)
    check.review(TARGET, 0, others, began + 5)


@pytest.mark.parametrize(
    ("machine", "error", "state", "strikes"),
    [
        pytest.param(_machine(300), HOST_ERROR, {}, 1, id="the host's fault"),
        pytest.param(_machine(300), JOB_ERROR, {}, 0, id="the target's fault"),
        pytest.param(_worker(300), JOB_ERROR, {}, 0, id="a job, which may be bad"),
        pytest.param(_worker(300), JOB_ERROR, {"cause": Cause.HOST}, 1, id="a job like those that others do"),
        pytest.param(_worker(300), JOB_ERROR, {"suspicion": SUSPECT}, 1, id="the trial of a suspect"),
        pytest.param(_machine(149), HOST_ERROR, {"suspicion": SUSPECT}, 0, id="a machine from before it"),
    ],
)
def test_an_error_is_a_strike_if_it_points_to_this_host(machine, error, state, strikes):
    check = SelfCheck(**state)
    check.note_error(machine, error, 310.0)
    assert check.strikes == strikes
    assert check.doubted_until == 310.0 + DOUBT_SECONDS


@pytest.mark.parametrize(("began", "strikes"), [(9, 1), (10, 2)], ids=["side by side", "one after the other"])
def test_machines_that_ran_side_by_side_are_one_strike(began, strikes):
    check = SelfCheck()
    check.note_error(_machine(0), HOST_ERROR, 10.0)
    check.note_error(_machine(began), HOST_ERROR, 20.0)
    assert check.strikes == strikes


@pytest.mark.parametrize(("rounds", "count"), [(4, 0), (5, 1)])
def test_beside_sound_hosts_five_strikes_make_a_suspect(rounds, count):
    check = SelfCheck()
    for began in range(0, 10 * rounds, 10):
        _fail(check, began, _others(100.0, 100.0))
    assert check.suspicion.count == count


def test_a_suspect_that_fails_its_trial_is_paused_again():
    check = SelfCheck(suspicion=SUSPECT)
    _fail(check, 300, _others(0.0, 0.0))
    assert check.suspicion.until == 305 + PAUSE_SECONDS_MAX


@pytest.mark.parametrize(
    ("stored", "strikes", "nowork_strikes"),
    [
        pytest.param(SUSPECT, 5, 0, id="errors"),
        pytest.param(replace(SUSPECT, failed=0.0), 0, 5, id="no work"),
        pytest.param(replace(SUSPECT, failed=99.0, tried=99.0), STRIKES_MAX, 0, id="more than are counted"),
    ],
)
def test_strikes_are_restored_from_a_suspicion(stored, strikes, nowork_strikes):
    check = SelfCheck()
    check.restore(stored)
    assert check.strikes == strikes
    assert check.nowork_strikes == nowork_strikes


@pytest.mark.parametrize(("elsewhere", "strikes"), [(10.0, 0), (15.0, 1)], ids=["earlier", "later"])
def test_no_work_is_a_strike_once_a_later_machine_elsewhere_finds_some(elsewhere, strikes):
    check = SelfCheck()
    check.note_no_work(0.0, 10.0)
    check.note_no_work(10.0, 20.0)
    check.note_success_elsewhere(elsewhere)
    assert check.nowork_strikes == strikes


# --- what clears a host -------------------------------------------------------------------------------------


@pytest.mark.parametrize(
    ("began", "failed", "suspicion"),
    [
        pytest.param(100, FailedJobs(), NOT_SUSPECTED, id="it has run properly"),
        pytest.param(99, FailedJobs(), SUSPECT, id="it is from before the suspicion"),
        pytest.param(300, FAILED_JOBS, SUSPECT, id="it is jobs that fail"),
    ],
)
@pytest.mark.parametrize(
    "note",
    [
        pytest.param(lambda check, began: check.note_no_work(began, 400.0), id="no work"),
        pytest.param(lambda check, began: check.note_proof(_worker(began), 400.0), id="a proof"),
    ],
)
def test_a_machine_that_boots_clears_the_suspicion_that_none_does(note, began, failed, suspicion):
    check = SelfCheck(suspicion=SUSPECT, failed_jobs=failed)
    note(check, began)
    assert check.suspicion == suspicion


@pytest.mark.parametrize(
    ("machine", "now", "is_cleared"),
    [
        pytest.param(_worker(100), 230, True, id="it has outlived them"),
        pytest.param(_worker(300), 430, True, id="so has a later one"),
        pytest.param(_worker(100), 229, False, id="not yet"),
        pytest.param(_worker(99), 999, False, id="it is from before them"),
        pytest.param(_machine(100), 999, False, id="it has no job"),
    ],
)
def test_a_job_that_outlives_the_failed_ones_clears_the_host(machine, now, is_cleared):
    check = SelfCheck(failed_jobs=FAILED_JOBS, cause=Cause.HOST)
    check.note_survivor([machine], now)
    assert check.is_singled_out is not is_cleared


@pytest.mark.parametrize(("began", "strikes"), [(99, 3), (100, 0)], ids=["before them", "beside them"])
def test_a_job_that_ends_well_counts_only_if_it_is_not_older_than_the_failed_ones(began, strikes):
    check = SelfCheck(failed_jobs=FAILED_JOBS, strikes=3)
    check.note_success(_worker(began, ended_at=300.0))
    assert check.strikes == strikes


@pytest.mark.parametrize(
    ("fields", "is_doubted"),
    [({}, False), ({"proved_by_age": True}, True), ({"proved_by_age": True, "ended_at": 9.0}, False)],
    ids=["it has shown work", "it is only old, and may hang", "it was old, and has ended well"],
)
def test_a_doubt_ends_with_a_machine_that_surely_did_well(fields, is_doubted):
    check = SelfCheck()
    check.doubt(0.0)
    check.note_success(_worker(0, **fields))
    assert (check.doubted_until > 10.0) is is_doubted


def test_an_earlier_failure_does_not_shorten_a_doubt():
    check = SelfCheck()
    check.doubt(100.0)
    check.doubt(0.0)
    assert check.doubted_until == 100.0 + DOUBT_SECONDS


# --- pauses and trials --------------------------------------------------------------------------------------


@pytest.mark.parametrize(
    ("running", "until"), [(2, 210.0), (3, -math.inf)], ids=["as many fail as run", "more still run"]
)
def test_failed_jobs_pause_a_host_while_another_could_take_them(running, until):
    row = TargetRow(target="t", window=initial_window(0.0), can_start=1)
    check = SelfCheck(failed_jobs=FAILED_JOBS)
    check.review(
        TARGET, running, lambda: [TargetReport("other", live=True, keeps_tickets=True, row=row)], 200.0
    )
    assert check.paused_until(TARGET) == until


@pytest.mark.parametrize(
    ("machines", "ends_at"),
    [
        pytest.param([], -math.inf, id="no machine"),
        pytest.param([_machine(99)], -math.inf, id="one from before the error"),
        pytest.param([_machine(100)], math.inf, id="one that has shown nothing"),
        pytest.param([_worker(100)], -math.inf, id="one with work"),
        pytest.param([_worker(100), _machine(101)], math.inf, id="one of each"),
        pytest.param([_machine(500)], -math.inf, id="one from after the time of trials"),
    ],
)
def test_after_an_error_a_trial_lasts_until_the_machine_finds_work(machines, ends_at):
    assert SelfCheck().trial_ends_at(machines, error_at=100.0, until=500.0) == ends_at


@pytest.mark.parametrize(
    ("longest", "strikes", "machines", "ends_at"),
    [
        pytest.param(50, 0, [_worker(300), _worker(400)], 430, id="the first job outlives them"),
        pytest.param(50, 0, [_machine(300)], math.inf, id="it has no job yet"),
        pytest.param(5000, 0, [_worker(300)], 300 + TRIAL_SECONDS, id="long jobs, and no strike"),
        pytest.param(5000, 1, [_worker(300)], 10_330, id="long jobs, and a strike"),
    ],
)
def test_after_failed_jobs_a_trial_lasts_until_a_job_has_outlived_them(longest, strikes, machines, ends_at):
    check = SelfCheck(failed_jobs=replace(FAILED_JOBS, longest_seconds=longest), strikes=strikes)
    assert check.trial_ends_at(machines, error_at=None) == ends_at
