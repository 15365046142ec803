"""A real factory outlives a bug in one target's decision."""

import sys

import pytest

from tests.integration.factory.conftest import target_in
from tests.integration.factory.test_drain import finish, running, vacnet
from tools.space.space import Space, SpaceError
from tools.waiting import until

pytestmark = pytest.mark.medium

RUN = """
from vacnet.agent.space_target import SpaceTarget
from vacnet.cli import main

def update(self, *arguments, real=SpaceTarget.update):
    if self.local.target.name == "unlucky" and self.local.proof_at:
        raise ZeroDivisionError
    return real(self, *arguments)

SpaceTarget.update = update
main()
"""


def of(member, target):
    return {one.id: one for one in running(member) if one.target == target}


def test_other_targets_and_machines_carry_on_health_warns_and_a_test_would_fail(directory):
    worker = target_in(directory)
    space = Space.make(directory / "s", 1, fragment=worker + worker.replace(".worker]", ".unlucky]"))
    (member,) = space.members
    try:
        member.start((sys.executable, "-c", RUN, "run", "--config"))
        until(lambda: "Traceback" in member.log.read_text(), 60, "the bug is logged")
        until(lambda: len(of(member, "worker")) == 2, 60, "the other target grows")
        before = of(member, "worker")
        finish(next(iter(before.values())))
        until(lambda: of(member, "worker").keys() - before.keys(), 60, "its machines are replaced")
        until(lambda: "ZeroDivisionError" in vacnet(member, "health").stdout, 60, "health shows it")
        assert len(of(member, "unlucky")) == 1
    finally:
        with pytest.raises(SpaceError):
            space.down()
