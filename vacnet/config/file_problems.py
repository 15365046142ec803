"""What is wrong with a file, and at which line."""

from typing import Self

import msgspec

from vacnet.config.text import clean
from vacnet.problems import Problem, ProblemError


class Place(msgspec.Struct, frozen=True):
    """Where a value comes from: a file or a pipe's URL, and the line, or 0 if it is unknown."""

    file: str
    line: int = 0

    def __str__(self) -> str:
        """Format as ``file:line``, like compilers do."""
        return f"{self.file}:{self.line}" if self.line else self.file


class FileProblem(Problem, frozen=True, kw_only=True):
    """An error or a warning about a file."""

    place: Place
    key: str = ""
    message: str = ""
    """Text and remedy in one line. It is filled in automatically, for `--json`."""
    fatal: bool = True
    """False if only this entry is ignored and everything else is used."""

    def __post_init__(self) -> None:
        """Fill in `message`."""
        msgspec.structs.force_setattr(self, "message", Problem.__str__(self))

    def __str__(self) -> str:
        """Format as one line for a terminal or a log."""
        return clean(f"{self.place}: {self.key + ': ' if self.key else ''}{self.message}")

    @classmethod
    def at(cls, place: Place, key: str, problem: Problem, *, fatal: bool = True) -> Self:
        """Attach a place and a key to a problem."""
        return cls(problem.code, problem.text, problem.remedy, place=place, key=key, fatal=fatal)


class EditError(ProblemError, ValueError):
    """The key file or the peers file cannot be changed in this way."""
