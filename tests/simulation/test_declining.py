"""Machines that take job after job leave a host whose health check says "not here, not now"."""

import pytest

from tests.simulation.test_take_back import STAYS, YIELD_SECONDS, options
from tests.simulation.workers import Run
from vacnet.agent.events import HostChanged
from vacnet.agent.host_facts import EVERY_TARGET, HostFacts
from vacnet.api.rules import Rule
from vacnet.problems import Problem

pytestmark = pytest.mark.medium


@pytest.mark.parametrize(
    ("rule", "yields", "asked"),
    [
        (Rule.HEALTH_NOT_HERE, YIELD_SECONDS, 4),
        (Rule.HEALTH_NOT_HERE, 0, 0),
        (Rule.HEALTH_FAILED, YIELD_SECONDS, 0),
    ],
)
def test_only_a_host_that_declines_asks_its_machines_and_only_those_that_yield(rule, yields, asked):
    run = Run(2, 4, {"batch": (options(1, yields=yields), STAYS)}).until(300)
    run.nodes[0].tell(HostChanged(HostFacts(blocked={rule: {EVERY_TARGET: Problem("test.owner", "in use")}})))
    assert len(run.until(301).asked_to_leave) == asked
    assert run.until(300 + YIELD_SECONDS + 30).processors() == {"batch": 8 - asked}
    assert len(run.asked_to_leave) == asked
