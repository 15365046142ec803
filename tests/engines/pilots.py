"""The real pilots of PanDA and DIRAC, and the root file system of a container that they can run in.

The Python index has an older PanDA pilot, and DIRAC without its pilot. To test today's pilots, name a
checkout of PanDAWMS/pilot3 in PANDA_PILOT, and one of DIRACGrid/Pilot in DIRAC_PILOT. Nothing is run here,
because the pilots' defaults name the experiments' real servers.
"""

from __future__ import annotations

import os
import shutil
from collections.abc import Iterator, Mapping
from contextlib import contextmanager
from pathlib import Path
from zlib import crc32

from tests.archives import unpack
from tests.engines import packages
from tests.engines.apptainer import mirror
from tests.engines.workers import LOCK, Environment, run_installer

_FOR_PILOTS = ("python3", "python3-psutil", "curl", "procps")
"""What the examples ask for."""
_FOR_COMPILING = ("python3-dev", "gcc", "swig", "pkg-config", "libssl-dev", "libmariadb-dev")
"""Two of DIRAC's libraries have no wheels."""
PACKAGES = (*_FOR_PILOTS, *_FOR_COMPILING, "python3-venv", "iproute2", "openssl")
DIRAC = Environment(LOCK.with_name("dirac.txt"))
_PANDA_LOCK = LOCK.with_name("panda.txt")
_INDEXED_PANDA = Path(f"/opt/vacnet-tests/panda-{crc32(_PANDA_LOCK.read_bytes()):08x}")
IMAGE = Path("/opt/vacnet-tests/pilot-image")
_IN_IMAGE = ",".join((*_FOR_PILOTS, "libmariadb3"))
"""A real release of DIRAC brings that library in /cvmfs."""


def panda_pilot() -> Path:
    """Return the directory of `pilot.py`."""
    return Path(os.environ.get("PANDA_PILOT") or _INDEXED_PANDA).absolute()


def dirac_pilot() -> Path | None:
    """Return the directory of `dirac-pilot.py`, or None if no checkout is named."""
    checkout = os.environ.get("DIRAC_PILOT")
    return Path(checkout, "Pilot").absolute() if checkout else None


def probe_pilots() -> str:
    """Return why the pilots cannot be run; empty when they can."""
    for variable, program in (("PANDA_PILOT", "pilot.py"), ("DIRAC_PILOT", "Pilot/dirac-pilot.py")):
        if (checkout := os.environ.get(variable)) and not Path(checkout, program).exists():
            return f"{variable} is {checkout}, which has no {program}"
    if not panda_pilot().exists():
        return f"the PanDA pilot is not in {_INDEXED_PANDA}: ENGINES=install unpacks it"
    return DIRAC.probe()


@contextmanager
def installed_pilots(directory: Path) -> Iterator[Mapping[str, str]]:
    with DIRAC.installed(directory), packages.locked():
        if not _INDEXED_PANDA.exists():
            _unpack_panda(directory)
    yield {}


def _unpack_panda(directory: Path) -> None:
    """Unpack its source archive, because an installation leaves out `pilot.py`."""
    options = ("--quiet", "--no-deps", "--require-hashes", "--dest", directory)
    run_installer(DIRAC.home / "bin/pip", "download", *options, "-r", _PANDA_LOCK)
    unpack(next(directory.glob("panda*.tar.gz")), directory)
    shutil.move(next(directory.glob("panda*/pilot.py")).parent, _INDEXED_PANDA)


def probe_image() -> str:
    return "" if IMAGE.exists() else f"the pilots' image is not in {IMAGE}: ENGINES=install builds it"


@contextmanager
def built_image(_directory: Path) -> Iterator[Mapping[str, str]]:
    """Build a Debian of the host's release, so that DIRAC's environment also works in it."""
    with packages.locked():
        if probe_image():
            draft = IMAGE.with_suffix(".draft")
            shutil.rmtree(draft, ignore_errors=True)
            draft.parent.mkdir(exist_ok=True)
            options = ("--mode=root", "--variant=essential", f"--include={_IN_IMAGE}")
            run_installer("unshare", "--mount", "mmdebstrap", *options, "bookworm", draft, mirror())
            draft.rename(IMAGE)
    yield {}
