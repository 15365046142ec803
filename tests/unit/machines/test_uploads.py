"""Files that a machine PUTs: whole or not there, bounded, and never the last of the disk."""

import errno
import os
from pathlib import Path

import msgspec
import pytest
from msgspec.structs import replace

from tests import wording
from tests.unit.machines.metadata_samples import resident
from vacnet.machines import uploads
from vacnet.machines.uploads import Outputs, UploadError


@pytest.fixture
def home(tmp_path):
    return resident(tmp_path).spec.directory


@pytest.fixture
def outputs(tmp_path, home):
    return Outputs(resident(tmp_path).spec)


def put(outputs, name, body, length=None):
    incoming = outputs.begin(name, length)
    try:
        incoming.write(body)
        incoming.finish()
    finally:
        incoming.drop()


def refused(outputs, name, body=b"x", length=None):
    with pytest.raises(UploadError) as refusal:
        put(outputs, name, body, length)
    return refusal.value


def check_refused(error, status, code):
    assert (error.status, error.problem.code) == (status, code)
    wording.check(error)


def test_a_file_has_its_name_when_it_is_whole(outputs, home):
    incoming = outputs.begin("log", None)
    incoming.write(b"first ")
    assert list((home / "joboutputs").iterdir()) == []
    incoming.write(b"second")
    incoming.finish()
    incoming.drop()
    assert (home / "joboutputs/log").read_bytes() == b"first second"
    put(outputs, "log", b"newer")
    assert (home / "joboutputs/log").read_bytes() == b"newer"
    assert not list(home.glob(".incoming-*"))


def test_its_bytes_and_then_its_name_are_synced_before_it_is_acknowledged(outputs, home, monkeypatch):
    synced = []
    sync = os.fsync

    def seen(descriptor):
        what = Path(f"/proc/self/fd/{descriptor}").resolve()
        file = what / "log" if what.is_dir() else what
        synced.append((what.name[:10], file.read_bytes()))
        sync(descriptor)

    monkeypatch.setattr("os.fsync", seen)
    outputs.save("log", b"all of it")
    assert synced == [(".incoming-", b"all of it"), ("joboutputs", b"all of it")]


def test_one_that_was_broken_off_leaves_the_older_one(outputs, home):
    put(outputs, "log", b"whole")
    incoming = outputs.begin("log", None)
    incoming.write(b"half")
    incoming.drop()
    assert (home / "joboutputs/log").read_bytes() == b"whole"
    assert not list(home.glob(".incoming-*"))


def test_what_a_kill_left_is_removed_at_the_next_start(tmp_path, outputs, home):
    incoming = outputs.begin("log", None)
    incoming.write(b"half")
    assert list(home.glob(".incoming-*"))
    Outputs(resident(tmp_path).spec)
    assert not list(home.glob(".incoming-*"))
    incoming.drop()


def test_a_file_is_bounded_as_announced_and_as_sent(outputs, home, monkeypatch):
    check_refused(refused(outputs, "log", length=10 << 30), 413, "upload.too-large")
    monkeypatch.setattr(uploads, "FILE_BYTES_MAX", 10)
    check_refused(refused(outputs, "log", b"x" * 11), 413, "upload.too-large")
    assert list((home / "joboutputs").iterdir()) == []
    assert not list(home.glob(".incoming-*"))


def test_all_files_are_bounded_together(outputs, monkeypatch):
    monkeypatch.setattr(uploads, "TOTAL_BYTES_MAX", 100)
    put(outputs, "one", b"x" * 60)
    check_refused(refused(outputs, "two", b"x", 60), 507, "upload.over-quota")
    assert refused(outputs, "two", b"x" * 60).status == 507, "also when it was not announced"
    put(outputs, "one", b"y" * 90)


def test_a_hundred_thousand_files_are_a_thousand(outputs, home):
    for number in range(uploads.FILES_MAX):
        (home / f"joboutputs/{number}").touch()
    check_refused(refused(outputs, "one-more"), 507, "upload.too-many")
    put(outputs, "7", b"written again")


def test_few_come_in_at_a_time(outputs):
    coming = [outputs.begin(f"f{number}", None) for number in range(uploads.UPLOADS_MAX)]
    check_refused(refused(outputs, "more"), 429, "upload.busy")
    outputs.save("heartbeat", b"a heartbeat waits for none of them")
    for incoming in coming:
        incoming.drop()
    put(outputs, "more", b"x")


def test_the_last_of_the_disk_is_not_for_machines(outputs, monkeypatch):
    monkeypatch.setattr(uploads, "DISK_FREE_BYTES_MIN", 1 << 60)
    check_refused(refused(outputs, "log"), 507, "upload.disk-full")


@pytest.mark.parametrize(
    "bound", [{"FILES_MAX": 0}, {"TOTAL_BYTES_MAX": 0}, {"DISK_FREE_BYTES_MIN": 1 << 60}]
)
def test_what_we_read_of_a_machine_is_taken_beyond_all_bounds(tmp_path, bound, monkeypatch):
    machine = resident(tmp_path).spec
    machine = replace(machine, target=msgspec.structs.replace(machine.target, heartbeat_file="beat"))
    outputs = Outputs(machine)
    for name, value in bound.items():
        monkeypatch.setattr(uploads, name, value)
    for word in ("shutdown_message", "job_started", "beat"):
        put(outputs, word, b"x")
        outputs.save(word, b"200 all done")
        assert (machine.directory / "joboutputs" / word).read_bytes() == b"200 all done"
        assert refused(outputs, word, b"x" * (uploads.STATUS_FILE_BYTES_MAX + 1)).status == 507, (
            "that is no word"
        )
    assert refused(outputs, "log").status == 507


def test_what_we_read_of_a_machine_does_not_depend_on_what_the_disk_says_of_its_room(
    outputs, home, monkeypatch
):
    def fail(_path):
        raise OSError(errno.EIO, "Input/output error")

    monkeypatch.setattr(os, "statvfs", fail)
    outputs.save("shutdown_message", b"200 all done")
    assert (home / "joboutputs" / "shutdown_message").read_bytes() == b"200 all done"
    assert refused(outputs, "log").status == 500


@pytest.mark.parametrize(
    ("number", "status", "code"),
    [
        (errno.ENOSPC, 507, "upload.disk-full"),
        (errno.EDQUOT, 507, "upload.disk-full"),
        (errno.EIO, 500, "upload.failed"),
    ],
    ids=["full", "quota", "broken"],
)
def test_failures_of_the_disk_are_told_as_what_they_are(outputs, monkeypatch, number, status, code):
    def fail(_descriptor):
        raise OSError(number, "the kernel's reason")

    monkeypatch.setattr(os, "fsync", fail)
    check_refused(refused(outputs, "log"), status, code)


def test_a_name_that_is_a_directory_s_is_refused(outputs, home):
    (home / "joboutputs/logs").mkdir()
    check_refused(refused(outputs, "logs"), 403, "upload.is-directory")


def test_a_link_in_the_way_is_replaced_and_not_followed(outputs, home, tmp_path):
    secret = tmp_path / "secret"
    secret.write_bytes(b"the host's")
    (home / "joboutputs/log").symlink_to(secret)
    put(outputs, "log", b"mine")
    assert secret.read_bytes() == b"the host's"
    assert not (home / "joboutputs/log").is_symlink()


def test_many_that_come_in_at_once_leave_the_last_of_the_disk(outputs, monkeypatch):
    """Each had room when it began; what others have written since takes it, or a length that was not told."""
    incoming = outputs.begin("log", None)
    incoming.write(b"first")
    monkeypatch.setattr(uploads, "DISK_FREE_BYTES_MIN", 1 << 60)
    with pytest.raises(UploadError) as refused:
        incoming.write(b"second")
    incoming.drop()
    assert (refused.value.status, refused.value.problem.code) == (507, "upload.disk-full")
