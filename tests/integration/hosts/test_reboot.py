"""A host with the package, systemd and Docker reboots while a process and a container have a job.

The jobs need the network, and a broker on the same host. They last until the test lets them finish.
"""

from __future__ import annotations

import json
import shutil
import tempfile
from pathlib import Path

import pytest

from tests.integration.pages.debian_hosts import SECONDS, DebianHosts
from tests.package import built_package
from tools.waiting import until

pytestmark = [pytest.mark.slow, pytest.mark.engine("nspawn"), pytest.mark.timeout(1200)]

WORKERS = {"process", "container"}
NOTES = "srv/broker/notes"
NSPAWN_OPTIONS = (
    f"--bind-ro={Path(__file__).with_name('reboot')}:/srv/reboot",
    "--system-call-filter=@keyring bpf",  # for runc
)


@pytest.fixture(scope="module")
def installed():
    home = Path(tempfile.mkdtemp(prefix="vn-", dir="/var/tmp"))
    with DebianHosts(home, 1, NSPAWN_OPTIONS) as hosts:
        hosts.callback(shutil.rmtree, home)  # runs last
        hosts.boot("docker.io", "podman", "busybox-static", "python3-venv", "bubblewrap")
        shutil.copy(built_package(), hosts.first.root / "srv/vacnet.deb")
        hosts.first.shell("dpkg --install /srv/vacnet.deb && sh /srv/reboot/set-up")
        yield hosts.first


@pytest.fixture
def host(installed):
    """Both workers have a job."""
    if installed.is_off:
        boot(installed)
    wait_until_both(installed, "begun")
    return installed


def boot(host):
    for note in (host.root / NOTES).iterdir():
        note.unlink()
    host.boot()


def workers_that(host, did):
    return {name for name in WORKERS if (host.root / NOTES / f"{name}-{did}").exists()}


def wait_until_both(host, did):
    until(lambda: host.is_off or workers_that(host, did) == WORKERS, SECONDS, f"both workers have {did}")


def begin_reboot(host):
    host.run("systemctl reboot")  # the shutdown may end this command
    host.wait_for("vacnet machines", "stopping.*stopping")
    wait_until_both(host, "signalled")


def finish_jobs(host):
    (host.root / NOTES / "finish").touch()
    until(lambda: host.is_off, SECONDS, "the host is off")


def test_doctor_says_that_a_shutdown_waits(host):
    findings = json.loads(host.run("vacnet doctor --json 2>/dev/null").stdout)["findings"]
    assert [one["code"] for one in findings if one["about"] == "shutdown"] == ["shutdown.waits"]


def test_systemd_waits_for_docker_longer_than_any_grace_period(host):
    assert host.shell("systemctl show --value --property=TimeoutStopUSec docker") == "1h 5min\n"


@pytest.mark.parametrize(
    "command",
    [
        "systemctl restart vacnet-shutdown",
        "systemctl stop 'vacnet*' && systemctl start vacnet",
        "dpkg --install /srv/vacnet.deb",
    ],
)
def test_a_restart_or_upgrade_signals_no_worker(host, command):
    host.shell(command)
    host.wait_for("systemctl is-active vacnet-shutdown && vacnet machines", "running.*running")
    assert workers_that(host, "signalled") == set()


@pytest.mark.parametrize(
    "before",
    [
        pytest.param("true", id="running factory"),
        pytest.param("systemctl stop vacnet", id="stopped factory"),
        pytest.param("systemctl kill --kill-who=main --signal=STOP vacnet", id="hung factory"),
    ],
)
def test_jobs_finish_during_a_reboot(host, before):
    host.shell(before)
    begin_reboot(host)
    finish_jobs(host)
    assert workers_that(host, "finished") == WORKERS


def test_a_drained_host_finishes_its_jobs_and_keeps_its_drain(host):
    host.shell("vacnet drain --reason 'new disk'")
    wait_until_both(host, "signalled")
    begin_reboot(host)
    finish_jobs(host)
    assert workers_that(host, "finished") == WORKERS
    boot(host)
    host.wait_for("vacnet space --once --json", "new disk")
    host.shell("vacnet undrain")
    wait_until_both(host, "begun")


@pytest.mark.parametrize("command", ["restart docker", "stop vacnet docker"])
def test_a_worker_that_is_exiting_finishes_its_job_when_docker_stops(host, command):
    host.shell("vacnet drain --reason upgrade --until-reboot")
    wait_until_both(host, "signalled")
    dockerd = host.shell("systemctl show --value --property=MainPID docker").strip()
    container = host.shell("docker ps --quiet").strip()
    host.shell(f"systemctl --no-block {command}")
    has_stopped = f"test ! -e /proc/{dockerd}"
    host.wait_for(f"{has_stopped} || journalctl --boot --identifier=vacnet | grep {container}", "")
    (host.root / NOTES / "finish").touch()
    host.wait_for(has_stopped, "")
    host.shell("systemctl start docker")
    host.run("systemctl reboot")  # so that the next test has new workers
    finish_jobs(host)
    assert workers_that(host, "finished") == WORKERS


def test_a_worker_that_docker_is_stopping_finishes_its_job_despite_a_drain(host):
    host.shell("systemctl --no-block restart docker")
    until(lambda: workers_that(host, "signalled"), SECONDS, "Docker has sent its signal")
    host.shell("vacnet drain --reason upgrade --until-reboot")
    wait_until_both(host, "signalled")
    host.wait_for("vacnet machines", "leaving")
    (host.root / NOTES / "finish").touch()
    host.shell("systemctl start docker")  # waits for the restart
    host.run("systemctl reboot")
    finish_jobs(host)
    assert workers_that(host, "finished") == WORKERS


@pytest.fixture
def podman_host(host):
    """Tests that use this come last, because the host stays with Podman."""
    host.shell("test -e /etc/vacnet/conf.d/podman.toml || sh /srv/reboot/use-podman")
    wait_until_both(host, "begun")
    return host


@pytest.mark.parametrize(
    "before",
    [
        pytest.param("true", id="running factory"),
        # Nothing shows that Podman's service will stay; by default, it exits after five seconds.
        pytest.param("systemctl stop vacnet; sleep 15", id="stopped factory"),
    ],
)
def test_a_job_in_podman_finishes_during_a_reboot(podman_host, before):
    podman_host.shell(before)
    begin_reboot(podman_host)
    finish_jobs(podman_host)
    assert workers_that(podman_host, "finished") == WORKERS
