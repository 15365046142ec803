"""A node of the testbed, what the testbed remembers of it, and the ways to run one."""

from __future__ import annotations

from collections.abc import Mapping, Sequence
from dataclasses import dataclass
from pathlib import Path
from typing import Protocol

import msgspec

from tools.space.factory import Factory

ADDRESSES_FROM = 10
"""Node 1 has .11: the addresses before it are for the network's gateway."""
NUMBER_MAX = 254 - ADDRESSES_FROM


def directory_of(name: str) -> Path:
    """Return where a testbed keeps everything; short, for paths of sockets, and the same for every user."""
    return Path("/var/tmp") / f"vacnet-testbed-{name}"  # noqa: S108 (named, and root's)


def shared_of(name: str) -> Path:
    """Return the directory that all nodes of a site see."""
    return directory_of(name) / "shared"


class TestbedError(Exception):
    """Something about a testbed cannot be done; the text says what is wrong and what to do."""

    __test__ = False  # pytest takes classes named Test... for tests


class NodePlan(msgspec.Struct, frozen=True, kw_only=True):
    """One hypervisor."""

    number: int
    """From 1."""
    disk_mib: int = 0
    """Size of its disk, which is then in memory and gone when the node ends; 0: a folder of the host's."""


class Faults(msgspec.Struct, frozen=True, kw_only=True):
    """What is wrong with the network."""

    cuts: tuple[tuple[int, int], ...] = ()
    """Pairs of nodes: nothing that the first sends arrives at the second."""
    loss_percent: float = 0
    """Of all packets that arrive at a node."""
    delay_ms: float = 0
    """Of all packets between nodes, one way."""


class Server(msgspec.Struct, frozen=True, kw_only=True):
    """A TCP port outside that nodes may reach."""

    host: str
    port: int
    """With `host`, what the user's settings call it."""
    real: str
    """Its address as this computer sees it, or the name of a container and a port."""
    is_container: bool = False

    @property
    def address(self) -> str:
        """Return its address for nodes."""
        return f"{self.host}:{self.port}"


class SitePlan(msgspec.Struct, frozen=True, kw_only=True):
    """What nodes need to run the user's own settings."""

    source: str
    """The directory that has `conf.d` and `files`."""
    memory: str
    """That each factory offers."""
    servers: tuple[Server, ...] = ()
    mounts: tuple[str, ...] = ()
    """Of this computer's files into each node, as `docker run` takes them."""
    images: tuple[str, ...] = ()
    users: tuple[str, ...] = ()
    networks: tuple[str, ...] = ()
    """All that the settings have ever named, so that a node which comes later can also run an undo."""
    tried: tuple[str, ...] = ()
    """The targets that could work at some push. If one cannot later, the user wants to see what happens."""


class Plan(msgspec.Struct, frozen=True, kw_only=True):
    """A testbed as it should be: every command reads and writes it, and makes the nodes so."""

    name: str
    way: str
    """How its nodes run, of `WAYS`."""
    subnet: str = ""
    """The first three numbers of its addresses, such as `10.213.1`."""
    image: str = ""
    """Of its nodes, where they are containers."""
    host_usr: bool = False
    """The image is a skeleton that takes the host's /usr."""
    processors: int = 4
    """That each factory says it has."""
    nodes: tuple[NodePlan, ...] = ()
    made: int = 0
    """The highest number that a node ever had: others remember names and addresses that were removed."""
    faults: Faults = Faults()
    site: SitePlan | None = None
    """None: its nodes run the testbed's own example."""

    def address(self, number: int) -> str:
        """Return the address of a node."""
        return f"{self.subnet}.{ADDRESSES_FROM + number}"


@dataclass
class Node(Factory):
    """A hypervisor of the testbed, running or not; its paths are the same inside and outside."""

    testbed: str
    address: str
    disk_mib: int = 0

    @property
    def factory(self) -> str:
        """Return its host name, which is its factory's too."""
        return f"{self.name}.{self.testbed}.example"

    @property
    def run(self) -> Path:
        """Return the directory of what ends with the node: sockets, numbers of processes."""
        return self.directory / "run"

    @property
    def disk(self) -> Path:
        """Return its disk: all that outlives a restart, of the engine and of the factory."""
        return self.directory / "disk"

    @property
    def state(self) -> Path:
        """Return its factory's state directory."""
        return self.disk / "vacnet"

    @property
    def logs(self) -> Path:
        """Return the directory with the logs `node`, `engine` and `factory`."""
        return self.directory / "log"

    @property
    def socket(self) -> Path:
        """Return its factory's control socket."""
        return self.run / "control.sock"

    def last_words(self, lines: int = 8) -> str:
        """Return the end of all its logs, for a message of failure."""
        return "\n".join(
            f"{log.name}: {line}"
            for log in sorted(self.logs.glob("*"))
            for line in log.read_text(errors="replace", encoding="utf-8").splitlines()[-lines:]
        )


RUNNING, PAUSED, ENDED = "running", "paused", "ended"


class NodeRunner(Protocol):
    """What runs nodes: containers or name spaces."""

    def prepare(self) -> str:
        """Make the network; return the first three numbers of its addresses, such as `10.213.1`."""

    def create(self, node: Node) -> None:
        """Make a node, of which there are only files, and start it."""

    def start(self, node: Node) -> None:
        """Start a node that has ended; its disk is as it was."""

    def stop(self, node: Node) -> None:
        """Shut a node down: its factory says goodbye, its machines end with the engine."""

    def kill(self, node: Node) -> None:
        """End a node as a power cut does."""

    def pause(self, node: Node) -> None:
        """Let nothing of a node run; it keeps its memory."""

    def resume(self, node: Node) -> None:
        """Let a paused node go on."""

    def remove(self, node: Node) -> None:
        """End a node, if it runs, and forget it; its files are left."""

    def state(self, node: Node) -> str:
        """Return `running`, `paused` or `ended`."""

    def inside(self, node: Node, command: Sequence[str], *, terminal: bool = False) -> list[str]:
        """Return the command line that runs a command inside of a running node."""

    def clear(self) -> None:
        """Remove all nodes and the network by the testbed's name, also those that no file tells of."""


@dataclass(frozen=True, slots=True, kw_only=True)
class Way:
    """One way to run nodes."""

    words: str
    """For people."""
    flags: tuple[str, ...] = ()
    """Of `docker run`; none: name spaces without a container."""


_CAPABILITIES = ("--cap-add=SYS_ADMIN", "--cap-add=NET_ADMIN")
_OPEN = ("--cgroupns=private", "--security-opt=seccomp=unconfined", "--security-opt=systempaths=unconfined")
"""The engine inside makes session keyrings, writes below /proc/sys, and mounts."""

WAYS: Mapping[str, Way] = {
    "least": Way(words="containers with two capabilities", flags=(*_OPEN, *_CAPABILITIES)),
    "no-apparmor": Way(
        words="containers with two capabilities and no AppArmor",
        flags=(*_OPEN, *_CAPABILITIES, "--security-opt=apparmor=unconfined"),
    ),
    "most": Way(
        words="containers with all capabilities but SYS_RESOURCE",
        flags=(*_OPEN, "--cap-add=ALL", "--cap-drop=SYS_RESOURCE"),
    ),
    "privileged": Way(words="privileged containers", flags=("--cgroupns=private", "--privileged")),
    "spaces": Way(words="name spaces with an engine each, no containers"),
}
"""In the order to try: a later one is for hosts where less does not work; the last needs root, no engine."""
