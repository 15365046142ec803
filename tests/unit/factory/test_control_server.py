"""The control API and its client over a real Unix socket: answers, refusals, words for every trouble."""

import asyncio
import errno
import http.client
import os
import pwd
import socket
import stat
import threading
from contextlib import ExitStack
from pathlib import Path

import msgspec
import pytest

from tests import wording
from tools.waiting import eventually
from vacnet.api.answers import (
    DecisionState,
    DrainOrder,
    DrainState,
    ErrorAnswer,
    Events,
    Health,
    History,
    HoldOrder,
    HoldState,
    Machines,
    PastState,
    RefusedError,
    SpaceState,
    StopOrder,
    Stopped,
)
from vacnet.api.client import Client, ClientError, default_socket
from vacnet.api.history import EventState
from vacnet.factory.control import server
from vacnet.factory.control.server import ControlServer
from vacnet.host.control_socket import SocketFileError, refuse_if_taken
from vacnet.record.rows import RecordError

PATIENCE_SECONDS = 120.0

SPACE = SpaceState(
    space="s",
    factory="f",
    time=1.0,
    version="0",
    factories=(),
    targets=(),
    starts_last_minute=3,
    warnings=("w",),
)


LOUD, QUIET = 8, 9
"""Recordings without an end: the one always has something to tell, the other never."""
ENDLESS = {LOUD, QUIET}


class Canned:
    """Answers that say what was asked."""

    def __init__(self):
        self.released = asyncio.Event()

    async def space(self, **_):
        return SPACE

    async def machines(self, ended):
        return Machines(factory=f"ended={ended}", time=1.0, machines=())

    async def machines_of(self, factory, ended):
        if factory == "silent":
            raise RefusedError(504, "remote.no-answer", "silent")
        return Machines(factory=factory, time=1.0, machines=(), asked_by="f", age_seconds=float(ended))

    async def peers(self):
        raise KeyError("a fault of ours")

    async def events(self, after, limit):
        event = EventState(serial=after, time=1.0, name="n", fields={"limit": limit}, warning=False)
        return Events(factory="f", time=1.0, events=(event,))

    async def why(self, target):
        if target == "unread":
            raise RecordError("record.unreadable", "the record /x cannot be read: disk I/O error")
        raise RefusedError(404, "target.unknown", f"no target {target}")

    async def decision(self, at):
        return DecisionState(factory="f", time=1.0, made=float(at), decision=None)

    async def history(self, since):
        return History(factory="f", time=1.0, since=float(since), tallies=())

    async def health(self):
        return Health(
            factory="f",
            time=1.0,
            version="0",
            state="ready",
            words="",
            up_seconds=1.0,
            pid=1,
            counters={"sent": 2},
        )

    async def past(self, at, step):
        return PastState(factory="f", time=1.0, first=at, made=float(step))

    async def log(self, machine, wanted, *, follow):
        if machine == "quiet":
            yield b""
            await asyncio.Event().wait()
        if machine == "slow":
            yield b""
            await asyncio.sleep(1.0)
            yield b"at last"
            return
        if machine != "m/1":
            raise RefusedError(404, "machine.unknown", f"no machine {machine}")
        yield f"tail={wanted.tail} ".encode()
        yield f"follow={follow}".encode()

    async def recording(self, seconds):
        if seconds == 1:
            raise RefusedError(429, "recording.too-many", "too many", "wait")
        yield f"seconds={seconds}".encode()
        if seconds in ENDLESS:
            async with asyncio.timeout(1000):  # as a real one: its task must not change
                async for piece in self._endless(seconds):
                    yield piece

    async def _endless(self, seconds):
        try:
            while True:
                await (asyncio.sleep(0) if seconds == LOUD else asyncio.Event().wait())
                yield bytes(1 << 16)
        finally:
            self.released.set()


class Ordered:
    """Orders that say who ordered what."""

    async def drain(self, order, who):
        return _drain_state(f"{order.reason} by={order.by} now={order.now}", who)

    async def undrain(self, _order, who):
        return _drain_state("", who)

    async def drain_state(self):
        return _drain_state("asked", "")

    async def stop(self, machine, order, who):
        if machine != "m/1":
            raise RefusedError(409, "machine.has-ended", f"{machine} has ended")
        return Stopped(
            factory=who, time=1.0, name=machine, id=order.reason, state="running", grace_seconds=30.0
        )

    async def hold(self, target, order, who):
        here = f"{order.reason} held={order.held} space={order.space} who={who}"
        return HoldState(factory="f", time=1.0, target=target, here=here, space="", before="", changed=True)


def _drain_state(words, who):
    return DrainState(
        factory="f",
        time=1.0,
        draining=bool(words),
        words=words,
        reason="",
        who=who,
        since=None,
        by=None,
        now=False,
        until_reboot=False,
        in_settings="",
        before="",
        left=(),
        last_deadline=None,
        unknown="",
    )


@pytest.fixture
async def control(tmp_path):
    made = ControlServer(tmp_path / "run" / "control.sock", "no-such-group", Canned(), Ordered())
    await made.start()
    yield made
    await made.close()


@pytest.fixture
def client(control, tmp_path):
    return Client(tmp_path / "run" / "control.sock", timeout_seconds=60.0)


async def test_every_question_is_answered_by_its_type(client):
    assert await asyncio.to_thread(client.space) == SPACE
    assert (await asyncio.to_thread(client.machines, 7)).factory == "ended=7"
    assert (await asyncio.to_thread(client.events, 5, 9)).events[0].fields == {"limit": 9}
    assert (await asyncio.to_thread(client.history, 77)).since == 77.0
    assert (await asyncio.to_thread(client.health)).counters == {"sent": 2}


async def test_another_factory_is_asked_for_by_its_name_and_one_that_is_silent_is_too_slow(client):
    there = await asyncio.to_thread(client.machines_of, "vac/2", 7)
    assert (there.factory, there.asked_by, there.age_seconds) == ("vac/2", "f", 7.0)
    with wording.raises(ClientError, "remote.no-answer") as caught:
        await asyncio.to_thread(client.machines_of, "silent")
    assert caught.value.exit_code == 75


async def test_a_decision_is_asked_for_by_its_time_and_a_reason_by_its_target(client):
    assert (await asyncio.to_thread(client.decision, 7)).made == 7.0
    with wording.raises(ClientError, "target.unknown") as caught:
        await asyncio.to_thread(client.why, "a/b")
    assert caught.value.exit_code == 66


@pytest.mark.parametrize("tail", [3, 0, None])
async def test_a_log_comes_in_pieces_by_a_name_with_any_characters(client, tail):
    log = await asyncio.to_thread(lambda: b"".join(client.log("m/1", tail=tail, follow=True)))
    assert log == f"tail={tail} follow=True".encode()


async def test_following_a_silent_machine_gets_the_status_at_once(client):
    """A command waits five seconds for an answer, and then for ever for what is said."""
    reader, writer = await asyncio.open_unix_connection(str(client.socket_path))
    writer.write(b"GET /v1/machines/quiet/log?follow=1 HTTP/1.1\r\nHost: x\r\n\r\n")
    async with asyncio.timeout(PATIENCE_SECONDS):
        assert (await reader.readuntil(b"\r\n\r\n")).startswith(b"HTTP/1.1 200")
    writer.transport.abort()


async def test_following_a_log_has_no_timeout(client):
    impatient = Client(client.socket_path, timeout_seconds=0.5)
    log = await asyncio.to_thread(lambda: b"".join(impatient.log("slow", follow=True)))
    assert log == b"at last"


async def test_a_recording_comes_as_long_as_was_asked_or_is_refused(client):
    assert await asyncio.to_thread(lambda: b"".join(client.recording(7))) == b"seconds=7"
    with wording.raises(ClientError, "recording.too-many") as caught:
        await asyncio.to_thread(lambda: list(client.recording(1)))
    assert caught.value.exit_code == 1


@pytest.mark.parametrize("seconds", [LOUD, QUIET])
async def test_a_disconnect_is_no_error_and_closes_the_stream(tmp_path, caplog, seconds):
    answers = Canned()
    control = ControlServer(tmp_path / "c.sock", "no-such-group", answers, Ordered())
    await control.start()
    reader, writer = await asyncio.open_unix_connection(str(tmp_path / "c.sock"))
    writer.write(f"GET /v1/recording?seconds={seconds} HTTP/1.1\r\nHost: x\r\n\r\n".encode())
    await reader.readuntil(f"seconds={seconds}".encode())
    writer.transport.abort()
    async with asyncio.timeout(PATIENCE_SECONDS):
        await answers.released.wait()
    await control.close()
    assert [record.getMessage() for record in caplog.records] == []


async def test_the_log_of_an_unknown_machine_is_refused(client):
    with wording.raises(ClientError, "machine.unknown") as caught:
        await asyncio.to_thread(lambda: list(client.log("other")))
    assert caught.value.exit_code == 66


@pytest.mark.medium
async def test_a_record_that_cannot_be_read_is_no_internal_error(client):
    with wording.raises(ClientError, "record.unreadable"):
        await asyncio.to_thread(client.why, "unread")


@pytest.mark.medium
async def test_an_internal_error_is_reported_and_the_next_request_is_answered(client):
    with wording.raises(ClientError, "request.failed"):
        await asyncio.to_thread(client.peers)
    assert await asyncio.to_thread(client.space) == SPACE


@pytest.mark.parametrize(
    ("path", "status"),
    [
        ("/v1/machines?ended=10001", 400),
        ("/v1/machines?ended=-1", 400),
        ("/v1/events?limit=1e3", 400),
        pytest.param("/v1/events?after=" + "9" * 5000, 400, id="huge"),
        ("/v2/space", 404),
    ],
)
async def test_a_bad_request_gets_an_error_answer(client, path, status):
    answer = await asyncio.to_thread(_raw, client.socket_path, path)
    assert answer[0] == status
    refusal = msgspec.json.decode(answer[1], type=ErrorAnswer)
    assert refusal.error == str(refusal.problem)
    wording.check(refusal.problem)


async def test_the_socket_is_for_owner_and_group_alone_and_goes_with_the_factory(tmp_path):
    path = tmp_path / "control.sock"
    made = ControlServer(path, "no-such-group", Canned(), Ordered())
    await made.start()
    assert _mode(path) == 0o660
    await made.close()
    assert _names(tmp_path) == []


async def test_a_socket_left_by_a_killed_factory_is_replaced(tmp_path):
    path = tmp_path / "control.sock"
    with socket.socket(socket.AF_UNIX, socket.SOCK_STREAM) as left:
        left.bind(str(path))
    made = ControlServer(path, "no-such-group", Canned(), Ordered())
    await made.start()
    assert await asyncio.to_thread(Client(path).space) == SPACE
    await made.close()


async def test_a_socket_that_somebody_removes_is_made_again(tmp_path, monkeypatch):
    monkeypatch.setattr(server, "SOCKET_CHECK_SECONDS", 0.001)
    path = tmp_path / "control.sock"
    made = ControlServer(path, "no-such-group", Canned(), Ordered())
    await made.start()
    path.unlink()
    await eventually(path.exists, "the socket is back", PATIENCE_SECONDS)
    assert await asyncio.to_thread(Client(path).space) == SPACE
    await made.close()
    assert _names(tmp_path) == []


async def test_a_socket_on_which_a_factory_listens_is_left_to_it(control, tmp_path):
    path = tmp_path / "run" / "control.sock"
    with wording.raises(SocketFileError, "socket.in-use"):
        await ControlServer(path, "no-such-group", Canned(), Ordered()).start()
    assert await asyncio.to_thread(Client(path).space) == SPACE


def test_a_factory_that_hangs_is_reported_when_it_takes_no_more_connections(tmp_path):
    path = tmp_path / "control.sock"
    with socket.socket(socket.AF_UNIX) as hung, ExitStack() as waiting:
        hung.bind(str(path))
        hung.listen(0)
        waiting.enter_context(socket.socket(socket.AF_UNIX)).connect(str(path))
        with wording.raises(ClientError, "control.not-accepting") as caught:
            Client(path).space()
    assert caught.value.exit_code == 75


async def test_a_socket_of_another_user_is_reported(control, tmp_path, monkeypatch):
    def refuse(*_):
        raise PermissionError(errno.EACCES, "Permission denied")

    monkeypatch.setattr(socket.socket, "connect", refuse)
    with wording.raises(SocketFileError, "socket.other-user"):
        refuse_if_taken(tmp_path / "run" / "control.sock")


async def test_a_file_that_is_no_socket_is_never_removed(tmp_path):
    path = tmp_path / "control.sock"
    path.write_text("precious")
    with wording.raises(SocketFileError, "socket.other-file"):
        await ControlServer(path, "no-such-group", Canned(), Ordered()).start()
    assert path.read_text() == "precious"


async def test_a_path_too_long_for_a_socket_is_reported(tmp_path):
    with wording.raises(SocketFileError, "socket.too-long"):
        await ControlServer(tmp_path / ("x" * 120), "no-such-group", Canned(), Ordered()).start()


async def test_orders_are_carried_with_who_the_kernel_says_gave_them(client):
    me = pwd.getpwuid(os.getuid()).pw_name
    drained = await asyncio.to_thread(client.drain, DrainOrder(reason="DIMMs", by=7.0))
    assert (drained.words, drained.who) == ("DIMMs by=7.0 now=False", me)
    assert (await asyncio.to_thread(client.undrain)).who == me
    assert (await asyncio.to_thread(client.drain_state)).words == "asked"
    stopped = await asyncio.to_thread(client.stop, "m/1", StopOrder(reason="r"))
    assert (stopped.name, stopped.id, stopped.factory) == ("m/1", "r", me)
    held = await asyncio.to_thread(client.hold, "a/b", HoldOrder(held=True, space=True, reason="r"))
    assert (held.target, held.here) == ("a/b", f"r held=True space=True who={me}")


async def test_only_root_may_say_that_somebody_else_asks(client):
    told = await asyncio.to_thread(client.undrain, "andrew")
    assert told.who == ("andrew" if os.getuid() == 0 else pwd.getpwuid(os.getuid()).pw_name)


async def test_an_order_that_cannot_be_done_is_refused_in_the_factorys_words(client):
    with wording.raises(ClientError, "machine.has-ended") as caught:
        await asyncio.to_thread(client.stop, "m2", StopOrder(reason="r"))
    assert caught.value.exit_code == 1


@pytest.mark.parametrize(
    ("path", "body", "status"),
    [
        ("/v1/drain", b"", 400),
        ("/v1/drain", b"{}", 400),
        ("/v1/drain", b'{"reason": "r", "untill": 1}', 400),
        ("/v1/drain", b'{"reason": 7}', 400),
        pytest.param("/v1/drain", b'{"reason": "' + b"x" * 5000 + b'"}', 413, id="huge"),
        ("/v1/space", b"{}", 405),
        ("/v1/machines/x/start", b"{}", 404),
    ],
)
async def test_orders_that_cannot_be_read_are_refused(client, path, body, status):
    answer = await asyncio.to_thread(_raw, client.socket_path, path, body)
    assert answer[0] == status
    refusal = msgspec.json.decode(answer[1], type=ErrorAnswer)
    assert refusal.error == str(refusal.problem)
    text = refusal.problem.text.replace("Content Too", "Request Entity Too")  # renamed in Python 3.13
    wording.check(msgspec.structs.replace(refusal.problem, text=text))


# --- the client alone -----------------------------------------------------------------------------


def test_without_a_daemon_it_says_how_to_start_one_and_where_it_looked(tmp_path):
    path = tmp_path / "none.sock"
    with wording.raises(ClientError, "control.no-factory") as caught:
        Client(path).space()
    assert caught.value.exit_code == 69


def test_a_socket_nobody_listens_on_is_reported_like_no_daemon(tmp_path):
    path = tmp_path / "left.sock"
    with socket.socket(socket.AF_UNIX, socket.SOCK_STREAM) as left:
        left.bind(str(path))
    with wording.raises(ClientError, "control.no-factory"):
        Client(path).space()


@pytest.mark.parametrize(
    ("answer", "code", "exit_code"),
    [
        (b"", "control.timeout", 75),
        (b"SSH-2.0-OpenSSH\r\n", "control.not-a-factory", 76),
        (b'HTTP/1.1 200 OK\r\nContent-Length: 12\r\n\r\n{"schema":9}', "control.newer-factory", 76),
        (b'HTTP/1.1 200 OK\r\nContent-Length: 12\r\n\r\n{"schema":0}', "control.older-factory", 76),
        (b'HTTP/1.1 200 OK\r\nContent-Length: 12\r\n\r\n{"schema":1}', "control.bad-answer", 76),
        (b"HTTP/1.1 200 OK\r\nContent-Length: 99\r\n\r\n<html>", "control.timeout", 75),
    ],
    ids=["silent", "ssh", "newer", "older", "empty", "unfinished"],
)
def test_an_unexpected_answer_is_explained(tmp_path, answer, code, exit_code):
    with _stub(tmp_path / "stub.sock", answer), wording.raises(ClientError, code) as caught:
        Client(tmp_path / "stub.sock", timeout_seconds=0.2).space()
    assert caught.value.exit_code == exit_code


def test_a_factory_that_ends_in_the_middle_of_a_log_is_reported_as_one(tmp_path):
    answer = b"HTTP/1.1 200 OK\r\nTransfer-Encoding: chunked\r\n\r\n3\r\nhi\n\r\n"
    with socket.socket(socket.AF_UNIX) as listening:
        listening.bind(str(tmp_path / "s"))
        listening.listen()

        def end_early():
            connection, _ = listening.accept()
            with connection:
                connection.recv(4096)
                connection.sendall(answer)

        thread = threading.Thread(target=end_early)
        thread.start()
        log = Client(tmp_path / "s").log("m1", follow=True)
        assert next(log) == b"hi\n"
        with wording.raises(ClientError, "control.cut-off") as caught:
            next(log)
        thread.join()
    assert caught.value.exit_code == 69


def test_the_environment_names_the_socket(monkeypatch):
    monkeypatch.setenv("VACNET_SOCKET", "/somewhere/s.sock")
    assert default_socket() == Path("/somewhere/s.sock")


@pytest.mark.parametrize("variable", ["XDG_RUNTIME_DIR", "XDG_STATE_HOME"])
def test_a_users_own_factory_is_found_where_its_socket_is(tmp_path, monkeypatch, variable):
    monkeypatch.setattr("vacnet.api.client.SYSTEM_SOCKET", tmp_path / "none.sock")
    for name in ("VACNET_SOCKET", "XDG_RUNTIME_DIR", "XDG_STATE_HOME"):
        monkeypatch.delenv(name, raising=False)
    monkeypatch.setenv("HOME", str(tmp_path))
    assert default_socket() == tmp_path / "none.sock"
    monkeypatch.setenv(variable, str(tmp_path / "own"))
    socket_file = tmp_path / "own/vacnet/control.sock"
    socket_file.parent.mkdir(parents=True)
    socket_file.touch()
    assert default_socket() == socket_file


class _stub:  # noqa: N801 (used like a function)
    """A socket that answers whoever comes with the same bytes and stays open."""

    def __init__(self, path, answer):
        self._socket = socket.socket(socket.AF_UNIX, socket.SOCK_STREAM)
        self._socket.bind(str(path))
        self._socket.listen(1)
        self._answer = answer
        self._thread = threading.Thread(target=self._serve)

    def __enter__(self):
        self._thread.start()

    def __exit__(self, *_):
        self._thread.join()
        self._socket.close()

    def _serve(self):
        came, _ = self._socket.accept()
        with came:
            came.sendall(self._answer)
            while came.recv(4096):
                pass


def _mode(path):
    return stat.S_IMODE(path.stat().st_mode)


def _names(directory):
    return [path.name for path in directory.iterdir()]


def _raw(path, question, order=None):
    connection = http.client.HTTPConnection("localhost")
    connection.sock = socket.socket(socket.AF_UNIX, socket.SOCK_STREAM)
    connection.sock.connect(str(path))
    connection.request("GET" if order is None else "POST", question, order)
    response = connection.getresponse()
    body = response.read()
    connection.close()
    return response.status, body


def test_a_socket_below_a_file_is_reported_without_python_code(tmp_path):
    (tmp_path / "file").touch()
    with wording.raises(ClientError, "control.bad-socket"):
        Client(tmp_path / "file" / "control.sock").space()
