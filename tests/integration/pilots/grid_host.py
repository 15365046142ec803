"""A grid site's host, with its own /cvmfs, /opt/pilots and network, which has no way out. Needs root."""

from __future__ import annotations

import platform
import shutil
import subprocess
from collections.abc import Iterator, Sequence
from contextlib import contextmanager
from pathlib import Path

from tests.engines import pilots
from tests.engines.dockerd import Daemon
from tests.engines.network_of import network_of
from tests.integration.pilots.dirac_server import VERSION
from tests.integration.pilots.experiment import ADDRESS

DIRAC_RELEASE = f"/cvmfs/dirac.egi.eu/dirac/{VERSION}/Linux-{platform.machine()}"
"""Where DIRAC's pilot looks for its software before it tries to download it."""
SMALL_DISK = "/opt/pilots/small-disk"

# A new root, because /cvmfs and /opt/pilots must not appear on the real one.
_SET_UP = """
set -e
ip link set lo up
ip address add "$ADDRESS/32" dev lo
mount -t tmpfs -o mode=755 root "$HERE/root"
cd "$HERE/root"
mkdir -p old cvmfs opt/pilots
for path in /* /opt/*; do
    case $path in /cvmfs | /opt | /opt/pilots | /old) continue ;; esac
    if [ -L "$path" ]; then cp -P "$path" ".$path"
    elif [ -d "$path" ]; then mkdir ".$path" && mount --rbind "$path" ".$path"
    fi
done
pivot_root . old
cd /
umount --lazy /old
mount --bind "$HERE/cvmfs" /cvmfs
mount --bind "$HERE/pilots" /opt/pilots
mount --bind -o ro "$DIRAC_LIBRARIES" "$DIRAC_RELEASE/lib"
mount -t tmpfs -o size=100m small "$SMALL_DISK"
mount --make-rshared /
echo ready
exec cat
"""


class GridHost:
    def __init__(self, pid: int) -> None:
        self._pid = pid

    def inside(self, command: Sequence[str]) -> list[str]:
        """Return the command line that runs a command on this host."""
        return ["nsenter", f"--target={self._pid}", "--net", "--mount", "--", *command]


class DockerOnHost(Daemon):
    def __init__(self, home: Path, host: GridHost) -> None:
        super().__init__(home)
        self._host = host

    def inside(self, command: Sequence[str]) -> list[str]:
        return self._host.inside(command)


@contextmanager
def grid_host(directory: Path, authority: bytes) -> Iterator[GridHost]:
    """Set a host up, with its files in `directory`, and put this thread into its network."""
    (directory / "root").mkdir()
    (directory / "pilots" / Path(SMALL_DISK).name).mkdir(parents=True)
    _write_grid_security(directory / "cvmfs/grid.cern.ch/etc/grid-security", authority)
    _write_dirac_release(directory / DIRAC_RELEASE.lstrip("/"))
    variables = {
        "ADDRESS": ADDRESS,
        "HERE": directory,
        "DIRAC_LIBRARIES": pilots.DIRAC.home / "lib",
        "DIRAC_RELEASE": DIRAC_RELEASE,
        "SMALL_DISK": SMALL_DISK,
    }
    assignments = (f"{name}={value}" for name, value in variables.items())
    words = ["env", *assignments, "unshare", "--net", "--mount", "sh", "-c", _SET_UP]
    with subprocess.Popen(words, stdin=subprocess.PIPE, stdout=subprocess.PIPE) as holder:
        if not holder.stdout.readline():
            raise OSError("the grid host cannot be set up, see above")
        with network_of(holder.pid):
            yield GridHost(holder.pid)


def _write_grid_security(folder: Path, authority: bytes) -> None:
    for name in ("certificates", "vomsdir", "vomses"):
        (folder / name).mkdir(parents=True)
    (folder / "vomsdir/example").mkdir()
    (folder / "vomses/example").touch()
    (folder / "certificates/ca.pem").write_bytes(authority)
    subprocess.run(["openssl", "rehash", folder / "certificates"], check=True)


def _write_dirac_release(folder: Path) -> None:
    """Move DIRAC's environment into /cvmfs, where containers see it too."""
    (folder / "lib").mkdir(parents=True)
    shutil.copy(pilots.DIRAC.home / "pyvenv.cfg", folder)
    # Python is copied, not linked, because the job agent follows links to it and would leave the environment.
    shutil.copytree(pilots.DIRAC.home / "bin", folder / "bin")
    for script in (folder / "bin").glob("dirac-*"):
        script.write_text(script.read_text().replace(str(pilots.DIRAC.home), DIRAC_RELEASE))
    (folder / "diracosrc").write_text(f'export PATH="{DIRAC_RELEASE}/bin:$PATH"\n')
