"""An engine for tests that speaks the Engine API on a socket of its own and answers from a table.

It refuses versions of the API as engines do (Docker Engine API, "Versioning"), and keeps what it was asked.
"""

from __future__ import annotations

import json
import re
import tempfile
import threading
from collections.abc import Mapping
from contextlib import contextmanager, suppress
from dataclasses import dataclass
from http.server import BaseHTTPRequestHandler
from pathlib import Path
from socketserver import ThreadingMixIn, UnixStreamServer
from typing import Any
from urllib.parse import urlsplit

Answer = tuple[int, Any]
"""Status, and what is sent as JSON, or as it is if it is text; a function writes it."""


@dataclass(frozen=True, slots=True)
class Asked:
    """One request."""

    what: str
    """Method and path, without the version and the query."""
    query: str
    headers: Mapping[str, str]
    body: Any


class ToyDocker(ThreadingMixIn, UnixStreamServer):
    """What answers: `answers` by method and path; a function is called with the request."""

    daemon_threads = True

    def __init__(self, path, answers):
        super().__init__(str(path), _Request)
        self.socket_address = f"unix://{path}"
        self.answers = dict(answers)
        self.versions = ("1.24", "1.41")
        """The lowest and the highest that it speaks."""
        self.components: list[dict[str, str]] = []
        self.asked: list[Asked] = []

    def refusal(self, version):
        """Return why a version of the API is not spoken; empty: it is."""
        lowest, highest = self.versions
        if version and _number(version) < _number(lowest):
            return f"client version {version} is too old. Minimum supported API version is {lowest}"
        if version and _number(version) > _number(highest):
            return f"client version {version} is too new. Maximum supported API version is {highest}"
        return ""

    def answer(self, asked):
        """Return what a request is answered with."""
        self.asked.append(asked)
        if asked.what == "GET /version":
            return 200, {"ApiVersion": self.versions[1], "Components": self.components}
        found = self.answers.get(asked.what, (404, {"message": f"no such thing: {asked.what}"}))
        return found(asked) if callable(found) else found


class _Request(BaseHTTPRequestHandler):
    server: ToyDocker

    def handle(self):
        with suppress(ConnectionError):  # a client that gave up has hung up
            super().handle()

    def do_GET(self):
        self._answer()

    def do_POST(self):
        self._answer()

    def do_DELETE(self):
        self._answer()

    def _answer(self):
        path = urlsplit(self.path)
        found = re.fullmatch(r"(?:/v([0-9.]+))?(/.*)", path.path)
        assert found is not None
        length = int(self.headers.get("Content-Length") or 0)
        body = json.loads(self.rfile.read(length)) if length else None
        refusal = self.server.refusal(found[1] or "")
        asked = Asked(f"{self.command} {found[2]}", path.query, dict(self.headers), body)
        self._send(*((400, {"message": refusal}) if refusal else self.server.answer(asked)))

    def _send(self, status, body):
        if callable(body):  # writes its own, for as long as it likes
            self.send_response(status)
            self.end_headers()
            body(self.wfile)
            return
        encoded = body.encode() if isinstance(body, str) else json.dumps(body).encode()
        self.send_response(status)
        self.send_header("Content-Type", "application/json")
        self.send_header("Content-Length", str(len(encoded)))
        self.end_headers()
        self.wfile.write(encoded)

    def log_message(self, *_):
        """Say nothing."""

    def address_string(self):
        return "local"


def _number(version):
    return tuple(map(int, version.split(".")))


@contextmanager
def toy_docker(answers):
    """Run one for as long as the block; its socket's path is short enough for one."""
    with tempfile.TemporaryDirectory(prefix="vac") as name:
        engine = ToyDocker(Path(name, "engine.sock"), answers)
        thread = threading.Thread(target=engine.serve_forever, args=(0.01,), daemon=True)
        thread.start()
        try:
            yield engine
        finally:
            engine.shutdown()
            engine.server_close()
            thread.join()
