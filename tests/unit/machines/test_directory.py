"""A machine's directory: who may read what, whole files, what a machine left in it, and its console log."""

import os
import socket
import stat

import pytest
from msgspec import structs
from msgspec.structs import replace

from tests import wording
from tests.unit.machines.samples import HOST, killed_before_renaming, spec
from vacnet.config.engines import Model
from vacnet.config.model import Proof
from vacnet.disk import write_atomically
from vacnet.machines import directory
from vacnet.machines.directory import features, modified_ns, read_message
from vacnet.machines.spec import decode_spec, encode_spec
from vacnet.outcomes import MESSAGE_BYTES_MAX


@pytest.fixture
def made(tmp_path):
    return spec(directory=tmp_path / "machines" / "1700000000_grid-prod_03")


def _mode(path):
    return stat.S_IMODE(path.stat().st_mode)


def test_all_that_a_machine_reads_is_there_and_secrets_are_closed(made):
    directory.prepare(made, HOST, b"#!/bin/sh\nsecret\n")
    home = made.directory
    assert _mode(home) == 0o700
    assert (_mode(home / "user_data"), (home / "user_data").read_bytes()) == (0o600, b"#!/bin/sh\nsecret\n")
    assert _mode(home / "spec.json") == 0o600
    for folder, values in features(made, HOST).items():
        assert {path.name: path.read_text() for path in (home / folder).iterdir()} == values
    assert _mode(home / "jobfeatures" / "job_id") == 0o644
    assert list((home / "joboutputs").iterdir()) == []


def test_modes_do_not_depend_on_the_umask(made):
    before = os.umask(0o077)
    try:
        directory.prepare(made, HOST, b"")
    finally:
        os.umask(before)
    assert _mode(made.directory / "machinefeatures") == 0o755
    assert _mode(made.directory / "machinefeatures" / "total_cpu") == 0o644
    assert _mode(made.directory / "joboutputs") == 0o755


def test_a_target_without_user_data_has_no_such_file(made):
    directory.prepare(made, HOST, None)
    assert not (made.directory / "user_data").exists()


def test_it_can_be_made_twice_and_leaves_no_other_file(made):
    directory.prepare(made, HOST, b"one")
    before = sorted(made.directory.rglob("*"))
    directory.prepare(made, HOST, b"two")
    assert sorted(made.directory.rglob("*")) == before
    assert (made.directory / "user_data").read_bytes() == b"two"


def test_a_lowered_deadline_changes_the_changing_files_and_no_other(made):
    directory.prepare(made, HOST, b"")
    directory.write_deadline(replace(made, deadline_wall=1_700_000_900), HOST)
    assert (made.directory / "machinefeatures" / "shutdowntime").read_text() == "1700000900"
    assert (made.directory / "jobfeatures" / "shutdowntime_job").read_text() == "1700000900"
    assert (made.directory / "jobfeatures" / "wall_limit_secs").read_text() == "3600"


def test_a_file_is_replaced_whole_or_not_at_all(tmp_path, monkeypatch):
    path = tmp_path / "shutdowntime"
    write_atomically(path, b"old", 0o644)

    def no(*_):
        raise OSError(28, "No space left on device")

    monkeypatch.setattr(os, "replace", no)
    with pytest.raises(OSError, match="No space left"):
        write_atomically(path, b"new", 0o644)
    assert [p.read_bytes() for p in tmp_path.iterdir()] == [b"old"]


def test_removing_follows_no_link_and_can_be_done_twice(made, tmp_path):
    (tmp_path / "other").mkdir()
    (tmp_path / "other" / "kept").touch()
    directory.prepare(made, HOST, b"")
    (made.directory / "joboutputs" / "out").symlink_to(tmp_path / "other")
    directory.remove(made.directory)
    directory.remove(made.directory)
    assert not made.directory.exists()
    assert (tmp_path / "other" / "kept").exists()


def test_files_of_another_user_do_not_keep_the_rest_from_being_removed(tmp_path, monkeypatch):
    def unlink_own(name, unlink=os.unlink, **options):
        if name == "foreign":
            raise PermissionError(name)
        unlink(name, **options)

    for folder in (tmp_path / "one", tmp_path / "two"):
        (folder / "scratch").mkdir(parents=True)
        (folder / "scratch" / "own").touch()
        (folder / "foreign").touch()
    with monkeypatch.context() as patched:
        patched.setattr(os, "unlink", unlink_own)
        with pytest.raises(PermissionError):
            directory.remove(tmp_path)
    assert sorted(path.name for path in tmp_path.rglob("*")) == ["foreign", "foreign", "one", "two"]


def test_removing_a_secret_leaves_other_files_that_are_being_written(tmp_path):
    with killed_before_renaming():
        write_atomically(tmp_path / "user_data", b"secret", 0o600)
        write_atomically(tmp_path / "usage", b"other", 0o600)
    directory.remove_secrets(tmp_path / "user_data")
    assert [path.read_bytes() for path in tmp_path.iterdir()] == [b"other"]


def test_a_spec_is_read_back_without_its_secrets(made):
    target = structs.replace(
        made.target,
        machine_model=Model.DOCKER,
        exit_codes={0: 200, 3: 300},
        tmp_binds=("/tmp", "/scratch"),  # noqa: S108 (a name)
        proof=Proof.JOB_STARTED,
        user_data_files={"hostkey": "key.pem"},
    )
    secret = structs.replace(target, user_data_options={"password": "hunter2"})
    assert decode_spec(encode_spec(replace(made, target=secret))) == replace(made, target=target)
    assert b"hunter2" not in encode_spec(replace(made, target=secret))


@pytest.mark.parametrize("raw", [b"", b"{}", b"[1]", b"\xff", b'{"id": 5}'])
def test_bytes_that_are_no_spec_are_none(raw):
    assert decode_spec(raw) is None


def test_a_directory_without_a_readable_spec_says_so(tmp_path):
    assert directory.read_spec(tmp_path) is None


@pytest.fixture
def outputs(tmp_path):
    (tmp_path / "secret").write_text("700 the host's secret")
    (tmp_path / "joboutputs").mkdir()
    return tmp_path / "joboutputs"


def test_an_ordinary_file_is_read_up_to_its_bound(outputs):
    (outputs / "shutdown_message").write_bytes(b"200 done" + b"x" * 5_000_000)
    read = read_message(outputs)
    assert read is not None
    assert (read[:8], len(read)) == (b"200 done", MESSAGE_BYTES_MAX)


def test_no_file_is_no_message(outputs):
    assert read_message(outputs) is None
    assert read_message(outputs / "nowhere") is None


def test_a_message_that_cannot_be_read_was_left_all_the_same(outputs):
    assert read_message(outputs) is None
    (outputs / "shutdown_message").symlink_to(outputs.parent / "secret")
    assert read_message(outputs) == b""
    (outputs / "shutdown_message").unlink()
    (outputs / "shutdown_message").write_text("300 no work")
    assert read_message(outputs) == b"300 no work"


def test_a_link_is_not_followed(outputs):
    (outputs / "shutdown_message").symlink_to(outputs.parent / "secret")
    assert read_message(outputs) == b""
    assert modified_ns(outputs, "shutdown_message") is None


def test_a_second_name_of_somebody_elses_file_is_not_read(outputs):
    os.link(outputs.parent / "secret", outputs / "shutdown_message")
    assert read_message(outputs) == b""


def test_joboutputs_that_became_a_link_are_not_read(outputs):
    elsewhere = outputs.parent / "elsewhere"
    elsewhere.mkdir()
    (elsewhere / "shutdown_message").write_text("200 not mine")
    outputs.rmdir()
    outputs.symlink_to(elsewhere)
    assert read_message(outputs) == b""


def test_a_fifo_keeps_nobody_waiting(outputs):
    os.mkfifo(outputs / "shutdown_message")
    assert read_message(outputs) == b""
    assert modified_ns(outputs, "shutdown_message") is None


def test_a_directory_and_a_socket_are_no_message(outputs, monkeypatch):
    (outputs / "shutdown_message").mkdir()
    assert read_message(outputs) == b""
    (outputs / "shutdown_message").rmdir()
    monkeypatch.chdir(outputs)  # the path of a socket is short
    with socket.socket(socket.AF_UNIX) as made:
        made.bind("shutdown_message")
        assert read_message(outputs) == b""


# Nobody else can make the device that is not to be opened, and no other file behaves like it; continuous
# integration is root.
@pytest.mark.skipif(os.geteuid() != 0, reason="only root makes devices")
def test_a_device_is_not_opened(outputs):
    try:
        os.mknod(outputs / "shutdown_message", 0o20666, os.makedev(1, 5))
    except PermissionError:
        # Containers without CAP_MKNOD refuse it to root too, and there is no other way to have a device here.
        pytest.skip("this host lets nobody make devices")
    assert read_message(outputs) == b""


def test_a_name_that_no_file_can_have_is_not_there(outputs):
    assert modified_ns(outputs, "a\0b") is None
    assert modified_ns(outputs, "x" * 300) is None


def test_a_log_within_its_bound_is_left_alone(tmp_path):
    log = tmp_path / "console.log"
    assert not directory.is_log_too_long(log)
    log.write_bytes(b"x" * directory.LOG_BYTES_MAX)
    assert not directory.is_log_too_long(log)
    directory.trim_log(log)
    assert log.stat().st_size == directory.LOG_BYTES_MAX


def test_head_and_tail_are_kept_and_the_middle_says_what_is_missing(tmp_path):
    log = tmp_path / "console.log"
    log.write_bytes(b"first" + b"x" * directory.LOG_BYTES_MAX + b"last")
    assert directory.is_log_too_long(log)
    directory.trim_log(log)
    kept = log.read_bytes()
    assert kept.startswith(b"first")
    assert kept.endswith(b"last")
    lost = len(b"firstlast") + directory.LOG_BYTES_MAX - directory.LOG_HEAD_BYTES - directory.LOG_TAIL_BYTES
    gap = kept.splitlines()[1].decode()
    assert f" {lost} " in gap
    wording.check(gap)
    assert len(kept) < directory.LOG_HEAD_BYTES + directory.LOG_TAIL_BYTES + 200


def test_a_machine_that_writes_on_writes_behind_the_tail(tmp_path):
    log = tmp_path / "console.log"
    with log.open("ab") as writer:
        for _ in range(5):
            writer.write(b"y" * (directory.LOG_BYTES_MAX + 1))
            writer.flush()
            directory.trim_log(log)
            assert log.stat().st_size < directory.LOG_BYTES_MAX
        writer.write(b"the end")
    kept = log.read_bytes()
    assert kept.endswith(b"yyythe end")
    left = directory.LOG_HEAD_BYTES + directory.LOG_TAIL_BYTES
    assert f" {5 * (directory.LOG_BYTES_MAX + 1) - left} ".encode() in kept


def test_a_link_in_the_place_of_the_log_is_not_followed(tmp_path):
    other = tmp_path / "other"
    other.write_bytes(b"x" * (directory.LOG_BYTES_MAX + 1))
    (tmp_path / "console.log").symlink_to(other)
    assert not directory.is_log_too_long(tmp_path / "console.log")
    with pytest.raises(OSError, match="symbolic"):
        directory.trim_log(tmp_path / "console.log")
    assert other.stat().st_size == directory.LOG_BYTES_MAX + 1
