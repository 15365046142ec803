"""`vacnet space`: shows the whole space, live on a terminal or in a browser, otherwise printed once.

The dashboard is imported only when it opens. An error before that is printed as one
line, like that of any other command.
"""

from __future__ import annotations

import bisect
import gc
import os
import shlex
import sys
import threading
import time
from collections.abc import Callable, Mapping
from datetime import datetime
from pathlib import Path
from socket import gaierror
from typing import TYPE_CHECKING, Annotated, Literal, NoReturn, Self

from cyclopts import Parameter
from cyclopts.validators import Number

from vacnet.cli import output
from vacnet.cli.app import LOCAL, NO_PEERS, CommandError, Exit, FactoryOptions, RemoteOptions
from vacnet.cli.orders import sudo_user
from vacnet.config.text import ADDRESS_FORM, explain_resolver_error, parse_address
from vacnet.console.orders import Goal, progress
from vacnet.console.space import space_view
from vacnet.factory.api import types
from vacnet.factory.api.client import ClientError
from vacnet.factory.api.types import Machines, SpaceState
from vacnet.view.types import EventState, MachineState

if TYPE_CHECKING:
    from vacnet.console.dashboard.data import Source
    from vacnet.simulate.agents import Watched, WatchedMachine
    from vacnet.simulate.scenario import Site

PACE, PACE_MAX = 10.0, 3600.0
WEB_PORT = 8884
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
    """Show the whole space: targets with their shares and outcomes, factories with their load.

    On a terminal it fills the screen until q or Ctrl-C; ? shows the keys. Elsewhere
    it is printed once. With --peer, another host answers over the network: this one
    needs no factory, only a key (observe is enough).

    With --simulate it shows a simulated site; `vacnet simulate` prints its figures.
    Sites with more than 60 factories are simulated only approximately.

    With --web the same screen appears in a browser, on this host only unless
    --listen is given. There is no password: everybody who reaches the address can
    see the space.

    With --until it waits until no factory has machines (`idle`), or no draining
    factory has any (`drained`), and then prints the space. Exit code 75 after
    --timeout, 1 if no factory is draining.

    Example: vacnet space

    Example: vacnet space --simulate queue-empties --pace 60

    Example: vacnet space --once | mail -s "how the space is" admin

    Example: vacnet space --until drained --timeout 3600 && echo "drained"

    Example: vacnet space --peer vac01.example.org --key observe.key --name example

    Args:
        once: Print the space once, even on a terminal.
        until: Wait for this state (see above), then print the space once; stderr says what is left.
        write: Allow holding, draining and stopping from the screen; otherwise it is read-only.
        simulate: Show a simulation of this scenario instead of the real space.
        pace: Simulated seconds per real second [default: 10].
        web: Show the space in browsers, until Ctrl-C.
        listen: Address for browsers: host:port or [IPv6]:port [default: 127.0.0.1:8884].
        timeout: Wait no longer than this many seconds.
        remote: Whom to ask over the network, in place of this host's factory.
        options: Whom to ask and how to print.
    """
    output.check_remote(remote)
    if pace != PACE and simulate is None:
        raise CommandError("--pace needs --simulate", Exit.WRONG_USE)
    if timeout is not None and until is None:
        raise CommandError("--timeout needs --until", Exit.WRONG_USE)
    if web:
        _serve(listen, _visitor_command(simulate, pace, remote, options), write=write)
    elif simulate is not None:
        _open_simulated(simulate, pace, options)
    elif _on_screen() and not once and not until and not options.json:
        _open(remote, options, write=write)
    else:
        with output.space_source(remote, options) as source:
            state = wait_for(source.space, until, timeout) if until else source.space()
        output.print_table(state, lambda state: space_view(state, time.time()), options)


def wait_for(ask: Callable[[], SpaceState], goal: Goal, timeout_seconds: float | None) -> SpaceState:
    """Wait until the space has reached a goal, and return it. Each change is printed on stderr, for a log.

    Raises:
        CommandError: the goal was not reached in time, or cannot be reached.
        ClientError: the factory did not answer the first question. Later questions are repeated.
    """
    state, printed = None, ""
    with output.Waiting("waiting"):
        for answer in output.poll(ask, timeout_seconds):
            if isinstance(answer, ClientError):
                if state is None:
                    raise answer
                words = answer.words
            else:
                state, now = answer, progress(answer, goal)
                if now.fatal:
                    raise CommandError(now.fatal)
                if now.done:
                    output.print_message(now.words)
                    return state
                words = now.words
            if words != printed:
                output.print_message(f"{words}; trying again" if isinstance(answer, ClientError) else words)
            printed = words
    after = f"after {timeout_seconds:g} s"
    if isinstance(answer, ClientError):
        words = f"timed out {after}; cannot tell whether --until {goal} was reached: {printed}"
        raise CommandError(words, Exit.TOO_SLOW)
    raise CommandError(f"--until {goal} was not reached {after}: {printed}", Exit.TOO_SLOW)


# --- the dashboard ----------------------------------------------------------------------------------


def _on_screen() -> bool:
    """Return whether the dashboard can open: on a terminal with a keyboard, or in a browser."""
    streams = (sys.stdin, sys.stdout)  # None: the shell has closed it
    return "TEXTUAL_DRIVER" in os.environ or all(stream and stream.isatty() for stream in streams)


def _open(remote: RemoteOptions, options: FactoryOptions, *, write: bool) -> None:
    if not remote.peer:
        client = output.client_for(options, DASHBOARD_ANSWER_SECONDS)
        given = {"--socket": options.socket, "--config": options.config}
        open_dashboard(client, options, write=write, factory_options=_typed(given))
        return
    from vacnet.cli.remote import RemoteSource, SpaceReader, access_for  # late: they need the gossip protocol

    access = access_for(remote, options.config)
    with SpaceReader(access, DASHBOARD_ANSWER_SECONDS) as reader:
        open_dashboard(RemoteSource(reader, access), options, write=write, observes=True)


def _open_simulated(scenario: Path, pace: float, options: FactoryOptions) -> None:
    site = read_scenario(scenario)
    if not _on_screen():
        raise CommandError(
            "--simulate needs a terminal; to print results, run `vacnet simulate`", Exit.WRONG_USE
        )
    with SimulatedSource(site, watched(site, 0), pace) as source:
        open_dashboard(source, options, clock=source.clock)


def open_dashboard(
    source: Source,
    options: FactoryOptions,
    *,
    write: bool = False,
    observes: bool = False,
    factory_options: tuple[str, ...] = (),
    clock: Callable[[], float] | None = None,
) -> None:
    """Show the dashboard until the user quits, then print the space as it was last seen.

    Args:
        source: Where the data comes from.
        options: Whether to use only ASCII.
        write: Whether the user can give orders.
        observes: Whether the source is a factory that is asked over the network.
        factory_options: Options that name this host's factory, for the commands that the dashboard suggests.
        clock: Returns the time of a simulation in Unix seconds; None: the space is real.

    Raises:
        ClientError: the source did not answer the first question.
    """
    first = source.space()
    from vacnet.console import table
    from vacnet.console.dashboard.app import Dashboard  # late: it imports textual
    from vacnet.console.dashboard.screen import Options

    ascii_signs = options.ascii or not table.knows_unicode(sys.stdout)
    dashboard_options = Options(
        write=write,
        ascii_signs=ascii_signs,
        simulated=clock is not None,
        observes=observes,
        clock=clock or time.time,
        who=sudo_user(),
        asked=factory_options,
        past_moment=lambda text: output.parse_time(text, datetime.now().astimezone(), past=True),
    )
    dashboard = Dashboard(source, first, dashboard_options)
    gc.freeze()  # otherwise each collection scans all imported modules: 40 ms without an answer to a key
    dashboard.run()
    if sys.stdout.isatty():
        view = space_view(dashboard.live.space, time.time(), trouble=dashboard.live.trouble)
        table.print_view(view, table.console_for(), ascii_signs=ascii_signs)


def _serve(listen: str, command: list[str], *, write: bool) -> None:
    if write:
        raise CommandError(
            "--web cannot be used with --write, because the web page has no password", Exit.WRONG_USE
        )
    address = parse_address(listen, WEB_PORT)
    if address is None:
        raise CommandError(
            f"--listen {listen!r} is not a valid address; expected {ADDRESS_FORM}", Exit.WRONG_USE
        )
    try:
        from vacnet.cli.web.server import serve  # late: it needs the packages of the extra `web`
    except ImportError as error:
        install = f"{shlex.quote(sys.executable)} -m pip install 'vacnet[web]'"
        words = f"--web needs extra packages ({error}); run `{install}`"
        raise CommandError(words, Exit.NO_DAEMON) from error
    try:
        serve(*address, command)
    except OSError as error:  # its own text would repeat the address
        why = explain_resolver_error(error) if isinstance(error, gaierror) else os.strerror(error.errno or 0)
        words = f"--listen {listen}: cannot listen on this TCP address ({why}); choose another"
        raise CommandError(words) from error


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
    return ["space", *(part for peer in remote.peer for part in ("--peer", peer)), *_typed(given)]


def _typed(given: Mapping[str, object | None]) -> tuple[str, ...]:
    """Return options as they are typed on a command line, without those that are None."""
    return tuple(part for name, value in given.items() if value is not None for part in (name, str(value)))


# --- a simulated space ------------------------------------------------------------------------------

SLICE_SECONDS = 0.25
"""How much real time is simulated in one step, while the lock is held."""
REST_SECONDS = 0.01
SWITCH_SECONDS = 0.001
"""How long the simulation may keep the interpreter when a key is pressed."""
SNAPSHOT_SECONDS = 10.0
SNAPSHOTS_MAX = 2_000
EVENTS_MAX = 2_000
MEMORY_BYTES = 2 << 30
"""Memory of a simulated machine, for each of its processors."""


def read_scenario(path: Path) -> Site:
    """Return the site that a scenario file describes; raise CommandError with all errors in the file."""
    from vacnet.cli.files import read_scenario_file
    from vacnet.cli.simulate import build_site  # late: it imports the simulation

    return build_site([read_scenario_file(path)])


def watched(site: Site, seed: int) -> Watched:
    """Return a running simulation of a site: with real agents, or approximate if the site is large."""
    from vacnet.simulate.agents import FACTORIES_MAX, WatchedAgents
    from vacnet.simulate.sketch import Sketch

    return WatchedAgents(site, seed) if site.factories <= FACTORIES_MAX else Sketch(site, seed)


class SimulatedSource:
    """The dashboard's source (`console.dashboard.data.Source`) for a simulated space.

    A thread runs the simulation in short steps, and questions are answered between
    two steps. If the host is too slow for the pace, simulated time passes more
    slowly, but no step is skipped.
    """

    def __init__(self, site: Site, run: Watched, pace: float) -> None:
        """Simulate `pace` seconds in each real second."""
        self._site, self._run, self._pace = site, run, pace
        self._began_wall, self._lock = time.time(), threading.Lock()
        self._events: list[EventState] = []
        self._snapshots: list[SpaceState] = []
        self._over = threading.Event()
        self._thread = threading.Thread(target=self._simulate, name="simulation", daemon=True)

    def __enter__(self) -> Self:
        """Start the simulation."""
        sys.setswitchinterval(SWITCH_SECONDS)
        self._thread.start()
        return self

    def __exit__(self, *_: object) -> None:
        """Stop the simulation."""
        self._over.set()
        self._thread.join()

    def clock(self) -> float:
        """Return the simulated time in Unix seconds; it starts at the real time of the start."""
        return self._began_wall + self._run.clock.now

    def space(self) -> SpaceState:
        """Return the space as of now."""
        with self._lock:
            return self._space()

    def machines_of(self, factory: str, ended: int = 0) -> Machines:
        """Return the running machines of a factory, then its last `ended` machines that have ended."""
        with self._lock:
            toys = self._run.machines(factory)
        live = [toy for toy in toys if toy.ended_at is None]
        past = sorted((toy for toy in toys if toy.ended_at is not None), key=lambda toy: toy.ended_at or 0.0)
        chosen = (*live, *past[max(0, len(past) - ended) :])
        states = tuple(self._machine(toy, factory) for toy in chosen)
        return Machines(factory=factory, time=self.clock(), machines=states)

    def peers(self) -> types.Peers:
        """Return no peers, because the scenario sets the network delays."""
        return types.Peers(factory=self._run.here, time=self.clock(), peers=())

    def events(self, after: int = 0, limit: int = 100) -> types.Events:
        """Return events of the factory whose view is shown."""
        with self._lock:
            self._collect_events()
            found = tuple(event for event in self._events if event.serial > after)[:limit]
        return types.Events(factory=self._run.here, time=self.clock(), events=found)

    def why(self, target: str) -> types.WhyState:
        """Return why that factory is or is not starting machines of a target."""
        with self._lock:
            why = self._run.why(target)
        if why is None:
            raise ClientError("reasons can be shown only in simulations of up to 60 factories", Exit.NO_INPUT)
        return types.WhyState(factory=self._run.here, time=self.clock(), why=why)

    def decision(self, at: int) -> types.DecisionState:  # noqa: ARG002 (only the last is kept)
        """Return the last decision."""
        made, decision = self._run.decision() or (None, None)
        made_wall = None if made is None else self._began_wall + made
        return types.DecisionState(
            factory=self._run.here, time=self.clock(), made=made_wall, decision=decision
        )

    def log_tail(self, machine: str, lines: int) -> bytes:  # noqa: ARG002
        """Raise ClientError: simulated machines write no logs."""
        raise ClientError("simulated machines have no logs", Exit.NO_INPUT)

    def past(self, at: float, step: int = 0) -> types.PastState:
        """Return the last snapshot before `at`, or the one that is `step` snapshots later or earlier."""
        with self._lock:
            kept = list(self._snapshots)
        here, now = self._run.here, self.clock()
        first = kept[0].time if kept else None
        place = bisect.bisect_right([snapshot.time for snapshot in kept], at) - 1
        if not kept or (place < 0 and step <= 0):
            return types.PastState(factory=here, time=now, first=first)
        snapshot = kept[max(0, min(len(kept) - 1, place + step))]
        return types.PastState(factory=here, time=now, first=first, made=snapshot.time, space=snapshot)

    def _refuse(self, *_: object, **__: object) -> NoReturn:
        raise ClientError("a simulated space cannot be changed", Exit.FAILED)

    drain = undrain = stop = hold = _refuse

    def pass_time(self, until: float, step_seconds: float) -> None:
        """Simulate until a time without waiting, for callers that do not start the thread."""
        while self._run.clock.now < until:
            self._run.clock.run_until(min(until, self._run.clock.now + step_seconds))
            self._keep_snapshot()

    # --- private: except for `_simulate`, the caller holds the lock ------------------------------------

    def _simulate(self) -> None:
        began = time.monotonic()
        while not self._over.wait(REST_SECONDS):
            due = min((time.monotonic() - began) * self._pace, self._site.seconds)
            with self._lock:
                self._run.clock.run_until(min(due, self._run.clock.now + SLICE_SECONDS * self._pace))
                self._keep_snapshot()

    def _keep_snapshot(self) -> None:
        if not self._snapshots or self.clock() - self._snapshots[-1].time >= SNAPSHOT_SECONDS:
            self._snapshots.append(self._space())
            del self._snapshots[:-SNAPSHOTS_MAX]

    def _collect_events(self) -> None:
        for at, event in self._run.events():
            serial = self._events[-1].serial + 1 if self._events else 1
            self._events.append(
                EventState(
                    serial=serial,
                    time=self._began_wall + at,
                    name=event.name,
                    fields=dict(event.fields),
                    warning=event.warning,
                )
            )
        del self._events[:-EVENTS_MAX]

    def _space(self) -> SpaceState:
        over = (
            ("the scenario has ended; final state shown",)
            if self._run.clock.now >= self._site.seconds
            else ()
        )
        return output.space_state(self._run.view(), self._site.name, self._run.here, self.clock(), over)

    def _machine(self, toy: WatchedMachine, factory: str) -> MachineState:
        began = self._began_wall
        started = None if toy.started_at is None else began + toy.started_at
        ended = None if toy.ended_at is None else began + toy.ended_at
        lived = 0.0 if started is None else (ended or self.clock()) - started
        return MachineState(
            name=toy.name,
            id=toy.id,
            uuid=toy.id,
            factory=factory,
            target=toy.target.name,
            state="ended" if ended else "running" if started else "starting",
            processors=toy.processors,
            memory_bytes=MEMORY_BYTES * toy.processors,
            kind="PR",
            created=began + toy.created_at,
            started=started,
            ended=ended,
            hours=lived / 3600,
            deadline=began + toy.deadline_at,
            proven=toy.proven,
            ticket=toy.ticket,
            outcome=toy.outcome,
            message=toy.message,
        )
