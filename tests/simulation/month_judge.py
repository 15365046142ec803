"""The judge of sites whose shares have a memory. They run for weeks, so the quick way."""

from __future__ import annotations

from msgspec.structs import replace

from tests.simulation.judge import Judge
from vacnet.decide.share_factors import parts_of
from vacnet.simulate.central.scheduler import run_central
from vacnet.simulate.quick.space import QuickSpace
from vacnet.simulate.result import parts_in_all


class MonthJudge(Judge):
    """Judges each target's part of the whole run, and not the shares of each moment."""

    space_type = QuickSpace

    def __init__(self, site, seed=0):
        super().__init__(replace(site, is_quick=True), seed)

    def run(self):
        verdict, site = super().run(), self.site
        central = parts_in_all(site, run_central(site, self.seed, lambda _part: None))
        asked = parts_of({target.name: target.target_share for target in site.targets})
        return replace(verdict, shares=None, apart=apart(parts_in_all(site, self.log), central, asked))


def apart(got, central, asked):
    """Return the most points between a target's part and central's, unless it is nearer to what was asked."""
    further = [name for name in asked if abs(got[name] - asked[name]) > abs(central[name] - asked[name])]
    return 100 * max((abs(got[name] - central[name]) for name in further), default=0.0)
