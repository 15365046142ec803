"""`python -m tools.testbed.inside.survey DIRECTORY`: prints as JSON what the settings there need.

It runs in a node, because only there do the settings' paths and the addresses of pipes lead somewhere.
"""

from __future__ import annotations

import sys
from collections.abc import Iterator
from contextlib import suppress
from pathlib import Path
from urllib.parse import urlsplit

import msgspec
from msgspec.structs import replace

from vacnet.cli.pipe import fetch_pipe
from vacnet.config.engines import DOCKER, PROCESS
from vacnet.config.model import Target
from vacnet.config.pipe import read_pipe
from vacnet.config.site import PipeSource, Settings
from vacnet.config.values import RefusedError
from vacnet.host.load_config import load_config
from vacnet.machines.environment import read_variables
from vacnet.problems import ProblemError

WEB_PORTS = {"http": 80, "https": 443}


class Needs(msgspec.Struct, frozen=True, kw_only=True):
    """What a target or a pipe needs."""

    name: str
    is_target: bool = True
    is_from_pipe: bool = False
    servers: tuple[tuple[tuple[str, int], ...], ...] = ()
    """For each server that the factory asks, its addresses, of which one is enough."""
    image: str = ""
    network: str = ""
    user: str = ""
    obstacle: str = ""
    """Why it cannot run on a node."""


class Survey(msgspec.Struct, frozen=True):
    """What some settings need, unless they have errors."""

    errors: tuple[str, ...] = ()
    needs: tuple[Needs, ...] = ()


def survey(directory: Path) -> Survey:
    loaded = load_config(directory)
    if (settings := loaded.settings) is None:
        return Survey(errors=tuple(str(problem) for problem in loaded.problems if problem.fatal))
    needs = [_needs_of(target, settings) for target in settings.targets]
    for pipe in settings.pipes:
        needs += _needs_of_pipe(pipe, settings)
    return Survey(needs=tuple(needs))


def _needs_of_pipe(pipe: PipeSource, settings: Settings) -> Iterator[Needs]:
    needs = Needs(name=pipe.prefix, is_target=False, servers=(tuple(_web_address(pipe.vacuum_pipe_url)),))
    try:
        parsed = read_pipe(pipe, fetch_pipe(pipe.vacuum_pipe_url, settings), settings)
    except ProblemError as error:
        yield replace(needs, obstacle=str(error.problem))
        return
    yield replace(needs, obstacle=str(parsed.error or ""))
    yield from (replace(_needs_of(target, settings), is_from_pipe=True) for target in parsed.targets)


def _needs_of(target: Target, settings: Settings) -> Needs:
    engine = settings.engine_of(target.machine_model)
    return Needs(
        name=target.name,
        servers=(tuple(_queue_addresses(target)), tuple(_web_address(target.user_data))),
        image=target.root_image.removeprefix("docker://") if engine is DOCKER else "",
        network=target.docker_network,
        user=(target.process_user or settings.process.process_user) if engine is PROCESS else "",
        obstacle=_obstacle(target, settings),
    )


def _obstacle(target: Target, settings: Settings) -> str:
    if settings.engine_of(target.machine_model) not in {DOCKER, PROCESS}:
        return f"nodes run no {target.traits.kind.plural}, only Docker containers and processes"
    if target.gpus:
        return "nodes have no GPU"
    if target.host_repositories:
        return "nodes have no CernVM-FS"
    if target.has_private_network:
        return "nodes cannot give a process a private network or Docker engine"
    return ""


def _queue_addresses(target: Target) -> Iterator[tuple[str, int]]:
    if target.queue is None:
        return
    with suppress(ProblemError, RefusedError):  # `vacnet config check` says what is wrong
        for server in target.queue.expanded(read_variables(target)).servers():
            if server.sentinels:
                yield from server.sentinels.addresses
            elif not server.socket:
                yield server.host, server.port


def _web_address(url: str) -> Iterator[tuple[str, int]]:
    with suppress(ValueError):
        parts = urlsplit(url)
        if parts.scheme in WEB_PORTS and parts.hostname:
            yield parts.hostname, parts.port or WEB_PORTS[parts.scheme]


if __name__ == "__main__":
    sys.stdout.buffer.write(msgspec.json.encode(survey(Path(sys.argv[1]))))
