"""`vacnet why`: why machines of a target are or are not starting."""

from __future__ import annotations

import shutil
from contextlib import suppress
from datetime import datetime
from typing import Annotated

from vacnet.api.answers import SpaceState, WhyState
from vacnet.api.client import Client, ClientError
from vacnet.api.rules import Rule
from vacnet.cli import output
from vacnet.cli.app import FACTORY, LOCAL, TARGET, FactoryOptions
from vacnet.cli.hosts.reach import check_factory_name
from vacnet.cli.lists import REMOTE_ANSWER_SECONDS, suggest_target
from vacnet.command_errors import UsageError
from vacnet.console.machines import shown_message
from vacnet.console.model import clean
from vacnet.console.why import past, proof
from vacnet.console.why_answer import ENDED_READ, answer, last_bad_machine, last_crash
from vacnet.console.why_space import survey_of
from vacnet.quantities import duration

NO_TARGET = (
    "this factory has no targets; add a [targets.NAME] or [pipes.PREFIX] section to its settings, then run "
    "`vacnet config check`"
)
OUTPUT_LINES = 5
LINE_MAX = 300
PROSE_COLUMNS = 100
"""Width of the text if there is no terminal."""


def why(
    target: Annotated[str, TARGET] = "",
    /,
    *,
    full: bool = False,
    at: str = "",
    factory: Annotated[str | None, FACTORY] = None,
    options: FactoryOptions = LOCAL,
) -> None:
    """Explain why workers are or are not starting, and what you can do about it.

    The main reason is shown first. If this host cannot run the target, the command
    asks other hosts, except with --factory, --full or --json. If you do not give a
    TARGET, the command explains every target.

    Example: vacnet why lhcb-prod

    Example: vacnet why lhcb-prod --at 03:10

    Example: vacnet why lhcb-prod --factory vac02

    Args:
        target: Name of the target.
        full: Show all numbers behind the decision, and how they were calculated.
        at: Show the last decision before this time: 03:10, 2026-11-24T03:10, or 2h for two hours ago.
        factory: Explain another factory's decisions. Give its full name, or the first part of the name.
        options: Whom to ask and how to print.
    """
    check_factory_name(factory)
    if at and factory:
        remedy = f"run `vacnet why --at {at}` on {factory}, because past decisions are stored only there"
        raise UsageError("usage.conflict", "use --at or --factory, not both", remedy)
    client = output.client_for(options, REMOTE_ANSWER_SECONDS) if factory else output.client_for(options)
    if at:
        _explain_past(client, target, at, options)
        return
    state = client.space()
    if target:
        with suggest_target(client, target):
            _explain(
                client, _ask_why(client, factory, target), state, options, full=full, alone=bool(factory)
            )
        return
    missing = [] if factory else [one.words for one in state.bad_pipes]
    missing += [] if factory else [f"{one.name} cannot be used: {one.words}" for one in state.refused]
    for each in state.targets:
        try:
            _explain(
                client, _ask_why(client, factory, each.name), state, options, full=full, alone=bool(factory)
            )
        except ClientError as error:
            if error.problem.code != "target.unknown":
                raise
            missing.append(error.problem.text)
    for line in missing or ([] if state.targets else [NO_TARGET]):
        (output.print_message if options.json else print)(clean(line))  # only JSON may go to stdout


def _ask_why(client: Client, factory: str | None, target: str) -> WhyState:
    return client.why_of(factory, target) if factory else client.why(target)


def _first_end(client: Client, state: WhyState, space: SpaceState) -> float | None:
    """Return when the first machine must end (Unix seconds) on a factory that has no room for a target."""
    if state.why.reason is None or state.why.reason.rule != Rule.FIT_NONE:
        return None
    found = client.machines(0) if state.factory == space.factory else client.machines_of(state.factory)
    return min((machine.deadline for machine in found.machines if not machine.stays), default=None)


def _last_lines(client: Client, space: SpaceState, target: str) -> list[str]:
    """Return how the output of the last bad machine on this host ends. It is never sent to other hosts."""
    with suppress(ClientError):
        here = client.machines(ENDED_READ)
        if machine := last_bad_machine(space, target, lambda *_: here) or last_crash(here, target):
            lines = client.log_tail(machine.id, OUTPUT_LINES).decode(errors="replace").splitlines()
            end = f"`{shown_message(machine)}`, {duration(here.time - (machine.ended or here.time))} ago"
            shown = [line[:LINE_MAX] for line in lines] or ["(none)"]
            return [f"of {machine.id} on this host ({end}):", *shown]
    return []


def _explain(
    client: Client, state: WhyState, space: SpaceState, options: FactoryOptions, *, full: bool, alone: bool
) -> None:
    """Print the answer for one target; with `alone`, no other factory is asked for its decision."""
    if options.json:
        output.print_json(state)
        return
    if full:
        text = proof(state.why, _width())
    else:
        last = last_bad_machine(space, state.why.target, client.machines_of)
        lines = _last_lines(client, space, state.why.target) if last or state.factory == space.factory else []
        survey = None if alone else survey_of(state.why, client.why_of)
        first_end = None if survey else _first_end(client, state, space)
        text = answer(state.why, _width(), space, first_end, last, lines, survey)
    for paragraph in (text, *map(clean, state.flaws)):
        print(paragraph, end="\n\n")


def _explain_past(client: Client, target: str, at: str, options: FactoryOptions) -> None:
    moment = output.time_option("--at", at)
    meant = datetime.fromtimestamp(moment).astimezone()
    if meant.date() != datetime.now().astimezone().date():  # in the morning, `23:00` means yesterday
        output.print_message(f"vacnet: --at {at} means {meant:%Y-%m-%d %H:%M}")
    state = client.decision(int(moment))
    if options.json:
        output.print_json(state)
    else:
        print(past(state, target, _width()))


def _width() -> int:
    return shutil.get_terminal_size((PROSE_COLUMNS, 24)).columns
