"""A small cloud image: Debian 12 with systemd, cloud-init, curl and Podman, as one bootable qcow2 file.

It stands for the image of a distribution. It differs in having a container image, `CONTAINER`, so that it
needs no registry. Its disk begins with the small guest's loader and kernel; a second partition has Debian.
Building needs root and some minutes, so the image is kept in the user's cache (see `debian.cached`).
"""

from __future__ import annotations

import hashlib
import shutil
import struct
import tarfile
from pathlib import Path

from tests.engines.apptainer import mirror
from tests.guest import debian
from tests.guest.build import DRIVE, build, unpack_kernel
from tests.guest.debian import cached, run

PACKAGES = (*debian.PACKAGES, "genisoimage", "isolinux", "syslinux-common", "syslinux-utils")
"""Debian packages that building needs."""
CONTAINER = "docker.io/vacnet-test/busybox:latest"
INSTALLED = (
    *("systemd-sysv", "dbus", "udev", "kmod", "cloud-init", "ifupdown", "isc-dhcp-client", "curl"),
    *("podman", "crun", "netavark", "iptables"),
)
DISK_BYTES = 1 << 30
"""A flavor must have a disk of at least this size."""
_START_BYTES = 32 << 20
_SECTOR_BYTES = 512
_SECOND_PARTITION = 462
_HERE = Path(__file__).parent
_FILES = {
    # Only the stages that run user_data: an emulated processor takes long for the others.
    "etc/cloud/cloud.cfg.d/99-tests.cfg": """datasource_list: [ConfigDrive, NoCloud, None]
cloud_init_modules: [bootcmd, write-files, set_hostname]
cloud_config_modules: [runcmd]
cloud_final_modules: [scripts-user]
""",
    "etc/network/interfaces": "auto lo\niface lo inet loopback\nsource /etc/network/interfaces.d/*\n",
    "etc/cloud/ds-identify.cfg": "policy: enabled\n",
    "etc/hostname": "server\n",
    "etc/hosts": "127.0.0.1 localhost\n",
    "etc/resolv.conf": "",
    "etc/systemd/system/container-image.service": f"""[Unit]
Before=cloud-final.service

[Service]
Type=oneshot
ExecStart=/usr/bin/podman import /busybox.tar {CONTAINER}

[Install]
WantedBy=multi-user.target
""",
}


def cached_image() -> Path:
    """Return the qcow2 file; build it if the cache has none.

    Raises:
        OSError: something it takes is unavailable.
    """
    made_of = (Path(__file__), _HERE / "disk.sh", _HERE / "build.py")
    digest = hashlib.blake2b(b"".join(file.read_bytes() for file in made_of), digest_size=8).hexdigest()
    return cached(f"server-{digest}.qcow2", _build)


def write_busybox(archive: Path) -> None:
    """Write the files of a container image with busybox, for `docker import`."""
    with tarfile.open(archive, "w") as files:
        files.add("/bin/busybox", "bin/busybox")
        for name in ("sh", "cat", "date", "hostname", "id", "ls", "mkdir", "seq", "sleep", "touch"):
            link = tarfile.TarInfo(f"bin/{name}")
            link.type, link.linkname = tarfile.SYMTYPE, "busybox"
            files.addfile(link)


def _build(home: Path) -> None:
    root, disk = home / "root", home / "disk"
    options = ("--mode=root", "--variant=apt", "--dpkgopt=path-exclude=/usr/share/doc/*")
    run("mmdebstrap", *options, f"--include={','.join(INSTALLED)}", "bookworm", str(root), mirror())
    for name, text in _FILES.items():
        (root / name).write_text(text, encoding="utf-8")
    write_busybox(root / "busybox.tar")
    run("systemctl", f"--root={root}", "enable", "container-image.service")
    unpack_kernel(home / "kernel")
    (modules,) = (home / "kernel/lib/modules").iterdir()
    shutil.copytree(modules, root / "usr/lib/modules" / modules.name, symlinks=True)
    run("chroot", str(root), "depmod", modules.name)
    # cloud-init looks for the config drive before udev has loaded any module.
    build(disk, init="disk", modules=(*debian.MODULES, "drivers/cdrom/cdrom", *DRIVE, "fs/isofs/isofs"))
    _add_partition(disk, root)
    run("qemu-img", "convert", "-f", "raw", "-O", "qcow2", str(disk), str(home / "image"))


def _add_partition(disk: Path, root: Path) -> None:
    start, sectors = _START_BYTES // _SECTOR_BYTES, (DISK_BYTES - _START_BYTES) // _SECTOR_BYTES
    with disk.open("r+b") as file:
        file.truncate(DISK_BYTES)
        file.seek(_SECOND_PARTITION)
        file.write(struct.pack("<4xB3xII", 0x83, start, sectors))
    place = ("-E", f"offset={_START_BYTES},nodiscard", str(disk), f"{sectors // 2}k")
    run("mke2fs", "-q", "-F", "-t", "ext4", "-d", str(root), *place)
