"""A push is refused only if it leaves a changed target that no host can start."""

import pytest

from vacnet.command_errors import CommandError
from vacnet.host.pushes import Push
from vacnet.problems import Problem
from vacnet.site.push.destination import Destination
from vacnet.site.push.far.messages import CANNOT_START, History, Starts, TargetStart, Tree, Version
from vacnet.site.push.plan import Goal, Plan
from vacnet.site.push.unstartable import StartRule

OBSTACLES = (Problem("test.obstacle", "something is missing"),)
FIT = Starts((TargetStart("mail"),))
BROKEN = Starts((TargetStart("mail", OBSTACLES),))
TOO_SMALL = Starts((TargetStart("mail", OBSTACLES, is_unsuited=True),))
OTHER_BROKEN = Starts((TargetStart("mail"), TargetStart("video", OBSTACLES)))
UNCHECKED = Starts(unchecked="an older release")


def plan_with(*findings):
    """Return a push to the hosts `f0`, `f1` and so on, which have found these things."""
    hosts = [Destination(f"f{number}", connect=pytest.fail) for number in range(len(findings))]
    for host, starts in zip(hosts, findings, strict=True):
        host.starts = starts
    return Plan(
        goal=Goal.PUSH,
        own=hosts[0],
        others=tuple(hosts[1:]),
        tree=Tree({}),
        push=Push(generation=1, id="0" * 16, time=0.0, author="admin"),
        history=History((Version(1, "0" * 64),)),
        contents=(),
        due=tuple(hosts),
    )


def refusing(plan, **rule):
    return [host.name for host in StartRule(**rule).refusals(plan)]


@pytest.mark.parametrize(
    ("findings", "hosts"),
    [
        pytest.param([FIT, FIT], [], id="all can start it"),
        pytest.param([FIT, BROKEN], [], id="one cannot"),
        pytest.param([BROKEN, TOO_SMALL, FIT], [], id="only one can"),
        pytest.param([BROKEN, BROKEN], ["f0", "f1"], id="none can"),
        pytest.param([TOO_SMALL, TOO_SMALL], ["f0", "f1"], id="it fits nowhere"),
        pytest.param([FIT, OTHER_BROKEN], ["f1"], id="the only host of another target cannot start that"),
        pytest.param([BROKEN, UNCHECKED], [], id="a host that has not checked may be able"),
    ],
)
def test_which_hosts_refuse_a_push_to_the_whole_site(findings, hosts):
    assert refusing(plan_with(*findings)) == hosts


@pytest.mark.parametrize(
    ("findings", "hosts"),
    [
        pytest.param([TOO_SMALL, TOO_SMALL], [], id="it may fit on the other hosts"),
        pytest.param([TOO_SMALL, BROKEN], ["f0", "f1"], id="it is broken where it fits"),
    ],
)
def test_which_hosts_refuse_a_push_to_named_hosts(findings, hosts):
    assert refusing(plan_with(*findings), names_hosts=True) == hosts


def test_a_target_may_fit_on_a_host_that_was_not_reached():
    plan = plan_with(TOO_SMALL, Starts())
    plan.others[0].error = CommandError("test.unreachable", "no route")
    assert refusing(plan) == []


def test_the_admin_can_allow_it():
    assert refusing(plan_with(BROKEN), allows_unstartable=True) == []


def test_a_refusal_has_its_own_code():
    assert [one.code for one in StartRule().refusals(plan_with(BROKEN)).values()] == [CANNOT_START]
