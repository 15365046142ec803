"""A site switches from Vac or Vcycle by the commands of its page."""

from __future__ import annotations

from pathlib import Path

import pytest

from tests.integration.pages.blocks import blocks_of
from tests.support.toy_cloud import toy_cloud
from tools.space.space import CHECKOUT, free_ports
from tools.waiting import until

*FROM_VAC, FROM_VCYCLE = blocks_of(CHECKOUT / "docs/grid-sites/coming-from-vac.md")


@pytest.mark.medium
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
    told = [site.do(block) for block in FROM_VAC]
    assert len(told) == 3
    assert "vo" in told[-1].partition("\n  target")[2]


@pytest.mark.slow
def test_a_project_switches_from_vcycle_as_the_page_says(make_site, home: Path) -> None:
    site = make_site()
    site.words["/etc/vcycle."] = f"{home}/vcycle."
    (home / "user_data").write_text("#cloud-config\n")
    (home / "vcycle.conf").write_text(
        "[space toy]\napi = openstack\nflavor_names = medium\n"
        f"[machinetype toy vo]\ntarget_share = 1\nroot_image = image:blank\nuser_data = {home}/user_data\n"
    )
    credentials = home / ".config/openstack"
    credentials.mkdir(parents=True)
    with toy_cloud(credentials) as cloud:
        site.do(FROM_VCYCLE)
        address = f"127.0.0.1:{free_ports(1)[0]}"
        with (site.run_directory / "override.toml").open("a") as settings:
            settings.write(f'[metadata]\nlisten = "{address}"\nurl = "http://{address}"\n')
        for block in FROM_VAC[1:]:
            site.do(block)
        until(lambda: bool(cloud.created), 120, "a server is created")
        assert cloud.flavors[cloud.created[0]["flavorRef"]]["name"] == "medium"
