"""A worker that dies of its stop signal is reported wherever an admin looks, also on another host."""

import pytest

from tests.integration.factory.test_drain import vacnet
from tools.space.space import Space
from tools.waiting import until
from vacnet.api.conditions import Topic

pytestmark = pytest.mark.slow

PATIENCE_SECONDS = 180.0
TARGET = """
[targets.shop]
target_share = 1
command = "/bin/sleep 1000"
work_command = "/bin/echo 0 1"
spare_machines = 1
fizzle_seconds = 12
memory_per_processor = "16 MiB"
"""


def test_health_and_why_on_another_host_give_the_remedy(directory):
    with Space.make(directory / "s", 2, fragment=TARGET) as space:
        space.start()

        def has_worker(member):
            return any(one.started for one in member.client().machines(0).machines)

        until(lambda: any(map(has_worker, space.members)), PATIENCE_SECONDS, "a worker runs")
        other, host = sorted(space.members, key=has_worker)
        vacnet(host, "target", "hold", "shop", "--reason", "test")
        until(lambda: "stop_signal" in vacnet(other, "why", "shop").stdout, PATIENCE_SECONDS, "why shows it")
        assert Topic.STOP_SIGNAL in vacnet(other, "health", "--space").stdout
