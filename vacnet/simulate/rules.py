"""The rules by which a site can be simulated."""

from __future__ import annotations

from collections.abc import Callable, Mapping

from vacnet.simulate.agents import run_agents
from vacnet.simulate.central.scheduler import run_central
from vacnet.simulate.clock import OnProgress
from vacnet.simulate.quick.space import run_quick
from vacnet.simulate.result import RunLog
from vacnet.simulate.site import Site
from vacnet.simulate.vac3 import run_vac3


def _run_vacnet(site: Site, seed: int, progress: OnProgress) -> RunLog:
    return (run_quick if site.is_quick else run_agents)(site, seed, progress)


RULES: Mapping[str, Callable[[Site, int, OnProgress], RunLog]] = {
    "vacnet": _run_vacnet,
    "vac3": run_vac3,
    "central": run_central,
}
"""The function for each value of `--rule`."""
