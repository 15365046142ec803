"""What a record does on a disk that fills: run in a process of its own, since it fills one for real.

`tmpfs` fills the small file system that holds the directory, in `eaten` somebody else keeps it full, in
`start` it is full when the daemon starts; `limit` lets no file of the process grow
(RLIMIT_FSIZE), which SQLite sees as an I/O error and the ballast cannot fix; in `read_only` nobody can remove
the ballast either, as where the kernel takes a sick disk out of use. Prints `done` at the end.
"""

import asyncio
import contextlib
import os
import resource
import subprocess
import sys
import threading
from pathlib import Path

import pytest

from tests.unit.record.record_samples import Clocks, accounting_rows, finish, machine
from vacnet.gossip.rows import BackoffWindow
from vacnet.record.rows import NotWrittenError

DEADLINE_SECONDS = 20.0
BIG_BYTES = 6_000_000
ENDS = 300


def _fill(directory):
    """Take every block that is left, with what file systems keep back for the last writer too."""
    with (directory / "filler").open("ab", buffering=0) as file, contextlib.suppress(OSError):
        for size in (1 << 20, 4096, 1):
            with contextlib.suppress(OSError):
                while True:
                    file.write(b"\0" * size)


async def _refused(record, number):
    with pytest.raises(NotWrittenError):
        await record.create_machine(machine(number))


async def _recovered(record, directory, number):
    async with asyncio.timeout(DEADLINE_SECONDS):
        while record.problem:
            await record.flush()
    assert (directory / "ballast").exists()
    await record.create_machine(machine(number))


async def tmpfs(directory):
    """Fill the disk, ask for more room than ballast and reserve have, then make room."""
    record = await Clocks().open(directory / "vacnet.db")
    for number in range(1, 31):
        await record.create_machine(machine(number, started_wall=1_800_000_000.0))
    _fill(directory)
    await _refused_at_some_time(record)
    assert record.problem.code in {"disk.full", "disk.nearly-full"}
    for number in range(1, 21):
        assert await record.finish_machine(machine(number).id, finish=finish())
    await _refused(record, 1000)
    waiting = await _larger_than_all_room(record, directory)
    assert record.problem.code == "disk.full"
    assert not (directory / "ballast").exists()
    (directory / "filler").unlink()
    assert await asyncio.wait_for(waiting, DEADLINE_SECONDS)
    await _recovered(record, directory, 1001)
    assert await record.text("big") == "9" * BIG_BYTES
    assert (await record.windows(0.0))["mandelbrot"].number == 9
    assert len(await accounting_rows(record)) == 21
    await record.close()


async def _refused_at_some_time(record):
    """Create until the disk says no: the log may still have a few blocks of its own."""
    with pytest.raises(NotWrittenError):
        await _create_many(record)


async def _create_many(record):
    for number in range(10_000, 20_000):
        await record.create_machine(machine(number))


async def _larger_than_all_room(record, directory):
    """Write more than ballast and reserve have room for; it waits, and reads and ends go on."""
    _fill(directory)
    for number in range(10):
        record.save_window("mandelbrot", BackoffWindow(number, "node2", 4_000.0, 60.0, 1))
        record.save_text("big", str(number) * BIG_BYTES)
    waiting = asyncio.create_task(record.finish_machine(machine(21).id, finish=finish()))
    assert len(await record.machines(unfinished=True)) > 0
    record.add_event("dropped", {})
    await record.flush()
    assert await record.events(None, 10) == []
    assert await record.text("big") == ""
    return waiting


async def eaten(directory):
    """Record ends while another program takes every block that anybody frees."""
    record = await Clocks().open(directory / "vacnet.db")
    for number in range(1, ENDS + 1):
        await record.create_machine(machine(number, started_wall=1_800_000_000.0))
    stop = threading.Event()
    eater = threading.Thread(target=_eat, args=(directory, stop))
    eater.start()
    try:
        await _refused_at_some_time(record)
        for number in range(1, ENDS + 1):
            await asyncio.wait_for(record.change_machine(machine(number).id, state="stopping"), 5)
            assert await asyncio.wait_for(record.finish_machine(machine(number).id, finish=finish()), 5)
    finally:
        stop.set()
        eater.join()
    assert len(await accounting_rows(record)) == ENDS
    await _refused(record, 2000)
    (directory / "filler").unlink()
    await _recovered(record, directory, 2001)
    await record.close()


def _eat(directory, stop):
    while not stop.wait(0.001):
        _fill(directory)


@contextlib.contextmanager
def _no_growth():
    """Let no file grow."""
    _, hard = resource.getrlimit(resource.RLIMIT_FSIZE)
    resource.setrlimit(resource.RLIMIT_FSIZE, (1024, hard))
    yield
    resource.setrlimit(resource.RLIMIT_FSIZE, (hard, hard))


@contextlib.contextmanager
def _read_only(directory):
    """Let nothing be made or removed in a directory; what is open can be written."""
    for words in (["--bind", directory], ["-o", "remount,bind,ro"]):
        subprocess.run(["mount", *words, directory], check=True)
    yield
    subprocess.run(["umount", directory], check=True)


async def limit(directory, more=contextlib.nullcontext):
    """Forbid any growth of files for a while."""
    record = await Clocks().open(directory / "vacnet.db")
    await record.create_machine(machine(1))
    with more(), _no_growth():
        with pytest.raises(NotWrittenError):
            await record.create_machine(machine(2))
        with pytest.raises(NotWrittenError):
            await record.next_epoch()
        waiting = asyncio.create_task(record.finish_machine(machine(1).id, finish=finish()))
        assert [row.number for row in await record.machines(unfinished=True)] == [1]
    assert await asyncio.wait_for(waiting, DEADLINE_SECONDS)
    await _recovered(record, directory, 3)
    await record.close()


async def read_only(directory):
    """Forbid it on a file system that is read-only meanwhile."""
    await limit(directory, lambda: _read_only(directory))


async def start(directory):
    """Start on a disk that filled while the daemon was away: the ballast is there for that."""
    record = await Clocks().open(directory / "vacnet.db")
    await record.create_machine(machine(1))
    await record.close()
    _fill(directory)
    record = await Clocks().open(directory / "vacnet.db")
    assert not record.rebuilt
    assert await record.next_epoch() > 0
    assert await record.finish_machine(machine(1).id, finish=finish())
    await _refused(record, 2)
    await record.close()


STORIES = {"tmpfs": tmpfs, "eaten": eaten, "limit": limit, "read_only": read_only, "start": start}

if __name__ == "__main__":
    asyncio.run(STORIES[sys.argv[1]](Path(sys.argv[2])))
    os.write(1, b"done\n")
