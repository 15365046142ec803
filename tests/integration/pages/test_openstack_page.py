"""The commands of docs/operating/openstack.md fill an imitated project, and leave it empty."""

from __future__ import annotations

import base64
import shlex
import sys
from pathlib import Path

import pytest

from tests.integration.pages.blocks import Block, blocks_of
from tests.integration.pages.site_of_page import PATIENCE_SECONDS, PROGRAM, PageSite
from tests.support.toy_cloud import SECRET, toy_cloud
from tools.space.space import CHECKOUT, free_ports
from tools.waiting import until

VACNET = f"""#!/bin/sh
unset STATE_DIRECTORY VACNET_SOCKET
exec {shlex.join([sys.executable, "-c", PROGRAM])} "$@"
"""
"""Finds its factory only by `--config`."""
SYSTEMCTL = """#!/bin/sh
case "$*" in
    daemon-reload) ;;
    "enable --now vacnet-cloud")
        vacnet run --config /etc/vacnet-cloud >>log 2>&1 &
        echo $! >pid
        until vacnet machines --config /etc/vacnet-cloud >/dev/null 2>&1; do kill -0 $! || exit 1; done ;;
    "disable --now vacnet-cloud")
        kill $(cat pid) && rm pid
        while [ -e /var/lib/vacnet-cloud/control.sock ]; do sleep 0.1; done ;;
    *) exit 1 ;;
esac
"""


def _prepare(site: PageSite, keystone: str) -> None:
    """Give the host the settings of a space, and lead the page's places and addresses to the test's."""
    metadata, peer = (f"127.0.0.1:{port}" for port in free_ports(2))
    site.words |= {
        "/etc/openstack": f"{site.home}/.config/openstack",
        "/etc/systemd/system": str(site.home),
        "/var/lib/vacnet-cloud": str(site.state),
        "https://keystone.example.org:5000": keystone,
        "SECRET": SECRET,
        "0.0.0.0:8886": f"127.0.0.1:{site.port}",
        '"192.0.2.10:8995"': f'"{metadata}"\nurl = "http://{metadata}"',
        "vac01.example.org": peer,
    }
    (site.run_directory / "override.toml").unlink()
    site.do(Block("vacnet config init --space vac.example.org"))
    site.do(Block(VACNET, file=f"{site.home}/bin/vacnet"))
    site.do(Block(SYSTEMCTL, file=f"{site.home}/bin/systemctl"))


@pytest.mark.slow
def test_a_project_is_set_up_and_removed_as_the_page_says(make_site, tmp_path: Path) -> None:
    site = make_site()
    credentials, *steps, removal = blocks_of(CHECKOUT / "docs/operating/openstack.md")
    with toy_cloud(tmp_path) as cloud:
        cloud.add_image("debian-12")
        _prepare(site, f"{cloud.url}/identity")
        site.do(credentials)
        site.do(Block(f"chmod 600 {credentials.file}"))
        for block in steps:
            site.do(block)
        until(lambda: bool(cloud.servers), PATIENCE_SECONDS, "a server is created")
        assert b"200 said hello" in base64.b64decode(cloud.created[0]["user_data"])
        site.do(removal)
        assert (cloud.servers, cloud.ports) == ({}, {})
