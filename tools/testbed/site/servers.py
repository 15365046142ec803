"""The servers outside that nodes may reach.

Nodes have no route out. For each server, a relay in each node listens at the address that the settings name.
It passes connections through a Unix socket to a relay on this computer, which connects to the real server. So
a node reaches exactly these ports, even if they are on loopback here, and no packet rule here is changed.
"""

from __future__ import annotations

import json
import socket
from collections.abc import Iterator, Sequence
from pathlib import Path
from typing import Any

from msgspec.structs import replace

from tools.testbed.containers import docker
from tools.testbed.node import Server, TestbedError
from vacnet.config.text import format_address, parse_address

PROJECT = "com.docker.compose.project"
SERVICE = "com.docker.compose.service"
ANSWER_SECONDS = 3.0
INTO_CONTAINER = Path(__file__).with_name("into-container")
LISTENING = "0A"
"""A state in /proc/net/tcp."""


def find_servers(reached: Sequence[str], projects: Sequence[str]) -> tuple[Server, ...]:
    """Return the servers of the options `--reach` and `--compose`.

    Raises:
        TestbedError: an address is not valid, or a project does not run.
    """
    servers = {one.address: one for project in projects for one in _servers_of(project)}
    of_compose = dict(servers)
    for text in reached:
        inside, _, outside = text.partition("=")
        host, port = _parse(inside, text)
        if ":" in host:
            raise TestbedError(f"--reach {text}: nodes have no IPv6; use a name in the settings")
        if service := of_compose.get(outside or inside):
            server = replace(service, host=_in_node(host), port=port)
        else:
            real = format_address(*_parse(outside or inside, text))
            server = Server(host=_in_node(host), port=port, real=real)
        servers[server.address] = server
    return tuple(servers.values())


def _parse(address: str, option: str) -> tuple[str, int]:
    has_port = address.rpartition(":")[2].isdigit() and ":" in address
    if not has_port or not (found := parse_address(address)):
        raise TestbedError(
            f"--reach {option}: {address!r} is not HOST:PORT; write the address that your settings have, "
            "such as redis.example.org:6379, and add =localhost:6379 to lead it elsewhere"
        )
    return found


def _servers_of(project: str) -> Iterator[Server]:
    """Yield each port of a Compose project by the names that it has there, and where it is published."""
    running = docker("ps", "--quiet", f"--filter=label={PROJECT}={project}").split()
    if not running:
        others = sorted(set(docker("ps", f'--format={{{{.Label "{PROJECT}"}}}}').split()))
        remedy = f"these do: {', '.join(others)}" if others else "start it with `docker compose up -d`"
        raise TestbedError(f"--compose {project}: no Compose project of that name runs; {remedy}")
    for container in json.loads(docker("inspect", *running)):
        networks = container["NetworkSettings"]["Networks"].values()
        name = container["Name"].removeprefix("/")
        if not any(network["IPAddress"] for network in networks):
            print(f"note: {name} has no network of its own, so name its ports with --reach")
            continue
        aliases = (alias for network in networks for alias in network["Aliases"] or ())
        names = dict.fromkeys((container["Config"]["Labels"][SERVICE], *aliases))
        names.pop(container["Id"][:12], None)
        for port, published in _ports(container).items():
            for host, number in (*((one.lower(), port) for one in names), *published):
                yield Server(host=host, port=number, real=f"{name}:{port}", is_container=True)


def _ports(container: dict[str, Any]) -> dict[int, list[tuple[str, int]]]:
    """Return the TCP ports of a container, each with the addresses at which it is published."""
    ports: dict[int, list[tuple[str, int]]] = {port: [] for port in _listening(container["State"]["Pid"])}
    for port, bindings in container["NetworkSettings"]["Ports"].items():
        number, _, protocol = port.partition("/")
        if protocol == "tcp":
            ports[int(number)] = [
                (one["HostIp"].replace("0.0.0.0", "127.0.0.1"), int(one["HostPort"]))  # noqa: S104
                for one in bindings or ()
                if ":" not in one["HostIp"]
            ]
    return ports


def _listening(pid: int) -> Iterator[int]:
    """Yield the ports that a container serves on all its addresses; not every image declares them."""
    for table in Path(f"/proc/{pid}/net").glob("tcp*"):
        for line in table.read_text(encoding="utf-8").splitlines()[1:]:
            _, local, _, state, *_ = line.split()
            address, port = local.split(":")
            if state == LISTENING and not int(address, 16):
                yield int(port, 16)


def relay_outside(server: Server, path: Path, script: Path) -> list[str]:
    """Return the command that passes connections from a Unix socket to a server.

    `script` is a copy of `INTO_CONTAINER` at a path without spaces, at which socat would split it.
    """
    onward = f"TCP:{server.real},nodelay"
    if server.is_container:
        onward = f"EXEC:sh {script} {server.real.replace(':', ' ')}"
    return ["socat", f"UNIX-LISTEN:{path},fork,mode=600,backlog=512", onward]


def answers(server: Server) -> bool:
    """Return whether a server that is no container takes connections."""
    try:
        socket.create_connection(parse_address(server.real), ANSWER_SECONDS).close()
    except OSError:
        return False
    return True


def is_among(host: str, port: int, servers: Sequence[Server]) -> bool:
    """Return whether an address of the settings leads to one of these servers."""
    return any((one.host, one.port) == (_in_node(host), port) for one in servers)


def _in_node(host: str) -> str:
    return "127.0.0.1" if host.lower() == "localhost" else host.lower()
