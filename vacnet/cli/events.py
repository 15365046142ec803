"""`vacnet events`, of one factory or of all."""

from __future__ import annotations

from typing import Annotated, Literal

from cyclopts import Parameter
from cyclopts.validators import Number

from vacnet.api.events import OF_SPACE_MAX, EventQuery, SpaceEvents
from vacnet.cli import logs, output
from vacnet.cli.app import FACTORY, LOCAL, MACHINE, TARGET, FactoryOptions
from vacnet.cli.hosts.reach import client_of
from vacnet.command_errors import UsageError
from vacnet.console.machines import host_event_lines, missing_events


def events(
    *names: str,
    target: Annotated[str, TARGET] = "",
    machine: Annotated[str, MACHINE] = "",
    level: Literal["info", "warning"] = "info",
    since: str = "",
    follow: Annotated[bool, Parameter(name=["--follow", "-f"])] = False,
    tail: Annotated[int | None, Parameter(validator=Number(gte=0))] = None,
    full: bool = False,
    space: bool = False,
    factory: Annotated[str | None, FACTORY] = None,
    options: FactoryOptions = LOCAL,
) -> None:
    """Show the events of a factory, such as started workers, changed settings and warnings.

    Warnings are marked with `!`. The factory keeps the last 20,000 events, for at
    most 30 days. Without --space, the exit code is 66 if the target or machine does
    not exist.

    Example: vacnet events --space --level warning --since 24h

    Example: vacnet events 'machine.*' --target lhcb-prod -f

    Args:
        names: Show only events with these names. A * matches any text.
        target: Show only the events of this target.
        machine: Show only the events of the worker with this name or id.
        level: `warning` shows only warnings.
        since: Show only events after this time: 18:00, 2026-11-24T18:00, or 2h for two hours ago.
        follow: Keep showing new events until you press Ctrl-C.
        tail: Show only this many of the last events [default: 100; all with --since].
        full: Do not shorten long events.
        space: Show the events of all live factories, at most 1,000 of each and 10,000 in total.
        factory: Use the factory of another host, through your own ssh login.
        options: Whom to ask and how to print.
    """
    if not space:
        logs.events(
            *names,
            target=target,
            machine=machine,
            level=level,
            since=since,
            follow=follow,
            tail=tail,
            full=full,
            factory=factory,
            options=options,
        )
        return
    if follow:
        remedy = "follow one host with --factory, or use `vacnet logs TARGET --space -f` for workers' output"
        raise UsageError("usage.conflict", "--space cannot be used with --follow", remedy)
    if tail == 0:
        raise UsageError(logs.NOTHING_TO_SHOW)
    query = EventQuery(
        target=target,
        machine=machine,
        names=names,
        warnings=level == "warning",
        since=int(output.time_option("--since", since)) if since else 0,
        tail=min(OF_SPACE_MAX, tail or (OF_SPACE_MAX if since else logs.EVENTS_SHOWN)),
    )
    with client_of(factory, options, ("events", "--space", *names)) as client:
        _print_space_events(client.space_events(query), options, full=full)


def _print_space_events(found: SpaceEvents, options: FactoryOptions, *, full: bool) -> None:
    if options.json:
        for one in found.events:
            output.print_json(one)
    else:
        from vacnet.console import table  # late: JSON needs no rich

        console = table.console_for()
        for line in host_event_lines(found):
            table.print_line(line, console, ascii_signs=options.ascii, full=full)
    for note in (*([] if found.events else [logs.NO_SUCH_EVENTS]), *missing_events(found)):
        output.print_message(note)
