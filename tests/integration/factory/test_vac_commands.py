"""Vac 3's own commands, asking factories of vacnet over UDP."""

from __future__ import annotations

import re

import pytest

from tests.unit.factory.vac_client import VacClient
from tools.space import settings
from tools.space.space import free_ports
from tools.waiting import until

PATIENCE_SECONDS = 60.0


@pytest.mark.slow  # a real factory starts machines
def test_the_commands_of_vac_show_a_factory_with_its_machines(make_space):
    space = make_space(1)
    member, (port,) = space.members[0], free_ports(1)
    settings.add(member, "vac", f'[vacquery]\nlisten = "127.0.0.1:{port}"\nspace = "vac01.example.org"\n')
    member.start()
    vac = VacClient("vac01.example.org", {member.name: port})

    def running():
        return sum("Running" in line for line in vac.machines())

    until(lambda: running() == 2, PATIENCE_SECONDS, "two machines are shown")
    name = r"factory1-0[0-9]     worker           Running     1 \?\?"
    for line in vac.machines():
        assert re.fullmatch(rf"{name}  0\.00 hrs \d+\.\d%\s+ *\d+\.\d%", line)
    assert vac.rounds == 1  # nothing was missing after the first
    assert vac.machinetype("worker") == ['factory1  2    2.0 - "-"']
    (factory,) = vac.factories()
    assert re.fullmatch(r'factory1  2/4  2/4 +[\d.]+ +\d+ +\d+ +\d+/ *\d+ "vacnet [\d.]+"', factory)
