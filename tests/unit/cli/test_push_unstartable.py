"""`vacnet config push` refuses a change after which no host could start a target."""

import os
import shutil

import pytest

from tests import wording
from tests.unit.cli.push_site import PushSite, listing, write
from vacnet.exits import Exit
from vacnet.site.push.far import starts
from vacnet.site.ssh import side_by_side

pytestmark = [
    pytest.mark.medium,
    pytest.mark.skipif(os.geteuid() != 0, reason="only root can run machines as another user"),
]

SHOP = '[targets.shop]\ntarget_share = 1\nsandbox = "none"\nwork_command = "/bin/echo 0"\n'
GOOD, MISSING = 'command = "/bin/true"\n', 'command = "/opt/no/such/worker"\n'
DOCKER = '[targets.shop]\ntarget_share = 1\nroot_image = "docker://shop:2"\nwork_command = "/bin/echo 0"\n'
REFUSED = dict.fromkeys(("wn1", "wn2"), "push.cannot-start")


@pytest.fixture
def site(tmp_path, vacnet, monkeypatch):
    """Two hosts without a container engine, which have had a push."""
    made = PushSite(tmp_path, vacnet, monkeypatch, 2, checks_starts=True)
    for host in made.hosts:
        add_to_main(host, f'[runtimes.docker]\nsocket = "unix://{tmp_path}/none"\n')
        write(host / "conf.d/shop.toml", SHOP + GOOD + 'environment_file = "env"\n')
        write(host / "files/shop/env", "COLOUR=red\n")
    assert made.push() == {}
    return made


def add_to_main(host, text):
    with (host / "vacnet.toml").open("a") as main:
        main.write(text)


def edit(site, text):
    write(site.hosts[0] / "conf.d/shop.toml", text)


def warnings(site):
    return [len(host["warnings"]) for host in site.result["hosts"]]


@pytest.mark.parametrize(
    "options",
    [
        MISSING,
        GOOD + 'environment_file = "other"\n',
        GOOD + 'process_user = "no-such-user"\n',
        GOOD + 'mounts = ["/no/such/directory"]\n',
        GOOD + 'prolog_command = "/no/such/prolog"\n',
        GOOD + "gpus = 1\n",
    ],
    ids=["program", "variables", "user", "mount", "prolog", "gpu"],
)
def test_a_target_that_no_host_could_start_changes_no_other_host(site, options):
    before = listing(site.hosts[1]), [sorted((host / ".push").iterdir()) for host in site.hosts]
    edit(site, SHOP + options)
    assert site.push() == REFUSED
    assert (listing(site.hosts[1]), [sorted((host / ".push").iterdir()) for host in site.hosts]) == before


def test_a_dry_run_is_refused_too_and_the_flag_overrides(site):
    edit(site, SHOP + MISSING)
    done = site.run("--dry-run")
    assert done.returncode == Exit.BAD_SETTINGS
    wording.check(done.stdout + done.stderr)
    done = site.run("--yes", "--allow-unstartable")
    assert done.returncode == 0
    wording.check(done.stdout + done.stderr)
    assert site.generations() == [2, 2]


def test_removing_only_the_environment_file_is_refused_and_the_edit_can_be_reverted(site):
    file = site.hosts[0] / "files/shop/env"
    file.unlink()
    assert site.push() == REFUSED
    assert site.push("--undo") == {}
    assert file.exists()


def test_a_host_looks_for_absolute_paths_in_the_new_files(site):
    """Only the second host has the target, so it alone decides."""
    first, second = site.hosts
    add_to_main(second, SHOP.replace("shop", "own") + GOOD + f'mounts = ["{second}/files/code"]\n')
    write(first / "files/code/worker", "")
    assert site.push() == {}
    assert warnings(site) == [0, 0]
    (first / "files/code/worker").unlink()
    (first / "files/code").rmdir()
    assert site.push() == {"wn2": "push.cannot-start"}


def test_one_host_that_could_start_it_is_enough_and_the_others_say_why_not(site):
    write(site.hosts[1] / "shop.env", "")
    edit(site, SHOP + GOOD + 'environment_file = "shop.env"\n')
    assert site.push() == {}
    assert warnings(site) == [1, 0]


def test_a_broken_target_blocks_neither_other_changes_nor_a_rollback_to_it(site):
    edit(site, SHOP + MISSING)
    assert site.push("--allow-unstartable") == {}
    edit(site, SHOP.replace("share = 1", "share = 2") + MISSING)
    assert site.deploy(2) == {}
    assert warnings(site) == [0, 0]
    edit(site, SHOP + GOOD)
    assert site.push() == {}
    assert site.push("--undo") == {}
    assert MISSING in (site.hosts[1] / "conf.d/shop.toml").read_text()


def test_a_target_without_a_share_is_checked_only_when_it_gets_one(site):
    edit(site, SHOP.replace("share = 1", "share = 0") + MISSING)
    assert site.push() == {}
    edit(site, SHOP + MISSING)
    assert site.push() == REFUSED


def test_a_host_that_is_down_does_not_save_a_push_but_later_gets_one_that_was_allowed(
    tmp_path, vacnet, monkeypatch
):
    site = PushSite(tmp_path, vacnet, monkeypatch, checks_starts=True)
    assert site.push() == {}
    site.down = {site.hosts[2]}
    edit(site, SHOP + MISSING)
    assert site.push() == REFUSED | {"wn3": "ssh.failed"}
    assert site.push("--allow-unstartable") == {"wn3": "ssh.failed"}
    site.down = set()
    assert site.push() == {}
    assert site.generations() == [2, 2, 2]


def test_a_missing_engine_counts_only_if_every_host_of_the_site_lacks_it(site):
    edit(site, DOCKER)
    assert site.push() == REFUSED
    assert site.push("--dry-run", "wn2") == {}
    site.down = {site.hosts[1]}
    assert site.push("--dry-run") == {"wn2": "ssh.failed"}
    assert warnings(site) == [1, 0]


def test_a_host_whose_release_cannot_check_might_start_it(site, monkeypatch):
    programs = {"wn1": starts.PROGRAM, "wn2": "vacnet.no_such_room.start_check"}
    site.before_request = lambda name, _request: monkeypatch.setattr(starts, "PROGRAM", programs[name])
    monkeypatch.setattr(side_by_side, "AT_ONCE", 1)
    edit(site, SHOP + MISSING)
    done = site.run("--yes")
    assert done.returncode == 0
    wording.check(done.stdout)


def test_a_first_push_is_refused_only_if_it_brings_something_new(tmp_path, vacnet, monkeypatch):
    site = PushSite(tmp_path, vacnet, monkeypatch, 2, checks_starts=True)
    edit(site, SHOP + MISSING)
    assert site.push() == REFUSED
    write(site.hosts[1] / "conf.d/shop.toml", SHOP + MISSING)
    assert site.push() == {}


def test_a_refused_push_from_a_checkout_changes_no_host(site, tmp_path):
    checkout = tmp_path / "checkout"
    for folder in ("conf.d", "files"):
        shutil.copytree(site.hosts[0] / folder, checkout / folder)
    write(checkout / "conf.d/shop.toml", SHOP + MISSING)
    before = list(map(listing, site.hosts))
    done = site.run("--yes", "--from", checkout)
    assert (done.returncode, list(map(listing, site.hosts))) == (Exit.BAD_SETTINGS, before)
    wording.check(done.stderr)
    assert site.push("--from", checkout, "--allow-unstartable") == {}


def test_a_checkout_can_bring_the_first_files_of_a_site(tmp_path, vacnet, monkeypatch):
    site, checkout = PushSite(tmp_path, vacnet, monkeypatch, 1, checks_starts=True), tmp_path / "checkout"
    for folder in ("conf.d", "files"):
        shutil.rmtree(site.hosts[0] / folder)
    write(checkout / "conf.d/shop.toml", SHOP + GOOD + f'mounts = ["{site.hosts[0]}/files/shop"]\n')
    write(checkout / "files/shop/worker", "")
    assert site.push("--from", checkout) == {}
    assert warnings(site) == [0]


def test_a_push_warns_once_of_a_target_that_fits_no_host_and_never_of_one_that_fits_some(site):
    write(site.hosts[0] / "conf.d/small.local.toml", "[factory]\nprocessors = 2\n")
    edit(site, SHOP + GOOD + "min_processors = 900\n")
    assert site.push("--allow-unstartable") == {}
    assert (len(site.result["warnings"]), warnings(site)) == (1, [0, 0])
    site.deploy(2)
    wording.check(site.result["warnings"])
    write(site.hosts[1] / "conf.d/large.local.toml", "[factory]\nprocessors = 900\n")
    edit(site, SHOP + GOOD + "min_processors = 800\n")
    assert site.push() == {}
    assert (site.result["warnings"], warnings(site)) == ([], [0, 0])
