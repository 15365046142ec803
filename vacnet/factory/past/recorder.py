"""Records the agent's events for `vacnet gossip record`; `recording_format` has the format.

A recording is streamed to the command that requested it. The command writes the file, so that it belongs to
the user. The factory never waits for a listener: one that is too slow is cut off.
"""

from __future__ import annotations

import asyncio
import time
from collections.abc import AsyncGenerator, Callable, Sequence
from contextlib import suppress

from vacnet import __version__
from vacnet.agent.agent import Agent
from vacnet.agent.events import Effect, Event
from vacnet.factory.event_loop import EventLoop
from vacnet.factory.logs import log_failure
from vacnet.factory.past import recording_format as recording

BEHIND_BYTES_MAX = 1 << 24
"""How far a listener may be behind. This is minutes of a busy large space, so its disk must be broken."""
LISTENERS_MAX = 4


class Recorder:
    """Streams all events of the agent, and their effects, to listeners."""

    def __init__(self, agent: Agent, loop: EventLoop, clock: Callable[[], float]) -> None:
        """Record `agent`, which runs in `loop` with `clock`."""
        self._agent = agent
        self._loop = loop
        self._clock = clock
        self._listeners: set[_Listener] = set()
        self._next_check = 0.0

    @property
    def full(self) -> bool:
        return len(self._listeners) >= LISTENERS_MAX

    async def pieces(self, seconds: float) -> AsyncGenerator[bytes]:
        """Yield a recording for a number of seconds, or until the listener disconnects if it is 0."""
        listener = _Listener()
        now = self._clock()
        settings = self._agent.settings
        header = recording.RecordingHeader(
            version=__version__, factory=settings.factory, space=settings.space, wall=time.time()
        )
        listener.put(recording.encode_header(header) + recording.encode_state(self._agent, now))
        self._listeners.add(listener)
        self._next_check = min(self._next_check, now) if self._loop.tap else now
        self._loop.tap = self._tap
        try:
            with suppress(TimeoutError):
                async with asyncio.timeout(seconds or None):
                    async for piece in listener.pieces():
                        yield piece
            yield recording.encode_digest(self._agent, self._clock()) if listener.complete else b""
        finally:
            self._listeners.discard(listener)
            if not self._listeners:
                self._loop.tap = None

    def _tap(self, event: Event, effects: Sequence[Effect], now: float) -> None:
        try:
            piece = recording.encode_input(event, effects, now)
            if now >= self._next_check:
                self._next_check = now + recording.CHECK_SECONDS
                piece += recording.encode_digest(self._agent, now)
        except Exception as error:  # noqa: BLE001 (a recording must not end the daemon)
            log_failure("recording.failed", error)
            for listener in self._listeners:
                listener.cut()
            return
        for listener in self._listeners:
            listener.put(piece)


class _Listener:
    """The queue of pieces for one listener."""

    def __init__(self) -> None:
        self.complete = True
        self._pieces: list[bytes] = []
        self._bytes = 0
        self._ready = asyncio.Event()

    def put(self, piece: bytes) -> None:
        self.complete = self.complete and self._bytes + len(piece) <= BEHIND_BYTES_MAX
        if self.complete:
            self._pieces.append(piece)
            self._bytes += len(piece)
        self._ready.set()

    def cut(self) -> None:
        self.complete = False
        self._ready.set()

    async def pieces(self) -> AsyncGenerator[bytes]:
        while self.complete or self._pieces:
            await self._ready.wait()
            self._ready.clear()
            taken = b"".join(self._pieces)
            self._pieces = []
            self._bytes = 0
            if taken:
                yield taken
