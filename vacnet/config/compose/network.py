"""Chooses the one network that a worker joins, and finds the host's way to another service."""

from __future__ import annotations

from typing import Any

import msgspec

from vacnet.config.compose.draft import HOST_ONLY, NOT_CARRIED, Draft
from vacnet.config.compose.project import Project, Service
from vacnet.config.network import DOCKER_NETWORK

_EVERY_ADDRESS = {"": "127.0.0.1", "0.0.0.0": "127.0.0.1", "::": "::1"}  # noqa: S104 (nothing listens here)


class _Port(msgspec.Struct):
    target: int
    published: int | str = ""
    host_ip: str = ""
    protocol: str = "tcp"


def convert_network(draft: Draft) -> None:
    service = draft.service
    mode = service.look("network_mode", kind=str)
    if mode and ":" not in mode:
        service.take("network_mode", kind=str)
        if mode not in {"bridge", "default"}:
            draft.set(("network_mode",), "network", DOCKER_NETWORK + mode)
    if not (joined := _networks_of(service)):
        return
    needed = {name: _networks_of(Service(draft.project, name)) for name in _dependencies(draft)}
    declared = {key: draft.project.declared("networks", key) for key in joined}
    chosen = max(
        joined, key=lambda key: (sum(key in of for of in needed.values()), not declared[key].internal)
    )
    path = ("networks", chosen)
    network = declared[chosen]
    service.enter(*path)
    draft.set(path, "network", DOCKER_NETWORK + network.name)
    draft.note(
        path,
        HOST_ONLY,
        f"the network {network.name} exists only on this host, and `docker compose down` may remove it",
        "to run workers on other hosts, protect the services that they need with passwords, publish their "
        "ports on this host's address, use that address in the workers' variables, and remove network",
    )
    for other in sorted(joined.keys() - {chosen}):
        service.take("networks", other, kind=object)
        cut_off = f", and {network.name} has no access to the outside" if network.internal else ""
        text = f"a worker can join only one network{cut_off}"
        outside = (
            ", ".join(name for name in needed if other not in needed[name]) or "every service that it needs"
        )
        remedy = (
            f"if the worker needs {other} too, add that network to {outside} in Compose, and set "
            f'network = "{DOCKER_NETWORK}{declared[other].name}"'
        )
        draft.note(("networks", other), NOT_CARRIED, text, remedy, blocks=True)


def _networks_of(service: Service) -> dict[str, Any]:
    return service.look("networks", kind=dict) or {}


def _dependencies(draft: Draft) -> list[str]:
    names: dict[str, Any] = draft.service.look("depends_on", kind=dict) or {}
    return [name for name in names if name in draft.project.services]


def service_called(project: Project, host: str) -> Service | None:
    """Return the service that containers reach under this name."""
    for service in (Service(project, name) for name in project.services):
        names = [service.name, *(service.look(key, kind=str) for key in ("container_name", "hostname"))]
        for network in _networks_of(service):
            names += service.look("networks", network, "aliases", kind=list[str]) or ()
        if host in {name.lower() for name in names if name}:
            return service
    return None


def published_address(service: Service, port: int) -> str:
    """Return `ADDRESS:PORT` at which the host reaches a service's port; empty if there is no fixed one."""
    if service.look("network_mode", kind=str) == "host":
        return f"127.0.0.1:{port}"
    for one in service.look("ports", kind=list[_Port]) or ():
        if (one.target, one.protocol) == (port, "tcp") and str(one.published).lstrip("0").isdecimal():
            address = _EVERY_ADDRESS.get(one.host_ip, one.host_ip)
            return f"[{address}]:{one.published}" if ":" in address else f"{address}:{one.published}"
    return ""
