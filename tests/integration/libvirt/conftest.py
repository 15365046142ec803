"""One libvirt for all tests of virtual machines, and for each a site of its own in its network name space."""

import os
import shutil
import subprocess
import tempfile
from pathlib import Path

import pytest

from tests.engines.libvirtd import Libvirt
from tests.engines.network_of import network_of
from tests.engines.probe import probe_libvirt
from tests.integration.libvirt.uplink import SERVER_IPV4, connected
from tests.integration.libvirt.vm_site import Site
from tests.left_out import leave_out


@pytest.fixture(scope="session")
def libvirt():
    """A libvirt that tests may kill; whoever does starts it again."""
    if problem := probe_libvirt():
        leave_out("libvirt", problem)
    home = Path(tempfile.mkdtemp(prefix="vn-"))
    home.chmod(0o711)
    made = Libvirt(home)
    try:
        made.start()
        yield made
    finally:
        made.close()
        shutil.rmtree(home)


@pytest.fixture
def root():
    # Not tmp_path: QEMU's user has to get there.
    made = Path(tempfile.mkdtemp(prefix="vn-"))
    made.chmod(0o711)
    yield made
    shutil.rmtree(made)


@pytest.fixture
def inside(libvirt):
    with network_of(libvirt.holder):
        yield


@pytest.fixture
def uplink(inside):
    with connected() as made:
        yield made


@pytest.fixture
def server_address(inside):
    """Let machines reach the test's own servers at `SERVER_IPV4`, which later tests need for their uplink."""
    subprocess.run(["ip", "address", "add", SERVER_IPV4, "dev", "lo"], check=True)
    yield
    subprocess.run(["ip", "address", "delete", f"{SERVER_IPV4}/32", "dev", "lo"], check=True)


@pytest.fixture
def guest():
    return Path(os.environ["VACNET_TEST_GUEST"])


@pytest.fixture
async def site(inside, root, libvirt, guest):
    libvirt.start()  # a test that killed it may have failed before it started it again
    made = Site(root, libvirt, guest)
    yield made
    await made.close()
