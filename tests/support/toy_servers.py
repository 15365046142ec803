"""A toy cloud whose servers run their user_data: as scripts on this host, with the test's own Docker engine.

Their PATH has only the programs listed here. So they cannot install anything, make a service or power off
this host. Use it only in a network name space of the test's own.
"""

from __future__ import annotations

import base64
import os
import shutil
import signal
import subprocess
import sys
import threading
from contextlib import contextmanager, suppress

from tests.support.toy_cloud import ToyCloud, toy_cloud
from vacnet.drivers.openstack.container import HOME

PROGRAMS = (
    *("base64", "cat", "chmod", "chown", "cksum", "cp", "curl", "env", "find", "grep", "id", "ls", "mkdir"),
    *("mv", "rm", "setpriv", "sleep", "tail", "tee", "timeout", "touch", "tr", "wc"),
)
"""What the script for containers needs besides an engine and Python."""


class CloudWithServers(ToyCloud):
    """A server is SHUTOFF when its script has ended. Each has a folder in `home`, with its `console`."""

    def __init__(self):
        super().__init__()
        self.quota, self.stops = dict.fromkeys(self.quota, -1), False
        self.home, self.engine = None, ""
        self.may_boot = threading.Event()
        """Clear it to keep new servers ACTIVE without running their user_data."""
        self.may_boot.set()
        self._scripts: dict[str, subprocess.Popen[bytes]] = {}

    def _attach(self, server_id, new):
        super()._attach(server_id, new)
        threading.Thread(target=self._run, args=(server_id, new), daemon=True).start()

    def _run(self, server_id, new):
        self.may_boot.wait()
        with self.lock:
            if server_id not in self.servers:
                return
            (folder := self.home / server_id).mkdir()
            script = base64.b64decode(new["user_data"]).decode().replace(str(HOME), str(folder / "home"))
            (folder / "user_data").write_text(script)
            with (folder / "console").open("wb") as console:
                self._scripts[server_id] = running = subprocess.Popen(
                    ["/bin/sh", folder / "user_data"],
                    env={"PATH": str(self.home / "bin"), "DOCKER_HOST": self.engine},
                    stdin=subprocess.DEVNULL,
                    stdout=console,
                    stderr=console,
                    start_new_session=True,
                )
        with suppress(ChildProcessError):  # `vanish` reaps it: until then, its group stays ours
            os.waitid(os.P_PID, running.pid, os.WEXITED | os.WNOWAIT)
        with self.lock:
            if server_id in self._scripts:
                self.set_status(server_id, "SHUTOFF")

    def _route(self, asked):
        is_stop = asked.what.endswith("/action") and "os-stop" in asked.body
        if is_stop and (script := self._scripts.get(asked.what.split("/")[-2])):
            os.kill(script.pid, signal.SIGTERM)
        return super()._route(asked)

    def vanish(self, server_id):
        with self.lock:
            if script := self._scripts.pop(server_id, None):
                with suppress(ProcessLookupError):
                    os.killpg(script.pid, signal.SIGKILL)
                script.wait()
                words = ["docker", "--host", self.engine, "rm", "--force", self.servers[server_id]["name"]]
                subprocess.run(words, capture_output=True, check=False)
            super().vanish(server_id)


@contextmanager
def cloud_with_servers(directory, engine):
    """Like `toy_cloud`; `engine` is the address of Docker."""
    (programs := directory / "servers" / "bin").mkdir(parents=True)
    for name in (*PROGRAMS, "docker"):
        (programs / name).symlink_to(shutil.which(name))
    (programs / "python3").symlink_to(sys.executable)
    (programs / "poweroff").symlink_to(shutil.which("true"))
    with toy_cloud(directory, CloudWithServers) as cloud:
        cloud.home, cloud.engine = programs.parent, engine
        try:
            yield cloud
        finally:
            for server_id in list(cloud.servers):
                cloud.vanish(server_id)
            cloud.may_boot.set()
