"""What is wrong with the network, as packet rules of a node.

A node only refuses what arrives: what others send is not its own. The table `mangle` is the testbed's alone
(Docker uses `filter` and `nat`), so it is always replaced whole. Packets for machines inside a node pass
PREROUTING too, so a cut cuts them as well. Loss is drawn for each packet (`statistic`); delay is netem's, or
a queue (`inside.delay`) where the kernel has no netem.
"""

from __future__ import annotations

import subprocess
import sys
from collections.abc import Iterator, Sequence

from tools.space.settings import write_file
from tools.space.space import CHECKOUT
from tools.testbed.node import Node, NodeRunner, Plan, TestbedError
from tools.waiting import until

CARD = "eth0"
QUEUE = 1
QUEUE_SECONDS = 30.0
_START_IN_BACKGROUND = 'cd "$0" && log=$1 && shift && { setsid "$@" >>"$log" 2>&1 </dev/null & }'


def partition(sides: Sequence[Sequence[int]]) -> tuple[tuple[int, int], ...]:
    """Return the cuts that leave each side alone with itself."""
    side_of = {number: side for side, numbers in enumerate(sides) for number in numbers}
    return tuple((a, b) for a in side_of for b in side_of if side_of[a] != side_of[b])


def table_of(plan: Plan, number: int, *, queue: bool) -> str:
    """Return the whole `mangle` table of a node as `iptables-restore` reads it.

    Args:
        plan: the testbed's.
        number: of the node.
        queue: delay by the queue, for the kernel has no netem.
    """
    lines = [f"-A PREROUTING -i {CARD} {rule}" for rule in _rules(plan, number, queue=queue)]
    return "\n".join(["*mangle", ":PREROUTING ACCEPT", *lines, "COMMIT", ""])


def _rules(plan: Plan, number: int, *, queue: bool) -> Iterator[str]:
    faults = plan.faults
    for sender, receiver in faults.cuts:
        if receiver == number:
            yield f"-s {plan.address(sender)} -j DROP"
    if faults.loss_percent:
        yield f"-m statistic --mode random --probability {faults.loss_percent / 100:.4f} -j DROP"
    if faults.delay_ms and queue:
        yield f"-j NFQUEUE --queue-num {QUEUE} --queue-bypass"


def apply(plan: Plan, runner: NodeRunner, node: Node) -> None:
    """Make the network of a running node what the plan says."""
    delay = plan.faults.delay_ms
    netem = ["replace", "dev", CARD, "root", "netem", "delay", f"{delay}ms"]
    no_netem = ["del", "dev", CARD, "root"]
    done = _run(runner, node, ["tc", "qdisc", *(netem if delay else no_netem)], check=False)
    queue = bool(delay) and not done
    _run(runner, node, ["iptables-restore", "--wait"], table_of(plan, node.number, queue=queue))
    _delay_by_queue(runner, node, delay if queue else 0)


def _delay_by_queue(runner: NodeRunner, node: Node, delay_ms: float) -> None:
    """Have the queue run with a delay, or not at all, and wait until that is so.

    It delays by the number in one file and ends without it; the other is there while it works.
    """
    number, works = node.run / "delay_ms", node.run / "delays"
    if not delay_ms:
        number.unlink(missing_ok=True)
        until(lambda: not works.exists(), QUEUE_SECONDS, f"{node.name} delays no more")
        return
    write_file(number, str(delay_ms))
    if not works.exists():
        program = [sys.executable, "-m", "tools.testbed.inside.delay", str(number), str(works)]
        command = ["sh", "-c", _START_IN_BACKGROUND, str(CHECKOUT), str(node.logs / "delay"), *program]
        _run(runner, node, command)
        until(works.exists, QUEUE_SECONDS, f"{node.name} delays")


def _run(runner: NodeRunner, node: Node, command: list[str], given: str = "", *, check: bool = True) -> bool:
    """Run a command inside of a node and return whether it succeeded."""
    inside = runner.inside(node, command)
    done = subprocess.run(inside, input=given, capture_output=True, encoding="utf-8", check=False)
    if check and done.returncode:
        raise TestbedError(f"{node.name}: {command[0]} failed: {done.stderr.strip()}")
    return not done.returncode
