"""A factory and its virtual machine at a shutdown; a script stands in for `systemctl`."""

import os
import signal
from pathlib import Path

import pytest

from tests.integration.factory.test_drain import PATIENCE_SECONDS
from tests.integration.factory.test_host_shutdown import (
    recorded_messages,
    start_job,
    wait_for_exit,
    was_signalled,
)
from tests.integration.libvirt.vm_space import vm_space
from tools.waiting import until

pytestmark = [pytest.mark.engine("libvirt"), pytest.mark.slow]  # Linux boots without KVM

FINISHES_ITS_JOB = """#!/bin/busybox sh
button=$(grep -A 4 LNXPWRBN /proc/bus/input/devices | grep -o 'event[0-9]*')
exec 3</dev/input/$button
: | put job_started
head -c 24 <&3 >/dev/null  # one event
: | put signalled
until get /machinefeatures/finish; do sleep 0.2; done
echo '200 done' | put shutdown_message
"""


@pytest.fixture
def factory(libvirt, inside, root, guest, system_state):
    (root / "work").write_text(FINISHES_ITS_JOB)
    target = f'root_image = "{guest}"\nuser_data = "{root}/work"\nmemory_per_processor = "96 MiB"\n'
    with vm_space(root, libvirt, {"worker": target}) as stage:
        yield stage.members[0]


def test_a_guest_reaches_the_metadata_server_in_its_grace_period_and_its_message_is_recorded(factory):
    machine = start_job(factory, grace_seconds=600)
    os.kill(factory.pid, signal.SIGTERM)
    until(lambda: was_signalled(machine), PATIENCE_SECONDS, "the guest has reported its power button")
    assert factory.client().drain_state().left == (machine.id,)
    Path(machine.directory, "machinefeatures/finish").write_text("yes")
    wait_for_exit(factory)
    assert recorded_messages(factory) == ["200 done"]
