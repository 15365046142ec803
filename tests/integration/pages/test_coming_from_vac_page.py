"""A site switches from Vac by the commands of its page."""

from __future__ import annotations

from pathlib import Path

from tests.integration.pages.blocks import blocks_of
from tools.space.space import CHECKOUT

DOCS = CHECKOUT / "docs"


def test_a_site_switches_from_vac_as_the_page_says(make_site, home: Path) -> None:
    site = make_site()
    site.words["/etc/vac."] = f"{home}/vac."
    settings = "[settings]\nvac_space = vac01.example.org\nfactories = .\nsingularity_user = nobody\n"
    (home / "vac.conf").write_text(settings)
    (home / "vac.d").mkdir()
    target = (
        "[machinetype vo]\nmachine_model = docker\nroot_image = docker://debian:12\nuser_data = /bin/true\n"
    )
    (home / "vac.d" / "vo.conf").write_text(target)
    told = [site.do(block) for block in blocks_of(DOCS / "coming-from-vac.md")]
    assert len(told) == 3
    assert "vo" in told[-1].partition("\n  target")[2]
