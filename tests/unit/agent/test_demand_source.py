"""The demand of a target whose machines look for work."""

import pytest

from tests.unit.agent.small_space import (
    HERE,
    NEVER_TRIED,
    NOW,
    QUEUE,
    answered,
    make_local,
    make_machine,
    make_queue,
    make_status,
)
from vacnet.agent.demand_source import DemandSource
from vacnet.decide.demand import DemandKind
from vacnet.decide.rollout import Replacement
from vacnet.decide.rule_version import Rules


@pytest.mark.parametrize(("age", "kind"), [(0, DemandKind.VERSION_3), (60, DemandKind.UNKNOWN)])
def test_beside_older_factories_a_count_applies_until_it_expires(age, kind):
    local = make_local(QUEUE)
    local.queue.enable(NOW - 60, is_enabled=True, is_held=False)
    status = make_status(QUEUE, NEVER_TRIED, **answered(3, NOW - age))
    assert DemandSource(local, HERE).apply(status, Replacement(), NOW).demand.kind is kind


@pytest.mark.parametrize(("version", "can_ask"), [(2, False), (3, True)])
def test_queues_are_asked_from_version_3(version, can_ask):
    assert DemandSource(make_local(QUEUE), HERE).can_ask(Rules(version)) is can_ask


def test_a_machine_that_nothing_would_stop_does_not_wait_as_a_spare_one():
    target = make_queue(spare_machines=2)
    definition = DemandSource(make_local(target), HERE).prepare(make_machine(target), make_status(target))
    assert definition.spare_machines == 0
