"""One host of a push: the connection to its far end, and what has become of it."""

from __future__ import annotations

import threading
from collections.abc import Callable, Sequence
from typing import Protocol

from vacnet.api.client import ClientError
from vacnet.command_errors import CommandError
from vacnet.config.text import clean
from vacnet.exits import Exit
from vacnet.problems import Problem
from vacnet.site.push.far.check import REFUSED
from vacnet.site.push.far.messages import (
    CANNOT_START,
    LINE_BYTES_MAX,
    Compare,
    Reply,
    Request,
    Starts,
    Survey,
    decode,
    encode,
)
from vacnet.site.ssh.side_by_side import Failure, side_by_side

ANSWER_SECONDS = 300.0
"""A host reads all its files for most answers."""
OPEN_MAX = 256
"""So many hosts stay logged in from one step to the next. The others log in again for each step."""
UNREACHED = frozenset({"ssh.failed", "ssh.timeout"})
_EXIT_CODES = {
    REFUSED: Exit.BAD_SETTINGS,
    CANNOT_START: Exit.BAD_SETTINGS,
    "push.no-permission": Exit.NO_PERMISSION,
}


class Pipes(Protocol):
    """The stdin and stdout of a far end."""

    def send(self, data: bytes, seconds: float) -> None: ...

    def line(self, seconds: float, limit: int) -> bytes: ...

    def close(self) -> None: ...


class Destination:
    """A settings directory on some host. It connects at the first request; `close` it after use."""

    wanted: Compare
    survey: Survey
    """How it differs from `wanted`."""

    def __init__(self, name: str, connect: Callable[[], Pipes]) -> None:
        self.name = name
        self._connect = connect
        self._pipes: Pipes | None = None
        self._turn = threading.Lock()
        self.is_compared = False
        """Whether it has a `survey`."""
        self.is_new = False
        """Whether this push sets the host up, so that it has no earlier settings."""
        self.is_named = False
        """Whether the admin has named it."""
        self.is_live = False
        """Whether its factory is."""
        self.has_just_left: Callable[[], bool] = lambda: False
        """Waits until gossip either hears from its factory again, or notices that it is gone."""
        self.delivers: Callable[[], bool] = lambda: False
        """Asks whether it delivers pushes. Only the pushing host is asked."""
        self.may_be_away = False
        self.error: Failure | None = None
        """Why it takes no further part."""
        self.warnings: tuple[str, ...] = ()
        self.starts = Starts()
        self.has_switched = False
        self.old_tree = ""

    @property
    def is_away(self) -> bool:
        """Whether it is off, and may be."""
        return self.is_unreached and self.may_be_away and not self.is_live

    @property
    def is_unreached(self) -> bool:
        return self.error is not None and self.error.problem.code in UNREACHED

    def is_down(self) -> bool:
        """Return whether its factory is not live. If it was when the push began, this may take a while."""
        return not self.is_live or (self.is_unreached and self.has_just_left())

    @property
    def failure(self) -> Failure | None:
        """Its error, if that makes the push fail."""
        return None if self.is_away else self.error

    def ask(self, request: Request) -> Reply:
        """Return the far end's answer; raise its problem, or that of the connection."""
        with self._turn:
            try:
                self._pipes = self._pipes or self._connect()
                self._pipes.send(encode(request), ANSWER_SECONDS)
                reply = decode(self._pipes.line(ANSWER_SECONDS, LINE_BYTES_MAX), Reply)
            except ClientError:
                self._disconnect()
                raise
            except ValueError as error:
                self._disconnect()
                raise self.bad_answer() from error
        if reply.problem:
            raise as_error(reply.problem)
        return reply

    def compare(self, wanted: Compare) -> Survey:
        if (survey := self.ask(wanted).survey) is None:
            raise self.bad_answer()
        self.wanted = wanted
        self.survey = survey
        self.is_compared = True
        return survey

    def bad_answer(self) -> CommandError:
        text = f"the response from {self.name} was incomplete, or did not come from vacnet"
        return CommandError("push.bad-answer", text, exit_code=Exit.PROTOCOL)

    def close(self) -> None:
        with self._turn:
            self._disconnect()

    def _disconnect(self) -> None:
        pipes = self._pipes
        self._pipes = None
        if pipes is not None:
            pipes.close()


def as_error(problem: Problem) -> CommandError:
    """Return the problem of another host, safe to print."""
    told = Problem(clean(problem.code), clean(problem.text), clean(problem.remedy))
    return CommandError(told, exit_code=_EXIT_CODES.get(told.code))


def on_each(hosts: Sequence[Destination], work: Callable[[Destination], object], doing: str) -> None:
    """Work on the hosts that have had no error, side by side, and note their errors."""
    active = [host for host in hosts if host.error is None]
    stay_open = set(hosts[:OPEN_MAX])

    def attempt(host: Destination) -> None:
        try:
            work(host)
        finally:
            if host not in stay_open:
                host.close()

    for host, error in zip(active, side_by_side(active, attempt, doing), strict=True):
        host.error = error
