"""Blocks of a page that a test runs.

In a page's fenced blocks the first word is the language, and the rest says what a test does with it:
`file=PATH` writes the block to a file, `tested` runs it as a shell script, `until=PATTERN` runs it again
until its output matches; `on=HOST` says on which of several hosts, if not on the first. A block without any
of these is for reading.
"""

from __future__ import annotations

import re
from collections.abc import Iterator
from dataclasses import dataclass
from pathlib import Path

EVERY_HOST = "every"
_FENCE = re.compile(
    r"^```(\w+) +(tested|file=\S+)(?: +on=(\w+))?(?: +until=([^\n]*))?\n(.*?)^```$", re.MULTILINE | re.DOTALL
)
_ANY_BLOCK = re.compile(r"^```.*?^```$", re.MULTILINE | re.DOTALL)

ROOT = Path(__file__).parents[3]
GENERATED = ("settings", "events", "metrics", "json")

MANUAL = sorted(
    page
    for page in ROOT.glob("docs/*/*.md")
    if page.parent.name != "development" and page.stem not in GENERATED
)
"""The pages for users that are written by hand."""


@dataclass(frozen=True, slots=True)
class Block:
    """One block."""

    text: str
    file: str = ""
    until: str = ""
    host: str = ""
    before: str = ""
    """The paragraph before it: what a reader of the rendered page sees."""
    section: str = ""


def prose_of(page: Path) -> str:
    """Return a page without its fenced blocks."""
    return _ANY_BLOCK.sub("", page.read_text())


def blocks_of(page: Path) -> Iterator[Block]:
    """Yield the blocks of a page that a test runs, in their order."""
    whole = page.read_text()
    for found in _FENCE.finditer(whole):
        _, what, host, until, text = found.groups(default="")
        prose = _ANY_BLOCK.sub("", whole[: found.start()]).strip()
        file = what.removeprefix("file=") if what != "tested" else ""
        section = prose.rpartition("\n## ")[2].partition("\n")[0]
        yield Block(text, file, until.strip(), host, prose.rpartition("\n\n")[2], section)
