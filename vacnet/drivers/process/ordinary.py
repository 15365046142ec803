"""Makes a sandbox what programs expect of an ordinary computer. All functions may block.

Its user and its name are known (`names`), and it can write to the folders that everybody can write to.

Sites keep programs and data in the host's /var/tmp, and machines must still find them. So the host's folder
appears read-only as `.host` in the machine's own, with a link for each entry. An overlay would need
bubblewrap 0.10. A mount for each entry would be slow, and would let the entry's owner swap it for a link to
what the sandbox hides. Only entries that the settings name are mounted, so that their real paths stay.
"""

from __future__ import annotations

import contextlib
import os
import stat
from collections.abc import Iterator, Sequence
from itertools import islice
from pathlib import Path

from msgspec.structs import replace

from vacnet.drivers.base import HangSafeReader
from vacnet.drivers.host import host_mounts
from vacnet.drivers.process.layer import Layer, own_copy
from vacnet.drivers.process.names import UNNAMED, Account, names_layer
from vacnet.drivers.process.program import MachineView
from vacnet.drivers.process.sandbox import HIDDEN
from vacnet.drivers.process.ssh_includes import ssh_layer
from vacnet.machines.driver import UnavailableError
from vacnet.machines.spec import Spec
from vacnet.paths import is_dir

TEMPORARY = (Path("/var/tmp"), Path("/run/lock"))  # noqa: S108 (the sandbox gets its own)
HOST = ".host"
LINKS_MAX = 1000
"""Any user can fill the host's folder, which must not slow down starts."""
HOME_SETTINGS = (".ssh", ".m2", ".gradle", ".pgpass", ".postgresql", ".condor")
"""What programs look for in the home of the user database."""
LOCALE = "C.UTF-8"
"""Without it, Java and Ruby fail on names and text that are not ASCII, and PostgreSQL stores plain bytes."""
_NOT_ONLY_OWNER = stat.S_IRWXG | stat.S_IRWXO


async def keeps_home(view: MachineView, account: Account, files: HangSafeReader) -> bool:
    """Return True if the user's entry must keep its home on the host, because machines may need that."""
    if not (view.sandboxed and account.home):
        return False
    home = Path(account.home)
    if not view.target.mounts and any(map(home.is_relative_to, HIDDEN)):  # the usual case needs no thread
        return False
    try:
        return await files.run(account.home, lambda: _is_prepared(view, home))
    except UnavailableError:  # its file server hangs, which need not stop machines that do not use it
        return True


def _is_prepared(view: MachineView, home: Path) -> bool:
    """Return True if the site lets machines write to a home, or has put keys or settings into it."""
    mounts = host_mounts(view.target)
    is_writable = any(home.is_relative_to(mount.inside) for mount in mounts if not mount.read_only)
    try:
        return any(map(view.sees, [home] if is_writable else [home / name for name in HOME_SETTINGS]))
    except OSError:  # NFS refuses root what it shows to the home's owner
        return view.user is not None


def account_inside(account: Account, home: str) -> Account:
    """Return the entry that the machines' user has in a sandbox."""
    return replace(account, name=account.name or UNNAMED, home=home)


def ordinary_layer(spec: Spec, view: MachineView, account: Account, used: Sequence[str]) -> Layer:
    """Return the layer of every sandbox. `used` are the paths of the machine's program and directory."""
    mounts = [mount.inside for mount in host_mounts(spec.target)]
    named = [Path(os.path.normpath(path)) for path in (str(view.state_directory), *mounts, *used) if path]
    named += [Path(os.path.realpath(path)) for path in named]
    layer = names_layer(spec, account) + ssh_layer(spec.directory, view.user)
    for folder in dict.fromkeys(path.resolve() for path in TEMPORARY if is_dir(path)):
        if not any(map(folder.is_relative_to, view.hidden)):
            layer += _own_folder(spec, account.uid, folder, named, view.hidden)
    return layer


def _own_folder(spec: Spec, uid: int, folder: Path, named: list[Path], hidden: list[Path]) -> Layer:
    own = own_copy(spec.directory, folder)
    arguments = ["--bind", str(own), str(folder)]
    entries = islice(_entries(folder, uid), LINKS_MAX)
    links = {own / entry.name: link_for(entry) for entry in entries}
    for top in sorted({folder / path.parts[0] for path in _below(folder, named + hidden)}):
        if top.is_symlink():
            links[own / top.name] = link_for(top)
        else:
            links.pop(own / top.name, None)
            arguments += ["--ro-bind-try", str(top), str(top)]
    if links:
        arguments += ["--ro-bind", str(folder), str(folder / HOST)]
        for path in _below(folder, hidden):
            arguments += ["--tmpfs", str(folder / HOST / path), "--remount-ro", str(folder / HOST / path)]
    return Layer(arguments=arguments, folders=[own], links=links)


def _below(folder: Path, paths: list[Path]) -> list[Path]:
    return [path.relative_to(folder) for path in paths if str(path).startswith(f"{folder}/")]


def _entries(folder: Path, uid: int) -> Iterator[Path]:
    """Yield the entries of a folder of the host, except those that only another user can use."""
    with contextlib.suppress(PermissionError), os.scandir(folder) as entries:
        for entry in entries:
            with contextlib.suppress(OSError):  # removed meanwhile
                status = entry.stat(follow_symlinks=False)
                if entry.name != HOST and (status.st_uid == uid or status.st_mode & _NOT_ONLY_OWNER):
                    yield Path(entry)


def link_for(entry: Path) -> str:
    """Return where the link for an entry leads. A link is copied, so that it also leads into mounts."""
    try:
        return str(entry.readlink())
    except OSError:
        return f"{HOST}/{entry.name}"
