"""Gives a worker a copy of what its target reads in the site's `files`, so that no edit reaches it.

A push replaces the whole directory, and a mount keeps the old one. But an editor or rsync changes the files
that are mounted. Only what makes a worker outdated is copied, so a worker that misses an edit is replaced.
Whatever cannot be copied faithfully is not copied at all, and the worker then gets the host's files.
"""

from __future__ import annotations

import errno
import os
import shutil
import stat
from collections.abc import Callable, Iterable, Iterator, Mapping, Sequence
from contextlib import suppress
from pathlib import Path
from typing import TypeVar

import structlog
from msgspec.structs import replace

from vacnet.config.model import PROXY_OPTION, Target
from vacnet.config.mounts import parse_mount
from vacnet.drivers.base import HangSafeReader
from vacnet.drivers.host import host_mounts
from vacnet.machines.directory import remove
from vacnet.machines.spec import Spec
from vacnet.paths import exists
from vacnet.quantities import size

COPIES = "files"
"""The folder in a machine's directory. Each copy is below it, at the absolute path of its original."""
FILES_MAX = 5000
BYTES_MAX = 64 << 20
"""Copying more would noticeably delay each start."""
DEPTH_MAX = 100
COPY_SECONDS = 60.0

T = TypeVar("T")
Copies = Mapping[Path, Path]
"""By the real path of the original."""

log = structlog.get_logger(__name__)


def named_paths(target: Target) -> Iterator[str]:
    """Yield the paths on this host that a target's command and mounts name."""
    words = [mount.partition(":")[0] for mount in target.mounts]
    if not target.traits.has_image:
        words += [target.working_directory, target.container_command, *target.command_line]
    return (os.path.normpath(word) for word in words if word.startswith("/"))


def copy_files(spec: Spec, site_files: str, more: Iterable[Path] = ()) -> Copies:
    """Copy a machine's read-only mounts and `more`, as far as they are in `site_files`. May block."""
    target = spec.target
    folder = spec.directory / COPIES
    if not (site_files and target.is_replaced):
        return {}
    mounts = host_mounts(target)
    written = [_real(one.source) for one in mounts if not one.read_only]
    watched = (one.source for one in mounts if one.read_only and one.source.is_relative_to(site_files))
    renewed = list(_credentials(target))
    paths = {
        path
        for path in map(_real, (*more, *watched))
        if path.is_relative_to(_real(site_files)) and os.path.lexists(path)
        if not any(map(path.is_relative_to, written))
        if not any(one.is_relative_to(path) for one in renewed)
    }
    try:
        if paths and not exists(folder):  # a start may be repeated while the machine runs
            _copy_all(sorted(path for path in paths if paths.isdisjoint(path.parents)), folder)
    except OSError as error:
        why = ": ".join(map(str, filter(None, (error.filename, error.strerror))))
        log.info("files.not-copied", machine=spec.name, id=spec.id, why=why)
    return {path: copy for path in paths if os.path.lexists(copy := folder / path.relative_to("/"))}


def with_copies(spec: Spec, copies: Copies) -> Spec:
    """Return a machine whose read-only mounts show the copies. May block."""
    if not copies:
        return spec
    mounts = tuple(
        str(replace(one, source=str(copies.get(_real(one.source), one.source))))
        if one.read_only and not one.is_volume
        else str(one)
        for one in map(parse_mount, spec.target.mounts)
    )
    return replace(spec, target=replace(spec.target, mounts=mounts))


async def with_mounts_copied(spec: Spec, site_files: str) -> Spec:
    """For a container, which sees only its mounts."""
    if not spec.target.mounts:
        return spec
    return await copying(spec, lambda: with_copies(spec, copy_files(spec, site_files)))


async def copying(spec: Spec, job: Callable[[], T]) -> T:
    """Run a job that makes a machine's copies; raise UnavailableError if a link leads to a hung server."""
    return await HangSafeReader(COPY_SECONDS).run(f"{spec.target.name}'s files", job)


def as_originals(command: str, directory: Path | str) -> str:
    """Return a command that works after the machine's end too, when its copies are gone."""
    return command.replace(f"{directory}/{COPIES}/", "/")


def _credentials(target: Target) -> Iterator[Path]:
    """Yield the files whose renewal outdates no worker, both before and after their last link."""
    proxy = target.user_data_files.get(PROXY_OPTION)
    for name in filter(
        None, (target.token_file, target.user_data_proxy_cert, target.user_data_proxy_key, proxy)
    ):
        path = Path(target.files_directory, name)
        yield from (_real(path), _real(path.parent) / path.name)


def _real(path: Path | str) -> Path:
    return Path(os.path.realpath(path))


def _copy_all(paths: Sequence[Path], folder: Path) -> None:
    if ":" in str(folder) or os.statvfs(folder.parent).f_flag & os.ST_NOEXEC:
        raise OSError(errno.EINVAL, "the state directory is mounted with noexec, or has a colon in its path")
    for _ in _walk_all(paths):  # so that nothing is written if there is too much
        pass
    part = folder.with_suffix(".part")
    try:
        remove(part)
        for above in sorted({part / one.relative_to("/") for path in paths for one in path.parents}):
            above.mkdir()
            above.chmod(0o755)
        for path, original in _walk_all(paths):
            _copy(original, part / path.relative_to("/"))
        part.rename(folder)
    finally:
        with suppress(OSError):
            remove(part)


def _walk_all(paths: Iterable[Path]) -> Iterator[tuple[Path, int]]:
    files = total = 0
    for top in paths:
        for path, handle in _walk(top, None, top.lstat().st_dev, 0):
            files = files + 1
            total = total + os.fstat(handle).st_size
            if files > FILES_MAX or total > BYTES_MAX:
                raise OSError(errno.EFBIG, f"more than {FILES_MAX} files or {size(BYTES_MAX)}", str(top))
            yield path, handle


def _walk(path: Path, parent: int | None, device: int, depth: int) -> Iterator[tuple[Path, int]]:
    """Yield each entry with a descriptor, a directory after its contents.

    Others may be able to write here, and must not get a secret copied by swapping a file for a link.
    """
    handle = os.open(path if parent is None else path.name, os.O_PATH | os.O_NOFOLLOW, dir_fd=parent)
    try:
        status = os.fstat(handle)
        kind = stat.S_IFMT(status.st_mode)
        is_foreign = kind == stat.S_IFDIR and (status.st_dev != device or depth > DEPTH_MAX)
        if is_foreign or kind not in {stat.S_IFDIR, stat.S_IFREG, stat.S_IFLNK}:
            raise OSError(errno.EINVAL, "a special file, a mount point, or nested too deeply", str(path))
        if kind == stat.S_IFDIR:
            for inner in Path(f"/proc/self/fd/{handle}").iterdir():
                yield from _walk(path / inner.name, handle, device, depth + 1)
        yield path, handle
    finally:
        os.close(handle)


def _copy(original: int, copy: Path) -> None:
    status = os.fstat(original)
    source = f"/proc/self/fd/{original}"
    copy.parent.mkdir(0o700, parents=True, exist_ok=True)
    if stat.S_ISLNK(status.st_mode):
        copy.symlink_to(os.readlink("", dir_fd=original))
        return
    if stat.S_ISDIR(status.st_mode):
        copy.mkdir(0o700, exist_ok=True)
    else:
        shutil.copyfile(source, copy)
    try:
        os.chown(copy, status.st_uid, status.st_gid)
    except PermissionError:  # only root can keep another owner, which matters for few files
        if status.st_mode & (stat.S_IROTH | stat.S_ISUID | stat.S_ISGID) != stat.S_IROTH:
            raise
    shutil.copystat(source, copy)
