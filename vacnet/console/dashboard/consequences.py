"""What an order will do to the machines that run now, for the dialog that asks whether to give it."""

from __future__ import annotations

from collections.abc import Iterable

from vacnet.api.space import FactoryState, MachineState, TargetState
from vacnet.quantities import duration


def of_hold(target: TargetState, host: str) -> str:
    if target.stays:
        return (
            f"No new worker will start on {host}, and the workers there will finish their jobs and exit. "
            "Other hosts may start workers in their place."
        )
    return (
        f"No new machine will start on {host}. Those that run there are left to end by themselves"
        f"{_but_spares([target])}. Other hosts are not held."
    )


def of_drain(factory: FactoryState, targets: Iterable[TargetState]) -> str:
    """Speak only of the kinds of machines that the host has, if that is known."""
    used = factory.processors_by_target
    there = [one for one in targets if used is None or one.name in used]
    others = [one for one in there if not one.stays]
    sentences = ["Nothing new will start there until the drain is ended."]
    if len(others) < len(there):
        sentences.append("Long-running workers will finish their jobs and exit.")
    if others:
        sentences.append(
            "Machines that end by themselves, such as pilots, may run until their time limit"
            f"{_but_spares(others)}."
        )
    return " ".join(sentences)


def _but_spares(targets: Iterable[TargetState]) -> str:
    return ", but idle spare ones are stopped" if any(one.spare for one in targets) else ""


def of_stop(machine: MachineState) -> str:
    kind = "worker" if machine.stays else "machine"
    return (
        f"The {kind} is told to stop now, and is killed after {duration(machine.grace_seconds)}, even if its "
        "job has not ended. This does not count as a failure, and another may start in its place."
    )


def of_restart(target: TargetState) -> str:
    fetch = "All hosts will fetch the target's image and user_data again."
    if target.stays:
        then = (
            "Its workers are then replaced a few at a time, and each finishes its jobs first. If the new "
            "ones fail, the remaining old ones stay."
        )
    else:
        spares = ", except that spare ones are replaced" if target.spare else ""
        then = f"Only new machines get them: those that run now are not stopped{spares}."
    is_held = target.is_held_in_space or target.held_here
    return f"{fetch} {then}{' Nothing starts where the target is held.' * is_held}"
