"""A target whose machines fail everywhere is called failing on every host of a space, large or small."""

from __future__ import annotations

import pytest

from tests.simulation.decide_space import HOUR, play, target
from tests.simulation.payloads import Scripted, says, works
from vacnet.view.space import view_of

HOSTS = 6
BROKEN_SECONDS = 600.0
"""When the proxy of the site goes down."""


def _failing(hosts, course, seconds=HOUR / 2):
    """Return how many hosts call the target failing in the end."""
    wanted = target("wanted", backoff=10)
    _counts, world = play(
        lambda: {"wanted": Scripted(course)}, (wanted,), factories=hosts, processors=4, seconds=seconds
    )
    return sum(view_of(node.agent, node.now).targets[0].failing for node in world.nodes)


@pytest.mark.slow
@pytest.mark.parametrize("code", [600, 500, 700])
@pytest.mark.parametrize("hosts", [1, HOSTS])
@pytest.mark.fuzz(but=["1-600", "6-500", "6-700"])
def test_every_host_sees_that_machines_fail_wherever_they_are_tried(hosts, code):
    def course(_host, now, _rng):
        return works(120.0) if now < BROKEN_SECONDS else says(code)

    assert _failing(hosts, course) == hosts


@pytest.mark.medium
@pytest.mark.parametrize("hosts", [1, pytest.param(HOSTS, marks=pytest.mark.slow)])
def test_an_empty_queue_is_never_called_so(hosts):
    def course(host, now, _rng):
        broken = host.startswith("factory0.") and hosts > 1
        return works(120.0) if now < BROKEN_SECONDS else says(600 if broken else 300)

    assert _failing(hosts, course) == 0
