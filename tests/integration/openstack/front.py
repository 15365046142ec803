"""A proxy between a factory and one service of the real cloud, with which a test chooses its moments."""

import http.client
import threading
from contextlib import closing, suppress
from dataclasses import dataclass
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer
from urllib.parse import urlsplit


@dataclass
class Response:
    status: int
    headers: list[tuple[str, str]]
    body: bytes


class Front(ThreadingHTTPServer):
    """Passes each request on by calling `meddle(request, send)`, where `request` is like `GET /v2.1/limits`.

    That returns what `send()` does, or another response, or None to close the connection without one.
    """

    def __init__(self, endpoint):
        super().__init__(("127.0.0.1", 0), _Handler)
        self.behind = urlsplit(endpoint)
        self.url = f"http://127.0.0.1:{self.server_port}{self.behind.path}"
        self.seen = []
        """Each request with the status of its response; 0: there was none."""
        self.step_aside()
        threading.Thread(target=self.serve_forever).start()

    def step_aside(self):
        self.meddle = lambda _request, send: send()

    def statuses(self, request=""):
        """Return the statuses of the requests that begin so."""
        return [status for seen, status in self.seen if seen.startswith(request)]

    def close(self):
        self.shutdown()
        self.server_close()


class _Handler(BaseHTTPRequestHandler):
    def pass_on(self):
        request, body = (
            f"{self.command} {self.path}",
            self.rfile.read(int(self.headers["Content-Length"] or 0)),
        )
        response = self.server.meddle(request, lambda: self._send(body))
        self.server.seen.append((request, response.status if response else 0))
        if response is None:
            return
        with suppress(ConnectionError):  # the factory was killed
            self.send_response_only(response.status)
            for name, value in response.headers:
                if name.lower() not in {"content-length", "transfer-encoding", "connection"}:
                    self.send_header(name, value)
            self.send_header("Content-Length", str(len(response.body)))
            self.send_header("Connection", "close")
            self.end_headers()
            self.wfile.write(response.body)

    def _send(self, body):
        with closing(http.client.HTTPConnection(self.server.behind.netloc, timeout=120)) as connection:
            connection.request(self.command, self.path, body, dict(self.headers))
            response = connection.getresponse()
            return Response(response.status, response.getheaders(), response.read())

    do_GET = do_POST = do_PUT = do_DELETE = pass_on  # noqa: N815
