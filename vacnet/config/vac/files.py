"""Reads and merges Vac's configuration files, and remembers the line of each option.

The rules are those of Python 2's RawConfigParser, which Vac used. Sections of the same name are merged, and
later values count. Indented lines continue a value, and a ``;`` after a space begins a comment. Python 3's
parser has different rules for the last two, and does not provide line numbers.
"""

from __future__ import annotations

import codecs
import re
from collections.abc import Iterable

import msgspec

from vacnet.config.file_problems import FileProblem, Place
from vacnet.config.text import decode_text, strip_whitespace
from vacnet.config.toml import FILE_BYTES_MAX, SourceFile
from vacnet.problems import Problem

_HEADER = re.compile(r"\[([^]]+)\]")
_OPTION = re.compile(r"([^:=\s][^:=]*?)\s*[:=](.*)", re.DOTALL)
_COMMENT = re.compile(r"[#;]|rem(?:\s|$)", re.IGNORECASE)
_COMMENT_BEHIND = re.compile(r"^([^;]*\s);.*", re.DOTALL)
"""Only the first ``;`` in a value can begin a comment, because lists of proxies contain them."""

_LATIN_1 = Problem(
    "vac.latin_1",
    "the file is not UTF-8 text and was read as Latin-1 in this line",
    "check its accented letters",
)

KIND = "machinetype "
OLD_KIND = "vmtype "


class VacOption(msgspec.Struct, frozen=True):
    """The value of an option, and where it is set."""

    text: str
    place: Place


VacSection = dict[str, VacOption]


class VacFiles(msgspec.Struct):
    """The merged content of all files."""

    sections: dict[str, VacSection] = msgspec.field(default_factory=dict)
    """The keys are names in lower case with single spaces, such as ``machinetype lhcb-prod``."""
    places: dict[str, Place] = msgspec.field(default_factory=dict)
    """Where each section begins."""
    problems: list[FileProblem] = msgspec.field(default_factory=list)


def read_vac_files(files: Iterable[SourceFile]) -> VacFiles:
    """Merge files, which are ordered from lowest to highest precedence."""
    read = VacFiles()
    for file in files:
        if len(file.data) > FILE_BYTES_MAX:
            text = f"the file is {len(file.data)} bytes, but the limit is {FILE_BYTES_MAX}"
            read.problems.append(
                FileProblem("file.too-large", text, "split the file", place=Place(file.name))
            )
        else:
            _VacReader(read, file.name).read(_decode(file, read.problems))
    common = read.sections.pop("default", {})
    read.sections = {name: {**common, **section} for name, section in read.sections.items()}
    return read


def _decode(file: SourceFile, problems: list[FileProblem]) -> str:
    """Decode a file. Vac accepted any bytes, so those that are not UTF-8 are read as Latin-1."""
    try:
        return decode_text(file.data)
    except UnicodeDecodeError:
        text = file.data.decode("utf-8-sig", _AS_LATIN_1)
    for number, line in enumerate(file.data.split(b"\n"), start=1):
        if line.decode(errors="ignore").encode() != line:
            problems.append(FileProblem.at(Place(file.name, number), "", _LATIN_1, fatal=False))
    return text


def _read_as_latin_1(error: UnicodeError) -> tuple[str, int]:
    """Decode invalid UTF-8 as Latin-1. This is an error handler for `bytes.decode`."""
    assert isinstance(error, UnicodeDecodeError)  # noqa: S101 (not used for encoding)
    return error.object[error.start : error.end].decode("latin-1"), error.end


_AS_LATIN_1 = "vacnet-latin-1"
codecs.register_error(_AS_LATIN_1, _read_as_latin_1)


class _VacReader:
    """Reads one file, and merges it into the earlier ones."""

    def __init__(self, into: VacFiles, name: str) -> None:
        self.into = into
        self.name = name
        self.section: VacSection | None = None
        self.option = ""
        """The option that an indented line continues."""

    def read(self, text: str) -> None:
        """Read the file's text line by line."""
        for number, line in enumerate(text.split("\n"), start=1):
            place = Place(self.name, number)
            if not strip_whitespace(line) or _COMMENT.match(line):
                continue
            if line[0].isspace() and self.section is not None and self.option:
                before = self.section[self.option]
                self.section[self.option] = VacOption(
                    f"{before.text}\n{strip_whitespace(line)}".strip(), before.place
                )
            elif header := _HEADER.match(line):
                self.begin(header[1], place)
            else:
                self.assign(line, place)

    def begin(self, title: str, place: Place) -> None:
        """Start a section, or continue one from an earlier file."""
        name = " ".join(title.lower().split())
        if name.startswith(OLD_KIND):
            name = KIND + name.removeprefix(OLD_KIND)
        self.section = self.into.sections.setdefault(name, {})
        self.option = ""
        self.into.places.setdefault(name, place)

    def assign(self, line: str, place: Place) -> None:
        """Read the line of an option. Any other line is reported as a problem."""
        found = _OPTION.match(line)
        if found is None or self.section is None:
            wrong = "is not an option" if found is None else "is above the first [section]"
            text = f"this line {wrong}, so it was not imported"
            remedy = "if you need it, add the setting to vacnet.toml"
            self.into.problems.append(FileProblem("vac.invalid-line", text, remedy, place=place))
            return
        self.option = found[1].lower()
        text = strip_whitespace(_COMMENT_BEHIND.sub(r"\1", found[2]))
        self.section[self.option] = VacOption("" if text == '""' else text, place)
