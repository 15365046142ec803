"""The health of a factory: the line of `vacnet health` for Nagios, Icinga and similar.

The line begins with the worst problem. It is never longer than a monitoring system can pass on: text is cut
if necessary, but performance data is not.

Sources: `MAX_PACKETBUFFER_LENGTH` of NRPE 2; the Monitoring Plugins Development Guidelines, sections "Plugin
Output for Nagios", "Plugin Return Codes" and "Performance data"
(`'label'=value[unit];[warn];[crit];[min];[max]`; a threshold `N:` alerts below N, `N` above it).
"""

from __future__ import annotations

from collections.abc import Iterable, Iterator, Mapping, Sequence

import msgspec

from vacnet import quantities
from vacnet.api.answers import Health, HealthNumbers
from vacnet.api.causes import Cause, causes_of
from vacnet.api.conditions import (
    CHECK_OR_REMOVE,
    CONDITION_KINDS,
    DISK_FREE_PERCENT_CRITICAL,
    DISK_FREE_PERCENT_WARNING,
    SET_UP_OR_CHECK,
    START_OR_REMOVE,
    HostCondition,
    Measure,
    datagrams_dropped,
    disk_low,
    percent_free,
)
from vacnet.api.space import Trouble
from vacnet.api.status import Status
from vacnet.console import model
from vacnet.problems import Problem

# --- thresholds --------------------------------------------------------------------------------------------


def default_severities() -> dict[str, Status]:
    return {name: kind.status for name, kind in CONDITION_KINDS.items()}


class Limits(msgspec.Struct, frozen=True):
    """The limits from which a number is a warning or critical; None: no limit."""

    warning: float | None
    critical: float | None
    below: bool = False
    """Whether values below a limit are bad; otherwise values at or above it are."""

    def status(self, value: float) -> Status:
        """Return how bad a value is."""
        for status, limit in ((Status.CRITICAL, self.critical), (Status.WARNING, self.warning)):
            if limit is not None and (value < limit if self.below else value >= limit):
                return status
        return Status.OK

    def ranges(self, scale: float = 1.0) -> str:
        """Return both limits in the format of performance data, multiplied by `scale`."""
        return ";".join(
            "" if limit is None else f"{limit * scale:.0f}:" if self.below else f"{limit * scale - 1:.0f}"
            for limit in (self.warning, self.critical)
        )


class Thresholds(msgspec.Struct, frozen=True, kw_only=True):
    """What counts as a warning or as critical; options of `vacnet health` change it."""

    silent: Limits = Limits(1, None)
    """Limits on the number of peers that are silent, stay stopped, or were never heard from."""
    dropped: Limits = Limits(1, None)
    """Limits on the number of datagrams that were dropped in the last hour."""
    disk_free: Limits = Limits(DISK_FREE_PERCENT_WARNING, DISK_FREE_PERCENT_CRITICAL, below=True)
    """Limits on the free space on the state directory's disk, in percent."""
    severities: Mapping[str, Status] = msgspec.field(default_factory=default_severities)


class Finding(msgspec.Struct, frozen=True):
    """A problem with its severity. With the status OK it is only a piece of information."""

    status: Status
    name: str
    """A condition for `vacnet health`, or a check for `vacnet doctor`."""
    problem: Problem
    factories: tuple[str, ...] = ()
    """Where it was found, if the whole space was checked."""
    target: str = ""


class Assessment(msgspec.Struct, frozen=True, kw_only=True):
    """The result for a monitoring system."""

    status: Status
    findings: tuple[Finding, ...]
    """The worst first."""
    messages: tuple[Finding, ...] = ()
    """What people are told in place of `findings`: each cause once."""
    summary: str = ""
    """What the factory is doing; it follows the findings."""
    performance: str = ""


def judge(health: Health, thresholds: Thresholds) -> Assessment:
    """Return the result for a factory that answered."""
    found = [*_conditions(health, thresholds), *_numbers(health.numbers, thresholds)]
    findings = tuple(sorted(found, key=lambda finding: -finding.status))
    return Assessment(
        status=findings[0].status if findings else Status.OK,
        findings=findings,
        messages=tuple(map(_message, rated_causes(_as_trouble(one, health) for one in findings))),
        summary=_summary(health),
        performance=_performance(health, thresholds),
    )


def rated_causes(troubles: Iterable[Trouble]) -> list[Cause]:
    """Group troubles whose status follows `--level`. One that is rated OK hides none that is not."""
    rated = tuple(troubles)
    bad = causes_of(one for one in rated if one.status != Status.OK.name)
    return [*bad, *causes_of(one for one in rated if one.status == Status.OK.name)]


def _as_trouble(finding: Finding, health: Health) -> Trouble:
    problem = finding.problem
    if finding.name == HostCondition.RECORD:  # its code in the JSON is the same for every cause
        problem = msgspec.structs.replace(problem, code=health.trouble_code)
    return Trouble(
        name=finding.name,
        target=finding.target,
        status=finding.status.name,
        factories=(health.factory,),
        said_by=health.factory,
        seconds=0.0,
        problems=(problem,),
    )


def _message(cause: Cause) -> Finding:
    trouble = cause.trouble
    problem = msgspec.structs.replace(trouble.problems[0], text=cause.text)
    return Finding(Status[trouble.status], trouble.name, problem)


def unanswered(status: Status, problem: Problem) -> Assessment:
    """Return the result for a factory that does not answer, or cannot be asked."""
    return Assessment(status=status, findings=(Finding(status, "", problem),))


def _conditions(health: Health, thresholds: Thresholds) -> Iterator[Finding]:
    # Older factories send no codes, and send their restrictions only joined with the record's trouble.
    joined = [Problem("health.restricted", health.words)] if health.words != health.trouble else []
    problems: list[tuple[str, str, Problem]] = [
        (HostCondition.RESTRICTED, "", problem) for problem in health.restrictions or joined
    ]
    if health.trouble:
        problems.append((HostCondition.RECORD, "", Problem("health.record", health.trouble)))
    problems += [
        (one.name, one.target, one.problem or Problem(f"health.{one.name}", one.words))
        for one in health.conditions
    ]
    for name, target, problem in problems:
        if problem.text:
            yield Finding(thresholds.severities.get(name, Status.WARNING), name, problem, target=target)


def _absent(numbers: HealthNumbers) -> int:
    return len(numbers.peers_silent) + len(numbers.peers_unheard) + len(numbers.peers_stopped)


def _numbers(numbers: HealthNumbers | None, thresholds: Thresholds) -> Iterator[Finding]:
    """Yield a finding for each number that has reached a limit."""
    if numbers is None:
        return
    kinds = (
        (numbers.peers_silent, "silent"),
        (numbers.peers_unheard, "never heard from"),
        (numbers.peers_stopped, "stopped and not restarted"),
    )
    peers = (
        f"{quantities.plural(len(names), 'peer')} {how} ({model.summarize_names(names)})"
        for names, how in kinds
        if names
    )
    if status := thresholds.silent.status(absent := _absent(numbers)):
        remedy = START_OR_REMOVE if absent == len(numbers.peers_stopped) else CHECK_OR_REMOVE
        if absent == len(numbers.peers_unheard):
            remedy = SET_UP_OR_CHECK
        yield Finding(status, Measure.SILENT, Problem("peers.silent", ", ".join(peers), remedy))
    if status := thresholds.dropped.status(numbers.dropped_last_hour):
        yield Finding(status, Measure.DROPPED, datagrams_dropped(numbers.dropped_last_hour))
    disk = numbers.disk_free_bytes, numbers.disk_total_bytes
    if status := thresholds.disk_free.status(percent_free(*disk)):
        yield Finding(status, Measure.DISK_FREE, disk_low(*disk))


def _summary(health: Health) -> str:
    numbers = health.numbers
    if numbers is None:
        return f"{health.factory} responds"
    peers = numbers.peers_live + _absent(numbers)
    reserve = "in reserve, " if numbers.overflow_after_seconds else ""
    return (
        f"{health.factory}: {reserve}{quantities.plural(numbers.machines_running, 'machine')} running, "
        f"{numbers.peers_live} of {quantities.plural(peers, 'peer')} live, "
        f"up {quantities.duration(health.up_seconds)}"
    )


def _performance(health: Health, thresholds: Thresholds) -> str:
    numbers = health.numbers
    if numbers is None:
        return f"up={health.up_seconds:.0f}s"
    silent = _absent(numbers)
    total = numbers.disk_total_bytes
    peers = numbers.peers_live + silent
    data = {
        "machines": f"{numbers.machines_running};;;0;{numbers.processors_total}",
        "starting": f"{numbers.machines_starting};;;0",
        "processors_free": f"{numbers.processors_free};;;0;{numbers.processors_total}",
        "peers_live": f"{numbers.peers_live};;;0;{peers}",
        "peers_silent": f"{silent};{thresholds.silent.ranges()};0;{peers}",
        "dropped": f"{numbers.dropped_last_hour};{thresholds.dropped.ranges()};0",
        "disk_free": f"{numbers.disk_free_bytes}B;{thresholds.disk_free.ranges(total / 100)};0;{total}",
        "up": f"{health.up_seconds:.0f}s",
    }
    return " ".join(f"{label}={value}" for label, value in data.items())


# --- the line ----------------------------------------------------------------------------------------------

LINE_BYTES_MAX = 1022
"""NRPE up to version 2 passes on 1,024 bytes, including a line feed and a NUL."""
FINDING_BYTES_MAX = 240
"""The length to which findings are cut if not all fit; this leaves room for the three worst."""
MORE = "`vacnet health --json` shows everything"
SEE_SPACE = "`vacnet space` shows what to do"


def line(assessment: Assessment, encoding: str = "utf-8") -> str:
    """Return the line for the monitoring system; characters that the encoding lacks are escaped."""
    prefix = f"VACNET {assessment.status.name}: "
    suffix = f" | {assessment.performance}" if assessment.performance else ""
    room = LINE_BYTES_MAX - len(prefix + suffix)
    findings = assessment.messages or assessment.findings
    texts = [*_describe(findings), assessment.summary]
    if sum(map(len, texts)) > room and any(one.factories for one in findings):
        # Better all troubles of a space than what to do about the first three.
        texts = [*(f"{one.name}: {one.problem.text}" for one in findings), SEE_SPACE]
    return prefix + _fit([_sanitize(text, encoding) for text in texts if text], room, encoding) + suffix


def _describe(findings: Iterable[Finding]) -> Iterator[str]:
    """Yield the text of each finding. Its name and its remedy are left out if they would be repetitions."""
    shown = ""
    for finding in findings:
        problem = finding.problem
        text = problem.text if problem.remedy in shown else str(problem)
        shown += text
        yield text if finding.name in text else f"{finding.name}: {text}"


def _sanitize(text: str, encoding: str) -> str:
    """Replace `|`, which would start the performance data, and characters that the encoding lacks."""
    return model.clean(text).replace("|", "/").encode(encoding, "backslashreplace").decode(encoding)


def _fit(parts: Sequence[str], room: int, encoding: str) -> str:
    """Join the parts in at most `room` bytes; if they do not fit, cut each, and say where to see the rest."""
    whole = "; ".join(parts)
    if len(whole.encode(encoding)) <= room:
        return whole
    kept = ""
    each = max(FINDING_BYTES_MAX, (room - len(MORE)) // len(parts) - len("; "))
    for part in parts:
        data = part.encode(encoding)
        short = part if len(data) <= each else data[: each - 3].decode(encoding, "ignore") + "..."
        longer = f"{kept}{short}; "
        if len(f"{longer}{MORE}".encode(encoding)) > room:
            break
        kept = longer
    return kept + MORE
