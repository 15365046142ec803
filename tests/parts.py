"""The parts of `make test-all`, which run one after the other so that no heavy engine shares the host."""

from __future__ import annotations

from dataclasses import dataclass
from pathlib import Path


@dataclass(frozen=True)
class Part:
    name: str
    workers: int
    """How many of its tests can run at once on two cores without missing their deadlines."""
    paths: tuple[str, ...]
    is_heavy: bool = False
    """It is run when its code changes and before a release, and not routinely."""


def integration(*names: str) -> tuple[str, ...]:
    return tuple(f"tests/integration/{name}" for name in names)


PARTS = (
    Part("unit", 3, (".",)),
    Part("simulation", 2, ("tests/simulation",)),
    Part("factories", 5, ("tests/integration",)),
    Part("workers", 6, integration("as_is", "compose", "examples", "programs", "queues")),
    Part("pilots", 8, integration("pilots")),
    Part("applications", 1, integration("applications")),
    Part("sites", 5, integration("chaos", "ci_runner", "demo", "deploy", "hosts", "pages", "storms")),
    Part("containers", 3, integration("apptainer", "docker", "faults", "private")),
    Part("testbed", 1, integration("testbed"), is_heavy=True),
    Part("libvirt", 1, integration("libvirt"), is_heavy=True),
    Part(
        "guests",
        1,
        integration(
            "guest",
            "libvirt/test_vm_ci_runner.py",
            "libvirt/test_vm_cloud_init.py",
            "libvirt/test_vm_pilot.py",
        ),
        is_heavy=True,
    ),
    Part("openstack", 1, integration("openstack"), is_heavy=True),
)

NAMES = {
    **{part.name: [part] for part in PARTS},
    "routine": [part for part in PARTS if not part.is_heavy],
    "heavy": [part for part in PARTS if part.is_heavy],
}
"""What `PART=NAME` selects."""


def part_of(path: Path) -> Part:
    """Return the part that lists a relative path, or else the nearest folder above it."""
    return next(part for place in (path, *path.parents) for part in PARTS if str(place) in part.paths)
