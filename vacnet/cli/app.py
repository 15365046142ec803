"""The tree of commands, and the options that they share.

The module of a command is imported only when the command is used. `vacnet --help`
needs none of them, because the help line of each command is in `SECTIONS`.
"""

from __future__ import annotations

import os
import sys
from collections.abc import Iterator
from contextlib import contextmanager
from dataclasses import dataclass
from pathlib import Path
from typing import TYPE_CHECKING, Annotated, Any, Literal

from cyclopts import App, Group, Parameter

from vacnet import __version__
from vacnet.exits import Exit

if TYPE_CHECKING:
    from cyclopts.completion import CompletionContext

    from vacnet.cli.connect import NameKind


def _completer(kind: NameKind) -> Parameter:
    """Return a parameter that the shell completes with names from the running factory."""

    def names(context: CompletionContext) -> tuple[str, ...]:
        from vacnet.cli.connect import live_names  # late: only when Tab is pressed

        given = [context.get(name) for name in ("socket", "config")]
        socket, config = (Path(one.raw).expanduser() if one and one.raw else None for one in given)
        return live_names(kind, socket, config)

    return Parameter(completer=names)


TARGET = _completer("targets")
MACHINE = _completer("machines")
FACTORY = _completer("factories")
PEER = _completer("peers")

# `--help` shows the docstrings of the options' fields.


@Parameter(name="*")
@dataclass(frozen=True, slots=True)
class OutputOptions:
    """How to print."""

    json: bool = False
    """Print the result as JSON with its `schema` number, for programs."""
    ascii: bool = False
    """Use ASCII only; this is the default if the terminal is not UTF-8."""


@Parameter(name="*")
@dataclass(frozen=True, slots=True)
class FactoryOptions:
    """Which factory to ask, and how to print its answer."""

    json: bool = False
    """Print the answer as JSON with its `schema` number, for programs."""
    socket: Path | None = None
    """Control socket of the factory; default: VACNET_SOCKET, else the one in --config, else this host's."""
    config: Path | None = None
    """Settings of the factory, as for `vacnet run`; default: /etc/vacnet."""
    ascii: bool = False
    """Use ASCII only; this is the default if the terminal is not UTF-8."""


@Parameter(name="*")
@dataclass(frozen=True, slots=True)
class RemoteOptions:
    """Which factory to ask over the network, in place of this host's."""

    peer: Annotated[tuple[str, ...], PEER] = ()
    """Factory to ask over the network: host, host:port or [IPv6]:port; may be repeated."""
    key: Path | None = None
    """File with a member or observe key of the space; default: the one in the settings."""
    name: str = ""
    """Name of the space; default: the one in the settings."""


DEFAULT_OUTPUT = OutputOptions()
LOCAL = FactoryOptions()
NO_PEERS = RemoteOptions()


HELP = "vacnet runs virtual machines, containers and processes on a pool of hosts, without a head node."

EPILOGUE = """\
First steps: `vacnet config init`, `vacnet config example`, `vacnet run`; then `vacnet space`.

Exit codes (`vacnet health` has its own):

""" + "".join(f"{code.value:>4}  {code.meaning}\n" for code in Exit)

COMMAND_EPILOGUE = "Exit codes: 0 done; `vacnet --help` lists the others."
HEALTH_EPILOGUE = "Exit codes: 0 OK, 1 WARNING, 2 CRITICAL (also if no factory answers), 3 UNKNOWN."

SECTIONS = {
    "Every day": {
        "space": (
            "space:space",
            "Show the whole space: how full it is, what needs you, its targets and its hosts.",
        ),
        "why": ("why:why", "Explain why a factory is or is not starting machines, and what would help."),
        "targets": (
            "lists:targets",
            "List the targets, their shares, and why their machines are or are not starting.",
        ),
        "machines": (
            "lists:machines",
            "List the machines of this host, of another (--factory) or of all (--space).",
        ),
        "factories": (
            "lists:factories",
            "List the factories in the space, with their load and what needs attention.",
        ),
        "logs": (
            "logs:logs",
            "Show a machine's console output or, if no machine is given, the factory's events.",
        ),
    },
    "Step in": {
        "drain": (
            "hosts.drain:drain",
            "Start no new machines on a host; let running ones finish, or stop them now or at a deadline.",
        ),
        "undrain": (
            "hosts.drain:undrain",
            "End a drain: start machines again, and give running ones their original deadlines back.",
        ),
        "target": ("orders:app", "Hold or release a target, end its back-off, or restart its workers."),
        "stop": ("orders:stop", "Stop one machine; this does not count as a failure."),
    },
    "Set up": {
        "config": ("config:app", "Create, check and show the settings, and push them to all hosts."),
        "run": ("app:run", "Run the factory on this host; machines keep running when the factory stops."),
        "peers": ("peers:app", "List, check, add and remove peers."),
        "key": ("key:app", "Create and change a space's secret keys."),
        "files": (
            "files:files",
            "List, print or copy the files that come with vacnet: systemd unit, alert rules, examples.",
        ),
    },
    "Check and plan": {
        "health": (
            "health:health",
            "Print the health of this host, or of all, on one line for Nagios and others.",
        ),
        "doctor": (
            "checks.doctor:doctor",
            "Check this host, its factory and its peers, and say how to fix each problem.",
        ),
        "events": (
            "logs:events",
            "Show a factory's events: machines, peers, settings, drains, holds, warnings.",
        ),
        "history": ("history:history", "Summarise how this factory's machines ended, and how long they ran."),
        "accounting": (
            "accounting:accounting",
            "Show machine resource usage, or export it for spreadsheets, APEL and AUDITOR.",
        ),
        "simulate": (
            "simulate:simulate",
            "Simulate a site: target shares, how long jobs wait, and idle processors.",
        ),
    },
    "Now and then": {
        "support": ("checks.support:support", "Write an archive for a bug report."),
        "pipe": ("pipe:app", "Check a pipe you publish, or print the JSON Schema for pipes."),
        "gossip": ("gossip:app", "Record and replay gossip, the datagrams that factories exchange."),
        "completion": (
            "completion:completion",
            "Print a shell script that completes commands, options and names.",
        ),
        "man": ("completion:man", "Print a command's manual page, or write all manual pages to a directory."),
    },
}
"""The sections of `vacnet --help`, with the `module:function` and help line of each command.

A group of commands is the `app` of its module.
"""
COMMANDS = {name: command for section in SECTIONS.values() for name, command in section.items()}
_PANELS = [Group(title, sort_key=order) for order, title in enumerate(SECTIONS)]
"""Made once, because the `app` of a module keeps the first one that it gets."""


def build(*, overview: bool = False) -> App:
    """Return the command line. With `overview`, commands have only their help line and import nothing."""
    app = App(
        name="vacnet",
        help=HELP,
        help_epilogue=EPILOGUE,
        help_format="plaintext",
        version=f"vacnet {__version__}",
        result_action="return_value",
        default_parameter=Parameter(negative="", show_default=False),
    )
    panel_of = {name: panel for panel in _PANELS for name in SECTIONS[panel.name]}
    app["--help"].group = app["--version"].group = _PANELS[-1]
    for order, (name, (place, line)) in enumerate(COMMANDS.items()):
        options = {"help": line} if overview else {}
        if not place.endswith(":app"):  # a group has its own epilogue
            options["help_epilogue"] = HEALTH_EPILOGUE if name == "health" else COMMAND_EPILOGUE
        app.command(f"vacnet.cli.{place}", name=name, group=panel_of[name], sort_key=order, **options)
    return app


def group(name: str) -> App:
    """Return an empty group; its module adds the commands."""
    return App(name=name, help=COMMANDS[name][1], help_epilogue=COMMAND_EPILOGUE)


def run(
    *,
    config: Path = Path("/etc/vacnet"),
    state_directory: Path | None = None,
    log: Literal["people", "json"] = "people",
    check: Annotated[bool, Parameter(negative="")] = False,
) -> int:
    """Run the factory on this host; machines keep running when the factory stops.

    Example: vacnet run --config /etc/vacnet

    Args:
        config: Directory with vacnet.toml and conf.d/*.toml, or one settings file; default: /etc/vacnet.
        state_directory: Directory for the factory's state and its machines, if the settings name none.
        log: Format of the log on stderr: for people, or JSON for programs.
        check: Only check settings, keys and peers; exit code 78 if something is wrong.
    """
    with _without_unused_imports():
        from vacnet.factory.daemon import serve  # late: no other command needs the daemon
        from vacnet.factory.settings import RunOptions

    return serve(RunOptions(config=config, state_directory=state_directory, log=log, check=check))


@contextmanager
def _without_unused_imports() -> Iterator[None]:
    """Keep libraries from loading what a factory does not use, which saves 0.25 s and 5 MiB in each factory.

    structlog would load rich for coloured tracebacks. aiohttp would read the host's certificates twice, but
    the fetcher reads them itself when a URL needs them.
    """
    modules: dict[str, Any] = sys.modules
    rich, certificates = modules.get("rich"), os.environ.get("SSL_CERT_FILE")
    modules["rich"], os.environ["SSL_CERT_FILE"] = None, os.devnull
    try:
        yield
    finally:
        del modules["rich"], os.environ["SSL_CERT_FILE"]
        if rich is not None:
            modules["rich"] = rich
        if certificates is not None:
            os.environ["SSL_CERT_FILE"] = certificates
