"""Local faults stay local until most factories say the same."""

import math

import pytest
from msgspec.structs import replace

from tests.unit.decide.statuses import NOW, report, target
from vacnet.config.model import Target
from vacnet.decide.host_failures import (
    NOT_SUSPECTED,
    Cause,
    FailedJobs,
    LocalBackOff,
    after_failure,
    after_no_work,
    after_work_returned,
    cause_of,
    fails_on_most_hosts,
    failure_rate,
    is_suspect,
    nowork_rate,
    pause_seconds,
    suspected,
    suspected_of_no_work,
)
from vacnet.outcomes import Ending, Policy, judge

TARGET = Target(name="t", backoff_seconds=100)


def peer(name, error_at=None, verdict_at=None):
    return report(name, error_at=error_at, verdict_at=verdict_at)


def test_the_local_back_off_doubles_up_to_eight_times():
    back_off = LocalBackOff()
    lengths = []
    for _ in range(6):
        back_off = after_failure(TARGET, back_off, short=False, now=0.0)
        lengths.append(back_off.until)
    assert lengths == [100, 200, 400, 800, 800, 800]


def test_transient_faults_are_short():
    assert after_failure(TARGET, LocalBackOff(), short=True, now=0.0).until == 60


def test_one_broken_factory_of_three_is_its_own_fault():
    peers = [peer("a", error_at=NOW), peer("b", verdict_at=NOW - 5), peer("c", verdict_at=NOW - 5)]
    assert not fails_on_most_hosts(TARGET, peers, NOW)


def test_a_lone_factory_speaks_for_the_space():
    assert fails_on_most_hosts(TARGET, [peer("a", error_at=NOW)], NOW)


def test_two_broken_factories_of_three_are_most():
    peers = [peer("a", error_at=NOW), peer("b", error_at=NOW), peer("c")]
    assert fails_on_most_hosts(TARGET, peers, NOW)


def test_of_two_factories_one_error_is_not_enough():
    assert not fails_on_most_hosts(TARGET, [peer("a", error_at=NOW), peer("b")], NOW)


def test_a_proof_after_the_error_is_a_good_verdict():
    peers = [peer("a", error_at=NOW - 50, verdict_at=NOW - 10), peer("b", error_at=NOW)]
    assert not fails_on_most_hosts(TARGET, peers, NOW)


def test_old_verdicts_do_not_count():
    peers = [peer("a", error_at=NOW), peer("b", verdict_at=NOW - 601), peer("c", error_at=NOW)]
    assert fails_on_most_hosts(TARGET, peers, NOW)


@pytest.mark.parametrize(
    ("bad", "good", "without", "fails"),
    [
        pytest.param(3, 2, 20, True, id="three votes are enough in any space"),
        pytest.param(2, 1, 20, False, id="two are not"),
        pytest.param(3, 3, 0, False, id="a tie"),
    ],
)
def test_in_a_large_space_a_few_verdicts_decide(bad, good, without, fails):
    peers = [report(error_at=NOW)] * bad + [report(verdict_at=NOW)] * good + [report()] * without
    assert fails_on_most_hosts(TARGET, peers, NOW) is fails


@pytest.mark.parametrize(
    ("backoff", "age", "counts"),
    [(100, 600, True), (100, 601, False), (3600, 3600, True), (3600, 3601, False)],
)
def test_a_verdict_counts_for_ten_minutes_or_a_longer_back_off(backoff, age, counts):
    assert fails_on_most_hosts(target(backoff_seconds=backoff), [report(error_at=NOW - age)], NOW) is counts


@pytest.mark.parametrize(
    ("backoff", "earlier", "short", "seconds"),
    [
        pytest.param(600, 3, False, 1800, id="doubles up to half an hour"),
        pytest.param(3600, 3, False, 3600, id="but is never below backoff_seconds"),
        pytest.param(10, 0, True, 10, id="a short one is no longer than others"),
    ],
)
def test_the_limits_of_a_pause(backoff, earlier, short, seconds):
    assert pause_seconds(target(backoff_seconds=backoff), earlier, short=short) == seconds


def test_a_host_that_alone_finds_no_work_pauses_as_long_as_windows_would():
    definition = target(backoff_seconds=10, backoff_max_seconds=30)
    assert after_no_work(definition, LocalBackOff(1), 100.0) == LocalBackOff(2, 120.0, no_work=True)
    assert after_no_work(definition, LocalBackOff(2), 100.0).until == 130.0


def test_no_further_failure_shortens_a_pause():
    assert after_no_work(TARGET, LocalBackOff(0, NOW), 0.0).until == NOW
    assert after_failure(TARGET, LocalBackOff(0, NOW), short=True, now=0.0).until == NOW


@pytest.mark.parametrize(("until", "shortened"), [(5000.0, 100.0), (50.0, 50.0)])
def test_work_elsewhere_cuts_the_pause_to_the_shortest_back_off(until, shortened):
    assert after_work_returned(TARGET, LocalBackOff(5, until, no_work=True), 0.0).until == shortened


# --- failed jobs ----------------------------------------------------------------------------------------


def ended_with(message):
    return judge(Ending(lived_seconds=5.0, message=message), Policy(fizzle_seconds=600))


BROKEN_HOST = ended_with(b"500 no disk")
BAD_JOB = ended_with(b"600 bad job")


def test_failed_jobs_keep_the_first_start_and_the_longest_life():
    failed = FailedJobs().with_one_more(100.0, BAD_JOB, 150.0).with_one_more(150.0, BAD_JOB, 160.0)
    assert failed == FailedJobs(count=2, since=100.0, last_at=160.0, longest_seconds=50.0)


@pytest.mark.parametrize(
    ("outcome", "blames_host"),
    [
        pytest.param(BROKEN_HOST, True, id="5xx"),
        pytest.param(BAD_JOB, False, id="6xx"),
        pytest.param(ended_with(b"700 no network"), False, id="a passing fault"),
        pytest.param(replace(BROKEN_HOST, by_vacnet=True), False, id="not the machine's own word"),
    ],
)
def test_which_machine_blames_its_host(outcome, blames_host):
    assert FailedJobs().with_one_more(0.0, outcome, 5.0).blames_host is blames_host


@pytest.mark.parametrize(
    ("failed", "running", "count"), [(1, 0, False), (2, 0, True), (4, 5, False), (5, 5, True)]
)
def test_failed_jobs_count_from_two_and_as_many_as_still_run(failed, running, count):
    assert FailedJobs(failed).outnumber(running) is count


FAILED = FailedJobs(count=2, since=NOW - 500, last_at=NOW, longest_seconds=10.0)
HAS_ROOM = report(can_start=1)
HAS_BEGUN = report(proof_started_at=NOW - 100, proven_running=1)
BUSY = report(proof_started_at=NOW - 5000, proven_running=1)
FAILS = report(message_code=700, message_at=NOW - 300)


def failed_and_began(ago, running=1):
    return report(message_code=700, message_at=NOW - 300, proof_started_at=NOW - ago, proven_running=running)


@pytest.mark.parametrize(
    ("others", "cause"),
    [
        pytest.param([], Cause.JOBS, id="no other host"),
        pytest.param([HAS_ROOM], Cause.HOST, id="another could take the jobs"),
        pytest.param([report(can_start=1, live=False)], Cause.JOBS, id="but is silent"),
        pytest.param([HAS_BEGUN], Cause.HOST, id="another does well with such jobs"),
        pytest.param([BUSY], Cause.UNKNOWN, id="another has only older jobs"),
        pytest.param([FAILS], Cause.JOBS, id="another fails too"),
        pytest.param([FAILS, HAS_ROOM], Cause.UNKNOWN, id="a tie"),
        pytest.param([FAILS, FAILS, HAS_ROOM], Cause.JOBS, id="most fail"),
        pytest.param(
            [report(message_code=700, message_at=NOW - 501, can_start=1)], Cause.HOST, id="an older failure"
        ),
        pytest.param([report(message_code=200, message_at=NOW, can_start=1)], Cause.HOST, id="a success"),
        pytest.param([failed_and_began(51)], Cause.HOST, id="another has recovered"),
        pytest.param([failed_and_began(49)], Cause.JOBS, id="its new job is too young to tell"),
        pytest.param([failed_and_began(301)], Cause.JOBS, id="its job is from before its failure"),
        pytest.param([failed_and_began(51, running=0)], Cause.JOBS, id="its new job is gone too"),
    ],
)
def test_other_hosts_show_whether_the_host_or_the_jobs_are_bad(others, cause):
    assert cause_of(FAILED, -math.inf, others, NOW) is cause


def test_a_job_elsewhere_speaks_for_one_strike_only():
    assert cause_of(FAILED, NOW - 99, [HAS_BEGUN], NOW) is Cause.UNKNOWN


@pytest.mark.parametrize(
    ("others", "cause"), [([BUSY], Cause.HOST), ([FAILS], Cause.JOBS)], ids=["works", "fails"]
)
def test_a_machine_that_blames_its_host_is_believed_if_any_other_host_works(others, cause):
    assert cause_of(replace(FAILED, blames_host=True), -math.inf, others, NOW) is cause


# --- suspicion ------------------------------------------------------------------------------------------


@pytest.mark.parametrize(
    ("others", "rate"),
    [
        pytest.param([], 1.0, id="nothing is known"),
        pytest.param([report(tried=7)], 0.3, id="a few good machines prove little"),
        pytest.param([report(tried=1000)], 0.05, id="never below a twentieth"),
        pytest.param([report(tried=50, failed=20), report(tried=47, failed=7)], 0.3, id="all hosts together"),
        pytest.param([report(tried=1, failed=9)], 1.0, id="never above one"),
        pytest.param(
            [report(tried=1000, error_at=NOW), report(verdict_at=NOW)], 0.5, id="half fail just now"
        ),
    ],
)
def test_how_likely_a_machine_fails_on_a_sound_host(others, rate):
    assert failure_rate(TARGET, others, NOW) == pytest.approx(rate)


@pytest.mark.parametrize(("found", "rate"), [(50, 0.5), (97, 0.05), (0, 1.0)])
def test_how_likely_a_machine_finds_no_work_on_a_sound_host(found, rate):
    assert nowork_rate([report(tried=97, found=found), report(tried=500, live=False)]) == pytest.approx(rate)


@pytest.mark.parametrize(
    ("strikes", "rate", "suspect"),
    [(4, 0.05, False), (5, 0.05, True), (19, 0.5, False), (20, 0.5, True), (30, 1.0, False)],
)
def test_the_worse_the_other_hosts_the_more_strikes_make_a_suspect(strikes, rate, suspect):
    assert is_suspect(strikes, rate) is suspect


@pytest.mark.parametrize(
    ("suspect", "minutes", "no_work"), [(suspected, 30, False), (suspected_of_no_work, 15, True)]
)
def test_a_confirmed_suspicion_keeps_its_beginning_and_pauses_again(suspect, minutes, no_work):
    confirmed = suspect(suspect(NOT_SUSPECTED, 5, 0.05, 100.0), 6, 0.05, NOW)
    assert confirmed.since == 100.0
    assert confirmed.until == NOW + 60 * minutes
    assert confirmed.no_work is no_work


def test_a_host_without_suspicion_is_not_suspected_of_finding_no_work():
    assert not NOT_SUSPECTED.no_work
