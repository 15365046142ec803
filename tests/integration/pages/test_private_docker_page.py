"""The example of the page on a machine's own Docker works, with a mirror in place of Docker Hub."""

import pytest

from tests.integration.pages.blocks import ROOT, Block, blocks_of
from tests.integration.private.world import OUTSIDE, Mirror, own_world

pytestmark = [pytest.mark.slow, pytest.mark.engine("private-docker")]

HOST = f'[runtimes.process]\nprocess_user = "nobody"\n[defaults]\nregistry_mirror = "http://{OUTSIDE}:5000"\n'


def test_a_machine_ends_with_the_message_of_its_container(make_site):
    with own_world() as world:
        with world.outside():
            world.serve(Mirror())
        site = make_site()
        site.words["busybox"] = "tiny"
        site.do(Block("vacnet config init --space vac.example.org"))
        site.do(Block(HOST, file="/etc/vacnet/conf.d/host.toml"))
        site.do(Block("systemctl enable --now vacnet"))
        *_, ended = map(site.do, blocks_of(ROOT / "docs/workers/sandbox.md"))
        assert "300 hello from a container" in ended
        doctor = site.do(Block("vacnet doctor --json --config /etc/vacnet || true"))
        assert "process.services" in doctor
