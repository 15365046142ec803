"""A private Docker engine, beside whatever other one the host has. Needs root.

It has its own data, exec root, socket and cgroup, and its own network and mount name spaces: a second daemon
in the host's network name space would take the first one's bridge away, and mounts of the containers end with
the name spaces whatever happens to the daemon. A sleeping process holds the name spaces, so the daemon can be
killed and started again as a host's own can.
"""

from __future__ import annotations

import subprocess
from collections.abc import Iterator, Mapping, Sequence
from contextlib import contextmanager, suppress
from pathlib import Path

import psutil

from tests.engines.ready import wait_until_it_answers
from tools.engine import remove_cgroups

READY_SECONDS = 60
"""It takes 0.1 s to 0.4 s, and ten more where it has to end containers first."""
STOP_SECONDS = 30
"""dockerd gives its containers 15 s."""


class Daemon:
    """One private engine."""

    # The usual negative value needs CAP_SYS_RESOURCE, which test hosts lack.
    program: Sequence[str] = ("dockerd", "--oom-score-adjust=0")

    def __init__(self, home: Path, options: Sequence[str] = ()) -> None:
        """Keep everything in `home`; `options` are added to the daemon's command."""
        self.home = home
        self.socket = home / "docker.sock"
        self.group = f"vacnet-tests-{home.parent.name}-{home.name}"
        self._options = options
        self._holder: subprocess.Popen[bytes] | None = None
        self._daemon: subprocess.Popen[bytes] | None = None

    @property
    def address(self) -> str:
        """Return its address for clients (`DOCKER_HOST`)."""
        return f"unix://{self.socket}"

    @property
    def pid(self) -> int:
        """Return the daemon's number while it runs, else 0."""
        running = self._daemon is not None and self._daemon.poll() is None
        return self._daemon.pid if self._daemon and running else 0

    def inside(self, command: Sequence[str]) -> list[str]:
        """Return the command line that runs a command in the engine's name spaces."""
        if self._holder is None:
            self._holder = self._hold()
        return ["nsenter", "--target", str(self._holder.pid), "--net", "--mount", "--", *command]

    def start(self) -> None:
        """Start the daemon and wait until it answers.

        Raises:
            OSError: it did not; the text has the end of its log.
        """
        with (self.home / "log").open("a", encoding="utf-8") as log:
            self._daemon = subprocess.Popen(
                self.inside(self._command()),
                stdin=subprocess.DEVNULL,
                stdout=log,
                stderr=log,
                start_new_session=True,
            )
        ask = ["docker", "--host", self.address, "version"]
        wait_until_it_answers(ask, self._daemon, self.home / "log", READY_SECONDS)

    def kill(self) -> None:
        """Kill the daemon as kill -9 does; its containers go on until it is started again."""
        if self._daemon is None:
            return
        self._daemon.kill()
        self._daemon.wait()
        # Its containerd dies with it. Where the host's init reaps no orphans its number stays taken, and the
        # next daemon would wait for it.
        for file in (self.home / "pid", self.home / "exec" / "containerd" / "containerd.pid"):
            file.unlink(missing_ok=True)

    def stop(self) -> None:
        """End the daemon as a service manager does; it ends its containers first."""
        if self._daemon is None or self._daemon.poll() is not None:
            return
        self._daemon.terminate()
        try:
            self._daemon.wait(STOP_SECONDS)
        except subprocess.TimeoutExpired:
            self.kill()

    def close(self) -> None:
        """End everything; a daemon that was killed is started again, for it alone knows its containers."""
        if self._daemon is not None and not self.pid:
            with suppress(OSError):
                self.start()
        self.stop()
        if self._holder is not None:
            self._holder.kill()
            self._holder.communicate()
        self._daemon = self._holder = None
        _end_orphans(str(self.home))
        remove_cgroups(self.group)

    def _hold(self) -> subprocess.Popen[bytes]:
        """Start the process that holds the name spaces."""
        script = "ip link set lo up && echo ready && exec sleep infinity"
        command = ["unshare", "--net", "--mount", "--propagation", "slave", "sh", "-c", script]
        holder = subprocess.Popen(
            command, stdin=subprocess.DEVNULL, stdout=subprocess.PIPE, start_new_session=True
        )
        if holder.stdout is None or not holder.stdout.readline():
            raise OSError("no name spaces for dockerd: unshare or ip failed, see above (it takes root)")
        return holder

    def _command(self) -> list[str]:
        return [
            *self.program,
            f"--data-root={self.home}/data",
            f"--exec-root={self.home}/exec",
            f"--pidfile={self.home}/pid",
            f"--host={self.address}",
            f"--cgroup-parent=/{self.group}",
            *self._options,
        ]


@contextmanager
def private_docker(directory: Path) -> Iterator[Mapping[str, str]]:
    """Run a Docker engine under a directory and give the environment that leads to it.

    Raises:
        OSError: it did not start; the text has the end of its log.
    """
    home = directory / "docker"
    home.mkdir()
    daemon = Daemon(home)
    try:
        daemon.start()
        yield {"DOCKER_HOST": daemon.address}
    finally:
        daemon.close()


def _end_orphans(home: str) -> None:
    """Kill what a daemon left that was killed during its start: shims, and what those had begun.

    They have the daemon's directory among their arguments.
    """
    for process in psutil.process_iter():
        with suppress(psutil.Error):
            if any(word.startswith(home + "/") for word in process.cmdline()):
                for orphan in (*process.children(recursive=True), process):
                    orphan.kill()
