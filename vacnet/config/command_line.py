"""Reads a worker's command line: which programs it runs, and with which flags. Nothing is run.

The worker may be behind a wrapper (`env`, `gosu`, `bundle exec`) or in the script of `sh -c`, and an image's
entry point may add to the command. So a program counts wherever its name stands, and each word with a space
in it is also read as a script. Scripts in files are not seen.

A command may come from anybody's Compose file, so the time for all this grows only with its length.
"""

from __future__ import annotations

import re
from collections.abc import Iterator, Mapping, Sequence
from itertools import islice

import msgspec

from vacnet.config.variables import VariableError, expand

_DEPTH_MAX = 3
"""For scripts inside scripts."""
_MENTIONS_MAX = 8
"""How often one command may have a program's name, for example as a user, before it runs that program."""
_PRINTERS = frozenset({"echo", "printf"})
_BEFORE_PROGRAM = re.compile(r"(.*/)?(env|exec|run)|-m|-\w*c|.*=.*", re.DOTALL)

_SUBSTITUTION = r"\$\((?:[^()]|\((?:[^()]|\([^()]*+\))*+\))*+\)"
"""With up to three levels of brackets, as in `$(($(nproc) * 2))`."""
_PART = rf"""'[^']*+'|"(?:[^"\\]|\\.)*+"|\\.|{_SUBSTITUTION}|\$\{{[^{{}}]*+\}}|`[^`]*+`|[^ \t\r\n;&|()<>]"""
_TOKEN = re.compile(
    rf"#[^\n]*|[0-9&]?[<>][<>&|]*+[ \t]*+(?:{_PART})*+|(?P<end>[;&|()\n])|(?P<word>(?:{_PART})++)", re.DOTALL
)
"""A comment, a redirection, the end of a command, or a word."""
_QUOTING = re.compile(r"""'([^']*+)'|"((?:[^"\\]|\\.)*+)"|\\(.)|([^'"\\]++)""", re.DOTALL)


class Command(msgspec.Struct, frozen=True):
    """One command of a command line. A word with `$` has a value that is not known."""

    words: tuple[str, ...]
    variables: Mapping[str, str] = {}
    """Those that are known. Their values may be secret, so messages quote none."""
    image: str = ""

    def places_of(self, *programs: str) -> list[int]:
        """Return the indexes of the words that name one of these programs, with or without a directory."""
        found = (at for at, word in enumerate(self.words) if word.rpartition("/")[2] in programs)
        return list(islice(found, _MENTIONS_MAX))

    def after(self, *programs: str) -> tuple[str, ...] | None:
        """Return the words after the first of these, such as `sidekiq` or `rq cron`; None if none is run."""
        for program in programs:
            name, *subcommand = program.split()
            for at in self.places_of(name):
                end = at + 1 + len(subcommand)
                if list(self.words[at + 1 : end]) == subcommand:
                    return self.words[end:]
        return None

    def number_in(self, word: str) -> int | None:
        """Return the whole number that a word is, or that its variables make of it; None if there is none."""
        filled = expand(word, self.variables) if _can_fill_in(word, self.variables) else ""
        return int(filled) if re.fullmatch("[0-9]{1,15}", filled) else None

    def is_subcommand(self, at: int) -> bool:
        """Return whether a word may belong to another program, as `rq` does in `flask rq worker`."""
        return at > 0 and "/" not in self.words[at] and not _BEFORE_PROGRAM.fullmatch(self.words[at - 1])


def find_commands(
    line: Sequence[str], variables: Mapping[str, str], image: str = "", *, fills_in: bool = False
) -> list[Command]:
    """Return the line itself, and then the commands of its scripts.

    Args:
        line: The program and its arguments.
        variables: Those of the worker.
        image: The image that the line runs in, if any.
        fills_in: Whether to fill the variables into scripts, as their shell will. Words may then be secret.
    """
    found = _with_scripts(tuple(line), variables if fills_in else None, _DEPTH_MAX)
    return [Command(words, variables, image) for words in found]


def is_script(word: str) -> bool:
    return " " in word or "\n" in word or "\t" in word


def _with_scripts(
    words: tuple[str, ...], variables: Mapping[str, str] | None, depth: int
) -> Iterator[tuple[str, ...]]:
    yield words
    for script in filter(is_script, words if depth else ()):
        for inner in _split_script(script, variables):
            if inner and inner[0] not in _PRINTERS:
                yield from _with_scripts(inner, None, depth - 1)


def _split_script(script: str, variables: Mapping[str, str] | None) -> Iterator[tuple[str, ...]]:
    if variables is not None and not _can_fill_in(script, variables):
        variables = None
    words: list[str] = []
    for token in _TOKEN.finditer(script.replace("\\\n", "")):
        if token["end"]:
            yield tuple(words)
            words = []
        elif token["word"]:
            words += _unquote(token["word"], variables)
    yield tuple(words)


def _can_fill_in(script: str, variables: Mapping[str, str]) -> bool:
    """This also limits the length of all words together."""
    try:
        expand(script, variables)
    except VariableError:
        return False
    return True


def _unquote(word: str, variables: Mapping[str, str] | None) -> list[str]:
    """Return what a shell makes of a word. Without quotes, a variable may hold several words, or none."""

    def fill(text: str) -> str:
        return expand(text, variables) if variables is not None and _can_fill_in(text, variables) else text

    if not re.search(r"""['"\\]""", word):
        filled = fill(word)
        return [word] if filled == word else filled.split()
    parts = (
        single + escaped + fill(bare + re.sub(r'\\(["\\$`])', r"\1", double))
        for single, double, escaped, bare in _QUOTING.findall(word)
    )
    return ["".join(parts)]


# --- flags ------------------------------------------------------------------------------------------


class Flags(msgspec.Struct, frozen=True):
    """What a program was given. A flag goes by the last of its names in the `Syntax`."""

    given: Mapping[str, Sequence[str]] = {}
    """The values of each flag, in their order."""
    arguments: tuple[str, ...] = ()

    def has(self, *flags: str) -> bool:
        """Return whether any of these was given."""
        return any(flag in self.given for flag in flags)

    def value(self, flag: str) -> str:
        """Return its last value, which is the one that counts; empty if it was not given."""
        return next(reversed(self.values(flag)), "")

    def values(self, flag: str) -> Sequence[str]:
        """Return all its values, for a flag that adds one each time."""
        return self.given.get(flag, ())


class Syntax:
    """The flags of a program, which `parse` reads as click, argparse and Ruby's OptionParser do.

    All take `--long A`, `--long=A`, `-x A` and `-xA`. Short flags can be joined, as in `-EB` or `-Bl info`.
    A flag that is not listed is taken to have a value. So list every flag without a value, and of the others
    only those that are looked at.
    """

    def __init__(
        self, *, switches: str = "", options: str = "", lists: str = "", abbreviates: bool = False
    ) -> None:
        """Each text has flags with spaces between them, and `/` between the names of one, as in `-x/--long`.

        Args:
            switches: The flags without a value.
            options: Those with one value.
            lists: Those that take all words up to the next flag. A later list replaces an earlier one.
            abbreviates: Whether the beginning of a long flag is enough, as it is for all but click.
        """
        self._switches = _by_name(switches)
        self._lists = _by_name(lists)
        self._known = self._switches | self._lists | _by_name(options)
        self._abbreviates = abbreviates

    def parse(self, words: Sequence[str], *, stops_at_argument: bool = False) -> Flags:
        """With `stops_at_argument`, the first argument is a subcommand, and all the rest are arguments."""
        given: dict[str, list[str]] = {}
        arguments: list[str] = []
        at = 0
        while at < len(words):
            word = words[at]
            at += 1
            if word == "--" or (stops_at_argument and not _is_flag(word)):
                arguments += words[at if word == "--" else at - 1 :]
                break
            if not _is_flag(word):
                arguments.append(word)
                continue
            for flag, attached in self._flags_in(word):
                following = self._values_from(flag, words, at) if attached is None else []
                at += len(following)
                if flag in self._lists:
                    given[flag] = []
                given.setdefault(flag, []).extend(following if attached is None else [attached])
        return Flags(given, tuple(arguments))

    def _flags_in(self, word: str) -> Iterator[tuple[str, str | None]]:
        """Yield each flag of a word, with its value if that is in the same word."""
        name, equals, value = word.partition("=")
        if name.startswith("--") or (len(name) > len("-x") and name in self._known):
            yield self._long_flag(name), value if equals else None
            return
        for at in range(1, len(word)):
            flag = self._known.get(f"-{word[at]}", f"-{word[at]}")
            if flag not in self._switches:
                yield flag, word[at + 1 :] or None
                return
            yield flag, None

    def _long_flag(self, name: str) -> str:
        if name in self._known or not self._abbreviates:
            return self._known.get(name, name)
        return next((flag for other, flag in self._known.items() if other.startswith(name)), name)

    def _values_from(self, flag: str, words: Sequence[str], at: int) -> Sequence[str]:
        if flag in self._switches:
            return ()
        if flag in self._lists:
            end = next((end for end in range(at, len(words)) if _is_flag(words[end])), len(words))
            return words[at:end]
        return [word for word in words[at : at + 1] if flag in self._known or not _is_flag(word)]


def _by_name(flags: str) -> dict[str, str]:
    return {name: flag.rpartition("/")[2] for flag in flags.split() for name in flag.split("/")}


def _is_flag(word: str) -> bool:
    return word.startswith("-") and word != "-"
