"""An engine that missed the end of a container shows it running for ever: its processes tell the truth."""

import os
import subprocess

import pytest

from tests.unit.drivers.docker_samples import ended
from vacnet.drivers.docker import monitor
from vacnet.drivers.docker.monitor import Monitor
from vacnet.drivers.docker.status import ContainerEvidence, describe
from vacnet.machines.driver import Usage

HERE = "/"
"""As a container's id: it is in the path of every cgroup."""


@pytest.fixture
def zombie():
    """A process that has ended and that nobody has waited for, as of a container whose shim hangs."""
    with subprocess.Popen(["true"]) as process:
        os.waitid(os.P_PID, process.pid, os.WEXITED | os.WNOWAIT)
        yield process.pid


@pytest.fixture
def reaped():
    with subprocess.Popen(["true"]) as process:
        pass
    return process.pid


@pytest.fixture
def containers(tmp_path):
    return Monitor(tmp_path)


def running(pid):
    return ended(id=HERE, machine_id=f"100_t_{pid:02d}", status="running", pid=pid, ended_wall=None)


@pytest.mark.parametrize("which", ["zombie", "reaped"])
def test_an_end_that_the_engine_missed_is_reported_after_a_while(containers, which, request, monkeypatch):
    gone = running(request.getfixturevalue(which))
    containers.measure(running(os.getpid()))
    assert containers.correct(gone).running, "the engine may still tell it, with the exit code"
    monkeypatch.setattr(monitor, "MISSED_SECONDS", 0.0)
    assert containers.correct(running(os.getpid())).running
    seen = describe(containers.correct(gone), ContainerEvidence())
    assert (seen.running, seen.began, seen.exit_code, seen.lost) == (False, True, None, "")
    assert seen.ended_wall is not None


def test_a_container_that_can_no_longer_be_measured_keeps_its_totals_only_for_its_end(containers, reaped):
    gone = running(reaped)
    observed = containers.of(gone.machine_id)
    observed.usage = Usage(7.0, 900)
    assert containers.measure(gone) == Usage()
    assert observed.usage.cpu_seconds == 7.0


def test_the_cpu_time_is_unknown_if_a_containers_cgroup_counts_only_memory(containers, tmp_path):
    container = running(os.getpid())
    observed = containers.of(container.machine_id)
    observed.pid = container.pid
    observed.cgroups = [str(tmp_path)]
    (tmp_path / "memory.usage_in_bytes").write_text("900")
    assert containers.measure(container) == Usage(None, 900)


def test_processes_of_an_engine_elsewhere_are_not_missed(containers, reaped, monkeypatch):
    """As behind a forwarded socket, or in another namespace of processes."""
    monkeypatch.setattr(monitor, "MISSED_SECONDS", 0.0)
    containers.measure(running(reaped))
    assert containers.correct(running(reaped)).running
