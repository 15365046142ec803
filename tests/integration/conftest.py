"""A script that stands in for `systemctl`, for the tests of each engine at a shutdown of the host."""

import os

import pytest


@pytest.fixture
def system_state(tmp_path, monkeypatch):
    """Return the file whose text `systemctl` prints. A factory that starts now takes itself for a service."""
    state, systemctl = tmp_path / "system-state", tmp_path / "systemctl"
    state.write_text("stopping")
    systemctl.write_text(f"#!/bin/sh\ncat {state}\n")
    systemctl.chmod(0o755)
    monkeypatch.setenv("PATH", str(tmp_path), prepend=os.pathsep)
    monkeypatch.setenv("NOTIFY_SOCKET", str(tmp_path / "notify"))
    return state
