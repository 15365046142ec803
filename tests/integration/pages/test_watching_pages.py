"""The commands of the pages on monitoring, the dashboard and simulations run beside a real factory."""

from __future__ import annotations

import json
import re
from dataclasses import replace

import pytest

from tests.integration.pages.blocks import Block, blocks_of
from tests.integration.pages.site_of_page import PageSite
from tools.space.space import CHECKOUT

pytestmark = pytest.mark.slow

DOCS = CHECKOUT / "docs"
SETTINGS = """
space.name = "vac.example.org"
factory.processors = 4
runtimes.process.process_user = "nobody"
defaults = { machine_model = "process", user_data = "/etc/vacnet/job", memory_per_processor = "64 MiB" }
targets.lhcb-prod.target_share = 1
targets.rq.target_share = 1
targets.dask.target_share = 1
"""
SACCT = """#!/bin/sh
echo '101|1767600000|600|1|500'
echo '102|1767690000|600|1|500'
echo '103|1767690060|600|8|500'
echo '104|1767690120|600|8|501'
"""
"""A job on the first day; a small one and two large ones on the second."""


@pytest.fixture
def site(make_site) -> PageSite:
    made = make_site()
    made.do(Block(SETTINGS, file="/etc/vacnet/vacnet.toml"))
    made.do(Block("#!/bin/sh\nexec sleep 3600\n", file="/etc/vacnet/job"))
    made.do(Block("vacnet key new /etc/vacnet/space.key\nvacnet config check\nsystemctl enable --now vacnet"))
    return made


def test_prometheus_and_grafana_get_their_files(site: PageSite) -> None:
    site.words["/etc/prometheus"] = str(site.home)
    for block in blocks_of(DOCS / "operating/monitoring.md"):
        if block.section == "Prometheus":
            site.do(block)
    (factory,) = json.loads((site.home / "vacnet.json").read_text())
    assert [target.rpartition(":")[0] for target in factory["targets"]] == [site.name]
    assert "VacnetFactoryDown" in (site.home / "vacnet.rules.yml").read_text()
    assert json.loads((site.home / "grafana.json").read_text())["panels"]


def test_the_plot_is_saved(site: PageSite) -> None:
    for block in blocks_of(DOCS / "operating/dashboard.md"):
        site.do(block)
    assert "<svg" in (site.home / "month.svg").read_text()


@pytest.mark.timeout(600)
def test_the_simulations_run(site: PageSite) -> None:
    site.do(Block(SACCT, file=f"{site.home}/bin/sacct"))
    changed, waits, yielding, _, _, replayed = (
        site.do(replace(block, file=block.file and str(site.home / block.file)))
        for block in blocks_of(DOCS / "operating/simulate.md")
    )
    assert _column(changed, "lhcb-prod", "asked") == "93.8%"
    assert int(_column(waits, "ci", "started")) > 0
    assert int(_column(yielding, "rq", "yielded")) > 0
    assert [_column(replayed, target, "jobs") for target in ("single", "multi")] == ["1", "2"]


@pytest.mark.timeout(600)
def test_a_factory_is_put_in_reserve_and_its_delay_is_simulated(site: PageSite) -> None:
    *_, simulated = (site.do(block) for block in blocks_of(DOCS / "operating/overflow.md"))
    before, after = re.findall(r"^cloud +\S+ +(\S+) +(\S+)", simulated, re.MULTILINE)[0]
    assert float(before) > float(after)


def _column(printed: str, target: str, title: str) -> str:
    """Return a cell of the first table, whose numbers are aligned to the right."""
    head, row, *_ = re.findall(rf"^(?:TARGET|{target}) .*", printed, re.MULTILINE)
    return row[: head.index(title) + len(title)].split()[-1]
