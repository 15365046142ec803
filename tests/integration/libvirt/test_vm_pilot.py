"""Unchanged Debian guests as pilots that write no `job_started`. A boot takes as much CPU time as a job."""

import http.server
import shutil
import threading
import time

import pytest

from tests.guest.cloud import cloud_image
from tests.integration.examples.site import Site
from tests.integration.libvirt.uplink import SERVER_IPV4
from tools.waiting import until

pytestmark = [
    pytest.mark.slow,
    pytest.mark.engine("libvirt"),
    pytest.mark.engine("systemd"),  # what building an image takes
    pytest.mark.timeout(3600),  # minutes to boot, and more if the image has to be built
]

PATIENCE_SECONDS = 1500.0
PROCESSORS = 4
EMPTY_PILOTS = 2
RECOGNISED_SECONDS = 120
USER_DATA = """#cloud-config
ssh_genkeytypes: [ed25519]  # an emulated processor takes a minute for an RSA key
runcmd:
- |
  if curl --fail --silent {queue}; then
      while :; do :; done
  fi
  echo "300 no work" >/run/shutdown_message
  curl --upload-file /run/shutdown_message http://169.254.169.253/joboutputs/
power_state: {{mode: poweroff, timeout: 30}}
"""
SETTINGS = """
[runtimes.libvirt]
uri = "{uri}"

[targets.pilots]
target_share = 1
machine_model = "vm"
root_image = "{directory}/debian.qcow2"
user_data = "{directory}/user_data"
disk_gb_per_processor = 5
memory_per_processor = "1 GiB"
fizzle_seconds = 3600  # so that no guest proves itself by this age, however slowly it boots
"""


class Queue(http.server.HTTPServer):
    """It gives its job to the first guest that asks after `has_job` was set."""

    has_job = False
    taken_at = 0.0


class _Handler(http.server.BaseHTTPRequestHandler):
    def do_GET(self):
        queue = self.server
        gets_job = queue.has_job and not queue.taken_at
        if gets_job:
            queue.taken_at = time.time()
        self.send_response(200 if gets_job else 404)
        self.end_headers()


@pytest.fixture(scope="session")
def image():
    """Built before a test enters a network that has no way to Debian's packages."""
    return cloud_image("bookworm")


@pytest.fixture
def queue(image, server_address):
    with Queue((SERVER_IPV4, 0), _Handler) as server:
        thread = threading.Thread(target=server.serve_forever)
        thread.start()
        yield server
        server.shutdown()
        thread.join()


@pytest.fixture
def site(image, queue, libvirt):
    with Site() as made:
        shutil.copy(image, made.directory / "debian.qcow2").chmod(0o644)
        user_data = USER_DATA.format(queue=f"http://{SERVER_IPV4}:{queue.server_port}")
        (made.directory / "user_data").write_text(user_data)
        made.start(SETTINGS.format(directory=made.directory, uri=libvirt.uri), processors=PROCESSORS)
        yield made
        print(*made.machines(), made.factories[0].last_words(), sep="\n")  # shown if the test fails


def wait_for(condition, what):
    until(condition, PATIENCE_SECONDS, what, poll_seconds=1)


def most_at_once(machines):
    return max(sum(other.created <= one.created < other.ended for other in machines) for one in machines)


def test_booting_fills_no_host_and_a_job_is_recognised_within_two_minutes(site, queue, record_property):
    wait_for(lambda: EMPTY_PILOTS <= len(site.codes()) == len(site.machines()), "all guests have ended")
    empty = site.machines()
    used = ", ".join(f"{one.cpu_seconds:.0f} s" for one in empty)
    record_property("told", f"{len(empty)} guests started for an empty queue; their CPU time: {used}")
    assert set(site.codes()) == {"300"}
    assert most_at_once(empty) < PROCESSORS

    queue.has_job = True
    wait_for(lambda: queue.taken_at, "the next probe has the job")
    wait_for(lambda: len(site.machines()) > len(empty) + 1, "another guest starts")
    seconds = site.machines()[len(empty) + 1].created - queue.taken_at
    record_property("told", f"another guest started {seconds:.0f} s after the first began its job")
    assert 0 < seconds < RECOGNISED_SECONDS
