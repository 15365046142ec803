"""Reads the site to simulate from a scenario.

A scenario file is TOML. Its options for targets and factories have the same names and limits as in
`vacnet.toml`, so that sections can be copied from there.
"""

from __future__ import annotations

from collections.abc import Iterator, Mapping, Sequence
from pathlib import Path

import msgspec
from msgspec.structs import replace

from vacnet.config.engines import Model
from vacnet.config.file_problems import FileProblem
from vacnet.config.layers import build_target, layer_at
from vacnet.config.model import Target
from vacnet.config.options import SECTIONS, SITE_CHECKS, field_for_key
from vacnet.config.reader import Reader, unknown_name
from vacnet.config.toml import SourceFile, merge_files
from vacnet.config.values import Check, RefusedError, boolean, integer, line, number
from vacnet.simulate.site import (
    DAY_SECONDS,
    FULL_SECONDS_MAX,
    HOUR_SECONDS,
    Hosts,
    NetworkConditions,
    Payload,
    Periods,
    Site,
)
from vacnet.simulate.trace import JOBS_MAX, TraceError, TraceSource, with_traces

HOURS_MAX = 366 * 24.0
FACTORIES_MAX = 2000
DELAY_SECONDS_MAX = 10.0
_AMOUNT = number(0, 1e9)
_PART = number(0, 1)
_LIFE = number(1, 366 * DAY_SECONDS)
PLACEHOLDERS: Mapping[str, object] = {
    "machine_model": Model.PROCESS,
    "root_image": "/simulated",
    "user_data": "/simulated",
}
"""Values for options that real targets require and scenarios leave out."""


def _pairs(value: object) -> tuple[tuple[float, float], ...]:
    if not isinstance(value, list):
        raise RefusedError
    return tuple(map(_pair, value))


def _pair(value: object) -> tuple[float, float]:
    if not isinstance(value, list) or len(value) != 2:  # noqa: PLR2004 (a pair)
        raise RefusedError
    first, second = (float(str(_AMOUNT(item))) for item in value)
    return first, second


def _periods(value: object) -> Periods:
    hours = _pairs(value)
    if any(until <= since for since, until in hours):
        raise RefusedError
    return Periods(hours)


def _boot(value: object) -> tuple[float, float]:
    least, most = _pair(value if isinstance(value, list) else [value, value])
    if least > most or most > DAY_SECONDS:
        raise RefusedError
    return least, most


def _rates(value: object) -> tuple[tuple[float, float], ...]:
    return _pairs(value if isinstance(value, list) else [[0, value]])


def _groups(value: object) -> frozenset[int]:
    if not isinstance(value, list) or not value or any(type(group) is not int for group in value):
        raise RefusedError
    return frozenset(value)


def _delay(value: object) -> tuple[float, float]:
    least, most = _pair(value)
    if least > most or most > DELAY_SECONDS_MAX:
        raise RefusedError
    return least, most


_PERIODS = Check(
    "a list of periods [from, to] in hours, each ending after it begins, such as [[2, 4], [6, 6.5]]", _periods
)
TOP: Mapping[str, Check] = {"hours": number(0.05, HOURS_MAX), "trace_from_hour": _AMOUNT}
HOSTS: Mapping[str, Check] = {
    "count": integer(1, FACTORIES_MAX),
    "extra_boot_seconds": number(0, DAY_SECONDS),
    "measures_cpu": boolean(),
    "down_hours": _PERIODS,
    "cut_off_hours": _PERIODS,
    **{
        name: SECTIONS["factory"][name]
        for name in (
            "processors_per_superslot",
            "processors",
            "memory_per_processor",
            "disk_gb_per_processor",
            "gpus",
            "machines_per_gpu",
            "benchmark",
            "overflow_after_seconds",
        )
    },
}
PAYLOAD: Mapping[str, Check] = {
    "work_seconds": _LIFE,
    "boot_seconds": Check("a number of seconds up to 86400, or a [min, max] pair such as [30, 90]", _boot),
    "guest_boot_seconds": number(0, DAY_SECONDS),
    "cold_cache_seconds": number(0, DAY_SECONDS),
    "benchmark_seconds": number(0, DAY_SECONDS),
    "empty_seconds": number(0, DAY_SECONDS),
    "ask_again_seconds": number(1, DAY_SECONDS),
    "job_started_seconds": number(0, DAY_SECONDS),
    "empty_hours": _PERIODS,
    "jobs": Check("a list of [hour, jobs] pairs, such as [[0, 200], [3, 500]]", _pairs),
    "jobs_per_hour": Check("a number, or a list of [hour, rate] pairs, such as [[0, 60], [2, 0]]", _rates),
    "trace": line(),
    "trace_groups": Check("a list of group numbers, such as [2, 6]", _groups),
    "stuck_jobs": integer(0, JOBS_MAX),
    "jobs_per_processor": number(0, 1000),
    "stays": boolean(),
    "counts_running": boolean(),
    "signal_seconds": number(0, DAY_SECONDS),
    "drained_code": integer(200, 399),
    "odd_300_part": _PART,
    "copying_part": _PART,
    "spinning_part": _PART,
    "error_part": _PART,
    "error_code": integer(400, 999),
}
SHARES = Check("a list of [hour, target_share] pairs, such as [[2, 30], [4, 10]]", _pairs)
NETWORK: Mapping[str, Check] = {
    "loss": number(0, 0.9),
    "delay_seconds": Check("a [min, max] pair in seconds (each at most 10), such as [0.001, 0.1]", _delay),
}


class Reading(msgspec.Struct, frozen=True):
    """The result of reading a scenario: a site, or problems."""

    site: Site | None
    problems: tuple[FileProblem, ...]


class _ScenarioReader(Reader):
    def sections_with(self, key: str) -> list[str]:
        sections = {
            "[factories.NAME]": HOSTS,
            "[targets.NAME]": SITE_CHECKS,
            "[payloads.NAME]": PAYLOAD,
            "[network]": NETWORK,
        }
        return [name for name, keys in sections.items() if key in keys]


def read_site(files: Sequence[SourceFile]) -> Reading:
    """Return the site that the files describe. The first one names it; later ones override earlier ones."""
    reader = _ScenarioReader(merge_files(files), main_file=files[0].name)
    if reader.merged.problems:
        return Reading(None, tuple(reader.merged.problems))
    top = reader.section(
        (), TOP, ("factories", "defaults", "targets", "payloads", "target_shares", "network")
    )
    traces: dict[str, TraceSource] = {}
    site = Site(
        name=files[0].name,
        hosts=tuple(_hosts(reader)),
        targets=tuple(_targets(reader)),
        payloads=dict(_payloads(reader, traces)),
        target_shares=reader.section(("target_shares",), dict.fromkeys(reader.table(("targets",)), SHARES)),  # type: ignore[arg-type] # checked
        network=NetworkConditions(**reader.section(("network",), NETWORK)),  # type: ignore[arg-type] # checked
        seconds=HOUR_SECONDS * float(str(top.get("hours", 6))),
    )
    _check_site(reader, site)
    site = _with_slots_of_targets(site, reader)
    site = replace(site, is_quick=site.seconds > FULL_SECONDS_MAX, assumed=tuple(_not_simulated(site)))
    if not reader.problems:
        try:
            site = with_traces(site, traces, float(str(top.get("trace_from_hour", 0))))
        except TraceError as error:
            reader.problems.append(error.problem)
    problems = tuple(dict.fromkeys(reader.problems))  # a table is read more than once
    return Reading(None if problems else site, problems)


def _hosts(reader: Reader) -> Iterator[Hosts]:
    for name in reader.names(("factories",), "the name of a factory type"):
        path = ("factories", name)
        values = reader.section(path, HOSTS)
        benchmark = values.pop("benchmark", None)
        if isinstance(benchmark, tuple):
            values["benchmark_per_processor"] = benchmark[1]
        fields = {field_for_key(key): value for key, value in values.items()}
        written = reader.table(("factories",))[name]
        if isinstance(written, dict) and "processors" not in written:
            text = "the number of processors is missing"
            remedy = "add, for example, processors = 16"
            reader.add_problem(path, "scenario.no-processors", text, remedy)
        yield Hosts(**{"name": name, "processors": 1, **fields})  # type: ignore[arg-type] # each was checked


def _targets(reader: Reader) -> Iterator[Target]:
    defaults = layer_at(reader.places, "defaults", reader.section(("defaults",), SITE_CHECKS))
    for name in reader.names(("targets",), "a target's name"):
        before = len(reader.problems)
        values = reader.section(("targets", name), SITE_CHECKS)
        layer = layer_at(reader.places, f"targets.{name}", values)
        place = reader.place(("targets", name))
        options = {**PLACEHOLDERS, **defaults.values, **layer.values}
        places = {**defaults.places, **layer.places}
        target, broken = build_target(name, options, places, place, may_run_processes=True)
        if len(reader.problems) == before:  # do not also report what follows from a bad value
            reader.problems += [replace(rule.problem, key=f"targets.{rule.problem.key}") for rule in broken]
        yield target


def _payloads(reader: Reader, traces: dict[str, TraceSource]) -> Iterator[tuple[str, Payload]]:
    """Yield the payloads by target, and add the traces that they name to `traces`."""
    known = list(reader.table(("targets",)))
    for name in reader.names(("payloads",), "a target's name"):
        path = ("payloads", name)
        values = reader.section(path, PAYLOAD)
        if name not in known:
            problem = unknown_name(reader.place(path), f"payloads.{name}", "target", known)
            reader.problems.append(problem)
        file = values.pop("trace", None)
        groups = values.pop("trace_groups", None)
        if file is not None:
            place = reader.place((*path, "trace"))
            traces[name] = TraceSource(Path(place.file).parent / str(file), groups, place)  # type: ignore[arg-type] # checked
        elif groups is not None and "trace" not in reader.table(path):
            text = "this payload has no trace"
            remedy = 'add trace = "FILE.swf", or remove this setting'
            reader.add_problem((*path, "trace_groups"), "scenario.no-trace", text, remedy)
        yield name, Payload(**values)  # type: ignore[arg-type] # each was converted by its check


def _with_slots_of_targets(site: Site, reader: Reader) -> Site:
    """Let machines take as many jobs as their target says, unless their payload says otherwise."""
    payloads = {
        target.name: replace(site.payload(target.name), jobs_per_processor=target.jobs_per_processor)
        for target in site.targets
        if target.jobs_per_processor and "jobs_per_processor" not in reader.table(("payloads", target.name))
    }
    return replace(site, payloads={**site.payloads, **payloads})


def _not_simulated(site: Site) -> Iterator[str]:
    for target in site.targets:
        if target.find_work_seconds and not target.spare_machines:
            yield f"{target.name}: find_work_seconds stops no machine; set empty_seconds instead"


def _check_site(reader: Reader, site: Site) -> None:
    if reader.merged.table.get("factories", {}) == {}:
        text = "no factories are defined"
        remedy = "add [factories.NAME] with count and processors"
        reader.add_problem(("factories",), "scenario.no-factories", text, remedy)
    if reader.merged.table.get("targets", {}) == {}:
        text = "no targets are defined"
        remedy = "add [targets.NAME] with a target_share"
        reader.add_problem(("targets",), "scenario.no-targets", text, remedy)
    elif not reader.problems and not any(target.target_share for target in site.targets):
        text = "no target has a target_share above 0"
        remedy = "raise at least one share"
        reader.add_problem(("targets",), "scenario.no-shares", text, remedy)
    if site.factories > FACTORIES_MAX:
        text = (
            f"the scenario has {site.factories} factories, but a simulation can have at most {FACTORIES_MAX}"
        )
        reader.add_problem(("factories",), "scenario.too-large", text, "lower `count`")
    for name, payload in site.payloads.items():
        jobs = sum((until - since) * rate for since, until, rate in payload.rates(site.seconds))
        if jobs > JOBS_MAX:
            text = f"this gives about {jobs:.0f} jobs, but a target can have at most {JOBS_MAX}"
            path = ("payloads", name, "jobs_per_hour")
            reader.add_problem(path, "scenario.too-large", text, "lower the rate or `hours`")
        if payload.ask_again_seconds and payload.ask_again_seconds >= payload.empty_seconds:
            text = (
                f"a pilot without a job ends after {payload.empty_seconds:g} s, so it would never ask again"
            )
            path = ("payloads", name, "ask_again_seconds")
            reader.add_problem(path, "scenario.never-asks-again", text, "lower it, or raise `empty_seconds`")
