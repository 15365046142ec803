"""`vacnet config push --undo`: how far it goes back, and on which hosts."""

import os
import shutil
from pathlib import Path

import pytest

from tests.unit.cli.push_site import PushSite, check_wording, listing, set_version, write
from vacnet.exits import Exit
from vacnet.host.pushes import read_push
from vacnet.site.push.far.messages import Switch

pytestmark = pytest.mark.medium


@pytest.fixture
def site(tmp_path, vacnet, monkeypatch):
    return PushSite(tmp_path, vacnet, monkeypatch)


@pytest.fixture
def pushed(site):
    """A site whose first push has brought version 2."""
    assert site.deploy(2) == {}
    return site


def test_the_first_push_is_undone_to_what_most_hosts_had(tmp_path, vacnet, monkeypatch):
    site = PushSite(tmp_path, vacnet, monkeypatch, count=4)
    first, stale, usual, _ = site.hosts
    set_version(stale, 7)
    before = listing(usual)
    write(first / "files/new/file", "new")
    assert site.deploy(2) == {"wn2": "push.edited"}
    assert site.push("--force") == {}
    kept = site.kept(stale)
    check_wording(site.run("--undo", "--yes"))
    assert [listing(one) for one in site.hosts] == [before] * 4
    assert site.generations() == [2] * 4
    assert (kept / "files/app/run.sh").read_text().endswith("7\n")
    assert read_push(stale).author == "alice@wn1"
    assert read_push(stale).is_undo is True


def test_an_undo_goes_further_back_only_if_told_where_and_keeps_what_it_takes_away(pushed):
    assert pushed.deploy(3) == pushed.deploy(4) == {}
    for words, number in (((), 3), (("--to", "0"), 1)):
        undone = listing(pushed.hosts[0])
        assert pushed.push("--undo", *words) == {}
        assert pushed.versions() == [number] * 3
        assert listing(pushed.kept(pushed.hosts[0])) == undone
        generations = pushed.generations()
        check_wording(pushed.run("--undo", "--yes", *words))
        assert pushed.push("--undo") == {}
        assert pushed.versions() == [number] * 3
        assert pushed.generations() == generations


def test_an_undo_to_an_unknown_push_changes_nothing(pushed):
    check_wording(done := pushed.run("--undo", "--yes", "--to", "7"))
    assert done.returncode == Exit.FAILED
    assert pushed.run("--to", "0").returncode == Exit.WRONG_USE
    assert pushed.versions() == [2, 2, 2]


def test_without_a_push_there_is_nothing_to_undo(site):
    check_wording(done := site.run("--undo", "--yes"))
    assert done.returncode == Exit.FAILED


def test_an_edit_that_was_not_pushed_is_undone_here_alone_and_kept(pushed):
    first = pushed.hosts[0]
    assert pushed.deploy(3, "wn2") == {}
    last = listing(first)
    set_version(first, 4)
    write(first / "files/new", "new")
    edited = listing(first)
    assert pushed.push("--undo") == {}
    assert listing(first) == last
    assert listing(pushed.kept(first)) == edited
    assert pushed.versions() == [3, 3, 2]
    assert pushed.generations() == [2, 2, 1]


def test_what_a_host_had_before_its_last_push_is_no_edit_to_undo(site):
    write(site.hosts[1] / "files/stray", "mine")
    assert site.deploy(2) == {}
    assert site.push("--undo", on=site.hosts[1]) == {}
    assert site.versions() == [1, 1, 1]
    assert [(one / "files/stray").exists() for one in site.hosts] == [False, True, False]


def test_repeating_an_undo_that_a_host_has_missed_only_brings_it_there(pushed):
    assert pushed.deploy(3) == {}
    pushed.down = {pushed.hosts[2]}
    for _ in range(2):
        assert pushed.push("--undo") == {"wn3": "ssh.failed"}
        assert pushed.versions() == [2, 2, 3]
    pushed.down = set()
    assert pushed.push("--undo") == {}
    assert pushed.versions() == [2] * 3
    assert pushed.generations() == [3] * 3


def test_repeating_an_undo_with_force_only_overwrites_the_edit_that_was_in_its_way(pushed):
    assert pushed.deploy(3) == {}
    set_version(pushed.hosts[2], 9)
    assert pushed.push("--undo") == {"wn3": "push.edited"}
    assert pushed.versions() == [2, 2, 9]
    assert pushed.push("--undo", "--force") == {}
    assert pushed.versions() == [2, 2, 2]


def test_undoing_an_edit_does_not_fail_because_another_host_is_down(pushed):
    pushed.down = {pushed.hosts[2]}
    set_version(pushed.hosts[0], 9)
    check_wording(done := pushed.run("--undo", "--yes"))
    assert done.returncode == Exit.OK
    assert pushed.versions() == [2, 2, 2]


@pytest.mark.parametrize("words", [(), ("--force",)])
def test_a_host_that_has_missed_a_push_undoes_only_its_own_edit(pushed, words):
    stale = pushed.hosts[2]
    assert pushed.deploy(3, "wn2") == {}
    set_version(stale, 9)
    assert pushed.push("--undo", *words, on=stale) == {}
    assert pushed.versions() == [3, 3, 2]
    done = pushed.run("--undo", "--yes", *words, on=stale)
    assert done.returncode == Exit.FAILED
    assert pushed.versions() == [3, 3, 2]
    check_wording(done)


def test_an_undo_moves_no_host_forward(pushed):
    assert pushed.deploy(3, "wn2") == pushed.deploy(4, "wn2") == {}
    check_wording(pushed.run("--undo", "--yes"))
    assert pushed.versions() == [3, 3, 2]
    assert pushed.push("--undo") == {}
    assert pushed.versions() == [3, 3, 2]
    assert pushed.push("--undo", "--to", "1") == {}
    assert pushed.versions() == [2, 2, 2]
    assert pushed.generations() == [5, 5, 5]


@pytest.mark.parametrize("is_pushed", [True, False])
@pytest.mark.parametrize("make_empty", [Path.touch, lambda file: file.symlink_to(os.devnull)])
def test_an_undo_removes_a_settings_file_that_was_empty(site, make_empty, is_pushed):
    first, second, _ = site.hosts
    make_empty(file := first / "conf.d/more.toml")
    assert site.push() == {}
    file.unlink()
    write(file, "[defaults]\ngrace_seconds = 5\n")
    if is_pushed:
        assert site.push() == {}
    assert site.push("--undo") == {}
    assert os.path.lexists(file) is False
    assert site.deploy(2, on=second) == {}
    assert site.versions() == [2, 2, 2]


@pytest.mark.parametrize("above", ["{}", ".."])
def test_settings_behind_a_link_into_files_are_checked_as_they_will_be(pushed, above):
    first = pushed.hosts[0]
    write(file := first / "files/available/more.toml", good := "[defaults]\ngrace_seconds = 5\n")
    assert pushed.push() == {}
    for host in pushed.hosts:
        (host / "conf.d/more.local.toml").symlink_to(f"{above.format(host)}/files/available/more.toml")
    write(file, "[oops")
    assert pushed.push("--undo") == {}
    assert file.read_text() == good
    (first / "conf.d/more.local.toml").unlink()
    write(file, "[oops")
    assert pushed.push() == {"wn2": "push.refused", "wn3": "push.refused"}


def test_an_undo_works_with_all_other_hosts_down(pushed):
    pushed.down = set(pushed.hosts[1:])
    assert len(pushed.push("--undo")) == 2
    assert pushed.versions() == [1, 2, 2]


@pytest.mark.parametrize(("words", "number"), [((), 3), (("--undo",), 2)])
def test_a_push_that_ended_after_one_host_can_be_finished_or_undone(pushed, words, number):
    def interrupt(name, request):
        if name == "wn1" and isinstance(request, Switch):
            raise KeyboardInterrupt

    pushed.before_request = interrupt
    set_version(pushed.hosts[0], 3)
    assert pushed.run("--yes").returncode == Exit.INTERRUPTED
    assert pushed.generations() == [1, 2, 1]
    pushed.before_request = lambda _name, _request: None
    assert pushed.push(*words) == {}
    assert pushed.versions() == [number] * 3
    assert len({read_push(one).id for one in pushed.hosts}) == 1


def test_a_damaged_copy_is_sent_again_and_a_damaged_record_can_be_removed(pushed):
    for copy in (pushed.hosts[1] / ".push/current/.push/contents").iterdir():
        if copy.read_text().endswith("echo 1\n"):
            copy.write_text("damaged")
    assert pushed.push("--undo") == {}
    assert pushed.versions() == [1, 1, 1]
    shutil.rmtree(pushed.hosts[1] / ".push/current/.push/contents")
    assert pushed.push() == {"wn2": "push.damaged"}
    (pushed.hosts[1] / ".push/current").unlink()
    assert pushed.push() == {}
    assert pushed.versions() == [1, 1, 1]


def test_a_shell_that_is_left_in_the_old_files_is_told(pushed, monkeypatch):
    monkeypatch.chdir(pushed.hosts[0] / "conf.d")
    done = pushed.run("--undo", "--yes")
    assert f"cd {pushed.hosts[0]}/conf.d" in done.stderr


@pytest.mark.parametrize("words", [(), ("--undo",)])
def test_ctrl_c_while_hosts_switch_says_to_repeat_the_command_which_completes_it(pushed, words):
    def interrupt(name, request):
        if name == "wn3" and isinstance(request, Switch):
            raise KeyboardInterrupt

    wanted = 1 if words else 3
    set_version(pushed.hosts[0], 2 if words else 3)
    pushed.before_request = interrupt
    check_wording(done := pushed.run("--yes", *words))
    assert done.returncode == Exit.INTERRUPTED
    assert pushed.versions() == [wanted, wanted, 2]
    pushed.before_request = lambda _name, _request: None
    assert pushed.push(*words) == {}
    assert pushed.versions() == [wanted] * 3
