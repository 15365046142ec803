"""A factory that follows the page of an application, and the jobs that the tests give it."""

from __future__ import annotations

import json
import threading
from collections import defaultdict
from collections.abc import Callable
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer
from pathlib import Path

from tests.integration.examples.site import Site
from tests.integration.pages.blocks import Block
from tests.integration.pages.site_of_page import PageSite
from tools.waiting import until
from vacnet.api.client import Client
from vacnet.api.space import MachineState

PATIENCE_SECONDS = 180.0


class Jobs(ThreadingHTTPServer):
    """A job asks for `url/NAME`, and gets its answer once the test lets it end."""

    def __init__(self) -> None:
        super().__init__(("127.0.0.1", 0), _Job)
        self.url = f"http://127.0.0.1:{self.server_port}"
        self.begun: list[str] = []
        self.may_end: defaultdict[str, threading.Event] = defaultdict(threading.Event)

    def finish(self, *names: str) -> None:
        for name in names:
            self.may_end[name].set()


class _Job(BaseHTTPRequestHandler):
    server: Jobs

    def do_GET(self) -> None:
        name = self.path.removeprefix("/")
        self.server.begun.append(name)
        self.server.may_end[name].wait()
        self.send_response(204)
        self.end_headers()

    def log_message(self, *_words: object) -> None:
        """Say nothing."""


class Recipe:
    """One host with one target. `site` runs the application's servers."""

    def __init__(self, site: Site, home: Path, jobs: Jobs) -> None:
        self.site, self.home, self.jobs = site, home, jobs
        self.host = PageSite(home, address="")
        self._client = Client(self.host.run_directory / "control.sock", timeout_seconds=30)

    def follow(self, blocks: list[Block]) -> None:
        """Do what the page says, and start the factory. Idle workers only exit sooner than by default."""
        self.run("vacnet config init --space vac.example.org")
        for block in blocks:
            more = "idle_seconds = 16\n" if block.file.endswith(".toml") else ""
            self.host.do(Block(block.text + more, block.file))
        self.run("env -u HOME systemctl enable --now vacnet")  # as systemd does
        self.wait(lambda: self.counts()[0] == 0, "the queue is counted")

    def run(self, script: str) -> str:
        return self.host.do(Block(script))

    def advice(self) -> list[str]:
        """Return the codes of what `vacnet config check` says about the target."""
        findings = json.loads(self.run("vacnet config check --json"))["problems"]
        file = f"/{self._target()}.toml"
        return [one["code"] for one in findings if one["place"]["file"].endswith(file)]

    def counts(self) -> tuple[int | None, int | None]:
        """Return the waiting and the running jobs, as the factory has counted them."""
        queue = self._client.why(self._target()).why.queue
        return (queue.waiting, queue.running) if queue else (None, None)

    def _target(self) -> str:
        (target,) = self._client.space().targets
        return target.name

    def machines(self) -> list[MachineState]:
        return list(self._client.machines(ended=1000).machines)

    def running(self) -> list[MachineState]:
        return [one for one in self.machines() if not one.outcome]

    def output(self) -> str:
        """Return what all workers have printed."""
        logs = sorted(self.host.state.glob("machines/*/console.log"))
        return "".join(log.read_text(errors="replace") for log in logs)

    def wait(self, condition: Callable[[], object], what: str) -> None:
        try:
            until(condition, PATIENCE_SECONDS, what, poll_seconds=0.5)
        except TimeoutError as error:
            error.add_note(f"begun: {self.jobs.begun}")
            error.add_note(self.run(f"vacnet why {self._target()}; vacnet events") + self.output()[-3000:])
            raise
