"""The client of the control API, for commands and the dashboard.

It is synchronous and imports little, because a command should finish within half a second. All errors are
raised as `ClientError`, which says what is wrong and what to do. It also has the exit code for the command,
from sysexits.h if there is a suitable one.
"""

from __future__ import annotations

import grp
import http.client
import math
import os
import socket
import time
from collections.abc import Callable, Iterator
from contextlib import contextmanager
from http import HTTPStatus
from pathlib import Path
from typing import TypeVar
from urllib.parse import quote, urlencode

import msgspec

from vacnet.api.accounting import ASKING_SECONDS, SpaceAccounting
from vacnet.api.answers import (
    SCHEMA,
    Accounting,
    AlertSent,
    DecisionState,
    DrainOrder,
    DrainState,
    ErrorAnswer,
    Events,
    FactoriesWith,
    Health,
    History,
    HoldOrder,
    HoldState,
    Machines,
    PastState,
    Peers,
    RemoveOrder,
    Response,
    Route,
    SpaceHistory,
    SpaceMachines,
    SpaceState,
    StopOrder,
    Stopped,
    TimelineState,
    UndrainOrder,
    WakeOrder,
    WakeState,
    WhyState,
    WorkState,
)
from vacnet.api.deliveries import Deliveries
from vacnet.api.events import EventFilter, SpaceEvents
from vacnet.api.output import Output, decode_output
from vacnet.api.rollouts import RestartOrder, RestartState, SpaceRollout
from vacnet.api.screen import Screen
from vacnet.api.timeline import Timeline
from vacnet.api.work import WorkHistory
from vacnet.exits import Exit
from vacnet.paths import exists
from vacnet.problems import Problem, ProblemError

ANSWER_BYTES_MAX = 64 << 20
"""Far more than any factory sends: 10,000 machines and a thousand factories take 10 MB."""

ALERTING_SECONDS = 70.0
SPACE_ANSWER_SECONDS = 30.0
"""Longer than a factory waits for the answers of all others."""

CHUNK_BYTES = 1 << 16
ERRORS_FROM = 400
EXIT_OF_STATUS = {
    400: Exit.WRONG_USE,
    404: Exit.NO_INPUT,
    409: Exit.FAILED,
    429: Exit.FAILED,
    504: Exit.TOO_SLOW,
}
"""The exit code for each HTTP status. Any other status is an error of the factory."""

SYSTEM_SOCKET = Path("/run/vacnet/control.sock")

_Answer = TypeVar("_Answer", bound=msgspec.Struct)


class ClientError(ProblemError):
    """A failed request, with the exit code for the command."""

    def __init__(
        self, code: str | Problem, text: str = "", remedy: str = "", *, exit_code: Exit = Exit.FAILED
    ) -> None:
        """Take a problem, or its parts."""
        super().__init__(code, text, remedy)
        self.exit_code = exit_code


def default_socket() -> Path:
    """Return the control socket's path: `$VACNET_SOCKET`, the system socket, or the user's own socket."""
    if named := os.environ.get("VACNET_SOCKET"):
        return Path(named)
    runtime = os.environ.get("XDG_RUNTIME_DIR") or f"/run/user/{os.getuid()}"
    state = os.environ.get("XDG_STATE_HOME") or str(Path.home() / ".local/state")  # where there is no login
    private = (Path(place, "vacnet/control.sock") for place in (runtime, state))
    return next((path for path in (SYSTEM_SOCKET, *private) if exists(path)), SYSTEM_SOCKET)


class Client:
    """Sends requests to one factory. Its methods raise only `ClientError`."""

    def __init__(self, socket_path: Path | str | None = None, timeout_seconds: float = 5.0) -> None:
        """Use `socket_path` (by default `default_socket()`), and wait for answers up to `timeout_seconds`."""
        self.socket_path = Path(socket_path) if socket_path is not None else default_socket()
        self.timeout_seconds = timeout_seconds

    def close(self) -> None:
        """Do nothing, because each request has its own connection. A client through ssh ends its login."""

    def space(self) -> SpaceState:
        """Return the space as this factory sees it: factories, targets, warnings."""
        return self._get("/v1/space", SpaceState)

    def machines(self, ended: int = 0) -> Machines:
        """Return this factory's unfinished machines, then the last `ended` machines that have ended."""
        return self._get("/v1/machines", Machines, ended=ended)

    def machines_of(self, factory: str, ended: int = 0) -> Machines:
        """Return the machines of another factory, which this factory asks over the network."""
        return self._get(f"/v1/factories/{quote(factory, safe='')}/machines", Machines, ended=ended)

    def space_machines(self, ended: int = 0) -> SpaceMachines:
        """Return the machines of all live factories, with the last `ended` ones of each."""
        return self._patient().ask(_with_query("/v1/space/machines", {"ended": ended}), None, SpaceMachines)

    def space_events(self, query: EventFilter) -> SpaceEvents:
        """Return the newest events of all live factories."""
        path = f"/v1/space/events?{urlencode({'query': msgspec.json.encode(query)})}"
        return self._patient().ask(path, None, SpaceEvents)

    def send_test_alert(self) -> AlertSent:
        """Have the factory run its `alert_command`, which may first have to finish a real alert."""
        client = Client(self.socket_path, self.timeout_seconds + ALERTING_SECONDS)
        return client.ask("/v1/alerts/test", b"", AlertSent)

    def factories_with(self, machine: str) -> FactoriesWith:
        """Return the other factories that have a machine with this name or id."""
        return self._get(f"/v1/machines/{quote(machine, safe='')}/factories", FactoriesWith)

    def route(self, factory: str) -> Route:
        """Return how to reach the control socket of a factory."""
        return self._get(f"/v1/factories/{quote(factory, safe='')}/route", Route)

    def peers(self) -> Peers:
        """Return the configured peers and all other known factories."""
        return self._get("/v1/peers", Peers)

    def events(self, after: int = 0, limit: int = 100) -> Events:
        """Return up to `limit` events with a serial above `after`, oldest first."""
        return self._get("/v1/events", Events, after=after, limit=limit)

    def history(self, since: int) -> History:
        """Return how many of this factory's machines have ended since a time (Unix seconds), by outcome."""
        return self._get("/v1/history", History, since=since)

    def space_history(self, since: int, until: int, *, hours: bool, factories: bool) -> SpaceHistory:
        """Return the same for all live factories, with `hours` and `factories` kept apart or added up."""
        apart = {"hours": int(hours), "factories": int(factories)}
        return self._get("/v1/space/history", SpaceHistory, since=since, until=until, **apart)

    def space_accounting(self, since: int, until: int, *, months: bool) -> SpaceAccounting:
        """Return what the machines of all factories used, with `months` kept apart or added up."""
        path = _with_query("/v1/space/accounting", {"since": since, "until": until, "months": int(months)})
        return Client(self.socket_path, self.timeout_seconds + ASKING_SECONDS).ask(
            path, None, SpaceAccounting
        )

    def accounting(self, since: int, until: int, factory: str = "") -> Iterator[Accounting]:
        """Yield the machines that ended between two times (Unix seconds), in several answers if necessary."""
        path = f"/v1/factories/{quote(factory, safe='')}/accounting" if factory else "/v1/accounting"
        after = 0
        more = True
        while more:
            answer = self._get(path, Accounting, after=after, since=since, until=until)
            yield answer
            more = bool(answer.machines)
            after = answer.machines[-1].serial if more else after

    def health(self) -> Health:
        return self._get("/v1/health", Health)

    def drain_state(self) -> DrainState:
        """Return why the factory is drained, and which machines are left according to the engines."""
        return self._get("/v1/drain", DrainState)

    def drain(self, order: DrainOrder) -> DrainState:
        """Drain the factory, so that it starts no new machines. This replaces an earlier drain."""
        return self._post("/v1/drain", order, DrainState)

    def undrain(self, who: str = "", range_id: str = "") -> DrainState:
        """End an ordered drain."""
        return self._post("/v1/undrain", UndrainOrder(who=who, range_id=range_id), DrainState)

    def deliveries(self, *, is_delivering: bool) -> Deliveries:
        """Return the hosts that lack this host's last push; with `is_delivering`, promise to serve them."""
        return self.ask("/v1/deliveries", b"{}" if is_delivering else None, Deliveries)

    def remove_factory(self, factory: str, who: str = "") -> None:
        """Remove a stopped or silent factory from the whole space."""
        self._post(f"/v1/factories/{quote(factory, safe='')}/remove", RemoveOrder(who=who), Response)

    def stop(self, machine: str, order: StopOrder) -> Stopped:
        """Stop a machine, given by id or name. If several had that name, the newest is stopped."""
        return self._post(f"/v1/machines/{quote(machine, safe='')}/stop", order, Stopped)

    def hold(self, target: str, order: HoldOrder) -> HoldState:
        """Hold or release a target, on this host or in the whole space."""
        return self._post(f"/v1/targets/{quote(target, safe='')}/hold", order, HoldState)

    def wake(self, target: str, who: str = "") -> WakeState:
        """End a target's back-off in the whole space, or have its queue asked now."""
        return self._post(f"/v1/targets/{quote(target, safe='')}/wake", WakeOrder(who=who), WakeState)

    def restart(self, target: str, who: str = "") -> RestartState:
        """Have all factories fetch a target's image again, and replace its workers."""
        return self._post(
            f"/v1/targets/{quote(target, safe='')}/restart", RestartOrder(who=who), RestartState
        )

    def rollout(self, target: str, waited_seconds: float) -> SpaceRollout:
        """Return how far the space is with replacing the machines of a target; if that is empty, of all.

        While this is asked, the space tries a worker of each changed target, even if no job waits.
        """
        path = f"/v1/targets/{quote(target, safe='')}/rollout" if target else "/v1/space/rollout"
        return self._patient().ask(
            _with_query(path, {"waited": int(waited_seconds), "try": 1}), None, SpaceRollout
        )

    def log(
        self, machine: str, *, tail: int | None = None, since: int = 0, follow: bool = False
    ) -> Iterator[bytes]:
        """Yield the console log of a machine.

        Args:
            machine: its id or name, as shown by `vacnet machines`. If several had that name, the newest.
            tail: how many of the last lines. None means the whole log, and 0 only new output.
            since: leave out output from before this time (Unix seconds). Older factories ignore it.
            follow: go on until the machine has ended or the caller stops.
        """
        path = f"/v1/machines/{quote(machine, safe='')}/log"
        return self.fetch(_with_query(path, _log_query(tail, since, follow=follow)), endless=follow)

    def screen(self, machine: str) -> Screen:
        """Return whether there is a picture of a machine's screen."""
        return self._get(f"/v1/machines/{quote(machine, safe='')}/screen", Screen)

    def screen_picture(self, machine: str) -> bytes:
        """Return that picture, as PNG."""
        return _joined(self.fetch(f"/v1/machines/{quote(machine, safe='')}/screen.png"))

    def output(
        self, target: str, *, tail: int | None = None, since: int = 0, follow: bool = False
    ) -> Iterator[Output]:
        """Yield the output of all machines of a target; the options are those of `log`."""
        path = f"/v1/targets/{quote(target, safe='')}/output"
        try:
            yield from decode_output(self.fetch(_with_query(path, _log_query(tail, since, follow=follow))))
        except msgspec.MsgspecError as error:
            raise _undecodable(error) from error

    def why(self, target: str) -> WhyState:
        """Return everything on which the decision about a target is based."""
        return self._get(f"/v1/targets/{quote(target, safe='')}/why", WhyState)

    def why_of(self, factory: str, target: str) -> WhyState:
        """Return the same for another factory, which this factory asks over the network."""
        return self._get(
            f"/v1/factories/{quote(factory, safe='')}/targets/{quote(target, safe='')}/why", WhyState
        )

    def decision(self, at: int) -> DecisionState:
        """Return the last decision made until `at` (Unix seconds)."""
        return self._get("/v1/decisions", DecisionState, at=at)

    def past(self, at: float, step: int = 0) -> PastState:
        """Return the last snapshot until `at` (Unix seconds), or the one `step` snapshots after it."""
        milliseconds = max(0, math.ceil(at * 1000))  # rounded up, to include a snapshot of that moment
        query = {"at": milliseconds, "before": max(0, -step), "after": max(0, step)}
        return self._get("/v1/past", PastState, **query)

    def timeline(self, since: float, until: float, points: int) -> Timeline:
        """Return the processors of the space between two times (Unix seconds), in at most 1,000 points."""
        return self._get("/v1/timeline", TimelineState, **_steps(since, until, points)).timeline

    def work(self, since: float, until: float, points: int) -> WorkHistory:
        """Return the work of the space in the same way; with one point, also what happened."""
        return self._get("/v1/work", WorkState, **_steps(since, until, points)).work

    def log_tail(self, machine: str, lines: int) -> bytes:
        """Return the last lines of the console log of a machine."""
        return b"".join(self.log(machine, tail=lines))

    def recording(self, seconds: int = 0) -> Iterator[bytes]:
        """Yield a recording of the agent's events and effects, for `seconds` (0: endless)."""
        return self.fetch(_with_query("/v1/recording", {"seconds": seconds}), endless=True)

    def _patient(self) -> Client:
        """Return a client that waits while the factory asks all others."""
        is_patient = self.timeout_seconds >= SPACE_ANSWER_SECONDS
        return self if is_patient else Client(self.socket_path, SPACE_ANSWER_SECONDS)

    def _get(self, path: str, answer: type[_Answer], **query: int) -> _Answer:
        return self.ask(_with_query(path, query), None, answer)

    def _post(self, path: str, order: msgspec.Struct, answer: type[_Answer]) -> _Answer:
        return self.ask(path, msgspec.json.encode(order), answer)

    def ask(self, path: str, order: bytes | None, answer: type[_Answer]) -> _Answer:
        """Send a request, and decode its answer."""
        return _decode(_joined(self.fetch(path, order)), HTTPStatus.OK, answer)

    def fetch(self, path: str, order: bytes | None = None, *, endless: bool = False) -> Iterator[bytes]:
        """Send a request, and yield the pieces of its answer. An `endless` one may pause for any time."""
        with self._request(path, order) as (connected, response):
            if response.status >= ERRORS_FROM:
                _decode(response.read(ANSWER_BYTES_MAX), response.status, ErrorAnswer)
            if endless:
                connected.settimeout(None)
            while chunk := response.read1(CHUNK_BYTES):
                yield chunk
            if response.length:
                raise http.client.IncompleteRead(b"")

    @contextmanager
    def _request(
        self, path: str, order: bytes | None = None
    ) -> Iterator[tuple[socket.socket, http.client.HTTPResponse]]:
        """Send a request; return the connection and the response, whose body has not been read."""
        connection = http.client.HTTPConnection("localhost", timeout=self.timeout_seconds)
        try:
            connection.sock = socket.socket(socket.AF_UNIX, socket.SOCK_STREAM)
            connection.sock.settimeout(self.timeout_seconds)
            connection.sock.connect(str(self.socket_path))
            connected = connection.sock
            connection.request("GET" if order is None else "POST", path, order)
            yield connected, connection.getresponse()
        except (OSError, http.client.HTTPException) as error:
            raise self._explain(error) from error
        finally:
            connection.close()

    def _explain(self, error: Exception) -> ClientError:
        path = self.socket_path
        exit_code = Exit.NO_DAEMON
        why = " ".join(str(getattr(error, "strerror", None) or error).split())[:200]
        match error:
            case FileNotFoundError() | ConnectionRefusedError():
                code = "control.no-factory"
                text = f"no factory is listening on {path}"
                remedy = (
                    "run `systemctl start vacnet` or `vacnet run`, or choose another factory with --config, "
                    "--socket or VACNET_SOCKET"
                )
            case PermissionError():
                code = "control.no-permission"
                exit_code = Exit.NO_PERMISSION
                users, remedy = _who_may_use(path)
                text = f"you are not allowed to use {path}: only {users}"
            case TimeoutError():
                code = "control.timeout"
                exit_code = Exit.TOO_SLOW
                text = f"the factory at {path} did not respond within {self.timeout_seconds:g} s"
                remedy = "see the factory's log, and check whether the host is overloaded"
            case BlockingIOError():
                code = "control.not-accepting"
                exit_code = Exit.TOO_SLOW
                text = f"the factory at {path} is not accepting connections, because it is overloaded or hung"
                remedy = "try again in a minute; if that fails, restart the factory (machines keep running)"
            case ConnectionResetError() | BrokenPipeError() | http.client.IncompleteRead():
                code = "control.cut-off"
                text = f"the factory at {path} stopped before finishing its response"
                remedy = "see the factory's log"
            case OSError():
                code = "control.bad-socket"
                text = f"the socket {path} cannot be used ({why})"
                remedy = "check the path"
            case _:
                code = "control.not-a-factory"
                exit_code = Exit.PROTOCOL
                text = f"the program listening at {path} is not a factory ({why})"
                remedy = "check the path"
        return ClientError(code, text, remedy, exit_code=exit_code)


class _Envelope(msgspec.Struct):
    """The field that all answers have."""

    schema: int


def _joined(chunks: Iterator[bytes]) -> bytes:
    body = bytearray()
    for chunk in chunks:
        body += chunk
        if len(body) > ANSWER_BYTES_MAX:
            break
    return bytes(body)


def _log_query(tail: int | None, since: int, *, follow: bool) -> dict[str, int]:
    return {"tail": tail or 0, "new": int(tail == 0), "since": since, "follow": int(follow)}


def _with_query(path: str, query: dict[str, int]) -> str:
    given = {key: value for key, value in query.items() if value}
    return f"{path}?{urlencode(given)}" if given else path


def _decode(body: bytes, status: int, answer: type[_Answer]) -> _Answer:
    try:
        schema = msgspec.json.decode(body, type=_Envelope).schema
        if schema != SCHEMA:
            raise ClientError(_version_mismatch(schema), exit_code=Exit.PROTOCOL)
        if status >= ERRORS_FROM:
            refusal = msgspec.json.decode(body, type=ErrorAnswer)
            problem = refusal.problem or Problem("control.refused", refusal.error)
            raise ClientError(problem, exit_code=EXIT_OF_STATUS.get(status, Exit.SOFTWARE))
        return msgspec.json.decode(body, type=answer)
    except msgspec.MsgspecError as error:
        raise _undecodable(error) from error


def _undecodable(error: msgspec.MsgspecError) -> ClientError:
    text = f"the response cannot be decoded ({error})"
    remedy = "check that the socket belongs to a factory"
    return ClientError("control.bad-answer", text, remedy, exit_code=Exit.PROTOCOL)


def _version_mismatch(schema: int) -> Problem:
    age = "newer" if schema > SCHEMA else "older"
    return Problem(
        f"control.{age}-factory",
        f"the factory is {age} than this command (it uses schema {schema}, but this command expects "
        f"{SCHEMA})",
        "use the same version of vacnet as the factory, or restart the factory if vacnet was upgraded",
    )


def _who_may_use(path: Path) -> tuple[str, str]:
    """Return who may use a socket and how to get access. Nobody is advised to join the group root."""
    try:
        group = grp.getgrgid(path.stat().st_gid).gr_name
    except PermissionError:
        return "users with access to its directory can", "use sudo"
    except (OSError, KeyError):
        group = "vacnet"
    if group == "root":
        return "root can, because the group set in [control] did not exist when the factory started", (
            "use sudo. To work without sudo, create that group and add yourself to it (for the default "
            "group, run `groupadd --system vacnet` and `usermod -aG vacnet USER` as root), restart the "
            "factory, and log in again"
        )
    remedy = f"use sudo, or run `usermod -aG {group} USER` as root, then log in again"
    return f"root and the {group} group can", remedy


POLL_SECONDS = 1.0
_Polled = TypeVar("_Polled")


def poll(question: Callable[[], _Polled], timeout_seconds: float | None) -> Iterator[_Polled | ClientError]:
    """Ask every second until the timeout. Yield each answer, or the error if no factory answers."""
    end = None if timeout_seconds is None else time.monotonic() + timeout_seconds
    while True:
        answer: _Polled | ClientError
        try:
            answer = question()
        except ClientError as error:
            if error.exit_code not in {Exit.NO_DAEMON, Exit.TOO_SLOW}:
                raise
            answer = error
        yield answer
        if end is not None and time.monotonic() >= end:
            return
        time.sleep(POLL_SECONDS if end is None else max(0.0, min(POLL_SECONDS, end - time.monotonic())))


def _steps(since: float, until: float, points: int) -> dict[str, int]:
    return {"since": max(1, math.floor(since)), "until": max(2, math.ceil(until)), "points": points}
