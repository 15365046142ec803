"""`vacnet accounting`: adds up what ended machines used, on this host or on all."""

from __future__ import annotations

import math
import os
import time
from contextlib import suppress
from datetime import UTC, datetime
from pathlib import Path
from typing import Annotated, Literal

import msgspec

from vacnet.accounting.report import (
    MachinesByOwner,
    SpaceAccounted,
    SpaceMachine,
    SpaceSum,
    of_targets,
    space_report,
)
from vacnet.accounting.spool import FILE_FORMATS, FILE_MACHINES_MAX, new_name, publish, write
from vacnet.accounting.sums import Sum, as_csv, sums
from vacnet.accounting.usage import UsageTable
from vacnet.api.accounting import SpaceAccounting
from vacnet.api.answers import SCHEMA
from vacnet.api.client import Client, ClientError
from vacnet.api.history import AccountedMachine, AccountingOwner
from vacnet.cli import output
from vacnet.cli.app import LOCAL, TARGET, FactoryOptions
from vacnet.cli.history import ANSWER_SECONDS, check_targets
from vacnet.command_errors import CommandError, UsageError
from vacnet.config.sections import AccountingFormat
from vacnet.console.accounting import accounting_view, report_warnings, space_accounting_view
from vacnet.console.status_line import WaitingLine
from vacnet.quantities import plural

SumBy = Literal["target", "group", "month", "machine"]
Format = Literal["table", "csv", "json", "apel", "apel-0.4", "auditor"]
RECORD_FORMATS = frozenset(AccountingFormat)

LISTED_MAX = 500_000
"""How many machines of a space are listed at most. The command holds them all in memory."""


class Accounted(msgspec.Struct, frozen=True, kw_only=True):
    """The resources used by the machines that ended in a given period."""

    schema: int = SCHEMA
    owner: AccountingOwner
    since: float
    """The start of the period in Unix time. `until` is its end."""
    until: float
    sums: tuple[Sum, ...]
    """One sum for each target, group, month or machine, depending on `--by`."""
    machines: tuple[AccountedMachine, ...] = ()
    """The individual machines. The list is filled only with `--by machine`."""


def accounting(
    *target: Annotated[str, TARGET],
    since: str = "",
    until: str = "",
    by: SumBy = "target",
    format: Format = "table",  # noqa: A002 (the name of the option)
    spool: Path | None = None,
    space: bool = False,
    options: FactoryOptions = LOCAL,
) -> None:
    """Show resource usage, or export it for spreadsheets, APEL and AUDITOR.

    The report includes the whole usage of each machine (worker) that ended between
    --since and --until. If `spool` is set in [accounting], the factory writes files
    for APEL or AUDITOR every hour. You can use this command to write those files
    again.

    With --space, the command adds up the usage of all factories in the same way as
    APEL, and compares each target's usage with its share. Dates are then in UTC,
    and --since defaults to the start of the last month of the period. The report
    lists any factories that could not be counted, but the exit code is still 0.

    Example: vacnet accounting --space

    Example: vacnet accounting --since 2026-11-01 --until 2026-12-01 --by group

    Example: vacnet accounting --by machine --format csv > machines.csv

    Args:
        target: Count only these targets.
        since: Count from this time: yesterday, 2026-11-01, or 30d for thirty days ago [default: 30d].
        until: Count up to this time; default: now.
        by: How to group the rows. `group` is the target's VOMS group. Months are in UTC.
        format: Use `csv` for spreadsheets. `apel` (0.3), `apel-0.4` and `auditor` give a record per machine.
        spool: Write the records for APEL or AUDITOR into this directory, instead of printing them.
        space: Count the machines of all factories.
        options: Whom to ask and how to print.
    """
    if spool is not None and format not in RECORD_FORMATS:
        raise UsageError("usage.needs-option", "--spool needs --format apel, apel-0.4 or auditor")
    if space:
        _of_space(target, space_period(since, until), by, format, spool, options)
        return
    begin = output.time_option("--since", since or "30d")
    end = output.time_option("--until", until) if until else time.time()
    client = output.client_for(options, ANSWER_SECONDS)
    with WaitingLine("adding up resource usage"):
        owner, machines = _machines(client, begin, end, target)
    if format in RECORD_FORMATS:
        _write_records({owner: machines}, AccountingFormat(format), spool)
        return
    each = machines if by == "machine" else []
    totals = sums(machines, by)
    if format == "csv":
        print(as_csv(each, AccountedMachine) if by == "machine" else as_csv(totals, Sum), end="")
    elif format == "json" or options.json:
        answer = Accounted(owner=owner, since=begin, until=end, sums=tuple(totals), machines=tuple(each))
        output.print_json(answer)
    else:
        output.print_view(accounting_view(owner.factory, begin, end, totals, by), options)


def _machines(
    client: Client, begin: float, end: float, targets: tuple[str, ...]
) -> tuple[AccountingOwner, list[AccountedMachine]]:
    """Return the owner of the accounts, and the machines of these targets, or of all if none is named."""
    # Round up, to include machines that ended within the current second.
    answers = list(client.accounting(int(begin), math.ceil(end)))
    machines = [machine for answer in answers for machine in answer.machines]
    check_targets(targets, {machine.target for machine in machines}, client)
    return answers[0].owner, [one for one in machines if not targets or one.target in targets]


def _write_records(machines: MachinesByOwner, format_: AccountingFormat, spool: Path | None) -> None:
    """Print all records or, with a spool directory, write them to as many files as the service needs."""
    file_format = FILE_FORMATS[format_]
    if spool is None:
        print(
            file_format.join([file_format.encode(owned, owner) for owner, owned in machines.items()]), end=""
        )
        return
    if not (count := sum(map(len, machines.values()))):
        print("no machines ended in this period, so no file was written")
        return
    waiting = spool / f".vacnet-{os.getpid()}"
    files = [
        (owned[start : start + FILE_MACHINES_MAX], owner)
        for owner, owned in machines.items()
        for start in range(0, len(owned), FILE_MACHINES_MAX)
    ]
    try:
        for some, owner in files:
            name = new_name()
            write(waiting, name, file_format.encode(some, owner))
            publish(waiting / name, spool / file_format.path(name))
        waiting.rmdir()
    except OSError as error:
        text = f"--spool {spool}: {error.strerror}"
        raise CommandError("spool.unwritable", text, "choose another directory") from error
    print(f"wrote records for {plural(count, 'machine')} to {plural(len(files), 'file')} in {spool}")


# --- the whole space ----------------------------------------------------------------------------------


def space_period(since: str, until: str) -> tuple[int, int]:
    """Return the period in Unix seconds. By default it begins with the month (UTC) in which it ends."""
    end = math.ceil(_utc_option("--until", until)) if until else round(time.time()) + 1
    month = datetime.fromtimestamp(end - 1, UTC).replace(day=1, hour=0, minute=0, second=0)
    begin = int(_utc_option("--since", since) if since else max(0.0, month.timestamp()))
    if end <= begin:
        raise UsageError("time.empty-period", "--until must be later than --since")
    return begin, end


def _utc_option(option: str, text: str) -> float:
    """Return the Unix time given to an option; a date that names no time zone is in UTC, as for APEL."""
    with suppress(ValueError):
        at = datetime.fromisoformat(text)
        text = at.replace(tzinfo=at.tzinfo or UTC).isoformat()
    return max(0.0, output.time_option(option, text))


def _of_space(
    targets: tuple[str, ...],
    period: tuple[int, int],
    by: SumBy,
    format_: Format,
    spool: Path | None,
    options: FactoryOptions,
) -> None:
    client = output.client_for(options, ANSWER_SECONDS)
    machines: MachinesByOwner = {}
    with WaitingLine("querying all factories") as waiting:
        answer = client.space_accounting(*period, months=by == "month")
        known = {one.target for one in answer.usage} | {one.target for one in answer.promises}
        check_targets(targets, known, client)
        if by == "machine" or format_ in RECORD_FORMATS:
            answer, machines = _space_machines(client, answer, period, waiting)
    report = space_report(answer, machines if by == "machine" else {}, period, by, targets)
    if format_ in RECORD_FORMATS:
        _write_records(of_targets(machines, targets), AccountingFormat(format_), spool)
        _warn(report)
    elif format_ == "csv":
        rows, kind = (report.machines, SpaceMachine) if by == "machine" else (report.sums, SpaceSum)
        print(as_csv(rows, kind, complete=str(report.complete).lower()), end="")
        _warn(report)
    elif format_ == "json" or options.json:
        output.print_json(report)
    else:
        output.print_view(space_accounting_view(report, by), options)


def _warn(report: SpaceAccounted) -> None:
    for line in report_warnings(report):
        output.print_message(f"vacnet: {line}")


def _space_machines(
    client: Client, answer: SpaceAccounting, period: tuple[int, int], waiting: WaitingLine
) -> tuple[SpaceAccounting, MachinesByOwner]:
    """Read the machines of the factories in `answer`; return it with the sums of exactly these, and them."""
    _check_room(sum(answer.counted.values()))
    machines: dict[AccountingOwner, list[AccountedMachine]] = {answer.owner: []}
    counted = dict(answer.counted)
    missing = dict(answer.missing)
    table = UsageTable()
    held = 0
    for name in sorted(name for name, count in counted.items() if count):
        waiting(f"reading the machines of {name}")
        owned: list[AccountedMachine] = []
        try:
            for page in client.accounting(*period, name):
                _check_room(held + len(owned) + len(page.machines))
                owned += page.machines
        except ClientError as error:
            if not error.problem.code.startswith("remote."):
                raise
            missing[name] = error.problem.code
            del counted[name]
        else:
            machines[page.owner] = owned
            held = held + len(owned)
            table.add_machines(owned, page.owner)
    usage = tuple(table.rows.values())
    return msgspec.structs.replace(answer, usage=usage, counted=counted, missing=missing), machines


def _check_room(machines: int) -> None:
    if machines > LISTED_MAX:
        text = f"more than {LISTED_MAX:,} machines ended in this period, which is too many to list"
        raise CommandError(
            "accounting.too-many", text, "choose a shorter period, or show only sums with --by target"
        )
