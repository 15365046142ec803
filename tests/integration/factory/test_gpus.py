"""A real factory whose /dev has stand-ins for GPUs, with the example of their page."""

import json
import os

import pytest

from tests.integration.factory.test_drain import vacnet
from tests.integration.pages.blocks import ROOT, blocks_of
from tests.integration.process.process_site import busybox_image
from tools.space.space import COMMAND, Space
from tools.waiting import until

pytestmark = [
    pytest.mark.engine("bwrap"),
    pytest.mark.skipif(os.geteuid() != 0, reason="only root can replace /dev"),
]

(EXAMPLE,) = (block.text for block in blocks_of(ROOT / "docs/workers/gpus.md"))
REPORT = """#!/bin/sh
for file in /dev/nvidia[0-9]; do [ -c $file ] && echo >$file && files="$files ${file#/dev/}"; done 2>/dev/null
echo "sees$files as $CUDA_VISIBLE_DEVICES."
exec sleep 600
"""
HOST = """set -e
mount -t tmpfs -o mode=755 none {home}/dev
cp -a /dev/null /dev/zero /dev/full /dev/random /dev/urandom /dev/tty /dev/fd /dev/std* {home}/dev
mkdir -m 1777 {home}/dev/shm {home}/dev/pts
mount --bind /dev/pts {home}/dev/pts
for name in 0 1 2 ctl -uvm; do cp -a /dev/null {home}/dev/nvidia$name; done
mount --move {home}/dev /dev
mount --bind {home}/bin /usr/local/sbin
exec "$@"
"""


class Site:
    """One factory on a host with three GPUs."""

    def __init__(self, home, settings):
        for name in ("dev", "bin"):
            (home / name).mkdir()
        (home / "bin/nvidia-smi").write_text(REPORT)
        (home / "bin/nvidia-smi").chmod(0o755)
        self.space = Space.make(home / "s", 1, processors=8, fragment=settings)
        self.member = self.space.members[0]
        self.command = ("unshare", "--mount", "sh", "-c", HOST.format(home=home), "sh", *COMMAND)

    def start(self):
        self.member.start(self.command)
        self.space.wait_whole()

    def seen(self, count):
        """Wait for so many machines, and return the target of each and what it says, by id."""
        found = {}

        def look():
            found.clear()
            for machine in self.member.client().machines().machines:
                log = self.member.state / "machines" / machine.id / "console.log"
                if log.exists() and (said := log.read_text().partition("sees")[2]).endswith(".\n"):
                    found[machine.id] = machine.target, said.strip(" .\n")
            return len(found) == count

        until(look, 120, f"{count} machines have said what they see")
        return found


def target(name, gpus, more):
    return f"[targets.{name}]\ntarget_share = 1\ngpus = {gpus}\nmax_machines_per_factory = 1\n{more}\n"


PROCESS = 'machine_model = "process"\ncommand = "nvidia-smi"\n'


def test_the_example_gives_each_machine_its_own_gpu_also_after_a_kill(directory):
    site = Site(directory, EXAMPLE + target("plain", 0, PROCESS))
    with site.space:
        site.start()
        before = site.seen(3)
        assert sorted(before.values()) == [
            ("plain", "as"),
            ("train", "nvidia0 as 0"),
            ("train", "nvidia1 as 0"),
        ]
        site.member.kill()
        site.start()
        (second,) = (machine for machine, (_, said) in before.items() if "nvidia1" in said)
        vacnet(site.member, "stop", second, "--reason", "test").check_returncode()
        until(lambda: second not in site.seen(3), 120, "it is replaced")
        assert sorted(site.seen(3).values()) == sorted(before.values())
        assert (
            json.loads(vacnet(site.member, "why", "train", "--json").stdout)["why"]["reason"]["rule"]
            == "fit.none"
        )


@pytest.mark.slow
@pytest.mark.engine("apptainer")
def test_engines_share_the_gpus_and_a_process_without_a_sandbox_gets_the_hosts_numbers(directory):
    exposed = PROCESS + 'sandbox = "none"\nenvironment = { CUDA_VISIBLE_DEVICES = "7" }\n'
    container = (
        f'machine_model = "apptainer"\nroot_image = "{busybox_image(directory)}"\n'
        f'user_data = "{directory}/bin/nvidia-smi"\nenvironment = {{ CUDA_VISIBLE_DEVICES = "7" }}\n'
    )
    site = Site(directory, "[factory]\ngpus = 3\n" + target("first", 1, PROCESS))
    with site.space:
        site.start()
        site.seen(1)
        site.space.settings("second", target("second", 1, container))
        site.seen(2)
        site.space.settings(
            "rest", target("third", 1, exposed) + target("plain", 0, PROCESS + 'sandbox = "none"')
        )
        assert dict(site.seen(4).values()) == {
            "first": "nvidia0 as 0",
            "second": "nvidia0 nvidia1 nvidia2 as 1",
            "third": "nvidia0 nvidia1 nvidia2 as 2",
            "plain": "nvidia0 nvidia1 nvidia2 as -1",
        }
