"""The images of Apptainer containers: paths on this host are used directly, others are pulled once.

Each pulled image is a SIF file in the factory's state directory. If they take too much space, those that were
not used for the longest time are removed. Machines that still use such an image have the file open, so they
can continue.

If a pull takes long, a waiting start fails with a message about its progress. Then other hosts can run the
machine. The pull continues, and the target is tried again here later.

Sources: `apptainer pull --help`; "Build Environment" in Apptainer's user guide for the two directories;
`header` in pkg/sif/sif.go of github.com/apptainer/sif.
"""

from __future__ import annotations

import asyncio
import hashlib
import os
import shlex
import shutil
import signal
import struct
import time
from collections.abc import Awaitable, Callable, Collection
from contextlib import suppress
from pathlib import Path

import structlog

from vacnet.config.model import Target
from vacnet.config.sections import ApptainerSettings
from vacnet.disk import sync
from vacnet.drivers.base import HangSafeReader, file_error, find_remedy, shorten
from vacnet.drivers.docker.credentials import plain_login
from vacnet.drivers.docker.pull import UNTRUSTED, image_registry, is_digest, pull_remedies
from vacnet.drivers.host import CVMFS, find_repository_problem
from vacnet.drivers.local_addresses import refuse_local_image
from vacnet.drivers.process.limits import disk_bytes
from vacnet.machines.driver import PULLING, UnavailableError
from vacnet.paths import is_dir, is_file
from vacnet.problems import Problem
from vacnet.tasks import StillRunningError, Tasks

WAIT_SECONDS = 20.0
"""How long a start waits for a pull. If it waited longer, it would keep its ticket from other hosts."""
LOG_PROGRESS_SECONDS = 15.0
STALL_SECONDS = 600.0
"""How long a pull may write nothing. Packing an image of many gigabytes can cause a pause of minutes."""
MB = 1_000_000
WEB = ("docker://", "oras://", "http://", "https://")
_PULLED_FILES = "[0-9a-f]" * 32 + ".sif"
_LOOPBACK = ("localhost", "127.", "[::1]")
"""Registries on this host are used with plain HTTP, as Docker does."""


def tmpdir(program: str, directory: Path) -> dict[str, str]:
    """Return the environment variable that makes Apptainer or Singularity unpack images in a directory."""
    return {variable(program, "TMPDIR"): str(directory)}


def variable(program: str, name: str) -> str:
    """Return the name of an environment variable, which starts with the name of the program."""
    return f"{Path(program).name.upper()}_{name}"


def remote_image(target: Target) -> str:
    """Return where a target's image is pulled from; empty if it is on this host."""
    image = target.root_image
    if image.startswith(WEB):
        return image
    return f"docker://{image}" if ":" in image and not image.startswith("/") else ""


def pulled_file(directory: Path, image: str) -> Path:
    return directory / f"{hashlib.blake2b(image.encode(), digest_size=16).hexdigest()}.sif"


FindFile = Callable[[Target, str], Path]
FindProgram = Callable[[Target], Awaitable[str]]

log = structlog.get_logger(__name__)


class ApptainerImages:
    """Finds and pulls the images of a factory's containers. Implements `DriverImages`."""

    def __init__(
        self, directory: Path, settings: ApptainerSettings, find_file: FindFile, find_program: FindProgram
    ) -> None:
        """Keep pulled images in `directory`.

        `find_file` returns the image file that a target names, and `find_program` the program that pulls it.
        """
        self.settings = settings
        self._find_file = find_file
        self._find_program = find_program
        self._directory = directory
        self._pulls = Tasks[str, None](_log_failure)
        self._removing = asyncio.Lock()

    async def ensure_image(self, target: Target, program: str, files: HangSafeReader) -> Path:
        """Return the file or directory of a target's image, after pulling it with `program` if necessary.

        Raises:
            UnavailableError: the image is not available, or not yet. The message says why.
        """
        if remote := remote_image(target):
            await refuse_local_image(target, look_up=False)
            return await self._ensure_pulled(target, remote, program)
        path = self._find_file(target, target.root_image)
        if why := await files.run(str(path), lambda: _why_unreadable(path)):
            raise UnavailableError(why)
        return path

    async def _ensure_pulled(self, target: Target, image: str, program: str) -> Path:
        path = pulled_file(self._directory, image)
        with suppress(FileNotFoundError):  # another factory or an admin may remove the file
            if _is_complete(path):
                os.utime(path)
                return path
            _remove(path)
        await refuse_local_image(target, look_up=True)
        try:
            await self._pulls.run(image, lambda: self._pull(image, path, program), WAIT_SECONDS)
        except StillRunningError:
            size = await asyncio.to_thread(disk_bytes, [_partial_path(path)])
            text = f"image {image} is being pulled: {size // MB} MB on disk so far"
            raise UnavailableError(PULLING, text) from None
        return path

    def is_fetching(self, target: Target) -> bool:
        return remote_image(target) in self._pulls.running

    async def fetch_again(self, target: Target) -> None:
        """Pull an image that this host has, however long that takes; raise UnavailableError if it fails."""
        image = remote_image(target)
        if earlier := self._pulls.running.get(image):  # it may bring an older version
            await asyncio.wait([earlier])
        path = pulled_file(self._directory, image)
        if image and not is_digest(image) and await asyncio.to_thread(is_file, path):
            program = await self._find_program(target)
            await refuse_local_image(target, look_up=True)
            await self._pulls.run(image, lambda: self._pull(image, path, program))

    async def identify(self, _target: Target, /) -> bytes:
        return b""

    async def _pull(self, image: str, path: Path, program: str) -> None:
        began = time.monotonic()
        part = _partial_path(path)
        log.info("apptainer.pull", image=image)
        await asyncio.to_thread(shutil.rmtree, part, ignore_errors=True)  # left by a factory that was killed
        try:
            part.mkdir(parents=True, mode=0o700)
            await self._run(image, part, program)
            made = part / "image.sif"
            made.chmod(0o644)
            await asyncio.to_thread(sync, made)  # otherwise a power failure could leave an empty file
            made.replace(path)
        except OSError as error:
            file = error.filename or self._directory
            text = f"image {image} cannot be pulled, because {file} cannot be used"
            raise file_error("image.pull-file-error", text, error) from error
        finally:
            await asyncio.to_thread(shutil.rmtree, part, ignore_errors=True)
        size = (await asyncio.to_thread(path.stat)).st_size
        log.info("apptainer.pulled", image=image, seconds=round(time.monotonic() - began, 1), bytes=size)
        async with self._removing:
            await asyncio.to_thread(self._make_room, path)

    async def _run(self, image: str, part: Path, program: str) -> None:
        """Run the program that pulls the image, and log its progress now and then."""
        arguments, variables = await pull_command(self.settings, image, part, program)
        pulling = await asyncio.create_subprocess_exec(
            program,
            *arguments,
            str(part / "image.sif"),
            image,
            stdin=asyncio.subprocess.DEVNULL,
            stdout=asyncio.subprocess.DEVNULL,
            stderr=asyncio.subprocess.PIPE,
            env={**os.environ, **variables},
            start_new_session=True,
        )
        output = asyncio.create_task(_last_lines(pulling))
        try:
            await self._follow(output, image, part)
        finally:
            if pulling.returncode is None:
                with suppress(ProcessLookupError):
                    os.killpg(pulling.pid, signal.SIGKILL)
            await pulling.wait()
        if pulling.returncode:
            raise UnavailableError(pull_problem(image, output.result(), [program, *arguments]))

    async def _follow(self, output: asyncio.Task[str], image: str, part: Path) -> None:
        size = 0
        changed = time.monotonic()
        while not (await asyncio.wait([output], timeout=LOG_PROGRESS_SECONDS))[0]:
            now = await asyncio.to_thread(disk_bytes, [part])
            if now != size:
                size = now
                changed = time.monotonic()
                log.info("apptainer.pulling", image=image, progress=f"{size // MB} MB on disk so far")
            elif time.monotonic() - changed > STALL_SECONDS:
                text = f"image {image} cannot be pulled: no data arrived for {STALL_SECONDS:.0f} s"
                raise UnavailableError(
                    "image.pull-stalled", text, "check that this host can reach the registry"
                )

    def _make_room(self, newest: Path) -> None:
        """Remove the least recently used images until the others are within the size limit."""
        files = sorted(self._directory.glob(_PULLED_FILES), key=lambda file: file.stat().st_mtime)
        total = sum(file.stat().st_size for file in files)
        for file in files:
            if total <= self.settings.images_bytes_max or file == newest:
                return
            total -= file.stat().st_size
            _remove(file)

    def key(self, target: Target) -> str:
        """Return the file name of a target's image; empty if it is not one that is pulled."""
        image = remote_image(target)
        return pulled_file(self._directory, image).name if image else ""

    async def has(self, key: str) -> bool:
        return await asyncio.to_thread(is_file, self._directory / key)

    async def keep_only(self, keys: Collection[str]) -> None:
        async with self._removing:
            await asyncio.to_thread(self._remove_others, keys)

    def _remove_others(self, keys: Collection[str]) -> None:
        for file in self._directory.glob(_PULLED_FILES):
            if file.name not in keys:
                _remove(file)

    async def close(self) -> None:
        """Cancel all pulls. Incomplete images are removed."""
        await self._pulls.close()


async def pull_command(
    settings: ApptainerSettings, image: str, part: Path, program: str
) -> tuple[list[str], dict[str, str]]:
    """Return the arguments, up to the file's name, and the variables of a pull that works in `part`."""
    arguments = ["pull", "--disable-cache"]
    variables = {variable(program, "CACHEDIR"): str(part / "cache"), **tmpdir(program, part)}
    registry = image_registry(image.partition("://")[2])
    if registry.startswith(_LOOPBACK):
        arguments.append("--no-https")
    if settings.auth_file:
        arguments += ["--authfile", settings.auth_file]
        # Unlike Docker, Apptainer ignores these fields of the file.
        login = await asyncio.to_thread(plain_login, registry, settings.auth_file)
        variables |= {variable(program, f"DOCKER_{field.upper()}"): login[field] for field in login}
    return arguments, variables


def pull_problem(image: str, message: str, command: list[str]) -> Problem:
    message = shorten(message)
    by_hand = shlex.join([*command, image])
    remedy = find_remedy(message, _REMEDIES) or f"run `{by_hand}` to see the full error"
    return Problem("image.pull-failed", f"image {image} cannot be pulled: {message}", remedy)


def _remove(file: Path) -> None:
    file.unlink()
    log.info("apptainer.image-removed", file=str(file))


def _log_failure(image: str, error: BaseException) -> None:
    log.warning("apptainer.pull-failed", image=image, why=str(error))


def _why_unreadable(path: Path) -> Problem | None:
    try:
        path.stat()
    except OSError as error:
        if CVMFS in path.parents and is_dir(CVMFS):
            problem = find_repository_problem(CVMFS / path.relative_to(CVMFS).parts[0])
            if problem is not None:
                return problem
        text = f"root_image {path} cannot be read ({error.strerror})"
        return Problem("image.unreadable", text, "check its path and permissions")
    return None


_HEADER = struct.Struct("<32x10s70xqq")
"""The header of a SIF file: its magic number, and the offset and size of its data."""
_MAGIC = b"SIF_MAGIC\0"


def _is_complete(path: Path) -> bool:
    """Return False if a SIF file is cut off. Every container would fail with such an image."""
    with path.open("rb") as file:
        header = file.read(_HEADER.size)
        size = os.fstat(file.fileno()).st_size
    if len(header) < _HEADER.size:
        return False
    magic, data_at, data_bytes = _HEADER.unpack(header)
    return bool(magic != _MAGIC or size >= data_at + data_bytes)


def _partial_path(path: Path) -> Path:
    """Return the temporary directory for the pull of an image."""
    return path.with_suffix(".part")


KEPT_BYTES = 4096
"""How many bytes to keep from the end of the program's output."""


_TRUST_REGISTRY = (
    "make this host trust the registry: on Debian, copy the registry's CA certificate to "
    "/usr/local/share/ca-certificates/NAME.crt and run `update-ca-certificates`; on Enterprise Linux, copy "
    "it to /etc/pki/ca-trust/source/anchors and run `update-ca-trust`"
)
_OWN_REMEDIES = {
    "unknown authority": _TRUST_REGISTRY,
    "no space left on device|disk quota exceeded": "free some space on the state directory's disk",
    "server gave http response": (
        "set root_image to an image from an HTTPS registry; for Apptainer, vacnet uses plain HTTP only with "
        "registries on this host"
    ),
    "executable file not found": "install the program named in this message",
}
"""Remedies for Apptainer where those for Docker do not help."""
_REMEDIES = {
    **_OWN_REMEDIES,  # first, so that they are tried first
    **pull_remedies("[runtimes.apptainer]", "~/.apptainer/docker-config.json", "factory"),
    **_OWN_REMEDIES,  # and again, to replace Docker's remedies for the same patterns
    UNTRUSTED: _TRUST_REGISTRY,
}


async def _last_lines(process: asyncio.subprocess.Process) -> str:
    """Read the output of a program until it ends, and return the last line that explains the error."""
    assert process.stderr is not None  # noqa: S101 (it is a pipe)
    kept = b""
    while chunk := await process.stderr.read(KEPT_BYTES):
        kept = (kept + chunk)[-KEPT_BYTES:]
    lines = [line for line in kept.decode(errors="replace").splitlines() if line.strip()]
    fatal = [line.partition("FATAL:")[2] for line in lines if "FATAL:" in line]
    return " ".join((fatal or lines or ["apptainer gave no reason"])[-1].split())
