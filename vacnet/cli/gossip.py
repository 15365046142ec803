"""`vacnet gossip record` and `replay`."""

from __future__ import annotations

import os
from collections.abc import Iterator
from contextlib import suppress
from pathlib import Path
from typing import Annotated

import msgspec
from cyclopts import Parameter
from cyclopts.validators import Number

from vacnet import __version__
from vacnet.api.answers import SpaceState
from vacnet.cli import output
from vacnet.cli.app import DEFAULT_OUTPUT, LOCAL, FactoryOptions, OutputOptions, group
from vacnet.command_errors import CommandError
from vacnet.console.space import space_view
from vacnet.factory.past.recording_format import RecordingError, Replay, entries
from vacnet.factory.past.recording_format import replay as replay_entries
from vacnet.gossip.security import key_id
from vacnet.host.load_config import load_config, read_named_keys, shell_path
from vacnet.quantities import plural
from vacnet.view.space import view_of


class Recorded(msgspec.Struct, frozen=True, kw_only=True):
    """The file that `vacnet gossip record` wrote."""

    schema: int = 1
    file: str
    bytes: int


class ReplayFacts(msgspec.Struct, frozen=True, kw_only=True):
    """The contents of a recording, and the result of replaying it."""

    factory: str
    space: str
    version: str
    begin: float
    seconds: float
    datagrams: int
    events: int
    sent: int
    checks: int
    """How many times the factory's view of the space was compared with the recorded view."""
    broken: int


class Replayed(msgspec.Struct, frozen=True, kw_only=True):
    """The result of `vacnet gossip replay`."""

    schema: int = 1
    replayed: ReplayFacts
    space: SpaceState


app = group("gossip")

READ_BYTES = 1 << 16
SECONDS_MAX = 7 * 86_400


@app.command
def record(
    file: Path,
    /,
    *,
    seconds: Annotated[int, Parameter(validator=Number(gte=0, lte=SECONDS_MAX))] = 0,
    options: FactoryOptions = LOCAL,
) -> None:
    """Record all gossip of this host's factory in a new FILE, until you press Ctrl-C.

    The file contains datagrams and the names of factories and targets, but no keys
    and no user_data.

    Example: vacnet gossip record /tmp/at-three.vacnet --seconds 300

    Args:
        file: File to create, which must not exist yet.
        seconds: Stop after this many seconds. 0 means no limit.
        options: Whom to ask and how to print.
    """
    pieces = output.client_for(options).recording(seconds)
    first = next(pieces, b"")  # before the file is created, so that none is left if no factory answers
    written = len(first)
    descriptor = os.open(file, os.O_WRONLY | os.O_CREAT | os.O_EXCL | os.O_CLOEXEC, 0o600)
    with os.fdopen(descriptor, "wb") as out:
        output.print_message(
            f"recording to {file}{f' for {seconds} s' if seconds else '; press Ctrl-C to stop'}"
        )
        with suppress(KeyboardInterrupt):
            out.write(first)
            for piece in pieces:
                out.write(piece)
                out.flush()
                written += len(piece)
    text = (
        f"wrote {written / 1024:.0f} KiB to {file}; to replay the recording, run `vacnet gossip replay "
        f"{shell_path(file)}`"
    )
    output.print_result(Recorded(file=str(file), bytes=written), text, options)


@app.command
def replay(
    file: Path,
    /,
    *,
    key: Path | None = None,
    until: Annotated[float, Parameter(validator=Number(gte=0))] = 0.0,
    options: OutputOptions = DEFAULT_OUTPUT,
) -> None:
    """Replay a recording, check that the factory would send the same datagrams, and show the space.

    The replay does not send any datagrams or start any workers. The exit code is 1
    if the factory would send different datagrams.

    Example: vacnet gossip replay /tmp/at-three.vacnet --until 120

    Args:
        file: Recording that was made with `vacnet gossip record`.
        key: File with the keys of the recorded space, if they are not in this host's key file.
        until: Stop this many seconds into the recording. 0 replays the whole recording.
        options: How to print.
    """
    run = _replay(file, key, until)
    header = run.header
    counts = run.counts
    state = output.space_state(view_of(run.agent, run.now), header.space, header.factory, run.wall)
    state = msgspec.structs.replace(state, version=header.version)
    if options.json:
        facts = ReplayFacts(
            factory=header.factory,
            space=header.space,
            version=header.version,
            begin=header.wall,
            seconds=run.seconds,
            **{name: counts[name] for name in ("datagrams", "events", "sent", "checks", "broken")},
        )
        output.print_json(Replayed(replayed=facts, space=state))
        return
    output.print_message(
        f"replayed {run.seconds:.0f} s of {header.factory}'s gossip, with "
        f"{plural(counts['datagrams'], 'received datagram')} and {plural(counts['events'], 'other event')}; "
        f"the replay produced the same {plural(counts['sent'], 'datagram')} that the factory sent"
    )
    output.print_view(space_view(state, state.time, output.inks_for(state, options)), options)


def _replay(file: Path, key: Path | None, until: float) -> Replay:
    keys = (*load_config(None).keys, *(read_named_keys(key) if key else ()))
    secrets = {key_id(one.secret): one.secret for one in keys}
    try:
        return replay_entries(entries(_read(file)), secrets, __version__, until)
    except RecordingError as error:
        raise CommandError(error.problem.about(str(file))) from error


def _read(file: Path) -> Iterator[bytes]:
    with file.open("rb") as source:
        while piece := source.read(READ_BYTES):
            yield piece
