"""The rpm, as an admin meets it: installed, upgraded, removed, in a root of its own.

That root is this host's, and what is written there is kept apart. So the package's scripts find this host's
Python, and no systemd that runs.
"""

import re
import subprocess
from contextlib import ExitStack
from pathlib import Path

import pytest

from vacnet import __version__

CHECKOUT = Path(__file__).parents[2]
UNITS = ("usr/lib/systemd/system/vacnet.service", "usr/lib/systemd/system/vacnet-cloud.service")
FOR_SHUTDOWN = (
    "usr/lib/systemd/system/vacnet-shutdown.service",
    "usr/lib/systemd/system/libpod-.scope.d/10-vacnet.conf",
    "etc/containers/containers.conf.d/10-vacnet.conf",
)

pytestmark = [
    pytest.mark.slow,  # two minutes of a processor: the package is built, and installed twice
    pytest.mark.timeout(2400, func_only=True),  # of a busy host
    pytest.mark.engine("rpm"),
]


def _run(*command):
    done = subprocess.run(command, capture_output=True, encoding="utf-8", check=False)
    assert done.returncode == 0, f"{command}: {done.stdout}{done.stderr}"
    return done.stdout.strip()


@pytest.fixture
def root(tmp_path):
    """Mount this host's root once more, where it can be written to."""
    written, place = tmp_path / "written", tmp_path / "root"
    written.mkdir()
    place.mkdir()
    with ExitStack() as mounts:

        def mount(*words):
            _run("mount", *words)
            mounts.callback(_run, "umount", words[-1])

        mount("-t", "tmpfs", "tmpfs", written)
        (written / "upper").mkdir()
        (written / "work").mkdir()
        layers = f"lowerdir=/,upperdir={written}/upper,workdir={written}/work"
        mount("-t", "overlay", "overlay", "-o", layers, place)
        mount("--bind", "/dev", place / "dev")
        mount("-t", "proc", "proc", place / "proc")
        yield place


def _inside(root, command):
    path = "PATH=/usr/sbin:/usr/bin:/sbin:/bin"  # not the test's own Python
    return _run("env", "--ignore-environment", path, "chroot", root, "sh", "-c", command)


def test_settings_outlive_an_upgrade_and_a_removal(root, tmp_path):
    built = Path(_run(CHECKOUT / "tools/rpm/build", tmp_path))
    rpm = ("rpm", "--root", root, "--nodeps", "--force-debian")

    _run(*rpm, "--install", built)
    assert _inside(root, "vacnet config init --space vac.example.org && vacnet --version").endswith(
        __version__
    )
    assert _inside(root, "id --user vacpayload && getent group vacnet").startswith("900\nvacnet:")
    key = (root / "etc/vacnet/space.key").read_bytes()
    before = (root / "usr/lib/vacnet/environment").readlink()

    _run(*rpm, "--upgrade", "--replacepkgs", built)
    assert (root / "usr/lib/vacnet/environment").readlink() != before
    assert _inside(root, "vacnet config check; vacnet --version").endswith(__version__)
    for unit in (root / name for name in UNITS):
        assert "\nExecStart=/usr/bin/vacnet run" in unit.read_text()
        assert _inside(root, f"vacnet files {unit.name}") == unit.read_text().strip()
    assert [name for name in FOR_SHUTDOWN if not (root / name).exists()] == []
    assert not list(root.glob("etc/systemd/system/*.wants/vacnet*"))

    (root / "etc/vacnet-cloud").mkdir()
    (root / "etc/vacnet-cloud/vacnet.toml").write_text('[runtimes.openstack]\ncloud = "project"\n')
    erased = subprocess.run([*rpm, "--erase", "vacnet"], capture_output=True, encoding="utf-8", check=True)
    assert re.findall(r"--config ([\w/-]+)", erased.stderr) == ["/etc/vacnet-cloud"]  # how to delete servers
    left = ("usr/bin/vacnet", "usr/lib/vacnet", *UNITS, *FOR_SHUTDOWN)
    assert [name for name in left if (root / name).exists()] == []
    assert (root / "etc/vacnet/space.key").read_bytes() == key
