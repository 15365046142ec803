"""`vacnet config push --from`: what comes from the checkout, and what from the hosts."""

import os
import re
import shutil
import stat
import subprocess

import pytest

from tests.unit.cli.push_site import PushSite, check_wording, listing, set_version, write
from vacnet.exits import Exit

pytestmark = pytest.mark.medium

VARIABLES = "conf.d/app.env"
USES_VARIABLES = '[defaults]\nenvironment_file = "app.env"\n'


@pytest.fixture
def site(tmp_path, vacnet, monkeypatch):
    return PushSite(tmp_path, vacnet, monkeypatch)


@pytest.fixture
def checkout(tmp_path):
    """Version 2, as git leaves it with the umask 002."""
    set_version(directory := tmp_path / "checkout", 2)
    write(directory / "README.md", "not for the hosts\n")
    subprocess.run(("chmod", "-R", "g+w,a+rX", directory), check=True)
    return directory


def modes(site, path):
    return {stat.S_IMODE((host / path).stat().st_mode) for host in site.hosts}


def push_secret(site, path=VARIABLES):
    write(site.hosts[0] / path, "PASSWORD=1\n", 0o600)
    assert site.push() == {}


def test_all_hosts_get_the_checkout_and_an_undo_takes_it_back(site, checkout):
    before = listing(site.hosts[0])
    write(checkout / "files/app/lib/new.py", "pass\n", 0o664)
    write(checkout / "conf.d/mine.local.toml", "[defaults]\n")
    check_wording(site.run("--from", checkout, "--dry-run"))
    assert site.versions() == [1, 1, 1]
    assert site.push("--from", checkout) == {}
    assert site.versions() == [2, 2, 2]
    assert (modes(site, "files/app/lib/new.py"), modes(site, "files/app/run.sh")) == ({0o644}, {0o755})
    assert not any((host / "conf.d/mine.local.toml").exists() for host in site.hosts)
    assert [one["kept"] for one in site.result["hosts"]] == [""] * 3
    assert site.push("--from", checkout) == site.push() == {}
    assert site.generations() == [1, 1, 1]
    assert site.push("--from", checkout, "--undo") == {}
    assert list(map(listing, site.hosts)) == [before] * 3


def test_no_host_is_changed_if_one_rejects_the_checkout(site, checkout):
    write(site.hosts[2] / "conf.d/own.local.toml", "[defaults]\nno_such_option = 6\n")
    assert site.push("--from", checkout) == {"wn3": "push.refused"}
    assert site.versions() == [1, 1, 1]


@pytest.mark.parametrize(
    ("option", "path"),
    [
        ('environment_file = "app.env"', VARIABLES),
        ('environment_file = "app.env"', "files/app/app.env"),
        ('environment_file = "files/app.env"', "files/app.env"),
        ('mounts = ["{config}/files/app:/app:ro"]\nenvironment.KEY = "/app/key"', "files/app/key"),
        ('user_data_file_key = "keys/key.pem"', "files/app/keys/key.pem"),
        ('prolog_command = "/bin/true --key={config}/files/key"', "files/key"),
        ('mounts = ["{config}/files/keys:/keys:ro"]', "files/keys/deep/key"),
    ],
)
def test_a_file_that_the_settings_refer_to_stays_until_they_no_longer_do(site, checkout, option, path):
    push_secret(site, path)
    write(checkout / "conf.d/more.toml", f"[defaults]\n{option.format(config=site.hosts[0])}\n")
    assert site.push("--from", checkout) == {}
    assert modes(site, path) == {0o600}
    (checkout / "conf.d/more.toml").unlink()
    assert site.push("--from", checkout) == {}
    assert not any((host / path).exists() for host in site.hosts)


@pytest.mark.parametrize(
    ("file", "text", "path"),
    [
        ("vacnet.toml", '[runtimes.docker]\nauth_file = "{config}/files/auth.json"\n', "files/auth.json"),
        ("conf.d/own.local.toml", USES_VARIABLES, "files/app/app.env"),
    ],
    ids=["main", "local"],
)
def test_a_file_stays_if_only_the_own_settings_of_a_host_refer_to_it(site, checkout, file, text, path):
    push_secret(site, path)
    with (site.hosts[2] / file).open("a") as settings:
        settings.write(text.format(config=site.hosts[2]))
    assert site.push("--from", checkout) == {}
    assert (site.versions(), modes(site, path)) == ([2] * 3, {0o600})


def test_the_target_of_a_link_stays_and_a_file_deleted_from_a_mounted_directory_does_not(site, checkout):
    write(site.hosts[0] / "files/app/old.py", "pass\n")
    push_secret(site, "files/secrets/env")
    (checkout / VARIABLES).symlink_to("../files/secrets/env")
    write(checkout / "conf.d/more.toml", f'{USES_VARIABLES}mounts = ["{site.hosts[0]}/files/app:/app"]\n')
    check_wording(site.run("--from", checkout, "--yes"))
    assert modes(site, VARIABLES) == {0o600}
    assert not (site.hosts[1] / "files/app/old.py").exists()


def test_a_secret_that_one_host_has_lost_is_not_removed_from_the_others(site, checkout):
    push_secret(site)
    (site.hosts[0] / VARIABLES).unlink()
    write(checkout / "conf.d/more.toml", USES_VARIABLES)
    assert site.push("--from", checkout, "--force") == {}
    assert modes(site, VARIABLES) == {0o600}


def test_a_new_secret_on_the_first_host_reaches_all_and_survives_an_undo(site, checkout):
    assert site.push() == {}
    write(site.hosts[0] / VARIABLES, "PASSWORD=1\n", 0o600)
    write(checkout / "conf.d/more.toml", USES_VARIABLES)
    assert site.push("--from", checkout) == site.push("--undo") == site.push("--undo") == {}
    assert (site.versions(), site.generations(), modes(site, VARIABLES)) == ([1] * 3, [3] * 3, {0o600})


def test_a_host_that_missed_a_new_secret_does_not_bring_back_the_old_one(site, checkout):
    first, second, _ = site.hosts
    push_secret(site)
    site.down.add(first)
    write(second / VARIABLES, "PASSWORD=2\n", 0o600)
    assert site.push(on=second) == {"wn1": "ssh.failed"}
    site.down.clear()
    write(checkout / "conf.d/more.toml", USES_VARIABLES)
    assert site.push("--from", checkout) == {}
    assert {(host / VARIABLES).read_text() for host in site.hosts} == {"PASSWORD=2\n"}


def test_no_file_becomes_more_readable(site, checkout):
    write(site.hosts[0] / "files/app/changed", "1\n", 0o640)
    write(site.hosts[0] / "files/app/tightened", "1\n")
    push_secret(site, "files/app/before-move")
    write(checkout / "files/app/changed", "2\n", 0o775)
    write(checkout / "files/app/tightened", "1\n", 0o600)
    write(checkout / "files/app/moved", "PASSWORD=1\n")
    write(checkout / "files/app/written", "3\n", 0o640)
    write(checkout / VARIABLES, "PASSWORD=2\n")
    write(checkout / "conf.d/more.toml", USES_VARIABLES)
    assert site.push("--from", checkout) == {}
    assert modes(site, "files/app/changed") == {0o750}
    private = (VARIABLES, "files/app/tightened", "files/app/moved", "files/app/written")
    assert [modes(site, path) for path in private] == [{0o600}] * 4


def test_a_file_stays_private_if_it_is_moved_and_edited_or_its_directory_is_renamed(site, checkout):
    write(site.hosts[0] / "files/app/keys/same", "1\n")
    write(site.hosts[0] / "files/app/keys/edited", "2\n")
    (site.hosts[0] / "files/app/keys").chmod(0o750)
    push_secret(site, "files/app/old/token")
    write(checkout / "files/app/secrets/renamed", "1\n")
    write(checkout / "files/app/secrets/edited", "3\n")
    write(checkout / "files/app/new/token", "PASSWORD=2\n")
    write(checkout / "files/app/new/public", "4\n")
    assert site.push("--from", checkout) == {}
    paths = ("secrets/renamed", "secrets/edited", "new/token", "new/public")
    assert [modes(site, f"files/app/{one}") for one in paths] == [{0o640}, {0o640}, {0o600}, {0o644}]


@pytest.mark.parametrize(
    ("directory", "destination", "expected"),
    [(0o700, "moved", 0o600), (0o700, "keys/deeper/moved", 0o644), (0o711, "moved", 0o644)],
)
def test_a_moved_file_is_hidden_as_the_directory_that_it_leaves_hid_it(
    site, checkout, directory, destination, expected
):
    write(site.hosts[0] / "files/app/keys/key", "1\n")
    (site.hosts[0] / "files/app/keys").chmod(directory)
    assert site.push() == {}
    write(checkout / "files/app/keys/other", "2\n")
    write(checkout / "files/app" / destination, "1\n")
    assert site.push("--from", checkout) == {}
    assert modes(site, f"files/app/{destination}") == {expected}


def test_a_new_file_takes_nothing_from_a_namesake_that_stays_or_from_one_of_several(site, checkout):
    write(site.hosts[0] / "files/one/token", "1\n", 0o640)
    write(site.hosts[0] / "files/two/token", "2\n", 0o660)
    push_secret(site)
    write(checkout / "conf.d/more.toml", USES_VARIABLES)
    write(checkout / "files/web/app.env", "3\n")
    write(checkout / "files/web/token", "4\n")
    assert site.push("--from", checkout) == {}
    assert [modes(site, f"files/web/{one}") for one in ("app.env", "token")] == [{0o644}, {0o600}]


@pytest.mark.parametrize(("file", "directory"), [(0o600, 0o755), (0o644, 0o700)])
def test_the_plan_warns_that_a_renamed_and_edited_secret_would_be_readable(site, checkout, file, directory):
    write(site.hosts[0] / "files/app/keys/token", "1\n", file)
    (site.hosts[0] / "files/app/keys").chmod(directory)
    assert site.push() == {}
    write(renamed := checkout / "files/app/api-token", "2\n")
    warning = site.run("--from", checkout, "--dry-run").stdout.partition("Warning")[2]
    assert re.findall(r"files/app/[\w/-]+", warning) == ["files/app/keys/token", "files/app/api-token"]
    renamed.chmod(0o600)
    assert "Warning" not in site.run("--from", checkout, "--dry-run").stdout


@pytest.mark.parametrize(("path", "text"), [("renamed", "PASSWORD=1\n"), ("keys/token", "PASSWORD=2\n")])
def test_the_plan_does_not_warn_about_a_secret_that_it_recognizes(site, checkout, path, text):
    push_secret(site, "files/app/token")
    write(checkout / "files/app" / path, text)
    write(checkout / "files/app/public", "1\n")
    plan = site.run("--from", checkout, "--dry-run").stdout
    assert "files/app/public" in plan
    assert "Warning" not in plan


@pytest.mark.skipif(not shutil.which("git"), reason="git is not installed")
def test_a_strict_umask_hides_only_what_is_not_in_git(site, checkout):
    write(checkout / "files/app/lib/new.py", "pass\n")
    subprocess.run("git init -q . && git add . && chmod -R go= .", shell=True, cwd=checkout, check=True)  # noqa: S602
    write(checkout / "files/app/token", "1\n", 0o600)
    assert site.push("--from", checkout) == {}
    paths = ("run.sh", "lib", "lib/new.py", "token")
    assert [modes(site, f"files/app/{one}") for one in paths] == [{0o755}, {0o755}, {0o644}, {0o600}]


@pytest.mark.skipif(os.geteuid() != 0, reason="only root can give files away")
def test_owners_come_from_the_hosts(site, checkout):
    os.chown(site.hosts[0] / "files/app/run.sh", 4001, 4001)
    assert site.push() == {}
    write(checkout / "files/app/new", "1\n")
    subprocess.run(("chown", "-R", "4002:4002", checkout), check=True)
    assert site.push("--from", checkout) == {}
    assert [(site.hosts[1] / "files/app" / name).stat().st_uid for name in ("run.sh", "new")] == [4001, 0]


def test_only_the_named_hosts_are_changed_and_the_others_follow_later(site, checkout):
    assert site.push() == site.push("--from", checkout, "wn3") == {}
    assert site.versions() == [1, 1, 2]
    set_version(checkout, 3)
    assert site.push("--from", checkout) == {}
    assert (site.versions(), site.generations()) == ([3] * 3, [3] * 3)


def test_edits_by_hand_are_overwritten_only_with_force(site, checkout):
    assert site.push() == {}
    set_version(site.hosts[0], 7)
    check_wording(done := site.run("--from", checkout, "--yes"))
    assert (done.returncode, site.versions()) == (Exit.FAILED, [7, 1, 1])
    assert site.push("--from", checkout, "--force") == {}
    assert (site.kept(site.hosts[0]) / "files/app/run.sh").read_text().endswith("7\n")


@pytest.mark.parametrize(
    ("script", "code"),
    [
        ("rm -r conf.d", Exit.NO_INPUT),
        ("echo '[targets' >conf.d/more.toml", Exit.BAD_SETTINGS),
        ("ln -s ../README.md files/readme", Exit.FAILED),
    ],
    ids=["no settings", "invalid", "link that leads out"],
)
def test_an_unfit_checkout_is_refused(site, checkout, script, code):
    subprocess.run(("sh", "-c", script), cwd=checkout, check=True)
    check_wording(done := site.run("--from", checkout, "--yes"))
    assert (done.returncode, site.logins) == (code, 0)


@pytest.mark.parametrize(
    "words",
    ["--via wn1", "--from . --package x.deb", "--undo --undo-on-failure", "--dry-run --undo-on-failure"],
)
def test_options_that_do_not_go_together(site, words):
    check_wording(done := site.run(*words.split()))
    assert done.returncode == Exit.WRONG_USE
