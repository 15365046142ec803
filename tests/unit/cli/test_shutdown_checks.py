"""What `vacnet doctor` says about a shutdown; a script stands in for `systemctl`."""

import os

import pytest
from msgspec.structs import replace

from tests import wording
from tests.builders import make_settings
from vacnet.cli.checks.shutdown import check_shutdown
from vacnet.cli.files import files
from vacnet.config.engines import Model
from vacnet.config.model import Target

PODMAN = 'runtimes.docker.socket = "unix:///run/podman/podman.sock"'
USUAL = {
    "LoadState": "loaded",
    "ActiveState": "active",
    "WantedBy": "vacnet.service",
    "JobTimeoutUSec": "30min",
}


@pytest.fixture
def check(tmp_path, monkeypatch):
    """Return a function that returns the problems of a host with one target."""
    monkeypatch.setenv("PATH", str(tmp_path), prepend=os.pathsep)

    def run(properties, model=Model.PROCESS, grace_seconds=30, settings=""):
        cases = "".join(f"*={name}) echo {value};; " for name, value in (USUAL | properties).items())
        (tmp_path / "systemctl").write_text(f"#!/bin/sh\ncase $3 in {cases}esac\n")
        (tmp_path / "systemctl").chmod(0o755)
        target = Target(name="shop", machine_model=model, grace_seconds=grace_seconds)
        return [
            one.problem
            for one in check_shutdown(replace(make_settings(settings), targets=(target,)), tmp_path)
        ]

    return run


@pytest.mark.parametrize(
    ("properties", "target", "code"),
    [
        ({}, {}, "shutdown.waits"),
        ({"LoadState": "not-found"}, {}, "shutdown.unit-missing"),
        ({"WantedBy": ""}, {}, "shutdown.unit-unwanted"),
        ({"ActiveState": "failed"}, {}, "shutdown.unit-inactive"),
        ({"ActiveState": "inactive", "Job": "7"}, {}, "shutdown.waits"),
        ({}, {"model": Model.DOCKER}, "shutdown.drop-ins-missing"),
        ({}, {"grace_seconds": 3600}, "shutdown.forced-early"),
        ({"JobTimeoutUSec": "1h 30min"}, {"grace_seconds": 3600}, "shutdown.waits"),
    ],
)
def test_what_a_host_lacks_is_named(check, properties, target, code):
    (problem,) = check(properties, **target)
    assert problem.code == code
    wording.check(problem)


@pytest.mark.parametrize("top", ["etc", "usr/lib"])
def test_drop_ins_of_the_admin_or_the_package_are_found(check, tmp_path, top):
    files("systemd", directory=tmp_path / top)
    assert [problem.code for problem in check({}, Model.DOCKER)] == ["shutdown.waits"]


def test_podman_without_its_drop_in_is_named(check, tmp_path):
    files("systemd", directory=tmp_path / "etc")
    (problem,) = check({}, Model.DOCKER, settings=PODMAN)
    assert problem.code == "shutdown.podman-exits"
    wording.check(problem)


def test_podman_with_its_drop_in_is_fine(check, tmp_path):
    files("systemd", directory=tmp_path / "etc")
    files("containers", directory=tmp_path / "etc")
    assert [problem.code for problem in check({}, Model.DOCKER, settings=PODMAN)] == ["shutdown.waits"]
