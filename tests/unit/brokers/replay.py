"""Stand-ins for brokers, which replay what real servers have replied.

A test is written as if it had a real server, and runs twice. In the quick tier, a stand-in on loopback takes
its replies from `replies/FILE.txt`. In the medium tier, it passes each request on to a real server, and
compares the reply with that file. After you have changed a test or what a client sends, record it again:

    RECORD_REPLIES=1 pytest FILE

Each change that a test makes on the server begins a new *step*. Within a step, a request gets its recorded
replies in turn, and then the last one again. So a client may change the order of its requests.
"""

import asyncio
import os
import re
import socket
from collections import Counter, defaultdict
from contextlib import suppress
from functools import cache
from pathlib import Path

from tests import wording

REAL = "real_server"
REPLAYED = "replayed"
CLOSED = b"(closed)"
"""Ends a reply after which the server has closed the connection."""
_HINT = "RECORD_REPLIES=1 records the replies again"


def name_of_both(test_name):
    """Return the name that the two runs of a test share."""
    return re.sub(rf"\[({REAL}|{REPLAYED})\]|({REAL}|{REPLAYED})-", "", test_name)


def check_wording(problem):
    """Do what `wording.check` does, with one record for both runs of the test. Call it once in a test."""
    path, _, name = os.environ["PYTEST_CURRENT_TEST"].rpartition(" ")[0].partition("::")
    wording.check_named(f"{Path(path).stem}: {name_of_both(name)}", f"[{problem.code}] {problem}")


def as_text(data):
    return data.decode("latin-1").encode("unicode_escape").decode()


def _as_bytes(text):
    return text.encode().decode("unicode_escape").encode("latin-1")


@cache
def _sections(path):
    parts = re.split(r"^=== (.*)\n", path.read_text() if path.exists() else "", flags=re.MULTILINE)
    return dict(zip(parts[1::2], parts[2::2], strict=True))


class Recording:
    """The replies of one server in one test. Each line has a step, or a request, a tab and a reply."""

    def __init__(self, test, server):
        self._test = test
        self._path = test.path.parent / "replies" / f"{test.path.stem}.txt"
        self._name = f"{name_of_both(test.name)}: {server}"

    def read(self):
        """Return the lists of replies by step and request."""
        assert self._name in _sections(self._path), f"{self._name} is not recorded; {_HINT}"
        replies = defaultdict(list)
        step = ""
        for line in _sections(self._path)[self._name].splitlines():
            if line.startswith("--- "):
                step = line.removeprefix("--- ").rstrip()
            else:
                request, _, reply = line.partition("\t")
                replies[step, request].append(_as_bytes(reply))
        return dict(replies)

    def write(self, replies):
        lines = []
        last_step = ""
        for (step, request), all_replies in replies.items():
            if step != last_step:
                lines.append(f"--- {step}\n")
                last_step = step
            while len(all_replies) > 1 and all_replies[-1] == all_replies[-2]:
                all_replies.pop()
            lines += (f"{request}\t{as_text(reply)}".removesuffix("\t") + "\n" for reply in all_replies)
        sections = _sections(self._path) | {self._name: "".join(lines)}
        kept = sorted(name for name in sections if hasattr(self._test.module, re.match(r"\w+", name)[0]))
        self._path.parent.mkdir(exist_ok=True)
        self._path.write_text("".join(f"=== {name}\n{sections[name]}" for name in kept))
        _sections.cache_clear()


class StandIn:
    """Listens on `port`. A subclass knows where the requests and replies of one protocol end."""

    def __init__(self, recording, real_port=None):
        self.real_port = real_port
        self.requests = []
        """All that have come, as text."""
        self.held = 0
        """How many requests have come while it hung."""
        self.clients = {}
        """The open connections, by their number. The first has 1."""
        self.accepted = 0
        self._recording = recording
        self._replies = {} if real_port else recording.read()
        self._steps = [""]
        self._turns = Counter()
        self._unrecorded = []
        self._to_real = {}
        self._lock = asyncio.Lock()
        self._answers = asyncio.Event()
        self._answers.set()
        self._tasks = []
        self._listener = None
        self._reserved = socket.socket()  # so that nobody else gets the port while the stand-in is stopped
        self._reserved.setsockopt(socket.SOL_SOCKET, socket.SO_REUSEPORT, 1)
        self._reserved.bind(("127.0.0.1", 0))
        self.port = self._reserved.getsockname()[1]

    # --- for tests --------------------------------------------------------------------------------------

    async def start(self):
        self._listener = await asyncio.start_server(self._accept, "127.0.0.1", self.port, reuse_port=True)

    def stop(self):
        """Refuse connections until `start`. The data stay."""
        self._listener.close()
        self.disconnect()

    def hang(self):
        """Hold back all replies until `resume`."""
        self._answers.clear()

    def resume(self):
        self._answers.set()

    def disconnect(self):
        for client in self.clients.values():
            client.transport.abort()

    # --- for subclasses ---------------------------------------------------------------------------------

    async def read_request(self, reader):
        """Return the next request as text that is the same in each run, and as it was sent."""
        raise NotImplementedError

    async def read_reply(self, reader, request):
        """Return the real server's whole reply."""
        raise NotImplementedError

    def essence(self, request, reply):
        """Return the part of a reply that is the same in each run and version of the server."""
        return reply

    def is_in_background(self, request):
        """Return whether a client may send this in any step. It then gets the reply of an earlier one."""
        return False

    async def step(self, what, change):
        """Begin a step, for which `change` is awaited only if the server is real."""
        async with self._lock:
            if self.real_port:
                await change()
            self._steps.append(f"{len(self._steps)}. {what}".rstrip())

    async def reply(self, number, request, data):
        """Return the reply to a request on this connection; None if there is none."""
        key = self._steps[-1], request
        if self.real_port:
            reply = await self.ask_real(number, request, data)
            self._replies.setdefault(key, []).append(reply)
            return reply
        if replies := self._replies.get(key):
            self._turns[key] += 1
            return replies[min(self._turns[key], len(replies)) - 1]
        for step in reversed(self._steps if self.is_in_background(request) else ()):
            if replies := self._replies.get((step, request)):
                return replies[-1]
        return None

    async def ask_real(self, number, request, data):
        reader, writer = self._to_real[number]
        writer.write(data)
        return await self.read_reply(reader, request)

    # --- connections ------------------------------------------------------------------------------------

    def _accept(self, reader, writer):
        self.accepted += 1
        self._tasks.append(asyncio.create_task(self._serve(self.accepted, reader, writer)))

    async def _serve(self, number, reader, writer):
        try:
            if self.real_port:
                self._to_real[number] = await asyncio.open_connection("127.0.0.1", self.real_port)
            self.clients[number] = writer
            with suppress(OSError, asyncio.IncompleteReadError):
                while await self._answer(number, reader, writer):
                    pass
        finally:
            self.clients.pop(number, None)
            writer.close()
            if number in self._to_real:
                self._to_real[number][1].close()

    async def _answer(self, number, reader, writer):
        """Return whether the connection stays open."""
        request, data = await self.read_request(reader)
        self.requests.append(request)
        is_held = not self._answers.is_set()
        self.held += is_held
        await self._answers.wait()
        async with self._lock:
            reply = await self.reply(number, request, data)
        if reply is None:
            if not (is_held or self.is_in_background(request)):  # these may not have reached the real server
                self._unrecorded.append(f"{request} (step {self._steps[-1] or 0})")
            return False
        if not writer.is_closing():
            writer.write(reply.removesuffix(CLOSED))
        return not reply.endswith(CLOSED)

    async def finish(self):
        """End all connections, and record or check the replies."""
        self.stop()
        self._reserved.close()
        await asyncio.sleep(0)  # a task that is cancelled before it has begun would not close its connection
        for task in self._tasks:
            task.cancel()
        ends = await asyncio.gather(*self._tasks, return_exceptions=True)
        assert not [end for end in ends if isinstance(end, Exception)]
        assert not self._unrecorded, f"no reply to {self._unrecorded}; {_HINT}"
        if self.real_port and os.environ.get("RECORD_REPLIES"):
            self._recording.write(self._replies)
        elif self.real_port:
            self._compare(self._recording.read())

    def _compare(self, recorded):
        for step, request in recorded.keys() & self._replies.keys():
            old = self.essence(request, recorded[step, request][0])
            new = self.essence(request, self._replies[step, request][0])
            assert new == old, f"the server answers {request} with {new}, not with {old}; {_HINT}"
