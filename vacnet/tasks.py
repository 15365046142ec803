"""Background work that callers share and may stop waiting for: downloads, pulls, reads that may hang."""

from __future__ import annotations

import asyncio
import threading
from collections.abc import Awaitable, Callable
from concurrent.futures import Future, ThreadPoolExecutor
from contextlib import suppress
from functools import partial
from typing import Generic, ParamSpec, TypeVar

K = TypeVar("K")
T = TypeVar("T")
P = ParamSpec("P")


class StillRunningError(Exception):
    """A task did not finish in time, and continues. Not a `TimeoutError`, which the task itself may raise."""


class Tasks(Generic[K, T]):
    """Runs at most one task for each key. A task continues if its callers give up or are cancelled."""

    def __init__(self, on_failure: Callable[[K, BaseException], None] = lambda _key, _error: None) -> None:
        """`on_failure` is called once for each task that fails, even if no caller is waiting any more."""
        self._on_failure = on_failure
        self.running: dict[K, asyncio.Future[T]] = {}
        """Oldest first."""

    def start(self, key: K, job: Callable[[], Awaitable[T]]) -> asyncio.Future[T]:
        """Return the key's task, and start `job` as that task if there is none."""
        if key not in self.running:
            task = self.running[key] = asyncio.ensure_future(job())
            task.add_done_callback(partial(self._finish, key))
        return self.running[key]

    async def run(self, key: K, job: Callable[[], Awaitable[T]], seconds: float | None = None) -> T:
        """Start or join the key's task, and return its result.

        Raises:
            StillRunningError: it did not finish within `seconds`.
        """
        task = self.start(key, job)
        await asyncio.wait([task], timeout=seconds)
        if not task.done():
            raise StillRunningError
        return task.result()

    def _finish(self, key: K, task: asyncio.Future[T]) -> None:
        del self.running[key]
        if not task.cancelled() and (error := task.exception()):
            self._on_failure(key, error)

    async def close(self) -> None:
        """Cancel all tasks, and wait until they have ended."""
        if tasks := list(self.running.values()):
            for task in tasks:
                task.cancel()
            await asyncio.wait(tasks)


async def uninterrupted(job: Awaitable[T]) -> T:
    """Wait for a short job to end even if the caller is cancelled, and only then pass the cancellation on."""
    task = asyncio.ensure_future(job)
    try:
        await asyncio.wait([task])
    except asyncio.CancelledError:
        while not task.done():
            with suppress(asyncio.CancelledError):
                await asyncio.wait([task])
        if not task.cancelled():
            task.exception()  # nobody wants it, and asyncio would log it
        raise
    return task.result()


def in_own_thread(job: Callable[[], T], name: str) -> asyncio.Future[T]:
    """Run a job that may block for ever in a new thread, which ends with it.

    Unlike with `asyncio.to_thread`, a job that hangs delays neither other jobs nor the exit of the process.

    Raises:
        RuntimeError: the host cannot start another thread.
    """
    future = Future[T]()
    threading.Thread(target=resolve, args=(future, job), name=name, daemon=True).start()
    return asyncio.wrap_future(future)


class SharedThreads(ThreadPoolExecutor):
    """The threads of `asyncio.to_thread`. If the host cannot start another one, a job waits for its turn."""

    _has_thread = False

    def submit(self, job: Callable[P, T], /, *arguments: P.args, **keywords: P.kwargs) -> Future[T]:
        """Queue a job; raise RuntimeError if there is no thread yet and the host cannot start one."""
        future = Future[T]()
        try:
            super().submit(resolve, future, partial(job, *arguments, **keywords))
        except RuntimeError:  # raised when the job is already in the queue
            if not self._has_thread:
                future.cancel()
                raise
        self._has_thread = True
        return future


def resolve(future: Future[T], job: Callable[[], T]) -> None:
    """Run a job in this thread and put its result or error into the future, unless that was cancelled."""
    if future.set_running_or_notify_cancel():
        try:
            future.set_result(job())
        except BaseException as error:  # noqa: BLE001 (the caller gets it, whatever it is)
            future.set_exception(error)
