"""The commands of the pages on payloads do what the pages say."""

from __future__ import annotations

import json
import os
import re
from pathlib import Path

import pytest

from tests.integration.ci_runner.forge_stand_ins import Forgejo
from tests.integration.pages.blocks import Block, blocks_of
from tests.integration.pages.site_of_page import PageSite
from tools.space.space import CHECKOUT

DOCS = CHECKOUT / "docs"
START = Block("systemctl enable --now vacnet")
CURL = """#!/bin/sh
echo "$@" >>asked
[ "$(wc -l <asked)" -gt 3 ] || exit 7  # as curl ends when a connection is refused
"""


@pytest.fixture
def site(make_site) -> PageSite:
    """A host that may run processes, as the pages leave it."""
    made = make_site()
    made.do(Block("vacnet config init --space vac.example.org"))
    made.do(Block('[runtimes.process]\nprocess_user = "vacpayload"\n', file="/etc/vacnet/conf.d/user.toml"))
    return made


def _edit(file: Path, changes: dict[str, str]) -> None:
    text = file.read_text()
    for old, new in changes.items():
        assert old in text
        text = text.replace(old, new)
    file.write_text(text)


@pytest.mark.slow
def test_a_site_runs_the_first_payload_and_that_of_the_pipe(make_site) -> None:
    site = make_site()
    site.do(Block("vacnet config init --space vac.example.org"))
    site.do(START)
    printed = "".join(map(site.do, blocks_of(DOCS / "grid-sites/payloads-and-pipes.md")))
    assert "200 said hello" in printed
    assert "300 nothing in north" in printed


@pytest.mark.slow
def test_a_site_that_subscribes_gets_the_targets_of_the_pipe(site) -> None:
    """The host has no engines, so nothing starts. The tests of Docker and libvirt run such targets."""
    payload = {"user_data": "https://experiment.example.org/payload", "target_share": 1}
    container = {"suffix": "container", "machine_model": "docker", "root_image": "docker://pilot"}
    vm = {"suffix": "vm", "machine_model": "vm", "root_image": "https://experiment.example.org/disk"}
    pipe = json.dumps({"machinetypes": [container | payload, vm | payload]})
    site.do(Block(pipe, file="/etc/vacnet/www/experiment.pipe"))
    no_libvirt = '[runtimes.libvirt]\nuri = "qemu+unix:///system?socket=/nonexistent"\n'
    site.do(Block(no_libvirt, file="/etc/vacnet/conf.d/libvirt.toml"))
    site.words["/etc/grid-security/certificates"] = "/etc/ssl/certs"
    site.do(START)
    _, listed = map(site.do, blocks_of(DOCS / "grid-sites/pilots.md"))
    assert re.findall(r"experiment-(\w+) +(\w+)", listed) == [("container", "docker"), ("vm", "vm")], listed


@pytest.mark.slow
def test_a_task_in_the_directory_is_done(site) -> None:
    if os.geteuid() != 0:
        site.words["-o nobody"] = ""  # machines run as the user who runs the tests
    install, look = blocks_of(DOCS / "workers/examples.md")
    site.do(install)
    # Before the factory starts, so that it never takes a task from the real /srv.
    _edit(site.etc / "conf.d/batch.toml", {"/srv/": f"{site.home}/srv/"})
    site.do(START)
    ended = next(line for line in site.do(look).splitlines() if "290 " in line)
    assert "hello" in site.do(Block(f"vacnet logs {ended.split()[0]}"))


@pytest.mark.slow
def test_the_jobs_of_a_forge_are_counted(site) -> None:
    install, count = blocks_of(DOCS / "workers/ci-runners.md")
    with Forgejo() as forge:
        forge.submit("true", 2)
        site.words["install -m"] = f"echo {forge.token} | install -m"  # the admin pastes it
        site.do(install)
        changes = {"= gitea": "= forgejo", "https://forge.example.org": forge.url, "/var/lib": str(site.home)}
        _edit(site.etc / "files/ci-runner/forge.ini", changes)
        assert site.do(count) == "2\n"
    for named in re.findall(r"`/etc/vacnet/(\S+)`", count.before):
        assert (site.etc / named).is_file()


def test_the_check_says_not_here_until_the_folder_exists(make_site) -> None:
    site = make_site()
    (check,) = blocks_of(DOCS / "operating/site-commands.md")
    site.do(check)
    assert site.do(Block(f"{check.file} || echo $?")) == "75\n"
    site.do(Block(f"mkdir -p /srv/scratch; {check.file}"))


def test_an_upload_is_repeated_until_it_succeeds(make_site) -> None:
    site = make_site()
    for name, script in {"curl": CURL, "sleep": "#!/bin/sh\n"}.items():
        site.do(Block(script, file=f"{site.home}/bin/{name}"))
    (upload,) = blocks_of(DOCS / "reference/what-a-machine-sees.md")
    site.do(upload)
    asked = (site.home / "asked").read_text().splitlines()
    assert asked == ["--fail -T shutdown_message ##user_data_joboutputs_url##/"] * 4
    assert (site.home / "shutdown_message").read_text() == "200 all done\n"
