"""What happened in a trial. Times are seconds since its start, by its own clock: the hosts' may jump."""

from __future__ import annotations

from dataclasses import dataclass, field
from typing import NamedTuple

from tests.integration.chaos.plan import Kind


class Record(NamedTuple):
    """A line that the application wrote."""

    at: float
    event: str
    """`sent`, `began` or `ended`, and for the singleton `alive`."""
    queue: str
    number: int
    """The jobs of a queue are numbered in the order in which they were sent."""
    seconds: int
    host: int

    @classmethod
    def parse(cls, at: float, line: str) -> Record:
        event, queue, *numbers = line.split()
        return cls(at, event, queue, *map(int, numbers))


class Answer(NamedTuple):
    """The codes of the problems that `vacnet health` reported on a host. Without any, it said OK."""

    at: float
    host: int
    of_space: tuple[str, ...]
    of_host: tuple[str, ...]

    @property
    def codes(self) -> set[str]:
        return {*self.of_space, *self.of_host}


class Harm(NamedTuple):
    """A fault as it was carried out."""

    kind: Kind
    hosts: tuple[int, ...]
    begin: float
    end: float


@dataclass
class History:
    records: list[Record] = field(default_factory=list)
    answers: list[Answer] = field(default_factory=list)
    harms: list[Harm] = field(default_factory=list)
    troubles: list[tuple[float, float]] = field(default_factory=list)
    """The start of the site and each round, until the admin's last command had succeeded."""
    seconds: float = 0.0
    """How long jobs were submitted."""
    crashes: list[str] = field(default_factory=list)
    """Factories that ended by themselves, or logged a bug."""
