"""`vacnet logs` with the consoles of real virtual machines."""

import json
import subprocess
import sys

import pytest

from tests.integration.faults.engine_space import PATIENCE_SECONDS
from tests.integration.libvirt.vm_space import BEGUN, begun, sector, vm_space
from tests.unit.cli.conftest import PROGRAM
from tools.waiting import until

pytestmark = [pytest.mark.engine("libvirt"), pytest.mark.slow]


def test_following_a_target_shows_the_console_of_each_of_its_machines_once(libvirt, inside, root):
    output = root / "output"
    with vm_space(root, libvirt, {"short": sector(root, 1)}) as stage:
        stage.space.start()
        (member,) = stage.members

        def booted():
            return sorted(one.id for one in member.client().machines(100).machines if begun(member, one))

        def shown():
            lines = (json.loads(line) for line in output.read_text().split("\n")[:-1])
            return sorted(line["id"] for line in lines if BEGUN in line["line"])

        until(lambda: len(booted()) >= 2, PATIENCE_SECONDS, "one machine has ended")
        words = ["logs", "short", "--since", "1h", "--follow", "--json", "--socket", member.socket]
        with output.open("w") as file:
            follower = subprocess.Popen([sys.executable, "-c", PROGRAM, *words], stdout=file)
        try:
            until(lambda: len(shown()) >= 4, PATIENCE_SECONDS, "later machines are shown")
            stage.make_nothing_new()
            until(lambda: shown() == booted(), PATIENCE_SECONDS, "each machine is shown once")
        finally:
            follower.terminate()
            follower.wait()
