"""Each start and end is counted once, even after the machine's row has been deleted."""

import asyncio
import sqlite3
import tempfile
from collections import Counter
from contextlib import closing
from pathlib import Path

import pytest
from hypothesis import given, settings
from hypothesis import strategies as st

from tests.unit.record.record_samples import Clocks, finish, machine
from vacnet.outcomes import Kind
from vacnet.record.rows import Finish
from vacnet.record.schema import migrate

DEEDS = ("create", "start", "finish", "not made", "forget", "reopen")
Found = dict[tuple[str, str], int]


async def _found(record):
    return {(one.what, one.outcome): one.count for one in await record.counts()}


def _finish(kind, *, made=True):
    return Finish(
        ended_wall=1_800_000_100.0,
        outcome_kind=kind,
        outcome_blame="nobody",
        message_code=200,
        message_text="",
        by_vacnet=False,
        made=made,
    )


class _Story:
    """Does one thing after another to a record, and counts by itself."""

    def __init__(self, path):
        self.path = path
        self.expected = Counter()
        self.states = {}

    async def play(self, deeds):
        record = await Clocks().open(self.path)
        for deed, number, kind in deeds:
            before = await _found(record)
            if deed == "reopen":
                await record.close()
                record = await Clocks().open(self.path)
            else:
                await self._do(record, deed, number, kind)
            after = await _found(record)
            assert after == dict(self.expected)
            assert all(after.get(key, 0) >= count for key, count in before.items())
        await record.close()

    async def _do(self, record, deed, number, kind):
        state, row = self.states.get(number, ""), machine(number)
        if deed == "create" and not state:
            await record.create_machine(row)
            self.states[number] = "created"
        elif deed == "start":
            await record.change_machine(row.id, state="running", started_wall=row.created_wall + 1)
            self.expected["started", ""] += state == "created"
            self.states[number] = "running" if state == "created" else state
        elif deed in {"finish", "not made"}:
            await record.finish_machine(row.id, finish=_finish(kind, made=deed == "finish"))
            key = ("ended", str(kind)) if deed == "finish" else ("not-made", "")
            self.expected[key] += state in {"created", "running"}
            self.states[number] = "ended" if state else ""
        elif deed == "forget" and await record.forget_machine(row.id):
            self.states[number] = ""
        self.expected = +self.expected


@pytest.mark.slow
@settings(max_examples=40, deadline=None)
@given(
    deeds=st.lists(
        st.tuples(st.sampled_from(DEEDS), st.integers(1, 3), st.sampled_from(tuple(Kind))), max_size=25
    )
)
def test_whatever_is_done_and_done_again_each_start_and_end_counts_once(deeds):
    with tempfile.TemporaryDirectory() as directory:
        asyncio.run(_Story(Path(directory) / "vacnet.db").play(deeds))


async def test_a_count_says_when_it_last_rose(record):
    await record.create_machine(machine(1))
    await record.finish_machine(machine(1).id, finish=finish(1_800_000_100.0))
    (count,) = await record.counts()
    assert (count.what, count.target, count.last_wall) == ("ended", "mandelbrot", 1_800_000_100.0)


async def test_a_record_from_before_there_were_counts_begins_with_what_it_knows(clocks, path):
    record = await clocks.open(path)
    for number in (1, 2, 3, 4):
        await record.create_machine(machine(number))
    for number in (1, 2, 3):
        await record.change_machine(machine(number).id, state="running", started_wall=1_800_000_001.0)
    for number in (1, 2):
        await record.finish_machine(machine(number).id, finish=finish())
    await record.forget_machine(machine(1).id)
    counted = await record.counts()
    await record.close()

    with closing(sqlite3.connect(path, isolation_level=None)) as connection:
        connection.execute("DROP TABLE counts")
        connection.execute("ALTER TABLE machines DROP COLUMN ended_boot")
        connection.execute("PRAGMA user_version = 2")
        migrate(connection)
    record = await clocks.open(path)
    assert await record.counts() == counted
    assert {one.what: one.count for one in counted} == {"started": 3, "ended": 2}
    await record.close()


HOUR = 1_800_000_000.0
"""The beginning of an hour of UTC."""


async def _ended(record, number, end, **changes):
    row = machine(number, started_wall=end.ended_wall - 60, **changes)
    await record.create_machine(row)
    await record.finish_machine(row.id, finish=end)


async def test_ends_that_are_alike_in_one_hour_are_one_tally(record):
    await _ended(record, 1, finish(HOUR + 100))
    await _ended(record, 2, finish(HOUR + 3599))
    await _ended(record, 3, finish(HOUR + 3600))
    await _ended(record, 4, finish(HOUR + 200, code=201))
    tallies = await record.tallies(0)
    assert [(t.hour, t.code, t.ended, t.last) for t in tallies] == [
        (HOUR, 200, 2, HOUR + 3599),
        (HOUR, 201, 1, HOUR + 200),
        (HOUR + 3600, 200, 1, HOUR + 3600),
    ]
    assert (tallies[0].lived_seconds, tallies[0].ran, tallies[0].words) == (120.0, 2, "success")


async def test_a_machine_whose_directory_has_expired_is_still_counted_and_counted_once(record):
    await _ended(record, 1, finish(HOUR + 100))
    assert await record.forget_machine(machine(1).id)
    (tally,) = await record.tallies(0)
    assert (tally.ended, tally.kind, tally.words, tally.lived_seconds) == (1, "PR", "success", 60.0)


async def test_what_an_older_vacnet_has_left_is_counted_hour_by_hour(clocks, path):
    """Two hours of before, the newer of which goes on after the upgrade."""
    record = await clocks.open(path)
    for number, end in enumerate((100, 200, 3700, 3800), 1):
        await _ended(record, number, finish(HOUR + end))
    expected = await record.tallies(0)
    await record.close()
    with closing(sqlite3.connect(path)) as connection:
        connection.executescript("DROP TABLE tallies; DROP TRIGGER tally_end; DROP TRIGGER tally_life")
    record = await clocks.open(path)
    assert await record.tallies(0) == expected
    await _ended(record, 5, finish(HOUR + 3900))
    assert [(tally.ended, tally.ran, tally.last) for tally in await record.tallies(0)] == [
        (2, 2, HOUR + 200),
        (3, 3, HOUR + 3900),
    ]
    await record.close()


async def test_a_machine_that_never_ran_ended_and_has_no_life(record):
    await record.create_machine(machine(1))
    await record.finish_machine(machine(1).id, finish=finish(HOUR + 100, code=500))
    (tally,) = await record.tallies(0)
    assert (tally.ended, tally.ran, tally.lived_seconds) == (1, 0, 0.0)


async def test_only_ends_since_then_are_counted_and_what_runs_has_not_ended(record):
    await _ended(record, 1, finish(HOUR + 100))
    await _ended(record, 2, finish(HOUR + 200))
    await record.create_machine(machine(3))
    assert [tally.ended for tally in await record.tallies(HOUR + 200)] == [1]
    assert await record.tallies(HOUR + 201) == []


async def test_the_record_knows_its_oldest_time(record):
    assert await record.oldest_time() is None
    await record.create_machine(machine(1))
    assert await record.oldest_time() == machine(1).created_wall


async def test_the_last_ends_of_a_target_are_known_whatever_its_window_and_after_its_rows_expired(record):
    """The first machine lived longest and ended last; that of `idle` has expired; one was never made."""
    for number in (1, 2, 3, 4):
        await record.create_machine(machine(number, started_wall=HOUR, window_number=number))
    for number, end in ((2, 100), (3, 200), (4, 300), (1, 900)):
        await record.finish_machine(machine(number).id, finish=finish(HOUR + end, code=200 + number))
    await _ended(record, 5, finish(HOUR + 50), target="idle")
    await record.forget_machine(machine(5).id)
    await record.create_machine(machine(6))
    never = Finish(
        ended_wall=HOUR + 999,
        outcome_kind="neutral",
        outcome_blame="nobody",
        message_code=100,
        message_text="no image",
        by_vacnet=True,
        made=False,
    )
    await record.finish_machine(machine(6).id, finish=never)
    last = [(end.target, end.message_code, end.ended_wall) for end in await record.last_ends(2)]
    assert last == [
        ("idle", 200, HOUR + 50),
        ("mandelbrot", 204, HOUR + 300),
        ("mandelbrot", 201, HOUR + 900),
    ]
