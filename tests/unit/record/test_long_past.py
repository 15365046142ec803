"""A long history does not slow down the queries of a starting or running factory."""

import sqlite3
from collections.abc import Callable
from contextlib import closing

import pytest

from tests import wording
from tests.unit.record.record_samples import finish, machine
from vacnet.record import database_file, machines
from vacnet.record.disk_full import PAGE_BYTES
from vacnet.record.rows import RecordError
from vacnet.record.schema import migrate

Step = Callable[[sqlite3.Connection], object]
KEY = machine(1).id

STEPS = {
    "one machine": lambda c: machines.find(c, KEY),
    "one that there is not": lambda c: machines.find(c, "nobody"),
    "whether it was accounted": lambda c: machines.accounted(c, KEY),
    "the newest id": machines.newest_id,
    "the unfinished": lambda c: machines.select(c, unfinished=True),
    "under a window": lambda c: machines.machines_in_window(c, "mandelbrot", 3, "node2.example.org"),
    "a target's since a time": lambda c: machines.machines_since(c, "mandelbrot", 1.0),
    "a target's new ones": lambda c: machines.machines_after(c, "mandelbrot", 1),
    "the next to expire": lambda c: machines.ended_after(c, 0.0, 0, 9),
    "those that ended last": lambda c: machines.recent(c, 9),
    "the last ends of targets": lambda c: machines.last_ends(c, 9),
    "the end of a machine": lambda c: machines.finish(c, KEY, finish()),
    "history": lambda c: machines.tallies(c, 1_800_000_050.0),
    "an hour to be counted": machines.count_hour,
}


@pytest.fixture
def connection():
    with closing(sqlite3.connect(":memory:", isolation_level=None)) as made:
        migrate(made)
        for number in (1, 2):
            machines.create(made, machine(number, started_wall=1_800_000_000.0))
        machines.finish(made, machine(2).id, finish())
        yield made


@pytest.mark.parametrize("what", STEPS)
def test_no_question_reads_all_machines(connection, what):
    statements = []
    connection.set_trace_callback(statements.append)
    STEPS[what](connection)
    connection.set_trace_callback(None)
    asked = [one for one in statements if not one.startswith("--")]  # those of triggers are comments
    plans = [row[3] for one in asked for row in connection.execute(f"EXPLAIN QUERY PLAN {one}")]
    assert asked
    assert [plan for plan in plans if _reads_all(plan)] == []


def _reads_all(plan):
    growing = {"machines", "accounting", "m", "a"}
    return plan.startswith("SCAN") and plan.split()[1] in growing and "INDEX" not in plan


async def test_damage_in_a_large_record_is_met_and_then_set_aside(clocks, path, monkeypatch):
    """No start reads the machines of a large record; the one after their damage was met does."""
    monkeypatch.setattr(database_file, "FULL_CHECK_PAGES_MAX", 1)
    record = await clocks.open(path)
    await record.create_machine(machine(1))
    await record.close()
    with closing(sqlite3.connect(path)) as connection:
        (root,) = connection.execute("SELECT rootpage FROM sqlite_master WHERE name = 'machines'").fetchone()
    with path.open("r+b") as file:
        file.seek((root - 1) * PAGE_BYTES)
        file.write(b"\xff" * PAGE_BYTES)
    record = await clocks.open(path)
    assert not record.rebuilt
    with wording.raises(RecordError, "record.damaged"):
        await record.machine(KEY)
    await record.close()
    for is_rebuilt in (True, False):
        record = await clocks.open(path)
        assert bool(record.rebuilt) == is_rebuilt
        await record.close()
