"""The trial worker of `--wait`, on real factories whose queue is empty."""

import json

import pytest

from tests.integration.factory.test_drain import running, vacnet
from tests.integration.factory.test_restart import BROKEN, PATIENCE_SECONDS, TARGET, WORKER, script  # noqa: F401
from tools.waiting import until

pytestmark = pytest.mark.slow


@pytest.fixture
def fragment(script):  # noqa: F811
    return TARGET.format(files=script.parent, count=0)


def restart(space):
    done = vacnet(space.member(1), "target", "restart", "shop", "--wait", "--timeout", "120", "--json")
    return done.returncode, [one["has_run"] for one in json.loads(done.stdout or "{}").get("targets", ())]


def test_a_restart_tries_one_worker_on_another_host_and_fails_if_that_crashes(make_space, script):  # noqa: F811
    space = make_space(2)
    space.start()
    vacnet(space.member(1), "drain", "--reason", "repair")
    assert restart(space) == (0, [True])
    until(lambda: not running(space.member(2)), PATIENCE_SECONDS, "the worker has left")
    assert len(space.member(2).client().machines(ended=9).machines) == 1

    script.write_text(BROKEN)
    assert restart(space)[0] == 1
    script.write_text(WORKER)
    assert restart(space) == (0, [True])


def test_a_target_that_is_held_or_drained_on_each_host_stays_untested(make_space):
    space = make_space(2)
    space.start()
    vacnet(space.member(1), "drain", "--reason", "repair")
    vacnet(space.member(2), "target", "hold", "shop", "--reason", "later")
    assert restart(space) == (0, [False])
