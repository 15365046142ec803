"""What the machines of a whole space have used.

Fields may be added but never renamed.
"""

from __future__ import annotations

import msgspec

from vacnet.api.answers import Response
from vacnet.api.history import AccountingOwner

ASKING_SECONDS = 50.0
"""How long a factory waits for the sums of all others. The control socket ends a request after a minute."""


class Batch(msgspec.Struct, frozen=True, kw_only=True):
    """Machines of one factory that differ only in their times, which are rounded to seconds and added up."""

    target: str
    accounting_fqan: str
    benchmark_name: str
    benchmark_per_processor: float
    processors: int
    month: str
    machines: int
    wall_seconds: float
    cpu_seconds: float


class Usage(msgspec.Struct, kw_only=True, gc=False):
    """What some machines of one target used, with the figures of their records for APEL."""

    target: str
    group: str
    """Their VOMS group, or else the target."""
    month: str
    """When they ended, such as `2026-11`, in UTC; empty if months are added up."""
    benchmark: str
    """Empty: there is none, so each processor counts as 1."""
    machines: int = 0
    wall_seconds: float = 0.0
    processor_seconds: float = 0.0
    cpu_seconds: float = 0.0
    score_seconds: float = 0.0


class Promise(msgspec.Struct, frozen=True, gc=False):
    """A target's VOMS group (or else its name) and its `target_share`, as they are set now."""

    target: str
    group: str
    share: float


class SpaceAccounting(Response, frozen=True, kw_only=True):
    """`GET /v1/space/accounting?since=UNIX&until=UNIX&months=1`: what all factories' ended machines used.

    Months are added up, unless `months` is 1. The machines themselves are at
    `/v1/factories/{factory}/accounting`, which is read like `/v1/accounting`, but rounds ends as APEL does.
    """

    owner: AccountingOwner
    usage: tuple[Usage, ...]
    promises: tuple[Promise, ...]
    counted: dict[str, int]
    """The factories that were counted, each with the number of its machines."""
    missing: dict[str, str]
    """The others, each with why."""
    without_benchmark: tuple[str, ...]
    """Factories on which some processors count as 1."""
