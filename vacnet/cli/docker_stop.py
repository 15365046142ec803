"""`vacnet run --at-docker-stop`: keeps Docker from giving a worker a second signal.

systemd runs this before it stops Docker. It asks Docker and the machines' directories, and not the factory,
because `systemctl stop vacnet docker` stops the factory first.
"""

from __future__ import annotations

import os
import sys
import time
from contextlib import closing, suppress
from pathlib import Path

from docker.errors import DockerException

from vacnet.command_errors import CommandError
from vacnet.config.sections import DockerSettings
from vacnet.drivers.base import FACTORY_LABEL
from vacnet.drivers.docker.api import Api, Json
from vacnet.drivers.docker.client import DockerTimeouts, is_podman, json_object
from vacnet.drivers.docker.leaving import read_signalled
from vacnet.host.load_config import load_config
from vacnet.machines.spec import JOBOUTPUTS

POLL_SECONDS = 0.5


def delay_docker_stop(config: Path) -> None:
    """Wait until the containers that vacnet has signalled have ended, or have had their grace period."""
    # Without this variable of systemd's, dockerd has died, and a request would hang in `docker.socket`.
    if not os.environ.get("MAINPID"):
        return
    settings = _docker_settings(config)
    try:
        with closing(Api(settings.socket, DockerTimeouts().ask_seconds)) as api:
            if not api.info().get("LiveRestoreEnabled"):
                _wait(api, settings)
    except (DockerException, OSError) as error:
        text = (
            f"cannot wait for workers that are exiting, because Docker does not respond at {settings.socket}"
        )
        raise CommandError("docker.stop-not-delayed", text) from error


def _docker_settings(config: Path) -> DockerSettings:
    """Return how to reach Docker. It may still have containers of a factory that has moved to Podman."""
    settings = load_config(config).draft
    if settings is None or is_podman(settings.docker.socket.removeprefix("unix://")):
        return DockerSettings()
    return settings.docker


def _wait(api: Api, settings: DockerSettings) -> None:
    """All grace periods begin now, or a busy factory could delay the stop for ever."""
    began = time.monotonic()
    grace: dict[str, int] = {}
    while True:
        running = api.containers(filters={"label": [FACTORY_LABEL]})
        signalled = {row["Id"] for row in running if _is_signalled(row)}
        for container in signalled - grace.keys():
            seconds = grace[container] = _stop_timeout(api, container) or settings.stop_grace_seconds
            print(
                f"waiting up to {seconds} s for container {container[:12]} to finish its job", file=sys.stderr
            )
        if all(time.monotonic() >= began + grace[container] for container in signalled):
            return
        time.sleep(POLL_SECONDS)


def _is_signalled(row: Json) -> bool:
    sources = (Path(mount.get("Source", "")) for mount in row.get("Mounts") or ())
    return any(read_signalled(source.parent) for source in sources if source.name == JOBOUTPUTS)


def _stop_timeout(api: Api, container: str) -> int | None:
    """Return the grace period of a container; None if it hangs, or an older release has started it."""
    with suppress(OSError):
        return json_object(api.inspect(container) or {}, "Config").get("StopTimeout")
    return None
