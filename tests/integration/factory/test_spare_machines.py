"""Real factories with process machines that wait ready for jobs."""

from pathlib import Path

import pytest

from tests.integration.factory.test_drain import running, vacnet
from tests.integration.factory.test_queues_live import NO_SANDBOX, ONE_JOB, PATIENCE_SECONDS, Queue
from tools.space import settings
from tools.space.space import Space
from tools.waiting import until
from vacnet.outcomes import Kind

WAITS = """\
[ -e "$JOBFEATURES/spare_machines" ] || exit 1
echo "$VACNET_UUID" >>{queue}/taken/.booted
until job=$(ls {queue}/waiting | head -1) && [ "$job" ] && mv {queue}/waiting/$job {queue}/taken/; do
    sleep 0.1
done
echo "$VACNET_UUID" >{queue}/taken/.by
: >"$JOBOUTPUTS/job_started"
echo "200 done" >"$JOBOUTPUTS/shutdown_message"
"""


@pytest.mark.medium
def test_a_spare_machine_takes_the_job_is_replaced_and_gives_way_to_another_target(directory):
    ready, other = Queue(directory, "ready", WAITS), Queue(directory, "other", ONE_JOB)
    fragment = f"{NO_SANDBOX}{ready.asked}spare_machines = 2\n{other.asked}"
    with Space.make(directory / "s", 2, processors=2) as space:
        book = ready.path / "taken" / ".booted"

        def booted():
            return book.read_text().split() if book.exists() else []

        def targets():
            return sorted(one.target for member in space.members for one in running(member))

        space.start()
        settings.add(space.member(1), "targets", fragment)  # two that begin at the same moment may both start
        until(lambda: len(booted()) == 2, PATIENCE_SECONDS, "two machines wait")
        settings.add(space.member(2), "targets", fragment)
        before = booted()
        ready.submit(1)
        until(lambda: len(booted()) == 3 and targets() == ["ready"] * 2, PATIENCE_SECONDS, "one is replaced")
        assert (ready.path / "taken" / ".by").read_text().strip() in before
        assert vacnet(space.members[0], "health", "--space").returncode == 0

        other.submit(4)
        other.wait_until_taken()
        (other.path / "finish").touch()
        until(lambda: targets() == ["ready"] * 2, PATIENCE_SECONDS, "the spare machines are back")
        for member in space.members:
            assert vacnet(member, "drain", "--reason", "test", "--wait", "--timeout", "50").returncode == 0
        ended = [one for member in space.members for one in member.client().machines(ended=99).machines]
        assert {one.outcome for one in ended if one.target == "ready"} == {Kind.OK, Kind.NEUTRAL}


@pytest.mark.slow
def test_an_admin_can_stop_a_spare_machine_that_is_being_stopped_and_might_run_on(directory):
    ready = Queue(directory, "ready", "trap '' TERM\ntouch {queue}/taken/.booted\nsleep 600\n")
    fragment = f"{NO_SANDBOX}{ready.asked}spare_machines = 1\ngrace_seconds = 20\n"
    with Space.make(directory / "s", 1, fragment=fragment) as space:
        space.start()
        (member,) = space.members
        until((ready.path / "taken" / ".booted").exists, PATIENCE_SECONDS, "a machine waits")
        (machine,) = member.client().machines().machines
        vacnet(member, "drain", "--reason", "test")
        until(lambda: not running(member), PATIENCE_SECONDS, "it is being stopped")
        assert vacnet(member, "stop", machine.id, "--reason", "enough").returncode == 0
        Path(machine.directory, "joboutputs", "job_started").touch()
        until(lambda: not member.client().machines().machines, PATIENCE_SECONDS, "it has ended")
