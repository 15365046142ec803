"""Several hosts on one computer, with docker-in-docker. `testbed up 5 --from DIRECTORY` runs your site."""

from __future__ import annotations

import argparse
import os
import re
import subprocess
import sys
from argparse import ArgumentParser, Namespace
from collections.abc import Callable, Iterator, Sequence
from pathlib import Path

from tools.space.space import COMMAND
from tools.testbed import up_command
from tools.testbed.node import RUNNING, WAYS, TestbedError
from tools.testbed.site import notes
from tools.testbed.site.files import ALERTS
from tools.testbed.site.site import Site
from tools.testbed.testbed import Testbed, down
from vacnet.exits import Exit

NAME = re.compile(r"[a-z0-9][a-z0-9-]{0,30}")
LOGS = ("node", "engine", "factory")
PERCENT_MAX = 100.0
FOR_SITES = ("push", "load", "alerts")


def main(arguments: Sequence[str]) -> int:
    """Carry out one command line and return its exit code."""
    parser = _parser()
    options, more = parser.parse_known_args(arguments)
    if more and options.command not in {"space", "push"}:
        parser.error(f"{options.command} does not know {' '.join(more)}")
    options.more = more
    os.umask(0o022)  # services and workers in the nodes are not root
    try:
        if options.command in {"up", "down"}:
            return options.run(options) or 0
        testbed = _find(options)
        if "node" in options:
            options.node = testbed.node(options.node)
        return options.run(testbed, options) or 0
    except (TestbedError, TimeoutError) as error:
        sys.stderr.write(f"testbed: {error}\n")
        return 1
    except OSError as error:
        sys.stderr.write(f"testbed: {error}{'; use sudo' if os.geteuid() else ''}\n")
        return 1
    except KeyboardInterrupt:
        return Exit.INTERRUPTED


def _find(options: Namespace) -> Testbed:
    testbed = Testbed.find(options.name)
    if testbed.plan.site:
        return Site(testbed.directory, testbed.plan)
    if options.command in FOR_SITES:
        raise TestbedError(f"{options.command} is for a testbed that was started with --from")
    return testbed


def _parser() -> ArgumentParser:  # noqa: PLR0915 (a flat list of commands)
    parser = ArgumentParser(prog="testbed", description=__doc__)
    parser.add_argument("--name", type=_name, default="testbed", help="of the testbed (default: %(default)s)")
    commands = parser.add_subparsers(dest="command", required=True, metavar="COMMAND")

    def command(
        name: str, words: str, run: Callable[..., int | None], *, node: bool = False
    ) -> ArgumentParser:
        made = commands.add_parser(name, help=words, description=words)
        made.set_defaults(run=run)
        if node:
            made.add_argument("node", metavar="NODE")
        return made

    one = command("up", "make N nodes and wait until they see each other", up_command.run)
    up_command.add_options(one)
    command("push", "push your directory again, with its images; takes the options of `config push`", _push)
    one = command("load", "copy images from this computer to the nodes", _load)
    one.add_argument("images", nargs="*", metavar="IMAGE", help="(default: those in the nodes' settings)")
    command("alerts", "show the alerts that the site would have sent", _alerts)
    command("status", "say what nodes there are, what they see, what is wrong", _status)
    command("space", "show the space, as `vacnet space` on the first node that runs does", _space)
    one = command("partition", "cut the network into sides: partition 1,2 / 3,4,5", _partition)
    one.add_argument("sides", nargs="+", metavar="SIDE")
    one = command("one-way", "let nothing that A sends arrive at B", _one_way)
    one.add_argument("sender", metavar="A")
    one.add_argument("receiver", metavar="B")
    one = command("loss", "lose so much of what arrives anywhere", _loss)
    one.add_argument("percent", type=float, metavar="PERCENT")
    command("delay", "delay packets, one way", _delay).add_argument("ms", type=float, metavar="MS")
    command("heal", "take all faults of the network back", lambda testbed, _: testbed.heal())
    one = command("kill", "kill a node as a power cut does, or its engine or factory", _kill, node=True)
    one.add_argument("--what", choices=("node", "engine", "factory"), default="node")
    command("pause", "let nothing of a node run", lambda testbed, given: testbed.pause(given.node), node=True)
    command("resume", "let a paused node go on", lambda testbed, given: testbed.resume(given.node), node=True)
    one = command("restart", "start a node again", _restart, node=True)
    one.add_argument("--empty", action="store_true", help="with an empty disk")
    one = command("add", "bring one more node in", _add)
    one.add_argument(
        "--disk-mib", type=int, default=0, help="size of its disk, in memory (default: the host's)"
    )
    command(
        "remove", "take a node out for good", lambda testbed, given: testbed.remove(given.node), node=True
    )
    one = command("upgrade", "run a node's factory from a wheel; its machines go on", _upgrade, node=True)
    one.add_argument("--to", type=Path, required=True, metavar="WHEEL")
    one = command("exec", "run a command inside of a node", _exec, node=True)
    one.add_argument("words", nargs=argparse.REMAINDER, metavar="WORD", help="of the command (default: sh)")
    one = command("logs", "show what node, engine and factory said", _logs, node=True)
    one.add_argument("--of", action="append", choices=LOGS, help="only of this (default: all)")
    one.add_argument("--lines", type=int, default=20, help="so many last ones (default: %(default)s)")
    one.add_argument("--follow", action="store_true", help="go on until Ctrl-C")
    one = command("down", "end all of it and leave nothing", _down)
    one.add_argument("--keep-image", action="store_true", help="keep the nodes' image for the next `up`")
    return parser


def _name(text: str) -> str:
    if not NAME.fullmatch(text):
        raise argparse.ArgumentTypeError("a name has lower-case letters, digits and -, at most 31")
    return text


def _down(options: Namespace) -> None:
    up_command.need_root()
    down(options.name, keep_image=options.keep_image)
    print(f"nothing is left of {options.name!r}{' but the image' if options.keep_image else ''}")


def _push(site: Site, options: Namespace) -> int:
    return site.push(options.more)


def _load(site: Site, options: Namespace) -> None:
    site.load(options.images)


def _alerts(site: Site, _: Namespace) -> None:
    file = site.shared / ALERTS
    text = file.read_text(encoding="utf-8") if file.exists() else ""
    subject = f"\nvacnet {site.plan.name}: "
    print(text.replace(subject, f"\n\n---\n{subject}").strip() or "no alerts so far")


def _status(testbed: Testbed, _: Namespace) -> None:
    print("\n".join(status(testbed)))


def status(testbed: Testbed) -> Iterator[str]:
    """Yield a line for each node, and what is wrong with the network."""
    nodes, faults = testbed.nodes, testbed.plan.faults
    yield f"{testbed.plan.name}: {len(nodes)} nodes, {WAYS[testbed.plan.way].words}"
    for node in nodes:
        state = testbed.state(node)
        seen = node.summary(len(nodes)) if state == RUNNING else ""
        yield f"{node.name:8} {node.address:15} {state:8} {seen}".rstrip()
    if testbed.plan.site:
        yield from notes.reach_lines(testbed.plan.site.servers)
    if faults.cuts:
        yield "network: cut: " + ", ".join(f"{a}->{b}" for a, b in faults.cuts)
    if faults.loss_percent:
        yield f"network: loss of {faults.loss_percent:g} % of what arrives"
    if faults.delay_ms:
        yield f"network: delay of {faults.delay_ms:g} ms one way"


def _space(testbed: Testbed, options: Namespace) -> int:
    node = testbed.first_member()
    command = [*COMMAND[:-2], "space", "--socket", str(node.socket), *options.more]
    # The dashboard reads logs by ssh, which works only in a node; a browser cannot reach one.
    if testbed.plan.site and "--web" not in options.more:
        command = testbed.inside(node, ["vacnet", "space", *options.more], terminal=sys.stdout.isatty())
    return subprocess.run(command, check=False).returncode


def _partition(testbed: Testbed, options: Namespace) -> None:
    sides = [side.replace(",", " ").split() for side in " ".join(options.sides).split("/")]
    testbed.partition([[testbed.node(name) for name in side] for side in sides])


def _one_way(testbed: Testbed, options: Namespace) -> None:
    testbed.one_way(testbed.node(options.sender), testbed.node(options.receiver))


def _loss(testbed: Testbed, options: Namespace) -> None:
    if not 0 <= options.percent <= PERCENT_MAX:
        raise TestbedError(f"a loss of {options.percent:g} percent is none: 0 to 100")
    testbed.fault(loss_percent=options.percent)


def _delay(testbed: Testbed, options: Namespace) -> None:
    if options.ms < 0:
        raise TestbedError(f"a delay of {options.ms:g} ms is none: 0 or more")
    testbed.fault(delay_ms=options.ms)


def _kill(testbed: Testbed, options: Namespace) -> None:
    testbed.kill(options.node, options.what)


def _restart(testbed: Testbed, options: Namespace) -> None:
    testbed.restart(options.node, empty=options.empty)


def _add(testbed: Testbed, options: Namespace) -> None:
    (node,) = testbed.add(disk_mib=options.disk_mib)
    print(f"{node.name} is there")
    if testbed.plan.site:
        member = testbed.first_member().number
        print("It has no settings yet. To add it to the space, as on a real site:")
        print(f"  testbed exec {member} vacnet peers add {node.factory}")
        print(f"  testbed exec {member} vacnet config push")


def _upgrade(testbed: Testbed, options: Namespace) -> None:
    testbed.upgrade(options.node, options.to)


def _exec(testbed: Testbed, options: Namespace) -> int:
    inside = testbed.inside(options.node, options.words or ["sh"], terminal=sys.stdin.isatty())
    return subprocess.run(inside, check=False).returncode


def _logs(_: Testbed, options: Namespace) -> int:
    logs = [options.node.logs / name for name in options.of or LOGS]
    follow = ["--follow"] if options.follow else []
    command = ["tail", f"--lines={options.lines}", *follow, *(str(log) for log in logs if log.exists())]
    return subprocess.run(command, check=False).returncode


if __name__ == "__main__":
    sys.exit(main(sys.argv[1:]))
