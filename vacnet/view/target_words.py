"""The state of a target in words, for `vacnet targets` and the dashboard."""

from __future__ import annotations

from collections.abc import Sequence

from vacnet.agent.capacity import ScheduledTarget
from vacnet.api.shortage import Shortage
from vacnet.api.space import OutcomeState
from vacnet.decide.backoff import WindowState
from vacnet.outcomes import Kind
from vacnet.quantities import duration, plural
from vacnet.view.reasons import describe_cap, describe_waiting
from vacnet.view.why import first_in_line


def explain_window(target: ScheduledTarget, outcomes: Sequence[OutcomeState], now: float) -> str:
    status = target.status
    if status.state is WindowState.EMPTY:
        return ""
    if status.state is WindowState.BACK_OFF:
        left = duration(max(0.0, status.window.ends_at() - now))
        who = first_in_line(status)
        probes = f", then host {who} tries first" if who else ""
        return f"{_why_back_off(target, outcomes)}; {left} left{probes}"
    if status.state is WindowState.PROBING:
        return _explain_probing(target)
    cap = describe_cap(status)
    waiting = describe_waiting(status)
    if status.state is WindowState.GROWING:
        found = plural(status.proofs, "machine")
        then = "each success lets more machines start" if status.candidates else "no host can start more now"
        words = f"{found} found work; {waiting or then}"
    elif not status.machines_running + status.machines_starting:
        words = "no machine is running"
    elif status.demand.is_known:  # most have a job, although their age does not prove it yet
        words = f"{plural(status.machines_running + status.machines_starting, 'machine')} running"
    else:
        found = plural(status.proven_running, "running machine")
        words = f"{found} found work, {status.unproven} still looking" + (waiting and f"; {waiting}")
    return f"{words}; at its limit: {cap}" if cap else words


def _why_back_off(target: ScheduledTarget, outcomes: Sequence[OutcomeState]) -> str:
    if outcomes and outcomes[-1].kind == Kind.ERROR:
        return "machines fail" + (
            "" if target.definition.is_long_running else f" with code {outcomes[-1].code}"
        )
    return "machines find no work" if target.demand.waiting else "no work"


def explain_shortage(shortage: Shortage | None) -> str:
    if shortage is None:
        return ""
    words = f"short of {shortage.noun}, taken here by {shortage.describe_holders()}"
    return "; ".join(filter(None, (words, "it has its share" * shortage.has_share, shortage.turn)))


def explain_taking_back(target: ScheduledTarget) -> str:
    """Return how many processors are being taken back for a target, or from it."""
    if awaited := target.awaited.processors + target.status.processors_awaited:
        return f"reclaiming {plural(awaited, 'processor')} from other targets"
    leaving = sum(one.row.processors_leaving for one in target.space.totals.reports.values() if one.live)
    return f"machines with {plural(leaving, 'processor')} were asked to leave" if leaving else ""


def _explain_probing(target: ScheduledTarget) -> str:
    if target.status.taken & 1:
        looking = target.status.taken.bit_count()  # several, if the evidence that added tickets has lapsed
        machines = "one machine is" if looking == 1 else f"{looking} machines are"
        return f"{machines} looking for work"
    who = _next_prober(target)
    return f"host {who} tries next" if who else "no host can try right now"


def _next_prober(target: ScheduledTarget) -> str:
    claimed = next((claim.factory for claim in target.status.claims), "")
    return claimed or first_in_line(target.status)


def nobody_can_probe(target: ScheduledTarget, state: str) -> bool:
    return state == WindowState.PROBING.value and not target.status.taken & 1 and not _next_prober(target)
