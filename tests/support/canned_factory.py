"""A factory with canned answers: the control API over a real Unix socket.

It uses this host's clock, as a real one does, because commands count back from now.
"""

from __future__ import annotations

import http.server
import socketserver
import threading
import time
from collections.abc import Iterator, Mapping
from contextlib import contextmanager
from pathlib import Path
from urllib.parse import parse_qs, urlparse

import msgspec

from tests.support import past, scenes, timelines
from vacnet.api.answers import Accounting, ErrorAnswer, Events, SpaceState, TimelineState

MISSING = ErrorAnswer(error="there is no such machine")
LOG = b"first line\nsecond \x1b[31mline\nno end of line"


def answers(scene: str = "healthy", machines: str = "working") -> dict[str, object]:
    """Return what each address answers."""
    return {
        "/v1/space": scenes.SPACES[scene],
        "/v1/machines": scenes.MACHINES[machines],
        "/v1/factories/vac02.example.org/machines": scenes.MACHINES["afar"],
        "/v1/peers": scenes.PEERS["one-silent"],
        "/v1/events": past.EVENTS,
        "/v1/health": past.HEALTHS.get(scene, past.HEALTHS["empty"]),
        "/v1/space/history": past.SPACE_HISTORY,
        "/v1/history": past.HISTORIES.get(scene, past.HISTORIES["empty"]),
        "/v1/timeline": TimelineState(factory="vac01", time=0.0, timeline=timelines.eventful(points=60)),
        "/v1/machines/vac01-03.example.org/log": LOG,
    }


class _Server(socketserver.ThreadingMixIn, socketserver.UnixStreamServer):
    daemon_threads = True
    answers: Mapping[str, object]

    def handle_error(self, request: object, client_address: object) -> None:
        """Say nothing: a command may leave before it has read all, and stderr is the command's."""


class _Handler(http.server.BaseHTTPRequestHandler):
    server: _Server

    def do_POST(self) -> None:
        self.rfile.read(int(self.headers["Content-Length"]))
        self.do_GET()

    def do_GET(self) -> None:
        asked = urlparse(self.path)
        bounds = {name: int(given[0]) for name, given in parse_qs(asked.query).items() if given[0].isdigit()}
        after = bounds.get("after", 0)
        answer = self.server.answers.get(asked.path)
        if isinstance(answer, Events):
            events = tuple(event for event in answer.events if event.serial > after)
            answer = msgspec.structs.replace(answer, events=events)
        if isinstance(answer, Accounting):
            ended = (one for one in answer.machines if one.serial > after and one.ended < bounds["until"])
            answer = msgspec.structs.replace(answer, machines=tuple(ended))
        if isinstance(answer, SpaceState):
            answer = msgspec.structs.replace(answer, time=time.time())
        refused = answer is None or isinstance(answer, ErrorAnswer)
        self._send(404 if refused else 200, MISSING if answer is None else answer)

    def _send(self, status: int, answer: object) -> None:
        body = answer if isinstance(answer, bytes) else msgspec.json.encode(answer)
        self.send_response(status)
        self.send_header("Content-Length", str(len(body)))
        self.end_headers()
        self.wfile.write(body)

    def log_message(self, *_words: object) -> None:
        """Say nothing."""


@contextmanager
def answering(socket: Path, given: Mapping[str, object]) -> Iterator[Path]:
    """Answer at a socket as long as the block lasts."""
    server = _Server(str(socket), _Handler)
    server.answers = given
    thread = threading.Thread(target=server.serve_forever, kwargs={"poll_interval": 0.01})
    thread.start()
    try:
        yield socket
    finally:
        server.shutdown()
        server.server_close()
        thread.join()
        socket.unlink()
