"""Nomad on loopback, a peer to measure beside: one agent in development mode, which runs jobs by `raw_exec`.

That is Nomad at its quickest: server and client are one process, the server's state is in memory, and jobs
have no sandbox.
"""

from __future__ import annotations

import json
import subprocess
from collections.abc import Iterator
from contextlib import closing, contextmanager
from http import HTTPStatus
from http.client import HTTPConnection
from itertools import count
from pathlib import Path
from typing import Any

from tools.bench.programs import require_only_loopback
from tools.space.space import free_ports
from tools.waiting import until

PATIENCE_SECONDS = 60.0

_SETTINGS = """\
data_dir = "{directory}/data"
disable_update_check = true
log_level = "INFO"
ports {{
  http = {ports[0]}
  rpc = {ports[1]}
  serf = {ports[2]}
}}
consul {{
  auto_advertise = false
  server_auto_join = false
  client_auto_join = false
}}
client {{
  options = {{
    "driver.allowlist" = "raw_exec"
    "fingerprint.denylist" = "env_aws,env_azure,env_digitalocean,env_gce,consul,vault"
  }}
}}
"""


class Nomad:
    """The HTTP API of an agent."""

    def __init__(self, port: int) -> None:
        """Use `running_nomad` instead."""
        self._port, self.address = port, f"http://127.0.0.1:{port}"
        self._numbers = count(1)

    def submit(self, job: Path) -> None:
        """Queue a program, as a new batch job."""
        task = {"Name": "job", "Driver": "raw_exec", "Config": {"command": str(job)}}
        groups = [{"Name": "job", "Tasks": [task]}]
        name = f"job{next(self._numbers)}"
        self._request("POST", "/v1/jobs", {"Job": {"ID": name, "Type": "batch", "TaskGroups": groups}})

    def takes_jobs(self) -> bool:
        """Tell whether its node is ready."""
        try:
            return any(node["Status"] == "ready" for node in self._request("GET", "/v1/nodes"))
        except OSError:  # it does not listen yet, or has no leader
            return False

    def is_idle(self) -> bool:
        """Tell whether all jobs have ended."""
        return all(job["Status"] == "dead" for job in self._request("GET", "/v1/jobs"))

    def _request(self, method: str, path: str, body: object = None) -> Any:
        with closing(HTTPConnection("127.0.0.1", self._port, timeout=PATIENCE_SECONDS)) as connection:
            connection.request(method, path, None if body is None else json.dumps(body))
            response = connection.getresponse()
            text = response.read().decode()
        if response.status != HTTPStatus.OK:
            raise OSError(f"Nomad answers {method} {path} with {response.status}: {text}")
        return json.loads(text)


@contextmanager
def running_nomad(program: str, directory: Path) -> Iterator[Nomad]:
    """Run an agent for as long as the block runs; the directory is made.

    Raises:
        OSError: there is a network besides loopback, where Nomad could look for a cloud's metadata.
    """
    require_only_loopback("Nomad")
    directory.mkdir()
    ports, settings, log = free_ports(3), directory / "nomad.hcl", directory / "log"
    settings.write_text(_SETTINGS.format(directory=directory, ports=ports), encoding="utf-8")
    words = [program, "agent", "-dev", f"-config={settings}"]
    with (
        log.open("wb") as output,
        subprocess.Popen(words, stdout=output, stderr=output, start_new_session=True) as agent,
    ):
        try:
            nomad = Nomad(ports[0])
            until(nomad.takes_jobs, PATIENCE_SECONDS, "Nomad takes jobs")
            yield nomad
        except TimeoutError as error:
            error.add_note(f"Nomad's last words:\n{log.read_text(encoding='utf-8')[-2000:]}")
            raise
        finally:
            agent.terminate()
