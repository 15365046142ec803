"""A client of another host's control socket, through `ssh HOST vacnet relay`.

The admin's own ssh runs, with their configuration, agent and jump hosts. Its command line has nothing from
outside but the host, which is checked and follows `--`. All else travels on its stdin.
"""

from __future__ import annotations

import re
import shlex
import socket
import subprocess
import sys
import tempfile
import threading
from collections.abc import Iterator, Sequence
from contextlib import ExitStack, contextmanager, suppress
from pathlib import Path
from typing import IO

import msgspec

from vacnet.api.answers import Route
from vacnet.api.client import Client, ClientError
from vacnet.cli.hosts.messages import GREETING, LINE_BYTES_MAX, Reply, Request, Wanted
from vacnet.config.text import clean
from vacnet.exits import Exit
from vacnet.problems import Problem

HOST = re.compile(r"[A-Za-z0-9_:][A-Za-z0-9_.:-]{0,252}")
"""A name or an address. ssh puts it into the shell commands of ProxyCommand and Match exec."""
OPTIONS = ("-T", "-o", "ConnectTimeout=15", "-o", "ServerAliveInterval=15")
LOGIN_LINES_MAX = 1000
LOGIN_SECONDS = 30.0
END_SECONDS = 5.0
SSH_FAILED, NOT_FOUND = 255, 127
USUAL_CONFIG = "/etc/vacnet"
_RUNNING: set[subprocess.Popen[bytes]] = set()


def end_all() -> None:
    """End the ssh of every thread, so that none of them waits any longer."""
    for ssh in _RUNNING.copy():
        ssh.kill()


@contextmanager
def _killed_after(seconds: float | None, ssh: subprocess.Popen[bytes]) -> Iterator[threading.Event]:
    """Kill ssh if the block takes too long; yield an event that says whether it did."""
    is_late = threading.Event()

    def expire() -> None:
        is_late.set()
        ssh.kill()

    timer = threading.Timer(seconds or 0.0, expire)
    if seconds is not None:
        timer.start()
    try:
        yield is_late
    finally:
        timer.cancel()


def remote_command() -> str:
    """Return what runs on the other host. Its PATH may lack vacnet, which is probably where it is here."""
    here = shlex.quote(str(Path(sys.executable).parent))
    return shlex.join(("sh", "-c", f'PATH="$PATH":{here} exec vacnet relay'))


def host_for(route: Route) -> str:
    """Return the first of a route's names that ssh can use, or else its address.

    Raises:
        ClientError: none of them is a host.
    """
    names = [name for name in route.hosts if HOST.fullmatch(name)]
    address = route.address if HOST.fullmatch(route.address) else ""
    host = next((name for name in names if not address or _is_known(name, address)), address)
    if not host:
        text = f"{route.hosts[0]!r} is no host name, and the factory's address is not known"
        raise ClientError("ssh.no-host", text, "log in to its host yourself", exit_code=Exit.NO_INPUT)
    return host


def _is_known(name: str, address: str) -> bool:
    """Return whether ssh's configuration says how to reach a name, or the resolver does."""
    by_name, by_address = _ssh_settings(name), _ssh_settings(address)
    has_proxy = any(by_name.get(key) != by_address.get(key) for key in ("proxyjump", "proxycommand"))
    if has_proxy or by_name.get("hostname", name).lower() != name.lower():
        return True
    with suppress(OSError, UnicodeError):
        return bool(socket.getaddrinfo(name, None))
    return False


def _ssh_settings(host: str) -> dict[str, str]:
    try:
        printed = subprocess.run(  # noqa: S603 (the host was checked)
            ("ssh", "-G", "--", host),  # noqa: S607 (the admin's own)
            stdin=subprocess.DEVNULL,
            capture_output=True,
            timeout=END_SECONDS,
            check=False,
        ).stdout
    except (OSError, subprocess.TimeoutExpired):  # the connection will fail too, and say why
        return {}
    return dict(line.partition(" ")[::2] for line in printed.decode(errors="replace").splitlines())


class SshClient(Client):
    """Connects at the first request, and again if the connection was lost. `close` it after use."""

    def __init__(
        self, route: Route, timeout_seconds: float, words: Sequence[str], *, may_prompt: bool
    ) -> None:
        """`words` is the command to suggest if there is no access; with `may_prompt`, ssh may prompt."""
        super().__init__(route.socket, timeout_seconds)
        self._route, self._words, self._may_prompt = route, words, may_prompt
        self._host = host_for(route)
        self._open = ExitStack()
        self._ssh: subprocess.Popen[bytes] | None = None

    def close(self) -> None:
        if self._ssh is not None:
            self._ssh.terminate()
        self._ssh = None
        with suppress(OSError):  # what was not sent is of no use any more
            self._open.close()

    def fetch(self, path: str, order: bytes | None = None, *, endless: bool = False) -> Iterator[bytes]:
        """Yield the pieces of an answer. The connection stays open only if all of them were read."""
        reply = None
        try:
            ssh = self._ssh or self._connect()
            self._send(ssh, Request(path, order, endless, self.timeout_seconds))
            seconds = None if endless else self.timeout_seconds + LOGIN_SECONDS
            while (reply := self._receive(ssh, seconds)).data:
                yield reply.data
        finally:
            if reply is None or reply.data:
                self.close()
        if problem := reply.problem:
            told = Problem(problem.code, clean(problem.text), clean(problem.remedy)).about(f"on {self._host}")
            known = next((code for code in Exit if code and code == reply.exit_code), Exit.FAILED)
            raise ClientError(told, exit_code=known)

    def _connect(self) -> subprocess.Popen[bytes]:
        """Log in. The ssh for a jump host ignores BatchMode, so it gets no terminal to prompt on."""
        batch = () if self._may_prompt else ("-o", "BatchMode=yes")
        self._errors: IO[bytes] = self._open.enter_context(tempfile.TemporaryFile())  # noqa: SIM115 (see close)
        command = ("ssh", *OPTIONS, *batch, "--", self._host, remote_command())
        try:
            ssh = subprocess.Popen(  # noqa: S603 (the host was checked)
                command,
                stdin=subprocess.PIPE,
                stdout=subprocess.PIPE,
                stderr=self._errors,
                start_new_session=not self._may_prompt,
            )
        except OSError as error:
            text = f"ssh cannot be run ({error.strerror})"
            raise ClientError("ssh.missing", text, f"install it, or {self._by_hand()}") from error
        route, self._ssh = self._route, self._open.enter_context(ssh)
        _RUNNING.add(ssh)
        self._open.callback(_RUNNING.discard, ssh)
        self._send(ssh, Wanted(route.factory, bool(route.address), route.socket, route.config))
        seconds = None if self._may_prompt else LOGIN_SECONDS
        if not any(self._line(ssh, seconds).endswith(GREETING) for _ in range(LOGIN_LINES_MAX)):
            raise self._bad_answer()
        return ssh

    def _send(self, ssh: subprocess.Popen[bytes], message: Wanted | Request) -> None:
        assert ssh.stdin is not None  # noqa: S101 (it is a pipe)
        with suppress(OSError):  # ssh has ended, and the next read says why
            ssh.stdin.write(msgspec.json.encode(message) + b"\n")
            ssh.stdin.flush()

    def _receive(self, ssh: subprocess.Popen[bytes], seconds: float | None) -> Reply:
        try:
            return msgspec.json.decode(self._line(ssh, seconds), type=Reply)
        except msgspec.MsgspecError as error:
            raise self._bad_answer() from error

    def _line(self, ssh: subprocess.Popen[bytes], seconds: float | None) -> bytes:
        """Return the next line. A login can hang for ever, on a home directory for example."""
        assert ssh.stdout is not None  # noqa: S101 (it is a pipe)
        with _killed_after(seconds, ssh) as is_late:
            if line := ssh.stdout.readline(LINE_BYTES_MAX):
                return line
        if is_late.is_set():
            text = f"{self._host} did not answer through ssh within {seconds:g} s"
            raise ClientError("ssh.timeout", text, self._by_hand(), exit_code=Exit.TOO_SLOW)
        with suppress(subprocess.TimeoutExpired):
            ssh.wait(END_SECONDS)
        self._errors.seek(max(0, self._errors.seek(0, 2) - 1000))
        said = self._errors.read(1000).decode(errors="replace").strip().splitlines()
        raise self._explain_end(ssh.returncode, clean(said[-1].rstrip(".")) if said else "it said nothing")

    def _explain_end(self, code: int | None, said: str) -> ClientError:
        host = self._host
        if code == NOT_FOUND:
            text = f"vacnet is not in the PATH that ssh gets on {host}"
            return ClientError(
                "ssh.no-vacnet", text, f"link it into /usr/local/bin there, or {self._by_hand()}"
            )
        if code == Exit.WRONG_USE:
            text = f"vacnet on {host} is too old for --factory"
            return ClientError("ssh.too-old", text, self._by_hand(), exit_code=Exit.PROTOCOL)
        if code != SSH_FAILED:
            return ClientError("ssh.ended", f"vacnet on {host} ended unexpectedly ({said})", self._by_hand())
        is_refused = "Permission denied" in said or "Host key verification" in said
        return ClientError(
            "ssh.refused" if is_refused else "ssh.failed",
            f"ssh to {host} failed ({said})",
            f"`ssh {host}` must log you in{'' if self._may_prompt else ' without asking'}, as ~/.ssh/config "
            f"says; or {self._by_hand()}",
            exit_code=Exit.NO_PERMISSION if is_refused else Exit.NO_DAEMON,
        )

    def _bad_answer(self) -> ClientError:
        text = f"what answers on {self._host} is not vacnet"
        return ClientError("ssh.bad-answer", text, self._by_hand(), exit_code=Exit.PROTOCOL)

    def _by_hand(self) -> str:
        config = () if self._route.config in {"", USUAL_CONFIG} else ("--config", self._route.config)
        return clean(f"run `{shlex.join(('vacnet', *self._words, *config))}` on that host")
