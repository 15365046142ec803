"""A command on another host with pipes to it, through the admin's own ssh, and why it failed.

ssh runs with the admin's configuration, agent and jump hosts. Its command line has nothing from outside but
the host, which is checked and follows `--`. All else travels on its stdin.
"""

from __future__ import annotations

import shlex
import subprocess
import sys
import tempfile
import threading
from collections.abc import Iterator, Sequence
from contextlib import ExitStack, contextmanager, suppress
from pathlib import Path
from typing import Self

from vacnet.api.client import ClientError
from vacnet.config.text import clean
from vacnet.exits import Exit
from vacnet.site.ssh.messages import LINE_BYTES_MAX

OPTIONS = ("-T", "-o", "ConnectTimeout=15", "-o", "ServerAliveInterval=15")
NOT_INTERACTIVE = (
    "-oRemoteCommand=none",
    "-oPermitLocalCommand=no",
    "-oClearAllForwardings=yes",
    "-oForwardX11=no",
    "-oControlMaster=no",
)
"""Turns off what admins set for their own logins, as scp and sftp do. A shared connection is used but never
opened, because the admin's later logins through it would lack their forwardings. `ForwardAgent` still
applies, because sudo may authenticate through it."""
BATCH = ("-o", "BatchMode=yes")
HOST_DOWN = ("No route to host", "Connection timed out", "Host is down")
LOGIN_LINES_MAX = 1000
LOGIN_SECONDS = 30.0
ANSWER_SECONDS = 60.0
END_SECONDS = 5.0
SSH_FAILED = 255
NOT_FOUND = 127
ENDING = threading.Event()
"""Set while the threads of an interrupted command end; no connection is made then."""
_RUNNING: set[subprocess.Popen[bytes]] = set()


def end_all() -> None:
    """End the ssh of every thread, so that none of them waits any longer."""
    for ssh in _RUNNING.copy():
        with suppress(PermissionError):  # a command on this host has become root
            ssh.kill()


def ssh_command(host: str, remote: str, *options: str) -> tuple[str, ...]:
    return ("ssh", *OPTIONS, *NOT_INTERACTIVE, *options, "--", host, remote)


def with_path(script: str) -> str:
    """Return what runs a script on a host. Its PATH may lack vacnet, which is probably where it is here."""
    here = shlex.quote(str(Path(sys.executable).parent))
    return shlex.join(("sh", "-c", f'PATH="$PATH":{here}; {script}'))


class Connection:
    """A running command. `close` it after use. Its methods raise only `ClientError`."""

    def __init__(
        self, host: str, command: Sequence[str], by_hand: str = "", *, may_prompt: bool = False
    ) -> None:
        """Start a command; `by_hand` says what the admin can do if there is no access.

        The ssh for a jump host ignores BatchMode, so without `may_prompt` it gets no terminal to prompt on.
        """
        self.host = host
        self._by_hand = by_hand
        self._may_prompt = may_prompt
        self._open = ExitStack()
        try:
            self._errors = self._open.enter_context(tempfile.TemporaryFile())  # noqa: SIM115 (see close)
            process = subprocess.Popen(  # noqa: S603 (the host was checked)
                command,
                stdin=subprocess.PIPE,
                stdout=subprocess.PIPE,
                stderr=self._errors,
                start_new_session=not may_prompt,
            )
        except OSError as error:
            self._open.close()
            text = f"ssh cannot be run ({error.strerror})"
            raise ClientError("ssh.missing", text, self._or_by_hand("install an ssh client")) from error
        self._process = self._open.enter_context(process)
        _RUNNING.add(process)
        self._open.callback(_RUNNING.discard, process)
        if ENDING.is_set():
            process.kill()

    def __enter__(self) -> Self:
        """Return itself."""
        return self

    def __exit__(self, *_: object) -> None:
        """Close it."""
        self.close()

    def close(self) -> None:
        with suppress(PermissionError):  # it has become root, and ends with its stdin
            self._process.terminate()
        with suppress(OSError):  # what was not sent is of no use any more
            self._open.close()

    def send(self, data: bytes, seconds: float | None = ANSWER_SECONDS) -> None:
        assert self._process.stdin is not None  # noqa: S101 (it is a pipe)
        with self._time_limit(seconds), suppress(OSError):  # it has ended, and the next read says why
            self._process.stdin.write(data)
            self._process.stdin.flush()

    def line(self, seconds: float | None = ANSWER_SECONDS, limit: int = LINE_BYTES_MAX) -> bytes:
        """Return the next line. A login can hang for ever, on a home directory for example."""
        assert self._process.stdout is not None  # noqa: S101 (it is a pipe)
        with self._time_limit(seconds):
            line = self._process.stdout.readline(limit)
        if line:
            return line
        with suppress(subprocess.TimeoutExpired):
            self._process.wait(END_SECONDS)
        self._errors.seek(max(0, self._errors.seek(0, 2) - 1000))
        said = self._errors.read(1000).decode(errors="replace").strip().splitlines()
        last = clean(said[-1].rstrip(".")) if said else "no error message"
        raise self.explain_end(self._process.returncode, last)

    def await_greeting(self, greeting: bytes, seconds: float | None) -> None:
        """Skip what the login shell prints."""
        if not any(self.line(seconds).endswith(greeting) for _ in range(LOGIN_LINES_MAX)):
            raise self.bad_answer()

    def explain_end(self, code: int | None, said: str) -> ClientError:
        host = self.host
        if code == NOT_FOUND:
            text = f"vacnet is not in the PATH of ssh logins on {host}"
            return ClientError(
                "ssh.no-vacnet",
                text,
                self._or_by_hand("create a link to vacnet in /usr/local/bin on that host"),
            )
        if code != SSH_FAILED:
            return ClientError("ssh.ended", f"vacnet on {host} ended unexpectedly ({said})", self._by_hand)
        is_refused = "Permission denied" in said or "Host key verification" in said
        how = "" if self._may_prompt else " without a prompt"
        remedy = f"check ~/.ssh/config, and make sure that `ssh {host}` logs you in{how}"
        if said.endswith(HOST_DOWN):
            remedy = "the host seems to be down, so repeat the command when it is back"
        return ClientError(
            "ssh.refused" if is_refused else "ssh.failed",
            f"ssh to {host} failed ({said})",
            self._or_by_hand(remedy, ";"),
            exit_code=Exit.NO_PERMISSION if is_refused else Exit.NO_DAEMON,
        )

    def bad_answer(self) -> ClientError:
        text = f"the response from {self.host} did not come from vacnet"
        return ClientError("ssh.bad-answer", text, self._by_hand, exit_code=Exit.PROTOCOL)

    def _or_by_hand(self, remedy: str, separator: str = ",") -> str:
        return f"{remedy}{separator} or {self._by_hand}" if self._by_hand else remedy

    @contextmanager
    def _time_limit(self, seconds: float | None) -> Iterator[None]:
        """Kill the command and raise ClientError if the block takes too long."""
        is_late = threading.Event()

        def expire() -> None:
            is_late.set()
            with suppress(PermissionError):
                self._process.kill()

        timer = threading.Timer(seconds or 0.0, expire)
        if seconds is not None:
            timer.start()
        try:
            yield
        finally:
            timer.cancel()
        if is_late.is_set():
            text = f"{self.host} did not respond over ssh within {seconds:g} s"
            raise ClientError("ssh.timeout", text, self._by_hand, exit_code=Exit.TOO_SLOW)
