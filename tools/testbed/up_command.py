"""The command `up`: its options, and from them a testbed with the example or with the user's site."""

from __future__ import annotations

import argparse
import os
import re
import time
from argparse import ArgumentParser, Namespace
from collections.abc import Sequence
from pathlib import Path

from tools.testbed.node import WAYS, Plan, SitePlan, TestbedError
from tools.testbed.site import notes
from tools.testbed.site.files import check_source
from tools.testbed.site.servers import find_servers
from tools.testbed.site.site import Site, up_site
from tools.testbed.testbed import Testbed, up
from vacnet.config.options import SECTIONS

MOUNT = re.compile(r"(?P<source>[^:]+)(?::(?P<inside>/[^:]*))?(?::(?P<mode>ro|rw))?")


def add_options(parser: ArgumentParser) -> None:
    parser.add_argument("count", type=_count, metavar="N")
    parser.add_argument("--processors", type=_count, default=4, help="that each node offers (default: 4)")
    parser.add_argument("--way", choices=WAYS, help="to run nodes (default: the first that works)")
    parser.add_argument("--image", default="", help="of the nodes (default: made of what is at hand)")
    parser.add_argument(
        "--source", default="", choices=("skeleton", "debian"), help="of the image that is made"
    )
    add = parser.add_argument_group("your own site").add_argument
    add("--from", dest="directory", type=Path, help="that has conf.d and files (default: run an example)")
    add(
        "--reach",
        action="append",
        default=[],
        metavar="HOST:PORT[=HOST:PORT]",
        help="let nodes reach an address of your settings; after =, the server that they get in its place",
    )
    add("--compose", action="append", default=[], metavar="PROJECT", help="let nodes reach its services")
    add("--mount", action="append", default=[], metavar="PATH[:INSIDE[:ro]]", help="give nodes these files")
    add("--memory", metavar="SIZE", help="that each node offers (default: 2 GiB for each processor)")


def _count(text: str) -> int:
    if not text.isdecimal() or not int(text):
        raise argparse.ArgumentTypeError(f"{text!r} is not a whole number from 1")
    return int(text)


def need_root() -> None:
    if os.geteuid() != 0:
        raise TestbedError("only root can start and remove nodes: use sudo")


def run(options: Namespace) -> None:
    began = time.monotonic()
    need_root()
    ways = (options.way,) if options.way else tuple(WAYS)
    testbed = _up_site(options, ways) if options.directory else _up_example(options, ways)
    way, seconds = WAYS[testbed.plan.way], time.monotonic() - began
    subject = "1 node runs" if options.count == 1 else f"{options.count} nodes see each other"
    print(f"{subject} after {seconds:.1f} s; nodes are {way.words}")
    if way.flags:
        print(f"  {' '.join(way.flags)}")


def _up_example(options: Namespace, ways: Sequence[str]) -> Testbed:
    if given := [name for name in ("reach", "compose", "mount", "memory") if getattr(options, name)]:
        raise TestbedError(f"--{given[0]} needs --from, with the directory that has your conf.d and files")
    chosen = {"image_name": options.image, "source": options.source, "processors": options.processors}
    return up(options.name, options.count, ways=ways, **chosen)


def _up_site(options: Namespace, ways: Sequence[str]) -> Site:
    if not (ways := [way for way in ways if WAYS[way].flags]):
        raise TestbedError(
            "--from needs containers: without them, your workers would see this computer's files"
        )
    check_source(options.directory)
    site = SitePlan(
        source=str(options.directory.resolve()),
        memory=_size(options.memory) if options.memory else f"{2 * options.processors} GiB",
        servers=find_servers(options.reach, options.compose),
        mounts=tuple(map(_mount, options.mount)),
    )
    print(notes.REAL_QUEUE, *notes.reach_lines(site.servers), sep="\n", flush=True)
    plan = Plan(name=options.name, way="", processors=options.processors, site=site)
    return up_site(plan, options.count, ways=ways, image_name=options.image, source=options.source)


def _size(text: str) -> str:
    if not SECTIONS["factory"]["memory"].accepts(text):
        raise TestbedError(f"--memory {text} is not a size such as 16GiB")
    return text


def _mount(text: str) -> str:
    """Return a mount for `docker run`, which would make a source that is missing, or take it for a volume."""
    found = MOUNT.fullmatch(text)
    if not found:
        raise TestbedError(f"--mount {text}: write PATH, PATH:/INSIDE or PATH:/INSIDE:ro")
    source = Path(found["source"]).expanduser().absolute()
    if not source.exists():
        raise TestbedError(f"--mount {text}: {source} does not exist")
    return f"{source}:{found['inside'] or source}:{found['mode'] or 'rw'}"
