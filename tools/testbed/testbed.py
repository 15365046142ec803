"""A testbed: made by `up`, found again by its name, ended by `down`, and what is done with its nodes."""

from __future__ import annotations

import compileall
import os
import secrets
import shutil
import subprocess
import sys
import zipfile
from collections.abc import Callable, Iterable, Mapping, Sequence
from concurrent.futures import ThreadPoolExecutor
from contextlib import suppress
from pathlib import Path
from typing import TypeVar

import msgspec

from tools.space.settings import write_file
from tools.space.space import CHECKOUT
from tools.testbed import network, settings
from tools.testbed.containers import PATH, ContainerRunner, image, remove_images
from tools.testbed.inside.init import InitConfig, write_config
from tools.testbed.namespaces import NamespaceRunner
from tools.testbed.node import (
    ENDED,
    NUMBER_MAX,
    PAUSED,
    RUNNING,
    WAYS,
    Faults,
    Node,
    NodePlan,
    NodeRunner,
    Plan,
    TestbedError,
    directory_of,
)
from tools.waiting import until
from vacnet.api.client import ClientError

READY_SECONDS = 120.0
"""Five nodes take ten seconds or so on two idle cores."""
CHECK_SECONDS = 2.0
PLAN = "testbed.json"
KEY = "space.key"
CONFIG = "config"
"""What every new node gets beside its settings."""
RELEASE = "release"
"""A file of a node that names what its factory is started from: see `Init.start_factory`."""


_Kind = TypeVar("_Kind", bound="Testbed")


def up(
    name: str,
    count: int,
    *,
    ways: Sequence[str] = tuple(WAYS),
    image_name: str = "",
    source: str = "",
    files: Mapping[str, str] = settings.FILES,
    processors: int = 4,
    disk_mib: int = 0,
) -> Testbed:
    """Make a testbed and wait until all its nodes see each other.

    Args:
        name: of letters, digits and `-`; its directory has it, and all that is made.
        count: of nodes.
        ways: to run nodes, of `WAYS`, in the order to try.
        image_name: for the nodes, instead of one made here.
        source: of the image otherwise: `skeleton` or `debian`.
        files: that all get beside their settings, by their path there.
        processors: that each factory says it has.
        disk_mib: size of each node's disk, in memory; 0: a folder of the host's.

    Raises:
        TestbedError: there is one of that name, or no way works; the text has why.
    """

    def start(testbed: Testbed) -> None:
        testbed.prepare(image_name, source, files)
        testbed.add(count, disk_mib=disk_mib)
        testbed.wait_whole()

    return start_somehow(Testbed, Plan(name=name, way="", processors=processors), ways, start)


def start_somehow(
    kind: type[_Kind], plan: Plan, ways: Sequence[str], start: Callable[[_Kind], None]
) -> _Kind:
    """Start a testbed in the first of these ways that works.

    Raises:
        TestbedError: there is one of that name, or no way works; the text has why.
    """
    directory = directory_of(plan.name)
    if directory.exists():
        raise TestbedError(
            f"there is a testbed named {plan.name!r}: end it with `down`, or take another --name"
        )
    problems: dict[str, str] = {}
    for way in ways:
        testbed = kind(directory, msgspec.structs.replace(plan, way=way))
        try:
            start(testbed)
            return testbed
        except (TestbedError, TimeoutError) as error:
            if str(error) not in problems.values():  # four ways want the same engine
                sys.stderr.write(f"testbed: not as {WAYS[way].words}: {error}\n")
            problems[way] = str(error)
            down(plan.name, keep_image=way != ways[-1])
        except BaseException:
            down(plan.name)
            raise
    raise TestbedError(f"no way to run nodes works here; tried: {', '.join(ways)}")


def down(name: str, *, keep_image: bool = False) -> None:
    """Leave nothing of a testbed, by its name alone: also of one whose `up` was killed.

    Raises:
        TestbedError: containers may be left, for the engine that has them does not answer.
    """
    try:
        plan = Testbed.find(name).plan
    except TestbedError:
        plan = Plan(name=name, way="")
    NamespaceRunner(plan).clear()
    try:
        ContainerRunner(plan).clear()
    except TestbedError:
        # Without an engine no container can have been made, unless the plan says that some were.
        if plan.way not in {"", "spaces"}:
            raise
    if not keep_image:
        remove_images()
    with suppress(FileNotFoundError):
        shutil.rmtree(directory_of(name))


class Testbed:
    """Nodes on this host."""

    __test__ = False  # pytest takes classes named Test... for tests
    path = f"{sys.prefix}/bin:{PATH}"
    """Of commands that are run in a node."""

    def __init__(self, directory: Path, plan: Plan) -> None:
        """Use `up` or `find` instead."""
        self.directory = directory
        self.plan = plan

    @classmethod
    def find(cls, name: str) -> Testbed:
        """Return the testbed of a name.

        Raises:
            TestbedError: there is none.
        """
        try:
            plan = msgspec.json.decode((directory_of(name) / PLAN).read_bytes(), type=Plan)
        except FileNotFoundError as error:
            raise TestbedError(f"there is no testbed named {name!r}: start one with `up`") from error
        return cls(directory_of(name), plan)

    def prepare(self, image_name: str, source: str, files: Mapping[str, str]) -> None:
        """Make directory, image and network."""
        for package in ("vacnet", "tools"):  # nodes cannot write here, and would compile at every command
            compileall.compile_dir(CHECKOUT / package, quiet=2, workers=0)
        self.directory.mkdir()
        self.directory.chmod(0o700 if self.plan.site else 0o711)  # a site's files have secrets
        (self.directory / KEY).touch(mode=0o600)
        (self.directory / KEY).write_bytes(secrets.token_bytes(32))
        (self.directory / CONFIG).mkdir()
        for name, text in files.items():
            path = self.directory / CONFIG / name
            path.parent.mkdir(parents=True, exist_ok=True)
            write_file(path, text)
        if self.plan.way != "spaces":
            found, host_usr = image(image_name, source=source, for_site=self.plan.site is not None)
            self._change(image=found, host_usr=host_usr)
        self._change(subnet=self.runner.prepare())

    @property
    def runner(self) -> NodeRunner:
        """Return what runs the nodes."""
        return NamespaceRunner(self.plan) if self.plan.way == "spaces" else ContainerRunner(self.plan)

    @property
    def nodes(self) -> tuple[Node, ...]:
        """Return the nodes, running or not."""
        return tuple(map(self._node, self.plan.nodes))

    @property
    def running(self) -> list[Node]:
        """Return the nodes that run."""
        return [node for node in self.nodes if self.state(node) == RUNNING]

    def node(self, name: str) -> Node:
        """Return a node by its name, `node3`, or its number, `3`.

        Raises:
            TestbedError: there is none.
        """
        for node in self.nodes:
            if name in {node.name, str(node.number)}:
                return node
        names = ", ".join(node.name for node in self.nodes)
        raise TestbedError(f"there is no node {name}: they are {names or 'none'}")

    def first_member(self) -> Node:
        """Return the first node whose factory answers.

        Raises:
            TestbedError: there is none.
        """
        for node in self.running:
            if node.space():
                return node
        raise TestbedError("no node's factory runs: `restart` one")

    def state(self, node: Node) -> str:
        """Return `running`, `paused` or `ended`."""
        return self.runner.state(node)

    def add(self, count: int = 1, *, disk_mib: int = 0, greeting: bool = True) -> tuple[Node, ...]:
        """Make more nodes and wait until their factories answer.

        Args:
            count: of them.
            disk_mib: size of each one's disk, in memory; 0: a folder of the host's.
            greeting: the first node is in their peers files, which brings them in; they are in nobody's.

        Raises:
            TestbedError: one does not come up; the text has its last words.
        """
        last = self.plan.made
        if last + count > NUMBER_MAX:
            raise TestbedError(f"a testbed has addresses for {NUMBER_MAX} nodes")
        added = tuple(NodePlan(number=last + n, disk_mib=disk_mib) for n in range(1, count + 1))
        peers = (self.nodes[:1] or (self._node(added[0]),)) if greeting else ()
        self._change(nodes=(*self.plan.nodes, *added), made=last + count)
        nodes = tuple(map(self._node, added))
        for node in nodes:
            self._write(node, [peer for peer in peers if peer != node])
        with ThreadPoolExecutor(max_workers=8) as workers:
            list(workers.map(self.runner.create, nodes))
        self._wait_ready(nodes)
        return nodes

    def remove(self, node: Node) -> None:
        """Take a node out for good: it says goodbye if it runs, and its disk goes with it."""
        if self.state(node) == RUNNING:
            self.runner.stop(node)
        self.runner.remove(node)
        shutil.rmtree(node.directory)
        self._change(nodes=tuple(one for one in self.plan.nodes if one.number != node.number))

    def kill(self, node: Node, what: str = "node") -> None:
        """Kill a node, or its `engine` or `factory` alone, which come back after a second.

        Raises:
            TestbedError: it does not run.
        """
        if what == "node":
            self.runner.kill(node)
        else:
            self._signal(node, what, "KILL")

    def restart(self, node: Node, *, empty: bool = False) -> None:
        """Start a node that ended, or end and start one that runs; wait until its factory answers.

        Args:
            node: which.
            empty: with an empty disk, as a host that was installed again under its old name.
        """
        if self.state(node) == PAUSED:
            self.runner.resume(node)
        if self.state(node) != ENDED:
            self.runner.stop(node)
        if empty:
            shutil.rmtree(node.disk)
            node.disk.mkdir()
        for path in node.run.iterdir():
            path.unlink()
        self.runner.start(node)
        self._wait_ready([node])

    def pause(self, node: Node) -> None:
        """Let nothing of a node run."""
        self.runner.pause(node)

    def resume(self, node: Node) -> None:
        """Let a paused node go on."""
        self.runner.resume(node)

    def upgrade(self, node: Node, wheel: Path) -> None:
        """Have a node's factory run from a wheel; its machines go on.

        Raises:
            TestbedError: this is no wheel of vacnet, or the factory does not come back.
        """
        release = node.directory / "releases" / wheel.stem
        try:
            with zipfile.ZipFile(wheel) as archive:
                archive.extractall(release)
        except (OSError, zipfile.BadZipFile) as error:
            raise TestbedError(f"{wheel} cannot be unpacked: {error}") from error
        if not (release / "vacnet" / "__init__.py").exists():
            raise TestbedError(f"{wheel} is no wheel of vacnet: it has no vacnet/__init__.py")
        write_file(node.directory / RELEASE, str(release))
        before = node.client().health().pid
        self._signal(node, "factory", "TERM")
        self._await(lambda: _ready_pid(node) not in {0, before}, node, "its factory is back")

    def inside(self, node: Node, command: Sequence[str], *, terminal: bool = False) -> list[str]:
        """Return the command line that runs a command in a node, with its vacnet, factory and engine."""
        environment = ["--unset=DOCKER_HOST", f"VACNET_SOCKET={node.socket}", f"PATH={self.path}"]
        if terminal:  # Docker would claim a terminal of eight colours, and no language
            environment += [f"TERM={os.environ.get('TERM', 'xterm')}", "LANG=C.UTF-8"]
        return self.runner.inside(node, ["env", *environment, *command], terminal=terminal)

    def run(self, node: Node, command: Sequence[str]) -> str:
        """Run a command inside of a node and return what it printed.

        Raises:
            TestbedError: it failed; the text has its words.
        """
        inside = self.inside(node, command)
        done = subprocess.run(
            inside, stdin=subprocess.DEVNULL, capture_output=True, encoding="utf-8", check=False
        )
        if done.returncode:
            raise TestbedError(f"{node.name}: {' '.join(command)}: {(done.stdout + done.stderr).strip()}")
        return done.stdout

    def fault(self, **faults: object) -> None:
        """Change what is wrong with the network (`Faults`), on every node that runs."""
        self._change(faults=msgspec.structs.replace(self.plan.faults, **faults))
        for node in self.running:
            network.apply(self.plan, self.runner, node)

    def partition(self, sides: Sequence[Iterable[Node]]) -> None:
        """Cut the network into sides; a node of no side keeps all its connections."""
        self.fault(cuts=network.partition([[node.number for node in side] for side in sides]))

    def one_way(self, sender: Node, receiver: Node) -> None:
        """Let nothing that one node sends arrive at another; the way back is open."""
        self.fault(cuts=(*self.plan.faults.cuts, (sender.number, receiver.number)))

    def heal(self) -> None:
        """Take all faults of the network back."""
        self.fault(**msgspec.structs.asdict(Faults()))

    def wait_whole(self, seconds: float = READY_SECONDS) -> float:
        """Wait until all nodes that run see each other live, and nobody else; return the seconds that took.

        Raises:
            TestbedError: they do not.
        """
        running = self.running
        try:
            return until(
                lambda: all(node.live() == len(running) for node in running), seconds, "all see each other"
            )
        except TimeoutError as error:
            seen = ", ".join(f"{node.name} sees {node.live()}" for node in running)
            raise TestbedError(f"{error}: {seen}; logs: {self.directory}/node*/log") from error

    def _change(self, **values: object) -> None:
        """Change the plan, also on disk."""
        self.plan = msgspec.structs.replace(self.plan, **values)
        write_file(self.directory / PLAN, msgspec.json.encode(self.plan).decode())

    def _signal(self, node: Node, service: str, signal: str) -> None:
        pid = (node.run / f"{service}.pid").read_text(encoding="utf-8")
        self.run(node, ["kill", f"-{signal}", pid])

    def _wait_ready(self, nodes: Sequence[Node]) -> None:
        """Wait until the factories of nodes answer, and give their network its faults."""
        for node in nodes:
            self._await(lambda node=node: _ready_pid(node) != 0, node, "its factory answers")  # type: ignore[misc] # mypy: no default in a lambda
            network.apply(self.plan, self.runner, node)

    def _await(self, condition: Callable[[], bool], node: Node, what: str) -> None:
        """Wait for a node, and check now and then whether it still runs.

        Raises:
            TestbedError: it ended, or the condition never held; the text has its last words.
        """
        for _ in range(int(READY_SECONDS / CHECK_SECONDS)):
            with suppress(TimeoutError):
                until(condition, CHECK_SECONDS, what)
                return
            if self.state(node) == ENDED:
                raise TestbedError(f"{node.name} ended; its last words:\n{node.last_words()}")
        raise TestbedError(f"{node.name}: waited in vain until {what}; its last words:\n{node.last_words()}")

    def _node(self, plan: NodePlan) -> Node:
        name = f"node{plan.number}"
        address = self.plan.address(plan.number)
        return Node(plan.number, name, self.directory / name, self.plan.name, address, plan.disk_mib)

    def _write(self, node: Node, peers: Sequence[Node]) -> None:
        """Write all files of a new node."""
        for folder in (node.directory, node.run, node.logs, node.disk):
            folder.mkdir()
            folder.chmod(0o711)
        self._write_settings(node, peers)
        write_config(self._init_config(node))

    def _write_settings(self, node: Node, peers: Sequence[Node]) -> None:
        key = (self.directory / KEY).read_bytes()
        settings.write(node, key=key, peers=peers, processors=self.plan.processors)
        shutil.copytree(self.directory / CONFIG, node.config, dirs_exist_ok=True)

    def _init_config(self, node: Node) -> InitConfig:
        config = InitConfig(directory=str(node.directory), host_name=node.factory)
        if self.plan.way != "spaces":
            return msgspec.structs.replace(config, gateway=f"{self.plan.subnet}.1")
        cgroup = f"/{NamespaceRunner(self.plan).cgroup}/{node.name}"
        return msgspec.structs.replace(config, cgroup=cgroup, address=node.address, disk_mib=node.disk_mib)


def _ready_pid(node: Node) -> int:
    """Return the number of the factory's process when it is ready, else 0."""
    with suppress(ClientError):
        health = node.client().health()
        return health.pid if health.state == "ready" else 0
    return 0
