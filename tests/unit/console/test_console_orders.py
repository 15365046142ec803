"""The answers to drains and holds, and the progress of `vacnet space --wait`."""

import msgspec
import pytest
from msgspec.structs import replace

from tests import wording
from tests.support import scenes
from tests.support.answer_builders import make_factory, make_view
from tests.support.scenes import NOW
from vacnet.api.answers import DrainState, ExecCommand, HoldState
from vacnet.console import orders
from vacnet.console.orders import held, progress

NOTHING = DrainState(
    factory="vac01",
    time=NOW,
    draining=True,
    words="draining since 11:40: new DIMMs (andrew); the drain ends with `vacnet undrain`",
    reason="new DIMMs",
    who="andrew",
    since=NOW,
    by=None,
    now=False,
    until_reboot=False,
    in_settings="",
    before="",
    left=(),
    last_deadline=None,
    unknown="",
)
AWAY = "docker: connection refused"
MIGRATION = ExecCommand(target="shop", program="python", pid=4711, since=NOW - 900)


def _state(**changes):
    return msgspec.structs.replace(NOTHING, **changes)


@pytest.mark.parametrize(
    ("state", "over"), [(_state(), True), (_state(left=("m",)), False), (_state(unknown=AWAY), False)]
)
def test_it_is_over_only_when_nothing_is_left_and_every_engine_has_answered(state, *, over):
    assert orders.is_over(state) is over


LEFT = {
    "nothing": {},
    "few": {"left": ("a", "b")},
    "many": {"left": tuple("abcd")},
    "deadline near": {"left": ("a",), "last_deadline": NOW + 20},
    "deadline today": {"left": ("a",), "last_deadline": NOW + 900},
    "deadline another day": {"left": ("a",), "last_deadline": NOW + 9 * 86400},
    "commands": {"commands": (MIGRATION, replace(MIGRATION, program="", pid=4712))},
    "engine away": {"unknown": AWAY},
    "some left, engine away": {"left": ("a",), "unknown": AWAY},
}


@pytest.mark.parametrize("case", LEFT)
def test_what_is_left(case):
    wording.check(orders.left(_state(**LEFT[case])))


def test_a_drain_that_is_kept_is_named():
    drained = _state(earlier="draining since 09:12: bad memory (bob)", until_reboot=True)
    undrained = _state(before="draining since 11:50: new switch (bob)")
    wording.check([orders.drained(drained), orders.over(drained), orders.undrained(undrained)])


@pytest.mark.parametrize("answer", [orders.drained, orders.undrained])
def test_the_previous_drain_is_shown_without_its_end(answer):
    state = _state(left=("a",), before="kernel (bob); UNTIL", before_summary="kernel (bob)")
    state = replace(state, words="") if answer is orders.undrained else state
    assert "UNTIL" not in answer(state)
    assert state.before in answer(replace(state, before_summary="")), "from an older factory"
    wording.check(answer(state))


@pytest.mark.parametrize("until_reboot", [False, True])
def test_a_finished_drain(until_reboot):
    wording.check(orders.over(_state(until_reboot=until_reboot)))


STILL_DRAINING = {
    "drain.by-setting": {"setting": "[factory] draining = true", "outage": "an outage: power"},
    "drain.by-outage": {"outage": "an outage: power"},
    "drain.continues": {"in_settings": "[factory] draining = true"},
}


@pytest.mark.parametrize("code", STILL_DRAINING)
def test_why_a_factory_is_still_draining(code):
    problem = orders.why_still_draining(_state(**STILL_DRAINING[code]))
    assert problem.code == code
    wording.check(problem)


HELD = HoldState(
    factory="f1",
    time=1.0,
    target="atlas",
    here="held on this host since 11:40: bad image (andrew)",
    space="",
    before="",
    changed=True,
)


IN_SPACE = "held across the space"
HOLDS = {
    "held here": {},
    "held in both": {"space": IN_SPACE},
    "released here": {"here": "", "before": HELD.here},
    "released in the space": {"here": "", "before": IN_SPACE, "in_space": True},
    "released here, still held in the space": {"here": "", "space": IN_SPACE, "before": HELD.here},
    "not held here": {"here": "", "changed": False},
    "not held in the space": {"here": "", "changed": False, "in_space": True},
    "not held here, but in the space": {"here": "", "changed": False, "space": IN_SPACE},
}


@pytest.mark.parametrize("case", HOLDS)
def test_the_answer_to_a_hold(case):
    wording.check(held(replace(HELD, **HOLDS[case])))


def test_reasons_cannot_control_the_terminal():
    evil = "\x1b[2J"
    assert "\x1b" not in held(replace(HELD, here=evil, space=evil, before=evil))
    assert "\x1b" not in orders.drained(_state(words=evil, unknown=evil, before=evil))


EMPTY_02 = make_factory("vac02.example.org", machines_running=0, flags=("draining",))
STARTING_03 = make_factory("vac03.example.org", machines_running=0, machines_starting=1)
IDLE_03 = make_factory("vac03.example.org", machines_running=0)
SILENT_EMPTY = make_factory(
    "vac04.example.org", state="silent", machines_running=0, heard_seconds=60.0, flags=("draining",)
)
DEPARTED_FULL = make_factory("vac05.example.org", state="departed", machines_running=2)
NEVER = make_factory("vac06.example.org", state="unknown", machines_running=0)


PROGRESS = {
    "idle": ("idle", (EMPTY_02, IDLE_03, NEVER), True),
    "one starting": ("idle", (EMPTY_02, STARTING_03), False),
    "departed with machines": ("idle", (DEPARTED_FULL,), False),
    "one silent": ("idle", (SILENT_EMPTY, IDLE_03), False),
    "many busy": ("idle", tuple(make_factory(f"vac{n:02}", machines_running=1) for n in range(9)), False),
    "drained": ("drained", (EMPTY_02, scenes.VAC01), True),
    "draining": ("drained", (scenes.DRAINING_02, EMPTY_02), False),
    "draining and silent": ("drained", (EMPTY_02, SILENT_EMPTY), False),
}


@pytest.mark.parametrize("case", PROGRESS)
def test_progress_towards_a_goal(case):
    goal, factories, done = PROGRESS[case]
    now = progress(make_view(factories), goal)
    assert (now.done, now.problem) == (done, None)
    wording.check(now.text)


def test_waiting_for_drained_fails_if_no_factory_is_draining():
    now = progress(scenes.HEALTHY, "drained")
    assert (now.done, now.problem.code) == (False, "wait.none-draining")
    wording.check(now.problem)
