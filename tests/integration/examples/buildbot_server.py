"""A Buildbot master on loopback, with one builder whose builds run a shell line."""

from __future__ import annotations

import json
import secrets
import subprocess
from contextlib import suppress
from http.client import HTTPConnection, IncompleteRead
from typing import Any

from tests.engines.workers import WORKERS
from tests.integration.examples.site import Site
from tools.space.space import free_ports

_MASTER = """\
from buildbot.plugins import schedulers, steps, util, worker

names = [f"factory{{host}}-{{number:02}}" for host in (1, 2, 3) for number in range(16)]
build = util.BuildFactory([steps.ShellCommand(command=util.Property("command"))])
command = util.StringParameter(name="command")
BuildmasterConfig = {{
    "buildbotNetUsageData": None,
    "buildbotURL": "http://127.0.0.1:{web}/",
    "www": {{"port": "tcp:{web}:interface=127.0.0.1"}},
    "protocols": {{"pb": {{"port": "tcp:{port}:interface=127.0.0.1"}}}},
    "workers": [worker.Worker(name, "{password}", max_builds=1) for name in names],
    "builders": [util.BuilderConfig(name="shell", workernames=names, factory=build)],
    "schedulers": [schedulers.ForceScheduler(name="force", builderNames=["shell"], properties=[command])],
    "collapseRequests": False,
}}
"""
SUCCESS = 0
RETRY = 5


class Buildbot:
    """Runs until the site ends; `settings` are those of the example, for up to three factories."""

    def __init__(self, site: Site) -> None:
        port, self._web = free_ports(2)
        self.address = f"http://127.0.0.1:{self._web}"
        self.password = site.directory / "buildbot.password"
        self.password.touch(mode=0o600)
        self.password.write_text(secrets.token_hex())
        changes = {
            "http://buildbot.example.org:8010": self.address,
            "buildbot.example.org:9989": f"127.0.0.1:{port}",
            "/etc/vacnet/buildbot.password": str(self.password),
        }
        self.settings = site.copy("buildbot", changes)
        home = site.directory / "buildbot-master"
        home.mkdir(mode=0o700)
        master = _MASTER.format(web=self._web, port=port, password=self.password.read_text())
        (home / "master.cfg").write_text(master)
        subprocess.run([WORKERS / "bin/buildbot", "create-master", "--quiet", home], check=True)
        site.serve(WORKERS / "bin/twistd", "--nodaemon", "--python=buildbot.tac", port=self._web, cwd=home)
        log = home / "twistd.log"
        site.wait(lambda: log.exists() and "BuildMaster is running" in log.read_text(), "the master runs")

    def submit(self, command: str) -> str:
        """Request a build that runs a shell line, and return the request's number."""
        call = {"jsonrpc": "2.0", "id": 1, "method": "force", "params": {"command": command}}
        _, requests = self._ask("forceschedulers/force", json.dumps(call))["result"]
        return str(*requests.values())

    def starts(self, job: str) -> list[float]:
        """Return the Unix time of each start."""
        return [build["started_at"] for build in self.builds(job)]

    def done(self, job: str) -> bool:
        """Tell whether it has run to its end."""
        return any(build["results"] == SUCCESS for build in self.builds(job))

    def builds(self, job: str) -> list[dict[str, Any]]:
        """Return the builds of a request, oldest first."""
        path = f"buildrequests/{job}/builds?order=buildid"
        # Buildbot writes such an answer from a thread, and now and then loses its end.
        with suppress(IncompleteRead, TimeoutError):
            return list(self._ask(path, seconds=10)["builds"])
        return list(self._ask(path)["builds"])

    def _ask(self, path: str, body: str | None = None, seconds: float = 60) -> Any:
        connection = HTTPConnection("127.0.0.1", self._web, timeout=seconds)
        try:
            headers = {"Content-Type": "application/json"}
            connection.request("POST" if body else "GET", f"/api/v2/{path}", body, headers)
            return json.load(connection.getresponse())
        finally:
            connection.close()
