"""What `vacnet config check` says about files and sockets in `mounts`."""

import socket

import pytest

from tests import wording
from tests.builders import make_settings
from vacnet.cli.checks.mounts import check_mounts
from vacnet.drivers.base import HangSafeReader

CONTAINER = "root_image = 'docker://shop:1'"
VM = "machine_model = 'vm'\nroot_image = '/disk'\nuser_data = 'u'"
PROCESS = "command = 'true'"


async def found(kind, mount, more=""):
    settings = make_settings(f"{more}[targets.shop]\n{kind}\nmounts = ['{mount}']")
    return await check_mounts(settings.targets[0], None, HangSafeReader(), settings.docker)


@pytest.fixture
def folder(tmp_path, monkeypatch):
    monkeypatch.chdir(tmp_path)  # the whole path may be too long for a socket
    for name in ("docker.sock", "other.sock"):
        with socket.socket(socket.AF_UNIX) as server:
            server.bind(name)
    (tmp_path / "file").touch()
    (tmp_path / "link").symlink_to("docker.sock")
    return tmp_path


@pytest.mark.parametrize(
    ("kind", "mount", "codes"),
    [
        (CONTAINER, "{}/file:/a", []),
        (CONTAINER, "{}/other.sock:/a", []),
        (CONTAINER, "{}/docker.sock:/a:ro", ["mounts.engine-socket"]),
        (CONTAINER, "{}/link:/a", ["mounts.engine-socket"]),
        (CONTAINER, "/run:/a", ["mounts.engine-socket"]),
        (CONTAINER, "/dev/null:/a", ["mounts.not-directory"]),
        (CONTAINER, "media:/user_data", ["mounts.duplicate"]),
        (VM, "{}/file:/a", ["mounts.not-directory"]),
        (PROCESS, "{}/file:/no/such/file", ["mounts.no-mount-point"]),
        (PROCESS, "{}/file:/etc", ["mounts.no-mount-point"]),
    ],
)
async def test_a_mount_is_reported_if_it_cannot_work_or_opens_the_host(folder, kind, mount, codes):
    assert [problem.code for problem in await found(kind, mount.format(folder))] == codes


async def test_the_factorys_own_engine_is_recognised_under_any_name(folder):
    own = "[runtimes.docker]\nsocket = 'unix:///srv/engine/other.sock'\n"
    assert [one.code for one in await found(CONTAINER, f"{folder}/other.sock", own)] == [
        "mounts.engine-socket"
    ]


async def test_the_warning_says_what_an_engines_socket_allows():
    wording.check(await found(CONTAINER, "/run"))
