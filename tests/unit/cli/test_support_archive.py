"""The archive of `vacnet support` can be unpacked where it is, whatever its name."""

import pytest

from tests.archives import unpack
from vacnet.cli.checks.support import _write_archive


@pytest.mark.parametrize("name", ["report.tar.gz", "report.tgz", "report"])
def test_an_archive_can_be_unpacked_beside_itself(tmp_path, name):
    _write_archive(tmp_path / name, {"README.txt": b"hello"})
    unpack(tmp_path / name, tmp_path)
    assert [file.read_bytes() for file in tmp_path.glob("*/README.txt")] == [b"hello"]
