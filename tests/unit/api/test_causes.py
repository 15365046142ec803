"""Each cause is told once, and what follows from it is not told."""

import pytest
from msgspec.structs import replace

from tests import wording
from tests.support import past
from tests.support.answer_builders import make_factory, make_target, make_view
from tests.support.scenes import NOW
from vacnet.api.answers import Condition
from vacnet.api.causes import causes_of
from vacnet.api.space import Trouble
from vacnet.api.status import Status
from vacnet.console.health import Thresholds, judge, line
from vacnet.console.needs import needs_of
from vacnet.console.space_health import judge_space
from vacnet.problems import Problem

HOSTS = ("wn01", "wn02", "wn03")
DEAD = "Redis at 10.0.0.5:6379 does not answer"


def trouble(name, target="", text="it fails", code="some.code", **changes):
    problems = (Problem(code, text, "repair it"),)
    made = Trouble(
        name=name, target=target, status="WARNING", factories=HOSTS, seconds=600, problems=problems
    )
    return replace(made, **changes)


def outage(target, words=DEAD, **changes):
    return trouble("queues", target, words, "queue.unreachable", **changes)


def not_made(target, why):
    return trouble("not-made", target, f"{target} machines cannot start here: {why}")


DISK = trouble("disk", factories=HOSTS[:1])
LOW = trouble("disk-free", factories=HOSTS[:1], status="CRITICAL")
RECORD = trouble("record", code="disk.full", factories=HOSTS[:1], status="CRITICAL", said_by=HOSTS[0])
DAMAGED = trouble("record", code="record.damaged", factories=HOSTS[:1], said_by=HOSTS[0])
CASES = {
    "one server": ([outage("a"), outage("b", factories=HOSTS[1:])], [[0, 1]]),
    "two servers": ([outage("a"), outage("b", "Redis at other:6379 does not answer")], [[0], [1]]),
    "its consequences": ([trouble("machines", "a"), outage("a"), trouble("minimum", "a")], [[1, 0, 2]]),
    "another target fails": ([outage("a"), trouble("machines", "b")], [[0], [1]]),
    "it failed before": ([outage("a"), trouble("jobs", "a", seconds=700)], [[0], [1]]),
    "it fails on other hosts": (
        [outage("a", factories=HOSTS[:1]), trouble("workers", "a", factories=HOSTS[1:])],
        [[0], [1]],
    ),
    "no consequence": ([outage("a"), trouble("oom-kills", "a")], [[0], [1]]),
    "a work_command explains nothing": ([trouble("queues", "a"), trouble("machines", "a")], [[0], [1]]),
    "one mount": ([not_made("a", "/data is missing"), not_made("b", "/data is missing")], [[0, 1]]),
    "two mounts": ([not_made("a", "/a is missing"), not_made("b", "/b is missing")], [[0], [1]]),
    "a full disk": ([RECORD, LOW, DISK], [[2, 0, 1]]),
    "a full disk without a veto": ([RECORD, LOW], [[1, 0]]),
    "another host's disk": ([replace(RECORD, factories=HOSTS[1:]), DISK], [[0], [1]]),
    "a damaged record": ([DAMAGED, DISK], [[0], [1]]),
    "a critical consequence goes first": ([trouble("keys"), DISK, RECORD], [[1, 2], [0]]),
}


@pytest.mark.parametrize(("troubles", "groups"), CASES.values(), ids=CASES)
def test_troubles_are_grouped_by_their_cause(troubles, groups):
    assert [[troubles.index(part) for part in one.parts] for one in causes_of(troubles)] == groups


def test_a_shared_cause_has_all_hosts_and_the_longest_time():
    (cause,) = causes_of([outage("b", factories=HOSTS[:1], seconds=5), outage("a", factories=HOSTS[2:])])
    assert (cause.targets, cause.trouble.factories, cause.trouble.seconds) == (("a", "b"), HOSTS[::2], 600)


def space_with(*troubles):
    return replace(make_view(tuple(map(make_factory, HOSTS)), troubles=troubles), time=NOW, targets=())


@pytest.mark.usefixtures("utc")
def test_a_dead_server_is_one_message_that_names_it_within_80_columns():
    state = space_with(*map(outage, ("mail", "shop", "video", "reports")), trouble("machines", "mail"))
    result = judge_space(state, Thresholds())
    (need,) = needs_of(state, "")
    assert (len(result.findings), len(result.messages)) == (5, 1)
    assert DEAD in line(result)[:80]
    assert need.text.index(DEAD) == 0
    wording.check([line(result), need.text])


@pytest.mark.usefixtures("utc")
@pytest.mark.parametrize("elsewhere", [0, 7])
def test_the_jobs_of_a_dead_server_are_not_counted_as_none(elsewhere):
    targets = make_target("mail", waiting=None), make_target("shop", waiting=elsewhere)
    result = judge_space(replace(space_with(outage("mail")), targets=targets), Thresholds())
    assert result.performance.endswith("jobs_waiting=U;;;0")
    wording.check(result.summary)


@pytest.mark.usefixtures("utc")
def test_a_cause_that_targets_share_comes_before_a_few_of_their_names():
    state = space_with(*(not_made(f"app{number}", "/data is missing") for number in range(6)))
    (need,) = needs_of(state, "")
    assert need.text.startswith("/data is missing (")
    wording.check(line(judge_space(state, Thresholds())))


@pytest.mark.parametrize(
    ("levels", "messages"),
    [
        ({"machines": Status.CRITICAL}, [("queues", Status.CRITICAL)]),
        ({"queues": Status.OK}, [("machines", Status.WARNING), ("queues", Status.OK)]),
    ],
)
def test_the_level_of_a_consequence_still_counts(levels, messages):
    result = judge_space(space_with(outage("a"), trouble("machines", "a")), Thresholds(severities=levels))
    assert [(one.name, one.status) for one in result.messages] == messages


def test_the_health_of_one_host_tells_each_cause_once():
    troubles = (outage("a"), outage("b"), trouble("machines", "a"), DISK)
    conditions = tuple(
        Condition(name=one.name, target=one.target, words="", problem=one.problems[0]) for one in troubles
    )
    full = replace(past.health(trouble="it is full", words="it is full"), conditions=conditions)
    for code, names in (("disk.full", ["disk", "queues"]), ("record.damaged", ["record", "queues", "disk"])):
        result = judge(replace(full, trouble_code=code), Thresholds())
        assert [one.name for one in result.messages] == names
