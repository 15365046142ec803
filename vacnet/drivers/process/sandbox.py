"""The sandbox of a process machine: the arguments of bwrap(1) that decide what it sees of the host."""

from __future__ import annotations

import os
import shlex
from collections.abc import Iterable, Sequence
from pathlib import Path

from vacnet.config.model import Target
from vacnet.drivers.host import FUSE, host_mounts, permits
from vacnet.drivers.process import processes
from vacnet.drivers.process.limits import TMP, WRITABLE
from vacnet.drivers.process.plan import User
from vacnet.machines.driver import UnavailableError
from vacnet.machines.spec import CREDENTIALS, JOBFEATURES, MACHINEFEATURES, USER_DATA, Spec
from vacnet.paths import exists, is_dir
from vacnet.problems import Problem

NAME_SPACES = ("--unshare-pid", "--unshare-ipc", "--unshare-uts")
"""Not the network: payloads use the host's, or one that the supervisor has made (`services`)."""
READABLE = (MACHINEFEATURES, JOBFEATURES, USER_DATA, CREDENTIALS)
HIDDEN = ("/home", "/root", "/run/vacnet", "/var/lib/vacnet")
"""Directories with other people's files, and the usual directories of factories."""
TURNED_OFF = "sandbox is 'none'"
NOT_INSTALLED = "bwrap is not installed (package bubblewrap)"

_NAMESPACE_SETTINGS = (
    ("user.max_user_namespaces", "0", "15000"),
    ("kernel.unprivileged_userns_clone", "0", "1"),  # Debian
)
"""Kernel settings, each with the value that forbids user namespaces and one that allows them."""
_APPARMOR = "/proc/sys/kernel/apparmor_restrict_unprivileged_userns"
_ADD_PROFILE = (
    "as root, run `vacnet files bwrap.apparmor >/etc/apparmor.d/vacnet-bwrap` and "
    "`apparmor_parser -r /etc/apparmor.d/vacnet-bwrap`"
)


def namespace_remedy(add_profile: str) -> str:
    """Say how to allow user namespaces here; `add_profile` is how a program gets its AppArmor profile."""
    wrong = [
        f"{name}={good}"
        for name, bad, good in _NAMESPACE_SETTINGS
        if processes.text(f"/proc/sys/{name.replace('.', '/')}").strip() == bad
    ]
    if wrong:
        return f"run `sysctl -w {' '.join(wrong)}`, and add each setting to a file in /etc/sysctl.d"
    if processes.text(_APPARMOR).strip() == "1":
        return f"AppArmor allows user namespaces only to programs that have a profile: {add_profile}"
    return (
        "if the factory runs in a container, allow user namespaces in its security profile; if not, check "
        "RestrictNamespaces in the factory's systemd unit"
    )


def sandbox_remedy(reason: str) -> str:
    """Say how to get bwrap to work."""
    return "install it" if reason == NOT_INSTALLED else namespace_remedy(_ADD_PROFILE)


def missing_sandbox(reason: str) -> Problem:
    """Say why machines run without a sandbox, and how to get one."""
    remedy = "" if reason == TURNED_OFF else f"{sandbox_remedy(reason)}, then restart the factory"
    return Problem("sandbox.missing", f"no sandbox: {reason}", remedy)


def check_own_token(spec: Spec, no_sandbox_reason: str) -> None:
    """Check that other machines could not read a machine's own token, unless the site accepts that.

    Raises:
        UnavailableError: they could.
    """
    if spec.has_own_token and no_sandbox_reason not in {"", TURNED_OFF}:
        raise UnavailableError(
            "token.needs-sandbox",
            f"the token from prolog_command needs a sandbox, but {no_sandbox_reason}",
            "fix this, or set sandbox to 'none' if machines are allowed to read each other's tokens",
        )


def check_mounts(target: Target, no_sandbox_reason: str) -> None:
    """Check that a target's `mounts` are possible for processes on this host.

    Raises:
        UnavailableError: they are not. The message says why.
    """
    for mount in host_mounts(target):
        is_elsewhere = str(mount.source) != mount.inside
        if no_sandbox_reason and (is_elsewhere or mount.read_only):
            raise UnavailableError(
                "mounts.needs-sandbox",
                f"mounting {mount.source} {'at another path' if is_elsewhere else 'read-only'} needs a "
                f"sandbox, but {no_sandbox_reason}",
                f"fix this, or change mounts so that {mount.source} keeps its path and is read-write",
            )
        point = Path(mount.inside)
        is_directory = is_dir(mount.source)
        if not exists(point) or is_dir(point) != is_directory:
            kind, create = (
                ("directory", "mkdir -p") if is_directory else ("file", "install -D -m 644 /dev/null")
            )
            raise UnavailableError(
                "mounts.no-mount-point",
                f"{mount.source} cannot be mounted at {point}, because this host has no such {kind}",
                "mount it at another path"
                if exists(point)
                else f"run `{create} {shlex.quote(mount.inside)}`",
            )


def find_unlistable(user: User | None, point: Path, covered: Iterable[Path]) -> list[Path]:
    """Return the folders above a mount point that the payload's user may enter but not list.

    Folders in the sandbox's own /tmp, in `HIDDEN` and in `covered` are not those of the host.
    """
    own = {Path("/tmp"), *(path.resolve() for path in (*map(Path, HIDDEN), *covered))}  # noqa: S108 (the sandbox's own)
    above = point.resolve().parents
    if not own.isdisjoint(above):
        return []
    return [
        folder
        for folder in above
        if mode_allows(user, folder, os.X_OK) and not mode_allows(user, folder, os.R_OK)
    ]


def mode_allows(user: User | None, folder: Path, access: int) -> bool:
    if user is None:
        return os.access(folder, access)
    return is_dir(folder) and permits(folder.stat(), user["uid"], (user["gid"], *user["groups"]), access)


def hidden_directories(state_directory: Path) -> list[Path]:
    """Return the directories that appear empty. They are resolved, because bwrap cannot mount over a link."""
    return sorted({path.resolve() for path in (*map(Path, HIDDEN), state_directory) if is_dir(path)})


def sandbox_arguments(
    bwrap: str, spec: Spec, state_directory: Path, start_in: str = "", layers: Sequence[str] = ()
) -> list[str]:
    """Return the bwrap command line, to be followed by the program to run.

    The payload sees the host's files read-only, but no private ones: `HIDDEN` and the state directory of the
    factory appear empty, except for the machine's own folders, which keep their real paths. The sandbox ends
    with its parent, the supervisor. The order of the arguments matters: later mounts cover earlier ones.
    `layers` are the arguments of a `Layer`, which cannot uncover what is hidden.
    """
    directory = spec.directory
    command = [bwrap, *NAME_SPACES, "--hostname", spec.host_name, "--die-with-parent", "--new-session"]
    command += ["--ro-bind", "/", "/", "--dev", "/dev", "--proc", "/proc"]
    if spec.target.allow_containers and exists(FUSE):
        command += ["--dev-bind", str(FUSE), str(FUSE)]
    # /tmp is a folder of the machine, so that it counts as the machine's disk and not as the host's memory.
    command += ["--bind", str((directory / TMP).resolve()), "/tmp"]  # noqa: S108 (the sandbox's own)
    command += layers
    hidden = list(map(str, hidden_directories(state_directory)))
    for path in hidden:
        command += ["--tmpfs", path]
    for name in (*READABLE, *WRITABLE):
        if name in WRITABLE or exists(directory / name):
            path = str((directory / name).resolve())
            command += ["--bind" if name in WRITABLE else "--ro-bind", path, path]
    for mount in host_mounts(spec.target):
        # Files such as /etc/localtime are often links, over which bwrap cannot mount.
        point = mount.inside if is_dir(mount.source) else os.path.realpath(mount.inside)
        command += ["--ro-bind" if mount.read_only else "--bind", str(mount.source), point]
    for path in hidden:
        command += ["--remount-ro", path]
    return [*command, *(("--chdir", start_in) if start_in else ()), "--"]
