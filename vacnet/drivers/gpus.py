"""This host's GPUs: their device files, and the variables that make a program use only some of them.

vacnet numbers GPUs as their makers' libraries do on the host: NVIDIA's by their PCI addresses, like
`nvidia-smi`, and AMD's by the nodes of the compute driver. The number in a device file's name can be another.

CUDA and ROCm count only the GPUs whose files they can open. So a machine that has only its own files finds
its GPUs at 0, 1 and so on, and one that has all files needs the host's numbers. CUDA follows the PCI
addresses only if it is told to; otherwise it puts the fastest GPU first.

Sources: "CUDA Environment Variables" in NVIDIA's programming guide; `topology.c` of ROCm's libhsakmt.
"""

from __future__ import annotations

import enum
import re
from collections.abc import Iterable, Sequence
from pathlib import Path

import msgspec

from vacnet.drivers.process import processes
from vacnet.machines.driver import UnavailableError
from vacnet.paths import exists
from vacnet.quantities import plural

ROOT = Path("/")
PODMAN_MIN = (5, 4)
"""The first Podman whose API accepts GPU requests ("Create container" of its `compat` API)."""
NONE_VISIBLE = {"CUDA_VISIBLE_DEVICES": "-1", "ROCR_VISIBLE_DEVICES": "-1"}
"""Both libraries ignore a list from its first invalid number on."""

_MINOR = re.compile(r"^Device Minor:\s*(\d+)", re.MULTILINE)
_EXCLUDED = re.compile(r"^(?:GPU Excluded|Blacklisted):\s*Yes", re.MULTILINE)
_RENDER_MINOR = re.compile(r"^drm_render_minor ([1-9]\d*)", re.MULTILINE)


class Maker(enum.Enum):
    """Whose GPUs a host has."""

    NVIDIA = enum.auto()
    AMD = enum.auto()


class Gpus(msgspec.Struct, frozen=True):
    """GPUs of one maker."""

    maker: Maker
    cards: tuple[Path, ...]
    """The device file of each."""
    common: tuple[Path, ...]
    """The driver's device files, which a program needs for any of them."""

    @property
    def files(self) -> tuple[Path, ...]:
        return (*self.common, *self.cards)

    def only(self, numbers: Sequence[int]) -> Gpus:
        """Return those with these numbers.

        Raises:
            UnavailableError: one of them does not exist.
        """
        if not self.cards:
            remedy = "load the driver, or remove gpus from [factory]"
            raise UnavailableError("gpus.none", "this host has no GPU with NVIDIA's or AMD's driver", remedy)
        if max(numbers, default=0) >= len(self.cards):
            text = f"this host has only {plural(len(self.cards), 'GPU')}"
            raise UnavailableError("gpus.too-few", text, "check its GPUs, or lower gpus in [factory]")
        return Gpus(self.maker, tuple(self.cards[number] for number in numbers), self.common)

    def check_files(self) -> None:
        """Raise `UnavailableError` if a device file is missing."""
        for file in self.files:
            if not exists(file):
                # NVIDIA's are made on first use by a set-user-id program, which machines cannot run.
                create = "run `nvidia-smi; nvidia-modprobe -u -c0` as root, now and at each boot"
                remedy = create if self.maker is Maker.NVIDIA else "check the amdgpu driver with `rocminfo`"
                raise UnavailableError("gpus.no-device", f"the GPUs' device file {file} is missing", remedy)

    def variables(self, numbers: Iterable[int]) -> dict[str, str]:
        """Return the variables that select these among the GPUs that a program can open."""
        listed = ",".join(map(str, numbers))
        if self.maker is Maker.AMD:  # HIP would apply CUDA's variable to what this one leaves
            return {"ROCR_VISIBLE_DEVICES": listed}
        return {"CUDA_VISIBLE_DEVICES": listed, "CUDA_DEVICE_ORDER": "PCI_BUS_ID"}


def find_gpus() -> Gpus:
    """Return the GPUs of this host. If it has both kinds, AMD's is most likely part of the processor."""
    dev = ROOT / "dev"
    if cards := tuple(dev / f"nvidia{minor}" for minor in _nvidia_minors()):
        optional = filter(exists, (dev / "nvidia-uvm-tools", dev / "nvidia-modeset"))
        return Gpus(Maker.NVIDIA, cards, (dev / "nvidiactl", dev / "nvidia-uvm", *optional))
    return Gpus(Maker.AMD, tuple(dev / f"dri/renderD{minor}" for minor in _amd_minors()), (dev / "kfd",))


def _nvidia_minors() -> list[int]:
    """Ask the driver. A factory in a container may have only the device files to go by."""
    files = sorted((ROOT / "proc/driver/nvidia/gpus").glob("*/information"))
    texts = (processes.text(str(file)) for file in files)
    minors = [
        int(found[1]) for text in texts if (found := _MINOR.search(text)) and not _EXCLUDED.search(text)
    ]
    names = (file.name.removeprefix("nvidia") for file in (ROOT / "dev").glob("nvidia[0-9]*"))
    return minors or sorted(int(name) for name in names if name.isdecimal())


def has_mig_instances(card: Path) -> bool:
    """Return whether a GPU is divided. A program then needs the device files of an instance, too."""
    minor = card.name.removeprefix("nvidia")
    return any((ROOT / f"proc/driver/nvidia/capabilities/gpu{minor}/mig").glob("gi[0-9]*"))


def _amd_minors() -> list[int]:
    """Ask the compute driver, because files in /dev/dri may be from any maker. Its other nodes are CPUs."""
    nodes = (ROOT / "sys/class/kfd/kfd/topology/nodes").glob("[0-9]*")
    texts = (processes.text(f"{node}/properties") for node in sorted(nodes, key=lambda node: int(node.name)))
    return [int(found[1]) for text in texts if (found := _RENDER_MINOR.search(text))]


def for_container(numbers: Sequence[int], podman: str) -> tuple[Path, ...]:
    """Return the device files that Docker has to pass on; none for NVIDIA, whose toolkit does that.

    `podman` is the engine's version, or empty if it is not Podman.

    Raises:
        UnavailableError: a container cannot get these GPUs.
    """
    own = find_gpus().only(numbers)
    if own.maker is Maker.AMD:
        own.check_files()
        return own.files
    if podman and tuple(map(int, re.findall(r"\d+", podman)[:2])) < PODMAN_MIN:
        raise UnavailableError(
            "gpus.old-podman",
            f"Podman {podman} ignores GPU requests",
            f"use Podman {'.'.join(map(str, PODMAN_MIN))} or later, use Docker, or run GPU targets only on "
            "other hosts",
        )
    return ()
