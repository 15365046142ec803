"""What drivers share: locks, threads that never hold up an end, a log of failures."""

import asyncio
import gc
import threading
from concurrent.futures import Future
from types import MethodType

import pytest
from structlog.testing import capture_logs

from tests import codes
from vacnet.drivers import base
from vacnet.drivers.base import FailureLog, HangSafeReader, Locks, ThreadPool, shorten
from vacnet.machines.driver import UnavailableError


@pytest.mark.medium
async def test_operations_on_one_machine_run_one_at_a_time():
    locks, done = Locks(), list[str]()

    async def deed(name):
        async with locks.of("1"):
            done.append(f"{name} begins")
            await asyncio.sleep(0)
            gc.collect()
            done.append(f"{name} ends")

    await asyncio.gather(*(deed(name) for name in "abc"))
    await deed("d")
    assert done == [f"{name} {what}" for name in "abcd" for what in ("begins", "ends")]


async def test_machines_do_not_wait_for_each_other():
    locks = Locks()
    async with locks.of("1"):
        assert locks.of("1").locked()
        assert not locks.of("2").locked()


async def test_a_host_without_room_for_a_thread_loses_none_of_those_to_come(monkeypatch):
    pool, gate = ThreadPool("test", 2), threading.Event()
    with monkeypatch.context() as full:
        full.setattr(threading.Thread, "start", _no_room)
        with pytest.raises(RuntimeError):
            await pool.run(int)
    waiting = asyncio.create_task(pool.run(gate.wait))
    await asyncio.sleep(0)
    with monkeypatch.context() as full:
        full.setattr(threading.Thread, "start", _no_room)
        later = asyncio.create_task(pool.run(int))
        await asyncio.sleep(0)
    async with asyncio.timeout(60):
        assert await pool.run(int) == 0, "the second thread does what waits behind the first"
        gate.set()
        assert (await waiting, await later) == (True, 0)
    pool.close()


def _no_room(_thread):
    raise RuntimeError("can't start new thread")


def test_a_repeated_failure_is_logged_once():
    failures = FailureLog("toy")
    with capture_logs() as told:
        for words in ("a", "a", "", "a", "b"):
            with failures.tolerate("measure"):
                if words:
                    raise ValueError(words)
    warned = [line["error"] for line in told if line["log_level"] == "warning"]
    assert warned == ["ValueError: a", "ValueError: a", "ValueError: b"]


async def test_a_thread_that_hangs_holds_up_only_itself():
    pool, gate, done = ThreadPool("test", 2), threading.Event(), []
    hanging = asyncio.create_task(pool.run(gate.wait))
    for number in range(5):
        async with asyncio.timeout(10):
            done.append(await pool.run(lambda number=number: number))
    assert done == list(range(5))
    assert not hanging.done()
    hanging.cancel()
    gate.set()
    assert all(thread.daemon for thread in pool._threads)
    pool.close()


async def test_a_jobs_error_reaches_its_caller(tmp_path):
    pool = ThreadPool("test", 1)
    with pytest.raises(FileNotFoundError):
        await pool.run((tmp_path / "nowhere").read_text)
    assert await pool.run(lambda: 5) == 5
    pool.close()


async def test_a_job_given_up_before_its_turn_is_not_done():
    pool, gate, done = ThreadPool("test", 1), threading.Event(), []
    first = asyncio.create_task(pool.run(gate.wait))
    second = asyncio.create_task(pool.run(lambda: done.append("second")))
    await asyncio.sleep(0)
    second.cancel()
    await asyncio.sleep(0)
    gate.set()
    assert await first
    await pool.run(lambda: done.append("third"))
    assert done == ["third"]
    pool.close()


def test_an_engines_message_is_shortened_to_one_line():
    assert shorten(" a\n b ") == "a b"
    assert shorten("\x1b[91mERROR : full \x1b[0m") == "ERROR : full"
    assert len(shorten("x" * 10_000)) < 700


def _reading_threads():
    return [thread for thread in threading.enumerate() if thread.name == "files"]


@pytest.fixture
def gate():
    """Return what looks wait for at a server that is away; it is back when the test is over."""
    gate = threading.Event()
    yield gate
    gate.set()
    for thread in _reading_threads():
        thread.join()


async def test_a_place_that_hangs_costs_one_thread_and_no_other_place(gate):
    files, looks = HangSafeReader(0.05), list[str]()

    def hang():
        looks.append("nfs")
        gate.wait()

    for _ in range(20):
        with codes.raises(UnavailableError, "files.hung", "/nfs/a", "0.05 s"):
            await files.run("/nfs/a", hang)
    assert len(_reading_threads()) == 1
    files._seconds = base.FILE_SECONDS  # on a busy host, a good read also takes a while
    assert await files.run("/etc/b", lambda: "here") == "here"
    gate.set()
    assert await files.run("/nfs/a", lambda: "back") == "back"
    assert looks == ["nfs"]


@pytest.mark.medium
async def test_abandoned_reads_leave_nothing_behind(gate):
    """Many targets look again every few seconds at a server that is away for days."""
    files = HangSafeReader(0.001)

    async def waiting(looks):
        for _ in range(looks):
            with pytest.raises(UnavailableError):
                await files.run("/nfs/a", gate.wait)
        gc.collect()
        return sum(isinstance(one, asyncio.Future | Future | MethodType) for one in gc.get_objects())

    few = await waiting(10)
    assert await waiting(100) <= few + 10


async def test_a_thread_ends_with_its_read():
    files = HangSafeReader()
    for number in range(50):
        assert await files.run(f"/release/{number}", lambda: 1) == 1
    for thread in _reading_threads():
        thread.join(60)
    assert not _reading_threads()


async def test_a_reads_error_reaches_only_its_own_caller(tmp_path):
    files = HangSafeReader()
    missing, found = await asyncio.gather(
        files.run("/a", (tmp_path / "none").read_text),
        files.run("/a", lambda: "here"),
        return_exceptions=True,
    )
    assert (type(missing), found) == (FileNotFoundError, "here")


async def test_reads_beyond_the_thread_limit_wait(monkeypatch, gate):
    monkeypatch.setattr(base, "READS_MAX", 2)
    files = HangSafeReader(0.05)
    for place in ("/nfs/a", "/nfs/b", "/nfs/c"):
        with pytest.raises(UnavailableError):
            await files.run(place, gate.wait)
    assert len(_reading_threads()) == 2
    gate.set()
    files._seconds = base.FILE_SECONDS
    assert await files.run("/nfs/c", lambda: "back") == "back"
