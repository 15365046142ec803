"""Files of an admin: edits that lose nothing, and files that one may not read."""

import compileall
import fcntl
import os
import shutil
import subprocess
import sys
import tomllib
from pathlib import Path

import pytest

from tests import wording
from tests.releases import RELEASES, export
from vacnet.cli.edit_file import MODE_SECRET, edit, write_new
from vacnet.cli.files import FOLDER, PARTS, RETIRED, files
from vacnet.command_errors import CommandError
from vacnet.exits import Exit
from vacnet.host.load_config import or_sudo


def never():
    raise AssertionError("the file is there")


def test_a_new_file_is_whole_and_has_its_mode(tmp_path):
    write_new(tmp_path / "deep/er/file", "text\n", MODE_SECRET)
    assert (tmp_path / "deep/er/file").read_text() == "text\n"
    assert (tmp_path / "deep/er/file").stat().st_mode & 0o777 == 0o600


def test_a_file_that_is_there_is_not_overwritten_and_nothing_is_left_over(tmp_path):
    (tmp_path / "file").write_text("old")
    with pytest.raises(FileExistsError):
        write_new(tmp_path / "file", "new")
    assert (tmp_path / "file").read_text() == "old"
    assert [path.name for path in tmp_path.iterdir()] == ["file"]


def test_a_file_that_cannot_be_made_is_reported_by_its_own_name():
    with pytest.raises(OSError, match=r"/proc/none\.toml"):  # where nobody makes files, not even root
        write_new(Path("/proc/none.toml"), "text\n")


def test_an_edit_that_changes_nothing_does_not_touch_the_file(tmp_path):
    (tmp_path / "file").write_text("old")
    before = (tmp_path / "file").stat()
    assert edit(tmp_path / "file", lambda text: text, never) is False
    after = (tmp_path / "file").stat()  # reading it may change the time of access
    assert (after.st_ino, after.st_mtime_ns, after.st_ctime_ns) == (
        before.st_ino,
        before.st_mtime_ns,
        before.st_ctime_ns,
    )


def test_a_comment_stays_byte_for_byte(tmp_path):
    path, text = tmp_path / "file", b"# Schl\xfcssel\n# a\rb\x0cc\n"
    path.write_bytes(text)
    assert edit(path, lambda old: f"{old}more\n", never) is True
    assert path.read_bytes() == text + b"more\n"


@pytest.mark.timeout(30)
def test_another_users_lock_on_the_directory_delays_no_edit(tmp_path):
    (tmp_path / "file").write_text("old")
    held = os.open(tmp_path, os.O_RDONLY)  # which all users may do in /etc/vacnet
    fcntl.flock(held, fcntl.LOCK_EX)
    assert edit(tmp_path / "file", lambda _old: "new", never) is True
    os.close(held)
    assert [path.name for path in tmp_path.iterdir()] == ["file"]


def test_what_an_editor_saves_meanwhile_is_kept(tmp_path):
    path = tmp_path / "file"
    path.write_text("a\n")

    def change(text):
        if "editor" not in text:
            path.write_text(text + "of an editor\n")
        return text + "ours\n"

    assert edit(path, change, never) is True
    assert path.read_text() == "a\nof an editor\nours\n"


def test_an_edit_of_a_file_that_keeps_changing_is_given_up(tmp_path):
    path = tmp_path / "file"
    path.write_text("")

    def change(text):
        path.write_text(text + "x")
        return text + "ours"

    with wording.raises(CommandError, "file.keeps-changing"):
        edit(path, change, never)
    assert "ours" not in path.read_text()


def test_an_edit_that_fails_leaves_the_file_as_it_was(tmp_path):
    path = tmp_path / "file"
    path.write_text("old")

    def change(_text):
        raise ValueError("no address")

    with pytest.raises(ValueError, match="no address"):
        edit(path, change, never)
    assert path.read_text() == "old"
    assert [entry.name for entry in tmp_path.iterdir()] == ["file"]


def test_what_windows_saved_is_edited_as_text_and_saved_plain(tmp_path):
    for encoding in ("utf-8-sig", "utf-16"):
        (tmp_path / "file").write_bytes("# für alle\r\nold\r\n".encode(encoding))
        assert edit(tmp_path / "file", lambda text: text.replace("\nold\n", "\nnew\n"), never)
        assert (tmp_path / "file").read_bytes() == "# für alle\nnew\n".encode()


@pytest.fixture
def site(vacnet, tmp_path):
    """Return the directory of good settings."""
    assert vacnet("config", "init", "--config", tmp_path / "etc", "--space", "a.example").returncode == 0
    return tmp_path / "etc"


@pytest.mark.medium
@pytest.mark.parametrize(("file", "code"), [("peers.toml", Exit.OK), ("space.key", Exit.BAD_SETTINGS)])
def test_settings_are_checked_as_far_as_one_may_read(bound_program, site, file, code):
    (site / file).chmod(0)
    done = bound_program("config", "check", "--config", site)
    assert done.returncode == code
    assert str(site / file) in done.stderr
    assert "Traceback" not in done.stderr


@pytest.mark.medium
@pytest.mark.parametrize("command", ["config show", "doctor"])
def test_what_needs_no_peers_file_is_shown_without_it(bound_program, site, command):
    (site / "peers.toml").chmod(0)
    done = bound_program(*command.split(), "--config", site)
    assert "space.name" in done.stdout or "CHECK" in done.stdout
    assert "peers.toml" in done.stdout + done.stderr


@pytest.mark.medium
@pytest.mark.parametrize("command", ["peers add vac02.example.org", "peers check", "key list", "key use 00"])
def test_what_needs_the_file_says_so_in_one_line(bound_program, site, command):
    (site / "peers.toml").chmod(0)
    (site / "space.key").chmod(0)
    done = bound_program(*command.split(), "--config", site)
    assert done.returncode in {Exit.NO_PERMISSION, Exit.BAD_SETTINGS, Exit.FAILED}
    assert done.stdout == ""
    assert "Traceback" not in done.stderr
    assert str(site) in done.stderr


def test_a_file_that_comes_with_vacnet_is_printed_by_its_path_or_its_name(vacnet):
    assert vacnet("files", "peers.toml").stdout == (FOLDER / "peers.toml").read_text()
    assert vacnet("files", "worker").stdout == vacnet("files", "examples/batch/worker").stdout != ""


@pytest.mark.medium
@pytest.mark.parametrize("unit", ["vacnet.service", "vacnet-cloud.service"])
@pytest.mark.parametrize(
    ("folder", "spelt"), [("bin", "{}/bin/vacnet"), ("100% mine", '"{}/100%% mine/vacnet"')]
)
def test_a_unit_starts_the_link_by_which_vacnet_was_started(tmp_path, unit, folder, spelt):
    (tmp_path / folder).mkdir()
    (tmp_path / folder / "vacnet").symlink_to(Path(sys.executable).with_name("vacnet"))
    command = [f"{folder}/vacnet", "files", unit]
    printed = subprocess.check_output(command, cwd=tmp_path, encoding="utf-8")
    subprocess.check_output([*command, "--directory", "."], cwd=tmp_path)
    assert f"\nExecStart={spelt.format(tmp_path)} run" in printed
    assert (tmp_path / unit).read_text() == printed


def test_the_drop_in_for_docker_starts_this_installation():
    vacnet = Path(sys.executable).with_name("vacnet")
    command = [vacnet, "files", "systemd/system/docker.service.d/10-vacnet.conf"]
    assert f"\nExecStop=-{vacnet} run" in subprocess.check_output(command, encoding="utf-8")


def test_without_a_program_a_unit_is_printed_as_it_is(program):
    assert program("files", "vacnet.service").stdout == (FOLDER / "vacnet.service").read_text()


@pytest.mark.parametrize("name", ["vacnet.servce", "x", "README.md", "ansible"])
def test_a_name_that_is_not_one_file_gets_a_hint(vacnet, name):
    done = vacnet("files", name)
    assert (done.returncode, done.stdout) == (Exit.NO_INPUT, "")
    wording.check(done.stderr)


def test_files_are_written_with_their_modes_and_none_is_overwritten(vacnet, tmp_path):
    (tmp_path / "vacnet.toml").write_text("mine")
    done = vacnet("files", "--directory", tmp_path)
    assert f"kept {tmp_path}/vacnet.toml" in done.stdout
    assert (tmp_path / "vacnet.toml").read_text() == "mine"
    assert (tmp_path / "examples/batch/worker").stat().st_mode & 0o111


def names_below(top):
    return {str(path.relative_to(top)) for path in top.rglob("*") if path.is_file()}


def test_all_files_are_listed_except_the_retired_ones(vacnet, tmp_path):
    vacnet("files", "--directory", tmp_path)
    listed = set(vacnet("files").stdout.replace(":", " ").split())
    assert names_below(tmp_path) - listed == names_below(FOLDER / RETIRED)


@pytest.mark.medium
@pytest.mark.parametrize("commit", [release.commit for release in RELEASES[1:]])
def test_every_name_of_an_earlier_release_is_still_printed(commit, tmp_path, capsys):
    """The first release did not have the command."""
    export(commit, tmp_path, "conf")
    listed = (name for name in names_below(tmp_path / "conf") if not name.startswith("demo/"))
    paths = [name.removeprefix(f"{RETIRED}/") for name in listed]
    short = [Path(path).name for path in paths]
    for name in (*paths, *(name for name in short if short.count(name) == 1)):
        files(name)
        assert capsys.readouterr().out, name


@pytest.mark.parametrize("name", sorted(names_below(FOLDER / RETIRED)))
def test_a_retired_script_is_installed_as_a_program_under_its_old_name(vacnet, tmp_path, name):
    vacnet("files", name, "--directory", tmp_path)
    assert os.access(tmp_path / name, os.X_OK)


def test_what_pip_compiles_is_neither_listed_nor_written(vacnet, tmp_path, monkeypatch):
    installed = shutil.copytree(FOLDER, tmp_path / "conf")
    assert compileall.compile_dir(installed, quiet=1, legacy=True)
    assert list(installed.rglob("*.pyc"))
    listed = vacnet("files").stdout
    monkeypatch.setattr("vacnet.cli.files.FOLDER", installed)
    assert vacnet("files").stdout == listed
    assert vacnet("files", "--directory", tmp_path / "out").returncode == Exit.OK
    assert not list((tmp_path / "out").rglob("*.pyc"))


def test_the_wheel_has_every_file_that_is_listed(vacnet):
    included = tomllib.loads((FOLDER.parent / "pyproject.toml").read_text())["tool"]["hatch"]["build"]
    paths = included["targets"]["wheel"]["force-include"]
    assert paths == {f"conf/{part}": f"vacnet/conf/{part}" for part in (*PARTS, RETIRED)}


@pytest.mark.parametrize("user", [0, 900])
def test_sudo_is_not_suggested_to_root(monkeypatch, user):
    monkeypatch.setattr("os.geteuid", lambda: user)
    wording.check(or_sudo("choose another path"))


def test_a_folder_is_copied_with_all_its_files(vacnet, tmp_path):
    assert vacnet("files", "examples/batch", "--directory", tmp_path).returncode == Exit.OK
    assert {path.name for path in (tmp_path / "examples/batch").iterdir()} == {"vacnet.toml", "worker"}
