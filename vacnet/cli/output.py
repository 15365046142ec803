"""What commands share: asking a factory, printing the answer, and reading times that people type.

Results go to stdout, as a table or as JSON. The JSON is the factory's answer,
unchanged. Messages for people go to stderr.
"""

from __future__ import annotations

import os
import re
import sys
from collections.abc import Callable
from contextlib import suppress
from datetime import datetime, timedelta
from pathlib import Path
from typing import TypeVar

import msgspec

from vacnet import __version__
from vacnet.api.answers import SpaceState
from vacnet.api.client import Client, ClientError
from vacnet.api.space import SpaceView
from vacnet.cli.app import FactoryOptions, OutputOptions, RemoteOptions
from vacnet.cli.connect import find_socket
from vacnet.command_errors import CommandError, UsageError
from vacnet.console.bars import Inks
from vacnet.console.model import View
from vacnet.console.status_line import clear_status
from vacnet.paths import exists
from vacnet.problems import ProblemError

_Answer = TypeVar("_Answer")

# --- asking a factory -------------------------------------------------------------------------------

ANSWER_SECONDS = 5.0
"""How long to wait for an answer: a busy factory is slow, and a dead one never answers."""


def client_for(options: FactoryOptions, timeout_seconds: float = ANSWER_SECONDS) -> Client:
    """Return a client of the factory that the options name."""
    if options.config and not options.socket and (named := os.environ.get("VACNET_SOCKET")):
        _warn_if_overridden(options.config, Path(named))
    return Client(find_socket(options.socket, options.config), timeout_seconds)


def _warn_if_overridden(config: Path, socket: Path) -> None:
    from vacnet.host.load_config import control_socket  # late: it reads the settings

    with suppress(CommandError):  # there are no settings at --config
        configured = control_socket(config)
        if configured is not None and configured != socket and exists(configured):
            print_message(
                f"vacnet: using the socket {socket}, because VACNET_SOCKET takes precedence over --config"
            )


def space_state(
    view: SpaceView, space: str, factory: str, at: float, warnings: tuple[str, ...] = ()
) -> SpaceState:
    """Return an agent's view of the space in the form in which a factory answers it."""
    return SpaceState(
        space=space,
        factory=factory,
        time=at,
        version=__version__,
        warnings=warnings,
        **msgspec.structs.asdict(view),
    )


def check_remote(remote: RemoteOptions) -> None:
    """Raise CommandError if --key or --name is given without --peer, which alone uses them."""
    if not remote.peer and (remote.key or remote.name):
        raise UsageError("usage.needs-option", "--key and --name need --peer")


def ask_if_running(
    question: Callable[[Client], _Answer], options: FactoryOptions, without: str
) -> _Answer | None:
    """Return a factory's answer. If there is none, print `without`, which says what is then unknown."""
    try:
        return question(client_for(options))
    except ClientError as error:
        print_message(f"vacnet: {without}: {error}")
        return None


# --- printing ---------------------------------------------------------------------------------------


def print_table(answer: _Answer, view: Callable[[_Answer], View], options: FactoryOptions) -> None:
    """Print an answer as JSON if the options ask for it, otherwise as the table that `view` makes of it."""
    if options.json:
        print_json(answer)
    else:
        print_view(view(answer), options)


def print_result(answer: object, text: str, options: FactoryOptions | OutputOptions) -> None:
    """Print an answer as JSON if the options ask for it, otherwise print `text`."""
    if options.json:
        print_json(answer)
    else:
        print(text)


def print_json(answer: object) -> None:
    """Print one JSON document, indented on a terminal. It is UTF-8 in every locale."""
    encoded = msgspec.json.encode(answer)
    text = msgspec.json.format(encoded, indent=2) if sys.stdout.isatty() else encoded
    sys.stdout.flush()
    sys.stdout.buffer.write(text + b"\n")
    sys.stdout.buffer.flush()


def print_view(view: View, options: FactoryOptions | OutputOptions) -> None:
    from vacnet.console import table  # late: JSON needs no rich

    table.print_view(view, table.console_for(), ascii_signs=options.ascii)


def inks_for(state: SpaceState, options: FactoryOptions | OutputOptions) -> Inks:
    """Return what the processors of each target are drawn with on stdout."""
    from vacnet.console import table  # late: JSON needs no rich
    from vacnet.console.plot.colours import depth_of, palette_of

    palette = palette_of(state.targets, depth=depth_of(table.console_for()))
    ascii_signs = options.ascii or not table.knows_unicode(sys.stdout)
    return palette.inks((one.name for one in state.targets), ascii_signs=ascii_signs)


def print_message(text: str) -> None:
    clear_status()
    print(text, file=sys.stderr)


# --- times that people type -------------------------------------------------------------------------

_DURATION = re.compile(r"(?:(\d{1,3})d)?(?:(\d{1,4})h)?(?:(\d{1,5})m)?(?:(\d{1,6})s)?", re.ASCII)
_TIME_OF_DAY = re.compile(r"\d{1,2}:\d{2}(:\d{2})?", re.ASCII)
_DAY = timedelta(days=1)


class TimeError(ProblemError, ValueError):
    """A time that somebody typed cannot be used."""


def parse_time(text: str, now: datetime, *, past: bool) -> float:
    """Return the Unix time that a text means, in the past or in the future.

    With `past`, `18:00` is the last time it was six o'clock and `2h` is two hours ago. Without it, they are
    the next six o'clock and two hours from now.

    Raises:
        TimeError: the text is not a time, or the time is on the wrong side of now.
    """
    if (duration := _duration(text)) is not None:
        times: tuple[datetime, ...] = (now - duration if past else now + duration,)
    else:
        times = _day(text, now) or _times_of_day(text, now, -_DAY if past else _DAY) or _date(text)
    moments = [moment for at in times for moment in _unix_times(at)]
    if not moments:
        days = "2026-11-24 or 2026-11-24T18:00" if past else "3d or YYYY-MM-DDTHH:MM"
        remedy = f"use a form such as 18:00, 2h, {days}"
        raise TimeError("time.invalid", f"{text!r} is not a valid time", remedy)
    fitting = [moment for moment in moments if (moment <= now.timestamp()) is past]
    if not fitting:
        wrong, wanted = ("is in the future", "past") if past else ("has already passed", "future")
        why = f"{text!r} {wrong} (it is now {now:%Y-%m-%d %H:%M})"
        raise TimeError(f"time.not-{wanted}", why, f"give a time in the {wanted}")
    return max(fitting) if past else min(fitting)


def time_option(option: str, text: str, *, past: bool = True) -> float:
    """Return the Unix time given to an option such as --since; raise UsageError if it is not valid."""
    try:
        return parse_time(text, datetime.now().astimezone(), past=past)
    except TimeError as error:
        problem = error.problem
        raise UsageError(problem.code, f"{option} {problem.text}", problem.remedy) from error


def _day(text: str, now: datetime) -> tuple[datetime, ...]:
    """Return midnight at the start of `yesterday`, `today` or `tomorrow`."""
    days = {"yesterday": -1, "today": 0, "tomorrow": 1}
    midnight = datetime(now.year, now.month, now.day)  # noqa: DTZ001 (local time, also on the day when summer time begins)
    return (midnight + days[text] * _DAY,) if text in days else ()


def _duration(text: str) -> timedelta | None:
    found = _DURATION.fullmatch(text)
    if not text or found is None:
        return None
    days, hours, minutes, seconds = (int(part or 0) for part in found.groups())
    return timedelta(days=days, hours=hours, minutes=minutes, seconds=seconds)


def _times_of_day(text: str, now: datetime, step: timedelta) -> tuple[datetime, ...]:
    """Return a time of day today, and on the day that is one `step` away."""
    if not _TIME_OF_DAY.fullmatch(text):
        return ()
    hour, minute, *second = map(int, text.split(":"))
    try:
        # Drop the current UTC offset: summer time may begin or end before the time that is meant.
        at = now.astimezone().replace(
            hour=hour, minute=minute, second=sum(second), microsecond=0, fold=0, tzinfo=None
        )
    except ValueError:
        return ()
    return at, at + step


def _date(text: str) -> tuple[datetime, ...]:
    try:
        return (datetime.fromisoformat(text),)
    except ValueError:
        return ()


def _unix_times(at: datetime) -> tuple[float, ...]:
    """Return the Unix times at which this host's clock shows a time: two when summer time ends."""
    try:
        first, second = at.timestamp(), at.replace(fold=1).timestamp()
    except (ValueError, OverflowError):  # the year is out of range
        return ()
    return (first, second) if first < second else (first,)
