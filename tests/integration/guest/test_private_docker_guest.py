"""A machine with its own Docker under the packaged unit: Debian 13, systemd and cgroup version 2."""

import shutil
from pathlib import Path

import pytest

from tests.engines.act import ACT
from tests.engines.gitea import GITEA
from tests.guest.packaged import packaged_image
from tests.guest.systemd import booted, says
from tests.integration.ci_runner import job_images, two_workflows
from tools.engine import tiny_archive
from tools.space.space import CHECKOUT
from tools.waiting import until

pytestmark = [
    pytest.mark.slow,
    pytest.mark.timeout(2400, func_only=True),  # an emulated processor, and perhaps a guest to build
    pytest.mark.engine("systemd"),
]

PATIENCE_SECONDS = 900.0
WORKFLOWS_SECONDS = 3000.0
HOST_FILES = {
    "/etc/vacnet/conf.d/host.toml": """
[factory]
processors = PROCESSORS
overload_per_processor = 1000     # an emulated processor is always busy
memory_free_min = "0 MiB"
disk_free_min = "0 MiB"

[runtimes.process]
process_user = "vacpayload"
""",
    "/etc/systemd/system/vacnet.service.d/test.conf": "[Service]\nTimeoutStartSec=600\nWatchdogSec=180\n",
}
JOB_FILES = {
    "/etc/vacnet/conf.d/targets.toml": """
[targets.job]
target_share = 1
machine_model = "process"
user_data = "/etc/vacnet/files/job"
private_docker = true
memory_per_processor = "500 MiB"
""",
    "/etc/vacnet/files/job": """#!/bin/sh -e
docker import /srv/tiny.tar tiny
echo served >page
docker run -d --init -p 5432:80 -v "$HOME:/www:ro" tiny httpd -f -h /www
docker run --rm --user "$(id -u)" -v "$HOME:/job" tiny touch /job/written
while sleep 1; do busybox wget -qO- 127.0.0.1:5432/page >>"$JOBOUTPUTS/answers" || true; done
""",
}
MACHINES = "/var/lib/vacnet/machines"


def start_factory(guest, files, processors):
    says(guest, "chmod 666 /dev/net/tun")  # the guest has no udev, which would do this
    # Docker gives containerd 15 s to start. An emulated processor is slowest the first time.
    says(guest, "containerd --version && dockerd --version")
    says(guest, "vacnet config init --space vac.example.org")
    for place, text in (HOST_FILES | files).items():
        content = text.replace("PROCESSORS", str(processors))
        says(guest, f"mkdir -p $(dirname {place}) && cat >{place} <<'END'\n{content}END")
    says(guest, "systemctl daemon-reload && systemctl enable --now vacnet")


def wait_for(guest, command):
    try:
        until(lambda: guest.run(command, seconds=PATIENCE_SECONDS).code == 0, PATIENCE_SECONDS, command)
    except TimeoutError as error:
        error.add_note(guest.run(f"tail {MACHINES}/*/*.log; journalctl -u vacnet -n 30").output)
        raise


def test_the_engine_is_in_the_machines_cgroup_outlives_a_restart_and_leaves_nothing():
    with booted(packaged_image()) as guest:
        guest.run("cat >/srv/tiny.tar", given=tiny_archive())
        start_factory(guest, JOB_FILES, processors=1)
        answers = f"{MACHINES}/*/joboutputs/answers"
        wait_for(guest, f"grep served {answers}")
        cgroups = says(guest, "ps -o cgroup:200= -C dockerd,slirp4netns,httpd,user_data").split()
        assert len(cgroups) >= 4
        (cgroup,) = {one.removeprefix("0::") for one in cgroups}
        assert says(guest, f"cat /sys/fs/cgroup{cgroup}/memory.max") == str(500 << 20)

        says(
            guest,
            f"systemctl kill --signal=KILL --kill-whom=main vacnet; systemctl restart vacnet; rm {answers}",
        )
        wait_for(guest, f"grep served {answers}")
        assert says(guest, f"ls {MACHINES}") == cgroup.rpartition("/")[2]

        says(guest, "vacnet drain --reason test --now --wait")
        wait_for(guest, f"test ! -e /sys/fs/cgroup{cgroup} -a ! -e {MACHINES}/*/system")
        assert says(guest, "ps -o pid= -C dockerd,containerd,slirp4netns,httpd || true") == ""


@pytest.mark.timeout(2 * WORKFLOWS_SECONDS, func_only=True)
@pytest.mark.engine("gitea")
@pytest.mark.engine("act")
@pytest.mark.engine("registry")
def test_two_workflows_use_one_port_build_images_and_leave_nothing(tmp_path, record_property):
    job_images.make_layers(tmp_path / "layers")
    with booted(packaged_image(), memory_mib=6144) as guest:
        guest.copy(tmp_path / "layers", "/srv/ci/layers")
        guest.copy(Path(shutil.which("docker-registry")), "/usr/local/bin/docker-registry")
        for program in (GITEA, ACT):
            guest.copy(program, str(program))
        for source in two_workflows.SOURCES:
            guest.copy(CHECKOUT / source, f"/root/{source}")
        assert says(guest, "stat --file-system --format=%T /sys/fs/cgroup") == "cgroup2fs"
        start_factory(guest, {}, processors=2)
        command = f"cd /root && python3 -m {two_workflows.__name__} vacnet /etc/vacnet /srv/ci --slow-gitea"
        answer = guest.run(command, seconds=WORKFLOWS_SECONDS)
        logs = f"tail -n 40 {MACHINES}/*/*.log; journalctl -u vacnet -n 30"
        assert answer.code == 0, answer.output + guest.run(logs).output
    record_property("told", f"two workflows on cgroup v2: {'; '.join(answer.output.splitlines())}")
