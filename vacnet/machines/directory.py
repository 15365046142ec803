"""Creates, reads and removes a machine's directory, ``machines/<id>/``.

All functions block. Files that the machine may be reading are replaced atomically. Only the machine's user
can read secrets such as user_data, and nobody else can list the directory. ``spec.json`` allows the factory
to adopt the machine if the record is lost.

``joboutputs`` belongs to the machine, which may put anything there: a link to a secret of the host, a device,
a FIFO that never returns data, or an endless file. So it is only read through `read_small`, and everything
except a regular file counts as missing.
"""

from __future__ import annotations

import os
import re
import secrets
import stat
from collections.abc import Iterable, Iterator, Mapping
from contextlib import ExitStack, contextmanager, suppress
from itertools import chain
from pathlib import Path

from vacnet.agent.workers.news import Results
from vacnet.config.model import Proof, Target
from vacnet.disk import UNFINISHED, write_atomically
from vacnet.machines import selinux
from vacnet.machines.spec import (
    CREDENTIALS,
    JOBFEATURES,
    JOBOUTPUTS,
    MACHINEFEATURES,
    NEVER_ASKED,
    SPEC,
    TOKEN,
    USER_DATA,
    HostIdentity,
    Spec,
    decode_spec,
    encode_spec,
)
from vacnet.outcomes import MESSAGE_BYTES_MAX
from vacnet.paths import exists, is_dir

_LISTABLE = 0o755
_TRAVERSABLE = 0o711
_PRIVATE = 0o700
READABLE = 0o644
_SECRET = 0o600

SPEC_BYTES_MAX = 1 << 20


def prepare(spec: Spec, host: HostIdentity, user_data: bytes | None, token: bytes | None = None) -> None:
    """Create the directory with everything that the machine reads.

    Raises:
        OSError: the disk is full or failing.
    """
    _make_directory(spec.directory.parent, _TRAVERSABLE)
    _make_directory(spec.directory, _PRIVATE)
    selinux.relabel_for_engine(spec.directory, spec.target.machine_model)
    write_atomically(spec.directory / SPEC, encode_spec(spec), _SECRET, durable=True)
    for name, values in features(spec, host).items():
        _make_directory(spec.directory / name, _LISTABLE)
        _write_features(spec.directory / name, values, values)
    _make_directory(spec.directory / JOBOUTPUTS, _LISTABLE)
    if user_data is not None:
        write_atomically(spec.directory / USER_DATA, user_data, _SECRET)
    if token is not None:
        _make_directory(spec.directory / CREDENTIALS, _LISTABLE)
        write_token(spec, token)


def write_token(spec: Spec, token: bytes) -> None:
    """Replace a machine's token if it has changed and the machine has a directory for it.

    In a Docker container, any user can read it unless its driver knows the image's user. Others on the host
    cannot enter the machine's directory.

    Raises:
        OSError: the disk is full or failing.
    """
    folder = spec.directory / CREDENTIALS
    if not is_dir(folder) or read_small(folder, TOKEN, len(token) + 1) == token:
        return
    file = folder / TOKEN
    template = spec.directory / JOBOUTPUTS
    mode = READABLE if spec.target.traits.runs_as_container_user else _SECRET
    if exists(file):  # its driver has given it to the machine's user
        template = file
        mode = stat.S_IMODE(file.lstat().st_mode)
    found = template.lstat()
    write_atomically(file, token, mode, owner=(found.st_uid, found.st_gid))


def remove_credentials(spec: Spec) -> None:
    """Remove the token of an ended machine, and its user_data if that contains a proxy."""
    files = [spec.directory / CREDENTIALS / TOKEN]
    if spec.target.needs_proxy:
        files.append(spec.directory / USER_DATA)
    remove_secrets(*files)
    for copy in (spec.directory / CREDENTIALS).glob(f".*{UNFINISHED}"):  # as older versions name them
        copy.unlink(missing_ok=True)


def write_deadline(spec: Spec, host: HostIdentity) -> None:
    """Write a changed deadline to ``spec.json`` and to the machine's features, if the directory exists.

    Raises:
        OSError: the disk is full or failing.
    """
    if is_dir(spec.directory):
        write_atomically(spec.directory / SPEC, encode_spec(spec), _SECRET, durable=True)
        for name, values in features(spec, host).items():
            _write_features(spec.directory / name, values, CHANGING[name])


def has_deadline(spec: Spec, host: HostIdentity) -> bool:
    """Whether the machine's features show the spec's deadline; missing files are ignored."""
    return all(
        read_small(spec.directory / name, key, len(value := values[key].encode()) + 1) in {None, value}
        for name, values in features(spec, host).items()
        for key in CHANGING[name]
    )


NESTED_MAX = 100
"""Limit for the number of folders open at once while a directory is being removed."""


def remove(directory: Path) -> None:
    """Remove a machine's directory or a folder in it, if it exists, without following links.

    Machines can leave folders without permissions for their owner, and folders nested more deeply than a path
    can express: autoconf's test of getcwd creates 1,365 levels.

    Raises:
        OSError: something in it cannot be removed.
    """
    if is_dir(directory):
        with _open_directory(str(directory)) as top:
            _empty(top, top)
        directory.rmdir()


def _empty(folder: int, top: int, nested: int = 0) -> None:
    """Remove everything in a folder. A `PermissionError` is raised only after the rest has been removed."""
    removed = True
    denied = None
    while removed:  # some file systems skip entries while others are being removed
        removed = False
        denied = None
        with os.scandir(folder) as entries:
            for entry in entries:
                try:
                    _remove_entry(entry, folder, top, nested)
                    removed = True
                except PermissionError as error:  # a container may have left files of another user
                    denied = error
    if denied:
        raise denied


def _remove_entry(entry: os.DirEntry[str], folder: int, top: int, nested: int) -> None:
    """Remove one entry of a folder. Folders nested too deeply are moved up to `top` and removed there."""
    if not entry.is_dir(follow_symlinks=False):
        os.unlink(entry.name, dir_fd=folder)
    elif nested == NESTED_MAX:
        os.rename(entry.name, secrets.token_hex(), src_dir_fd=folder, dst_dir_fd=top)
    else:
        with _open_directory(entry.name, folder) as inside:
            _empty(inside, top, nested + 1)
        os.rmdir(entry.name, dir_fd=folder)


@contextmanager
def _open_directory(name: str, parent: int | None = None) -> Iterator[int]:
    """Open a folder, after making sure that its owner can remove files in it."""
    flags = os.O_DIRECTORY | os.O_NOFOLLOW | os.O_CLOEXEC
    place = os.open(name, flags | os.O_PATH, dir_fd=parent)
    try:
        if os.geteuid() != 0 and os.fstat(place).st_mode & stat.S_IRWXU != stat.S_IRWXU:
            os.chmod(f"/proc/self/fd/{place}", _PRIVATE)  # noqa: PTH101 (a descriptor, not a path)
        folder = os.open(".", flags | os.O_RDONLY, dir_fd=place)
    finally:
        os.close(place)
    try:
        yield folder
    finally:
        os.close(folder)


def read_spec(directory: Path) -> Spec | None:
    """Read ``spec.json`` in a machine's directory; None if it is missing or unreadable."""
    body = read_small(directory, SPEC, SPEC_BYTES_MAX)
    return None if body is None else decode_spec(body)


def remove_secrets(*files: Path) -> None:
    """Remove files, and then the copies of them that a killed factory was writing; raises `OSError`."""
    copies = (copy for file in files for copy in file.parent.glob(f".{file.name}.*{UNFINISHED}"))
    for path in chain(files, copies):
        with suppress(FileNotFoundError, NotADirectoryError):
            path.unlink()


def _make_directory(directory: Path, mode: int) -> None:
    """Create a directory with this mode, regardless of the umask."""
    directory.mkdir(parents=True, exist_ok=True)
    directory.chmod(mode)


def _write_features(directory: Path, values: Mapping[str, str], keys: Iterable[str]) -> None:
    """Write new files directly, which is twice as fast: they have no readers yet."""
    for key in keys:
        path = f"{directory}/{key}"
        data = values[key].encode()
        try:
            new = os.open(path, os.O_WRONLY | os.O_CREAT | os.O_EXCL | os.O_CLOEXEC, READABLE)
        except FileExistsError:
            write_atomically(directory / key, data, READABLE)
            continue
        with open(new, "wb") as file:  # noqa: PTH123 (a descriptor, not a path)
            os.fchmod(new, READABLE)
            file.write(data)


# --- Machine/Job Features -------------------------------------------------------------------------

CHANGING = {MACHINEFEATURES: ("shutdowntime",), JOBFEATURES: ("shutdowntime_job",)}
"""The keys that are rewritten when a deadline changes ("dynamic" in the specification)."""


def features(spec: Spec, host: HostIdentity) -> dict[str, dict[str, str]]:
    """Build `$MACHINEFEATURES` and `$JOBFEATURES`, which give a machine its resources and limits.

    Keys without a known value are left out, and the site's options override the machine features. Sizes are
    in bytes, times in Unix seconds and durations in seconds. `hs06` holds the site's benchmark even if that
    is HEPscore23, which was normalised to HS06. What the specification calls the machine is vacnet's
    machine, not the host, as in Vac.

    Source: HSF-TN-2016-02 (all keys, and Vac's deprecated ones).
    """
    benchmark = round(host.benchmark_per_processor * spec.processors, 3) or None
    wall_seconds = max(0, spec.deadline_wall - spec.created_wall)
    machine = {
        "total_cpu": spec.processors,
        "hs06": benchmark,
        "shutdowntime": spec.shutdown_wall,
        "grace_secs": spec.target.grace_seconds,
        "phys_cores": spec.processors,
        "log_cores": spec.processors,
        "jobslots": 1,
        **host.machinefeatures_options,
    }
    job = {
        "allocated_cpu": spec.processors,
        "hs06_job": benchmark,
        "shutdowntime_job": spec.shutdown_wall,
        "grace_secs_job": spec.target.grace_seconds,
        "jobstart_secs": spec.created_wall,
        "job_id": spec.uuid,
        "wall_limit_secs": wall_seconds,
        "cpu_limit_secs": wall_seconds * spec.processors,
        "max_rss_bytes": spec.memory_bytes,
        "max_swap_bytes": 0,
        "scratch_limit_bytes": spec.disk_bytes or None,
        "spare_machines": spec.target.spare_machines or None,  # vacnet's own: wait for a job until stopped
        "allocated_CPU": spec.processors,
        "cpufactor_lrms": 1.0,
        "cpu_limit_secs_lrms": wall_seconds * spec.processors,
        "wall_limit_secs_lrms": wall_seconds,
        "mem_limit_MB": spec.memory_bytes // 1_000_000,
    }
    return {
        folder: {key: str(value) for key, value in values.items() if value is not None}
        for folder, values in ((MACHINEFEATURES, machine), (JOBFEATURES, job))
    }


# --- what a machine wrote -------------------------------------------------------------------------

SHUTDOWN_MESSAGE = "shutdown_message"
JOB_STARTED = "job_started"
JOB_COUNTS = "job_counts"
COUNTS_BYTES_MAX = 64
_COUNTS = re.compile(rb"\s*([0-9]{1,9})\s+([0-9]{1,9})\s*")


def read_small(directory: Path, name: str, bytes_max: int) -> bytes | None:
    """Read up to `bytes_max` bytes of a regular file; None if it is unreadable or anything else.

    The file is opened relative to the directory's descriptor, without following links, and its type is
    checked before it is opened for reading. Files with several hard links are refused, because they may
    belong to somebody else.
    """
    with suppress(OSError), ExitStack() as handles:

        def opened(path: str | Path, flags: int, folder: int | None = None) -> int:
            handle = os.open(path, flags | os.O_CLOEXEC, dir_fd=folder)
            handles.callback(os.close, handle)
            return handle

        folder = opened(directory, os.O_RDONLY | os.O_DIRECTORY | os.O_NOFOLLOW)
        place = opened(name, os.O_PATH | os.O_NOFOLLOW, folder)
        found = os.fstat(place)
        if stat.S_ISREG(found.st_mode) and found.st_nlink == 1:
            # By its descriptor, because the name may refer to another file by now.
            flags = os.O_RDONLY | os.O_NONBLOCK | os.O_NOCTTY
            return os.read(opened(f"/proc/self/fd/{place}", flags), bytes_max)
    return None


def read_message(joboutputs: Path) -> bytes | None:
    """Read the beginning of `shutdown_message`; empty if it is unreadable, None if it does not exist."""
    message = read_small(joboutputs, SHUTDOWN_MESSAGE, MESSAGE_BYTES_MAX)
    return b"" if message is None and os.path.lexists(joboutputs / SHUTDOWN_MESSAGE) else message


def read_job_counts(spec: Spec) -> Results | None:
    """Return the jobs that a machine says have succeeded and failed. Long-running workers have reports."""
    if spec.target.is_long_running:
        return None
    found = _COUNTS.fullmatch(read_small(spec.directory / JOBOUTPUTS, JOB_COUNTS, COUNTS_BYTES_MAX) or b"")
    return Results(int(found[1]), int(found[2])) if found else None


def is_silent(directory: Path, target: Target) -> bool:
    """Whether a machine has yet to request its user_data, or to send the heartbeat that its age needs.

    Where only files are proofs, the heartbeat does not matter: `find_work_seconds` applies without one.
    """
    needs_heartbeat = target.proof is Proof.FIZZLE and target.heartbeat_file
    if needs_heartbeat and modified_ns(directory / JOBOUTPUTS, target.heartbeat_file) is None:
        return True
    return exists(directory / NEVER_ASKED)


def modified_ns(directory: Path, name: str) -> int | None:
    """Return the modification time of a regular file in nanoseconds; None if there is no such file."""
    try:
        found = (directory / name).lstat()
    except (OSError, ValueError):
        return None
    return found.st_mtime_ns if stat.S_ISREG(found.st_mode) else None


def shows_proof(spec: Spec) -> bool:
    """Whether the machine has written a file that proves that it found work.

    `job_started` always does. The heartbeat file does so only if the target's `proof` setting says so,
    because many payloads update it while they are still waiting for work. The agent handles proof by age.
    """
    target = spec.target
    names = [JOB_STARTED]
    if target.proof is Proof.HEARTBEAT and target.heartbeat_file:
        names.append(target.heartbeat_file)
    return any(modified_ns(spec.directory / JOBOUTPUTS, name) is not None for name in names)


# --- the console log ------------------------------------------------------------------------------
# A virtual machine appends to the file directly, so that its output does not depend on the factory. When the
# log has grown too long, the factory replaces the middle by a line that says how much is missing. Anything
# written during that moment may be lost. Other machines' logs never grow that long (`drivers.log_file`).

LOG_BYTES_MAX = 10 << 20
LOG_HEAD_BYTES = 1 << 20
LOG_TAIL_BYTES = 4 << 20
"""Head and tail are well below the limit, so that an endless log is trimmed only once every 5 MiB."""

_GAP = re.compile(rb"\n\[vacnet: ([0-9]{1,18}) [^\]\n]*\]\n")
_GAP_BYTES_MAX = 128


def is_log_too_long(path: Path, bytes_max: int = LOG_BYTES_MAX) -> bool:
    """Whether a log is a regular file of more than `bytes_max` bytes."""
    try:
        found = path.lstat()
    except OSError:
        return False
    return stat.S_ISREG(found.st_mode) and found.st_size > bytes_max


def trim_log(path: Path, bytes_max: int = LOG_BYTES_MAX) -> None:
    """Remove the middle of a log that is longer than `bytes_max`, and keep its beginning and end.

    Raises:
        OSError: the disk is failing.
    """
    log = os.open(path, os.O_RDWR | os.O_NOFOLLOW | os.O_NONBLOCK | os.O_CLOEXEC)
    try:
        found = os.fstat(log)
        if not stat.S_ISREG(found.st_mode) or found.st_size <= bytes_max:
            return
        tail = os.pread(log, LOG_TAIL_BYTES, found.st_size - LOG_TAIL_BYTES)
        lost = found.st_size - LOG_HEAD_BYTES - len(tail)
        if earlier := _GAP.match(os.pread(log, _GAP_BYTES_MAX, LOG_HEAD_BYTES)):
            lost += int(earlier[1]) - len(earlier[0])
        gap = f"\n[vacnet: {lost} bytes omitted here, as logs are limited to {LOG_BYTES_MAX} bytes]\n"
        os.pwrite(log, gap.encode() + tail, LOG_HEAD_BYTES)
        os.ftruncate(log, LOG_HEAD_BYTES + len(gap) + len(tail))
    finally:
        os.close(log)


# --- directories of ended machines ----------------------------------------------------------------

FINISHED = "finished"
"""`expiry` creates this file in the first round after a machine has ended. Its modification time is the time
of that round, and its access time is when the directory expires. So this needs neither the record nor a time
that the machine could set."""


def unfinished(machines: Path) -> Iterator[Spec]:
    """Yield the specs of machines that `expiry` has not found ended."""
    for home in machines.glob("*"):
        if not exists(home / FINISHED) and (spec := read_spec(home)):
            yield spec
