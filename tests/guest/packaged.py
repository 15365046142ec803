"""The disk of the guest with vacnet's package installed, so that a test begins with a host at work.

Installing it takes ten minutes on an emulated processor and one on the host's own, in the guest's files. The
disk and the package are kept beside the guest's own disk, under a name that changes with what is packed.
"""

from __future__ import annotations

import hashlib
import os
import shutil
import subprocess
from collections.abc import Iterator
from contextlib import contextmanager
from pathlib import Path

from tests.guest.debian import cached, cached_image, run
from tests.package import built_package

LATER = "later.deb"
"""This checkout's package, in the guest's /root. The one that is installed only has an earlier version."""


def packaged_image() -> Path:
    """Return the folder with `disk`, `kernel` and `initrd`; build them if the cache has none.

    Raises:
        OSError: something it takes is unavailable.
    """
    guest, package = cached_image(), built_package()
    digest = hashlib.blake2b(bytes(guest) + bytes(package) + Path(__file__).read_bytes(), digest_size=8)
    return cached(f"packaged-{digest.hexdigest()}", lambda home: _build(home, guest, package))


def _build(home: Path, guest: Path, later: Path) -> None:
    image = home / "image"
    image.mkdir()
    for name in ("kernel", "initrd"):
        shutil.copy(guest / name, image)
    run("cp", "--sparse=always", str(guest / "disk"), str(image / "disk"))
    earlier = with_earlier_version(later, home / "earlier")
    with _mounted(image / "disk", home / "root") as root:
        shutil.copy(later, root / "root" / LATER)
        shutil.copy(earlier, root / "root")
        run("chroot", str(root), "dpkg", "--install", f"/root/{earlier.name}")


def with_earlier_version(package: Path, unpacked: Path) -> Path:
    """Return the same package with an earlier version; it is unpacked in a new directory."""
    run("dpkg-deb", "--raw-extract", str(package), str(unpacked))
    for name in ("DEBIAN/control", "usr/lib/vacnet/version"):
        file = unpacked / name
        file.write_text(file.read_text(encoding="utf-8").replace("+", "+0.", 1), encoding="utf-8")
    made = unpacked.with_suffix(".deb")
    run("dpkg-deb", "--root-owner-group", "-Zgzip", "-z1", "--build", str(unpacked), str(made))
    return made


@contextmanager
def _mounted(disk: Path, place: Path) -> Iterator[Path]:
    place.mkdir()
    run("mount", "-o", "loop", str(disk), str(place))
    try:
        run("mount", "-t", "proc", "proc", str(place / "proc"))
        yield place
    finally:
        subprocess.run(["umount", "--recursive", place], check=True)
        os.sync()
