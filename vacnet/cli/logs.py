"""Commands that show what happened: `vacnet logs` and `vacnet events`.

The output of a machine is copied byte for byte to a file or a pipe. On a terminal,
escape sequences and other control characters are escaped.
"""

from __future__ import annotations

import sys
import time
from collections.abc import Callable, Collection, Iterable, Iterator
from fnmatch import fnmatchcase
from pathlib import Path
from typing import Annotated, Literal, TypeVar

import msgspec
from cyclopts import Parameter
from cyclopts.validators import Number

from vacnet.api.client import POLL_SECONDS, Client, ClientError
from vacnet.api.events import OF_SPACE_MAX, EventFilter, SpaceEvents
from vacnet.api.history import EventState
from vacnet.cli import output
from vacnet.cli.app import FACTORY, LOCAL, MACHINE, TARGET, FactoryOptions
from vacnet.cli.hosts.reach import client_of
from vacnet.cli.lists import REMOTE_ANSWER_SECONDS
from vacnet.cli.orders import check_machine_name
from vacnet.cli.screen import find_screen, save_screen, screen_note
from vacnet.cli.target_logs import TOO_OLD, TargetLogs, for_terminal, lacks_target
from vacnet.command_errors import CommandError, UsageError, suggest, suggest_similar
from vacnet.console.machines import event_line, host_event_lines, missing_events
from vacnet.console.model import clean, summarize_names
from vacnet.console.status_line import WaitingLine
from vacnet.exits import Exit
from vacnet.problems import Problem

EVENTS_SHOWN = 100
"""How many events are shown without --tail."""
EVENTS_PER_PAGE = 1000

NOT_HERE = ("machine.elsewhere", "machine.unknown")
NO_EVENTS = "no events have been recorded"
NO_SUCH_EVENTS = "no recorded events match"
NOTHING_TO_SHOW = Problem(
    "usage.tail-zero", "--tail 0 shows nothing", "use 1 or more, or add -f to show only new lines"
)

_Item = TypeVar("_Item")


class EventLine(msgspec.Struct, frozen=True, kw_only=True):
    """One line of the output of `vacnet events` or `vacnet logs`."""

    schema: int = 1
    event: EventState


class LogLine(msgspec.Struct, frozen=True, kw_only=True):
    """One line of the output of `vacnet logs MACHINE`."""

    schema: int = 1
    machine: str
    """The machine's name, as given in the command."""
    line: str
    """The text of the line. Bytes that are not valid UTF-8 are escaped."""


def logs(
    machine: Annotated[str | None, MACHINE] = None,
    /,
    *,
    target: Annotated[str | None, TARGET] = None,
    space: bool = False,
    since: str = "",
    follow: Annotated[bool, Parameter(name=["--follow", "-f"])] = False,
    tail: Annotated[int | None, Parameter(validator=Number(gte=0))] = None,
    full: bool = False,
    screen: Path | None = None,
    factory: Annotated[str | None, FACTORY] = None,
    options: FactoryOptions = LOCAL,
) -> int:
    """Show the output of a worker or of a target's workers, or else the factory's events.

    For a target, each line begins with the name of its worker, and workers that have
    ended are included. vacnet reads from other hosts using your own ssh login. With
    --space, the exit code is 1 if the output of a host is missing.

    In a terminal, vacnet finds a single worker on any host. In a script, select its
    host with --factory. To filter events, use `vacnet events`.

    Example: vacnet logs --target shop --space --since 1h | grep -A20 Traceback

    Example: vacnet logs vac01-03.example.org --tail 50 -f

    Args:
        machine: Name or id, as listed by `vacnet machines` (the latest worker with that name), or a target.
        target: Show the output of all workers of this target.
        space: Show the target's workers on all hosts, and not only on this host.
        since: Show only what came after this time: 18:00, 2026-11-24T18:00, or 2h for two hours ago.
        follow: Keep showing new lines until you press Ctrl-C, or a single worker ends.
        tail: Show only this many of the last events, or of the last lines of each worker.
        full: Do not shorten long events.
        screen: Instead of showing a virtual machine's output, save its screen in this file, as PNG.
        factory: Use the factory of another host, through your own ssh login.
        options: Whom to ask and how to print.
    """
    _check_choice(machine, target, factory, space=space)
    if screen is not None:
        if since or follow or tail is not None or options.json:
            raise UsageError("usage.conflict", "use --screen without --since, --follow, --tail and --json")
        return _save_screen(machine, screen, factory, options, space=space)
    if tail == 0 and not follow:
        raise UsageError(NOTHING_TO_SHOW)
    name = machine or target
    if name is None:
        events(since=since, follow=follow, tail=tail, full=full, factory=factory, options=options)
        return Exit.OK
    start = int(output.time_option("--since", since)) if since else 0
    wanted = TargetLogs(target=name, since=max(0, start), tail=tail, follow=follow, options=options)
    if space:
        return wanted.show_space()
    return wanted.show_host(factory) if target else _show_machine_or_target(name, wanted, factory)


def _check_choice(machine: str | None, target: str | None, factory: str | None, *, space: bool) -> None:
    if machine is not None:
        check_machine_name(machine)
    if target == "":
        raise UsageError("usage.empty", "--target is empty", "`vacnet targets` lists the names")
    if machine and target:
        raise UsageError("usage.conflict", "give a worker or --target, not both")
    if space and factory is not None:
        raise UsageError("usage.conflict", "use --space or --factory, not both")
    if space and not (machine or target):
        raise UsageError("usage.needs-option", "--space needs --target", "`vacnet targets` lists the names")


def _save_screen(
    machine: str | None, file: Path, factory: str | None, options: FactoryOptions, *, space: bool
) -> int:
    if machine is None or space:
        remedy = "name it as `vacnet machines` does, and its host with --factory"
        raise UsageError("usage.needs-option", "--screen needs a single virtual machine", remedy)
    with client_of(factory, options, ("logs", machine, "--screen", str(file))) as client:
        save_screen(client, machine, file)
    return Exit.OK


def _show_machine_or_target(name: str, wanted: TargetLogs, factory: str | None) -> int:
    try:
        return _show_machine(name, wanted, factory)
    except ClientError as error:
        if error.problem.code not in NOT_HERE:
            raise
        not_here = error
    try:
        return wanted.show_host(factory)
    except ClientError as error:
        if not lacks_target(error) and error.problem != TOO_OLD:
            raise
    if factory is not None or not sys.stdout.isatty():  # a script never starts ssh without saying so
        raise not_here
    return _show_machine(name, wanted, _factory_with(name, not_here, wanted.options))


def _show_machine(machine: str, wanted: TargetLogs, factory: str | None) -> int:
    message = f"{machine} has written {'no new output' if wanted.tail == 0 or wanted.since else 'no output'}"
    with client_of(factory, wanted.options, ("logs", machine)) as client:
        # The note also comes first, because a guest that hangs never ends the log that is followed.
        first = find_screen(client, machine) if wanted.follow else None
        first_note = screen_note(first, factory, wanted.options)
        if first_note:
            output.print_message(first_note)
        chunks = client.log(machine, tail=wanted.tail, since=wanted.since, follow=wanted.follow)
        _print_log(machine, _explain_if_empty(chunks, lambda: message), wanted.options)
        last = find_screen(client, first.id if first else machine)  # its name may have a new owner by now
        if (note := screen_note(last, factory, wanted.options)) not in {"", first_note}:
            sys.stdout.flush()
            output.print_message(note)
    return Exit.OK


def _factory_with(machine: str, not_here: ClientError, options: FactoryOptions) -> str:
    """Return the one other factory that has a machine; raise an error if there is none, or several."""
    try:
        with WaitingLine(f"searching the other hosts for {clean(machine)}"):
            found = output.client_for(options, REMOTE_ANSWER_SECONDS).factories_with(machine).factories
    except ClientError:  # this host's factory is an older release
        found = ()
    if not found:
        raise not_here
    if len(found) > 1:
        text = f"several hosts have a machine {machine!r}: {summarize_names(found)}"
        raise CommandError("machine.ambiguous", text, "choose a host with --factory", exit_code=Exit.NO_INPUT)
    output.print_message(f"vacnet: {clean(machine)} is on {clean(found[0])}")
    return found[0]


def _explain_if_empty(items: Iterable[_Item], explain: Callable[[], str]) -> Iterator[_Item]:
    """Yield all items. If there are none, say why on stderr, because silence could also mean an error."""
    empty = True
    for item in items:
        empty = False
        yield item
    if empty:
        output.print_message(explain())


def _print_log(machine: str, chunks: Iterator[bytes], options: FactoryOptions) -> None:
    if options.json:
        for line in _lines(chunks):
            output.print_json(LogLine(machine=machine, line=line))
    elif sys.stdout.isatty():
        for line in _lines(chunks):
            print(for_terminal(line))
    else:
        for chunk in chunks:
            sys.stdout.buffer.write(chunk)
            sys.stdout.buffer.flush()


def _lines(chunks: Iterable[bytes]) -> Iterator[str]:
    """Yield complete lines as text; bytes that are not UTF-8 are escaped."""
    rest = b""
    for chunk in chunks:
        *whole, rest = (rest + chunk).split(b"\n")
        yield from (line.decode("utf-8", "backslashreplace") for line in whole)
    if rest:
        yield rest.decode("utf-8", "backslashreplace")


# --- events -----------------------------------------------------------------------------------------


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
    if space and follow:
        remedy = "follow one host with --factory, or use `vacnet logs TARGET --space -f` for workers' output"
        raise UsageError("usage.conflict", "--space cannot be used with --follow", remedy)
    if tail == 0 and not follow:
        raise UsageError(NOTHING_TO_SHOW)
    wanted = EventFilter(
        target=target,
        machine=machine,
        names=names,
        warnings=level == "warning",
        since=output.time_option("--since", since) if since else 0.0,
    )
    if tail is None and not since:
        tail = EVENTS_SHOWN
    with client_of(factory, options, ("events", *names)) as client:
        if space:
            query = msgspec.structs.replace(wanted, tail=min(OF_SPACE_MAX, tail or OF_SPACE_MAX))
            _print_space_events(client.space_events(query), options, full=full)
        else:
            found = select_events(client, wanted, tail, follow=follow)
            _print_events(
                _explain_if_empty(found, lambda: _why_no_events(client, wanted)), options, full=full
            )


def _print_space_events(found: SpaceEvents, options: FactoryOptions, *, full: bool) -> None:
    if options.json:
        for one in found.events:
            output.print_json(one)
    else:
        from vacnet.console import table  # late: JSON needs no rich

        console = table.console_for()
        for line in host_event_lines(found):
            table.print_line(line, console, ascii_signs=options.ascii, full=full)
    for note in (*([] if found.events else [NO_SUCH_EVENTS]), *missing_events(found)):
        output.print_message(note)


def select_events(
    client: Client, wanted: EventFilter, tail: int | None, *, follow: bool
) -> Iterator[EventState]:
    """Yield the last `tail` events that match (None: all); with `follow`, then each new one."""
    serial = 0
    known = list[EventState]()
    for page in _newest_pages(client):
        serial = serial or page[-1].serial
        known = [*filter(wanted.matches, page), *known]
        if (tail is not None and len(known) >= tail) or all(event.time < wanted.since for event in page):
            break
    yield from known if tail is None else known[max(0, len(known) - tail) :]
    while follow:
        time.sleep(POLL_SECONDS)
        for event in client.events(after=serial, limit=EVENTS_PER_PAGE).events:
            serial = event.serial
            if wanted.matches(event):
                yield event


def _newest_pages(client: Client) -> Iterator[list[EventState]]:
    """Yield pages of recorded events: the newest page first, but in each page the oldest event first."""
    last = _last_serial(client)
    while last > 0:
        found = client.events(after=max(0, last - EVENTS_PER_PAGE), limit=EVENTS_PER_PAGE).events
        page = [event for event in found if event.serial <= last]
        if not page:
            return
        yield page
        last = page[0].serial - 1


def _last_serial(client: Client) -> int:
    """Return the serial of the newest event, 0 if there are no events.

    A factory can only be asked for the events after a serial, so the end is found with a binary search.
    """
    if not (oldest := client.events(after=0, limit=1).events):
        return 0
    low = oldest[0].serial - 1
    step = EVENTS_PER_PAGE
    while client.events(after=low + step, limit=1).events:
        low = low + step
        step = 2 * step
    while step > EVENTS_PER_PAGE:
        step //= 2
        low += step if client.events(after=low + step, limit=1).events else 0
    return client.events(after=low, limit=EVENTS_PER_PAGE).events[-1].serial


def _print_events(found: Iterable[EventState], options: FactoryOptions, *, full: bool) -> None:
    """Print each event as it comes."""
    if options.json:
        for event in found:
            output.print_json(EventLine(event=event))
        return
    from vacnet.console import table  # late: JSON needs no rich

    console = table.console_for()
    for event in found:
        table.print_line(event_line(event), console, ascii_signs=options.ascii, full=full)


def _why_no_events(client: Client, wanted: EventFilter) -> str:
    """Return the message for a filter that matches no events; it suggests similar names of events.

    Raises:
        CommandError: the target or machine is unknown, both to the factory and in the recorded events.
    """
    if wanted == EventFilter():
        return NO_EVENTS
    recorded = list(select_events(client, EventFilter(), None, follow=False))
    targets = {target.name for target in client.space().targets}
    _check_known("target", wanted.target, targets | _field_values(recorded, "target"))
    _check_known(
        "machine", wanted.machine, _field_values(recorded, "machine") | _field_values(recorded, "id")
    )
    names = sorted({event.name for event in recorded})
    unknown = [name for name in wanted.names if not any(fnmatchcase(one, name) for one in names)]
    hints = (hint for name in unknown if (hint := suggest_similar(name, names)))
    return "; ".join([NO_SUCH_EVENTS, *hints][:2])


def _field_values(recorded: Iterable[EventState], field: str) -> set[str]:
    return {str(event.fields[field]) for event in recorded if field in event.fields}


def _check_known(what: str, name: str, known: Collection[str]) -> None:
    if name and name not in known:
        hint = suggest(name, known) or f"`vacnet {what}s` lists the current {what}s"
        text = f"no events have been recorded for {what} {name!r}"
        raise CommandError(f"{what}.unknown", text, hint, exit_code=Exit.NO_INPUT)
