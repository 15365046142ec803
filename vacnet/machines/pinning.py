"""Chooses the CPUs of a machine, for `pin_processors`.

A machine's CPUs are part of its spec, so the record keeps them across restarts, whatever its engine. A new
machine gets the CPUs that the fewest machines have, and of those the ones on idle cores: two threads of a
core do little more than one. Within that rule it stays on its own cores and in one NUMA node if it can.

Source: the kernel's Documentation/admin-guide/cputopology.rst.
"""

from __future__ import annotations

import functools
import os
import zlib
from collections import Counter
from collections.abc import Callable, Iterable, Sequence
from itertools import chain, zip_longest
from operator import attrgetter
from pathlib import Path

import msgspec

SYSTEM = Path("/sys/devices/system")


class Cpu(msgspec.Struct, frozen=True):
    """A hardware thread."""

    number: int
    core: int
    """The lowest number among the threads of its core."""
    node: int


Key = Callable[[Cpu], int]
_NODE: Key = attrgetter("node")
_CORE: Key = attrgetter("core")


def choose_cpus(factory: str, processors: int, wanted: int, used: Iterable[int]) -> tuple[int, ...]:
    """Choose `wanted` CPUs on this host for a machine of a factory that has so many `processors`.

    `used` has the CPUs of its other machines. The kernel leaves CPUs that are offline out of our affinity.
    """
    cpus = read_topology(frozenset(os.sched_getaffinity(0)))
    return choose(offered(cpus, processors, factory), wanted, used)


@functools.lru_cache(maxsize=1)
def read_topology(numbers: frozenset[int], system: Path = SYSTEM) -> tuple[Cpu, ...]:
    """Describe CPUs. Where the kernel's files are missing, each is a core, and all are in one node."""
    lists = system.glob("node/node[0-9]*/cpulist")
    nodes = {cpu: int(path.parent.name.removeprefix("node")) for path in lists for cpu in _read_list(path)}

    def core(number: int) -> int:
        return min(_read_list(system / f"cpu/cpu{number}/topology/thread_siblings_list"), default=number)

    return tuple(Cpu(number, core(number), nodes.get(number, 0)) for number in sorted(numbers))


def _read_list(path: Path) -> list[int]:
    """Read a list like `0-3,8`; empty if it cannot be read."""
    try:
        spans = [part.split("-") for part in path.read_text(encoding="ascii").strip().split(",")]
        return [number for span in spans for number in range(int(span[0]), int(span[-1]) + 1)]
    except (OSError, ValueError):
        return []


def offered(cpus: Sequence[Cpu], processors: int, factory: str) -> list[Cpu]:
    """Return the CPUs to choose from: a thread of each core, and further threads up to `processors`.

    Otherwise a factory with one processor for each core would fill half the cores and leave the others idle.
    The order depends on the factory's name, so that factories on one host do not all begin with CPU 0.
    """
    nodes = [_groups(node, _CORE) for node in _groups(cpus, _NODE)]
    cores = [core for turn in zip_longest(*nodes) for core in turn if core]
    first = zlib.crc32(factory.encode()) % len(cores)
    threads = chain.from_iterable(zip_longest(*cores[first:], *cores[:first]))
    return [cpu for cpu in threads if cpu][: max(processors, len(cores))]


def choose(cpus: Sequence[Cpu], wanted: int, used: Iterable[int]) -> tuple[int, ...]:
    """Return the numbers of the `wanted` least used CPUs, or of all if there are no more."""
    machines = Counter(used)
    chosen = set[Cpu]()
    while len(chosen) < min(wanted, len(cpus)):
        on_core = Counter[int]()
        for cpu in cpus:
            on_core[cpu.core] += machines[cpu.number]
        cores = {cpu.core for cpu in chosen}
        nodes = {cpu.node for cpu in chosen}
        costs = {
            cpu: (machines[cpu.number], on_core[cpu.core], cpu.core not in cores, cpu.node not in nodes)
            for cpu in cpus
            if cpu not in chosen
        }
        least = min(costs.values())
        best = (cpu for cpu, cost in costs.items() if cost == least)
        taken = _pack([threads[0] for threads in _groups(best, _CORE)], wanted - len(chosen))
        machines.update(cpu.number for cpu in taken)
        chosen.update(taken)
    return tuple(sorted(cpu.number for cpu in chosen))


def _pack(cpus: Sequence[Cpu], wanted: int) -> list[Cpu]:
    """Take CPUs from the smallest node that has enough, or else all of the largest."""
    nodes = _groups(cpus, _NODE)
    enough = (node for node in nodes if len(node) >= wanted)
    return min(enough, key=len, default=max(nodes, key=len))[:wanted]


def _groups(cpus: Iterable[Cpu], key: Key) -> list[list[Cpu]]:
    groups: dict[int, list[Cpu]] = {}
    for cpu in cpus:
        groups.setdefault(key(cpu), []).append(cpu)
    return list(groups.values())
