"""Looks for the engine's network and volumes that a target names. vacnet never removes either."""

from __future__ import annotations

from collections.abc import Callable
from contextlib import closing, suppress
from functools import partial
from typing import TYPE_CHECKING

from vacnet.config.model import Target
from vacnet.config.mounts import parse_mount
from vacnet.config.sections import DockerSettings
from vacnet.drivers.base import RefusalError
from vacnet.drivers.docker.client import NO_SUCH, DockerClient
from vacnet.machines.driver import UnavailableError
from vacnet.problems import Problem

if TYPE_CHECKING:
    from vacnet.drivers.docker.api import Api

_BUILT_IN = frozenset({"", "host", "none"})
"""Podman has these too, but does not list them."""


async def check_network(client: DockerClient, target: Target) -> None:
    """Raise `UnavailableError` if the network is missing. That is this host's fault, and not the target's."""
    name = target.docker_network
    if name not in _BUILT_IN and await _is_missing(client, lambda api: api.inspect_network(name)):
        text = f"the engine on this host has no network {name}"
        remedy = "create it, for example with `docker compose up`, or run this target only on other hosts"
        raise UnavailableError("docker.no-network", text, remedy)


async def find_missing_objects(settings: DockerSettings, target: Target) -> list[tuple[str, Problem]]:
    """Return a problem for each network or volume that this host lacks, with the option that names it."""
    found = []
    volumes = (mount.source for mount in map(parse_mount, target.mounts) if mount.is_volume)
    with closing(DockerClient(settings.socket)) as client:
        try:
            await check_network(client, target)
        except UnavailableError as error:
            found.append(("network", error.problem))
        for name in dict.fromkeys(volumes):
            with suppress(UnavailableError):  # the engine has its own check
                if await _is_missing(client, partial(_inspect_volume, name=name)):
                    text = f"this host has no volume {name}, so the first worker here gets a new, empty one"
                    remedy = "if workers need the same files as on another host, mount shared storage instead"
                    found.append(("mounts", Problem("docker.no-volume", text, remedy)))
    return found


def _inspect_volume(api: Api, name: str) -> object:
    return api.inspect_volume(name)


async def _is_missing(client: DockerClient, inspect: Callable[[Api], object]) -> bool:
    try:
        await client.ask(inspect)
    except RefusalError as refusal:
        return refusal.code == NO_SUCH
    return False
