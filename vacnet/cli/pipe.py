"""`vacnet pipe`: shows people who publish a pipe how sites will use it."""

from __future__ import annotations

import asyncio
import tempfile
from collections.abc import Iterator
from pathlib import Path
from typing import Annotated

import msgspec
from cyclopts import Parameter

from vacnet import __version__
from vacnet.cli import files
from vacnet.cli.app import group
from vacnet.cli.output import print_json, print_message
from vacnet.command_errors import CommandError
from vacnet.config.engines import Model
from vacnet.config.model import Target
from vacnet.config.pipe import ParsedPipe, read_pipe
from vacnet.config.settings import HostDefaults, read_settings
from vacnet.config.show import effective
from vacnet.config.site import PipeSource, Settings
from vacnet.config.toml import SourceFile
from vacnet.drivers.local_addresses import host_of, is_local_host
from vacnet.exits import Exit
from vacnet.host.load_config import missing_file
from vacnet.machines.driver import UnavailableError
from vacnet.paths import exists
from vacnet.problems import Problem
from vacnet.quantities import duration, plural

app = group("pipe")

PREFIX = "pipe"
"""The prefix of target names. Each site chooses its own, so this one is removed from the output."""
SCHEMA_NAME = "pipe.schema.json"

_NO_SHARE = Problem(
    "pipe.no_share", "target_share: missing or 0, so no machines will start", "set it to a number above 0"
)
_PROCESS = Problem(
    "pipe.process", "machine_model: `process` is accepted only by sites that list it in allow_machine_models"
)
_LOCAL = Problem(
    "pipe.local-address",
    "sites refuse a loopback or link-local address, unless the pipe is on their own host or they set "
    "allow_local_addresses",
)


class EntryChecked(msgspec.Struct, frozen=True, kw_only=True):
    """One entry in a pipe."""

    suffix: str
    taken: bool
    """Whether sites will use this entry."""
    share: float | None
    """The entry's fraction (0 to 1) of the share that a site gives the pipe. `null` if it is rejected."""
    options: dict[str, str]
    """The options that sites use, in TOML syntax."""
    problems: tuple[str, ...]
    """The options that sites ignore, and the reasons if they reject the entry."""


class PipeChecked(msgspec.Struct, frozen=True, kw_only=True):
    """The result of `vacnet pipe check`."""

    schema: int = 1
    good: bool
    """Whether every entry is used."""
    cache_seconds: int
    """How long sites use their copy of the pipe before they fetch it again."""
    entries: tuple[EntryChecked, ...]
    problems: tuple[str, ...]
    """Problems with the whole document, or with entries that have no valid suffix."""


@app.command
def check(pipe: str, /, *, as_json: Annotated[bool, Parameter(name="--json")] = False) -> int:
    """Check a pipe, and show which entries and options sites will use, ignore or reject.

    The command does not need a factory or any settings. The exit code is 78 if
    sites would reject an entry, or if cache_seconds is invalid.

    Example: vacnet pipe check atlas.pipe

    Example: vacnet pipe check https://vo.example.org/vo.pipe

    Args:
        pipe: File or http(s) address of the pipe.
        as_json: Print the result as JSON, with a `schema` version number.
    """
    settings = _settings_of_any_site()
    source = PipeSource(
        prefix=PREFIX, vacuum_pipe_url=pipe, target_share=1.0, allow_machine_models=frozenset(Model)
    )
    parsed = read_pipe(source, fetch_pipe(pipe, settings), settings, shown_prefix="PREFIX")
    if parsed.error:
        raise CommandError(parsed.error, exit_code=Exit.BAD_SETTINGS)
    checked = _check_entries(parsed, settings)
    if as_json:
        print_json(checked)
    else:
        print("\n".join(_lines(pipe, checked)))
        if not checked.good:
            print_message(f"vacnet: parts of {pipe} cannot be used; see the lines marked !")
    return Exit.OK if checked.good else Exit.BAD_SETTINGS


@app.command
def schema() -> None:
    """Print the JSON Schema for pipes, for use in editors and validation tools.

    The schema describes every option. Unlike `vacnet pipe check`, it does not check
    which options can be used together.

    Example: vacnet pipe schema >pipe.schema.json
    """
    print((files.FOLDER / SCHEMA_NAME).read_text(encoding="utf-8"), end="")


def _settings_of_any_site() -> Settings:
    """Return default settings that do not depend on this host."""
    host = HostDefaults(
        node_name="site",
        processors=1,
        state_directory="/site",
        runtime_directory="/site",
        config_directory="/site",
    )
    settings = read_settings([SourceFile("built-in", b'[space]\nname = "site"')], host).settings
    assert settings is not None  # noqa: S101 - these settings are valid
    return settings


def fetch_pipe(pipe: str, settings: Settings) -> bytes:
    """Fetch the document in the same way as a factory."""
    from structlog.testing import capture_logs

    from vacnet.fetch.fetcher import Fetcher  # late: `vacnet pipe schema` needs no HTTP

    address = pipe
    if not pipe.lower().startswith(("http://", "https://")):
        if not exists(Path(pipe)):
            raise CommandError(missing_file(pipe), exit_code=Exit.NO_INPUT)
        address = str(Path(pipe).resolve())

    async def get(cache: Path) -> bytes:
        fetcher = Fetcher(settings.fetch, cache, __version__)
        try:
            bytes_max = settings.fetch.pipe_bytes_max
            return (await fetcher.get(address, bytes_max=bytes_max, cache_seconds=0, kind="pipes")).body
        finally:
            await fetcher.close()

    # Suppress the fetcher's log, because this command prints the error itself.
    with tempfile.TemporaryDirectory(prefix="vacnet-") as cache, capture_logs():
        try:
            return asyncio.run(get(Path(cache)))
        except UnavailableError as error:
            raise CommandError(error.problem) from error


# --- what was found ---------------------------------------------------------------------------------


def _check_entries(parsed: ParsedPipe, settings: Settings) -> PipeChecked:
    """Return the entries of a pipe with their problems. A problem names its entry by the target's name."""
    names = [target.name for target in parsed.targets]
    problems: dict[str, list[str]] = {name: [] for name in (*names, *parsed.left_out, "")}
    for problem in parsed.quarantined:
        name, _, option = problem.key.partition(".")
        if name not in problems:
            name = ""
            option = problem.key
        problems[name].append(f"{option}: {problem.message}")
    used = [_used_entry(target, settings, problems[target.name]) for target in parsed.targets]
    left_out = [
        EntryChecked(
            suffix=_suffix(name), taken=False, share=None, options={}, problems=tuple(problems[name])
        )
        for name in parsed.left_out
    ]
    return PipeChecked(
        good=not left_out and not problems[""],
        cache_seconds=parsed.cache_seconds,
        entries=(*used, *left_out),
        problems=tuple(problems[""]),
    )


def _suffix(name: str) -> str:
    return name.removeprefix(f"{PREFIX}-")


def _used_entry(target: Target, settings: Settings, problems: list[str]) -> EntryChecked:
    """Return an entry that sites will use, with the options that it sets."""
    start = f"targets.{target.name}."
    rows = [row for row in effective(settings, [target]) if row.key.startswith(start)]
    options = {row.key.removeprefix(start): row.value for row in rows if row.place == target.origin}
    options.pop("target_share", None)  # it is shown as a part of the pipe's share
    if not target.target_share:
        problems.append(str(_NO_SHARE))
    if not target.traits.is_allowed_in_pipes:
        problems.append(str(_PROCESS))
    addresses = {"root_image": target.root_image, "user_data": target.user_data}
    problems += [f"{option}: {_LOCAL}" for option, url in addresses.items() if is_local_host(host_of(url))]
    return EntryChecked(
        suffix=_suffix(target.name),
        taken=True,
        share=round(target.target_share, 6),
        options=options,
        problems=tuple(problems),
    )


def _lines(pipe: str, checked: PipeChecked) -> Iterator[str]:
    """Format the result as text."""
    count = sum(entry.taken for entry in checked.entries)
    yield (
        f"{pipe}: {plural(count, 'entry')} used; factories fetch the pipe every "
        f"{duration(checked.cache_seconds)}"
    )
    yield from (f"! {problem}" for problem in checked.problems)
    for entry in checked.entries:
        what = f"used, with {entry.share:.0%} of the pipe's share" if entry.share is not None else "rejected"
        yield f"\n{entry.suffix}: {what}"
        yield from (f"  {key} = {value}" for key, value in entry.options.items())
        yield from (f"  ! {problem}" for problem in entry.problems)
