"""The example of the page on health checks passes, fails after the edit, and is replaced."""

import json

import pytest

from tests.integration.pages.blocks import ROOT, Block, blocks_of
from vacnet.api.space import WorkerHealth

pytestmark = pytest.mark.slow


def test_an_adopted_worker_that_fails_its_edited_check_is_replaced(make_site):
    site = make_site()
    site.do(Block("vacnet config init --space vac.example.org"))
    site.do(Block('[runtimes.process]\nprocess_user = "nobody"\n', file="/etc/vacnet/conf.d/host.toml"))
    site.do(Block("systemctl enable --now vacnet"))
    target, passes, edit, fails = blocks_of(ROOT / "docs/workers/busy-workers.md")
    site.do(target)
    site.do(passes)
    site.do(Block("systemctl disable --now vacnet; systemctl enable --now vacnet"))
    listed = site.do(Block("vacnet machines --space --json", until=f'"{WorkerHealth.HEALTHY}"'))
    (machine,) = json.loads(listed)["machines"]
    site.do(edit)
    events = site.do(fails).splitlines()
    assert machine["id"] in next(line for line in events if "machine.unhealthy" in line)
    assert not any("target.revised" in line for line in events)
