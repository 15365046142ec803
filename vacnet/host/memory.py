"""How much memory this host has, and how much of it `memory = "auto"` offers to machines.

Sources: proc(5); the kernel's Documentation/admin-guide/cgroup-v2.rst and cgroup-v1/memory.rst.
"""

from __future__ import annotations

import os
import re
from collections.abc import Iterator
from pathlib import Path

from vacnet.config.sections import GIB, MIB, FactorySettings
from vacnet.drivers.process import limits, processes

RESERVE_PART = 0.05
RESERVE_BYTES_MIN = GIB
"""For the system, the factory, and the default `memory_free_min`."""


def total_memory(root: Path = Path("/")) -> int:
    """Return the bytes that the host has, or the lower limit of a cgroup; 0 if unknown.

    The kernel's files are read below `root`.
    """
    found = re.search(r"^MemTotal: *(\d+) kB", processes.text(f"{root}/proc/meminfo"), re.MULTILINE)
    allowed = (processes.first_number(str(folder), *limits.MEMORY_FILES) for folder in _cgroups(root))
    return min([int(found[1]) << 10 if found else 0, *filter(None, allowed)])


def automatic_memory(factory: FactorySettings, total: int) -> int:
    """Return `total` less the reserve, but enough for one machine, or a small host would run nothing."""
    reserve = max(RESERVE_BYTES_MIN, round(total * RESERVE_PART))
    return max((total - reserve) // MIB * MIB, factory.memory_bytes_per_processor)


def _cgroups(root: Path) -> Iterator[Path]:
    """Yield the cgroups whose limits machines share: the one in which they are created, and those above."""
    mounts = limits.parse_cgroup_mounts(processes.text(f"{root}/proc/self/mountinfo"))
    own = limits.parse_cgroups(processes.text(f"{root}/proc/self/cgroup"))
    for name in {"memory", ""} & mounts.keys() & own.keys():
        top = Path(f"{root}/{mounts[name][0]}")
        base = Path(f"{root}/{limits.own_cgroup_path(mounts[name], own[name])}")
        # In version 2, machines are below the top if we may write there. Our unit's limit is then not theirs.
        if not name and os.access(top / "cgroup.procs", os.W_OK):
            base = top
        yield from (folder for folder in (base, *base.parents) if folder.is_relative_to(top))
