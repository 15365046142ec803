"""What a benchmark gives: figures with unit and limit; and what several benchmarks measure alike."""

from __future__ import annotations

import math
from collections.abc import Iterator, Mapping, Sequence

import msgspec
import psutil


class Figure(msgspec.Struct, frozen=True):
    """One measured number."""

    name: str
    value: float
    unit: str
    limit: float | None = None
    """The most it may be: the ratio, if there is one."""
    how: str = ""
    floor: float | None = None
    """What a peer, or the least that must be done, took beside it. Hosts differ, the ratio does not.

    0: it could not be measured here, so there is no ratio and no verdict.
    """

    @property
    def ratio(self) -> float | None:
        """Return how many times the floor it is."""
        return self.value / self.floor if self.floor else None

    @property
    def met(self) -> str:
        """Return "yes" or "NO"; empty without a limit."""
        if self.limit is None or self.floor == 0:
            return ""
        return "yes" if (self.value if self.ratio is None else self.ratio) <= self.limit else "NO"

    def as_line(self) -> str:
        """Return all of it in one line, which a log file neither wraps nor cuts."""
        parts = [f"{self.name}: {_rounded(self.value)} {self.unit}".rstrip()]
        if self.floor:
            parts.append(f"floor {_rounded(self.floor)}, ratio {_rounded(self.value / self.floor)}")
        if self.limit is not None and self.met:
            parts.append(f"at most {_rounded(self.limit)}: {self.met}")
        return " | ".join(filter(None, (*parts, self.how)))


def encrypted(plain: Figure, value: float) -> Figure:
    """Return the same figure for a space that encrypts, with the one of the same run as its floor."""
    return Figure(f"{plain.name}, encrypted", value, plain.unit, None, "floor: not encrypted", plain.value)


def _rounded(number: float) -> str:
    """Return three digits, and thousands without an exponent."""
    return f"{float(f'{number:.3g}'):g}"


def quantile(samples: Sequence[float], part: float) -> float:
    """Return the smallest sample that at least `part` of them do not exceed; NaN of none."""
    if not samples:
        return math.nan
    return sorted(samples)[max(0, math.ceil(part * len(samples)) - 1)]


PARTS = {"median": 0.5, "p50": 0.5, "p95": 0.95, "p99": 0.99, "longest": 1.0}
Limits = Mapping[str, float | None]
"""Of `PARTS`, those that are wanted, each with the most that its ratio may be."""


def quantiles(
    name: str, samples: Sequence[float], floors: Sequence[float], unit: str, how: str, limits: Limits
) -> Iterator[Figure]:
    """Yield a figure for each quantile, beside the same quantile of its floor; its word follows the name."""
    for part, limit in limits.items():
        floor = quantile(floors, PARTS[part]) if floors else 0.0
        yield Figure(name + part, quantile(samples, PARTS[part]), unit, limit, how, floor)


def cpu_seconds(*pids: int) -> float:
    """Return the CPU time that processes have used."""
    times = [psutil.Process(pid).cpu_times() for pid in pids]
    return float(sum(used.user + used.system for used in times))


def pss_mib(*pids: int) -> float:
    """Return the memory of processes, shared pages divided among those that share them."""
    return float(sum(psutil.Process(pid).memory_full_info().pss for pid in pids)) / 2**20
