"""What the layouts of all libraries share."""

import pytest

from vacnet.brokers.counts import COUNTER_MAX
from vacnet.brokers.redis_layout import Entries, Jobs, decode_counter


@pytest.mark.parametrize(
    ("raw", "number"),
    [(b"7", 7), (None, 0), (b"seven", 0), (b"-7", 0), (b"%d" % (2 * COUNTER_MAX), COUNTER_MAX)],
)
def test_any_value_is_a_counter(raw, number):
    assert decode_counter(raw) == number


@pytest.mark.parametrize(("running", "held"), [(2, 5), (None, 3)])
def test_workers_hold_the_running_jobs_and_those_for_later(running, held):
    assert Jobs(waiting=10, running=running, for_later=3).held == held


class Hash(dict):
    def __init__(self, entries):
        super().__init__(entries)
        self.asked = []

    async def run(self, command):
        self.asked += command[2:]
        return [[self.get(field) for field in command[2:]]]


async def test_entries_that_are_gone_or_in_another_format_are_left_out():
    stored = Hash({b"a": b"1", b"b": b"pickled"})
    assert await Entries("key", int).read(stored.run, [b"a", b"b", b"c"]) == [1]


async def test_an_entry_is_read_once_while_it_is_wanted():
    stored = Hash({b"a": b"1", b"b": b"2"})
    entries = Entries("key", int)
    for fields in ([b"a", b"b"], [b"b"], [b"a", b"b"]):
        await entries.read(stored.run, fields)
    assert stored.asked == [b"a", b"b", b"a"]
