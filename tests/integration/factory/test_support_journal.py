"""What `vacnet support` takes from a real journal."""

import os
import subprocess
import tarfile
from contextlib import ExitStack, closing
from pathlib import Path

import psutil
import pytest

from tests.engines.dockerd import Daemon
from tests.engines.journald import Journald
from tools.space.space import COMMAND
from tools.waiting import until

pytestmark = pytest.mark.engine("journald")

# It stays until its input ends, because journald looks up a sender's unit after it has got the line.
FACTORY = """
import socket, sys
print("factory.started", flush=True)
socket.socket(socket.AF_UNIX, socket.SOCK_DGRAM).sendto(
    b"VACNET_TARGET=shop\\nMESSAGE=a customer's data\\n", "/run/systemd/journal/socket"
)
sys.stdin.read()
"""


@pytest.fixture
def unit():
    """Yield the cgroup by which journald knows a process as the unit's."""
    tree = next(one.mountpoint for one in psutil.disk_partitions(all=True) if one.fstype == "cgroup2")
    group = Path(tree, f"test{os.getpid()}.slice", "vacnet.service")
    group.mkdir(parents=True)
    yield group
    group.rmdir()
    group.parent.rmdir()


def test_the_archive_has_the_factorys_log_without_the_output_of_workers(unit, tmp_path):
    with ExitStack() as stack:
        inside = stack.enter_context(closing(Daemon(tmp_path))).inside([])  # only for its name spaces
        journal = Journald(inside)
        journal.start()
        stack.callback(journal.stop)
        as_unit = ["sh", "-c", f'echo $$ >{unit}/cgroup.procs && exec systemd-cat "$@"', "-"]
        command = [*inside, *as_unit, COMMAND[0], "-c", FACTORY]
        stack.enter_context(subprocess.Popen(command, stdin=subprocess.PIPE))
        until(lambda: len(journal.entries("--unit=vacnet")) == 2, 60, "the journal has both lines")
        for words in (["config", "init", "--space", "test.example"], ["support", tmp_path / "report.tar.gz"]):
            subprocess.run([*inside, *COMMAND[:3], *words, "--config", tmp_path / "etc"], check=True)
    with tarfile.open(tmp_path / "report.tar.gz") as archive:
        text = archive.extractfile("report/journal.txt").read().decode()
    assert "factory.started" in text
    assert "customer" not in text
