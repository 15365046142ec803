"""Reads jobs from a log in the Standard Workload Format, and gives each to a target.

The format is that of the Parallel Workloads Archive: a line for each job, with numbers that are separated by
spaces, -1 for what is unknown, and comments after a semicolon. Logs can be far longer than a run, so they are
read line by line, and only the jobs of the run are kept.
"""

from __future__ import annotations

import gzip
import math
import os
import zlib
from collections import Counter
from collections.abc import Iterator, Mapping
from pathlib import Path
from typing import NamedTuple

from msgspec.structs import replace

from vacnet.config.file_problems import FileProblem, Place
from vacnet.config.reader import show_value
from vacnet.paths import exists, is_file
from vacnet.quantities import plural
from vacnet.simulate.site import HOUR_SECONDS, Arrival, Site

JOBS_MAX = 1_000_000
"""How many jobs a trace or a rate can bring in one run."""
LINE_MAX = 4096
SUBMITTED, RUN_TIME, PROCESSORS, REQUESTED_PROCESSORS, GROUP = 2, 4, 5, 8, 13
"""The fields that are used, counted from 1 as in the format's description."""
UNKNOWN = -1
UNIX_TIMES_FROM = 10**9
"""No log covers 31 years, so later times are Unix times."""
GZIP_MAGIC = b"\x1f\x8b"
FORMAT = "a trace has a line for each job: number, submit time, wait, run time, processors, and so on"


class TraceSource(NamedTuple):
    """The trace that a payload names."""

    path: Path
    """A relative one starts at the scenario's directory, or at the working directory if `--set` gives it."""
    groups: frozenset[int] | None
    """Whose jobs the target takes; None: those of all groups that no other target names."""
    place: Place
    """Where the scenario names it."""


class TraceJob(NamedTuple):
    """One line of a trace."""

    submitted: float
    seconds: float
    processors: float
    group: float


class TraceError(Exception):
    """A trace cannot be used."""

    def __init__(self, place: Place, code: str, text: str, remedy: str) -> None:
        """`place` is a line of the trace, or the line of the scenario that names it."""
        super().__init__(text)
        self.problem = FileProblem(code, text, remedy, place=place)


def with_traces(site: Site, sources: Mapping[str, TraceSource], from_hour: float) -> Site:
    """Return the site with the jobs of its traces, whose sources are given by target.

    Raises:
        TraceError: a trace cannot be read, or has no job or too many for this run.
    """
    payloads = dict(site.payloads)
    assumed = list(site.assumed)
    files = {name: os.path.realpath(source.path) for name, source in sources.items()}
    for file, source in {files[name]: source for name, source in sources.items()}.items():
        groups = {name: other.groups for name, other in sources.items() if files[name] == file}
        arrivals, left_out = _divide(_jobs_of_run(source, from_hour, site.seconds), groups, site)
        payloads |= {name: replace(payloads[name], traced=tuple(arrivals[name])) for name in groups}
        assumed += [f"{plural(n, 'job')} of {source.path} skipped: {why}" for why, n in left_out.items()]
    for target in site.targets:
        traced = payloads[target.name].traced if target.name in sources else None
        if traced == ():
            assumed.append(f"{target.name}: no job of {sources[target.name].path} belongs to this target")
        if cut := sum((one.seconds or 0) > target.max_wallclock_seconds for one in traced or ()):
            assumed.append(f"{target.name}: {plural(cut, 'job')} cut short by max_wallclock_seconds")
    return replace(site, payloads=payloads, assumed=tuple(assumed))


def _divide(
    jobs: list[TraceJob], groups: Mapping[str, frozenset[int] | None], site: Site
) -> tuple[dict[str, list[Arrival]], Counter[str]]:
    """Give each job to the smallest target of its group that holds it; count the others by the reason."""
    sizes = {
        target.name: math.ceil(target.min_processors / site.payload(target.name).slots(target.min_processors))
        for target in site.targets
    }
    by_size = sorted(groups, key=sizes.__getitem__)
    general = [name for name in by_size if groups[name] is None]
    arrivals: dict[str, list[Arrival]] = {name: [] for name in groups}
    left_out: Counter[str] = Counter()
    for job in jobs:
        takers = [name for name in by_size if job.group in (groups[name] or ())] or general
        if job.seconds < 0:
            left_out["no run time"] += 1
        elif not takers:
            left_out["not in the trace_groups of any target"] += 1
        elif name := next((name for name in takers if sizes[name] >= job.processors), None):
            arrivals[name].append(Arrival(job.submitted, 1, job.seconds))
        else:
            left_out["larger than min_processors of all targets for that group"] += 1
    return arrivals, left_out


def _jobs_of_run(source: TraceSource, from_hour: float, seconds: float) -> list[TraceJob]:
    """Return the jobs that are submitted during the run, with times counted from its start."""
    first = math.inf
    last = -math.inf
    for job in _read(source):
        first = min(first, job.submitted)
        last = max(last, job.submitted)
    if first > last:
        raise TraceError(source.place, "trace.empty", f"{source.path} has no jobs", FORMAT)
    zero = first if first >= UNIX_TIMES_FROM else 0.0
    begin = zero + from_hour * HOUR_SECONDS
    jobs = []
    for job in _read(source):
        if begin <= job.submitted < begin + seconds:
            jobs.append(job._replace(submitted=job.submitted - begin))
            if len(jobs) > JOBS_MAX:
                text = f"{source.path} has more than {JOBS_MAX} jobs in this run"
                raise TraceError(source.place, "scenario.too-large", text, "lower `hours`")
    if not jobs:
        since = (first - zero) / HOUR_SECONDS
        until = (last - zero) / HOUR_SECONDS
        text = (
            f"{source.path} has no job between hours {from_hour:g} and {from_hour + seconds / HOUR_SECONDS:g}"
        )
        remedy = (
            f"its jobs are between hours {since:.1f} and {until:.1f}; change `trace_from_hour` or `hours`"
        )
        raise TraceError(source.place, "trace.empty", text, remedy)
    return jobs


def _read(source: TraceSource) -> Iterator[TraceJob]:
    path = source.path
    remedy = "specify a text file, plain or compressed with gzip"
    try:
        if exists(path) and not is_file(path):  # a pipe could not be read twice
            raise TraceError(source.place, "trace.unreadable", f"{path} is not a regular file", remedy)
        with path.open("rb") as file:
            opener = gzip.open if file.read(len(GZIP_MAGIC)) == GZIP_MAGIC else open
        with opener(path, "rt", encoding="utf-8-sig", errors="replace") as text:
            for number, line in enumerate(iter(lambda: text.readline(LINE_MAX), ""), start=1):
                if job := _parse(line, path, number):
                    yield job
    except (OSError, EOFError, zlib.error) as error:
        why = getattr(error, "strerror", None) or error
        raise TraceError(source.place, "trace.unreadable", f"cannot read {path}: {why}", remedy) from None


def _parse(line: str, path: Path, number: int) -> TraceJob | None:
    """Return the job of a line; None for a comment or an empty line."""
    fields = line.partition(";")[0].split()

    def refuse(text: str, remedy: str = FORMAT) -> TraceError:
        return TraceError(Place(str(path), number), "trace.invalid", text, remedy)

    def field(position: int) -> float:
        written = fields[position - 1] if position <= len(fields) else str(UNKNOWN)
        try:
            value = float(written)
        except ValueError:
            value = math.nan
        if not math.isfinite(value):
            remedy = "write a number, with times in seconds and -1 for unknown values"
            raise refuse(f"field {position} is {show_value(written)}, which is not a number", remedy)
        return value

    if "\0" in line:
        raise refuse("this is not UTF-8 text", "save the trace as UTF-8, and compress it only with gzip")
    if len(line) >= LINE_MAX and not line.endswith("\n"):
        raise refuse(f"the line is longer than {LINE_MAX} characters")
    if not fields:
        return None
    if len(fields) < PROCESSORS:
        raise refuse(f"{show_value(line.strip())} has fewer than {PROCESSORS} fields separated by spaces")
    if (submitted := field(SUBMITTED)) < 0:
        raise refuse(
            f"the submit time in field {SUBMITTED} is {submitted:g}", "correct it, or remove the line"
        )
    processors = field(PROCESSORS) if field(PROCESSORS) > 0 else field(REQUESTED_PROCESSORS)
    return TraceJob(submitted, field(RUN_TIME), processors, field(GROUP))
