"""What this host offers machines: mounts, CernVM-FS for containers, KVM for virtual machines.

CernVM-FS mounts and unmounts repositories below /cvmfs as they are used. A running container sees a later
mount only if the mount above it is shared. Engines report an unshared mount without a remedy, and a missing
/cvmfs only after they have pulled the image. So both are checked before a start.

Without KVM, virtual machines are emulated and about 20 times slower. libvirt's own answer is not reliable: it
asks QEMU, which only checks that ``/dev/kvm`` responds. On some clouds the device responds although the
processor offers no nested virtualisation, and guests then hang for ever. So we check the processor's flags,
and whether QEMU's user can open the device. If libvirt can open it but QEMU's user cannot, libvirt queries
QEMU again at each start, which takes most of a minute. So this is reported even if nobody wants KVM.
If libvirt says that there is no KVM, we believe it, because it would refuse to define such a domain.

Sources: proc(5), "/proc/pid/mountinfo"; mount_namespaces(7) for `shared` and `master`; the CernVM-FS
documentation, "Bind mount from the host"; libvirt, "Driver capabilities XML format": `baselabel` of the
`secmodel` `dac` is the owner that libvirt gives to a machine's files.
"""

from __future__ import annotations

import asyncio
import errno
import os
import pwd
import re
from collections.abc import Container, Iterable, Iterator, Sequence
from functools import partial
from pathlib import Path
from xml.etree import ElementTree as ET

import msgspec
from msgspec.structs import replace

from vacnet.config.model import Target
from vacnet.config.mounts import parse_mount
from vacnet.drivers.base import FILE_SECONDS, HangSafeReader
from vacnet.drivers.libvirt.client import Connection
from vacnet.drivers.process import processes
from vacnet.machines.driver import UnavailableError
from vacnet.paths import exists, is_dir, is_file, is_socket
from vacnet.problems import Problem

# --- mounts ----------------------------------------------------------------------------------------------

MOUNTINFO = "/proc/self/mountinfo"

_OCTAL = re.compile(r"\\([0-7]{3})")
_FIXED_FIELDS = 6
"""How many fields come before the optional ones."""


class Mount(msgspec.Struct, frozen=True):
    """A mount, as one line of mountinfo describes it."""

    root: str
    """The part of the file system that is mounted."""
    point: str
    kind: str
    options: frozenset[str]
    super_options: str
    """Options of the file system itself. For a version 1 cgroup, these include its controllers."""
    propagates: bool
    """True if mounts made below it later also appear in its bind mounts, because it is shared or a slave."""


def parse_mounts(mountinfo: str) -> Iterator[Mount]:
    """Yield the mounts in order. If two have the same mount point, the later one hides the earlier."""
    for line in mountinfo.split("\n"):
        before, _, after = line.partition(" - ")
        fields = before.split(" ")
        source = after.split(" ", 2)
        if len(fields) >= _FIXED_FIELDS and len(source) == 3:  # noqa: PLR2004 - kind, source and options
            yield Mount(
                root=_unescape(fields[3]),
                point=_unescape(fields[4]),
                kind=source[0],
                options=frozenset(fields[5].split(",")),
                super_options=source[2],
                propagates=any(tag.startswith(("shared:", "master:")) for tag in fields[_FIXED_FIELDS:]),
            )


def find_mount(path: Path, mounts: Iterable[Mount]) -> Mount | None:
    above = [mount for mount in mounts if path.is_relative_to(mount.point)]
    return max(reversed(above), key=lambda mount: len(mount.point), default=None)


def _unescape(name: str) -> str:
    return _OCTAL.sub(lambda match: chr(int(match[1], 8)), name)


# --- what machines can see of the host ------------------------------------------------------------------


class HostMount(msgspec.Struct, frozen=True):
    """A directory, file or socket of this host from a target's `mounts`."""

    source: Path
    inside: str
    read_only: bool


def host_mounts(target: Target) -> tuple[HostMount, ...]:
    """Return a target's `mounts` without its named volumes."""
    mounts = map(parse_mount, target.mounts)
    return tuple(
        HostMount(Path(one.source), one.inside, one.read_only) for one in mounts if not one.is_volume
    )


async def check_host_mounts(target: Target, files: HangSafeReader) -> None:
    """Check that the paths in a target's `mounts` exist and respond. A hung one blocks only this target.

    Raises:
        UnavailableError: one of them does not respond, or cannot be mounted.
    """
    for mount in host_mounts(target):
        place = f"{mount.source} in this target's mounts"
        if await files.run(place, mount.source.is_dir):
            continue
        if not await files.run(place, partial(_is_file_or_socket, mount.source)):
            text = f"{place} is not a directory, file or socket on this host"
            raise UnavailableError("mounts.not-directory", text, "mount or create it")
        if target.traits.has_own_kernel:
            text = f"{place} is not a directory, and a virtual machine can mount only directories"
            raise UnavailableError("mounts.not-directory", text, "mount the directory that contains it")


def _is_file_or_socket(path: Path) -> bool:
    return is_file(path) or is_socket(path)


# --- for containers: CernVM-FS ---------------------------------------------------------------------------

CVMFS = Path("/cvmfs")
FUSE = Path("/dev/fuse")
"""Apptainer needs it to mount single-file images."""


def check_cvmfs(cvmfs: Path, repositories: Sequence[str]) -> None:
    """Check that containers can use these repositories below `cvmfs`. A broken one may block for ever.

    Raises:
        UnavailableError: they cannot. The message says what to do.
    """
    tree_problem = find_tree_problem(cvmfs, processes.text(MOUNTINFO))
    for problem in (tree_problem, *(find_repository_problem(cvmfs / name) for name in repositories)):
        if problem is not None:
            raise UnavailableError(problem)


_CVMFS_HANGS = "run `cvmfs_config probe`, and check that this host can reach its CernVM-FS proxies"


async def check_cvmfs_in_time(cvmfs: Path, repositories: Sequence[str], files: HangSafeReader) -> None:
    """Run `check_cvmfs` with a time limit, because CernVM-FS hangs if its servers cannot be reached."""
    place = f"{cvmfs} ({', '.join(repositories)})"
    await files.run(place, lambda: check_cvmfs(cvmfs, repositories), _CVMFS_HANGS)


def find_tree_problem(cvmfs: Path, mountinfo: str, root: Path = Path("/")) -> Problem | None:
    """Return why containers cannot see repositories, or None if they can; `root` holds the host's files."""
    if not is_dir(root / cvmfs.relative_to("/")):
        return Problem(
            "cvmfs.missing",
            f"{cvmfs} does not exist, but targets with cvmfs_repositories need it",
            "install CernVM-FS and run `cvmfs_config setup`, or run these targets only on other hosts",
        )
    mount = find_mount(cvmfs, parse_mounts(mountinfo))
    if mount is not None and mount.propagates:
        return None
    point = mount.point if mount else "/"
    return Problem(
        "cvmfs.not-shared",
        f"{cvmfs} is on the mount {point}, which is not shared, so repositories mounted later fail "
        'in running containers with "Too many levels of symbolic links"',
        f"run `mount --make-rshared {point}`, and add this command to the autofs or CernVM-FS "
        "systemd unit so that it also runs at boot",
    )


def find_repository_problem(path: Path) -> Problem | None:
    """Return why a repository cannot be read, or None if it can."""
    try:
        with os.scandir(path):  # every automounter mounts a directory when it is opened
            return None
    except OSError as error:
        return explain_repository_error(path, error.errno or errno.EIO)


async def find_repository_problems(
    paths: Sequence[Path], seconds: float = FILE_SECONDS
) -> list[Problem | None]:
    """Return for each repository why it cannot be read, or None. All are read at the same time."""
    files = HangSafeReader(seconds)

    async def check(path: Path) -> Problem | None:
        try:
            return await files.run(str(path), lambda: find_repository_problem(path), _CVMFS_HANGS)
        except UnavailableError as error:
            return error.problem

    return await asyncio.gather(*map(check, paths))


def explain_repository_error(path: Path, error: int) -> Problem | None:
    """Return what an error number from reading a repository means, or None if it is 0."""
    if not error:
        return None
    text = f"{path} is unavailable ({os.strerror(error)})"
    if error == errno.ENOTCONN:
        return Problem(
            "cvmfs.process-died",
            text,
            f"its CernVM-FS process died: run `umount -l {path}`, then `cvmfs_config probe {path.name}`",
        )
    if error == errno.EIO:
        return Problem(
            "cvmfs.unreachable",
            text,
            "check that this host can reach its CernVM-FS proxies, which `cvmfs_config showconfig "
            f"{path.name}` lists as CVMFS_HTTP_PROXY",
        )
    return Problem(
        "cvmfs.unavailable",
        text,
        f"run `cvmfs_config probe {path.name}`, and check that CVMFS_REPOSITORIES on this host lists "
        f"{path.name}",
    )


# --- for virtual machines: KVM ---------------------------------------------------------------------------

KVM = "kvm"
QEMU = "qemu"
AUTO = "auto"
_FLAGS = re.compile(r"^(?:flags|Features)\s*:.*\b(?:vmx|svm)\b", re.MULTILINE)
_OWNER = re.compile(r"\+(\d+):\+(\d+)")


class Virtualization(msgspec.Struct, frozen=True, kw_only=True):
    """How virtual machines can run on this host. Two of these are compared to notice a change."""

    version: str = ""
    """The version of libvirt."""
    user: str = ""
    """The name of QEMU's user; empty if libvirt does not change the owner of files (session mode)."""
    has_virtualization: bool
    """The processor supports virtualisation."""
    has_device: bool
    """/dev/kvm exists."""
    opens_device: bool
    """QEMU's user can open /dev/kvm."""
    is_offered: bool = True
    """libvirt accepts domains of type `kvm`."""

    @property
    def kvm_problem(self) -> Problem | None:
        """Why virtual machines cannot use KVM."""
        if missing := self.missing_kvm:
            return replace(missing, text=f"KVM is not available, because {missing.text}")
        if self.closed_device:
            return self.closed_device.about("KVM is not available")
        if self.is_offered:
            return None
        join = "add the factory's user to the kvm group (`usermod -aG kvm USER`) and restart its libvirt"
        return Problem(
            "kvm.not-offered",
            "KVM is not available, because libvirt found that QEMU cannot use /dev/kvm",
            "run `virt-host-validate qemu` to see why" if self.user else join,
        )

    @property
    def missing_kvm(self) -> Problem | None:
        """Why this host has no KVM; None if it has, though permissions may be wrong."""
        if not self.has_virtualization:
            return Problem(
                "kvm.no-virtualization",
                "the processor reports neither vmx nor svm",
                "enable virtualisation in the BIOS; if this host is a virtual machine, enable nested "
                "virtualisation on its hypervisor",
            )
        if not self.has_device:
            return Problem(
                "kvm.no-device", "/dev/kvm does not exist", "run `modprobe kvm_intel` or `modprobe kvm_amd`"
            )
        return None

    @property
    def closed_device(self) -> Problem | None:
        """The problem if /dev/kvm exists but QEMU's user cannot open it."""
        if not self.has_device or self.opens_device:
            return None
        return Problem(
            "kvm.permission",
            f"QEMU's user ({self.user}) cannot open /dev/kvm, so each virtual machine takes almost a minute "
            "to start",
            f"run `chgrp kvm /dev/kvm; chmod 660 /dev/kvm; usermod -aG kvm {self.user}`, and add a udev rule "
            "that sets this group and mode at each boot",
        )

    def domain_type(self, wanted: str) -> str:
        """Return the type of new domains, `kvm` or `qemu`, for a value of the setting."""
        if wanted != AUTO:
            return wanted
        return QEMU if self.kvm_problem else KVM


def inspect_virtualization(connection: Connection, root: Path = Path("/")) -> Virtualization:
    """Find out from libvirt and the host how virtual machines can run here. This call blocks."""
    capabilities = connection.getCapabilities()
    owner = parse_qemu_owner(capabilities)
    user, groups = _name_and_groups(*owner) if owner else ("", frozenset[int]())
    number = connection.getLibVersion()
    version = f"{number // 10**6}.{number // 1000 % 1000}.{number % 1000}"
    found = inspect_kvm(owner[0] if owner else None, groups, user, root, version)
    offer = ET.fromstring(capabilities).find("guest/arch[@name='x86_64']/domain[@type='kvm']")  # noqa: S314 (libvirt's own)
    return replace(found, is_offered=offer is not None)


def parse_qemu_owner(capabilities: str) -> tuple[int, int] | None:
    """Return the uid and gid of QEMU from libvirt's capabilities, or None if they are not there."""
    for model in ET.fromstring(capabilities).iter("secmodel"):  # noqa: S314 (libvirt's own)
        if model.findtext("model") == "dac":
            found = _OWNER.search(model.findtext("baselabel") or "")
            return (int(found[1]), int(found[2])) if found else None
    return None


def _name_and_groups(uid: int, gid: int) -> tuple[str, frozenset[int]]:
    """Return the name of QEMU's user, and the groups that libvirt gives it (see its `virGetGroupList`).

    They include the user's primary group, which on Debian is `kvm` and not `gid`.
    """
    try:
        user = pwd.getpwuid(uid)
    except KeyError:
        return str(uid), frozenset({gid})
    return user.pw_name, frozenset({gid, *os.getgrouplist(user.pw_name, user.pw_gid)})


def inspect_kvm(
    uid: int | None, groups: frozenset[int], user: str, root: Path = Path("/"), version: str = ""
) -> Virtualization:
    """Check KVM on the host whose files are below `root`.

    QEMU runs with `uid` and `groups`. If `uid` is None, they are unknown, and QEMU is assumed to have
    access.
    """
    try:
        cpuinfo = (root / "proc/cpuinfo").read_text(encoding="utf-8", errors="replace")
    except OSError:
        cpuinfo = ""
    device = root / "dev/kvm"
    return Virtualization(
        version=version,
        user=user,
        has_virtualization=_FLAGS.search(cpuinfo) is not None,
        has_device=exists(device),
        opens_device=exists(device)
        and (uid is None or permits(device.stat(), uid, groups, os.R_OK | os.W_OK)),
    )


def permits(found: os.stat_result, uid: int, groups: Container[int], wanted: int) -> bool:
    """Return True if a file's mode gives a user the access in `wanted`, such as `os.X_OK`."""
    shift = 6 if uid == found.st_uid else 3 if found.st_gid in groups else 0  # owner, group, others
    return uid == 0 or found.st_mode >> shift & wanted == wanted


FILES_FREE_MIN = 0.01
"""The share of a disk's inodes that has to be free. Unpacking a job can take thousands of them."""


def is_low_on_inodes(disk: os.statvfs_result, margin: float = 0.0) -> bool:
    """Return True if a file system has hardly any free inodes. Some file systems have no such limit."""
    return disk.f_favail < disk.f_files * FILES_FREE_MIN * (1 + margin)
