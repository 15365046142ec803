"""Edits are noticed however a file is edited, each file is read alone, warnings come and go once."""

import os
import socket
from pathlib import Path

import pytest

from vacnet.factory.daemon import Reloader, Watch
from vacnet.factory.systemd import notify_systemd, watchdog_seconds


def _write(path):
    path.write_text("longer than before")


def _replace(path):
    new = path.with_suffix(".new")
    new.write_text("1234")
    told = path.stat()
    os.utime(new, ns=(told.st_atime_ns, told.st_mtime_ns))
    new.rename(path)


def _touch_later(path):
    told = path.stat()
    os.utime(path, ns=(told.st_atime_ns, told.st_mtime_ns + 1))


def _open_to_all(path):
    path.chmod(0o644)


@pytest.mark.parametrize("edit", [_write, _replace, _touch_later, _open_to_all, Path.unlink])
def test_every_kind_of_edit_is_noticed_once(tmp_path, edit):
    file = tmp_path / "a"
    file.write_text("abcd")
    file.chmod(0o600)
    watch = Watch(lambda: [file])
    assert not watch.edited()
    assert callable(edit)
    edit(file)
    assert watch.edited()
    assert not watch.edited()


def test_a_file_that_comes_into_a_directory_is_noticed(tmp_path):
    watch = Watch(lambda: tmp_path.glob("*.toml"))
    (tmp_path / "b.toml").touch()
    assert watch.edited()


def test_only_the_group_that_was_edited_is_read_and_all_of_them_at_sighup(tmp_path):
    read = []
    (tmp_path / "peers").touch()
    keys, peers = Watch(lambda: [tmp_path / "keys"]), Watch(lambda: [tmp_path / "peers"])
    reloader = Reloader({keys: lambda: read.append("keys"), peers: lambda: read.append("peers")})
    reloader.read_changed()
    assert read == []
    (tmp_path / "peers").write_text("x")
    reloader.read_changed()
    assert read == ["peers"]
    reloader.read_all()
    reloader.read_changed()
    assert read == ["peers", "keys", "peers"]


def test_systemd_is_told_over_its_socket(tmp_path, monkeypatch):
    with socket.socket(socket.AF_UNIX, socket.SOCK_DGRAM) as systemd:
        systemd.bind(str(tmp_path / "notify"))
        monkeypatch.setenv("NOTIFY_SOCKET", str(tmp_path / "notify"))
        notify_systemd(READY=1, STATUS="3 machines")
        assert systemd.recv(100) == b"READY=1\nSTATUS=3 machines"


def test_without_systemd_nothing_happens(monkeypatch):
    monkeypatch.delenv("NOTIFY_SOCKET", raising=False)
    notify_systemd(READY=1)
    monkeypatch.setenv("NOTIFY_SOCKET", "/nowhere/notify")
    notify_systemd(READY=1)


@pytest.mark.parametrize(
    ("microseconds", "pid", "expected"),
    [("30000000", "", 15.0), ("", "", None), ("30000000", "1", None), ("soon", "", None)],
)
def test_the_watchdog_is_fed_twice_in_its_patience(monkeypatch, microseconds, pid, expected):
    monkeypatch.setenv("WATCHDOG_USEC", microseconds)
    monkeypatch.setenv("WATCHDOG_PID", pid or str(os.getpid()))
    assert watchdog_seconds() == expected
