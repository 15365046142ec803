"""The limits of process machines: set by cgroups if this host allows it, otherwise checked by measuring.

A host has cgroups of version 1 (one tree for each controller), version 2 (a single tree), or both ("hybrid":
version 1 has the controllers, but version 2 can still kill a whole cgroup in one step). The cgroup of a
machine is `<base>/vacnet/<factory>-<digest of its state directory>/<machine id>`, so factories on one host do
not conflict, even if they have the same name. In version 1 the base is our own cgroup.

In version 2 a cgroup can pass controllers on to its children only if it contains no processes itself. This
rule does not apply to the root of the tree. So a factory that runs as root creates machines below the root,
as Docker does without systemd. They then outlive the factory's systemd unit, which could not start again if
it still contained machines. If we cannot write to the root (in a user's delegated cgroup or in a container),
the base is our own cgroup, and we move into a child `factory`, as systemd requires with ``Delegate=yes``. We
do not do this if the cgroup also contains other processes, like that of a login session.

Sources: cgroups(7), cgroup-v2.rst ("No Internal Process Constraint"), systemd's CGROUP_DELEGATION.md.
"""

from __future__ import annotations

import contextlib
import hashlib
import os
import stat
from collections.abc import Iterable, Iterator
from pathlib import Path

import msgspec
from msgspec.structs import replace

from vacnet.drivers.host import MOUNTINFO, Mount, find_mount, parse_mounts
from vacnet.drivers.process import processes
from vacnet.drivers.process.plan import DOCKER_DATA, EngineFolder
from vacnet.drivers.process.processes import SIGNAL_BASE, Values
from vacnet.machines.spec import JOBOUTPUTS
from vacnet.paths import exists

PERIOD_MICROSECONDS = 100_000
"""The kernel's default cfs period."""
TASKS_PER_PROCESSOR = 1024
TASKS_MIN = 4096
"""Threads count as tasks. For comparison, systemd allows a service 15 % of pid_max, which is 4915."""
CONTROLLERS = ("cpu", "memory", "pids")
V1_WITHOUT_V2 = ("cpuacct", "freezer")
"""Version 1 controllers for what version 2 always offers: CPU time (`cpu.stat`) and `cgroup.kill`."""
LEAF = "factory"
MAKE_TRIES = 20


class Tree(msgspec.Struct, frozen=True):
    """A cgroup hierarchy in which we can create cgroups."""

    base: str
    """The folder below which we create the machines' cgroups."""
    version: int
    controllers: frozenset[str]


def cgroup_trees() -> tuple[Tree, ...]:
    """Return the hierarchies in which this process can create cgroups."""
    mounted = parse_cgroup_mounts(processes.text(MOUNTINFO))
    own = parse_cgroups(processes.text("/proc/self/cgroup"))
    v2 = _find_v2(mounted, own)
    kills = bool(v2) and _kills_at_once(v2[0].base)
    return (*_find_v1(mounted, own, CONTROLLERS if kills else (*CONTROLLERS, *V1_WITHOUT_V2)), *v2)


def parse_cgroup_mounts(mountinfo: str) -> dict[str, tuple[str, str]]:
    """Return the mount point and mounted root (proc(5)) of each v1 controller, and of v2 under ``""``."""
    found: dict[str, tuple[str, str]] = {}
    for mount in parse_mounts(mountinfo):
        if mount.kind == "cgroup2":
            found.setdefault("", (mount.point, mount.root))
        elif mount.kind == "cgroup":
            found.update(dict.fromkeys(mount.super_options.split(","), (mount.point, mount.root)))
    return found


def parse_cgroups(text: str) -> dict[str, str]:
    """Return the path of our own cgroup in the tree of each v1 controller, and of v2 under ``""``."""
    rows = (line.split(":", 2) for line in filter(None, text.split("\n")))
    return {name: path for _, names, path in rows for name in names.split(",")}


def own_cgroup_path(mount: tuple[str, str], own: str) -> str:
    """Return the folder of our own cgroup, or of its parent if we have moved into the child `factory`."""
    point, root = mount
    inside = own.removeprefix(root.rstrip("/")).removesuffix("/" + LEAF)
    return (point + "/" + inside.lstrip("/")).rstrip("/")


def _is_writable_cgroup(path: str) -> bool:
    return os.access(path, os.W_OK | os.X_OK) and os.access(f"{path}/cgroup.procs", os.W_OK)


def _find_v1(
    mounted: dict[str, tuple[str, str]], own: dict[str, str], controllers: tuple[str, ...]
) -> list[Tree]:
    """Return the version 1 trees. Several controllers can share one."""
    places: dict[str, set[str]] = {}
    for name in controllers:
        if name in mounted and name in own:
            places.setdefault(own_cgroup_path(mounted[name], own[name]), set()).add(name)
    return [Tree(base, 1, frozenset(names)) for base, names in places.items() if _is_writable_cgroup(base)]


def _find_v2(mounted: dict[str, tuple[str, str]], own: dict[str, str]) -> list[Tree]:
    """Return the version 2 tree, if there is one. It does not offer controllers that version 1 uses."""
    if "" not in mounted:
        return []
    candidates = (mounted[""][0], own_cgroup_path(mounted[""], own.get("", "/")))
    for base in filter(_is_writable_cgroup, dict.fromkeys(candidates)):
        offered = processes.text(f"{base}/cgroup.controllers").split()
        controllers = [name for name in CONTROLLERS if name in offered]
        if (
            not controllers
            or _delegate(base, controllers)
            or (_move_to_leaf(base) and _delegate(base, controllers))
        ):
            return [Tree(base, 2, frozenset(controllers))]
    return []


def _kills_at_once(base: str) -> bool:
    """Return True if cgroups below `base` have `cgroup.kill` (Linux 5.14). The root itself never has it."""
    trial = Path(base, f"vacnet-trial-{os.getpid()}")
    try:
        trial.mkdir(exist_ok=True)
        return exists(trial / "cgroup.kill")
    except OSError:
        return False
    finally:
        with contextlib.suppress(OSError):
            trial.rmdir()


def _delegate(folder: str | Path, controllers: list[str]) -> bool:
    """Pass controllers on to the children of a cgroup, and return True if the kernel accepted it."""
    return processes.put(f"{folder}/cgroup.subtree_control", " ".join(f"+{name}" for name in controllers))


def _move_to_leaf(base: str) -> bool:
    """Move our processes from `base` into its child `factory`, unless `base` also contains others."""
    ours = {os.getpid()} | {child.pid for child in processes.descendants(os.getpid(), processes.table())}
    inside = processes.members([base])
    if not inside or not inside <= ours:
        return False
    leaf = f"{base}/{LEAF}"
    with contextlib.suppress(OSError):
        Path(leaf).mkdir(exist_ok=True)
    moved = [processes.put(f"{leaf}/cgroup.procs", str(pid)) for pid in inside]
    return all(moved)


# --- the cgroups of a machine ---------------------------------------------------------------------


def cgroup_folders(found: tuple[Tree, ...], factory: str, state: Path, machine: str) -> list[str]:
    """Return the paths of a machine's cgroups, whether they exist or not. `state` is the state directory."""
    digest = hashlib.blake2b(os.fsencode(state), digest_size=4).hexdigest()
    name = factory.replace("/", "_").lstrip(".") or "_"
    return [f"{tree.base}/vacnet/{name}-{digest}/{machine}" for tree in found]


def make_cgroups(found: tuple[Tree, ...], paths: list[str], processors: int, memory_bytes: int) -> None:
    """Create a machine's cgroups at `paths`, which come from `cgroup_folders`, and set its limits.

    Raises:
        OSError: the kernel refused to create one of them.
    """
    for tree, path in zip(found, paths, strict=True):
        for tries in range(MAKE_TRIES + 1):
            try:
                _make_folders(tree, Path(path))
                break
            except FileNotFoundError:  # another machine has ended, which removed the parent folders
                if tries == MAKE_TRIES:
                    raise
        for file, value in control_files(processors, memory_bytes).items():
            if exists(Path(path, file)):
                processes.put(f"{path}/{file}", value)


def _make_folders(tree: Tree, path: Path) -> None:
    for folder in (path.parent.parent, path.parent, path):
        # `exist_ok` looks at the folder again, and fails if another machine's end has just removed it.
        with contextlib.suppress(FileExistsError):
            folder.mkdir()
        if tree.version == 2 and tree.controllers and folder != path:  # noqa: PLR2004 (cgroup version)
            _delegate(folder, sorted(tree.controllers))


def control_files(processors: int, memory_bytes: int) -> dict[str, str]:
    """Return the control files of both versions and their values, in an order that version 1 accepts."""
    quota = processors * PERIOD_MICROSECONDS
    return {
        "cpu.cfs_period_us": str(PERIOD_MICROSECONDS),
        "cpu.cfs_quota_us": str(quota),
        "cpu.max": f"{quota} {PERIOD_MICROSECONDS}",
        "memory.limit_in_bytes": str(memory_bytes),
        "memory.memsw.limit_in_bytes": str(memory_bytes),
        "memory.max": str(memory_bytes),
        "memory.swap.max": "0",
        "pids.max": str(max(TASKS_MIN, processors * TASKS_PER_PROCESSOR)),
    }


def remove_cgroups(paths: list[str]) -> None:
    """Remove a machine's cgroups, and their parent folders if these are empty."""
    for path in map(Path, paths):
        for folder in (path, path.parent, path.parent.parent):
            with contextlib.suppress(OSError):
                folder.rmdir()


# --- limits that the kernel does not enforce ------------------------------------------------------

SCRATCH = "scratch"
TMP = "tmp"
WRITABLE = (JOBOUTPUTS, SCRATCH, TMP)
"""The folders that a machine can write to. Their content counts as its disk usage."""
SYSTEM = "system"
"""What a sandbox has in place of the host's files, such as its /var/tmp. It counts as disk usage too."""
UNPACKED = "unpacked"
"""Apptainer unpacks an image here if it cannot mount it. This does not count as the machine's disk usage."""
ENTRIES_MAX = 1_000_000
"""How many files and folders to measure at most."""
MEMORY_FILES = ("memory.limit_in_bytes", "memory.max")
"""If a cgroup has one of these files, the kernel enforces the machine's memory limit."""
_BLOCK_BYTES = 512
_DELETED = " (deleted)"
"""The kernel appends this to the path of an open file that was deleted (proc(5))."""


def excess(folder: EngineFolder) -> Values | None:
    """Return which limit a running machine exceeds, as saved in `over.json`, or None if it exceeds none."""
    limit = folder.plan["disk_bytes"]
    used = _disk_used(folder) + _disk_deleted(folder) if limit else 0
    return {"disk_used_bytes": used, "disk_limit_bytes": limit} if used > limit else _memory_excess(folder)


def may_have_filled_disk(folder: EngineFolder) -> bool:
    """Return True if a machine failed by itself, possibly because its disk was full.

    A payload may fill its disk and fail between two checks. Or it may fail because the kernel limited the
    size of a file (RLIMIT_FSIZE), without being killed by SIGXFSZ, which Python ignores. So the disk usage of
    a machine that failed by itself is measured once more at the end.
    """
    code = (folder.ended or {}).get("exit_code")
    limit = folder.plan["disk_bytes"]
    return not folder.over and limit > 0 and isinstance(code, int) and 0 < code < SIGNAL_BASE


def with_final_disk(folder: EngineFolder) -> EngineFolder:
    """Measure the disk of a machine that may have filled it, and return its folder with the result."""
    used = _disk_used(folder)
    return replace(folder, over={"disk_used_bytes": used}) if used >= folder.plan["disk_bytes"] else folder


def _memory_excess(folder: EngineFolder) -> Values | None:
    limit = folder.plan["memory_bytes"]
    if any(exists(Path(path, name)) for path in folder.plan["cgroups"] for name in MEMORY_FILES):
        return None
    below = processes.descendants(folder.number("pid"), processes.table())
    if sum(child.memory_bytes for child in below) <= limit:
        return None
    # The plain sum counts shared pages several times. smaps_rollup (proc(5)) is exact but slow, so it is read
    # only if the plain sum exceeds the limit.
    used = sum(_pss_bytes(child.pid) for child in below)
    return {"memory_used_bytes": used, "memory_limit_bytes": limit} if used > limit else None


def _pss_bytes(pid: int) -> int:
    """Return a process's memory with its share of shared pages (PSS)."""
    for line in processes.text(f"/proc/{pid}/smaps_rollup").splitlines():
        if line.startswith("Pss:"):
            return int(line.split()[1]) << 10
    return 0


def _disk_used(folder: EngineFolder) -> int:
    return disk_bytes(_writable_folders(folder))


def _disk_deleted(folder: EngineFolder) -> int:
    pids = processes.members(folder.plan["cgroups"]) or {
        child.pid for child in processes.descendants(folder.number("pid"), processes.table())
    }
    return deleted_bytes(pids, _writable_folders(folder))


def _writable_folders(folder: EngineFolder) -> list[Path]:
    return [folder.directory / name for name in (*WRITABLE, SYSTEM)]


def disk_bytes(directories: list[Path]) -> int:
    """Return the disk usage of directories. Links are not followed, and hard links count only once."""
    counted: set[tuple[int, int]] = set()
    total = 0
    for number, status in enumerate(_walk([str(directory) for directory in directories])):
        if number >= ENTRIES_MAX:
            break
        key = (status.st_dev, status.st_ino)
        if key not in counted:
            total += status.st_blocks * _BLOCK_BYTES
        if status.st_nlink > 1 and not stat.S_ISDIR(status.st_mode):
            counted.add(key)
    return total


def deleted_bytes(pids: Iterable[int], directories: list[Path], *, with_root: bool = False) -> int:
    """Return the disk usage of files that were deleted in the directories but are still open in processes.

    Such files, like those of tmpfile(3), take space until they are closed. `with_root` also counts those on
    the file system at `/` of the processes, which is the container's own.
    """
    # In a sandbox the directories may have other paths, but the last two parts are the same, and unique.
    names = [f"/{directory.parent.name}/{directory.name}/" for directory in directories]
    found: dict[tuple[int, int], int] = {}
    for pid in pids:
        with contextlib.suppress(OSError):  # it has ended
            for status in _deleted_files(pid, names, with_root=with_root):
                found[status.st_dev, status.st_ino] = status.st_blocks * _BLOCK_BYTES
    return sum(found.values())


def _deleted_files(pid: int, names: list[str], *, with_root: bool) -> Iterator[os.stat_result]:
    """Yield the deleted files that a process has open and whose real path contains one of the names."""
    mounts: tuple[Mount, ...] = ()
    for descriptor in Path(f"/proc/{pid}/fd").iterdir():
        with contextlib.suppress(FileNotFoundError):  # closed meanwhile
            place = str(descriptor.readlink())
            if place.endswith(_DELETED):
                mounts = mounts or tuple(parse_mounts(processes.text(f"/proc/{pid}/mountinfo")))
                mount = find_mount(Path(place), mounts)
                if mount is None:
                    continue
                real = f"{mount.root}/{place.removeprefix(mount.point)}"
                is_layer = f"upperdir={DOCKER_DATA}/" in mount.super_options  # of the machine's own engine
                counts = is_layer or (with_root and mount.point == "/") or any(name in real for name in names)
                # `stat` only these files: others may be on a file server that hangs.
                if counts and (status := descriptor.stat()).st_nlink == 0:
                    yield status


def _walk(waiting: list[str]) -> Iterator[os.stat_result]:
    while waiting:
        with contextlib.suppress(OSError), os.scandir(waiting.pop()) as entries:
            for entry in entries:
                # An entry may be removed meanwhile. The others still count.
                with contextlib.suppress(OSError):
                    status = entry.stat(follow_symlinks=False)
                    if stat.S_ISDIR(status.st_mode):
                        waiting.append(entry.path)
                    yield status
