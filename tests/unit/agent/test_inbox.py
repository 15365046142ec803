"""How soon news of other factories leads to a decision, and what is logged of it."""

import math

import pytest
from msgspec.structs import replace

from tests.unit.agent.small_space import (
    BACK_OFF,
    NEVER_TRIED,
    NOW,
    QUEUE,
    TARGET,
    SmallSpace,
    make_row,
    make_target,
    running,
)
from vacnet.agent.inbox import GossipInbox
from vacnet.gossip import core
from vacnet.gossip.activity import RecentActivity
from vacnet.gossip.rows import Asking
from vacnet.gossip.table import RowChange

URGENT = 0.05
ROUTINE = 0.5


class Listener:
    """A factory that has decided, and then hears of the factory `other`."""

    def __init__(self, target=TARGET, *rows, window=BACK_OFF):
        self.space = SmallSpace(target, window=window)
        self.other = self.space.add_factory("other", *rows)
        self.space.decide()
        self.inbox = GossipInbox(self.space.scheduler, RecentActivity(), [])

    def hear(self, event, now=NOW):
        """Return in how many seconds the event makes a decision due."""
        self.space.scheduler.wake_at = math.inf
        is_urgent = self.inbox.take([event], now)
        return 0 if is_urgent else round(self.space.scheduler.wake_at - now, 3)

    def hear_row(self, row, now=NOW, *, urgent=True):
        change = RowChange(self.other.targets.find(row.target), row)
        self.other.targets[row.target] = row
        return self.hear(core.RowsChanged("other", {row.target: change}, urgent), now)


@pytest.mark.parametrize(("urgent", "seconds"), [(True, URGENT), (False, ROUTINE)])
def test_a_decision_waits_a_moment_for_further_rows(urgent, seconds):
    assert Listener().hear_row(make_row(), urgent=urgent) == seconds


def test_rows_are_read_only_for_the_next_decision():
    listener = Listener()
    listener.hear_row(make_row(**running(3)))
    listener.space.decide()
    assert listener.space["t"].status.machines_running == 0
    listener.inbox.read_rows()
    listener.space.decide()
    assert listener.space["t"].status.machines_running == 3


@pytest.mark.parametrize(
    ("before", "share", "seconds"),
    [
        pytest.param(None, 1, ROUTINE, id="it comes"),
        pytest.param(0, 1, ROUTINE, id="it gets a share"),
        pytest.param(1, 0, ROUTINE, id="it goes"),
        pytest.param(1, 2, math.inf, id="it stays"),
        pytest.param(None, 0, math.inf, id="it has no share"),
    ],
)
def test_a_target_that_this_host_lacks_matters_only_when_it_comes_or_goes(before, share, seconds):
    rows = [] if before is None else [make_row(target="elsewhere", share=before)]
    assert Listener(TARGET, *rows).hear_row(make_row(target="elsewhere", share=share)) == seconds


@pytest.mark.parametrize(("own_share", "is_sought"), [(0, True), (1, False)])
def test_a_target_without_a_share_here_is_one_that_this_host_lacks(own_share, is_sought):
    listener = Listener(make_target(target_share=own_share))
    listener.hear_row(make_row(share=1))
    assert (listener.space.scheduler.only_elsewhere is None) is is_sought


def answer(waiting, at=NOW, **fields):
    return make_row(NEVER_TRIED, asking=Asking.ABLE, waiting=waiting, waiting_at=at, **fields)


@pytest.mark.parametrize(
    ("before", "after", "seconds"),
    [
        pytest.param(answer(0), answer(0, NOW + 5), math.inf, id="still empty"),
        pytest.param(answer(0), answer(1, NOW + 5), URGENT, id="a job"),
        pytest.param(answer(1), answer(1, NOW + 5), URGENT, id="still a job"),
        pytest.param(answer(0), answer(0, NOW + 5, can_start=1), URGENT, id="other news too"),
    ],
)
def test_only_a_repeated_count_of_zero_needs_no_decision(before, after, seconds):
    assert Listener(QUEUE, before, window=NEVER_TRIED).hear_row(after, NOW + 5) == seconds


def test_a_repeated_count_of_zero_needs_a_decision_if_another_factory_has_counted_a_job_since():
    listener = Listener(QUEUE, answer(0), window=NEVER_TRIED)
    listener.space.add_factory("third", answer(1, NOW + 1))
    listener.space.update(NOW + 1)
    assert listener.hear_row(answer(0, NOW + 5), NOW + 5) == URGENT


@pytest.mark.parametrize(("later", "is_taken"), [(5, False), (10, True)])
def test_a_target_at_rest_takes_a_repeated_answer_without_an_update(later, is_taken):
    listener = Listener(QUEUE, answer(0), window=NEVER_TRIED)
    listener.hear_row(answer(0, NOW + later), NOW + later)
    assert (listener.space["t"].status.answered_at == NOW + later) is is_taken


@pytest.mark.parametrize(
    ("kind", "name", "is_warning"),
    [
        (core.FactoryLive, "factory.live", False),
        (core.FactorySilent, "factory.silent", True),
        (core.FactoryDeparted, "factory.departed", False),
    ],
)
def test_a_factory_that_comes_or_goes_is_logged_and_counted_soon(kind, name, is_warning):
    listener = Listener()
    assert listener.hear(kind("other")) == ROUTINE
    (notice,) = listener.inbox.effects
    assert notice.name == name
    assert notice.warning is is_warning


@pytest.mark.parametrize(
    ("factory", "version", "seconds"),
    [
        pytest.param("other", 1, 0, id="older rules"),
        pytest.param("other", None, math.inf, id="the same"),
        pytest.param("forgotten", 1, math.inf, id="a factory that is gone by now"),
    ],
)
def test_a_factory_that_changes_its_rules_causes_a_decision_at_once(factory, version, seconds):
    listener = Listener()
    if version:
        listener.other.row = replace(listener.other.row, rule_version=version)
    assert listener.hear(core.FactoryChanged(factory)) == seconds


def test_a_second_factory_with_this_name_causes_a_decision_at_once():
    assert Listener().hear(core.NameConflict("here", "words")) == 0
