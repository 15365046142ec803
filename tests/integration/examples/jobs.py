"""Jobs for any queue: lines of shell that tell a server on loopback when they begin and end."""

from __future__ import annotations

import http.server
import threading
import time
from contextlib import suppress

from tests.integration.examples.site import Site


class Job:
    """It runs from its start until `may_end` is set."""

    def __init__(self, address: str) -> None:
        curl = "curl --silent --fail --noproxy 127.0.0.1"
        self.command = f"{curl} {address}/begin && {curl} {address}/end"
        self.starts: list[float] = []
        self.ends: list[float] = []
        self.may_end = threading.Event()


class Jobs:
    """Makes jobs and hears from them, as long as the site is there."""

    def __init__(self, site: Site) -> None:
        jobs: list[Job] = []

        class Handler(http.server.BaseHTTPRequestHandler):
            def do_GET(self) -> None:
                _, number, step = self.path.split("/")
                job = jobs[int(number)]
                (job.starts if step == "begin" else job.ends).append(time.time())
                job.may_end.wait()
                with suppress(OSError):  # it was cut off
                    self.send_response(204)
                    self.end_headers()

            def log_message(self, *_words: object) -> None:
                """Say nothing."""

        self._jobs = jobs
        self._server = site.cleanup.enter_context(http.server.ThreadingHTTPServer(("127.0.0.1", 0), Handler))
        threading.Thread(target=self._server.serve_forever, kwargs={"poll_interval": 0.05}).start()
        site.cleanup.callback(self._server.shutdown)
        site.cleanup.callback(self.let_end)

    def new(self) -> Job:
        self._jobs.append(Job(f"http://127.0.0.1:{self._server.server_port}/{len(self._jobs)}"))
        return self._jobs[-1]

    def let_end(self) -> None:
        """Let all jobs end that there are so far."""
        for job in self._jobs:
            job.may_end.set()
