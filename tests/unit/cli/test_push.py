"""`vacnet config push`: what it sends, what it leaves alone, and what it refuses."""

import os
import shutil
from pathlib import Path

import pytest

from tests.unit.cli.push_site import APP, PushSite, check_wording, listing, set_version, version, write
from vacnet.exits import Exit
from vacnet.site.push import destination, plan
from vacnet.site.push.far.messages import PIECE_BYTES, Stage, Switch

pytestmark = pytest.mark.medium
needs_root = pytest.mark.skipif(os.geteuid() != 0, reason="only root can give files away")


@pytest.fixture
def site(tmp_path, vacnet, monkeypatch):
    return PushSite(tmp_path, vacnet, monkeypatch)


@pytest.fixture
def pushed(site):
    """A site whose first push has brought version 2."""
    assert site.deploy(2) == {}
    return site


def everything(site):
    return sorted(site.directory.rglob("*")), [listing(one) for one in site.hosts]


# --- what is sent ---------------------------------------------------------------------------------------


def test_hosts_get_files_directories_links_and_modes_and_lose_what_was_removed(pushed):
    first, *others = pushed.hosts
    write(first / "files/app/lib/secret", "s", 0o600)
    write(first / "files/app/empty", "")
    write(first / "files/odd \n\udcff name", "x")
    (first / "files/large").write_bytes(os.urandom(2 * PIECE_BYTES))
    for number in range(120):
        write(first / f"files/many/{number}", str(number))
    (first / "files/spool").mkdir(mode=0o750)
    (first / "files/nowhere").symlink_to("/no/such/file")
    assert pushed.push() == {}
    assert [listing(one) for one in others] == [listing(first)] * 2

    shutil.rmtree(first / "files/app/lib")
    write(first / "files/app/lib", "now a file")
    (first / "files/large").unlink()
    write(first / "files/large/inside", "now a directory")
    (first / "files/spool").rmdir()
    assert pushed.push() == {}
    assert [listing(one) for one in others] == [listing(first)] * 2
    assert not any((one / folder).is_symlink() for one in pushed.hosts for folder in ("conf.d", "files"))


@needs_root
def test_owners_go_by_name_and_the_owner_of_the_settings_is_that_of_each_host(site):
    first, second, third = site.hosts
    shutil.chown(third, "nobody")
    write(first / "files/app/for-daemon", "x", 0o4750)
    shutil.chown(first / "files/app/for-daemon", "daemon", "bin")
    (first / "files/app/for-daemon").chmod(0o4750)
    assert site.deploy(2) == {}
    for host in (second, third):
        file = host / "files/app/for-daemon"
        assert file.owner() == "daemon"
        assert file.group() == "bin"
        assert file.stat().st_mode & 0o7777 == 0o4750
    assert [(one / "conf.d/app.toml").owner() for one in (second, third)] == ["root", "nobody"]
    assert site.push() == {}
    assert site.push(on=third) == {}
    assert site.generations() == [1, 1, 1]


def test_what_belongs_to_one_host_is_neither_sent_nor_removed(site):
    own = {}
    for host in site.hosts:
        name = host.name
        with (host / "vacnet.toml").open("a") as main:
            main.write(APP.format(1).replace("app", name))
            main.write(f'user_data_proxy_key = "{host}/files/app/key.pem"\n')
            main.write(f'token_file = "{host}/files/tokens/{name}"\n')
        paths = (
            *("conf.d/host.local.toml", "files/app/.env.local", "files/x509key.pem", "files/app/key.pem"),
            *(f"files/{name}/run.sh", f"files/tokens/{name}", "files/.git/HEAD", "files/app/.run.sh.swp"),
        )
        own[host] = dict.fromkeys(paths, f"# {name}\n")
        for path, text in own[host].items():
            write(host / path, text)
    assert site.deploy(2) == {}
    assert site.deploy(3, on=site.hosts[1]) == {}
    assert site.push("--undo") == {}
    assert site.versions() == [2, 2, 2]
    for host in site.hosts:
        files = {path: text.decode() for path, (_, text) in listing(host).items() if text}
        del files["conf.d/app.toml"], files["files/app/run.sh"]
        assert files == own[host]


def test_x509_files_are_a_hosts_own_at_any_depth_and_behind_links(site):
    first, second, third = site.hosts
    own = ("files/atlas/x509key.pem", "files/atlas/x509cert.pem", "files/certs/2026.key")
    for host in (first, second):
        for path in own:
            write(host / path, host.name, 0o600)
        (host / "files/certs/now.key").symlink_to(host / "files/certs/2026.key")
        (host / "files/x509key.pem").symlink_to("certs/now.key")
    assert site.deploy(2) == {}
    assert [(second / path).read_text() for path in (*own, "files/x509key.pem")] == ["wn2"] * 4
    assert [path for path in listing(third) if path.endswith((".pem", ".key"))] == []


@pytest.mark.parametrize(
    ("is_recorded", "disable"),
    [(False, lambda file: file.rename(f"{file}.off")), (True, Path.unlink)],
    ids=["renamed", "removed"],
)
def test_the_folder_of_a_hosts_own_target_is_not_sent_when_the_target_is_gone(pushed, is_recorded, disable):
    first, second, _ = pushed.hosts
    write(file := first / "conf.d/mine.local.toml", APP.format(1).replace("app", "mine"))
    write(first / "files/mine/secret", "s", 0o600)
    if is_recorded:
        assert pushed.deploy(3) == {}
    disable(file)
    assert pushed.deploy(4) == pushed.deploy(5) == {}
    assert [path for path in listing(second) if "mine" in path] == []
    write(first / "conf.d/mine.toml", APP.format(1).replace("app", "mine"))
    assert pushed.push() == {}
    assert (second / "files/mine/secret").exists()


def test_a_hosts_own_target_in_a_shared_folder_leaves_the_shared_files_shared(site):
    first, second, _ = site.hosts
    for name in ("lib.sh", "old.sh"):
        write(first / f"files/common/{name}", "old")
    assert site.push() == {}
    target = APP.format(1).replace("app", "mine") + f'files_directory = "{second}/files/common"\n'
    write(second / "conf.d/mine.local.toml", target)
    write(second / "files/common/secret", "s")
    write(first / "files/common/lib.sh", "new")
    (first / "files/common/old.sh").unlink()
    assert site.push() == site.deploy(2, on=second) == {}
    found = [{one.name: one.read_text() for one in host.glob("files/common/*")} for host in site.hosts]
    assert found == [{"lib.sh": "new"}, {"lib.sh": "new", "secret": "s"}, {"lib.sh": "new"}]
    shutil.rmtree(first / "files/common")
    assert site.push() == {}
    assert [(host / "files/common/lib.sh").exists() for host in site.hosts] == [False, True, False]


@needs_root
def test_git_directories_and_other_users_files_stay_as_they_are(pushed):
    second = pushed.hosts[1]
    for path in ("conf.d/.git/HEAD", "files/.git/refs/main", "files/app/.git/HEAD", "files/spool/log"):
        write(second / path, path, 0o640)
        (second / path).parent.chmod(0o2750)
        for one in (second / path, (second / path).parent):
            os.chown(one, 54321, 2)

    def described():
        return listing(second), {path: (second / path).lstat()[4:6] for path in listing(second)}

    before = described()
    assert pushed.deploy(3) == {}
    assert pushed.push("--undo") == {}
    assert described() == before


def test_a_key_is_not_sent_when_its_option_is_gone(site):
    first = site.hosts[0]
    write(first / "conf.d/grid.toml", f'[defaults]\nuser_data_proxy_key = "{first}/files/grid.pem"\n')
    write(first / "files/grid.pem", "key", 0o600)
    assert site.push() == {}
    (first / "conf.d/grid.toml").unlink()
    assert site.push() == {}
    assert [(one / "files/grid.pem").exists() for one in site.hosts] == [True, False, False]


def test_a_file_that_no_push_has_brought_stays_even_in_a_directory_that_goes(pushed):
    first, second, third = pushed.hosts
    write(first / "files/old/a", "a")
    assert pushed.push() == {}
    write(second / "files/old/log", "mine")
    write(third / "files/old/__pycache__/a.pyc", "compiled")
    shutil.rmtree(first / "files/old")
    assert pushed.push("--force") == {}
    assert pushed.push() == {}
    assert [one.name for one in (second / "files/old").iterdir()] == ["log"]
    assert not (third / "files/old").exists()


def test_a_token_that_is_renewed_between_check_and_switch_is_kept(pushed):
    token = pushed.hosts[1] / "files/token.local"
    write(token, "old")

    def renew(name, request):
        if name == "wn2" and isinstance(request, Switch):
            write(token.with_name("new.local"), "new")
            token.with_name("new.local").rename(token)

    pushed.before_request = renew
    assert pushed.deploy(3) == {}
    assert token.read_text() == "new"


def test_a_directory_that_nobody_may_write_is_replaced_and_tidied_away(site):
    folder = site.hosts[0] / "files/closed"
    for number in (2, 3, 4, 5):
        write(folder / "file", str(number))
        folder.chmod(0o555)
        assert site.push() == {}
        folder.chmod(0o755)
    assert len(list(site.hosts[1].glob(".push/[1-9]*"))) == 2


def test_a_host_without_the_folders_gets_them(site):
    for folder in ("conf.d", "files"):
        shutil.rmtree(site.hosts[2] / folder)
    assert site.deploy(2) == {}
    assert site.versions() == [2, 2, 2]


def test_hosts_that_cannot_stay_logged_in_log_in_again(site, monkeypatch):
    assert site.deploy(2) == {}
    assert site.logins == 3
    monkeypatch.setattr(destination, "OPEN_MAX", 1)
    assert site.deploy(3) == {}
    assert site.versions() == [3, 3, 3]
    assert site.logins > 6


# --- showing and asking ---------------------------------------------------------------------------------


def test_the_plan_shows_changes_and_deletions_but_no_secret(pushed):
    first, second, _ = pushed.hosts
    write(first / "conf.d/gone.toml", "[defaults]\ngrace_seconds = 5\n")
    assert pushed.push() == {}
    (first / "conf.d/gone.toml").unlink()
    secrets = """environment = { URL = "hunter2" }
user_data_option_word = "hunter2"
prolog_command = "/bin/register hunter2"
queue = { kind = "rq", url = "redis://:hunter2@db" }
[pipes.vo]
vacuum_pipe_url = "https://vo.example.org/pipe?token=hunter2"
"""
    write(first / "conf.d/app.toml", APP.format(3) + secrets)
    write(first / "conf.d/closed.toml", '[defaults]\ngroup = "hunter2"\n', 0o600)
    write(first / "files/app/.env", "PASSWORD=hunter2\n")
    write(first / "files/x509key.pem", "hunter2")
    (first / "files/app/run.sh").chmod(0o750)
    write(second / "conf.d/stray.toml", "# stray\n")
    done = pushed.run("--yes")
    assert done.returncode == 0
    assert "hunter2" not in done.stdout + done.stderr
    check_wording(done)


def test_a_dry_run_a_no_and_a_missing_terminal_change_nothing(site, monkeypatch):
    set_version(site.hosts[0], 2)
    before = everything(site)
    check_wording(dry := site.run("--dry-run"))
    assert dry.returncode == Exit.OK
    assert site.run().returncode == Exit.WRONG_USE
    monkeypatch.setattr("sys.stdin.isatty", lambda: True)
    monkeypatch.setattr("vacnet.cli.hosts.site.ask", lambda _question: False)
    assert site.run().returncode == Exit.FAILED
    assert everything(site) == before
    monkeypatch.setattr("vacnet.cli.hosts.site.ask", lambda _question: True)
    assert site.run().returncode == Exit.OK
    assert site.versions() == [2, 2, 2]


# --- what is refused ------------------------------------------------------------------------------------


@pytest.mark.parametrize("words", [(), ("--dry-run",)])
def test_no_host_switches_if_one_refuses_the_settings(pushed, words):
    first, _, third = pushed.hosts
    main = third / "vacnet.toml"
    main.write_text(main.read_text() + "[defaults]\nmax_processors = 0\n")
    set_version(first, 3)
    before = everything(pushed)
    assert pushed.push(*words) == {"wn3": "push.refused"}
    assert everything(pushed) == before
    assert pushed.run("--yes").returncode == Exit.BAD_SETTINGS


@pytest.mark.parametrize("text", ['[factory]\nname = "wn1"\n', ""])
def test_settings_that_rename_a_factory_or_that_were_emptied_are_refused(pushed, text):
    write(pushed.hosts[0] / "conf.d/app.toml", text)
    assert pushed.push() == {"wn2": "push.refused", "wn3": "push.refused"}


def test_settings_that_put_other_hosts_in_reserve_are_refused(pushed):
    write(pushed.hosts[0] / "conf.d/app.toml", "[factory]\noverflow_after_seconds = 60\n")
    assert pushed.push() == {"wn2": "push.refused", "wn3": "push.refused"}


def test_errors_on_this_host_end_the_push_before_any_login_and_can_be_undone(pushed):
    write(pushed.hosts[0] / "conf.d/app.toml", "[targets")
    pushed.logins = 0
    assert pushed.run("--yes").returncode == Exit.BAD_SETTINGS
    assert pushed.logins == 0
    assert pushed.push("--undo") == {}
    assert pushed.versions() == [2, 2, 2]


def test_a_change_that_needs_a_restart_is_named(pushed):
    write(pushed.hosts[0] / "conf.d/port.toml", '[space]\nlisten = "127.0.0.1:9"\n')
    assert pushed.push() == {}
    assert [len(one["warnings"]) for one in pushed.result["hosts"]] == [0, 1, 1]


@pytest.mark.parametrize(
    "edit", [lambda file: file.write_text("mine"), lambda file: file.chmod(0o700), lambda file: file.unlink()]
)
def test_an_edit_by_hand_is_overwritten_only_by_force_and_then_kept(pushed, edit):
    first, second, third = pushed.hosts
    edit(second / "files/app/run.sh")
    edited = listing(second)
    assert pushed.deploy(3) == {"wn2": "push.edited"}
    assert listing(second) == edited
    assert listing(third) == listing(first)
    assert pushed.push("--force") == {}
    assert pushed.versions() == [3, 3, 3]
    assert pushed.generations() == [2, 2, 2]
    kept = pushed.kept(second)
    assert [pushed.deploy(number) for number in (4, 5, 6)] == [{}, {}, {}]
    assert listing(kept) == edited


def test_an_edit_that_this_host_has_too_is_no_obstacle(pushed):
    set_version(pushed.hosts[1], 3)
    assert pushed.deploy(3) == {}
    assert pushed.versions() == [3, 3, 3]


def test_a_newer_push_is_overwritten_only_by_force_and_an_undo_brings_it_back(pushed):
    first, second, _ = pushed.hosts
    pushed.down = {first}
    assert pushed.deploy(3, on=second) == {"wn1": "ssh.failed"}
    pushed.down = set()
    for number in (2, 4):
        set_version(first, number)
        done = pushed.run("--yes")
        assert done.returncode == Exit.FAILED
        assert pushed.versions() == [number, 3, 3]
    check_wording(done)
    assert pushed.push("--force") == {}
    assert pushed.versions() == [4, 4, 4]
    assert pushed.generations() == [3, 3, 3]
    assert pushed.push("--undo") == {}
    assert pushed.versions() == [3, 3, 3]


def test_a_push_of_a_lower_generation_that_this_host_never_got_is_not_overwritten(
    tmp_path, vacnet, monkeypatch
):
    site = PushSite(tmp_path, vacnet, monkeypatch, count=4)
    assert (
        site.push()
        == site.deploy(2, "wn4", on=site.hosts[2])
        == site.deploy(3, "wn2")
        == site.deploy(4, "wn2")
    )
    assert site.generations() == [3, 3, 2, 2]
    assert site.run("--yes").returncode == Exit.FAILED
    assert site.versions() == [4, 4, 2, 2]


def test_a_host_that_has_missed_more_pushes_than_are_remembered_is_only_behind(pushed, monkeypatch):
    monkeypatch.setattr(plan, "EARLIER_MAX", 2)
    assert [pushed.deploy(number, "wn2") for number in (3, 4, 5)] == [{}, {}, {}]
    assert pushed.push() == {}
    assert pushed.versions() == [5, 5, 5]


@pytest.mark.parametrize("step", [Stage, Switch])
def test_an_edit_during_the_push_is_not_overwritten(pushed, step):
    def edit(name, request):
        if name == "wn2" and isinstance(request, step):
            set_version(pushed.hosts[1], 9)

    pushed.before_request = edit
    assert pushed.deploy(3) == {"wn2": "push.overtaken"}
    assert pushed.versions() == [3, 9, 2]


def test_of_two_pushes_at_once_only_one_switches_any_host(tmp_path, vacnet, monkeypatch):
    site = PushSite(tmp_path, vacnet, monkeypatch, count=5)
    first, second, *_ = site.hosts
    assert site.push() == {}
    set_version(first, 2)
    set_version(second, 3)
    with site.staged(first) as one, site.staged(second) as other:
        assert other.switch() is True
        assert one.switch() is False
    assert site.versions() == [2, 3, 3, 3, 3]
    assert site.generations() == [1, 2, 2, 2, 2]


def test_a_folder_that_is_a_link_is_sent_but_not_replaced(site, tmp_path):
    for host in site.hosts[:2]:
        (host / "files").rename(tmp_path / f"{host.name}-files")
        (host / "files").symlink_to(tmp_path / f"{host.name}-files")
    assert site.deploy(2) == {"wn2": "push.link"}
    assert site.versions() == [2, 1, 2]


# --- no way out of the settings -------------------------------------------------------------------------


def test_links_are_copied_as_links_and_nothing_is_written_through_them(site, tmp_path):
    first, second, third = site.hosts
    write(tmp_path / "outside/file", "outside")
    (second / "files/lib").symlink_to(tmp_path / "outside")
    (third / "files/file").symlink_to(tmp_path / "outside/file")
    write(first / "files/lib/file", "inside")
    write(first / "files/file", "inside", 0o600)
    (first / "files/link").symlink_to("../../outside")
    assert site.push("--force") == {}
    assert [listing(one) for one in (second, third)] == [listing(first)] * 2

    (first / "files/link").unlink()
    write(first / "files/link/file", "inside")
    assert [site.push(), site.push("--undo"), site.deploy(2), site.deploy(3), site.deploy(4)] == [{}] * 5
    outside = [
        (one.name, one.read_text(), one.stat().st_mode & 0o777) for one in (tmp_path / "outside").iterdir()
    ]
    assert outside == [("file", "outside", 0o644)]


def test_a_hosts_own_files_are_not_moved_through_a_new_link(pushed, tmp_path):
    first, second, _ = pushed.hosts
    (tmp_path / "outside").mkdir()
    write(second / "files/lib/key.local", "mine")
    (first / "files/lib").symlink_to(tmp_path / "outside")
    assert pushed.push("--force") == {"wn2": "push.in-the-way"}
    assert list((tmp_path / "outside").iterdir()) == []
    assert (second / "files/lib/key.local").read_text() == "mine"


def test_a_relative_link_in_conf_d_is_checked_where_it_will_lead(pushed):
    for host in pushed.hosts[:2]:
        write(host / "available/more.toml", "[defaults]\ngrace_seconds = 5\n")
    (pushed.hosts[0] / "conf.d/more.toml").symlink_to("../available/more.toml")
    assert pushed.push() == {"wn3": "push.refused"}
    assert pushed.push("wn2") == {}


# --- hosts that are down --------------------------------------------------------------------------------


def test_a_host_that_was_down_is_named_and_catches_up_without_a_new_generation(pushed):
    pushed.down = {pushed.hosts[1]}
    set_version(pushed.hosts[0], 3)
    done = pushed.run("--yes")
    assert done.returncode == Exit.NO_DAEMON
    assert pushed.versions() == [3, 2, 3]
    check_wording(done)
    pushed.down = set()
    assert pushed.push(on=pushed.hosts[2]) == {}
    assert pushed.versions() == [3] * 3
    assert pushed.generations() == [2] * 3
    check_wording(pushed.run())
    assert pushed.push("--undo", on=pushed.hosts[1]) == {}
    assert pushed.versions() == [2, 2, 2]


@pytest.mark.parametrize("is_edited", [False, True])
def test_a_host_that_has_missed_the_first_push_keeps_its_edit_and_loses_what_was_deleted(site, is_edited):
    first, _, late = site.hosts
    for host in site.hosts:
        write(host / "conf.d/old.toml", APP.format(1).replace("app", "old"))
    site.down = {late}
    assert site.push() == {"wn3": "ssh.failed"}
    (first / "conf.d/old.toml").unlink()
    assert site.deploy(2) == {"wn3": "ssh.failed"}
    site.down = set()
    if is_edited:
        set_version(late, 9)
        assert site.push() == {"wn3": "push.edited"}
        assert site.versions() == [2, 2, 9]
        done = site.run("--yes", "--force")
        (kept,) = late.glob(".push/0-*")
        assert str(kept) in done.stdout
        assert version(kept) == 9
    assert site.push() == {}
    assert listing(late) == listing(first)


def test_the_sites_first_push_does_not_overwrite_what_only_one_host_has(site):
    set_version(site.hosts[2], 9)
    check_wording(site.run("--yes"))
    assert site.versions() == [1, 1, 9]


def test_a_first_push_that_reaches_nobody_can_be_repeated_and_then_undone(site):
    site.down = set(site.hosts[1:])
    assert len(site.deploy(2)) == 2
    assert site.generations() == [0, 0, 0]
    site.down = set()
    assert site.push() == {}
    assert site.push("--undo") == {}
    assert site.versions() == [1, 1, 1]
