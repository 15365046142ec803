"""A factory and its container at a shutdown; a script stands in for `systemctl`."""

import os
import signal
import time

import pytest

from tests.integration.factory.test_drain import PATIENCE_SECONDS, finish
from tests.integration.factory.test_host_shutdown import (
    FINISHES_ITS_JOB,
    recorded_messages,
    start_job,
    wait_for_exit,
    was_signalled,
)
from tests.integration.process.process_site import busybox_image
from tools.space.space import Space
from tools.waiting import until

pytestmark = pytest.mark.engine("apptainer")

TARGET = """
[targets.worker]
target_share = 1
machine_model = "apptainer"
root_image = "{image}"
user_data = "{work}"
memory_per_processor = "96 MiB"
"""


@pytest.fixture
def factory(root, system_state):
    (root / "work").write_text(FINISHES_ITS_JOB)
    target = TARGET.format(image=busybox_image(root), work=root / "work")
    with Space.make(root / "s", 1, name=f"t{time.time_ns() // 1000}", fragment=target) as space:
        yield space.member(1)


def test_a_container_gets_its_signal_and_the_factory_waits_for_the_message_of_its_job(factory):
    machine = start_job(factory, grace_seconds=600)
    os.kill(factory.pid, signal.SIGTERM)
    until(lambda: was_signalled(machine), PATIENCE_SECONDS, "the container has its signal")
    assert factory.client().drain_state().left == (machine.id,)
    finish(machine)
    wait_for_exit(factory)
    assert recorded_messages(factory) == ["200 done"]
