"""Unchanged Debian guests under a real factory, from the manual's user_data to the shutdown message."""

import re
import shutil
import socket
import subprocess
from contextlib import contextmanager
from pathlib import Path

import pytest

from tests.guest.cloud import cloud_image
from tests.integration.libvirt import ipv6_frames
from tests.integration.libvirt.uplink import HOST_IPV6, PORT, SERVER_IPV4, SERVER_IPV6
from tools.space import Space
from tools.waiting import until
from vacnet.api.answers import StopOrder
from vacnet.machines.driver import IPV6_NETWORK

pytestmark = [
    pytest.mark.slow,
    pytest.mark.engine("libvirt"),
    pytest.mark.engine("systemd"),  # what building an image takes
    pytest.mark.timeout(3600),  # minutes to boot, and more if the image has to be built
]

PATIENCE_SECONDS = 900.0
PAGE = Path(__file__).parents[3] / "docs/grid-sites/virtual-machines.md"
USER_DATA = PAGE.read_text().split("```yaml\n")[1].split("```")[0]
VENDOR_DATA = """#cloud-config
bootcmd:  # on an unused card, an address as NetworkManager would add it
- ip link add spare type bridge && ip address add 169.254.7.7/16 scope link dev spare
ssh_genkeytypes: [ed25519]  # an emulated processor takes a minute for an RSA key
"""
# These two run early, which saves half of the boot.
PROOF_ALONE = """#cloud-config
bootcmd:
- curl --upload-file /etc/hostname http://169.254.169.253/joboutputs/job_started
"""
WITHOUT_NETWORK = """#cloud-config
bootcmd:
- grep job_id /run/cloud-init/instance-data.json >/dev/console; poweroff --force
"""
BY_NAME = f"""#cloud-config
bootcmd:
- printf '%s server\\n' {SERVER_IPV4} {SERVER_IPV6} >>/etc/hosts
- python3 -c "import urllib.request as r; r.urlopen('http://server:{PORT}/', timeout=60)"
- poweroff --force
"""
"""Python tries the addresses in the order that the guest prefers."""
WITH_RANDOM_ADDRESS = BY_NAME.replace(
    "bootcmd:",
    f"bootcmd:\n- ip address add {IPV6_NETWORK[0xABCD]}/64 nodad dev $(ls /sys/class/net | grep ^e)",
)
SENDING_FRAMES = f"""#cloud-config
bootcmd:
- |
  python3 - <<END
  import socket
  card = socket.socket(socket.AF_PACKET, socket.SOCK_RAW)
  card.bind(("$(ls /sys/class/net | grep ^e)", 0))
  for frame in {[frame.hex() for frame in ipv6_frames.FRAMES]}:
      card.send(bytes.fromhex(frame))
  END
- poweroff --force
"""
SETTINGS = """
[metadata]
root_public_key = "{root}/key.pub"
vendor_data_file = "{root}/vendor_data"

[runtimes.libvirt]
uri = "{uri}"
{runtime}

[targets.debian]
target_share = 1
machine_model = "vm"
root_image = "{root}/debian.qcow2"
user_data = "{root}/user_data"
disk_gb_per_processor = 5
{target}
"""
BOTH_RELEASES = pytest.mark.parametrize("image", ["bookworm", "trixie"], indirect=True)


@pytest.fixture(scope="session")
def image(request):
    """Built before a test enters a network that has no way to Debian's packages."""
    return cloud_image(getattr(request, "param", "bookworm"))


class Machine:
    """The first machine of a factory."""

    def __init__(self, factory, key):
        self.client, self._key = factory.client(), key
        until(lambda: bool(self.client.machines(1).machines), PATIENCE_SECONDS, "there is a machine")
        self.id = self.client.machines(1).machines[0].id
        self._proof = factory.state / "machines" / self.id / "joboutputs/job_started"

    def state(self):
        return next(one for one in self.client.machines(10).machines if one.id == self.id)

    def log(self, *, follow=False):
        return b"".join(self.client.log(self.id, tail=None, follow=follow)).decode(errors="replace")

    def wait_for_work(self):
        until(self._proof.exists, PATIENCE_SECONDS, "its job has started")

    def last_message(self):
        self.log(follow=True)  # until it has ended
        return self.state().message

    def as_root(self, command):
        options = ("BatchMode=yes", "StrictHostKeyChecking=no", "UserKnownHostsFile=/dev/null")
        ssh = ["ssh", "-F", "none", "-i", self._key, *(f"-o{one}" for one in options), "root@169.254.169.0"]
        return subprocess.check_output([*ssh, command], stdin=subprocess.DEVNULL, text=True)


@pytest.fixture
def boot(image, inside, root, libvirt):
    shutil.copy(image, root / "debian.qcow2")
    (root / "debian.qcow2").chmod(0o644)
    (root / "vendor_data").write_text(VENDOR_DATA)
    subprocess.run(["ssh-keygen", "-q", "-t", "ed25519", "-N", "", "-f", root / "key"], check=True)

    @contextmanager
    def booted(user_data=USER_DATA, *, runtime="", target=""):
        (root / "user_data").write_text(user_data)
        settings = SETTINGS.format(root=root, uri=libvirt.uri, runtime=runtime, target=target)
        with Space.make(root / "s", 1, processors=1, fragment=settings) as space:
            space.start()
            machine = Machine(space.member(1), root / "key")
            try:
                yield machine
            finally:
                print(machine.log(), space.member(1).last_words())  # shown if the test fails

    return booted


@BOTH_RELEASES
def test_debian_does_its_work_and_ends_by_itself(boot):
    with boot() as machine:
        machine.wait_for_work()
        said = machine.as_root("hostname -f; ip -4 -brief address show spare scope global; ld.so --help")
        assert said.split()[0] == machine.state().name
        assert "169.254.7.7/32" in said
        assert "x86-64-v2 (supported, searched)" in said
        assert re.fullmatch("200 had [0-9]+ seconds left", machine.last_message())
        assert "Linux version" in machine.log()
        assert "\x1b" not in machine.log()


@BOTH_RELEASES
def test_debian_leaves_its_own_message_when_it_is_stopped(boot):
    with boot() as machine:
        machine.wait_for_work()
        machine.client.stop(machine.id, StopOrder(reason="a test"))
        assert machine.last_message() == "100 stopped in the middle of a job"


@pytest.mark.parametrize(
    "options", [{"runtime": 'network = "user"'}, {"target": 'metadata = "seed"'}], ids=["user-mode", "seed"]
)
def test_debian_starts_its_work_with_a_seed_disk(boot, options):
    with boot(PROOF_ALONE, **options) as machine:
        machine.wait_for_work()


def test_debian_without_a_network_finds_its_features_on_the_seed_disk(boot):
    with boot(WITHOUT_NETWORK, target='network = "none"') as machine:
        assert f'"job_id": "{machine.state().uuid}"' in machine.log(follow=True)


@BOTH_RELEASES
@pytest.mark.parametrize(
    "options",
    [{}, {"target": 'metadata = "seed"'}, {"runtime": 'ipv6 = true\nnetwork = "user"'}],
    ids=["service", "seed", "user-mode"],
)
def test_debian_prefers_ipv6_and_reaches_a_server_through_nat(boot, uplink, options):
    with boot(BY_NAME, **{"runtime": "ipv6 = true", **options}) as machine:
        machine.log(follow=True)
    assert uplink.requests == {"/": HOST_IPV6}


def test_debian_uses_its_own_ipv6_address_although_it_has_a_random_one_too(boot, uplink):
    with boot(WITH_RANDOM_ADDRESS, runtime="ipv6 = true") as machine:
        machine.log(follow=True)
    assert uplink.requests == {"/": HOST_IPV6}


def test_forged_addresses_and_advertisements_of_a_guest_never_reach_the_bridge(boot):
    every_protocol = 3
    with (
        boot(SENDING_FRAMES, runtime="ipv6 = true") as machine,
        socket.socket(socket.AF_PACKET, socket.SOCK_RAW) as listener,
    ):
        until(lambda: machine.state().state == "running", PATIENCE_SECONDS, "it is on the bridge")
        (bridge,) = (name for _, name in socket.if_nameindex() if re.fullmatch("vn[0-9a-f]{10}", name))
        listener.bind((bridge, every_protocol))
        listener.settimeout(PATIENCE_SECONDS)
        arrived, last = [], list(ipv6_frames.PASSED)[-1]
        while last not in arrived:
            if name := listener.recv(1 << 16).partition(ipv6_frames.MARK)[2]:
                arrived.append(name.decode())
    assert arrived == list(ipv6_frames.PASSED)
