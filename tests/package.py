"""The Debian package of this checkout, built once for all tests that only install it."""

from __future__ import annotations

import hashlib
from collections.abc import Iterator
from pathlib import Path

from tests.guest.debian import cached, run

_TOP = Path(__file__).parents[1]
_PACKED = ("vacnet", "conf", "tools/deb", "tools/package", "requirements/web.txt", "pyproject.toml")


def built_package() -> Path:
    """Return the package; it is kept in a folder whose name changes with what is packed."""
    digest = hashlib.blake2b(digest_size=8)
    for file in _packed_files():
        digest.update(bytes(file.relative_to(_TOP)) + file.read_bytes())
    (package,) = cached(f"package-{digest.hexdigest()}", _build).glob("*.deb")
    return package


def _packed_files() -> Iterator[Path]:
    for name in _PACKED:
        top = _TOP / name
        files = [top] if top.is_file() else sorted(top.rglob("*"))
        yield from (file for file in files if file.is_file() and "__pycache__" not in file.parts)


def _build(home: Path) -> None:
    run(str(_TOP / "tools/deb/build"), str(home / "image"))
