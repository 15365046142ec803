"""Debian packages on the nodes of a testbed.

Nodes have the programs of this host, which is Debian too. What is installed on one lies over them on its own
disk, and it has its own copy of the list of packages.
"""

from __future__ import annotations

import shutil
import subprocess
from pathlib import Path

from tests.guest.packaged import with_earlier_version
from tests.package import built_package
from tools.testbed import Node, Testbed

_OPEN = """set -e
mkdir -p {place}/usr {place}/work {place}/dpkg/updates {place}/dpkg/info /var/lib/apt/lists/partial
mkdir -p /var/cache/apt/archives/partial /var/log/apt
ln -s {place}/dpkg /var/lib/dpkg
mount -t overlay overlay -o lowerdir=/usr,upperdir={place}/usr,workdir={place}/work /usr
"""


def make_packages(place: Path) -> tuple[Path, Path]:
    """Return the package of this checkout, after the same with an earlier version."""
    place.mkdir()
    later = built_package()
    return with_earlier_version(later, place / "earlier"), later


def version_of(package: Path) -> str:
    """Return the version of a package."""
    asked = ["dpkg-deb", "--field", str(package), "Version"]
    return subprocess.run(asked, check=True, capture_output=True, encoding="utf-8").stdout.strip()


def install(bed: Testbed, package: Path) -> None:
    """Install a package on all nodes: on the first, whose files the others get, for it takes a while."""
    first, *others = bed.nodes
    lists = _place(first) / "dpkg" / "info"
    lists.mkdir(parents=True)
    shutil.copy("/var/lib/dpkg/status", lists.parent)
    for path in Path("/var/lib/dpkg/info").glob("*.list"):  # dpkg may remove what is in none, such as /lib
        shutil.copy(path, lists)
    _open(bed, first)
    copy = shutil.copy(package, first.directory)
    bed.run(first, ["apt-get", "install", "--yes", str(copy)])
    for node in others:
        for part in ("usr", "dpkg"):
            shutil.copytree(_place(first) / part, _place(node) / part, symlinks=True)
        _open(bed, node)


def installed(bed: Testbed) -> set[str]:
    """Return the versions of vacnet's package that nodes have."""
    asking = ["dpkg-query", "--show", "--showformat=${Version}", "vacnet"]
    return {bed.run(node, asking) for node in bed.nodes}


def _place(node: Node) -> Path:
    return node.disk / "packages"


def _open(bed: Testbed, node: Node) -> None:
    """Have a place for packages on a node."""
    bed.run(node, ["sh", "-c", _OPEN.format(place=_place(node))])
