"""A client of another host's control socket, through `ssh HOST vacnet relay`."""

from __future__ import annotations

import shlex
import threading
from abc import ABC, abstractmethod
from collections.abc import Iterator, Sequence
from typing import TypeVar

import msgspec

from vacnet.api.answers import Route
from vacnet.api.client import Client, ClientError
from vacnet.config.text import clean
from vacnet.exits import Exit
from vacnet.problems import Problem
from vacnet.site.ssh.connection import BATCH, LOGIN_SECONDS, Connection, ssh_command, with_path
from vacnet.site.ssh.messages import GREETING, Reply, Request, Wanted
from vacnet.site.ssh.names import host_for

USUAL_CONFIG = "/etc/vacnet"
_Answer = TypeVar("_Answer", bound=msgspec.Struct)


class _Relay(Connection):
    def explain_end(self, code: int | None, said: str) -> ClientError:
        if code != Exit.WRONG_USE:
            return super().explain_end(code, said)
        text = f"vacnet on {self.host} is too old for --factory"
        return ClientError("ssh.too-old", text, self._by_hand, exit_code=Exit.PROTOCOL)


class RelayClient(Client, ABC):
    """Connects at the first request, and again if the connection was lost. `close` it after use."""

    def __init__(self, host: str, socket: str, timeout_seconds: float) -> None:
        super().__init__(socket, timeout_seconds)
        self._host = host
        self._relay: Connection | None = None
        self._turn = threading.Lock()

    def close(self) -> None:
        if self._relay is not None:
            self._relay.close()
        self._relay = None

    def ask(self, path: str, order: bytes | None, answer: type[_Answer]) -> _Answer:
        with self._turn:
            return super().ask(path, order, answer)

    def fetch(self, path: str, order: bytes | None = None, *, endless: bool = False) -> Iterator[bytes]:
        """Yield the pieces of an answer. The connection stays open only if all of them were read."""
        reply = None
        try:
            relay = self._relay or self._connect()
            self._say(relay, Request(path, order, endless, self.timeout_seconds))
            seconds = None if endless else self.timeout_seconds + LOGIN_SECONDS
            while (reply := _reply(relay, seconds)).data:
                yield reply.data
        finally:
            if reply is None or reply.data:
                self.close()
        if problem := reply.problem:
            told = Problem(problem.code, clean(problem.text), clean(problem.remedy)).about(f"on {self._host}")
            known = next((code for code in Exit if code and code == reply.exit_code), Exit.FAILED)
            raise ClientError(told, exit_code=known)

    @abstractmethod
    def _connect(self) -> Connection:
        """Start a relay as `_relay`, and tell it which factory is wanted."""

    def _say(self, relay: Connection, message: Wanted | Request) -> None:
        relay.send(msgspec.json.encode(message) + b"\n", None)


def _reply(relay: Connection, seconds: float | None) -> Reply:
    try:
        return msgspec.json.decode(relay.line(seconds), type=Reply)
    except msgspec.MsgspecError as error:
        raise relay.bad_answer() from error


class SshClient(RelayClient):
    """Asks a factory as the user who logs in."""

    def __init__(
        self, route: Route, timeout_seconds: float, words: Sequence[str], *, may_prompt: bool
    ) -> None:
        """`words` is the command to suggest if there is no access; with `may_prompt`, ssh may prompt."""
        super().__init__(host_for(route), route.socket, timeout_seconds)
        self._route = route
        self._words = words
        self._may_prompt = may_prompt

    def _connect(self) -> Connection:
        route = self._route
        may_prompt = self._may_prompt
        command = ssh_command(self._host, with_path("exec vacnet relay"), *(() if may_prompt else BATCH))
        relay = self._relay = _Relay(self._host, command, self._by_hand(), may_prompt=may_prompt)
        self._say(relay, Wanted(route.factory, bool(route.address), route.socket, route.config))
        relay.await_greeting(GREETING, None if may_prompt else LOGIN_SECONDS)
        return relay

    def _by_hand(self) -> str:
        config = () if self._route.config in {"", USUAL_CONFIG} else ("--config", self._route.config)
        return clean(f"run `{shlex.join(('vacnet', *self._words, *config))}` on that host")
