"""The factory's client for the fork server, which starts supervisors.

A request is one packet, and so is its answer. The machine's directory in both shows which belong together.
The fork server exits when our socket is closed.
"""

from __future__ import annotations

import asyncio
import contextlib
import os
import socket
import subprocess
import sys
from collections.abc import Collection
from pathlib import Path

import vacnet
from vacnet.machines.driver import UnavailableError

ANSWER_SECONDS = 30.0
"""How long to wait for an answer. It takes milliseconds, or seconds if a busy disk delays fsync."""
SERVERS_MAX = 3
"""How many fork servers to try for one machine, in case they are killed."""
_PACKET_BYTES_MAX = 8192
_ENVIRONMENT = ("LD_LIBRARY_PATH",)
"""Variables that the Python interpreter may need to start. They are not passed on to payloads."""
_PROGRAM = """
import sys
sys.path.insert(0, sys.argv.pop())
from {module} import main
main()
"""


def small_python(module: str, *words: str) -> tuple[list[str], dict[str, str]]:
    """Return the command and variables that run `main` of a module in an interpreter that loads little."""
    flags = ("-I", "-S", "-B", "-X", "no_debug_ranges")
    root = str(Path(vacnet.__file__).parent.parent)
    variables = {name: os.environ[name] for name in _ENVIRONMENT if name in os.environ}
    return [sys.executable, *flags, "-c", _PROGRAM.format(module=module), *words, root], variables


class ForkServer:
    """Starts supervisors through a fork server, which is itself started on first use."""

    def __init__(self, streams: Collection[int] = ()) -> None:
        """`streams` are file descriptors that supervisors inherit."""
        self._streams = streams
        self._socket: socket.socket | None = None
        self._process: subprocess.Popen[bytes] | None = None
        self._waiting: dict[str, asyncio.Future[str]] = {}

    async def ask(self, directory: Path, more_seconds: float = 0.0) -> str:
        """Start a supervisor for the machine in `directory`, and return its answer (see `supervisor.run`).

        `more_seconds` is how long the machine's services may take to start.

        Raises:
            UnavailableError: no supervisor answered.
        """
        text = f"could not start a supervisor process for the machine in {directory}"
        seconds = ANSWER_SECONDS + more_seconds
        try:
            for _ in range(SERVERS_MAX):
                with contextlib.suppress(BrokenPipeError, ConnectionResetError):
                    return await self._ask_once(str(directory), seconds)
        except OSError as error:  # including TimeoutError
            if not self._waiting:
                self.close()  # it may hang; it has no state, so the next start can use a new one
            if error.strerror:
                raise UnavailableError("supervisor.cannot-start", f"{text}: {error.strerror}") from error
            text += f": no answer within {seconds:g} s"
            raise UnavailableError("supervisor.no-answer", text, "check this host's load and disk") from error
        text += ", because the process that starts supervisors keeps dying"
        raise UnavailableError("supervisor.server-dies", text, "see the factory's log")

    async def _ask_once(self, directory: str, seconds: float) -> str:
        if self._socket is None:
            self._socket = self._start()
        try:
            self._socket.send(directory.encode())
        except (BrokenPipeError, ConnectionResetError):
            self.close()  # it has died, and the event loop has not noticed yet: the next try starts a new one
            raise
        answer: asyncio.Future[str] = asyncio.get_running_loop().create_future()
        self._waiting[directory] = answer
        try:
            async with asyncio.timeout(seconds):
                return await answer
        finally:
            self._waiting.pop(directory, None)

    def close(self) -> None:
        """End the fork server. Supervisors keep running."""
        if self._socket is not None:
            asyncio.get_running_loop().remove_reader(self._socket)
            self._socket.close()
            self._socket = None
        if self._process is not None:
            self._process.kill()
            self._process.wait()
            self._process = None
        for answer in self._waiting.values():
            if not answer.done():
                answer.set_exception(ConnectionResetError("the fork server exited"))

    def _start(self) -> socket.socket:
        ours, theirs = socket.socketpair(socket.AF_UNIX, socket.SOCK_SEQPACKET)
        ours.setblocking(False)  # noqa: FBT003 (socket's own signature)
        handles = (theirs.fileno(), *self._streams)
        command, variables = small_python("vacnet.drivers.process.supervisor", *map(str, handles))
        with theirs:
            self._process = subprocess.Popen(  # noqa: S603 (all arguments are ours)
                command,
                stdin=subprocess.DEVNULL,
                stdout=subprocess.DEVNULL,
                env=variables,
                pass_fds=handles,
                start_new_session=True,
                cwd="/",
            )
        asyncio.get_running_loop().add_reader(ours, self._receive, ours)
        return ours

    def _receive(self, ours: socket.socket) -> None:
        try:
            packet = ours.recv(_PACKET_BYTES_MAX)
        except BlockingIOError:
            return
        except ConnectionResetError:
            packet = b""
        if not packet:
            self.close()
            return
        directory, _, text = packet.decode(errors="replace").partition("\0")
        answer = self._waiting.get(directory)
        if answer is not None and not answer.done():
            answer.set_result(text)
