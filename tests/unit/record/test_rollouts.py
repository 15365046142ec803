"""The start of a rollout outlasts a restart of the factory."""

import sqlite3
from contextlib import closing

import pytest

from vacnet.decide.rollout import RolloutStart
from vacnet.record.rollouts import PREFIX, rollouts, save_rollout
from vacnet.record.state import save_text

START = RolloutStart(b"\xffnew", began_at=10.0, replaced=3)


@pytest.fixture
def connection():
    with closing(sqlite3.connect(":memory:")) as made:
        made.execute("CREATE TABLE facts (key TEXT, value TEXT)")
        save_rollout(made, "shop", START, "first")
        yield made


def test_a_rollout_comes_back_only_during_the_same_boot(connection):
    assert rollouts(connection, "first") == {"shop": START}
    assert rollouts(connection, "second") == {}


def test_a_rollout_that_is_over_leaves_nothing(connection):
    save_rollout(connection, "shop", None, "first")
    assert connection.execute("SELECT * FROM facts").fetchall() == []


@pytest.mark.parametrize("text", ["{", '{"start": 1}'])
def test_a_rollout_that_cannot_be_read_is_left_out(connection, text):
    save_text(connection, f"{PREFIX}mail", text)
    assert rollouts(connection, "first") == {"shop": START}
