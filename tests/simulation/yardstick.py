"""Holds the waits of a run against those of the same jobs under the central scheduler."""

from __future__ import annotations

import msgspec

from vacnet.config.model import Proof
from vacnet.outcomes import Kind
from vacnet.simulate.central.scheduler import run_central
from vacnet.simulate.vac3 import run_vac3
from vacnet.simulate.waits import waits_of

FACTOR, SECONDS, INTERVAL_MAX = 1.2, 2.0, 30.0
"""A mean wait may be this factor of central's, plus these seconds, plus the interval of `work_command`."""


class Wait(msgspec.Struct, frozen=True):
    """The mean wait of one target's jobs, in seconds."""

    own: float
    central: float
    allowed: float

    @property
    def late(self):
        """Return by how much it is too long; below zero if it is short enough."""
        return self.own - self.allowed


def counted_targets(site):
    """Return the targets whose queue says how many of a finite number of jobs wait."""
    return [one for one in site.targets if one.work_command and not site.payload(one.name).is_endless]


def waits(site, seed, workloads):
    """Return the waits of a finished run by target, for the counted targets that had jobs."""
    targets = counted_targets(site)
    central = run_central(site, seed, lambda _part: None).workloads if targets else {}
    found = {}
    for target in targets:
        own, best = (
            waits_of(one[target.name].queue, site.seconds).mean_seconds for one in (workloads, central)
        )
        if own is not None:
            allowed = FACTOR * best + SECONDS + min(target.work_seconds, INTERVAL_MAX)
            found[target.name] = Wait(own, best, allowed)
    return found


def delay(site, seed, workloads):
    """Return how much longer than under the central scheduler jobs wait, in % of the same for Vac 3.

    None unless all targets are pilots that write no file, and have a finite number of jobs.
    """
    for target in site.targets:
        is_plain = target.proof is Proof.FIZZLE and not target.work_command
        if not is_plain or site.payload(target.name).is_endless:
            return None
    best, vac = (
        _all_waits(site, run(site, seed, lambda _part: None).workloads) for run in (run_central, run_vac3)
    )
    return 100 * (_all_waits(site, workloads) - best) / (vac - best) if vac > best else None


def _all_waits(site, workloads):
    return sum(
        seconds * jobs for one in workloads.values() for seconds, jobs in one.queue.waits(site.seconds)
    )


def in_vain(site, log, workloads):
    """Return useless machines in % of the jobs; None unless counts are true and the network is whole."""
    if site.network.loss or any(kind.cut_off_hours.hours for kind in site.hosts):
        return None
    payloads = {target.name: site.payload(target.name) for target in counted_targets(site)}
    names = [
        name for name, payload in payloads.items() if not payload.stuck_jobs and not payload.odd_300_part
    ]
    jobs = sum(waits_of(workloads[name].queue, site.seconds).jobs for name in names)
    useless = sum(span.kind is Kind.NOWORK for name in names for span in log.machines(name))
    return 100 * useless / jobs if jobs else None
