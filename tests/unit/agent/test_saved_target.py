"""What is remembered of a target that is not offered, and for how long."""

import pytest
from msgspec.structs import replace

from tests.unit.agent.small_space import NEVER_TRIED, NOW, PROBING, TARGET, end_machine, make_local
from vacnet.agent.saved_target import SavedTarget
from vacnet.decide.host_failures import Suspicion
from vacnet.gossip.rows import Hold

DAY = 86_400
HELD = Hold(1, "other", NOW, held=True, reason="broken")
RELEASED = Hold(2, "other", NOW)
OLD_WINDOW = replace(PROBING, opened_at=NOW - 100 * DAY)


@pytest.mark.parametrize(
    ("saved", "days"),
    [
        pytest.param(SavedTarget(), [], id="nothing"),
        pytest.param(SavedTarget(window=NEVER_TRIED), [], id="never tried"),
        pytest.param(SavedTarget(window=PROBING), [0, 29], id="a window"),
        pytest.param(SavedTarget(window=OLD_WINDOW), [], id="an old window"),
        pytest.param(SavedTarget(window=OLD_WINDOW, message_at=NOW), [0, 29], id="and a recent end"),
        pytest.param(SavedTarget(suspicion=Suspicion(count=1, until=NOW)), [0, 29], id="a suspicion"),
        pytest.param(SavedTarget(hold=RELEASED), [0, 29], id="a release"),
        pytest.param(SavedTarget(hold=HELD), [0, 29, 30], id="a hold"),
        pytest.param(SavedTarget(restarts=1), [0, 29, 30], id="a restart"),
    ],
)
def test_orders_in_force_are_kept_for_ever_and_the_rest_for_30_days(saved, days):
    assert [day for day in (0, 29, 30) if saved.is_worth_keeping(NOW + day * DAY)] == days


def test_what_was_saved_is_restored():
    local = make_local()
    local.hold = HELD
    local.restarts = 2
    local.self_check.restore(Suspicion(count=1, until=NOW))
    end_machine(local, 200)
    again = make_local(TARGET, NEVER_TRIED)
    SavedTarget.of(local).restore(again)
    assert again.window == PROBING
    assert again.hold == HELD
    assert again.restarts == 2
    assert again.self_check.suspicion.count == 1
    assert again.message_code == 200
