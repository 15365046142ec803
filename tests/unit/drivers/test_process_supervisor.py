"""The console log of a process, fed through a real pipe into a real file."""

import os
import resource

import pytest

from vacnet.drivers.process.console_log import Console


def _feed(path, said):
    source, end = os.pipe()
    log = Console(source, str(path))
    os.write(end, said)
    assert log.copy()
    os.close(end)
    assert not log.copy()
    log.drain()


def test_output_of_a_log_that_is_there_goes_on_behind_it(tmp_path):
    (tmp_path / "log").write_bytes(b"before\n")
    _feed(tmp_path / "log", b"after\n")
    assert (tmp_path / "log").read_bytes() == b"before\nafter\n"


def test_a_file_that_cannot_grow_loses_only_output(tmp_path):
    limits = resource.getrlimit(resource.RLIMIT_FSIZE)
    resource.setrlimit(resource.RLIMIT_FSIZE, (0, limits[1]))
    try:
        _feed(tmp_path / "log", b"lost")
    finally:
        resource.setrlimit(resource.RLIMIT_FSIZE, limits)
    assert (tmp_path / "log").read_bytes() == b""


def test_no_link_is_followed(tmp_path):
    (tmp_path / "log").symlink_to(tmp_path / "elsewhere")
    source, end = os.pipe()
    with pytest.raises(OSError, match="symbolic links"):
        Console(source, str(tmp_path / "log"))
    os.close(source)
    os.close(end)
