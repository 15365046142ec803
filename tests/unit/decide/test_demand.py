"""What each kind of demand says about a target's jobs."""

import pytest

from vacnet.decide.demand import Demand, DemandKind

UNKNOWN, VERSION_3, COUNTED, SPARE, LONG_RUNNING, UNANSWERED, FIXED = DemandKind


@pytest.mark.parametrize(
    ("question", "kinds"),
    [
        ("is_known", set(DemandKind) - {UNKNOWN}),
        ("has_count", {VERSION_3, COUNTED, SPARE, LONG_RUNNING}),
        ("is_empty", {VERSION_3, COUNTED, SPARE, LONG_RUNNING}),
        ("is_dealt", set(DemandKind) - {UNKNOWN, VERSION_3}),
        ("is_for_spares", {SPARE}),
    ],
)
def test_a_question_about_a_demand_without_jobs_holds_for_these_kinds(question, kinds):
    assert {kind for kind in DemandKind if getattr(Demand(kind), question)} == kinds


def test_a_queue_with_a_waiting_job_is_not_empty():
    assert not Demand(COUNTED, waiting=1).is_empty
