"""What tests of several rooms share: SELinux's labels, a directory that is open to all users, and UTC."""

import os
import tempfile
import time
from pathlib import Path

import pytest

from vacnet.machines import selinux


@pytest.fixture
def label(monkeypatch):
    """Return what gives a file an SELinux type, in an attribute that needs neither root nor SELinux."""
    monkeypatch.setattr(selinux, "_ATTRIBUTE", "user.selinux")

    def give(path, type_):
        os.setxattr(path, "user.selinux", f"system_u:object_r:{type_}:s0:c1,c2\0".encode())

    return give


@pytest.fixture
def open_path():
    """Yield a directory that every user can enter; pytest closes `tmp_path` to others."""
    with tempfile.TemporaryDirectory() as name:
        Path(name).chmod(0o755)
        yield Path(name)


@pytest.fixture
def utc():
    """Show times in UTC, wherever the tests run."""
    with pytest.MonkeyPatch.context() as patch:
        patch.setenv("TZ", "UTC")
        time.tzset()
        yield
    time.tzset()
