"""`vacnet health --space`: one line and one exit code for all hosts."""

import json

import pytest
from msgspec.structs import replace

from tests import wording
from tests.support.answer_builders import make_factory, make_view
from tests.support.canned_factory import answering
from tests.support.scenes import NOW
from vacnet.api.space import Trouble
from vacnet.console.health import Thresholds, line
from vacnet.console.host_status import AWAY, status_of
from vacnet.console.needs import Urgency, needs_of
from vacnet.console.space_health import judge_space
from vacnet.problems import Problem
from vacnet.view import space as view

NAMES = tuple(f"wn{number:03}.example.org" for number in range(1, 201))
WELL = make_view(tuple(map(make_factory, NAMES)), troubles=())
MISSING = Problem("host.cannot-start", "batch machines cannot start here: run.sh is missing", "copy it")
NOT_MADE = Trouble(
    name="not-made", target="batch", status="WARNING", factories=NAMES[1:], seconds=600, problems=(MISSING,)
)
RECORD = replace(NOT_MADE, name="record", target="", status="CRITICAL", factories=NAMES[:1])


def with_first(**changes):
    return replace(WELL, factories=(make_factory(NAMES[0], **changes), *WELL.factories[1:]))


OLD = replace(with_first(version="0.18.0"), unreported=NAMES[:1])
REBOOTING = with_first(state="departed", heard_seconds=599.0, detail="it had no machines left")
NOT_BACK = with_first(state="departed", heard_seconds=660.0, detail=view.NOT_BACK)


@pytest.mark.parametrize(
    ("state", "options", "code", "names"),
    [
        (WELL, (), 0, []),
        (replace(WELL, troubles=(NOT_MADE,)), (), 1, ["not-made"]),
        (replace(WELL, troubles=(NOT_MADE,)), ("--level", "not-made=ok"), 0, ["not-made"]),
        (replace(WELL, troubles=(NOT_MADE, RECORD)), (), 2, ["record", "not-made"]),
        (OLD, (), 3, ["unreported"]),
        (OLD, ("--level", "unreported=ok"), 0, ["unreported"]),
        (replace(OLD, troubles=(NOT_MADE,)), (), 1, ["not-made", "unreported"]),
        (with_first(state="silent"), (), 1, ["silent"]),
        (with_first(state="silent"), ("--silent", "2,"), 0, []),
        (REBOOTING, (), 0, ["stopped"]),
        (REBOOTING, ("--level", "stopped=warning"), 1, ["stopped"]),
        (with_first(state="silent", may_be_away=True), (), 0, []),
        (with_first(state="unknown", may_be_away=True), (), 0, []),
        (with_first(state="departed", heard_seconds=660.0, may_be_away=True), (), 0, []),
        (NOT_BACK, (), 1, ["silent"]),
        (NOT_BACK, ("--level", "stopped=ok", "--silent", ",1"), 2, ["silent"]),
        (replace(WELL, troubles=None), (), 3, [""]),
        (WELL, ("--disk-free", "2,1"), 3, [""]),
    ],
)
def test_the_exit_code_is_the_worst_status_of_any_host(vacnet, short_path, state, options, code, names):
    with answering(short_path / "control.sock", {"/v1/space": state}) as socket:
        done = vacnet("health", "--space", "--json", *options, socket=socket)
    assert (done.returncode, [one["name"] for one in json.loads(done.stdout)["findings"]]) == (code, names)


def test_a_stopped_host_needs_somebody_only_once_it_is_overdue():
    (rebooting,), (not_back,) = (needs_of(state, ".example.org") for state in (REBOOTING, NOT_BACK))
    assert (rebooting.urgency, not_back.urgency) == (Urgency.INTENDED, Urgency.WARNING)
    wording.check([not_back.text, *(line(judge_space(one, Thresholds())) for one in (REBOOTING, NOT_BACK))])


@pytest.mark.parametrize("state", ["silent", "departed", "unknown"])
def test_a_host_that_is_away_is_shown_as_that_and_needs_nobody(state):
    space = with_first(state=state, heard_seconds=660.0, may_be_away=True)
    assert (status_of(space.factories[0]), needs_of(space, ".example.org")) == (AWAY, [])
    wording.check(judge_space(space, Thresholds()).summary)


def test_a_line_that_would_be_too_long_names_all_troubles_without_their_remedies():
    troubles = tuple(replace(NOT_MADE, name=f"kind{number}") for number in range(8))
    troubles = tuple(replace(one, problems=(replace(MISSING, remedy=one.name * 50),)) for one in troubles)
    printed = line(judge_space(replace(WELL, troubles=troubles), Thresholds()))
    assert all(printed.count(one.name) == 1 for one in troubles)


@pytest.mark.usefixtures("utc")
def test_the_same_trouble_on_many_hosts_is_one_line_with_since():
    state = replace(OLD, troubles=(NOT_MADE,), time=NOW)
    needs = [f"{need.who}: {need.text}" for need in needs_of(state, ".example.org")]
    assert len(needs) == 2
    wording.check([*needs, line(judge_space(state, Thresholds()))])
