"""`vacnet relay`: the far end of ssh. It passes requests from stdin to a control socket on this host.

Each request and each reply is one line of JSON, so no name or reason is ever read by a shell. The relay has
the rights of the user who logged in, and no others.
"""

from __future__ import annotations

import os
import queue
import sys
import threading
from collections.abc import Iterable, Iterator
from contextlib import suppress
from pathlib import Path

import msgspec

from vacnet.api.client import CHUNK_BYTES, Client, ClientError
from vacnet.cli.app import FactoryOptions
from vacnet.cli.connect import find_socket
from vacnet.command_errors import CommandError
from vacnet.exits import Exit
from vacnet.site.ssh.messages import DOCTOR, GREETING, LINE_BYTES_MAX, Reply, Request, Wanted

OTHER_CONFIGS = Path("/etc"), "vacnet-*"
"""Where the manual puts the settings of a second factory."""


def relay() -> int:
    """Answer requests until stdin is closed."""
    lines: queue.SimpleQueue[bytes] = queue.SimpleQueue()
    threading.Thread(target=_read_requests, args=(lines,), daemon=True).start()
    _write(GREETING)
    try:
        wanted = msgspec.json.decode(lines.get(), type=Wanted)
        while True:
            _reply(_answer(wanted, msgspec.json.decode(lines.get(), type=Request)))
    except msgspec.MsgspecError as error:
        text = f"this is not a valid vacnet request ({error})"
        remedy = "`vacnet relay` is used only by --factory, and needs the same release on both hosts"
        raise CommandError("relay.bad-request", text, remedy, exit_code=Exit.PROTOCOL) from error


def _read_requests(lines: queue.SimpleQueue[bytes]) -> None:
    """End the process when the other side has gone, even while a log is followed that stays silent."""
    with open(sys.stdin.fileno(), "rb", closefd=False) as stdin:  # sys.stdin's lock would block the exit
        while line := stdin.readline(LINE_BYTES_MAX):
            lines.put(line)
    os._exit(Exit.OK)


def _write(line: bytes) -> None:
    sys.stdout.buffer.write(line)
    sys.stdout.buffer.flush()


def _reply(chunks: Iterable[bytes]) -> None:
    end = Reply()
    try:
        for chunk in chunks:
            _write(msgspec.json.encode(Reply(chunk)) + b"\n")
    except (ClientError, CommandError) as error:
        end = Reply(problem=error.problem, exit_code=error.exit_code)
    _write(msgspec.json.encode(end) + b"\n")


def _answer(wanted: Wanted, request: Request) -> Iterator[bytes]:
    options = find_factory(wanted)
    if request.path != DOCTOR:
        client = Client(find_socket(options.socket, options.config), request.timeout_seconds)
        yield from client.fetch(request.path, request.order, endless=request.endless)
        return
    from vacnet.cli.checks.doctor import diagnose  # late: they import the drivers
    from vacnet.console.doctor import Diagnosis

    found = msgspec.json.encode(Diagnosis.from_findings(diagnose(options)))
    yield from (found[start : start + CHUNK_BYTES] for start in range(0, len(found), CHUNK_BYTES))


def find_factory(wanted: Wanted) -> FactoryOptions:
    """Return the options for a factory of this host: it must answer to its name, or have it in its settings.

    Raises:
        ClientError: there is no such factory, or this user may not ask it.
    """
    if not wanted.factory:
        return FactoryOptions()
    others = []
    silent = []
    refusal = None
    for options in _candidates(wanted):
        try:
            health = Client(find_socket(options.socket, options.config)).health()
        except (ClientError, CommandError) as error:
            silent.append(options)
            refusal = (
                error if isinstance(error, ClientError) and error.exit_code == Exit.NO_PERMISSION else refusal
            )
            continue
        if wanted.matches(health.factory):
            return FactoryOptions(socket=options.socket, config=options.config)
        others.append(health.factory)
    if stopped := next((one for one in silent if wanted.matches(_name_in_settings(one))), None):
        return stopped
    found = f" (found only {', '.join(sorted(set(others)))})" if others else ""
    remedy = "if ssh connected to the wrong host, set a HostName for the factory's name in ~/.ssh/config"
    text = f"no factory named {wanted.factory!r} is running there{found}"
    raise refusal or ClientError("relay.no-factory", text, remedy, exit_code=Exit.NO_DAEMON)


def _candidates(wanted: Wanted) -> Iterator[FactoryOptions]:
    if wanted.config:
        yield FactoryOptions(
            socket=Path(wanted.socket) if wanted.socket else None, config=Path(wanted.config)
        )
    yield FactoryOptions()
    directory, pattern = OTHER_CONFIGS
    yield from (FactoryOptions(config=config) for config in sorted(directory.glob(pattern)))


def _name_in_settings(options: FactoryOptions) -> str:
    from vacnet.host.load_config import load_config  # late: only if the factory does not answer

    with suppress(CommandError, OSError):
        if settings := load_config(options.config).draft:
            return settings.factory.name
    return ""
