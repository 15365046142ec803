"""How many of the counted jobs are expected to be taken by machines that have been started."""

import pytest
from hypothesis import example, given
from hypothesis import strategies as st
from msgspec.structs import replace

from tests.unit.agent.small_space import QUEUE, make_queue, make_row
from vacnet.agent.queues.on_the_way import OnTheWay
from vacnet.config.model import Proof
from vacnet.decide.boot_time import BootTime
from vacnet.decide.target_status import NEVER, QueueAnswer

REPORTING = make_queue(proof=Proof.JOB_STARTED)


class Story:
    """The row of the factory `far` and the answers of a queue, as another factory hears of them."""

    def __init__(self, waiting, target=QUEUE):
        self.target = target
        self.row = make_row()
        self.on_the_way = OnTheWay()
        self.answer(0, waiting)

    def change(self, at, **fields):
        before = self.row
        self.row = replace(before, **fields)
        self.on_the_way.read_row(self.target, "far", before, self.row, at)

    def start(self, at, jobs):
        self.change(at, jobs_served=self.row.jobs_served + jobs, jobs_unproven=self.row.jobs_unproven + jobs)

    def settle(self, at, jobs, **fields):
        self.change(at, jobs_unproven=self.row.jobs_unproven - jobs, **fields)

    def answer(self, at, waiting, asked_at=None):
        answer = QueueAnswer(at if asked_at is None else asked_at, at, waiting)
        self.on_the_way.read_answer(self.target, answer, self.row.jobs_unproven, at)

    def teach_boot_time(self, seconds):
        """Let single jobs be taken so long after the starts of their machines; return when that is over."""
        for begin in range(200, 1400, 200):
            self.answer(begin, 1)
            self.start(begin, 1)
            for later in range(5, 200, 5):
                self.answer(begin + later, int(later < seconds))
            self.settle(begin + 195, 1)
        self.answer(1400, 0)
        return 1400

    @property
    def expected(self):
        return self.on_the_way.jobs_expected(self.target, self.row.jobs_unproven)


# --- rows -------------------------------------------------------------------------------------------------


@pytest.mark.parametrize("target", [QUEUE, REPORTING], ids=["by counts", "by job_started"])
@pytest.mark.parametrize(
    ("change", "expected"),
    [
        pytest.param({}, 3, id="booting"),
        pytest.param({"jobs_unproven": 1}, 3, id="two have taken jobs that are still in the count"),
        pytest.param({"jobs_served": 2, "jobs_unproven": 2}, 2, id="one was taken back"),
        pytest.param({"jobs_served": 0, "jobs_unproven": 0}, 0, id="all were taken back"),
    ],
)
def test_the_jobs_of_machines_that_started_since_the_answer_are_expected(target, change, expected):
    story = Story(5, target)
    story.start(1, 3)
    story.change(2, **change)
    assert story.expected == expected


def test_a_machine_that_is_taken_back_is_no_longer_booting_beside_older_ones():
    story = Story(5)
    story.row = make_row(jobs_served=9, jobs_unproven=9)
    story.start(1, 3)
    story.start(2, -1)
    assert story.expected == 2


def test_a_restart_takes_back_only_the_machines_of_that_factory_that_have_no_verdict():
    story = Story(9)
    story.on_the_way.read_first_row(QUEUE, "near", make_row(jobs_unproven=4), 1)
    story.row = make_row(jobs_served=100)
    story.start(1, 2)
    story.change(2, jobs_served=0, jobs_unproven=0)
    assert story.on_the_way.jobs_expected(QUEUE, 4) == 4


@pytest.mark.parametrize(("asked_at", "expected"), [(1.9, 3), (2, 1)])
def test_a_verdict_counts_until_the_queue_is_asked_after_it(asked_at, expected):
    story = Story(5, REPORTING)
    story.start(1, 3)
    story.settle(2, 2)
    story.answer(3, 3, asked_at)
    assert story.expected == expected


@pytest.mark.parametrize(
    ("started", "comes_at", "expected"),
    [(9, 0.0, 0), (9, 5.0, 0), (2, 5.0, 2), (9, 31.0, 9)],
    ids=["with the return", "after it", "no more than wait", "long after it"],
)
def test_starts_after_a_silence_are_not_booting_if_they_are_more_than_wait(started, comes_at, expected):
    story = Story(2)
    story.on_the_way.note_silence("far", 0.0)
    if comes_at:
        story.on_the_way.read_row(QUEUE, "far", story.row, story.row, 0.0)
        story.answer(1, 2)
    story.start(comes_at, started)
    assert story.expected == expected


@pytest.mark.parametrize(("verdict_at", "expected"), [(None, 3), (0.5, 0)])
def test_machines_in_the_first_row_of_a_factory_are_booting_only_if_all_are_new(verdict_at, expected):
    story = Story(5)
    story.on_the_way.read_first_row(QUEUE, "far", make_row(jobs_unproven=3, verdict_at=verdict_at), 1)
    assert story.on_the_way.jobs_expected(QUEUE, 3) == expected


@pytest.mark.parametrize(
    ("waiting", "seen", "expected"),
    [
        pytest.param(9, 0, 4, id="all"),
        pytest.param(2, 0, 2, id="as many as jobs wait"),
        pytest.param(2, 1, 2, id="each once"),
        pytest.param(2, 3, 3, id="those that were seen stay"),
    ],
)
def test_machines_of_unknown_age_are_assumed_to_be_booting(waiting, seen, expected):
    story = Story(waiting)
    story.start(1, seen)
    story.on_the_way.assume_booting(QUEUE, 4, 1)
    assert story.on_the_way.jobs_expected(QUEUE, 4) == expected


@pytest.mark.parametrize(
    ("code", "at", "is_emptied"),
    [
        pytest.param(290, 1, True, id="since the answer"),
        pytest.param(290, -1, False, id="before it"),
        pytest.param(200, 1, False, id="another end"),
    ],
)
def test_a_machine_that_ends_with_290_has_emptied_the_queue_until_the_next_answer(code, at, is_emptied):
    story = Story(5)
    story.change(2, message_code=code, message_at=at)
    assert story.on_the_way.is_emptied is is_emptied
    story.answer(5, 5)
    assert not story.on_the_way.is_emptied


@pytest.mark.parametrize(
    ("ends", "nowork_at"),
    [([(300, 5)], 5), ([(200, 5)], NEVER), ([(300, 5), (300, 3)], 5), ([(300, 5), (600, 8)], 5)],
    ids=str,
)
def test_the_last_end_without_work_is_remembered(ends, nowork_at):
    story = Story(5)
    for code, at in ends:
        story.change(10, message_code=code, message_at=at)
    assert story.on_the_way.nowork_at == nowork_at


@pytest.mark.parametrize(
    ("jobs", "answered_at", "has_started"),
    [
        pytest.param(1, 1, True, id="with the answer"),
        pytest.param(1, 2, False, id="before the answer"),
        pytest.param(0, 1, False, id="a row without a start"),
    ],
)
def test_a_factory_has_started_its_part_until_the_next_answer(jobs, answered_at, has_started):
    story = Story(5)
    story.start(1, jobs)
    story.answer(answered_at, 5)
    assert story.on_the_way.has_started("far") is has_started


# --- answers ----------------------------------------------------------------------------------------------


@pytest.mark.parametrize(
    ("at", "waiting", "is_new"),
    [
        pytest.param(0.25, 5, False, id="a copy"),
        pytest.param(0.3, 5, True, id="later"),
        pytest.param(0, 4, True, id="another count"),
    ],
)
def test_an_answer_is_new_if_it_is_no_copy_of_the_last(at, waiting, is_new):
    assert Story(5).on_the_way.is_new(QueueAnswer(at, at, waiting)) is is_new


@given(st.lists(st.tuples(st.floats(0, 30), st.integers(0, 20))))
@example([(10.0, 5), (7.0, 4)])
def test_answers_in_any_order_expect_no_more_jobs_than_there_are_machines(answers):
    on_the_way = OnTheWay()
    on_the_way.read_answer(QUEUE, QueueAnswer(0.0, 0.0, 5), 0, 0.0)
    on_the_way.assume_booting(QUEUE, 5, 0.0)
    for now, (asked_at, waiting) in enumerate(answers, 30):
        on_the_way.read_answer(QUEUE, QueueAnswer(asked_at, now, waiting), 5, now)
        assert 0 <= on_the_way.jobs_expected(QUEUE, 5) <= 5


def booting_for_a_minute(jobs):
    """Return a story in which machines are known to boot for a minute, and some have just started."""
    story = Story(0)
    now = story.teach_boot_time(60)
    story.answer(now + 5, jobs)
    story.start(now + 5, jobs)
    return story, now + 5


def test_the_usual_boot_time_is_learned_from_the_falls_of_the_count():
    story, _ = booting_for_a_minute(1)
    assert story.on_the_way.usual_seconds == pytest.approx(60, rel=0.3)


@pytest.mark.parametrize(
    ("later", "waiting", "expected"),
    [
        pytest.param(55, 3, 3, id="the count stays"),
        pytest.param(55, 1, 1, id="two have taken their jobs"),
        pytest.param(5, 1, 3, id="too young to have taken them"),
    ],
)
def test_a_fall_of_the_count_is_put_down_to_machines_that_are_old_enough(later, waiting, expected):
    story, now = booting_for_a_minute(3)
    for second in range(5, later, 5):
        story.answer(now + second, 3)
    story.answer(now + later, waiting)
    assert story.expected == expected


def test_a_rise_of_the_count_says_nothing_about_the_usual_boot_time():
    story = Story(3)
    story.start(0, 3)
    story.answer(5, 4)
    assert story.on_the_way.usual_seconds == 0


def test_the_first_answer_after_a_gap_shows_nothing():
    story = Story(3)
    story.start(0, 3)
    story.on_the_way.pause(20)
    story.answer(1000, 3)
    assert story.expected == 3


class WatchedBootTime(BootTime):
    """Also notes the guesses that it was told are too short."""

    def __init__(self):
        super().__init__()
        self.too_short = []

    def note_too_short(self, seconds):
        self.too_short += [seconds] if seconds else []
        super().note_too_short(seconds)


@pytest.mark.parametrize(
    ("waiting", "settled", "code", "was_too_short"),
    [
        pytest.param(2, 1, 300, True, id="the count stayed, and a machine then found no work"),
        pytest.param(2, 1, 200, False, id="it found work"),
        pytest.param(2, 0, 300, False, id="it was not for a counted job"),
        pytest.param(1, 1, 300, False, id="the count fell, so nothing was guessed"),
    ],
)
def test_a_boot_time_by_which_a_machine_was_given_up_may_prove_too_short(
    waiting, settled, code, was_too_short
):
    story = Story(2)
    story.on_the_way.boot_time = WatchedBootTime()
    story.start(0, 1)
    story.answer(5000, waiting)
    story.settle(5001, settled, message_code=code, message_at=5001)
    assert bool(story.on_the_way.boot_time.too_short) is was_too_short


def test_an_older_answer_that_comes_back_shows_nothing():
    story = Story(3)
    story.start(0, 3)
    story.answer(20, 1, asked_at=-5)
    assert story.expected == 3


def test_one_more_machine_tries_if_the_count_stands_still_and_the_next_much_later():
    story = Story(3)
    story.start(0, 3)
    tried_at = []
    for second in range(5, 200, 5):
        before = story.expected
        story.answer(second, 3)
        tried_at += [second] * (before - story.expected)
    assert tried_at == [35, 160]


def test_machines_that_report_their_jobs_are_expected_however_long_they_take():
    story = Story(3, REPORTING)
    story.start(0, 3)
    story.answer(1000, 3)
    assert story.expected == 3


@pytest.mark.parametrize(("later", "expected"), [(29, 3), (30, 0)])
def test_only_young_machines_are_kept_through_a_time_without_answers(later, expected):
    story = Story(3)
    story.start(0, 3)
    story.on_the_way.pause(later)
    story.answer(later, 1)
    assert story.expected == expected


def test_machines_that_boot_slowly_are_kept_for_longer():
    story, now = booting_for_a_minute(3)
    story.on_the_way.pause(now + 60)
    assert story.expected == 3


def test_the_boot_time_can_be_forgotten_without_the_machines():
    story, _ = booting_for_a_minute(3)
    story.on_the_way.forget_boot_time()
    assert story.on_the_way.boot_time.seconds == OnTheWay().boot_time.seconds
    assert story.expected == 3


@pytest.mark.parametrize(
    ("factory", "seconds", "waiting", "is_late"),
    [
        pytest.param("far", 9, 3, True, id="older"),
        pytest.param("far", 10, 3, False, id="not older"),
        pytest.param("near", 9, 3, False, id="of another factory"),
        pytest.param("far", 9, 0, False, id="no job waits"),
    ],
)
def test_a_machine_is_late_if_it_has_taken_none_of_the_waiting_jobs(factory, seconds, waiting, is_late):
    story, now = booting_for_a_minute(3)
    story.answer(now + 10, waiting)
    assert story.on_the_way.is_late(factory, seconds) is is_late
