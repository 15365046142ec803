"""The lines of `vacnet why` on the evidence that machines have work, or only wait."""

from __future__ import annotations

from vacnet.api.evidence import EvidenceFacts, cpu_time, wall_time
from vacnet.api.why import Why
from vacnet.decide.evidence import (
    CPU_FACTOR,
    CPU_MARGIN_SECONDS,
    LASTING_SECONDS,
    LASTING_TICKETS,
    LIFE_FACTOR,
    LIFE_SECONDS_MIN,
    Comparison,
)
from vacnet.quantities import plural

MACHINES_SHOWN = 3
"""Of those that work, and as many of those that wait."""


def evidence_lines(why: Why) -> list[str]:
    """Return what the machines of the space show, and the evidence of those on this host."""
    if why.evidence is None or not any(one.machines_running for one in why.has):
        return []
    return [_in_space(why), why.evidence.describe_empty(), *_on_host(why.evidence, why.factory)]


def full_evidence_lines(why: Why) -> list[str]:
    """Return the same, and what a machine must do to count as working or waiting."""
    if (facts := why.evidence) is None:
        return []
    age = facts.waiting_age_seconds
    works = f"a machine counts as working while it {_cpu_needed(facts)}{_age_needed(facts)}"
    return [
        *(evidence_lines(why) or [facts.describe_empty()]),
        works if facts.shows_work else "",
        "" if age is None else f"a new machine that is idle after {wall_time(age)} counts as having no job",
    ]


def _in_space(why: Why) -> str:
    working = sum(one.proven for one in why.has if one.live)
    waiting = why.window.machines_waiting
    counts = {"with work": working, "only waiting": waiting, "not known yet": why.window.unproven - waiting}
    found = ", ".join(f"{count} {what}" for what, count in counts.items() if count)
    return found and f"machines in the space: {found}"


def _on_host(facts: EvidenceFacts, factory: str) -> list[str]:
    lines: list[str] = []
    for is_of_work, what in ((True, "with evidence of work"), (False, "waiting")):
        machines = [one for one in facts.machines if one.is_of_work is is_of_work]
        lines += map(str, machines[:MACHINES_SHOWN])
        if len(machines) > MACHINES_SHOWN:
            lines.append(f"and {len(machines) - MACHINES_SHOWN} more {what}")
    return [f"on {factory}:", *(f" {line}" for line in lines)] if lines else []


def _cpu_needed(facts: EvidenceFacts) -> str:
    if not facts.empty_cpu_seconds:
        tickets = plural(LASTING_TICKETS, "ticket")
        return f"has been busy for {LASTING_SECONDS:g} s (only on the first {tickets}, or without a ticket)"
    needed = CPU_FACTOR * facts.empty_cpu_seconds + CPU_MARGIN_SECONDS
    terms = f"{CPU_FACTOR:g} x {cpu_time(facts.empty_cpu_seconds)} + {CPU_MARGIN_SECONDS:g} s"
    return f"is busy and has used {terms} = {cpu_time(needed)} of CPU time"


def _age_needed(facts: EvidenceFacts) -> str:
    if not facts.empty_seconds:
        return ""
    terms = f"max({LIFE_SECONDS_MIN:g} s, {LIFE_FACTOR:g} x {round(facts.empty_seconds, 1):g} s)"
    return f", or once it has run for {terms} = {Comparison(facts.empty_seconds).age_needed:.0f} s"
