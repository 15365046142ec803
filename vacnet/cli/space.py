"""`vacnet space`: shows the whole space, live on a terminal or in a browser, otherwise printed once.

The dashboard is imported only when it opens. An error before that is printed as one
line, like that of any other command.
"""

from __future__ import annotations

import gc
import os
import shlex
import sys
import time
from collections.abc import Callable, Mapping, Sequence
from contextlib import AbstractContextManager
from datetime import datetime
from pathlib import Path
from socket import gaierror
from typing import TYPE_CHECKING, Annotated, Literal

from cyclopts import Parameter
from cyclopts.validators import Number

from vacnet.api.answers import SpaceState
from vacnet.api.client import ClientError, poll
from vacnet.cli import output
from vacnet.cli.app import LOCAL, NO_PEERS, FactoryOptions, RemoteOptions
from vacnet.cli.hosts.drain import DRAIN_ANSWER_SECONDS
from vacnet.cli.hosts.reach import author, connected, route_to
from vacnet.cli.lists import space_source
from vacnet.command_errors import CommandError, UsageError
from vacnet.config.text import ADDRESS_FORM, parse_address, resolver_problem
from vacnet.console.orders import Goal, progress
from vacnet.console.space import space_view
from vacnet.console.status_line import WaitingLine
from vacnet.exits import Exit

if TYPE_CHECKING:
    from vacnet.console.dashboard.data import Source
    from vacnet.console.dashboard.screen import Reach

PACE = 10.0
PACE_MAX = 3600.0
WEB_PORT = 8884
PROGRAM = (sys.executable, "-P", "-c", "from vacnet.cli import main; main()")
"""Runs this vacnet again. With -P, it imports nothing from the current directory."""
DASHBOARD_ANSWER_SECONDS = 2.0
"""After this long the dashboard says that the factory does not answer, and keeps trying."""


def space(
    *,
    once: bool = False,
    write: bool = False,
    simulate: Path | None = None,
    pace: Annotated[float, Parameter(validator=Number(gt=0, lte=PACE_MAX))] = PACE,
    web: bool = False,
    listen: str = f"127.0.0.1:{WEB_PORT}",
    until: Literal["drained", "idle"] | None = None,
    timeout: Annotated[float, Parameter(validator=Number(gte=0))] | None = None,
    remote: RemoteOptions = NO_PEERS,
    options: FactoryOptions = LOCAL,
) -> None:
    """Show the dashboard, with the load, problems, targets and hosts of the whole space.

    In a terminal, the dashboard fills the screen. Press ? for a list of keys, and q
    or Ctrl-C to quit. If the output is not a terminal, the command prints the
    current state once.

    With --peer, the command queries another host over the network. This host then
    needs only a key, which can be an observe key, and no running factory.

    With --simulate, the dashboard shows a simulated site. If a large site runs more
    slowly than --pace, the dashboard shows a warning. To print the results of a
    simulation, use `vacnet simulate`.

    With --web, you can open the dashboard in a browser. It is available only on
    this host, unless you use --listen. There is no password, so anyone who can
    reach the address can see the dashboard.

    With `--until idle`, the command waits until no host has any workers. With
    `--until drained`, it waits until no draining host has any workers. The exit
    code is 75 if --timeout is reached, and 1 if you wait for `drained` while no
    host is draining.

    Example: vacnet space

    Example: vacnet space --simulate queue-empties --pace 60

    Example: vacnet space --once | mail -s "how the space is" admin

    Example: vacnet space --until drained --timeout 3600 && echo "drained"

    Example: vacnet space --peer vac01.example.org --key observe.key --name example

    Args:
        once: Print the current state once, even in a terminal.
        until: Wait for this state (see above), and then print the space once. Progress is reported on stderr.
        write: Allow hold, restart, drain and stop in the dashboard, which is otherwise read-only.
        simulate: Show a simulation of this scenario instead of the real space.
        pace: Simulated seconds per real second [default: 10].
        web: Serve the dashboard to browsers until you press Ctrl-C.
        listen: Address on which --web listens: host:port or [IPv6]:port [default: 127.0.0.1:8884].
        timeout: Stop waiting after this many seconds.
        remote: Whom to ask over the network, in place of this host's factory.
        options: Whom to ask and how to print.
    """
    output.check_remote(remote)
    if pace != PACE and simulate is None:
        raise UsageError("usage.needs-option", "--pace needs --simulate")
    if timeout is not None and until is None:
        raise UsageError("usage.needs-option", "--timeout needs --until")
    if web:
        local = None if simulate or remote.peer else options
        _serve(listen, _visitor_command(simulate, pace, remote, options), local, write=write)
    elif simulate is not None:
        _open_simulated(simulate, pace, options)
    elif _on_screen() and not once and not until and not options.json:
        _open(remote, options, write=write)
    else:
        with space_source(remote, options) as source:
            state = wait_for(source.space, until, timeout) if until else source.space()
        output.print_table(
            state, lambda state: space_view(state, time.time(), output.inks_for(state, options)), options
        )


def wait_for(ask: Callable[[], SpaceState], goal: Goal, timeout_seconds: float | None) -> SpaceState:
    """Wait until the space has reached a goal, and return it. Each change is printed on stderr, for a log.

    Raises:
        CommandError: the goal was not reached in time, or cannot be reached.
        ClientError: the factory did not answer the first question. Later questions are repeated.
    """
    state = None
    printed = ""
    with WaitingLine("waiting"):
        for answer in poll(ask, timeout_seconds):
            if isinstance(answer, ClientError):
                if state is None:
                    raise answer
                status = str(answer)
            else:
                state = answer
                current = progress(answer, goal)
                if current.problem:
                    raise CommandError(current.problem)
                if current.done:
                    output.print_message(current.text)
                    return state
                status = current.text
            if status != printed:
                output.print_message(f"{status}; trying again" if isinstance(answer, ClientError) else status)
            printed = status
    after = f"after {timeout_seconds:g} s"
    if isinstance(answer, ClientError):
        text = f"timed out {after}; cannot tell whether --until {goal} was reached: {printed}"
        raise CommandError("wait.unconfirmed", text, exit_code=Exit.TOO_SLOW)
    text = f"--until {goal} was not reached {after}: {printed}"
    raise CommandError("wait.timeout", text, exit_code=Exit.TOO_SLOW)


# --- the dashboard ----------------------------------------------------------------------------------


def _on_screen() -> bool:
    """Return whether the dashboard can open: on a terminal with a keyboard, or in a browser."""
    streams = (sys.stdin, sys.stdout)  # None: the shell has closed it
    return _in_browser() or all(stream and stream.isatty() for stream in streams)


def _in_browser() -> bool:
    return "TEXTUAL_DRIVER" in os.environ


def _open(remote: RemoteOptions, options: FactoryOptions, *, write: bool) -> None:
    if not remote.peer:
        client = output.client_for(options, DASHBOARD_ANSWER_SECONDS)
        given = {"--socket": options.socket, "--config": options.config}
        open_dashboard(
            client, options, write=write, factory_options=_as_arguments(given), reach=_by_ssh(options)
        )
        return
    from vacnet.cli.remote import RemoteSource, SpaceReader, access_for  # late: they need the gossip protocol

    access = access_for(remote, options.config)
    with SpaceReader(access, DASHBOARD_ANSWER_SECONDS) as reader:
        open_dashboard(RemoteSource(reader, access), options, write=write, observes=True)


def _by_ssh(options: FactoryOptions) -> Reach | None:
    """Return how the dashboard reaches other hosts. Visitors of the web page must not use this ssh."""

    def reach(factory: str, arguments: Sequence[str]) -> AbstractContextManager[Source]:
        return connected(
            route_to(factory, options), options, arguments, DRAIN_ANSWER_SECONDS, may_prompt=False
        )

    return None if _in_browser() else reach


def _open_simulated(scenario: Path, pace: float, options: FactoryOptions) -> None:
    from vacnet.cli.files import read_scenario_file  # late: they import the simulation
    from vacnet.cli.simulate import build_site
    from vacnet.cli.simulated_space import SimulatedSource

    site = build_site([read_scenario_file(scenario)])
    if not _on_screen():
        raise UsageError(
            "usage.needs-terminal", "--simulate needs a terminal", "to print results, run `vacnet simulate`"
        )
    with SimulatedSource(site, pace) as source:
        open_dashboard(source, options, clock=source.clock)


def open_dashboard(
    source: Source,
    options: FactoryOptions,
    *,
    write: bool = False,
    observes: bool = False,
    factory_options: tuple[str, ...] = (),
    reach: Reach | None = None,
    clock: Callable[[], float] | None = None,
) -> None:
    """Show the dashboard until the user quits, then print the space as it was last seen.

    Args:
        source: Where the data comes from.
        options: Whether to use only ASCII.
        write: Whether the user can give orders.
        observes: Whether the source is a factory that is asked over the network.
        factory_options: Options that name this host's factory, for the commands that the dashboard suggests.
        reach: Connects to other hosts.
        clock: Returns the time of a simulation in Unix seconds; None: the space is real.

    Raises:
        ClientError: the source did not answer the first question.
    """
    first = source.space()
    from vacnet.console import table
    from vacnet.console.dashboard.app import Dashboard  # late: it imports textual
    from vacnet.console.dashboard.screen import DashboardOptions
    from vacnet.console.dashboard.terminal import ending_with_terminal

    ascii_signs = options.ascii or not table.knows_unicode(sys.stdout)
    dashboard_options = DashboardOptions(
        write=write,
        ascii_signs=ascii_signs,
        simulated=clock is not None,
        observes=observes,
        clock=clock or time.time,
        who=author(by_ssh=True),
        reach=reach,
        asked=factory_options,
        program=() if observes or clock else PROGRAM,
        past_moment=lambda text: output.parse_time(text, datetime.now().astimezone(), past=True),
    )
    dashboard = Dashboard(source, first, dashboard_options)
    gc.freeze()  # otherwise each collection scans all imported modules: 40 ms without an answer to a key
    with ending_with_terminal(dashboard.leave_soon):
        dashboard.run()
        if sys.stdout.isatty():
            last = dashboard.live
            now = (clock or time.time)()
            view = space_view(last.space, now, output.inks_for(last.space, options), trouble=last.trouble)
            table.print_view(view, table.console_for(), ascii_signs=ascii_signs)


def _serve(listen: str, command: list[str], local: FactoryOptions | None, *, write: bool) -> None:
    if write:
        raise UsageError(
            "usage.conflict", "--web cannot be used with --write, because the web page has no password"
        )
    address = parse_address(listen, WEB_PORT)
    if address is None:
        raise UsageError(
            "usage.bad-address", f"--listen {listen!r} is not a valid address", f"expected {ADDRESS_FORM}"
        )
    try:
        from vacnet.cli.web import serve  # late: it needs the packages of the extra `web`
    except ImportError as error:
        install = f"{shlex.quote(sys.executable)} -m pip install 'vacnet[web]'"
        text = f"--web needs extra packages ({error})"
        raise CommandError("web.not-installed", text, f"run `{install}`", exit_code=Exit.NO_DAEMON) from error
    try:
        serve(*address, command, output.client_for(local) if local else None)
    except OSError as error:  # its own text would repeat the address
        why = resolver_problem(error) if isinstance(error, gaierror) else os.strerror(error.errno or 0)
        text = f"--listen {listen}: cannot listen on this TCP address ({why})"
        raise CommandError("web.cannot-listen", text, "choose another address") from error


def _visitor_command(
    simulate: Path | None, pace: float, remote: RemoteOptions, options: FactoryOptions
) -> list[str]:
    """Return the command that runs for each visitor of the web page."""
    given = {
        "--key": remote.key,
        "--name": remote.name or None,
        "--socket": options.socket,
        "--config": options.config,
        "--simulate": simulate,
        "--pace": pace if simulate else None,
    }
    return ["space", *(part for peer in remote.peer for part in ("--peer", peer)), *_as_arguments(given)]


def _as_arguments(given: Mapping[str, object | None]) -> tuple[str, ...]:
    """Return options as they are typed on a command line, without those that are None."""
    return tuple(part for name, value in given.items() if value is not None for part in (name, str(value)))
