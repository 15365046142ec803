"""`vacnet health`, for monitoring systems.

Unlike all other commands, `vacnet health` follows the convention of monitoring
plugins: it always prints its line to stdout, even for errors, and its exit codes
are 0 OK, 1 WARNING, 2 CRITICAL and 3 UNKNOWN. It is CRITICAL if the factory does
not answer. It is UNKNOWN if there is no permission to ask, or if the command line
is wrong.
"""

from __future__ import annotations

import sys
import traceback
from collections.abc import Mapping, Sequence
from typing import Annotated

import msgspec
from cyclopts import Parameter
from cyclopts.validators import Number

from vacnet.api.client import Client, ClientError
from vacnet.api.conditions import (
    DISK_FREE_PERCENT_CRITICAL,
    DISK_FREE_PERCENT_WARNING,
    Measure,
    SpaceCondition,
)
from vacnet.api.status import Status
from vacnet.cli.app import LOCAL, FactoryOptions
from vacnet.cli.output import client_for, print_json
from vacnet.command_errors import UsageError
from vacnet.console import health as console_health
from vacnet.console.health import Assessment, Thresholds, unanswered
from vacnet.exits import Exit
from vacnet.problems import Problem

DROPPED = "1,"
DISK_FREE = f"{DISK_FREE_PERCENT_WARNING},{DISK_FREE_PERCENT_CRITICAL}"


class HealthFinding(msgspec.Struct, frozen=True, kw_only=True):
    """One problem that the health check found."""

    status: str
    """`OK`, `WARNING`, `CRITICAL` or `UNKNOWN`."""
    name: str
    """The name of a condition, `silent`, `dropped` or `disk-free`. Empty if the factory did not respond."""
    words: str
    """What is wrong, and what to do."""
    code: str = ""
    """The code of the problem, such as `peers.silent`, for use by programs."""
    factories: tuple[str, ...] = ()
    """With `--space`, all factories that have this problem."""
    target: str = ""
    """Empty if the problem is not about one target."""


class HealthReport(msgspec.Struct, frozen=True, kw_only=True):
    """The result of `vacnet health`."""

    schema: int = 1
    status: str
    """The worst status of all findings."""
    findings: tuple[HealthFinding, ...]
    """The findings, with the most severe first."""
    summary: str
    performance: str
    """The performance data, as printed after the `|`."""


def health(
    *,
    space: bool = False,
    silent: str = "1,",
    dropped: str = DROPPED,
    disk_free: str = DISK_FREE,
    level: Annotated[tuple[str, ...], Parameter(consume_multiple=False)] = (),
    timeout: Annotated[float, Parameter(validator=Number(gt=0))] = 10.0,
    options: FactoryOptions = LOCAL,
) -> int:
    """Report the health of this host or all hosts in one line, for monitoring systems like Nagios.

    A threshold option takes two numbers, WARNING,CRITICAL, and you may omit either
    number. For example, with `--silent 2,5`, the status is WARNING if two peers are
    unreachable, and CRITICAL if five are.

    With --space, the command checks all hosts. You cannot change the thresholds of
    --dropped and --disk-free in that case.

    Example: vacnet health --space

    Example: vacnet health --level draining=ok --silent 2,5

    Args:
        space: Check all hosts, not only this host.
        silent: Thresholds for the number of unreachable peers [default: 1,].
        dropped: Thresholds for datagrams that the kernel dropped in the last hour [default: 1,].
        disk_free: Thresholds for the free space on the state directory's disk, in percent [default: 10,5].
        level: Set the severity of a condition: CONDITION=ok, =warning or =critical; may be repeated.
        timeout: How many seconds to wait for the factory to respond [default: 10].
        options: Whom to ask and how to print.
    """
    if space and (dropped, disk_free) != (DROPPED, DISK_FREE):
        remedy = (
            "use --level dropped=ok or --level disk-free=ok, and check each host separately with its own "
            "thresholds"
        )
        raise UsageError("usage.conflict", "--space cannot be used with --dropped or --disk-free", remedy)
    try:
        thresholds = Thresholds(
            silent=_limits("--silent", silent),
            dropped=_limits("--dropped", dropped),
            disk_free=_limits("--disk-free", disk_free, below=True),
            severities=_severities(level, space=space),
        )
        client = client_for(options, timeout)
        result = (
            _judge_space(client, thresholds) if space else console_health.judge(client.health(), thresholds)
        )
    except ClientError as error:
        is_dead = error.exit_code in {Exit.NO_DAEMON, Exit.TOO_SLOW}
        result = unanswered(Status.CRITICAL if is_dead else Status.UNKNOWN, error.problem)
    _print(result, as_json=options.json, in_ascii=options.ascii)
    return result.status.value


def _judge_space(client: Client, thresholds: Thresholds) -> Assessment:
    from vacnet.console.space_health import judge_space  # late: only --space needs it

    state = client.space()
    if state.troubles is None:
        text = f"{state.factory} runs vacnet {state.version}, which cannot report the health of other hosts"
        return unanswered(
            Status.UNKNOWN, Problem("health.too-old", text, "if vacnet was upgraded, restart the factory")
        )
    return judge_space(state, thresholds)


def report_unknown(error: Exception, problem: Problem | None, arguments: Sequence[str]) -> int:
    """Print why `vacnet health` failed, and return its exit code.

    `problem` explains the error. Without one the error is a bug, and its traceback is printed on stderr.
    """
    if problem is None:
        traceback.print_exception(error)
        problem = Problem("health.bug", "internal error in `vacnet health`", f"please report it: {error!r}")
    _print(
        unanswered(Status.UNKNOWN, problem), as_json="--json" in arguments, in_ascii="--ascii" in arguments
    )
    return Status.UNKNOWN.value


def _print(result: Assessment, *, as_json: bool, in_ascii: bool) -> None:
    if not as_json:
        print(console_health.line(result, "ascii" if in_ascii else sys.stdout.encoding or "ascii"))
        return
    findings = tuple(
        HealthFinding(
            status=one.status.name,
            name=one.name,
            words=str(one.problem),
            target=one.target,
            code=one.problem.code,
            factories=one.factories,
        )
        for one in result.findings
    )
    print_json(
        HealthReport(
            status=result.status.name,
            findings=findings,
            summary=result.summary,
            performance=result.performance,
        )
    )


_SEE_HELP = "see `vacnet health --help`"


def _limits(option: str, text: str, *, below: bool = False) -> console_health.Limits:
    """Parse `WARNING,CRITICAL`, either of which may be empty."""
    parts = text.partition(",")[::2]
    if not all(part.isascii() and part.isdecimal() for part in parts if part):
        raise UsageError(
            "health.bad-limits",
            f"{option} {text!r}: expected whole numbers WARNING,CRITICAL, such as `1,5`; either may be "
            "omitted, as in `1,` or `,5`",
            _SEE_HELP,
        )
    first, second = (float(part) if part else None for part in parts)
    return console_health.Limits(first, second, below)


def _severities(levels: tuple[str, ...], *, space: bool) -> Mapping[str, Status]:
    chosen = console_health.default_severities()
    known = (*chosen, *((*SpaceCondition, Measure.DROPPED, Measure.DISK_FREE) if space else ()))
    for option in levels:
        name, _, level = option.partition("=")
        if name not in known:
            text = f"there is no condition {name!r}; the conditions are {', '.join(known)}"
            raise UsageError("health.unknown-condition", f"--level {option!r}: {text}", _SEE_HELP)
        if level not in {"ok", "warning", "critical"}:
            text = f"expected {name}=ok, {name}=warning or {name}=critical"
            raise UsageError("health.bad-level", f"--level {option!r}: {text}", _SEE_HELP)
        chosen[name] = Status[level.upper()]
    return chosen
