"""A target's variables: the syntax of `.env` files, and `${NAME}` in values. Both follow Docker Compose.

Where Compose warns and inserts nothing, an unknown `${NAME}` is an error here, and an unknown `$word` is
kept: it is usually part of a password, or meant for a shell. Messages never quote a value.
"""

from __future__ import annotations

import re
from collections import ChainMap
from collections.abc import Iterator, Mapping

import msgspec

from vacnet.config.text import WHITESPACE, decode_text, explain_decode_error, strip_whitespace
from vacnet.problems import ProblemError

NAME = r"[A-Za-z0-9_][A-Za-z0-9_.-]{0,254}"
VALUE_MAX = 100_000
"""Linux passes no longer variable or argument than 128 KiB to a program."""
TOTAL_MAX = 1 << 19
"""The limit for a file, and for all its values together."""
_DEPTH_MAX = 16

_REFERENCE = re.compile(r"\$(?:\$|(?P<bare>[A-Za-z_]\w*)|\{)", re.ASCII)
_BRACED = re.compile(r"([A-Za-z_]\w{0,254})(?:(:?)([-+?])(.*))?", re.ASCII | re.DOTALL)
_BRACE = re.compile(r"[{}]")
_LITERAL = "write $$ for a dollar sign"


class VariableError(ProblemError):
    """A file of variables, or a reference to one, is not valid."""


def expand(text: str, variables: Mapping[str, str], depth: int = 0) -> str:
    """Replace `${NAME}`, `$NAME`, `${NAME:-DEFAULT}`, `${NAME:+OTHER}`, `${NAME:?}` and `$$`.

    Raises:
        VariableError: a variable is not set, a reference is not valid, or the result is too long.
    """
    done = ""
    at = 0
    while (found := _REFERENCE.search(text, at)) and len(done) <= VALUE_MAX:
        done += text[at : found.start()]
        at = found.end()
        if found[0] == "${":
            inner = _until_closed(text, at)
            done += _braced_value(inner, variables, depth)
            at += len(inner) + 1
        else:
            done += variables.get(found["bare"], found[0]) if found["bare"] else "$"
    done += text[at:]
    if len(done.encode()) > VALUE_MAX:
        raise VariableError(
            "variable.too-long", f"the value is longer than {VALUE_MAX} bytes", "pass it in a file instead"
        )
    return done


def references(text: str) -> set[str]:
    """Return the names of all variables that `expand` may look up."""
    return set(re.findall(r"\$\{?([A-Za-z_]\w*)", text.replace("$$", " "), re.ASCII))


def _until_closed(text: str, start: int) -> str:
    """Return the text up to the brace that closes the one before `start`; empty if none does."""
    level = 1
    for brace in _BRACE.finditer(text, start):
        level += 1 if brace[0] == "{" else -1
        if not level:
            return text[start : brace.start()]
    return ""


def _braced_value(inner: str, variables: Mapping[str, str], depth: int) -> str:
    found = _BRACED.fullmatch(inner)
    if found is None or depth > _DEPTH_MAX:
        text = "${ does not begin ${NAME} or ${NAME:-DEFAULT}"
        raise VariableError("variable.bad-reference", text, f"correct it, or {_LITERAL}")
    name, colon, operator, other = found.groups()
    is_set = bool(variables.get(name)) if colon else name in variables
    if operator == "+":
        return expand(other, variables, depth + 1) if is_set else ""
    if is_set:
        return variables[name]
    if operator == "-":
        return expand(other, variables, depth + 1)
    remedy = f"set it in environment_file or environment, or {_LITERAL}"
    raise VariableError("variable.not-set", f"${{{name}}} has no value", remedy)


# --- files ------------------------------------------------------------------------------------------

_BLANK = f"[ \t{WHITESPACE}]"
_LINE_END = re.compile(rf"{_BLANK}*+(?:#.*)?\n")
_ASSIGNMENT = re.compile(rf"{_BLANK}*+(?:export{_BLANK}++)?({NAME}){_BLANK}*+(=|:(?!//)|(?=[#\n]))")
_QUOTE = re.compile(rf"{_BLANK}*+(['\"\u2018\u201c\u201e])")
_QUOTED = {quote: re.compile(rf"((?:[^{quote}\\]|\\.)*+){quote}", re.DOTALL) for quote in "'\""}
_ESCAPES = {r"\n": "\n", r"\r": "\r", r"\t": "\t", r"\\": "\\", r"\"": '"', r"\$": "$$"}


class Assignment(msgspec.Struct, frozen=True):
    """One variable of a file, as it is written."""

    line: int
    name: str
    written: str | None
    """The value without its quotes; None if the line has only a name."""
    quote: str = ""
    comment: str = ""
    """The comment that ends a value without quotes, with its `#`."""


def parse_variables(data: bytes, known: Mapping[str, str]) -> dict[str, str]:
    """Parse a `.env` file. Its values can refer to earlier ones, and to `known`.

    Raises:
        VariableError: the file is not valid; the text begins with the line.
    """
    variables: dict[str, str] = {}
    visible = ChainMap(variables, dict(known))
    total = 0
    for assignment in read_assignments(data):
        if assignment.written is None:  # Compose would take the value from its shell, and a factory has none
            continue
        try:
            value = expand(_unescape(assignment.written, assignment.quote), visible)
            total += len(value)
            _check_value(value, total)
        except VariableError as error:
            raise VariableError(error.problem.about(f"line {assignment.line}")) from None
        variables[assignment.name] = value
    return variables


def read_assignments(data: bytes) -> Iterator[Assignment]:
    """Yield the variables of a `.env` file as they are written; raises like `parse_variables`."""
    text = _decode(data)
    at = 0
    line = 1
    while at < len(text):
        try:
            assignment, end = _read_line(text, at, line)
        except VariableError as error:
            raise VariableError(error.problem.about(f"line {line}")) from None
        if assignment:
            yield assignment
        at, line = end, line + text.count("\n", at, end)


def _decode(data: bytes) -> str:
    try:
        return re.sub(r"\r+\n?", "\n", decode_text(data)).removesuffix("\x1a") + "\n"
    except UnicodeDecodeError as error:
        line, problem = explain_decode_error(error)
        raise VariableError(problem.about(f"line {line}")) from None


def _check_value(value: str, total: int) -> None:
    if "\0" in value:
        raise VariableError("variable.zero-byte", "the value contains a zero byte", "remove that byte")
    if total > TOTAL_MAX:
        text = f"the values are longer than {TOTAL_MAX} characters in total"
        raise VariableError("variable.too-many", text, "pass the long values in files instead")


def _read_line(text: str, at: int, line: int) -> tuple[Assignment | None, int]:
    """Return the assignment at a position, if there is one, and where the next line begins."""
    if blank := _LINE_END.match(text, at):
        return None, blank.end()
    found = _ASSIGNMENT.match(text, at)
    if found is None:
        raise VariableError(
            "variable.bad-line", "this is not NAME=VALUE", "correct it, or comment it out with #"
        )
    end = text.index("\n", at)
    if not found[2]:
        return Assignment(line, found[1], None), end + 1
    if quote := _QUOTE.match(text, found.end()):
        value, end = _read_quoted(text, quote.end(), quote[1])
        return Assignment(line, found[1], value, quote[1]), end
    value, *comment = re.split(f"{_BLANK}(?=#)", text[found.end() : end], maxsplit=1)
    return Assignment(line, found[1], strip_whitespace(value), comment="".join(comment)), end + 1


def _read_quoted(text: str, at: int, quote: str) -> tuple[str, int]:
    """Return the text up to the closing quote, and where the next line begins."""
    if quote not in _QUOTED:
        raise VariableError("variable.curly-quote", "the value begins with a curly quote", "use ' or \"")
    found = _QUOTED[quote].match(text, at)
    end = _LINE_END.match(text, found.end()) if found else None
    if found is None or end is None:
        remedy = f"close the quote, and write \\{quote} for a quote inside the value"
        raise VariableError("variable.open-quote", f"the value does not end with its {quote}", remedy)
    return found[1], end.end()


def _unescape(written: str, quote: str) -> str:
    """Return a value as `expand` takes it."""
    if quote == "'":
        return written.replace("\\'", "'").replace("$", "$$")
    return re.sub(r"\\.", lambda escape: _ESCAPES.get(escape[0], escape[0]), written) if quote else written
