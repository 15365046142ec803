"""Reads and merges TOML files, and finds the line of each key.

When files are merged, tables are combined, and other values, including arrays, are replaced by those of later
files. If a file is invalid, the others are still read, so that an admin sees all problems at once.

``tomllib`` does not provide line numbers. So `key_lines` finds them with a simple parser, which only has to
handle text that ``tomllib`` has already accepted (https://toml.io/en/v1.0.0).
"""

from __future__ import annotations

import ast
import posixpath
import re
import shlex
import tomllib
from collections.abc import Mapping, Sequence

import msgspec

from vacnet.config.file_problems import FileProblem, Place
from vacnet.config.text import WHITESPACE, decode_text, explain_decode_error
from vacnet.problems import Problem

Path = tuple[str | int, ...]
"""The keys and array indexes that lead to a value in the result of ``tomllib``."""

FILE_BYTES_MAX = 1 << 20
"""Maximum size of a file, ten times that of a settings file with a thousand targets."""
DEPTH_MAX = 32
"""Maximum length of a path, so that nesting cannot exhaust memory or stack. Settings need four."""


class SourceFile(msgspec.Struct, frozen=True):
    """The content of a file, with its name for messages."""

    name: str
    data: bytes


class Toml(msgspec.Struct, frozen=True):
    """A parsed file."""

    table: dict[str, object]
    lines: Mapping[Path, int]


def read_toml(file: SourceFile) -> Toml | FileProblem:
    """Parse a file, or explain why it is not valid TOML."""
    if len(file.data) > FILE_BYTES_MAX:
        text = f"the file has at least {len(file.data)} bytes, but the limit is {FILE_BYTES_MAX}"
        return FileProblem("file.too-large", text, "shorten the file", place=Place(file.name))
    try:
        text = decode_text(file.data)
    except UnicodeDecodeError as error:
        line, problem = explain_decode_error(error)
        return FileProblem.at(Place(file.name, line), "", problem)
    try:
        return Toml(tomllib.loads(text), key_lines(text))
    except (ValueError, RecursionError) as error:
        return _syntax_problem(file.name, text, error)


# --- merging ----------------------------------------------------------------------------------------


class MergedToml(msgspec.Struct):
    """The merged content of several files."""

    table: dict[str, object] = msgspec.field(default_factory=dict)
    problems: list[FileProblem] = msgspec.field(default_factory=list)
    places: list[Mapping[Path, Place]] = msgspec.field(default_factory=list)
    """Where the keys of each valid file are, in the order of the files."""

    def place(self, path: Path) -> Place:
        """Return where a path was last set, or else the place of the nearest table that contains it."""
        value: object = self.table
        for depth, key in enumerate(path):
            if not isinstance(value, dict):  # a later file replaced the table that contained the path
                path = path[:depth]
                break
            value = value.get(key, {})
        for length in range(len(path), 0, -1):
            for places in reversed(self.places):
                if path[:length] in places:
                    return places[path[:length]]
        return Place("")


def merge_files(files: Sequence[SourceFile]) -> MergedToml:
    """Merge files, which are ordered from lowest to highest precedence."""
    merged = MergedToml()
    for file in files:
        read = read_toml(file)
        if isinstance(read, FileProblem):
            merged.problems.append(read)
        else:
            _merge(merged.table, read.table)
            merged.places.append({path: Place(file.name, line) for path, line in read.lines.items()})
    return merged


def _merge(below: dict[str, object], above: Mapping[str, object]) -> None:
    for key, value in above.items():
        old = below.get(key)
        if isinstance(old, dict) and isinstance(value, dict):
            _merge(old, value)
        else:
            below[key] = value


# --- explaining syntax errors -----------------------------------------------------------------------

LINE_MAX = 4096
"""Longer lines are not searched for missing quotes, because nobody writes them by hand."""

_POSITION = re.compile(r" ?\(at (?:line (\d+), column \d+|end of document)\)")
_VAC_SECTION = re.compile(
    r"^\[(?:settings|(?:vacuum_pipe|machinetype|vmtype)[ \t]+[^]\s]+)[ \t]*\]", re.MULTILINE
)
_UNQUOTED = re.compile(
    r"""((?:(?:^|,)(?=[^=]*$)|=|(?<!^)\[)[ \t]*)([^\s"'\[\]{}=,#][^"'\[\]{},#]*?)(?=[ \t\r]*(?:[,\]}#]|$))"""
)
"""Finds strings without quotes, between a character that precedes values and one that ends them."""


_DEFINED_TWICE = re.compile(r"Cannot (?:declare|mutate immutable namespace|redefine namespace) (\(.*\)).*")
_CORRECT = "correct the line; the format is described at https://toml.io"
_NO_QUOTE = Problem("toml.unclosed-string", "a string has no closing quote", "add it")
_UNCLOSED = {'Expected "\'"': "'", "Expected \"'''\"": "'''", "Unterminated string": '"'}
"""Errors that the parser reports at the end of the text, with the quote that opens the unclosed string."""
_OVERWRITTEN = "Cannot overwrite a value"
_INVALID_VALUE = "Invalid value"
_UNCLOSED_ARRAY = "Unclosed array"
_EXPLAINED = {
    _OVERWRITTEN: Problem(
        "toml.duplicate-key", "this key is already set above", "remove one of the two lines"
    ),
    _UNCLOSED_ARRAY: Problem("toml.unclosed-list", "missing comma or closing ] in a list", "add it"),
    r"Illegal character '\n'": _NO_QUOTE,
    "Invalid statement": Problem(
        "toml.invalid-line", "the line begins with neither a key nor a [section]", _CORRECT
    ),
    "Invalid initial character for a key part": Problem(
        "toml.invalid-key",
        "a key is missing, or begins with a character that needs quotes",
        "correct the line; a table in { } must be on one line, with no trailing comma",
    ),
    "Unclosed inline table": Problem(
        "toml.unclosed-table", "missing comma or closing } in an inline table", "add it"
    ),
    r"Unescaped '\' in a string": Problem(
        "toml.backslash", r'\ has a special meaning in "..."', r"write \\ in its place"
    ),
    "Expected newline or end of document after a statement": Problem(
        "toml.extra-text", "there is extra text at the end of the line", _CORRECT
    ),
    **dict.fromkeys(_UNCLOSED, _NO_QUOTE),
}
"""Clearer explanations for some of the parser's messages."""
_VALUE_ENDS = r"[ \t\r]*(?:[,\]}#]|$)"
_COMMON_MISTAKES = {
    rf"=[ \t]*(?:True|False|TRUE|FALSE){_VALUE_ENDS}": Problem(
        "toml.boolean", "write true or false in lower case"
    ),
    r"[=\[,][ \t]*[\u2018-\u201f]": Problem("toml.curly-quotes", 'use straight quotes, "like this"'),
    rf"=[ \t]*[+-]?(?:\.\d+|\d+\.|0\d+|\d+(?:,\d+)+|[\d_]+_){_VALUE_ENDS}": Problem(
        "toml.number", "write numbers like 1000 or 0.5"
    ),
    rf"=[ \t]*\d+[-:/]\d[-:/.\d TZ+]*{_VALUE_ENDS}": Problem(
        "toml.date", "write a date and time like 2030-12-24T18:00:00Z"
    ),
}
"""Patterns for common mistakes in a line."""
_NUMBER_OR_DATE = re.compile(r"(?!\d+(?:\.\d+){3})[+-]?[\d.][\d.eE_+-]*|\d+[-:/]\d[-:/.\d TZ+]*")
"""Invalid numbers and dates, which should not be quoted. IP addresses do not match."""


class TooDeepError(ValueError):
    """The text is valid TOML, but nested too deeply."""

    def __init__(self, line: int) -> None:
        """`line` is where the limit is exceeded."""
        super().__init__()
        self.line = line


def _explain(reason: str) -> Problem:
    """Explain a message of the parser."""
    if found := _DEFINED_TWICE.fullmatch(reason):
        text = f"[{'.'.join(ast.literal_eval(found[1]))}] is already defined above"
        return Problem("toml.duplicate-section", text, "merge the two definitions")
    return _EXPLAINED.get(reason, Problem("toml.syntax", reason, _CORRECT))


def _syntax_problem(name: str, text: str, error: Exception) -> FileProblem:
    """Explain why a text is not valid TOML, and suggest a correction.

    Corrections are only suggested if they are likely to be right. Values are not quoted, because they may be
    secret.
    """
    if _VAC_SECTION.search(text):
        directory = posixpath.dirname(name) or "."
        in_conf_d = posixpath.basename(directory) == "conf.d"  # where a peers file would be read as settings
        folder = f"{name}.d" if in_conf_d else directory
        old, moved, folder = map(shlex.quote, (name, f"{name}.vac", folder))
        remedy = f"convert it with `mv {old} {moved} && vacnet config import {moved} --to {folder}`"
        if in_conf_d:
            remedy += f", and move what you need from {folder} to {shlex.quote(directory)}"
        return FileProblem("toml.vac-file", "this is a Vac configuration file", remedy, place=Place(name))
    if isinstance(error, RecursionError | TooDeepError):
        line = error.line if isinstance(error, TooDeepError) else 0
        limit = f"keys and values can be nested at most {DEPTH_MAX} levels deep"
        return FileProblem("toml.too-deep", limit, "use fewer levels", place=Place(name, line))
    reason, line = _position(error, text)
    problem = _common_mistake(reason, text, line) or _explain(reason)
    return FileProblem.at(Place(name, line), "", problem.about("this is not valid TOML"))


def _common_mistake(reason: str, text: str, line: int) -> Problem | None:
    if reason == _OVERWRITTEN or _DEFINED_TWICE.fullmatch(reason):
        return None  # there is nothing wrong with the line itself
    written = "".join(text.split("\n")[line - 1 : line])
    if blank := re.search(f"[{WHITESPACE}]", written):
        invisible = f"the line contains an invisible character (U+{ord(blank[0]):04X})"
        return Problem("toml.invisible-character", invisible, "type the line again")
    for form, problem in _COMMON_MISTAKES.items():
        if re.search(form, written):
            return problem
    return (
        Problem("toml.needs-quotes", 'put text in quotes, "like this"') if _needs_quotes(text, line) else None
    )


def _position(error: Exception, text: str) -> tuple[str, int]:
    """Split a parser's message into text and line number, which is 0 if there is none."""
    reason = str(error)
    match = _POSITION.search(reason)
    if match is None:
        return reason, 0
    reason = _POSITION.sub("", reason)
    if match[1]:
        return reason, int(match[1])
    if reason == _INVALID_VALUE and text.rstrip().endswith((",", "[")):
        reason = _UNCLOSED_ARRAY
    end = text.rfind(_UNCLOSED[reason]) if reason in _UNCLOSED else len(text)
    return reason, text.count("\n", 0, end) + 1


def _needs_quotes(text: str, line: int) -> bool:
    """Whether a line becomes valid if quotes are added to its values."""
    lines = text.split("\n")
    if not 0 < line <= len(lines) or len(lines[line - 1]) > LINE_MAX:
        return False
    lines[line - 1] = _UNQUOTED.sub(_quote, lines[line - 1])
    quoted = "\n".join(lines)
    if quoted == text:
        return False
    try:
        tomllib.loads(quoted)
    except (ValueError, RecursionError) as error:
        return _position(error, quoted)[1] > line
    return True


def _quote(found: re.Match[str]) -> str:
    """Add quotes to a value, unless it is valid without them."""
    before, value = found.groups()
    if _NUMBER_OR_DATE.fullmatch(value):
        return found[0]
    try:
        tomllib.loads(f"value = {value}")
    except ValueError:
        return f"{before}'{value}'"
    return found[0]


# --- the line of each key ---------------------------------------------------------------------------

_BLANK = re.compile(r"(?:[ \t\r\n]|#[^\n]*)*")
_SPACE = re.compile(r"[ \t]*")
_BARE_KEY = re.compile(r"[A-Za-z0-9_-]+")
_STRING = re.compile(
    r'"""(?:[^"\\]|\\.|"(?!""))*"{3,5}'
    r"|'''(?:[^']|'(?!''))*'{3,5}"
    r'|"(?:[^"\\\n]|\\.)*"'
    r"|'[^'\n]*'",
    re.DOTALL,
)
_SCALAR = re.compile(r"[^,\]}#\n]+")


def key_lines(text: str) -> Mapping[Path, int]:
    """Return the line of every key in a valid TOML text, starting at 1.

    For a table, this is the line of its header or, if it has none, of the first key that mentions it.

    Raises:
        ValueError: the text is nested more deeply than `DEPTH_MAX`.
    """
    scanner = _Scanner(text)
    table: Path = ()
    scanner.take(_BLANK)
    while scanner.at < len(text):
        table = scanner.header() if text[scanner.at] == "[" else scanner.pair(table)
        scanner.take(_BLANK)
    return scanner.lines


class _Scanner:
    """Goes through a text once and collects the lines of keys."""

    def __init__(self, text: str) -> None:
        self.text = text
        self.at = 0
        self.lines: dict[Path, int] = {}
        self._line = 1
        self._counted_to = 0
        self._lengths: dict[Path, int] = {}
        """The current length of each array of tables."""

    def header(self) -> Path:
        """Read ``[a.b]`` or ``[[a.b]]``, and return the path of the table."""
        line = self.line()
        brackets = 2 if self.text.startswith("[[", self.at) else 1
        self.at += brackets
        keys = self.keys()
        self.at += brackets
        path = (*self.enter((), keys[:-1], line), keys[-1])
        if brackets > 1:
            self.lines.setdefault(path, line)
            index = self._lengths.get(path, 0)
            self._lengths[path] = index + 1
            path = (*path, index)
        self.lines[path] = line
        return path

    def enter(self, table: Path, keys: Path, line: int) -> Path:
        """Follow keys down from a table. In an array of tables, continue in its last element."""
        self.limit(len(table) + len(keys))
        for key in keys:
            table = (*table, key)
            self.lines.setdefault(table, line)
            if table in self._lengths:
                table = (*table, self._lengths[table] - 1)
        return table

    def pair(self, table: Path) -> Path:
        """Read ``key = value``, and return the table that contains it."""
        line = self.line()
        keys = self.keys()
        path = (*self.enter(table, keys[:-1], line), keys[-1])
        self.lines[path] = line
        self.at += 1  # the equals sign
        self.take(_SPACE)
        self.value(path)
        return table

    def keys(self) -> Path:
        """Read a dotted key."""
        keys = [self.key()]
        while self.text.startswith(".", self.at):
            self.at += 1
            keys.append(self.key())
        return tuple(keys)

    def key(self) -> str:
        """Read one part of a key, which may be quoted, and the spaces around it."""
        self.take(_SPACE)
        is_quoted = self.text[self.at] in "\"'"
        key = self.take(_STRING if is_quoted else _BARE_KEY)
        self.take(_SPACE)
        return str(tomllib.loads(f"key = {key}")["key"]) if is_quoted else key

    def value(self, path: Path) -> None:
        """Read a value, and collect the lines of array elements and of keys in inline tables."""
        self.limit(len(path))
        first = self.text[self.at]
        if first not in "[{":
            self.take(_STRING if first in "\"'" else _SCALAR)
            return
        self.at += 1
        self.take(_BLANK)
        index = 0
        while self.text[self.at] not in "]}":
            if first == "{":
                self.pair(path)
            else:
                self.lines[*path, index] = self.line()
                self.value((*path, index))
                index += 1
            self.take(_BLANK)
            if self.text[self.at] == ",":
                self.at += 1
                self.take(_BLANK)
        self.at += 1

    def take(self, form: re.Pattern[str]) -> str:
        """Read and return the text that matches a pattern at the current position."""
        match = form.match(self.text, self.at)
        if match is None:
            raise ValueError(f"not TOML at line {self.line()}")
        self.at = match.end()
        return match[0]

    def limit(self, depth: int) -> None:
        """Raise `TooDeepError` if this depth is not allowed."""
        if depth > DEPTH_MAX:
            raise TooDeepError(self.line())

    def line(self) -> int:
        """Return the current line number. Each call only counts the lines since the last one."""
        self._line += self.text.count("\n", self._counted_to, self.at)
        self._counted_to = self.at
        return self._line
