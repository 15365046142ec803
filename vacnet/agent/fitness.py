"""Whether this host is fit for a target. The order of hosts, asking, spare machines and shares go by this.

- A *fit* host takes its usual turns.
- A *doubted* one has had a machine fail, hang or miss jobs, or needs the room of the target's minimum for
  another target. It gets jobs last, and spare machines and the minimum move away.
- An *unfit* one cannot start the target for a while. It also asks the queue last, adds nothing to the
  target's fair share, and is not kept empty for it. A factory in reserve always counts as unfit.

Otherwise, lack of room, caps and a busy moment say nothing about fitness.
"""

from __future__ import annotations

from collections.abc import Collection, Iterable

from vacnet.agent.capacity import Capacity, ScheduledTarget
from vacnet.agent.constraints import CONSTRAINTS, StartCheck
from vacnet.api.rules import UNFIT
from vacnet.decide import host_order, placement
from vacnet.decide.host_order import Fitness


def fitness_of(check: StartCheck) -> Fitness:
    if check.host.settings.overflow_after_seconds:
        return Fitness.UNFIT
    if check.host.has_lasting_veto or any(CONSTRAINTS[rule](check) for rule in UNFIT):
        return Fitness.UNFIT
    return Fitness.DOUBTED if check.now < check.local.self_check.doubted_until else Fitness.FIT


def is_unusable(free: placement.Resources, targets: Iterable[ScheduledTarget]) -> bool:
    """Return whether no target could use a host's free processors, even if it had work."""
    offered = [one for one in targets if one.has_share]
    if not (free.processors and offered):
        return False
    return not any(
        one.local.fitness is not Fitness.UNFIT and placement.fits(one.definition, free) for one in offered
    )


def announce_need(capacity: Capacity, only_elsewhere: Collection[str]) -> None:
    """Put into each row how little the other targets need this host, also those that it does not have.

    Each other target adds the part of the host that it could not use even if the host were empty: 0 if it
    could fill it, and 1 if it cannot run here. Hosts with a high sum are filled first, which leaves those
    with GPUs or much memory to the targets that need them.
    """
    whole = capacity.whole()
    unusable = dict.fromkeys(only_elsewhere, 1.0)
    for name, target in capacity.targets.items():
        if target.has_share:
            unusable[name] = 1 - capacity.processors_possible(target) / max(1, whole.processors)
    total = sum(unusable.values())
    for name, target in capacity.targets.items():
        target.local.jobs.unneeded = host_order.in_tenths(total - unusable.get(name, 0.0))
