"""The rules by which a site can be simulated."""

from __future__ import annotations

from collections.abc import Callable, Mapping

from vacnet.simulate.agents import run_agents
from vacnet.simulate.central.scheduler import run_central
from vacnet.simulate.clock import OnProgress
from vacnet.simulate.result import RunLog
from vacnet.simulate.site import Site
from vacnet.simulate.vac3 import run_vac3

RULES: Mapping[str, Callable[[Site, int, OnProgress], RunLog]] = {
    "vacnet": run_agents,
    "vac3": run_vac3,
    "central": run_central,
}
"""The function for each value of `--rule`."""
