"""Nodes that are sets of name spaces with an engine each, for hosts where containers do not nest.

The network is a bridge in a network name space that a sleeping process, the switch, holds: the host sees
neither bridge nor rule. Each node is a process tree in its own name spaces, all of which ends with its first
process. What belongs to a testbed has a variable in its environment, whatever became of the command that
started it.
"""

from __future__ import annotations

import os
import signal
import subprocess
import sys
from collections.abc import Iterator, Sequence
from contextlib import suppress
from pathlib import Path

import psutil

from tools.engine import remove_cgroups
from tools.space.space import CHECKOUT
from tools.testbed.network import CARD
from tools.testbed.node import ENDED, PAUSED, RUNNING, Node, Plan, TestbedError
from tools.waiting import until

MARK = "VACNET_TESTBED"
SUBNET = "10.213.200"
"""Only the nodes see it."""
BRIDGE = "br0"
SWITCH = "switch"
PATIENCE_SECONDS = 30.0


class NamespaceRunner:
    """Runs nodes in name spaces."""

    def __init__(self, plan: Plan) -> None:
        """Run the nodes of a plan."""
        self._plan = plan
        self.cgroup = f"vacnet-testbed-{plan.name}"
        """Below it the engines of all nodes keep their containers."""

    def prepare(self) -> str:
        """Start the switch, unless it runs."""
        if os.geteuid() != 0:
            raise TestbedError("name spaces with an engine each need root: use sudo")
        if not self._first(SWITCH):
            script = f"ip link add {BRIDGE} type bridge && ip link set {BRIDGE} up && exec sleep infinity"
            start_marked(self._plan.name, SWITCH, ["unshare", "--net", "sh", "-c", script])
            until(self._has_bridge, PATIENCE_SECONDS, "the switch is there")
        return SUBNET

    def create(self, node: Node) -> None:
        """Start the node's first process and plug it in."""
        spaces = ["--net", "--mount", "--pid", "--uts", "--ipc", "--fork", "--kill-child", "--mount-proc"]
        own_engine = ["env", "--unset=DOCKER_HOST"]
        init = [*own_engine, sys.executable, "-m", "tools.testbed.inside.init", str(node.directory)]
        start_marked(self._plan.name, node.name, ["unshare", *spaces, "--propagation", "slave", *init])
        until(lambda: self._first(node.name) is not None, PATIENCE_SECONDS, f"{node.name} begins")
        cable = f"v{node.number}"
        with suppress(TestbedError):  # the kernel removes that of an ended node only some time later
            self._in_switch("ip", "link", "delete", cable)
        peer = ("peer", "name", CARD, "netns", str(self._pid(node.name)))
        self._in_switch("ip", "link", "add", cable, "type", "veth", *peer)
        self._in_switch("ip", "link", "set", cable, "master", BRIDGE, "up")

    start = create

    def stop(self, node: Node) -> None:
        """Ask the first process to end."""
        self._end(node, signal.SIGTERM)

    def kill(self, node: Node) -> None:
        """Kill the first process, and with it all."""
        self._end(node, signal.SIGKILL)

    def pause(self, node: Node) -> None:
        """Stop every process, parents first."""
        self._signal_all(node, signal.SIGSTOP)

    def resume(self, node: Node) -> None:
        """Let every process go on."""
        self._signal_all(node, signal.SIGCONT)

    def remove(self, node: Node) -> None:
        """Kill it if it runs."""
        if self._first(node.name):
            self.kill(node)

    def state(self, node: Node) -> str:
        """Return what the kernel says of the first process."""
        first = self._first(node.name)
        if not first:
            return ENDED
        return PAUSED if first.status() == psutil.STATUS_STOPPED else RUNNING

    def inside(self, node: Node, command: Sequence[str], *, terminal: bool = False) -> list[str]:
        """Return `nsenter` for a command; it has the terminal that there is."""
        del terminal
        spaces = ("--net", "--mount", "--pid", "--uts")
        return ["nsenter", f"--target={self._pid(node.name)}", *spaces, "--", *command]

    def clear(self) -> None:
        """Kill all processes with our mark, then remove the engines' cgroups."""
        while left := [process for process, _ in self._marked()]:
            for process in left:
                with suppress(psutil.Error):
                    process.kill()
            until(lambda left=left: not any(map(_lives, left)), PATIENCE_SECONDS, "all have ended")  # type: ignore[misc]
        remove_cgroups(self.cgroup)

    def _marked(self) -> Iterator[tuple[psutil.Process, str]]:
        """Yield the processes of this testbed, each with the name of its node."""
        mark = f"{MARK}={self._plan.name} ".encode()
        for process in psutil.process_iter():
            with suppress(OSError):
                variables = Path(f"/proc/{process.pid}/environ").read_bytes().split(b"\0")
                yield from ((process, one[len(mark) :].decode()) for one in variables if one.startswith(mark))

    def _first(self, name: str) -> psutil.Process | None:
        """Return the first process in the name spaces of a node or the switch, if it lives."""
        for process, owner in self._marked():
            with suppress(psutil.Error, OSError):
                if owner == name and _is_first(process, name) and process.status() != psutil.STATUS_ZOMBIE:
                    return process
        return None

    def _pid(self, name: str) -> int:
        first = self._first(name)
        if not first:
            raise TestbedError(f"{name} does not run")
        return int(first.pid)

    def _in_switch(self, *command: str) -> None:
        inside = ["nsenter", f"--target={self._pid(SWITCH)}", "--net", "--", *command]
        done = subprocess.run(inside, capture_output=True, encoding="utf-8", check=False)
        if done.returncode:
            raise TestbedError(f"{' '.join(command)}: {done.stderr.strip()}")

    def _has_bridge(self) -> bool:
        with suppress(TestbedError):
            self._in_switch("ip", "link", "show", BRIDGE)
            return True
        return False

    def _signal_all(self, node: Node, number: signal.Signals) -> None:
        first = psutil.Process(self._pid(node.name))
        for process in (first, *first.children(recursive=True)):
            with suppress(psutil.Error):
                process.send_signal(number)

    def _end(self, node: Node, number: signal.Signals) -> None:
        """Signal the first process, and wait until it and all others of the node are gone."""
        first = psutil.Process(self._pid(node.name))
        first.send_signal(number)
        until(lambda: not _lives(first), PATIENCE_SECONDS, f"{node.name} has ended")
        until(
            lambda: all(owner != node.name for _, owner in self._marked()),
            PATIENCE_SECONDS,
            f"{node.name} is gone",
        )


def start_marked(testbed: str, owner: str, command: Sequence[str]) -> None:
    """Start a process that outlives this command, and that `NamespaceRunner.clear` ends."""
    environment = {**os.environ, MARK: f"{testbed} {owner}", "PYTHONDONTWRITEBYTECODE": "1"}
    subprocess.run(
        ["setsid", "--fork", *command],
        cwd=CHECKOUT,
        env=environment,
        stdin=subprocess.DEVNULL,
        stdout=subprocess.DEVNULL,
        stderr=subprocess.DEVNULL,
        check=True,
    )


def _lives(process: psutil.Process) -> bool:
    """Tell whether a process may still do something; a dying one has no environment left to be found by."""
    with suppress(psutil.Error):
        return process.is_running() and process.status() != psutil.STATUS_ZOMBIE
    return False


def _is_first(process: psutil.Process, name: str) -> bool:
    """Tell the first process from `unshare`, which waits outside: it has the number 1 in its name space."""
    if name == SWITCH:
        return bool(process.name() == "sleep")
    status = Path(f"/proc/{process.pid}/status").read_text(encoding="utf-8")
    numbers = status.partition("NSpid:")[2].split("\n")[0].split()  # in our name space, then in its own
    return numbers[1:] == ["1"]
