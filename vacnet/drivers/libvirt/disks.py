"""The disks of virtual machines: which disks each model has, how they are created, and checks of images.

| model | disks |
| --- | --- |
| `vm` (any cloud image) | its image, enlarged to the disk size of the machine |
| `vm-raw` | its image in the original size, and a scratch disk |
| `cernvm3`, `cernvm4` | a CD-ROM to boot from, and an empty root disk |

Any of them can also have a seed disk, an IDE CD-ROM like OpenStack's config drive. The size comes from the
target's `disk_gb_per_processor`. If that is not set, CernVMs get sparse disks of 40 GB for each processor, as
in Vac, and the others get the size of their image.

Machines do not change their image. Each writes to a QCOW2 overlay, which at first has only four clusters that
refer to the image. We write these ourselves, which is faster than starting qemu-img. An image that refers to
other files (a backing file or an external data file) could give its guest access to files of the host, so it
is refused.

Sources: QEMU, docs/interop/qcow2.txt, version 3; El Torito CD-ROM specification 1.0 (boot record in sector
17); ECMA-119 (volume at sector 16); the boot signature of a PC's first sector.
"""

from __future__ import annotations

import os
import stat
import struct
from collections.abc import Iterable, Mapping
from contextlib import suppress
from dataclasses import dataclass, field
from pathlib import Path
from shlex import quote
from types import MappingProxyType

import msgspec

from vacnet.config.engines import Model
from vacnet.machines.driver import DiskImage, ImageFormat, UnavailableError
from vacnet.machines.spec import CONSOLE, Spec
from vacnet.problems import Problem
from vacnet.quantities import size
from vacnet.record.disk_full import file_remedy

GB = 10**9
EMPTY_ROOT_BYTES_PER_PROCESSOR = 40 * GB

ROOT_DISK = "root.qcow2"
EMPTY_DISK = "root.raw"
SCRATCH_DISK = "scratch.raw"
SEED_DISK = "seed.iso"
FILES = (ROOT_DISK, EMPTY_DISK, SCRATCH_DISK, SEED_DISK)
"""The disk files that a machine's directory may contain."""


class DiskLayout(msgspec.Struct, frozen=True):
    """How the machines of a model get their root disk."""

    from_cd: bool = False
    """True if the image is a CD-ROM and the root disk is empty."""
    grows: bool = False
    """True if the root disk is enlarged to the machine's disk size. Otherwise it is as large as the image."""


LAYOUTS: Mapping[Model, DiskLayout] = MappingProxyType(
    {
        Model.CERNVM3: DiskLayout(from_cd=True),
        Model.CERNVM4: DiskLayout(from_cd=True),
        Model.VM_RAW: DiskLayout(),
        Model.VM: DiskLayout(grows=True),
    }
)


@dataclass(frozen=True, slots=True, kw_only=True)
class Disk:
    """A disk of a virtual machine."""

    path: Path
    format: str
    """`qcow2` or `raw`."""
    device: str
    """Its name in the machine, like vda or hdc."""
    size_bytes: int
    boots: bool = False
    cd: bool = False
    own: bool = True
    """True if the file belongs to this machine. Otherwise it is an image that other machines use too."""
    content: bytes = field(default=b"", repr=False)
    """The initial content of the file. Only seed disks have one, and it may contain secrets."""
    base: DiskImage | None = None
    """The image below the disk, if the disk is an overlay."""

    @property
    def bus(self) -> str:
        """The bus that matches the name of the device, by the same rule as in Vac."""
        return "virtio" if self.device.startswith("vd") else "ide"


def machine_disks(spec: Spec, image: DiskImage, image_bytes: int, seed: bytes = b"") -> tuple[Disk, ...]:
    """Return the disks of a machine, with its seed disk last.

    Args:
        spec: the machine.
        image: the image that it boots from.
        image_bytes: the size of the image's disk, as the guest sees it.
        seed: the content of its seed disk; empty if it has none.
    """
    layout = LAYOUTS[spec.target.machine_model]
    target = spec.target
    home = spec.directory
    wanted = spec.disk_bytes // SECTOR * SECTOR
    if layout.from_cd:
        size = wanted or spec.processors * EMPTY_ROOT_BYTES_PER_PROCESSOR // SECTOR * SECTOR
        root = Disk(path=home / EMPTY_DISK, format="raw", device=target.root_device, size_bytes=size)
        cd = Disk(
            path=image.path,
            format="raw",
            device="hdc",
            size_bytes=image_bytes,
            boots=True,
            cd=True,
            own=False,
        )
        disks = [root, cd]
    else:
        size = max(image_bytes, wanted) if layout.grows else image_bytes
        root = Disk(
            path=home / ROOT_DISK,
            format="qcow2",
            device=target.root_device,
            size_bytes=size,
            boots=True,
            base=image,
        )
        disks = [root]
        if target.traits.has_scratch_disk and wanted:
            path = home / SCRATCH_DISK
            device = target.scratch_device
            disks.append(Disk(path=path, format="raw", device=device, size_bytes=wanted))
    if seed:
        # IDE has four drives, which differ in the last letter of their names.
        taken = {disk.device[-1] for disk in disks if disk.bus == "ide"}
        device = next(f"hd{letter}" for letter in "cdab" if letter not in taken)
        path = home / SEED_DISK
        disks.append(
            Disk(path=path, format="raw", device=device, size_bytes=len(seed), cd=True, content=seed)
        )
    return tuple(disks)


def qemu_format(image: DiskImage) -> str:
    """Return QEMU's name for the format of an image. For QEMU, a CD-ROM image is a raw disk."""
    return "qcow2" if image.format is ImageFormat.QCOW2 else "raw"


def make_disks(directory: Path, disks: Iterable[Disk]) -> None:
    """Create the files of a machine's own disks, and replace those of an interrupted start. This blocks.

    Raises:
        UnavailableError: the host's disk is full or has an error.
    """
    try:
        directory.chmod(0o711)  # QEMU's user can enter it but not list it
        for disk in disks:
            if disk.own:
                _make_disk(disk)
    except (OSError, UnavailableError) as error:
        remove_disks(directory)
        why = error.problem if isinstance(error, UnavailableError) else _not_written(error)
        raise UnavailableError(why.about(f"the machine's disk cannot be created in {directory}")) from error


def _not_written(error: OSError) -> Problem:
    return Problem("disk.not-written", str(error.strerror), file_remedy(error))


def _make_disk(disk: Disk) -> None:
    disk.path.unlink(missing_ok=True)
    descriptor = os.open(disk.path, os.O_WRONLY | os.O_CREAT | os.O_EXCL | os.O_CLOEXEC, 0o600)
    with open(descriptor, "wb") as file:  # noqa: PTH123 (a descriptor, not a path)
        if disk.content:
            file.write(disk.content)
        elif disk.base is None:
            file.truncate(disk.size_bytes)
        else:
            file.write(overlay(disk.base.path, qemu_format(disk.base), disk.size_bytes))


def remove_disks(directory: Path) -> None:
    """Remove the files of a machine's disks, including snapshots that somebody has made. This blocks."""
    for name in FILES:
        for path in directory.glob(f"{Path(name).stem}.*"):
            path.unlink(missing_ok=True)


def touched_wall(directory: Path) -> float | None:
    """Return when the disks and console log of an ended machine were last changed (Unix seconds).

    If libvirt changes the owner of disks back after the end, this is the time of the end. Otherwise it is the
    time of the last write. Returns None if there are no such files.
    """
    touched = []
    for name in (*FILES, CONSOLE):
        with suppress(OSError):  # it does not exist, or is just being removed
            touched.append((directory / name).stat().st_ctime)
    return max(touched, default=None)


def find_unreadable(path: Path, user: str = "") -> Problem | None:
    """Return why QEMU's user cannot read an image, or None if it can."""
    if path.stat().st_mode & stat.S_IROTH:
        return None
    who = f"QEMU's user ({user})" if user else "QEMU's user"
    return Problem(
        "image.not-readable-by-qemu", f"{who} cannot read image {path}", f"run `chmod o+r {quote(str(path))}`"
    )


def find_unreachable(path: Path) -> Problem | None:
    """Return why QEMU's user cannot reach a file, or None if every user can.

    An access control list (ACL) may still allow it, so this should only be a warning.
    """
    for folder in reversed(path.parents):
        if not folder.stat().st_mode & stat.S_IXOTH:
            text = f"QEMU's user cannot reach {path}, unless an ACL allows it"
            return Problem("image.not-reachable-by-qemu", text, f"run `chmod o+x {quote(str(folder))}`")
    return None


SECTOR = 512
HEADER_BYTES = 104
_HEADER = struct.Struct(">4sIQIIQIIQQIIQQQQII")
_FIELDS_OF_VERSION_2 = struct.Struct(">4sIQIIQI")
_MAGIC = b"QFI\xfb"
_INCOMPATIBLE_AT = 72
_EXTERNAL_DATA = 1 << 2
_PATH_BYTES_MAX = 1023
_BACKING_FORMAT = 0xE2792ACA

CLUSTER_BITS = 16
CLUSTER = 1 << CLUSTER_BITS
_ENTRY = 8
_BYTES_OF_L1_ENTRY = CLUSTER // _ENTRY * CLUSTER
"""How much of the disk one entry of the L1 table covers: 512 MiB."""
_REFCOUNT_ORDER = 4
"""The code for reference counts of two bytes."""
_CLUSTERS = 4
"""The clusters of an empty overlay: header, refcount table, refcount block and L1 table."""
SIZE_MAX = CLUSTER // _ENTRY * _BYTES_OF_L1_ENTRY
"""The largest disk with an L1 table of one cluster: 4 TiB."""

_BOOT_SIGNATURE_AT = 510
_BOOT_SIGNATURE = b"\x55\xaa"
_VOLUME_AT = 16 * 2048 + 1
_VOLUME = b"CD001"
_BOOT_RECORD_AT = 17 * 2048 + 7
_BOOT_RECORD = b"EL TORITO SPECIFICATION"


_CONVERT = "`qemu-img convert -O qcow2 IMAGE NEW_IMAGE`"


def disk_bytes(image: DiskImage, name: str, *, from_cd: bool) -> int:
    """Return the size of an image's disk as the guest sees it, rounded up to whole sectors.

    `name` is what messages call the image. `from_cd` means that it has to be a CD-ROM.

    Raises:
        UnavailableError: a machine cannot boot from it.
    """
    try:
        with image.path.open("rb") as file:
            start = file.read(_BOOT_RECORD_AT + len(_BOOT_RECORD))
            size = os.fstat(file.fileno()).st_size
    except OSError as error:
        raise UnavailableError("image.unreadable", f"{name} cannot be read: {error.strerror}") from error
    if from_cd:
        _check_cd(start, name)
    elif image.format is ImageFormat.QCOW2:
        size = qcow2_bytes(start, name)
    elif not start.startswith(_BOOT_SIGNATURE, _BOOT_SIGNATURE_AT):
        raise UnavailableError(
            "image.no-boot-sector",
            f"{name} is not bootable, because it has no boot sector",
            "if the file is compressed, decompress it; if it is neither raw nor QCOW2, convert it with "
            f"{_CONVERT}",
        )
    return -(-size // SECTOR) * SECTOR


def _check_cd(start: bytes, name: str) -> None:
    if not start.startswith(_VOLUME, _VOLUME_AT):
        raise UnavailableError(
            "image.not-cd",
            f"{name} is not a CD-ROM image (ISO 9660), which cernvm3 and cernvm4 machines need",
            "for a disk image, set machine_model to vm or vm-raw",
        )
    if not start.startswith(_BOOT_RECORD, _BOOT_RECORD_AT):
        text = f"{name} is not a bootable CD-ROM image, because it has no El Torito boot record"
        raise UnavailableError("image.no-boot-record", text, "use a bootable image")


def qcow2_bytes(header: bytes, name: str = "the image") -> int:
    """Check the header of a QCOW2 image, and return its disk size. `name` is what messages call the image.

    Raises:
        UnavailableError: machines cannot or must not use this image.
    """
    if len(header) < HEADER_BYTES or not header.startswith(_MAGIC):
        text = f"{name} is damaged: its QCOW2 header is incomplete"
        raise UnavailableError("qcow2.incomplete", text, "replace the image")
    _, version, backing_at, _, _, size, encrypted = _FIELDS_OF_VERSION_2.unpack_from(header)
    if version not in {2, 3}:
        text = f"{name} is a version {version} QCOW2 image, which vacnet does not support"
        raise UnavailableError("qcow2.version", text, f"convert it with {_CONVERT}")
    remedy = f"make the image self-contained with {_CONVERT}"
    if backing_at:
        raise UnavailableError("qcow2.backing-file", f"{name} needs a backing file", remedy)
    if encrypted:
        raise UnavailableError("qcow2.encrypted", f"{name} is encrypted", "use an unencrypted image")
    (incompatible,) = struct.unpack_from(">Q", header, _INCOMPATIBLE_AT)
    if version > 2 and incompatible & _EXTERNAL_DATA:  # noqa: PLR2004 (version 2 ends before the field)
        raise UnavailableError("qcow2.external-data", f"{name} stores its data in another file", remedy)
    return int(size)


def overlay(base: Path, base_format: str, size_bytes: int) -> bytes:
    """Return the content of an empty QCOW2 overlay over the file `base`.

    Args:
        base: the image below, which is not changed.
        base_format: `qcow2` or `raw`.
        size_bytes: the size of the disk as the guest sees it, a multiple of 512.

    Raises:
        UnavailableError: the path is too long or the disk too large.
    """
    path = os.fsencode(base)
    name = base_format.encode()
    extensions = struct.pack(">II", _BACKING_FORMAT, len(name)) + name.ljust(8, b"\0") + bytes(8)
    path_at = HEADER_BYTES + len(extensions)
    if size_bytes > SIZE_MAX:
        raise UnavailableError(
            "disk.too-large",
            f"a disk can be at most {size(SIZE_MAX)}, but this one would be {size(size_bytes)}",
            "lower disk_gb_per_processor, or use an image with a smaller disk",
        )
    if len(path) > _PATH_BYTES_MAX:
        text = f"the path {base} is longer than {_PATH_BYTES_MAX} bytes"
        raise UnavailableError("disk.long-path", text, "move the image to a shorter path")
    header = _HEADER.pack(
        *(_MAGIC, 3, path_at, len(path), CLUSTER_BITS, size_bytes, 0),
        *(-(-size_bytes // _BYTES_OF_L1_ENTRY), 3 * CLUSTER),  # the disk's first table
        *(CLUSTER, 1, 0, 0),  # table of reference counts; no snapshots
        *(0, 0, 0, _REFCOUNT_ORDER, HEADER_BYTES),  # no features
    )
    first = (header + extensions + path).ljust(CLUSTER, b"\0")
    table = struct.pack(">Q", 2 * CLUSTER).ljust(CLUSTER, b"\0")
    block = struct.pack(f">{_CLUSTERS}H", *[1] * _CLUSTERS).ljust(CLUSTER, b"\0")
    return first + table + block + bytes(CLUSTER)
