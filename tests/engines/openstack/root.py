"""A root file system with Debian 12's OpenStack in it: packages unpacked into a folder, none installed.

No script of a package runs, so the little that they would have done and that matters is done here.
"""

from __future__ import annotations

import os
import shutil
import subprocess
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path

PACKAGES = (
    *("?essential", "iproute2", "dnsmasq-base"),
    *("rabbitmq-server", "mariadb-server-core", "mariadb-client-core"),
    *("keystone", "glance-common", "python3-glance", "placement-common", "python3-placement"),
    *("nova-common", "python3-nova", "python3-libvirt", "libvirt-daemon", "libvirt-daemon-driver-qemu"),
    *("qemu-system-x86", "qemu-utils", "genisoimage"),
)
_UNREAD = ("doc", "man", "locale", "icons")
_UNPACK = 'set -o pipefail; dpkg-deb --fsys-tarfile "$0" | tar --extract --keep-directory-symlink "$@"'


def is_unpacked(root: Path) -> bool:
    stamp = root / "unpacked"
    return stamp.exists() and stamp.read_text(encoding="utf-8") == " ".join(PACKAGES)


def unpack(root: Path) -> None:
    """Make the root file system, unless it is there with these packages.

    Raises:
        OSError: a step failed; the text has its last words.
    """
    if is_unpacked(root):
        return
    shutil.rmtree(root, ignore_errors=True)
    for name in ("bin", "sbin", "lib", "lib64"):
        (root / "usr" / name).mkdir(parents=True)
        (root / name).symlink_to(f"usr/{name}")
    options = [f"--directory={root}", *(f"--exclude=./usr/share/{name}" for name in _UNREAD)]
    archives = root / "archives"
    with ThreadPoolExecutor(os.cpu_count()) as pool:
        list(pool.map(lambda one: _run("bash", "-c", _UNPACK, str(one), *options), _download(archives)))
    shutil.rmtree(archives)
    _finish(root)
    (root / "unpacked").write_text(" ".join(PACKAGES), encoding="utf-8")


def _download(archives: Path) -> list[Path]:
    """Fetch the packages and all that they need, as for a host that has nothing."""
    (archives / "partial").mkdir(parents=True)
    (archives / "status").touch()
    settings = (
        f"Dir::State::status={archives}/status",
        f"Dir::Cache::archives={archives}",
        "Dir::Cache::pkgcache=",
        "Debug::NoLocking=true",
    )
    options = [f"--option={one}" for one in settings]
    _run("apt-get", *options, "install", "--yes", "--download-only", "--no-install-recommends", *PACKAGES)
    return sorted(archives.glob("*.deb"))


def _finish(root: Path) -> None:
    for name, qemu in (("passwd", "libvirt-qemu:x:900:900::/:/bin/false"), ("group", "libvirt-qemu:x:900:")):
        usual = (root / f"usr/share/base-passwd/{name}.master").read_text(encoding="utf-8")
        (root / "etc" / name).write_text(f"{usual}{qemu}\n", encoding="utf-8")
    shutil.rmtree(root / "var/run")
    (root / "var/run").symlink_to("../run")
    (root / "usr/bin/awk").symlink_to("mawk")
    algebra = "".join(f"/usr/lib/x86_64-linux-gnu/{name}\n" for name in ("blas", "lapack"))
    (root / "etc/ld.so.conf.d/algebra.conf").write_text(algebra, encoding="utf-8")
    _run("chroot", str(root), "/sbin/ldconfig")


def _run(*words: str) -> None:
    done = subprocess.run(words, stdin=subprocess.DEVNULL, capture_output=True, encoding="utf-8", check=False)
    if done.returncode:
        raise OSError(f"{words[0]} failed: {done.stderr.strip()[-400:]}")
