"""Which targets the daemon's findings apply to."""

import pytest

from vacnet.agent.host_facts import EVERY_TARGET, HostFacts
from vacnet.api.rules import Rule
from vacnet.problems import Problem

OWN = Problem("test.own", "the check of the target fails")
COMMON = Problem("test.common", "the check of the host fails")


@pytest.mark.parametrize(
    ("found", "expected"),
    [
        pytest.param({}, None, id="nothing was checked"),
        pytest.param({"t": None}, None, id="its check has passed"),
        pytest.param({"other": OWN}, None, id="another target is blocked"),
        pytest.param({"t": OWN}, OWN, id="it is blocked"),
        pytest.param({"t": None, EVERY_TARGET: COMMON}, COMMON, id="all are blocked"),
        pytest.param({"t": OWN, EVERY_TARGET: COMMON}, OWN, id="its own problem comes first"),
    ],
)
def test_a_target_is_blocked_by_its_own_problem_or_by_that_of_all(found, expected):
    facts = HostFacts(blocked={Rule.HEALTH_FAILED: found})
    assert facts.why_blocked(Rule.HEALTH_FAILED, "t") == expected


def test_a_problem_blocks_only_under_its_own_rule():
    assert HostFacts(blocked={Rule.HEALTH_FAILED: {"t": OWN}}).why_blocked(Rule.FILES_AWAY, "t") is None


@pytest.mark.parametrize(
    ("rule", "declines"),
    [(Rule.HEALTH_NOT_HERE, True), (Rule.HEALTH_UNCHECKED, True), (Rule.HEALTH_FAILED, False)],
)
def test_a_host_declines_a_target_that_its_check_refuses_or_has_yet_to_accept(rule, declines):
    assert HostFacts(blocked={rule: {"t": OWN}}).declines("t") is declines
