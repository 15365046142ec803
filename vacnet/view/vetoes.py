"""What is wrong with this host while a veto is in force, or while it is isolated."""

from __future__ import annotations

from collections.abc import Callable, Mapping

from vacnet.agent.host_facts import EVERY_TARGET
from vacnet.agent.readiness import MARGIN, Host
from vacnet.api.rules import Reason, Rule
from vacnet.api.vetoes import Veto
from vacnet.problems import Problem
from vacnet.quantities import size

ISOLATED = Problem(
    Rule.HOST_ISOLATED, "isolated: no contact with other factories, working alone; run `vacnet peers check`"
)
ISOLATED_IN_RESERVE = Problem(
    Rule.HOST_ISOLATED,
    "isolated: no contact with other factories, so the reserve is not used; run `vacnet peers check`",
)


def explain_vetoes(host: Host) -> tuple[Reason, ...]:
    return tuple(Reason("", veto, str(problem_of(veto, host))) for veto in host.vetoes)


def problem_of(veto: Veto, host: Host) -> Problem:
    """Return the problem with which the daemon has raised a veto, or else the agent's reason for it."""
    return host.facts.vetoes.get(veto) or Problem(veto, EXPLANATIONS[veto](host))


def isolation(host: Host) -> Problem | None:
    """Return that the host hears no other factory, if so. That is no veto."""
    if not host.is_isolated:
        return None
    return ISOLATED_IN_RESERVE if host.settings.overflow_after_seconds else ISOLATED


def worst_problem(host: Host) -> Problem | None:
    """Return the host's most important veto, or else its isolation."""
    return problem_of(host.vetoes[0], host) if host.vetoes else isolation(host)


def _overload(host: Host) -> str:
    load = host.load
    limit = host.load_limit
    excess = round(host.facts.load_excess, 1)
    shown = f"{load:.1f} (not counting {excess} from extra threads of machines)" if excess else f"{load:.1f}"
    setting = f"overload_per_processor = {host.settings.overload_per_processor:g} in [factory]"
    if load > limit:
        return f"the load of {shown} exceeds the limit of {limit:.1f} ({setting})"
    return (
        f"the load is {shown}, back below the limit of {limit:.1f}, but no machines will start until "
        f"it falls to {limit * (1 - MARGIN):.1f} ({setting})"
    )


def _shortage(what: str, free: int, least: int) -> str:
    setting = f"{what}_free_min in [factory]"
    if free < least:
        return f"only {size(free)} of {what} is free, but {setting} is {size(least)}"
    wanted = f"{size(round(least * (1 + MARGIN)))} is free, {MARGIN:.0%} more than {setting}"
    return f"{size(free)} of {what} is free, but no machines will start until {wanted}"


def _settling(host: Host) -> str:
    if host.contact.live:
        return "settling: waiting for a full sync with a live peer"
    return "settling: waiting to hear from another factory"


EXPLANATIONS: Mapping[Veto, Callable[[Host], str]] = {
    Veto.DRAINING: lambda host: host.facts.draining,
    Veto.CONFLICT: lambda host: host.conflict,
    Veto.DEADLINE: lambda _: "the host's deadline has passed; change or remove shutdown_time in [factory]",
    Veto.HEALTH: lambda host: str(host.facts.why_blocked(Rule.HEALTH_FAILED, EVERY_TARGET)),
    Veto.SETTLING: _settling,
    Veto.OVERLOAD: _overload,
    Veto.MEMORY: lambda host: _shortage(
        "memory", host.facts.memory_free_bytes, host.settings.memory_free_bytes_min
    ),
    Veto.DISK: lambda host: _shortage("disk", host.facts.disk_free_bytes, host.settings.disk_free_bytes_min),
}
"""For the vetoes that `Host.update` raises."""
