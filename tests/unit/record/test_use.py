"""The ledger of use outlasts restarts and reboots."""

import sqlite3
from contextlib import closing

import pytest

from vacnet.decide.share_factors import Balance
from vacnet.decide.use_ledger import UseLedger
from vacnet.record.state import Clocks, save_text
from vacnet.record.use import KEY, save_use, use

LEDGER = UseLedger(100.0, {"a": Balance(3.5, 2.0)}, 600.0)


@pytest.fixture
def connection():
    with closing(sqlite3.connect(":memory:")) as made:
        made.execute("CREATE TABLE facts (key TEXT, value TEXT)")
        save_use(made, LEDGER, Clocks("first", 100.0, 5000.0))
        yield made


@pytest.mark.parametrize(
    ("clocks", "at"),
    [(Clocks("first", 900, 1), 100), (Clocks("second", 30, 5600), -570), (Clocks("second", 30, 1), 30)],
    ids=["same boot", "reboot", "reboot with the clock set back"],
)
def test_the_ledger_comes_back_with_its_age(connection, clocks, at):
    assert use(connection, clocks) == UseLedger(at, LEDGER.balances, 600.0)


@pytest.mark.parametrize("text", ["", "{", '{"balances": 1}'])
def test_a_factory_starts_without_a_ledger_that_it_cannot_read(connection, text):
    save_text(connection, KEY, text)
    assert use(connection, Clocks("first", 0, 0)) is None
