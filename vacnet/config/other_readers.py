r"""Finds lines of a `.env` file that mean something else to Compose, systemd, python-dotenv or `docker run`.

Hardly any syntax means the same to all of them: `docker run --env-file` even keeps quotes. So syntax that
people write on purpose is not reported: quotes, `export`, `${NAME}`, `\n`, `\$` and `# a comment`.
Messages quote nothing from the file.
"""

from __future__ import annotations

import re
from collections.abc import Container, Iterable, Iterator

from vacnet.config.show import SECRET_NAME
from vacnet.config.variables import Assignment, read_assignments
from vacnet.problems import Problem

_QUOTE_IT = "write the value in single quotes, exactly as the worker must get it"

_NO_VALUE = Problem(
    "variable.no-value",
    "vacnet ignores a name without =, but Compose and `docker run` take its value from your shell",
    "write NAME=VALUE, or remove the line",
)
_TWO_DOLLARS = Problem(
    "variable.two-dollars",
    "vacnet reads $$ as one dollar sign, but systemd, python-dotenv and `docker run` keep both",
    _QUOTE_IT,
)
_INSERTED = Problem(
    "variable.dollar-inserts",
    "vacnet replaces $NAME with a variable's value, but systemd, python-dotenv and `docker run` do not",
    f"{_QUOTE_IT}, or write ${{NAME}} to insert the variable",
)
_KEPT = Problem(
    "variable.dollar-kept",
    "vacnet keeps $NAME because no such variable is set, but Compose replaces or removes it",
    f"{_QUOTE_IT}, or set that variable on an earlier line",
)
_COMMENT = Problem(
    "variable.cut-at-comment",
    "vacnet ends the value before the #, but systemd and `docker run` keep the rest of the line",
    f"{_QUOTE_IT}, or move the comment to its own line",
)
_BACKSLASH = Problem(
    "variable.backslash",
    "vacnet keeps a backslash outside quotes, but systemd removes it",
    r"write the value in double quotes, with \\ for each backslash that belongs to it",
)
_ESCAPE = Problem(
    "variable.escape",
    "Compose, systemd and python-dotenv disagree on what a backslash in this value means",
    r"write \\ for a backslash, or write the intended character itself",
)

_DOLLAR = re.compile(r"\$(\$|[A-Za-z_]\w*)", re.ASCII)
_ESCAPED = re.compile(r"\\(.)", re.DOTALL)
_DISPUTED_ESCAPES = frozenset("abftv0'`\n")


def find_differences(data: bytes, known: Iterable[str]) -> Iterator[tuple[int, Problem]]:
    """Yield the number of each such line with the difference. `known` are the variables set elsewhere.

    Raises:
        VariableError: the file is not valid.
    """
    names = set(known)
    for assignment in read_assignments(data):
        if problem := _difference(assignment, names):
            yield assignment.line, problem
        if assignment.written is not None:
            names.add(assignment.name)


def _difference(assignment: Assignment, names: Container[str]) -> Problem | None:
    written = assignment.written
    if written is None:
        return _NO_VALUE
    if assignment.quote == "'":
        return None
    is_secret = bool(SECRET_NAME.search(assignment.name))  # any character may then be meant literally
    if assignment.quote:
        if not _DISPUTED_ESCAPES.isdisjoint(_ESCAPED.findall(written)):
            return _ESCAPE
        written = _ESCAPED.sub(" ", written)
    elif "\\" in written:
        return _BACKSLASH
    elif written and assignment.comment and (is_secret or re.match(r"#+[^#\s]", assignment.comment)):
        return _COMMENT
    return _dollar_difference(written, names, is_secret=is_secret)


def _dollar_difference(written: str, names: Container[str], *, is_secret: bool) -> Problem | None:
    for found in _DOLLAR.finditer(written):
        if found[1] == "$":
            return _TWO_DOLLARS
        if found[1] not in names:
            return _KEPT
        is_inside_word = written[found.start() - 1 : found.start()].isalnum()
        if is_inside_word or (is_secret and found[0] != written):
            return _INSERTED
    return None
