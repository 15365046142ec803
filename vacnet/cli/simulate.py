"""`vacnet simulate`: shows how a site would behave, by running the real agents in simulated time.

With --from-live, the scenario is the space of the running factory. Whatever is in
neither the factory's answers nor this host's settings is estimated from machines that
have ended here. The result lists all estimates.
"""

from __future__ import annotations

import json
import tomllib
from collections import Counter
from collections.abc import Callable, Collection, Sequence
from pathlib import Path
from statistics import fmean
from typing import Annotated, Literal

from cyclopts import Parameter
from msgspec.structs import replace

from vacnet.api.answers import SpaceState
from vacnet.api.client import Client
from vacnet.api.space import MachineState, TargetState
from vacnet.cli.app import LOCAL, FactoryOptions
from vacnet.cli.files import read_scenario_file
from vacnet.cli.history import SvgFile
from vacnet.cli.output import client_for, print_message, print_table
from vacnet.command_errors import CommandError, UsageError
from vacnet.config.model import Target
from vacnet.config.site import Settings
from vacnet.config.toml import SourceFile
from vacnet.console import table
from vacnet.console.plot.colours import depth_of, palette_for
from vacnet.console.plot.printed import print_plot
from vacnet.console.plot.svg import POINTS, plot_svg
from vacnet.console.simulate import simulate_view
from vacnet.console.status_line import SimulationProgress
from vacnet.decide.backoff import WindowState
from vacnet.exits import Exit
from vacnet.host.load_config import load_config
from vacnet.outcomes import Kind
from vacnet.quantities import duration, plural
from vacnet.simulate.result import RunLog, build_result, timeline_of_run
from vacnet.simulate.rules import RULES
from vacnet.simulate.scenario import FACTORIES_MAX, HOURS_MAX, read_site
from vacnet.simulate.site import HOUR_SECONDS, Site


def simulate(
    scenario: Path | None = None,
    /,
    *,
    from_live: bool = False,
    changes: Annotated[tuple[str, ...], Parameter(name="--set")] = (),
    add_factories: int = 0,
    compare: bool = False,
    rule: Literal["vacnet", "vac3", "central"] = "vacnet",
    quick: bool = False,
    seed: int = 0,
    svg: Path | None = None,
    dark: bool = False,
    options: FactoryOptions = LOCAL,
) -> None:
    """Simulate a site to predict each target's share, how long jobs wait, and idle processors.

    The simulation makes decisions with the same code as a real factory. Only time,
    the network and the workers are simulated. To write your own scenario, start
    from the output of `vacnet files shares.toml`.

    Example: vacnet simulate shares --rule vac3

    Example: vacnet simulate --from-live --set targets.X.target_share=30

    Args:
        scenario: A TOML file, or a scenario that comes with vacnet: `jobs`, `month`, `overflow`,
            `queue-empties`, `rough`, `shares` or `workers`.
        from_live: Use the factories, targets and shares of the running space instead of a scenario.
        changes: Change a setting of the site, as in targets.lhcb.target_share=30; may be repeated.
        add_factories: Add this many factories of the site's most common kind.
        compare: Also simulate the site without the changes, and show what each target got before.
        rule: Use the scheduling rules of vacnet, of Vac 3, or of an ideal central scheduler.
        quick: Do not simulate gossip, which makes waiting times less accurate. Implied for over 14 days.
        seed: Seed for the random numbers. The same seed gives the same result.
        svg: Also save the plot in this file, as SVG.
        dark: Give the SVG a dark background.
        options: Whom to ask and how to print.
    """
    if (scenario is None) is not from_live:
        raise UsageError("simulation.no-scenario", "use either a scenario or --from-live")
    picture = SvgFile.from_options(svg, dark=dark)
    lines = [_toml_line(change) for change in changes]
    assumed: tuple[str, ...] = ()
    if scenario is not None:
        file = unchanged = read_scenario_file(scenario)
    else:
        file, unchanged, assumed = live_scenario(options, _given_queues(lines))
    changed = SourceFile("--set", "".join(f"{line}\n" for line in lines).encode())
    site = build_site([file, changed] if changes else [file], add_factories)
    described = (*changes, *([f"{add_factories} more factories"] if add_factories else []))
    runs = [(site, described)]
    if compare and not described:
        assumed += ("both runs are the same: --compare needs --set or --add-factories",)
    if compare:  # both run for the same time, because a different length is not a change to the site
        hours = SourceFile("--set", f"hours = {site.seconds / HOUR_SECONDS}".encode())
        runs.append((build_site([unchanged, hours]), ()))
    if quick:
        runs = [(replace(one, is_quick=True), made) for one, made in runs]
    with SimulationProgress(len(runs)) as progress:
        logs = [RULES[rule](one, seed, progress) for one, _ in runs]
    result, *before = (
        build_result(one, log, rule, seed, changes=made, assumed=assumed)
        for (one, made), log in zip(runs, logs, strict=True)
    )
    answer = replace(result, before=before[0] if before else None)
    print_table(answer, simulate_view, options)
    _plot(site, logs[0], picture, options)


def _plot(site: Site, log: RunLog, file: SvgFile | None, options: FactoryOptions) -> None:
    """Print the plot of a run, unless JSON is wanted, and save it if there is a file."""
    timeline = timeline_of_run(site, log, POINTS)
    console = table.console_for()
    shares = {target.name: target.target_share for target in site.targets_at(site.seconds)}
    palette = palette_for(shares, depth=depth_of(console))
    title = f"simulation of {site.name}"
    if not options.json:
        console.print()
        print_plot(timeline, palette, title, console, ascii_signs=options.ascii, elapsed=True)
    if file:
        file.write(plot_svg(timeline, palette, title, dark=file.dark, elapsed=True))


def _toml_line(change: str) -> str:
    """Return KEY=VALUE as TOML; a value that is not valid TOML becomes a string."""
    key, equals, value = (part.strip() for part in change.partition("="))
    if not equals or not value or "\n" in change or not _is_toml(f"{key} = 0"):
        text = f"--set {change!r}: expected KEY=VALUE, such as targets.lhcb.target_share=30"
        raise UsageError("simulation.bad-change", text)
    return f"{key} = {value if _is_toml(f'value = {value}') else json.dumps(value)}"


def _is_toml(text: str) -> bool:
    try:
        tomllib.loads(text)
    except tomllib.TOMLDecodeError:
        return False
    return True


def build_site(files: list[SourceFile], more_factories: int = 0) -> Site:
    """Return the site that the files describe; if they have errors, print all and raise CommandError."""
    reading = read_site(files)
    if reading.site is None:
        *rest, last = reading.problems
        for problem in rest:
            print_message(f"vacnet: {problem}")
        raise CommandError(last.code, str(last), exit_code=Exit.BAD_SETTINGS)
    most = FACTORIES_MAX - reading.site.factories
    if not 0 <= more_factories <= most:
        raise UsageError(
            "simulation.too-large",
            f"--add-factories {more_factories} is not between 0 and {most}",
            f"a simulation can have at most {FACTORIES_MAX} factories",
        )
    return reading.site.with_more(more_factories) if more_factories else reading.site


# --- the live space as a scenario -------------------------------------------------------------------

LIVE_SPACE = "the live space"
ENDED_MACHINES = 1000
"""How many ended machines of this factory the estimates are based on."""
USES_CPU = "jobs show in a machine's CPU time, unless you set copying_part, benchmark_seconds or measures_cpu"
SIMULATED_OPTIONS = (
    "min_processors",
    "max_processors",
    "max_wallclock_seconds",
    "min_wallclock_seconds",
    "backoff_seconds",
    "backoff_max_seconds",
    "fizzle_seconds",
    "heartbeat_file",
    "proof",
    "proof_seconds",
    "gain",
    "claim_wait_seconds",
    "jobs_per_processor",
    "min_machines_running",
    "max_machines_running",
    "max_processors_running",
    "max_machines_per_factory",
    "work_command",
    "work_seconds",
    "yield_seconds",
    "idle_seconds",
    "spare_machines",
    "share_half_life_days",
)
"""The options of a target that affect a simulation."""
DOUBLINGS_MAX = 3
"""How many times the back-off doubles by default, which makes it up to 8 times as long."""

Tables = dict[str, dict[str, object]]

QUEUE_KEYS = frozenset({"jobs", "jobs_per_hour", "trace", "empty_hours"})
"""The keys of a payload that say when it has work."""


def _given_queues(lines: Sequence[str]) -> set[str]:
    """Return the targets for which these lines of TOML say when there is work."""
    given: set[str] = set()
    for line in lines:
        payloads = tomllib.loads(line).get("payloads")
        if isinstance(payloads, dict):  # anything else is reported when the site is built
            given.update(
                name for name, keys in payloads.items() if isinstance(keys, dict) and QUEUE_KEYS & set(keys)
            )
    return given


def live_scenario(
    options: FactoryOptions, given: Collection[str] = ()
) -> tuple[SourceFile, SourceFile, tuple[str, ...]]:
    """Return the space of the running factory as two scenarios in TOML, and the assumptions made for them.

    The first assumes nothing about the queues of the targets in `given`. The second is the space as it is.

    Raises:
        CommandError: the space has nothing to simulate.
        ClientError: no factory answers.
    """
    import tomlkit  # late: only --from-live needs it

    client = client_for(options)
    space = client.space()
    settings = _local_settings(space, options)
    factories, assumed = _factories(space, settings.factory.processors_per_superslot if settings else 1)
    targets: Tables = {}
    payloads: Tables = {}
    defined = {target.name: target for target in settings.targets} if settings else {}
    machines = client.machines(ended=ENDED_MACHINES).machines
    for target in space.targets:
        own = [machine for machine in machines if machine.target == target.name]
        targets[target.name], about_options = _target(client, target, defined.get(target.name), own)
        payloads[target.name], about_payload = _payload(target, own, is_given=target.name in given)
        assumed += [*about_options, *about_payload]

    def as_file() -> SourceFile:
        tables = {"factories": factories, "targets": targets, "payloads": payloads}
        return SourceFile(LIVE_SPACE, tomlkit.dumps(tables).encode())

    unchanged = as_file()
    for name in payloads.keys() & given:
        payloads[name].pop("empty_hours", None)
    return as_file(), unchanged, tuple(assumed)


def _local_settings(space: SpaceState, options: FactoryOptions) -> Settings | None:
    """Return the settings of this host if they are valid and belong to the factory that answered."""
    try:
        settings = load_config(options.config).settings
    except OSError:
        return None
    return settings if settings is not None and settings.factory.name == space.factory else None


def _factories(space: SpaceState, superslot: int) -> tuple[Tables, list[str]]:
    """Return the live factories, grouped by their processors and delay, and the assumptions about them."""
    working = [
        factory
        for factory in space.factories
        if factory.is_live and not factory.is_draining and factory.processors_total > 0
    ]
    if not working:
        raise CommandError(
            "simulation.no-factories",
            f"every factory in space {space.space!r} is draining or not live",
            "use a scenario file instead of --from-live",
        )
    if not space.targets:
        text = f"space {space.space!r} has no targets, so there is nothing to simulate"
        raise CommandError("simulation.no-targets", text)
    tables: Tables = {}
    kinds = Counter((factory.overflow_after_seconds, factory.processors_total) for factory in working)
    reserve = sorted(kind for kind in kinds if kind[0])
    for (delay, processors), count in sorted(kinds.items()):
        name = f"reserve-{reserve.index((delay, processors)) + 1}" if delay else f"of-{processors}"
        tables[name] = {
            "count": count,
            "processors": processors,
            "memory_per_processor": "1 TiB",
            "processors_per_superslot": superslot,
            **({"overflow_after_seconds": delay} if delay else {}),
        }
    assumed = ["no factory runs out of memory, disk space or GPUs"]
    if reserve:
        assumed.append("machines in reserve boot as fast as others, unless you set extra_boot_seconds")
    if left_out := len(space.factories) - len(working):
        assumed.append(f"{plural(left_out, 'factory')} excluded (draining, or not live)")
    return tables, assumed


def _target(
    client: Client, target: TargetState, defined: Target | None, machines: Sequence[MachineState]
) -> tuple[dict[str, object], list[str]]:
    """Return the options of a target, from the settings or estimated, and the assumptions about them."""
    why = client.why(target.name).why
    options: dict[str, object] = {"target_share": why.share, "gain": why.gain or why.window.gain}
    if why.group and why.group != target.name:
        options["group"] = why.group
    about_evidence = [f"{target.name}: {USES_CPU}"] if why.evidence and why.evidence.shows_work else []
    if defined is not None:
        built_in = Target(name="")
        for name in SIMULATED_OPTIONS:
            value = getattr(defined, name)
            if value != getattr(built_in, name):
                options[name] = str(value) if name == "proof" else value
        if defined.queue:  # its address may hold a password
            options["work_command"] = "/simulated"
        return options, about_evidence
    estimated: dict[str, object] = {}
    if machines:
        estimated["min_processors"] = min(machine.processors for machine in machines)
        estimated["max_processors"] = max(machine.processors for machine in machines)
    if target.window_number and target.streak:
        first = target.window_length_seconds / 2 ** min(target.streak - 1, DOUBLINGS_MAX)
        estimated["backoff_seconds"] = max(1, round(first))
    numbers = ", ".join(f"{name} {value}" for name, value in estimated.items())
    assumed = (
        f"{target.name}: {f'{numbers}, and ' if numbers else ''}built-in values for all "
        f"{'other ' if numbers else ''}options, because its definition was not found in this host's settings"
    )
    return options | estimated, [assumed, *about_evidence]


def _payload(
    target: TargetState, machines: Sequence[MachineState], *, is_given: bool
) -> tuple[dict[str, object], list[str]]:
    """Return how machines of a target behave, judging by those that have ended here, and the assumptions."""
    worked = _lifetimes(machines, lambda machine: machine.outcome == Kind.OK or machine.proven)
    empty = _lifetimes(machines, lambda machine: machine.outcome == Kind.NOWORK)
    found_none = bool(target.window_number) and target.state in {WindowState.BACK_OFF, WindowState.PROBING}
    is_empty = found_none or target.waiting == 0
    payload: dict[str, object] = {"empty_hours": [[0, HOURS_MAX]]} if is_empty else {}
    queue = "its queue stays empty" if is_empty else "it always has work"
    assumed = ["it has the work that --set gives it" if is_given else queue]
    if worked:
        payload["work_seconds"] = max(1, round(fmean(worked)))
        assumed.append(f"machines with work run for {_mean(worked)}")
    elif is_given or not is_empty:
        assumed.append("machines with work run for 1h (a guess, because none has ended on this host)")
    if empty:
        payload["empty_seconds"] = round(fmean(empty))
        assumed.append(f"machines without work run for {_mean(empty)}")
    return payload, [f"{target.name}: {'; '.join(assumed)}"]


def _mean(lifetimes: Sequence[float]) -> str:
    return f"{duration(fmean(lifetimes))} (the mean of {plural(len(lifetimes), 'machine')} on this host)"


def _lifetimes(machines: Sequence[MachineState], which: Callable[[MachineState], bool]) -> list[float]:
    """Return how long the ended machines that match `which` have run, in seconds."""
    return [m.hours * 3600 for m in machines if m.ended is not None and m.hours > 0 and which(m)]
