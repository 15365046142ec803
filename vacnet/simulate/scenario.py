"""The site to simulate: its factories, targets, network and duration.

A scenario file is TOML. Its options for targets and factories have the same names and limits as in
`vacnet.toml`, so that sections can be copied from there.
"""

from __future__ import annotations

from collections.abc import Iterator, Mapping, Sequence

import msgspec
from msgspec.structs import replace

from vacnet.config.layers import build_target, layer_at
from vacnet.config.model import FileProblem, Model, Target
from vacnet.config.options import SECTIONS, SITE_CHECKS, field_for_key
from vacnet.config.reader import Reader, unknown_name
from vacnet.config.sections import GIB
from vacnet.config.toml import SourceFile, merge_files
from vacnet.config.values import Check, RefusedError, boolean, integer, number

HOUR_SECONDS = 3600.0
DAY_SECONDS = 24 * HOUR_SECONDS


class NetworkConditions(msgspec.Struct, frozen=True):
    """How the network behaves. The default is a good local network."""

    loss: float = 0.0
    """The part of all datagrams that gets lost."""
    delay_seconds: tuple[float, float] = (0.001, 0.02)
    """Minimum and maximum of a uniform distribution. Different delays also reorder datagrams."""


class Hosts(msgspec.Struct, frozen=True, kw_only=True):
    """Factories of one kind."""

    name: str
    processors: int
    count: int = 1
    memory_bytes_per_processor: int = 2 * GIB
    disk_gb_per_processor: int = 0
    """0: no limit."""
    gpus: int = 0
    processors_per_superslot: int = 1
    benchmark_per_processor: float = 1.0
    """The speed of a processor, relative to those of other kinds."""


class Payload(msgspec.Struct, frozen=True, kw_only=True):
    """How the machines of one target behave."""

    work_seconds: float = HOUR_SECONDS
    """How long a machine with work runs on average. Each runs for a random 0.5 to 1.5 times as long."""
    empty_seconds: float = 60.0
    """How long a machine without work runs before it ends with code 300."""
    job_started_seconds: float | None = None
    """How long a machine with work takes to write `job_started`. None: never, or 60 s if `proof` needs it."""
    empty_hours: tuple[tuple[float, float], ...] = ()
    """When the queue is empty, in hours from the start. At other times there is work for all machines."""
    jobs: tuple[tuple[float, float], ...] = ()
    """Pairs of an hour and how many jobs enter the queue then, one for each machine. Empty: endless work."""
    stays: bool = False
    """Whether a machine takes job after job, until the queue is empty or its `shutdowntime` is near."""
    drained_code: int = 200
    """The code of a machine that stays, when it finds the queue empty after its work."""
    odd_300_part: float = 0.0
    """The part of machines that end with code 300 although there is work."""
    error_part: float = 0.0
    """The part of all machines that fail with `error_code`."""
    error_code: int = 700


class Site(msgspec.Struct, frozen=True, kw_only=True):
    """Everything that a run needs, except its seed."""

    name: str
    hosts: tuple[Hosts, ...]
    targets: tuple[Target, ...]
    payloads: Mapping[str, Payload] = msgspec.field(default_factory=dict)
    """By target. The default is `Payload()`."""
    target_shares: Mapping[str, tuple[tuple[float, float], ...]] = msgspec.field(default_factory=dict)
    """For each target, pairs of an hour and its share from then on."""
    network: NetworkConditions = NetworkConditions()
    seconds: float = 6 * HOUR_SECONDS

    def each(self) -> Iterator[Hosts]:
        """Yield the kind of each factory, once per factory."""
        for kind in self.hosts:
            for _ in range(kind.count):
                yield kind

    def targets_at(self, seconds: float) -> tuple[Target, ...]:
        """Return the targets with their shares at a time."""
        return tuple(
            replace(target, target_share=share) if share != target.target_share else target
            for target in self.targets
            for share in [self._share_at(target, seconds / HOUR_SECONDS)]
        )

    def _share_at(self, target: Target, hour: float) -> float:
        past = [(at, share) for at, share in self.target_shares.get(target.name, ()) if at <= hour]
        return max(past)[1] if past else target.target_share

    @property
    def share_changes(self) -> tuple[float, ...]:
        """Return the times at which shares change, in seconds."""
        hours = {at for changes in self.target_shares.values() for at, _ in changes}
        return tuple(HOUR_SECONDS * hour for hour in sorted(hours))

    @property
    def factories(self) -> int:
        return sum(kind.count for kind in self.hosts)

    @property
    def processors(self) -> int:
        """Return the processors of all factories."""
        return sum(kind.count * kind.processors for kind in self.hosts)

    def with_more(self, count: int) -> Site:
        """Return the site with `count` more factories of its most common kind."""
        most = max(self.hosts, key=lambda kind: kind.count)
        grown = replace(most, count=most.count + count)
        return replace(self, hosts=tuple(grown if kind is most else kind for kind in self.hosts))


HOURS_MAX = 14 * 24.0
FACTORIES_MAX = 2000
DELAY_SECONDS_MAX = 10.0
_AMOUNT, _PART, _LIFE = number(0, 1e9), number(0, 1), number(1, 366 * DAY_SECONDS)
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


def _spans(value: object) -> tuple[tuple[float, float], ...]:
    spans = _pairs(value)
    if any(until <= since for since, until in spans):
        raise RefusedError
    return spans


def _delay(value: object) -> tuple[float, float]:
    least, most = _pair(value)
    if least > most or most > DELAY_SECONDS_MAX:
        raise RefusedError
    return least, most


TOP: Mapping[str, Check] = {"hours": number(0.05, HOURS_MAX)}
HOSTS: Mapping[str, Check] = {
    "count": integer(1, FACTORIES_MAX),
    **{
        name: SECTIONS["factory"][name]
        for name in (
            "processors_per_superslot",
            "processors",
            "memory_per_processor",
            "disk_gb_per_processor",
            "gpus",
            "benchmark",
        )
    },
}
PAYLOAD: Mapping[str, Check] = {
    "work_seconds": _LIFE,
    "empty_seconds": number(0, DAY_SECONDS),
    "job_started_seconds": number(0, DAY_SECONDS),
    "empty_hours": Check(
        "a list of periods [from, to] in hours, each ending after it begins, such as [[2, 4], [6, 6.5]]",
        _spans,
    ),
    "jobs": Check("a list of [hour, jobs] pairs, such as [[0, 200], [3, 500]]", _pairs),
    "stays": boolean(),
    "drained_code": integer(200, 399),
    "odd_300_part": _PART,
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


def read_site(files: Sequence[SourceFile]) -> Reading:
    """Return the site that the files describe. The first one names it; later ones override earlier ones."""
    reader = Reader(merge_files(files), main_file=files[0].name)
    if reader.merged.problems:
        return Reading(None, tuple(reader.merged.problems))
    top = reader.section((), TOP, ("factories", "targets", "payloads", "target_shares", "network"))
    site = Site(
        name=files[0].name,
        hosts=tuple(_hosts(reader)),
        targets=tuple(_targets(reader)),
        payloads=dict(_payloads(reader)),
        target_shares=reader.section(("target_shares",), dict.fromkeys(reader.table(("targets",)), SHARES)),  # type: ignore[arg-type] # checked
        network=NetworkConditions(**reader.section(("network",), NETWORK)),  # type: ignore[arg-type] # checked
        seconds=HOUR_SECONDS * float(str(top.get("hours", 6))),
    )
    _check_site(reader, site)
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
            text, remedy = "the number of processors is missing", "add, for example, processors = 16"
            reader.add_problem(path, "scenario.no-processors", text, remedy)
        yield Hosts(**{"name": name, "processors": 1, **fields})  # type: ignore[arg-type] # each was checked


def _targets(reader: Reader) -> Iterator[Target]:
    for name in reader.names(("targets",), "a target's name"):
        before = len(reader.problems)
        values = reader.section(("targets", name), SITE_CHECKS)
        layer = layer_at(reader.places, f"targets.{name}", values)
        place = reader.place(("targets", name))
        target, broken = build_target(
            name, {**PLACEHOLDERS, **layer.values}, layer.places, place, may_run_processes=True
        )
        if len(reader.problems) == before:  # do not also report what follows from a bad value
            reader.problems += [replace(rule.problem, key=f"targets.{rule.problem.key}") for rule in broken]
        yield target


def _payloads(reader: Reader) -> Iterator[tuple[str, Payload]]:
    known = list(reader.table(("targets",)))
    for name in reader.names(("payloads",), "a target's name"):
        path = ("payloads", name)
        values = reader.section(path, PAYLOAD)
        if name not in known:
            problem = unknown_name(reader.place(path), f"payloads.{name}", "target", known)
            reader.problems.append(problem)
        yield name, Payload(**values)  # type: ignore[arg-type] # each was converted by its check


def _check_site(reader: Reader, site: Site) -> None:
    if reader.merged.table.get("factories", {}) == {}:
        text, remedy = "no factories are defined", "add [factories.NAME] with count and processors"
        reader.add_problem(("factories",), "scenario.no-factories", text, remedy)
    if reader.merged.table.get("targets", {}) == {}:
        text, remedy = "no targets are defined", "add [targets.NAME] with a target_share"
        reader.add_problem(("targets",), "scenario.no-targets", text, remedy)
    elif not reader.problems and not any(target.target_share for target in site.targets):
        text, remedy = "no target has a target_share above 0", "raise at least one share"
        reader.add_problem(("targets",), "scenario.no-shares", text, remedy)
    if site.factories > FACTORIES_MAX:
        text = (
            f"the scenario has {site.factories} factories, but a simulation can have at most {FACTORIES_MAX}"
        )
        reader.add_problem(("factories",), "scenario.too-large", text, "lower `count`")
