"""Real factories with pilots that write no `job_started`."""

import subprocess
from itertools import pairwise

import pytest

from tests.releases import RELEASES, start_from
from tools.space.space import CHECKOUT, COMMAND
from tools.waiting import until
from vacnet.api.evidence import EvidenceKind

pytestmark = [pytest.mark.slow, pytest.mark.timeout(900)]

PATIENCE_SECONDS = 300
BACKOFF_SECONDS = 3
PROBES = 5
ALL_ENDED = 1000
BUSY_PILOT = (CHECKOUT / "tests/integration/pilots/steady_job").read_text()
EMPTY_PILOT = """\
#!/bin/sh
sleep 1
echo "300 no work" >"$JOBOUTPUTS/shutdown_message"
"""


@pytest.fixture
def fragment(directory):
    return f"""
[targets.pilots]
target_share = 1
machine_model = "process"
user_data = "{directory}/work"
fizzle_seconds = 3600
backoff_seconds = {BACKOFF_SECONDS}
backoff_max_seconds = {BACKOFF_SECONDS}
memory_per_processor = "64 MiB"
"""


def machines(space):
    found = (one for member in space.members for one in member.client().machines(ALL_ENDED).machines)
    return sorted(found, key=lambda one: one.created)


def wait_for_machines(space, count):
    until(lambda: len(machines(space)) >= count, PATIENCE_SECONDS, f"{count} pilots start", poll_seconds=0.5)


def test_a_busy_pilot_lets_others_start_long_before_fizzle_seconds(make_space, directory):
    (directory / "work").write_text(BUSY_PILOT)
    space = make_space(1, processors=2)
    space.start()
    wait_for_machines(space, 2)
    assert machines(space)[0].evidence.kind == EvidenceKind.LASTING_USE
    command = [*COMMAND[:-2], "machines", "--socket", space.member(1).socket]
    assert "works:" in subprocess.check_output(command, text=True)


def test_a_target_without_work_gets_one_probe_for_each_back_off_beside_the_last_release(
    make_space, directory
):
    (directory / "work").write_text(EMPTY_PILOT)
    space = make_space(2)
    start_from(RELEASES[-1].commit, space.member(1), directory)
    space.start()
    earlier = len(machines(space))  # until they met, each factory may have probed for itself
    wait_for_machines(space, earlier + PROBES + 1)
    probes = machines(space)[earlier : earlier + PROBES]
    assert {one.message for one in probes} == {"300 no work"}
    pauses = [second.created - first.ended for first, second in pairwise(probes)]
    assert min(pauses) >= BACKOFF_SECONDS - 1  # `created` is in whole seconds
