"""The two functions with which tests wait: a condition that never holds must fail the test."""

import math

import pytest

from tools import waiting
from tools.waiting import eventually, until


def test_until_fails_after_the_deadline_and_names_the_condition():
    with pytest.raises(TimeoutError, match="it rains"):
        until(lambda: False, 0, "it rains")


@pytest.mark.parametrize("in_thread", [False, True])
async def test_eventually_fails_after_the_deadline_and_names_the_condition(in_thread):
    with pytest.raises(TimeoutError, match="it rains"):
        await eventually(lambda: False, "it rains", 0, in_thread=in_thread)


def test_patience_extends_the_deadline(monkeypatch):
    monkeypatch.setattr(waiting, "PATIENCE", math.inf)
    answers = [True, False, False]
    until(answers.pop, 1e-9, "the third answer", poll_seconds=0.001)
    assert answers == []
