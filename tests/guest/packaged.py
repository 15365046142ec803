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

_TOP = Path(__file__).parents[2]
_PACKED = ("vacnet", "conf", "tools/deb", "tools/package", "requirements/run.txt")
LATER = "later.deb"
"""This checkout's package, in the guest's /root. The one that is installed only has an earlier version."""


def packaged_image() -> Path:
    """Return the folder with `disk`, `kernel` and `initrd`; build them if the cache has none.

    Raises:
        OSError: something it takes is unavailable.
    """
    guest = cached_image()
    digest = hashlib.blake2b(guest.name.encode() + Path(__file__).read_bytes(), digest_size=8)
    for file in _packed_files():
        digest.update(file.read_bytes())
    return cached(f"packaged-{digest.hexdigest()}", lambda home: _build(home, guest))


def _packed_files() -> Iterator[Path]:
    for name in _PACKED:
        top = _TOP / name
        files = [top] if top.is_file() else sorted(top.rglob("*"))
        yield from (file for file in files if file.is_file() and "__pycache__" not in file.parts)


def _build(home: Path, guest: Path) -> None:
    image = home / "image"
    image.mkdir()
    for name in ("kernel", "initrd"):
        shutil.copy(guest / name, image)
    run("cp", "--sparse=always", str(guest / "disk"), str(image / "disk"))
    run(str(_TOP / "tools/deb/build"), str(home / "built"))
    (later,) = (home / "built").glob("*.deb")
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
