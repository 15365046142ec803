"""Reads the output of a target's machines from several factories at once, each in its own thread.

A factory keeps its turn until it has sent all that it has, so the lines of a traceback stay together.
"""

from __future__ import annotations

import queue
import resource
import threading
import time
from collections.abc import Callable, Generator, Iterable, Sequence
from contextlib import ExitStack, closing, suppress
from itertools import chain

import msgspec

from vacnet.api.client import ClientError
from vacnet.api.output import Output
from vacnet.cli.hosts.drain import AT_ONCE
from vacnet.site.ssh.connection import ENDING, end_all

WAITING_MAX = 16
"""How many pieces may wait to be printed. After that, the factories have to wait."""
CHECK_SECONDS = 0.1
END_SECONDS = 2.0

Read = Callable[[str], Generator[Output]]


class Ended(msgspec.Struct, frozen=True):
    """The end of one factory's stream."""

    factory: str
    error: Exception | None = None


class _Readers:
    def __init__(self, read: Read) -> None:
        self._read = read
        self._logins = threading.Semaphore(AT_ONCE)
        self._turn = threading.Lock()
        self._found: queue.Queue[Output | Ended] = queue.Queue(WAITING_MAX)
        self.is_over = False

    def run(self, factory: str) -> None:
        try:
            with closing(self._read(factory)) as stream:
                with self._logins:
                    first = None if self.is_over else next(stream, None)
                if first:
                    self._pass_on(first, stream)
        except Exception as error:  # noqa: BLE001 (the main thread reports it, or raises it again)
            self._put(Ended(factory, error))
        else:
            self._put(Ended(factory))

    def _pass_on(self, first: Output, rest: Iterable[Output]) -> None:
        with ExitStack() as turn:
            has_turn = False
            for piece in chain((first,), rest):
                if self.is_over:
                    return
                if not piece.machine:
                    turn.close()
                elif not has_turn:
                    turn.enter_context(self._turn)
                if has_turn := bool(piece.machine):
                    self._put(piece)

    def get(self) -> Output | Ended:
        """Wait for the next item. A wait without a timeout misses a Ctrl-C that comes just before it."""
        while True:
            with suppress(queue.Empty):
                return self._found.get(timeout=CHECK_SECONDS)

    def _put(self, item: Output | Ended) -> None:
        while not self.is_over:
            with suppress(queue.Full):
                return self._found.put(item, timeout=CHECK_SECONDS)
        return None


def merged(factories: Sequence[str], read: Read) -> Generator[Output | Ended]:
    """Yield what `read` yields for each factory, and how that ends. Closing this ends every ssh."""
    _, most = resource.getrlimit(resource.RLIMIT_NOFILE)
    resource.setrlimit(resource.RLIMIT_NOFILE, (most, most))  # each login has three files
    readers = _Readers(read)
    started = list[threading.Thread]()
    try:
        for factory in factories:
            thread = threading.Thread(target=readers.run, args=(factory,), daemon=True)
            thread.start()
            started.append(thread)
        for _ in factories:
            while isinstance(item := readers.get(), Output):
                yield item
            if item.error and not isinstance(item.error, ClientError):
                raise item.error
            yield item
    finally:
        readers.is_over = True
        ENDING.set()
        end_all()
        deadline = time.monotonic() + END_SECONDS
        for thread in started:
            thread.join(max(0.0, deadline - time.monotonic()))
        ENDING.clear()
