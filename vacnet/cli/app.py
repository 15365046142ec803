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
    """Print the result as JSON, with a `schema` version number."""
    ascii: bool = False
    """Use only ASCII characters. This is the default if the terminal does not use UTF-8."""


@Parameter(name="*")
@dataclass(frozen=True, slots=True)
class FactoryOptions:
    """Which factory to ask, and how to print its answer."""

    json: bool = False
    """Print the result as JSON, with a `schema` version number."""
    socket: Path | None = None
    """Control socket of the factory; default: VACNET_SOCKET, the socket in --config, or this host's."""
    config: Path | None = None
    """Directory or file with the factory's settings; default: /etc/vacnet."""
    ascii: bool = False
    """Use only ASCII characters. This is the default if the terminal does not use UTF-8."""


@Parameter(name="*")
@dataclass(frozen=True, slots=True)
class RemoteOptions:
    """Which factory to ask over the network, in place of this host's."""

    peer: Annotated[tuple[str, ...], PEER] = ()
    """Factory to query over the network: host, host:port or [IPv6]:port; may be repeated."""
    key: Path | None = None
    """File with a member key or an observe key of the space; default: the file given in the settings."""
    name: str = ""
    """Name of the space; default: the name in the settings."""


DEFAULT_OUTPUT = OutputOptions()
LOCAL = FactoryOptions()
NO_PEERS = RemoteOptions()


HELP = "vacnet starts workers on your hosts when jobs are waiting, and stops them when the queue is empty."

EPILOGUE = """\
A target is a kind of worker, and a machine is one running worker.
A factory is vacnet's daemon on a host, and the space is all factories together.

To get started, use `vacnet config init`, `vacnet config example`, `vacnet run`
and then `vacnet space`.
To deploy a change to all hosts, run `vacnet config push`.
To roll back, run `vacnet config push --undo`.

Exit codes (`vacnet health` and `vacnet exec` have their own):

""" + "".join(f"{code.value:>4}  {code.meaning}\n" for code in Exit)

COMMAND_EPILOGUE = "The exit code is 0 on success. `vacnet --help` lists the other exit codes."
HEALTH_EPILOGUE = "Exit codes: 0 OK, 1 WARNING, 2 CRITICAL (also if the factory does not respond), 3 UNKNOWN."
EXEC_EPILOGUE = (
    "The exit code is that of the command. It is 125 if vacnet cannot start the command, 126 if the program "
    "cannot be run, and 127 if it is missing. `vacnet --help` lists the codes for wrong names and settings."
)
_OWN_EPILOGUES = {"health": HEALTH_EPILOGUE, "exec": EXEC_EPILOGUE}

SECTIONS = {
    "Everyday commands": {
        "space": (
            "space:space",
            "Show the dashboard, with the load, problems, targets and hosts of the whole space.",
        ),
        "why": ("why:why", "Explain why workers are or are not starting, and what you can do about it."),
        "targets": (
            "lists:targets",
            "List the targets, their shares, and why their workers are or are not starting.",
        ),
        "machines": (
            "lists:machines",
            "List the workers on this host, on another host (--factory) or on all hosts (--space).",
        ),
        "factories": ("lists:factories", "List the hosts in the space, with their load and any problems."),
        "logs": (
            "logs:logs",
            "Show the output of a worker or of a target's workers, or else the factory's events.",
        ),
        "exec": (
            "execute:execute",
            "Run a command or a shell as a worker would run, for migrations and debugging.",
        ),
    },
    "Maintenance": {
        "drain": (
            "hosts.drain:drain",
            "Drain a host: start no new workers, and let running workers finish or stop them.",
        ),
        "undrain": (
            "hosts.drain:undrain",
            "End a drain, so that workers start again and running workers get their original deadlines back.",
        ),
        "target": ("orders:app", "Hold, release or wake a target, or restart its workers."),
        "stop": ("orders:stop", "Stop one worker. This does not count as a failure of its target."),
    },
    "Set-up and deployment": {
        "config": ("config:app", "Create and check the settings, deploy them to all hosts, or roll back."),
        "run": (
            "app:run",
            "Run the factory (vacnet's daemon) on this host. Workers keep running when it stops.",
        ),
        "peers": ("peers:app", "List, check, add and remove peers (the other hosts)."),
        "delivery": ("delivery:app", "Let this host bring pushes to hosts that have missed them."),
        "key": ("key:app", "Create and change the secret keys of the space."),
        "files": (
            "files:files",
            "List, print or copy the files that come with vacnet, such as the systemd unit.",
        ),
    },
    "Monitoring and planning": {
        "health": (
            "health:health",
            "Report the health of this host or all hosts in one line, for monitoring systems like Nagios.",
        ),
        "alert": ("alert:app", "Test the command that tells you of problems."),
        "doctor": (
            "checks.doctor:doctor",
            "Check this host, its factory and its peers, and explain how to fix each problem.",
        ),
        "events": (
            "logs:events",
            "Show the events of a factory, such as started workers, changed settings and warnings.",
        ),
        "history": ("history:history", "Summarise how workers ended and, with --space, what happened."),
        "accounting": (
            "accounting:accounting",
            "Show resource usage, or export it for spreadsheets, APEL and AUDITOR.",
        ),
        "simulate": (
            "simulate:simulate",
            "Simulate a site to predict each target's share, how long jobs wait, and idle processors.",
        ),
    },
    "Other commands": {
        "support": ("checks.support:support", "Write an archive to attach to a bug report."),
        "pipe": ("pipe:app", "Check a pipe that you publish, or print the JSON Schema for pipes."),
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
            options["help_epilogue"] = _OWN_EPILOGUES.get(name, COMMAND_EPILOGUE)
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
    at_shutdown: Annotated[bool, Parameter(negative="")] = False,
    at_docker_stop: Annotated[bool, Parameter(negative="")] = False,
) -> int:
    """Run the factory (vacnet's daemon) on this host. Workers keep running when it stops.

    Example: vacnet run --config /etc/vacnet

    Args:
        config: Directory that contains vacnet.toml and conf.d/, or a single file; default: /etc/vacnet.
        state_directory: Directory for the factory's state and workers, unless the settings give one.
        log: Format of the log on stderr: `people` is plain text, and `json` is for programs.
        check: Only check the settings, keys and peers. The exit code is 78 if they have errors.
        at_shutdown: For systemd: if the host is shutting down, stop all workers and wait for them; then exit.
        at_docker_stop: For systemd: before Docker stops, wait for workers that are exiting; run no factory.
    """
    if at_docker_stop:
        from vacnet.cli.docker_stop import delay_docker_stop  # late: it loads Docker's library

        delay_docker_stop(config)
        return Exit.OK
    with _without_unused_imports():
        from vacnet.factory.daemon import serve  # late: no other command needs the daemon
        from vacnet.host.settings import RunOptions

    options = RunOptions(
        config=config, state_directory=state_directory, log=log, check=check, at_shutdown=at_shutdown
    )
    return serve(options)


@contextmanager
def _without_unused_imports() -> Iterator[None]:
    """Keep libraries from loading what a factory does not use, which saves 0.25 s and 5 MiB in each factory.

    structlog would load rich for coloured tracebacks. aiohttp would read the host's certificates twice, but
    the fetcher reads them itself when a URL needs them.
    """
    modules: dict[str, Any] = sys.modules
    rich = modules.get("rich")
    certificates = os.environ.get("SSL_CERT_FILE")
    modules["rich"] = None
    os.environ["SSL_CERT_FILE"] = os.devnull
    try:
        yield
    finally:
        del modules["rich"], os.environ["SSL_CERT_FILE"]
        if rich is not None:
            modules["rich"] = rich
        if certificates is not None:
            os.environ["SSL_CERT_FILE"] = certificates
