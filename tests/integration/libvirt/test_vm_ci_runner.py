"""The example `ci-runner/vm` with an unchanged Debian guest and a real Gitea. The runner is a stand-in."""

import hashlib
import shutil
import subprocess
import sys

import pytest

from tests.guest.cloud import cloud_image
from tests.integration.ci_runner.example import Example
from tests.integration.ci_runner.gitea_server import Gitea
from tests.integration.examples.site import Site
from tests.integration.libvirt.uplink import SERVER_IPV4
from tools.waiting import until

pytestmark = [
    pytest.mark.slow,
    pytest.mark.engine("gitea"),
    pytest.mark.engine("libvirt"),
    pytest.mark.engine("systemd"),  # what building an image takes
    pytest.mark.timeout(3600),  # minutes to boot, and more if the image has to be built
]

PATIENCE_SECONDS = 1800.0
FILES = f"http://{SERVER_IPV4}:8000"
MAKE_PACKAGE = """
mkdir -p tool/DEBIAN tool/usr/bin
printf '%s: %s\\n' Package tool Version 1 Architecture all Maintainer - Description - >tool/DEBIAN/control
ln -s true tool/usr/bin/tool
dpkg-deb --build tool tool.deb
{ cat tool/DEBIAN/control; echo Filename: tool.deb; stat --format='Size: %s' tool.deb; } >Packages
echo "SHA256: $(sha256sum <tool.deb | cut -d' ' -f1)" >>Packages
"""
VENDOR_DATA = f"""#cloud-config
bootcmd:
- echo "deb [trusted=yes] {FILES} ./" >/etc/apt/sources.list
ssh_genkeytypes: [ed25519]  # an emulated processor takes a minute for an RSA key
"""
HOST = """
[metadata]
vendor_data_file = "{directory}/vendor_data"

[runtimes.libvirt]
uri = "{uri}"
"""


@pytest.fixture(scope="session")
def image():
    """Built before a test enters a network that has no way to Debian's packages."""
    return cloud_image("bookworm")


@pytest.fixture
def site(image, server_address):
    with Site() as made:
        shutil.copy(image, made.directory / "debian.qcow2").chmod(0o644)
        yield made
        for log in made.directory.glob("s/*/state/machines/*/console.log"):
            print(log.read_text(errors="replace"))  # shown if the test fails


@pytest.fixture
def gitea(site):
    return Gitea(site, SERVER_IPV4)


def _start(site, gitea, libvirt, packages):
    """Start a factory with the example, and a server for the runner program and the package `tool`."""
    program = Example(site, gitea).program
    changes = {
        "https://images.example.org/debian-12-genericcloud-amd64.qcow2": f"{site.directory}/debian.qcow2",
        "docker.io apparmor git nodejs": packages,
        "https://files.example.org": FILES,
        "SHA-256 of the download": hashlib.sha256(program.read_bytes()).hexdigest(),
        'patience = "30"': 'patience = "300"',  # the guest is emulated
        "find_work_seconds = 900": "find_work_seconds = 0",
    }
    settings = Example(site, gitea, changes, settings="vm.toml").settings
    subprocess.run(["sh", "-ec", MAKE_PACKAGE], cwd=program.parent, check=True)
    site.serve(sys.executable, "-m", "http.server", "--directory", program.parent, "8000", port=8000)
    (site.directory / "vendor_data").write_text(VENDOR_DATA)
    site.start(HOST.format(directory=site.directory, uri=libvirt.uri) + settings, processors=1)


def _ends_with(site, gitea):
    until(lambda: bool(site.codes()), PATIENCE_SECONDS, "the machine ends")
    site.wait(lambda: gitea.registrations() == 0, "its registration is gone")
    return site.codes()[0]


def test_a_job_runs_with_sudo_and_the_packages_and_its_machine_powers_off(site, gitea, libvirt):
    gitea.submit('test "$(id -un)" = ci && touch ~/file && sudo tool')
    _start(site, gitea, libvirt, "tool")
    assert (_ends_with(site, gitea), gitea.count("success")) == ("200", 1)
    assert site.machines()[0].proven


def test_a_stopped_machine_tells_the_forge_that_its_job_has_failed(site, gitea, libvirt):
    gitea.submit("sleep 3600")
    _start(site, gitea, libvirt, "")
    until(
        lambda: any(one.proven or one.outcome for one in site.machines()), PATIENCE_SECONDS, "it has the job"
    )
    site.stop(site.machines()[0])
    assert (_ends_with(site, gitea), gitea.count("failure")) == ("100", 1)
    assert site.machines()[0].message == "100 asked to end"
