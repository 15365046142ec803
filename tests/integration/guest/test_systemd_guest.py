"""A factory as systemd runs it, on a machine with cgroup version 2 alone: its machines outlive a restart."""

import os
from pathlib import Path

import pytest

from tests.guest.systemd import says
from tools.space.settings import write_file, write_keys
from tools.waiting import until
from vacnet.quantities import size

pytestmark = [
    pytest.mark.slow,
    pytest.mark.timeout(1200, func_only=True),  # where the guest has to be built, that takes its own time
    pytest.mark.engine("systemd"),
]

TOP = Path(__file__).parents[3]
PATIENCE_SECONDS = 300.0
MIB = 1 << 20
SETTINGS = """
[space]
name = "test.example.org"

[factory]
processors = 3
# An emulated processor is always busy.
overload_per_processor = 1000
memory_free_min = "0 MiB"

[runtimes.process]
process_user = "nobody"
"""
TARGET = """
[targets.{name}]
target_share = 1
machine_model = "{model}"
user_data = "/etc/vacnet/files/{script}"
memory_per_processor = "{memory_mib} MiB"
max_machines_per_factory = 1
fizzle_seconds = 600
"""
LIMITS_MIB = {"plain": 64, "contained": 128}
"""Of the targets whose machines work until they are told to finish."""
IMAGE = 'root_image = "/srv/image"\n'
WORK = """#!/bin/sh
touch "$JOBOUTPUTS/job_started"
while [ ! -e "$JOBOUTPUTS/finish" ]; do sleep 1; done
echo "200 done by $VACNET_MACHINE" >"$JOBOUTPUTS/shutdown_message"
"""
GREEDY = """#!/bin/sh
exec python3 -c 'held = bytearray(200 << 20)'
"""
PROGRAM = """#!/usr/bin/python3
from vacnet.cli import main
main()
"""
PATIENT = """[Service]
# All takes ten times as long on an emulated processor.
TimeoutStartSec=600
WatchdogSec=600
"""
MAKE_IMAGE = """cd /srv
mkdir -p image/bin image/dev image/etc image/home image/proc image/root image/sys image/tmp image/var/tmp
cp /bin/busybox image/bin
chroot image /bin/busybox --install -s /bin
"""


@pytest.fixture(scope="module")
def factory(guest, tmp_path_factory):
    """Have vacnet installed and started in the guest."""
    top = tmp_path_factory.mktemp("guest")
    (top / "config/files").mkdir(parents=True)
    targets = (
        TARGET.format(name="plain", model="process", script="work", memory_mib=LIMITS_MIB["plain"]),
        TARGET.format(name="contained", model="apptainer", script="work", memory_mib=LIMITS_MIB["contained"]),
        IMAGE,
        TARGET.format(name="greedy", model="process", script="greedy", memory_mib=64),
    )
    write_file(top / "config/vacnet.toml", SETTINGS + "".join(targets))
    write_keys(top / "config", [os.urandom(32)])
    write_file(top / "config/files/work", WORK)
    write_file(top / "config/files/greedy", GREEDY)
    write_file(top / "vacnet", PROGRAM, mode=0o755)
    write_file(top / "patient.conf", PATIENT)
    python = says(guest, "python3 -c 'import site; print(site.getsitepackages()[0])'")
    guest.copy(TOP / "vacnet", f"{python}/vacnet")
    guest.copy(TOP / "conf/vacnet.service", "/etc/systemd/system/vacnet.service")
    guest.copy(top / "patient.conf", "/etc/systemd/system/vacnet.service.d/patient.conf")
    guest.copy(top / "vacnet", "/usr/local/bin/vacnet")
    guest.copy(top / "config", "/etc/vacnet")
    says(guest, MAKE_IMAGE)
    says(guest, "systemctl daemon-reload && systemctl start vacnet")
    return guest


def working(guest):
    """Return the machines that are at work, by target."""
    begun = guest.run("cd /var/lib/vacnet/machines && ls -d */joboutputs/job_started").output
    machines = [line.partition("/")[0] for line in begun.splitlines()]
    return {target: machine for machine in machines for target in LIMITS_MIB if f"_{target}_" in machine}


def ended(guest, machine, *words):
    """Whether the factory has logged that a machine ended with these words."""
    log = guest.run("journalctl --unit=vacnet --output=cat --grep=machine.ended").output
    return any(machine in line and all(word in line for word in words) for line in log.splitlines())


def test_the_guest_has_systemd_and_cgroup_version_2_alone(guest):
    assert says(guest, "systemctl is-system-running --wait") == "running"
    assert says(guest, "grep -c cgroup /proc/mounts") == "1"
    assert "memory" in says(guest, "cat /sys/fs/cgroup/cgroup.controllers")


def test_machines_are_limited_outlive_a_restart_and_end_with_their_own_words(factory):
    until(
        lambda: working(factory).keys() == LIMITS_MIB.keys(), PATIENCE_SECONDS, "both targets have a machine"
    )
    machines = working(factory)
    for target, machine in machines.items():
        limit = says(factory, f"cat /sys/fs/cgroup/vacnet/*/{machine}/memory.max")
        assert int(limit) == LIMITS_MIB[target] * MIB
    says(factory, "systemctl restart vacnet")
    assert working(factory) == machines
    for machine in machines.values():
        says(factory, f"touch /var/lib/vacnet/machines/{machine}/joboutputs/finish")
        until(lambda one=machine: ended(factory, one, f"200 done by {one}"), PATIENCE_SECONDS, "it has ended")


def test_a_machine_that_takes_too_much_memory_is_ended_and_says_so(factory):
    until(
        lambda: ended(factory, "_greedy_", "600 ", size(64 << 20)),
        PATIENCE_SECONDS,
        "the greedy one has ended",
    )
