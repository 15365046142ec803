"""The errors that end a command, and suggestions for misspelt names."""

from __future__ import annotations

from collections.abc import Iterable

from vacnet.exits import Exit
from vacnet.problems import Problem, ProblemError


class CommandError(ProblemError):
    """Ends a command with one line on stderr and an exit code."""

    exit_code = Exit.FAILED

    def __init__(
        self, code: str | Problem, text: str = "", remedy: str = "", *, exit_code: Exit | None = None
    ) -> None:
        """Take a problem, or its parts."""
        super().__init__(code, text, remedy)
        self.exit_code = exit_code or self.exit_code


class UsageError(CommandError):
    """The arguments or options of a command are wrong."""

    exit_code = Exit.WRONG_USE


NAMES_MAX = 8
"""A message lists names only if there are no more than this."""


def suggest(name: str, known: Iterable[str]) -> str:
    """Return `did you mean X?` or, if no name is similar, the known names; empty if they are too many."""
    names = set(known)
    return suggest_similar(name, names) or list_names(sorted(names))


def suggest_similar(name: str, known: Iterable[str]) -> str:
    """Return `did you mean X?`; empty if no name is similar."""
    import difflib  # only mistakes need it

    near = difflib.get_close_matches(name, sorted(set(known)), n=1)
    return f"did you mean {near[0]}?" if near else ""


def list_names(names: list[str]) -> str:
    """Return `available: X, Y`; empty if there are none, or too many."""
    return f"available: {', '.join(names)}" if 0 < len(names) <= NAMES_MAX else ""
