"""The text that follows `vacnet target restart`, and the progress and the end of `--wait`."""

from __future__ import annotations

from collections.abc import Iterator, Sequence

from vacnet.api.concerns import WAITS
from vacnet.api.rollouts import RestartState, SpaceRollout, TargetRollout
from vacnet.console import model
from vacnet.console.host_names import as_ranges
from vacnet.console.model import clean
from vacnet.problems import Problem
from vacnet.quantities import plural


def restarted(state: RestartState) -> str:
    """Return the answer to an order to restart a target."""
    name = clean(state.target)
    then = (
        "then its workers and spare machines are replaced a few at a time"
        if state.is_replaced
        else "its running machines are outdated, but are not stopped"
    )
    held = [f"no new machine starts while it is held: {clean(state.hold)}"] if state.hold else []
    return "\n".join((f"{name}: all hosts refresh its downloads; {then}", *held, *_left_out(state)))


def _left_out(state: RestartState | SpaceRollout) -> Iterator[str]:
    if state.too_old:
        yield f"too old for rollouts: {_hosts(state.too_old)}; upgrade vacnet there"
    if state.absent:
        then = "a host catches up when it is back"
        if isinstance(state, SpaceRollout):
            then = "unless a host delivers pushes, push again when it is back"
        yield f"not reached: {_hosts(state.absent)}; {then}"


def _hosts(names: Sequence[str]) -> str:
    return model.summarize_names(as_ranges(names))


def progress(state: SpaceRollout) -> str:
    """Return what is left to wait for.

    Successors are not counted: a host that has yet to notice the change takes its young workers for some.
    """
    if state.unconfirmed:
        return f"waiting for {_hosts(state.unconfirmed)} to load the change"
    parts = [_left(one) for one in state.targets if one.outdated or one.waits_for in WAITS]
    if untried := [clean(one.name) for one in state.targets if one.awaits_trial]:
        parts.append(f"trying a new worker of {model.summarize_names(untried)}")
    return "; ".join(parts) or "waiting for the last new machines to show that they work"


def _left(target: TargetRollout) -> str:
    waits = f", waiting for {WAITS[target.waits_for]}" if target.waits_for in WAITS else ""
    return f"{clean(target.name)}: {plural(target.outdated, 'outdated machine')} left{waits}"


def advice_for_failed_jobs(target: str) -> str:
    return (
        f"the new settings stay in place; `vacnet logs {clean(target)} --space` shows why jobs fail, and "
        "`vacnet config push --undo` rolls back"
    )


def finished(state: SpaceRollout) -> str:
    """Return the message for a replacement that is over."""
    lines = list(map(_outcome, state.targets)) or ["no running workers needed to be replaced"]
    lines += [
        f"{clean(one.name)}: a rollout notices failing tasks only if Celery runs with -E, on Redis"
        for one in state.targets
        if one.lacks_task_events and one.has_run
    ]
    return "\n".join((*lines, *_left_out(state)))


def _outcome(target: TargetRollout) -> str:
    text = f"{clean(target.name)}: no outdated worker is left"
    if target.has_run:
        return f"{text}, and workers have run with the current settings"
    return f"{text}, but no new machine has run yet, so the change is untested"


def failure(state: SpaceRollout) -> Problem | None:
    """Return why the replacing will not come to its end."""
    for target in state.targets:
        if target.problem:
            return target.problem.about(f"on {clean(target.problem_on)}")
    left = [one for one in state.targets if one.left_on] if state.is_over else []
    if not left:
        return None
    where = "; ".join(f"{clean(one.name)}'s machines on {_hosts(one.left_on)}" for one in left)
    return Problem(
        "rollout.incomplete", f"all machines were replaced except {where}", "; ".join(_left_out(state))
    )
