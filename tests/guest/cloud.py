"""Debian's cloud images, built from Debian's packages: `python -m tests.guest.cloud SUITE`.

Like the official "genericcloud" images, they have GRUB, the cloud kernel, cloud-init, netplan and sshd, all
configured as packaged. Nothing in them is adapted to vacnet. Building needs root, a loop device and some
minutes, so they are kept in the user's cache (see `debian.cached`).
"""

from __future__ import annotations

import hashlib
import sys
from pathlib import Path

from tests.engines.apptainer import mirror
from tests.guest.debian import cached, run

INSTALLED = (
    *("grub-cloud-amd64", "linux-image-cloud-amd64", "zstd", "e2fsprogs", "fdisk"),
    *("systemd-sysv", "udev", "dbus", "libpam-systemd", "login", "tzdata"),
    *("netplan.io", "systemd-resolved", "libnss-myhostname", "iproute2", "netbase"),
    *("cloud-init", "cloud-guest-utils", "openssh-server", "sudo", "curl"),
)
_MAKE_DISK = Path(__file__).with_suffix(".sh")


def cloud_image(suite: str) -> Path:
    """Return the qcow2 file of a release such as `bookworm`; build it if the cache has none.

    Raises:
        OSError: something it takes is unavailable.
    """
    digest = hashlib.blake2b(Path(__file__).read_bytes() + _MAKE_DISK.read_bytes(), digest_size=8)
    return cached(f"{suite}-{digest.hexdigest()}.qcow2", lambda home: _build(home, suite))


def _build(home: Path, suite: str) -> None:
    root, disk = str(home / "root"), str(home / "disk")
    options = ("--mode=root", "--variant=apt", "--dpkgopt=force-unsafe-io")
    run("mmdebstrap", *options, f"--include={','.join(INSTALLED)}", suite, root, mirror())
    run("unshare", "--mount", "--net", "sh", str(_MAKE_DISK), root, disk)
    run("qemu-img", "convert", "-f", "raw", "-O", "qcow2", disk, str(home / "image"))


if __name__ == "__main__":
    sys.stdout.write(f"{cloud_image(sys.argv[1])}\n")
