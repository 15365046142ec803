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


def _integration(*names: str) -> tuple[str, ...]:
    return tuple(f"tests/integration/{name}" for name in names)


PARTS = (
    Part("unit", 3, (".",)),
    Part("simulation", 2, ("tests/simulation",)),
    Part("factories", 4, ("tests/integration",)),
    Part("workers", 4, _integration("as_is", "compose", "examples", "programs", "queues")),
    Part("pilots", 8, _integration("pilots")),
    Part("applications", 1, _integration("applications")),
    Part("sites", 3, _integration("ci_runner", "demo", "deploy", "hosts", "pages", "storms")),
    Part("containers", 2, _integration("apptainer", "docker", "faults", "private")),
    Part("testbed", 1, _integration("testbed")),
    Part("libvirt", 1, _integration("libvirt")),
    Part("guests", 1, _integration("guest", "libvirt/test_vm_ci_runner.py", "libvirt/test_vm_cloud_init.py")),
    Part("openstack", 1, _integration("openstack")),
)


def part_of(path: Path) -> Part:
    """Return the part that lists a relative path, or else the nearest folder above it."""
    return next(part for place in (path, *path.parents) for part in PARTS if str(place) in part.paths)
