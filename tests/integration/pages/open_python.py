"""A Python that every user of the host may run, where the one of the tests lies below a closed directory."""

from __future__ import annotations

import re
import shutil
import subprocess
import sys
import sysconfig
from collections.abc import Iterator
from importlib.metadata import PackageNotFoundError, distribution
from pathlib import Path

from tools.space.space import CHECKOUT

NOT_NEEDED = shutil.ignore_patterns("site-packages", "test", "idlelib", "tkinter", "__pycache__", "config-*")


def copy_python(folder: Path) -> Path:
    """Copy this Python, vacnet and what vacnet needs below `folder`; return the program."""
    version = f"python{sysconfig.get_python_version()}"
    library = folder / "lib" / version
    shutil.copytree(sysconfig.get_path("stdlib"), library, ignore=NOT_NEEDED)
    for name in needed_by("vacnet"):
        _copy_distribution(name, library / "site-packages")
    shutil.copytree(CHECKOUT / "vacnet", library / "site-packages" / "vacnet", ignore=NOT_NEEDED)
    real = Path(sys.executable).resolve()
    (folder / "bin").mkdir()
    shutil.copy(real, folder / "bin" / version)
    for shared in _own_libraries(real):
        shutil.copy(shared, folder / "lib")
    program = folder / "bin" / "python"
    program.write_text(f'#!/bin/sh\nLD_LIBRARY_PATH={folder}/lib exec {folder}/bin/{version} "$@"\n')
    program.chmod(0o755)
    return program


def _own_libraries(python: Path) -> set[Path]:
    """Return the shared libraries that this Python brings along. conda-forge's has its own OpenSSL."""
    modules = Path(sysconfig.get_path("stdlib")).glob("lib-dynload/*.so")
    linked = subprocess.check_output(["ldd", python, *modules], encoding="utf-8")
    own = Path(sys.base_prefix, "lib").resolve()
    return {path for path in map(Path, re.findall(r"(/\S+) \(0x", linked)) if path.parent.resolve() == own}


def can_run(program: str, user: tuple[str, ...]) -> bool:
    """Tell whether `user` can run vacnet with this program."""
    # By a shell: what setpriv itself executes may still have root's permission to enter directories.
    words = [*user, "sh", "-c", f"{program} -c 'import vacnet.cli, msgspec'"]
    return subprocess.run(words, cwd=CHECKOUT, capture_output=True, check=False).returncode == 0


def needed_by(name: str) -> set[str]:
    """Return the distributions that `name` needs, and those that these need."""
    found: set[str] = set()
    waiting = [name]
    while waiting:
        new = set(_requirements(waiting.pop())) - found
        found |= new
        waiting += new
    return found


def _requirements(name: str) -> Iterator[str]:
    for line in distribution(name).requires or []:
        wanted = re.match(r"[\w.-]+", line)
        if wanted is None or "extra ==" in line:
            continue
        try:
            yield distribution(wanted[0]).name
        except PackageNotFoundError:
            continue  # for another system


def _copy_distribution(name: str, packages: Path) -> None:
    for file in distribution(name).files or []:
        if ".." not in file.parts and "__pycache__" not in file.parts:
            (packages / file).parent.mkdir(parents=True, exist_ok=True)
            shutil.copyfile(file.locate(), packages / file)
