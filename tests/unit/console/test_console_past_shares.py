"""What factories and observers show of shares with memory."""

import pytest

from tests import wording
from tests.simulation.test_share_memory import MEMORY, make_old, one_is_late
from tests.simulation.workers import QUICK, Run
from tests.support.answer_builders import NOW, drawn, make_view
from tests.unit.console.test_console_queues import observed, targets, why
from vacnet.api.past_share import PastShare, describe_past
from vacnet.console.targets import targets_view
from vacnet.console.why import proof
from vacnet.console.why_answer import answer
from vacnet.view.space import view_of

pytestmark = pytest.mark.medium


def table(run):
    view = view_of(run.nodes[0].agent, run.clock.now)
    return drawn(targets_view(make_view(view.factories, view.targets, processors=view.processors), NOW), 120)


def test_what_a_target_has_had_is_shown_beside_what_it_was_promised():
    run = one_is_late().until(600)
    seen, late = observed(run)["late"], targets(run)["late"]
    assert late.past.had < 0.4 < late.past.promised == pytest.approx(0.5)
    assert (seen.past.had, seen.past.factor) == (pytest.approx(late.past.had, abs=0.01), 3)
    assert late.due == seen.due > 18
    wording.check([table(run), answer(why(run, "late"), 100), proof(why(run, "steady"), 100)])


def test_a_target_without_work_takes_nothing_more_from_what_others_are_due():
    found = targets(one_is_late().until(300))
    assert (found["late"].past.factor, found["steady"].due) == (3, 12)


def test_a_target_above_its_promise_that_is_due_more_is_compared_with_those_that_have_work():
    past = PastShare(half_life_days=7, is_used=True, had=0.63, promised=0.4, factor=1.27)
    wording.check([describe_past(past, "it")])


def test_plain_shares_are_announced_while_a_factory_is_too_old(monkeypatch):
    run = one_is_late()
    make_old(run, monkeypatch)
    assert not why(run.until(100), "late").past.is_used
    wording.check([table(run), answer(why(run, "late"), 100)])


@pytest.mark.parametrize("limit", ["max_machines_running = 3", "max_machines_per_factory = 1"])
def test_a_target_at_its_limit_is_shown_as_due_its_plain_share(limit):
    run = Run(3, 8, {"free": (MEMORY + QUICK, ""), "capped": (MEMORY + QUICK + limit, "")}).until(300)
    assert (targets(run)["capped"].past.factor, targets(run)["capped"].due) == (3, 12)
