"""One type for every error, warning and finding.

Programs and tests look at a problem's code. Only people read its text and remedy, so both can be reworded.
"""

from __future__ import annotations

import msgspec
from msgspec.structs import replace


class Problem(msgspec.Struct, frozen=True):
    """Something that is wrong, and what to do about it."""

    code: str
    """`subject.what`, such as `sandbox.missing`."""
    text: str
    """What is wrong."""
    remedy: str = ""
    """What to do; empty if there is nothing to do."""

    def __str__(self) -> str:
        """Join text and remedy into one line."""
        return f"{self.text}; {self.remedy}" if self.remedy else self.text

    def about(self, subject: str) -> Problem:
        """Return the same problem with `subject: ` in front of its text."""
        return replace(self, text=f"{subject}: {self.text}")


def with_effect(problem: Problem, effect: str) -> Problem:
    """Add what happens until the problem is fixed, after its remedy."""
    return replace(
        problem, remedy="; ".join(filter(None, (problem.remedy, f"until this is fixed, {effect}")))
    )


class ProblemError(Exception):
    """An exception that carries a `Problem`. Base class of all errors whose message people read."""

    def __init__(self, code: str | Problem, text: str = "", remedy: str = "") -> None:
        """Take a problem, or its parts."""
        self.problem = code if isinstance(code, Problem) else Problem(code, text, remedy)
        super().__init__(str(self.problem))
