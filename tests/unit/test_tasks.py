"""Shared background tasks."""

import asyncio
import threading

import pytest

from vacnet.tasks import SharedThreads, StillRunningError, Tasks, in_own_thread, uninterrupted


def no_thread(_thread):
    raise RuntimeError("can't start new thread")


def test_a_job_is_refused_if_not_even_the_first_thread_can_start(monkeypatch):
    monkeypatch.setattr(threading.Thread, "start", no_thread)
    with SharedThreads() as threads, pytest.raises(RuntimeError):
        threads.submit(divmod, 7, 2)


def test_a_job_waits_for_a_busy_thread_if_no_other_can_start(monkeypatch):
    go = threading.Event()
    with SharedThreads() as threads:
        first = threads.submit(go.wait, timeout=60)
        monkeypatch.setattr(threading.Thread, "start", no_thread)
        second = threads.submit(divmod, 7, 2)
        go.set()
        assert (first.result(60), second.result(60)) == (True, (3, 1))


async def test_callers_share_a_task_that_outlasts_their_patience():
    tasks, go, started = Tasks(), asyncio.Event(), []

    async def job():
        started.append(1)
        await go.wait()
        return "result"

    with pytest.raises(StillRunningError):
        await tasks.run("key", job, 0.01)
    cancelled, patient = (asyncio.create_task(tasks.run("key", job)) for _ in range(2))
    await asyncio.sleep(0)
    cancelled.cancel()
    go.set()
    assert (await patient, started, tasks.running) == ("result", [1], {})


async def test_a_failure_is_reported_once_and_raised_in_every_caller():
    failed = []
    tasks = Tasks(lambda key, _error: failed.append(key))

    async def job():
        raise TimeoutError

    errors = await asyncio.gather(tasks.run("key", job, 9), tasks.run("key", job, 9), return_exceptions=True)
    assert ([type(error) for error in errors], failed) == ([TimeoutError] * 2, ["key"])


async def test_closing_does_not_wait_for_a_thread_that_hangs():
    tasks, go = Tasks(), threading.Event()
    task = tasks.start("key", lambda: in_own_thread(go.wait, "test"))
    await tasks.close()
    go.set()
    assert task.cancelled()
    assert not tasks.running


@pytest.mark.parametrize("end", ["set_result", "set_exception", "cancel"])
async def test_the_caller_of_an_uninterrupted_job_is_cancelled_only_once_the_job_has_ended(end):
    job = asyncio.Future()
    caller = asyncio.create_task(uninterrupted(job))
    for _ in range(5):
        await asyncio.sleep(0)
        assert caller.cancel()
    assert not job.done()
    getattr(job, end)(OSError())
    await asyncio.wait([caller])
    assert caller.cancelled()
