"""The demo's story: a phase ends when what it tells of was seen, and in the end in any case."""

from dataclasses import replace

import pytest

from tests.support.answer_builders import make_factory, make_target, make_view
from tools.demo.server import Progress
from tools.demo.story import STORY, WORKER, Action, Observation, Story

NOTHING_YET = Progress(waiting=0, leased=0, done=0, total=4, drained=True, takers=0)


def _target(state="probing", **fields):
    return make_target(WORKER, state, **{"share": 0.6, "got": 0.0, "window_number": 0, **fields})


def _seen(target, progress, running=0):
    factory = make_factory("factory1.demo.example", machines_running=running)
    return Observation(make_view((factory,), (target,)), 1, progress)


def test_what_was_not_seen_is_not_told_the_story_breaks_off_and_still_drains() -> None:
    story, actions, now = Story(), [], 0.0
    while not story.ended:
        action = story.advance(_seen(_target(), NOTHING_YET), now)
        actions += [action] if action is not None else []
        now += 1.0
    assert actions == [Action.NOTHING, Action.FIRST_BATCH, Action.DRAIN]
    assert story.failure == "the phase 'probing' was not over after 20 s"


@pytest.mark.parametrize("step", ["done", "renewals"])
def test_a_slow_host_is_waited_for_as_long_as_tiles_are_rendered(step) -> None:
    story, working = Story(STORY[3:]), replace(NOTHING_YET, waiting=9, leased=1, drained=False)
    for done in range(100):
        story.advance(_seen(_target(), replace(working, **{step: done})), 30.0 * done)
    assert story.failure == ""
    story.advance(_seen(_target(), replace(working, **{step: 99})), 30.0 * 99 + 41)
    assert story.failure == "the phase 'shares' was not over after 40 s"


def test_a_space_that_never_answers_is_given_up() -> None:
    story, now = Story(patience=2.0), 0.0
    while not story.ended and now < 1000.0:
        story.advance(Observation(None, 3, NOTHING_YET), now)
        now += 1.0
    assert story.ended
    assert story.failure == "the phase 'meeting' was not over after 60 s"


def test_the_second_batch_comes_after_two_windows_of_back_off_and_not_before() -> None:
    story = Story(STORY[5:])
    begin = _seen(_target(state="back-off", window_number=3), NOTHING_YET)
    assert story.advance(begin, 0.0) is Action.NOTHING
    one_window = _seen(_target(state="back-off", window_number=4), NOTHING_YET)
    assert story.advance(one_window, 10.0) is None
    two_windows = _seen(_target(state="back-off", window_number=5), NOTHING_YET)
    assert story.advance(two_windows, 20.0) is Action.SECOND_BATCH


def test_the_admin_drains_once_the_work_is_done_and_the_story_ends_once_nothing_runs() -> None:
    story = Story(STORY[7:])
    busy = replace(NOTHING_YET, leased=1, drained=False)
    assert story.advance(_seen(_target(machines_running=1), busy), 0.0) is Action.NOTHING
    assert story.advance(_seen(_target(machines_running=1), NOTHING_YET), 1.0) is None
    assert story.advance(_seen(_target(), NOTHING_YET, running=1), 2.0) is Action.DRAIN
    assert story.advance(_seen(_target(), NOTHING_YET, running=1), 3.0) is None
    assert not story.ended
    story.advance(_seen(_target(), NOTHING_YET), 4.0)
    assert story.ended


def test_a_caption_tells_the_numbers_as_the_deed_left_them() -> None:
    story = Story(STORY[1:])
    seen = _seen(_target(), NOTHING_YET)
    story.advance(seen, 0.0)
    story.write_caption(_seen(_target(), replace(NOTHING_YET, waiting=99)))
    assert "99 tiles" in story.caption
