"""The control API: HTTP with JSON on a Unix socket, used by all commands and the dashboard.

Access is controlled only by the socket's mode, which is 0660, and by its group, which the settings name. The
socket is created under another name and renamed when it is ready, so clients never see one that does not
listen yet. A socket that a killed factory left behind is replaced; one on which somebody listens is not.

GET requests change nothing; POST requests are orders. All numbers, sizes and connections are limited, even
for clients that may use the socket, because a script can run wild. Every refusal is an `ErrorAnswer`.
"""

from __future__ import annotations

import asyncio
import pwd
import socket
import struct
from collections.abc import AsyncGenerator, AsyncIterator, Awaitable, Callable
from contextlib import aclosing, asynccontextmanager, suppress
from http import HTTPStatus
from pathlib import Path
from typing import TypeVar

import msgspec
from aiohttp import web

from vacnet.api.answers import (
    ENDED_MAX,
    DrainOrder,
    ErrorAnswer,
    HoldOrder,
    RefusedError,
    RemoveOrder,
    StopOrder,
    UndrainOrder,
    WakeOrder,
)
from vacnet.api.rollouts import RestartOrder
from vacnet.api.timeline import POINTS_MAX
from vacnet.factory.control.answers import FactoryAnswers
from vacnet.factory.control.console_log import Selection
from vacnet.factory.control.orders import AdminOrders
from vacnet.factory.host import tick
from vacnet.factory.logs import log_failure
from vacnet.factory.queries.space_history import Period
from vacnet.host.control_socket import SocketFileError, listen_at
from vacnet.paths import exists
from vacnet.ports import Port, connection_of
from vacnet.problems import Problem
from vacnet.record.rows import RecordError

ORDER_BYTES_MAX = 4096
WHO_CHARACTERS_MAX = 64
EVENTS_MAX = 1_000
TAIL_MAX = 100_000
STEPS_MAX = 1_000
SECONDS_MAX = 7 * 86_400
SOCKET_CHECK_SECONDS = 5.0
"""How often to check that the socket file still exists."""
STREAMS_MAX = 64
"""How many logs and recordings may be streamed at a time, as each may last for ever."""
DISCONNECT_CHECK_SECONDS = 0.5
"""How often to check that the receiver of a log or recording is still connected."""

_CREDENTIALS = struct.Struct("3i")
"""pid, uid, gid: struct ucred of unix(7)."""

_Order = TypeVar(
    "_Order", DrainOrder, UndrainOrder, StopOrder, HoldOrder, RemoveOrder, RestartOrder, WakeOrder
)
JsonHandler = Callable[[web.Request], Awaitable[msgspec.Struct]]
Handler = Callable[[web.Request], Awaitable[web.StreamResponse]]


# --- the server -----------------------------------------------------------------------------------------


class ControlServer:
    """Serves the control API on its socket."""

    def __init__(self, path: Path, group: str, answers: FactoryAnswers, orders: AdminOrders) -> None:
        """Prepare a server at `path` for the members of `group`."""
        self._path = path
        self._group = group
        self._answers = answers
        self._orders = orders
        self._port: Port | None = None
        self._listening: asyncio.Server | None = None
        self._inode = 0
        self._watcher: asyncio.Task[None] | None = None

    async def start(self) -> None:
        """Listen; raise SocketFileError if another factory listens there, or the path cannot be a socket."""
        try:
            listener = listen_at(self._path, self._group)
        except SocketFileError as error:
            problem = error.problem
            raise SocketFileError(problem.code, f"[control] socket {problem.text}", problem.remedy) from error
        self._port = await Port.for_application(self._application())
        await self._serve(listener)
        self._watcher = asyncio.create_task(self._keep_listening(), name="keep the control socket")

    async def _serve(self, listener: socket.socket) -> None:
        self._inode = self._path.stat().st_ino
        self._listening = await self.port.listen(listener)

    async def _keep_listening(self) -> None:
        """Create the socket again if somebody removes it, because commands need it to find the factory."""
        while True:
            await tick(SOCKET_CHECK_SECONDS)
            if self._listening is not None and not exists(self._path):
                with suppress(SocketFileError, OSError):  # the disk may be full; try again later
                    removed = self._listening
                    await self._serve(listen_at(self._path, self._group))
                    removed.close()

    async def close(self) -> None:
        """Close all connections and remove the socket, unless another factory has replaced it."""
        if self._watcher is not None:
            self._watcher.cancel()
        with suppress(OSError):
            if self._path.stat().st_ino == self._inode:
                self._path.unlink()
        if self._listening is not None:
            self._listening.close()
        if self._port is not None:
            await self._port.close()

    @property
    def port(self) -> Port:
        assert self._port is not None  # noqa: S101 (there is one after the start)
        return self._port

    def _application(self) -> web.Application:
        middlewares = [_errors_as_json, self._admit]
        application = web.Application(middlewares=middlewares, client_max_size=ORDER_BYTES_MAX)
        for path, answer in (self._gets() | self._gets_of_others()).items():
            application.router.add_get(path, _json(answer))
        for path, answer in self._posts().items():
            application.router.add_post(path, _json(answer))
        application.router.add_get("/v1/machines/{machine}/log", self._log)
        application.router.add_get("/v1/machines/{machine}/screen.png", self._screen)
        application.router.add_get("/v1/targets/{target}/output", self._output)
        application.router.add_get("/v1/recording", self._recording)
        return application

    def _gets(self) -> dict[str, JsonHandler]:
        answers = self._answers
        return {
            "/v1/space": lambda _request: answers.space(in_words=True),
            "/v1/machines": lambda request: answers.machines(_number(request, "ended", 0, ENDED_MAX)),
            "/v1/machines/{machine}/screen": lambda request: answers.screens.describe(
                request.match_info["machine"]
            ),
            "/v1/deliveries": lambda _request: answers.deliveries(is_delivering=False),
            "/v1/peers": lambda _request: answers.peers(),
            "/v1/events": lambda request: answers.events(
                _number(request, "after", 0, 1 << 62), _number(request, "limit", 100, EVENTS_MAX)
            ),
            "/v1/history": lambda request: answers.history(_number(request, "since", 0, 1 << 40)),
            "/v1/accounting": lambda request: answers.accounting(
                _number(request, "after", 0, 1 << 62), *_period(request)
            ),
            "/v1/health": lambda _request: answers.health(),
            "/v1/targets/{target}/why": lambda request: answers.why(request.match_info["target"]),
            "/v1/decisions": lambda request: answers.decision(_number(request, "at", 0, 1 << 40)),
            "/v1/past": lambda request: answers.past(
                _number(request, "at", 0, 1 << 50) / 1000,
                _number(request, "after", 0, STEPS_MAX) - _number(request, "before", 0, STEPS_MAX),
            ),
            "/v1/timeline": lambda request: answers.timeline(*_steps(request)),
            "/v1/work": lambda request: answers.work(*_steps(request)),
            "/v1/drain": lambda _request: self._orders.drain_state(),
        }

    def _gets_of_others(self) -> dict[str, JsonHandler]:
        """Return the requests for which other factories are asked."""
        answers = self._answers
        return {
            "/v1/factories/{factory}/machines": lambda request: answers.machines_of(
                request.match_info["factory"], _number(request, "ended", 0, ENDED_MAX)
            ),
            "/v1/factories/{factory}/targets/{target}/why": lambda request: answers.why_of(
                request.match_info["factory"], request.match_info["target"]
            ),
            "/v1/factories/{factory}/route": lambda request: answers.remote.route(
                request.match_info["factory"]
            ),
            "/v1/machines/{machine}/factories": lambda request: answers.factories_with(
                request.match_info["machine"]
            ),
            "/v1/space/events": lambda request: answers.remote.events(
                answers.record, request.query.get("query", "[]")
            ),
            "/v1/space/rollout": self._rollout,
            "/v1/targets/{target}/rollout": self._rollout,
            "/v1/space/machines": lambda request: answers.space_machines(
                _number(request, "ended", 0, ENDED_MAX)
            ),
            "/v1/factories/{factory}/accounting": lambda request: answers.accounting_of(
                request.match_info["factory"], _period(request), _number(request, "after", 0, 1 << 62)
            ),
            "/v1/space/accounting": lambda request: answers.space_accounting(
                _period(request), months=bool(_number(request, "months", 0, 1))
            ),
            "/v1/space/history": lambda request: answers.space_history(
                Period(*_period(request), hours=bool(_number(request, "hours", 0, 1))),
                by_factory=bool(_number(request, "factories", 0, 1)),
            ),
        }

    async def _rollout(self, request: web.Request) -> msgspec.Struct:
        waited = _number(request, "waited", 0, 1 << 40)
        tries = bool(_number(request, "try", 0, 1))
        return await self._answers.rollout(request.match_info.get("target", ""), waited, tries=tries)

    def _posts(self) -> dict[str, JsonHandler]:
        orders = self._orders

        async def drain(request: web.Request) -> msgspec.Struct:
            order = await _order(request, DrainOrder)
            return await orders.drain(order, _client_user(request, order.who))

        async def undrain(request: web.Request) -> msgspec.Struct:
            order = await _order(request, UndrainOrder)
            return await orders.undrain(order, _client_user(request, order.who))

        async def stop(request: web.Request) -> msgspec.Struct:
            order = await _order(request, StopOrder)
            return await orders.stop(request.match_info["machine"], order, _client_user(request, order.who))

        async def hold(request: web.Request) -> msgspec.Struct:
            order = await _order(request, HoldOrder)
            return await orders.hold(request.match_info["target"], order, _client_user(request, order.who))

        async def wake(request: web.Request) -> msgspec.Struct:
            order = await _order(request, WakeOrder) if await request.read() else WakeOrder()
            return await orders.wake(request.match_info["target"], _client_user(request, order.who))

        async def restart(request: web.Request) -> msgspec.Struct:
            order = await _order(request, RestartOrder) if await request.read() else RestartOrder()
            return await orders.restart(request.match_info["target"], _client_user(request, order.who))

        async def remove(request: web.Request) -> msgspec.Struct:
            order = await _order(request, RemoveOrder)
            member = self._answers.remote.find(request.match_info["factory"])
            return await orders.remove_factory(member, _client_user(request, order.who))

        return {
            "/v1/factories/{factory}/remove": remove,
            "/v1/deliveries": lambda _request: self._answers.deliveries(is_delivering=True),
            "/v1/alerts/test": lambda _request: self._answers.alerts.send_test(),
            "/v1/drain": drain,
            "/v1/undrain": undrain,
            "/v1/machines/{machine}/stop": stop,
            "/v1/targets/{target}/hold": hold,
            "/v1/targets/{target}/wake": wake,
            "/v1/targets/{target}/restart": restart,
        }

    async def _log(self, request: web.Request) -> web.StreamResponse:
        follow = bool(_number(request, "follow", 0, 1))
        log = self._answers.log(request.match_info["machine"], _selection(request), follow=follow)
        return await self._stream(request, log)

    async def _screen(self, request: web.Request) -> web.StreamResponse:
        return await self._stream(request, self._answers.screens.picture(request.match_info["machine"]))

    async def _output(self, request: web.Request) -> web.StreamResponse:
        follow = bool(_number(request, "follow", 0, 1))
        output = self._answers.output(request.match_info["target"], _selection(request), follow=follow)
        return await self._stream(request, output)

    async def _recording(self, request: web.Request) -> web.StreamResponse:
        seconds = _number(request, "seconds", 0, SECONDS_MAX)
        return await self._stream(request, self._answers.recording(seconds))

    async def _stream(self, request: web.Request, chunks: AsyncGenerator[bytes]) -> web.StreamResponse:
        """Send chunks as they arrive, until there are no more or the client disconnects."""
        response = web.StreamResponse(headers={"Content-Type": "application/octet-stream"})
        response.force_close()
        async with aclosing(chunks):
            if len(self.port.lasting) >= STREAMS_MAX:
                text = f"{STREAMS_MAX} logs and recordings are already open"
                raise RefusedError(HTTPStatus.TOO_MANY_REQUESTS, "stream.too-many", text, "close one first")
            if connection := connection_of(request):
                connection.allow_stream()
            first = await anext(chunks, b"")  # raises any refusal before the status is sent
            with suppress(ConnectionError, TimeoutError):
                async with _while_connected(request):
                    await response.prepare(request)
                    if first:
                        await response.write(first)
                    async for chunk in chunks:
                        await response.write(chunk)
                    await response.write_eof()
        return response

    @web.middleware
    async def _admit(self, request: web.Request, handler: Handler) -> web.StreamResponse:
        if not self.port.admit(request):
            text = "this factory is already handling too many requests"
            remedy = "try again in a minute"
            raise RefusedError(HTTPStatus.SERVICE_UNAVAILABLE, "control.too-many", text, remedy)
        return await handler(request)


def _json(answer: JsonHandler) -> Handler:
    async def respond(request: web.Request) -> web.StreamResponse:
        return _response(await answer(request))

    return respond


def _response(answer: msgspec.Struct, status: int = HTTPStatus.OK) -> web.Response:
    return web.Response(body=msgspec.json.encode(answer), status=status, content_type="application/json")


@web.middleware
async def _errors_as_json(request: web.Request, handler: Handler) -> web.StreamResponse:
    try:
        return await handler(request)
    except RefusedError as refused:
        problem = refused.problem
        status = refused.status
    except web.HTTPNotFound as refused:
        text = f"this factory does not support {request.path}"
        status = refused.status
        problem = Problem("request.unknown-path", text, "if vacnet was upgraded, restart the factory")
    except web.HTTPException as refused:
        problem = Problem("request.refused", f"{request.method} {request.path}: {refused.reason}")
        status = refused.status
    except (ConnectionError, asyncio.CancelledError):
        raise
    except Exception as error:  # noqa: BLE001 (no request may end the daemon)
        log_failure("control.failed", error)
        problem = _explain_failure(error)
        status = HTTPStatus.INTERNAL_SERVER_ERROR
    return _response(ErrorAnswer(error=str(problem), problem=problem), status)


def _explain_failure(error: Exception) -> Problem:
    if isinstance(error, RecordError):  # already written for people
        return error.problem
    text = f"the factory could not respond because of an internal error ({error!r})"
    return Problem("request.failed", text, "see the factory's log")


async def _order(request: web.Request, kind: type[_Order]) -> _Order:
    try:
        return msgspec.json.decode(await request.read(), type=kind)
    except msgspec.MsgspecError as error:
        fields = ", ".join(kind.__struct_fields__)
        text = f"POST {request.path}: {error}"
        remedy = f"expected a JSON object with the fields {fields}"
        raise RefusedError(HTTPStatus.BAD_REQUEST, "request.bad-json", text, remedy) from error


def _client_user(request: web.Request, named: str) -> str:
    """Return the client's user from the kernel (SO_PEERCRED). Only root may name another, as sudo does."""
    connection = request.get_extra_info("socket")
    if connection is None:
        return "unknown"
    credentials = connection.getsockopt(socket.SOL_SOCKET, socket.SO_PEERCRED, _CREDENTIALS.size)
    _, uid, _ = _CREDENTIALS.unpack(credentials)
    if uid == 0 and named.isprintable() and named.strip():
        return named.strip()[:WHO_CHARACTERS_MAX]
    try:
        return pwd.getpwuid(uid).pw_name
    except KeyError:
        return f"uid {uid}"


def _selection(request: web.Request) -> Selection:
    tail = 0 if _number(request, "new", 0, 1) else _number(request, "tail", 0, TAIL_MAX) or None
    return Selection(tail=tail, since=_number(request, "since", 0, 1 << 40))


def _steps(request: web.Request) -> tuple[int, int, int]:
    since, until = (_number(request, name, 0, 1 << 40) for name in ("since", "until"))
    return since, until, _number(request, "points", 0, POINTS_MAX)


def _period(request: web.Request) -> tuple[int, int]:
    return _number(request, "since", 0, 1 << 40), _number(request, "until", 1 << 40, 1 << 40)


def _number(request: web.Request, name: str, default: int, most: int) -> int:
    text = request.query.get(name, str(default))
    if not text.isascii() or not text.isdecimal() or int(text[:20]) > most:
        why = f"{name}={text[:40]!r}: expected a whole number from 0 to {most}"
        raise RefusedError(HTTPStatus.BAD_REQUEST, "request.bad-number", why)
    return int(text)


@asynccontextmanager
async def _while_connected(request: web.Request) -> AsyncIterator[None]:
    """Raise TimeoutError inside the block when the client disconnects, even if nothing is being sent."""
    async with asyncio.timeout(None) as limit:
        watch = asyncio.create_task(_end_on_disconnect(request, limit))
        try:
            yield
        finally:
            watch.cancel()


async def _end_on_disconnect(request: web.Request, limit: asyncio.Timeout) -> None:
    transport = request.transport
    while transport is not None and not transport.is_closing():  # noqa: ASYNC110 (there is no event)
        await asyncio.sleep(DISCONNECT_CHECK_SECONDS)
    limit.reschedule(0.0)
