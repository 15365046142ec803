"""The log of a simulation, with every machine and window (`RunLog`), and the figures from it (`Result`).

Runs of all rules are logged in the same way, so that they can be compared. Shares and processors are
averages over the second half of a run, because an empty site fills in the first half. Machines, windows
and waits are counted over the whole run.
"""

from __future__ import annotations

from collections import Counter
from collections.abc import Container, Iterable, Iterator
from itertools import accumulate

import msgspec
from msgspec.structs import replace

from vacnet.agent.events import AskToLeave, MachineEnded, PersistWindow, StartMachine
from vacnet.api.timeline import Point, Timeline
from vacnet.config.model import Target
from vacnet.outcomes import Kind
from vacnet.simulate.payloads import Workload
from vacnet.simulate.site import HOUR_SECONDS, Hosts, Site, factory_name
from vacnet.simulate.waits import Change, idle_while_jobs_wait, waits_of

NO_WINDOW = -1


class Span(msgspec.Struct):
    """One machine from start to end."""

    target: str
    processors: int
    began: float
    probe_of: int = NO_WINDOW
    """The window for which this machine was a probe: started before the result of the first one was known."""
    ended: float | None = None
    kind: Kind | None = None
    was_asked_to_leave: bool = False
    factory: str = ""


class RunLog(msgspec.Struct):
    """All jobs, machines and windows of a run."""

    workloads: dict[str, Workload] = msgspec.field(default_factory=dict)
    """By target."""
    spans: dict[str, Span] = msgspec.field(default_factory=dict)
    """By machine id, in the order of the starts."""
    windows: dict[str, set[int]] = msgspec.field(default_factory=dict)
    """The numbers of each target's windows, from 1. Each begins with a back-off."""
    assumed: tuple[str, ...] = ()
    """What the site has that this rule cannot simulate."""

    def see(self, factory: str, what: object, now: float) -> None:
        """Log an effect of an agent or the end of a machine."""
        if isinstance(what, StartMachine):
            ticket = what.ticket
            probe_of = NO_WINDOW if ticket.number else ticket.window_number
            self.spans[what.uuid] = Span(what.target.name, what.processors, now, probe_of, factory=factory)
        elif isinstance(what, MachineEnded):
            self.end(what.uuid, what.outcome.kind, now)
        elif isinstance(what, AskToLeave):
            self.spans[what.uuid].was_asked_to_leave = True
        elif isinstance(what, PersistWindow) and what.window.number:
            self.open_window(what.target, what.window.number)

    def end(self, uuid: str, kind: Kind | None, now: float) -> None:
        self.spans[uuid].ended = now
        self.spans[uuid].kind = kind

    def open_window(self, target: str, number: int) -> None:
        self.windows.setdefault(target, set()).add(number)

    def machines(self, target: str) -> Iterator[Span]:
        return (span for span in self.spans.values() if span.target == target)

    def probes(self, target: str) -> list[int]:
        """Return the number of probes in each window, in order.

        The last window is left out if it has no probes, because it may still be in back-off.
        """
        probes = Counter(span.probe_of for span in self.machines(target))
        each = [probes[number] for number in sorted(self.windows.get(target, ()))]
        return each if not each or each[-1] else each[:-1]


STEPS = 60
"""How many values a figure over time has."""


class TargetResult(msgspec.Struct, frozen=True, kw_only=True):
    """The result for one target."""

    name: str
    group: str
    target_share: float
    asked: float
    """Its share at the end, 0 to 1."""
    got: float
    """Its fraction of busy processors, 0 to 1."""
    processors: float
    """Its processors on average."""
    machines_started: int
    machines_useless: int
    """Ended without having found work (300 to 399)."""
    machines_failed: int
    windows: int
    """Back-offs."""
    probes_mean: float | None
    """Machines that each window cost on average; None: there was no window."""
    probes_most: int
    over_time: tuple[float, ...]
    """Average processors in each step."""
    machines_asked_to_leave: int = 0
    reached_seconds: float | None = None
    """When it first had as many machines as fit into its share, and at least one; None: never."""
    jobs_arrived: int | None = None
    """None: its work is endless."""
    jobs_started: int | None = None
    """None: its work is endless."""
    wait_mean_seconds: float | None = None
    """From a job's arrival to its start, or else to the end of the run; None: no jobs, or endless work."""
    wait_p95_seconds: float | None = None
    """19 of 20 jobs waited no longer; None as for the mean."""
    got_in_all: float = 0.0
    """Its fraction of all that was used in the whole run, 0 to 1; weighted by benchmark, as shares are."""


class ReserveResult(msgspec.Struct, frozen=True, kw_only=True):
    """What one kind of host in reserve was used for in the whole run."""

    name: str
    overflow_after_seconds: int
    processors: int
    """Of all hosts of this kind."""
    processor_hours: float
    """From the start of each machine to its end, so with its boot and its idle time."""
    processors_most: int
    """The most that were in use at once."""
    machines_started: int
    machines_useless: int


class Result(msgspec.Struct, frozen=True, kw_only=True):
    """The result of a simulation."""

    schema: int = 1
    scenario: str
    changes: tuple[str, ...]
    assumed: tuple[str, ...]
    """What was unknown and had to be assumed."""
    rule: str
    seed: int
    hours: float
    factories: int
    processors: int
    """Without hosts in reserve, which also never count as idle."""
    processors_idle: float
    """On average."""
    machines_started: int
    machines_useless: int
    machines_failed: int
    step_seconds: float
    idle_over_time: tuple[float, ...]
    targets: tuple[TargetResult, ...]
    """Largest share first."""
    before: Result | None = None
    """The same without the changes, if requested."""
    processors_idle_while_jobs_wait: float = 0.0
    """Free processors that waiting jobs could have used, on average over the whole run."""
    reserve: tuple[ReserveResult, ...] = ()
    """The kinds of hosts in reserve, the shortest delay first."""


def build_result(
    site: Site, log: RunLog, rule: str, seed: int, *, changes: Iterable[str], assumed: Iterable[str]
) -> Result:
    """Return the result of a finished run."""
    defined = site.targets_at(site.seconds)
    shares = sum(target.target_share for target in defined) or 1.0
    over_time = {target.name: course(log.machines(target.name), site.seconds) for target in defined}
    busy = [sum(step) for step in zip(*over_time.values(), strict=True)]
    ordered = sorted(defined, key=lambda target: (-target.target_share, target.name))
    targets = tuple(
        _target_result(
            target, log, over_time[target.name], target.target_share / shares, _late_average(busy), site
        )
        for target in ordered
    )
    in_all = parts_in_all(site, log)
    targets = tuple(replace(target, got_in_all=in_all[target.name]) for target in targets)
    rented = _in_reserve(site)
    machine_changes = {target.name: _changes(log.machines(target.name), rented) for target in defined}
    in_reserve = course((span for span in log.spans.values() if span.factory in rented), site.seconds)
    at_home = [everywhere - there for everywhere, there in zip(busy, in_reserve, strict=True)]
    return Result(
        scenario=site.name,
        changes=tuple(changes),
        assumed=(*assumed, *site.assumed, *log.assumed),
        rule=rule,
        seed=seed,
        hours=site.seconds / HOUR_SECONDS,
        factories=site.factories,
        processors=site.own_processors,
        processors_idle=round(site.own_processors - _late_average(at_home), 3),
        machines_started=sum(target.machines_started for target in targets),
        machines_useless=sum(target.machines_useless for target in targets),
        machines_failed=sum(target.machines_failed for target in targets),
        step_seconds=site.seconds / STEPS,
        idle_over_time=tuple(round(site.own_processors - step, 3) for step in at_home),
        targets=targets,
        processors_idle_while_jobs_wait=round(idle_while_jobs_wait(site, log.workloads, machine_changes), 3),
        reserve=tuple(_reserve_result(site, log, kind) for kind in site.reserve),
    )


def _in_reserve(site: Site) -> set[str]:
    """Return the names of the factories in reserve."""
    return {factory_name(number) for number, kind in enumerate(site.each()) if kind.overflow_after_seconds}


def _reserve_result(site: Site, log: RunLog, kind: Hosts) -> ReserveResult:
    names = {factory_name(number) for number, one in enumerate(site.each()) if one is kind}
    spans = [span for span in log.spans.values() if span.factory in names]
    return ReserveResult(
        name=kind.name,
        overflow_after_seconds=kind.overflow_after_seconds,
        processors=kind.count * kind.processors,
        processor_hours=round(course(spans, site.seconds, 1)[0] * site.seconds / HOUR_SECONDS, 3),
        processors_most=max(accumulate(change[2] for change in _changes(spans)), default=0),
        machines_started=len(spans),
        machines_useless=sum(span.kind is Kind.NOWORK for span in spans),
    )


def without_reserve(site: Site, rule: str) -> tuple[str, ...]:
    """Return what to say about a run by a rule that ignores `overflow_after_seconds`."""
    names = ", ".join(kind.name for kind in site.reserve)
    return (f"the rule {rule} keeps nothing in reserve, and uses {names} like any other host",) * bool(names)


def parts_in_all(site: Site, log: RunLog) -> dict[str, float]:
    """Return each target's fraction of the processor time x weight that was used in the whole run."""
    weights = {factory_name(number): kind.benchmark_per_processor for number, kind in enumerate(site.each())}
    used = {target.name: 0.0 for target in site.targets}
    for span in log.spans.values():
        seconds = (site.seconds if span.ended is None else span.ended) - span.began
        used[span.target] += seconds * span.processors * weights.get(span.factory, 1.0)
    total = sum(used.values()) or 1.0
    return {name: part / total for name, part in used.items()}


def _target_result(
    target: Target, log: RunLog, steps: list[float], asked: float, busy: float, site: Site
) -> TargetResult:
    kinds = [span.kind for span in log.machines(target.name)]
    probes = log.probes(target.name)
    used = _late_average(steps)
    due = max(1, int(round(asked * site.own_processors, 6) / target.min_processors))
    waits = waits_of(log.workloads[target.name].queue, site.seconds)
    return TargetResult(
        name=target.name,
        group=target.group,
        target_share=target.target_share,
        asked=asked,
        got=used / busy if busy else 0.0,
        processors=round(used, 3),
        machines_started=len(kinds),
        machines_useless=kinds.count(Kind.NOWORK),
        machines_failed=kinds.count(Kind.ERROR),
        windows=len(log.windows.get(target.name, ())),
        probes_mean=sum(probes) / len(probes) if probes else None,
        probes_most=max(probes, default=0),
        over_time=tuple(round(step, 3) for step in steps),
        machines_asked_to_leave=sum(span.was_asked_to_leave for span in log.machines(target.name)),
        reached_seconds=_first_time_with(log.machines(target.name), due * target.min_processors),
        jobs_arrived=waits.jobs,
        jobs_started=waits.started,
        wait_mean_seconds=waits.mean_seconds,
        wait_p95_seconds=waits.p95_seconds,
    )


def _changes(spans: Iterable[Span], rented: Container[str] = ()) -> list[Change]:
    """Return the starts and ends of machines, in order."""
    changes = []
    for span in spans:
        changes.append((span.began, 1, span.processors, span.factory in rented))
        if span.ended is not None:
            changes.append((span.ended, -1, -span.processors, span.factory in rented))
    return sorted(changes)


def _first_time_with(spans: Iterable[Span], processors: int) -> float | None:
    """Return when machines first used this many processors together."""
    used = 0
    for at, _, change, _ in _changes(spans):
        used += change
        if used >= processors:
            return round(at, 3)
    return None


def timeline_of_run(site: Site, log: RunLog, points: int) -> Timeline:
    """Return the processors of a run over time. There are no kinds; unused ones are idle or in reserve."""
    targets = site.targets_at(site.seconds)
    courses = [course(log.machines(target.name), site.seconds, points) for target in targets]
    rented = _in_reserve(site)
    made = []
    in_reserve = course((span for span in log.spans.values() if span.factory in rented), site.seconds, points)
    for there, *used in zip(in_reserve, *courses, strict=True):
        by_target = {target.name: processors for target, processors in zip(targets, used, strict=True)}
        idle = max(0.0, round(site.own_processors - sum(used) + there, 3))
        reserve = max(0.0, round(site.processors - site.own_processors - there, 3))
        made.append(Point(by_target=by_target, idle=idle, reserve=reserve))
    return Timeline(since=0.0, step_seconds=site.seconds / points, points=tuple(made))


def course(spans: Iterable[Span], seconds: float, steps: int = STEPS) -> list[float]:
    """Return the average number of processors that machines used in each of some equal steps."""
    step = seconds / steps
    sums = [0.0] * steps
    for span in spans:
        ended = seconds if span.ended is None else span.ended
        for number in range(int(span.began / step), min(steps, int(ended / step) + 1)):
            part = min(ended, (number + 1) * step) - max(span.began, number * step)
            sums[number] += part * span.processors
    return [total / step for total in sums]


def _late_average(steps: list[float]) -> float:
    """Return the average over the second half of a run."""
    late = steps[STEPS // 2 :]
    return sum(late) / len(late)
