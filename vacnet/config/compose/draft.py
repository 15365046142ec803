"""The target that an import is writing: its options, its variables, and the notes for the admin."""

from __future__ import annotations

import re
import textwrap
from itertools import count, starmap

import msgspec

from vacnet.config.compose.project import KeyPath, Project, Service
from vacnet.config.file_problems import FileProblem, Place
from vacnet.config.options import OPTIONS
from vacnet.config.show import toml_text
from vacnet.config.text import clean
from vacnet.config.variables import NAME, VALUE_MAX
from vacnet.problems import Problem

NOT_CARRIED = "compose.not-carried"
CHANGED = "compose.changed"
HOST_ONLY = "compose.this-host-only"
_WIDTH = 100
_TO_DO = "To do, before any worker starts:"
_ON_THIS_HOST = "What works only on this host:"
_OTHERS = "What is different from Compose:"
_ESCAPES = str.maketrans({"\\": r"\\", '"': r"\"", "$": r"\$", "\n": r"\n", "\r": r"\r"})


class Disabled(msgspec.Struct, frozen=True):
    """A value, or an item of a list, that is written as a comment."""

    value: object


class Draft:
    """What has been converted so far."""

    def __init__(self, project: Project, service: str, file: str) -> None:
        self.project = project
        self.service = Service(project, service)
        self.options: dict[str, object] = {}
        self.variables: dict[str, str] = {}
        self.notes: list[FileProblem] = []
        self._place = Place(file)
        self._numbers = count(2)
        """For the names of further variables with secrets."""

    def note(self, path: KeyPath, code: str, text: str, remedy: str, *, blocks: bool = False) -> None:
        """With `blocks`, workers may fail their jobs or be less safe, so they wait for the admin."""
        problem = Problem(code, text, remedy)
        self.notes.append(FileProblem.at(self._place, self.service.dotted(path), problem, fatal=blocks))

    def accepts(self, path: KeyPath, option: str, value: object) -> bool:
        """Return whether an option can have a value, and add a note if it cannot."""
        check = OPTIONS[option].check
        if not (is_valid := check.accepts(value)):
            text = f"this value cannot be used for {option}, which must be {check.expected}"
            self.note(path, NOT_CARRIED, text, f"set {option} yourself", blocks=True)
        return is_valid

    def set(self, path: KeyPath, option: str, value: object) -> None:
        if value is not None and self.accepts(path, option, value):
            self.options[option] = value

    def append(self, path: KeyPath, option: str, item: str, *, is_disabled: bool = False) -> None:
        if self.accepts(path, option, [item]):
            items = self.options.setdefault(option, [])
            assert isinstance(items, list)  # noqa: S101 (only this method sets such options)
            items.append(Disabled(item) if is_disabled else item)

    def proposed(self, option: str) -> object:
        """Return an option's value, even if it is commented out; None if there is none."""
        value = self.options.get(option)
        return value.value if isinstance(value, Disabled) else value

    def set_variable(self, name: str, value: str) -> None:
        if len(value.encode()) > VALUE_MAX:
            text = f"a variable can have at most {VALUE_MAX} bytes"
            remedy = "pass this value in a mounted file instead"
            self.note(("environment", name), NOT_CARRIED, text, remedy, blocks=True)
        elif re.fullmatch(NAME, name) and "\0" not in value:
            self.variables[name] = value
        else:
            text = "an environment file cannot hold this variable"
            remedy = "give it a name of letters, digits and _ . -, or set it in the image"
            self.note(("environment", name), NOT_CARRIED, text, remedy, blocks=True)

    def reference(self, secret: str, new_name: str) -> str:
        """Return `${NAME}` for a variable with this value. If there is none, add one."""
        same = (name for name, value in self.variables.items() if value == secret and name.isidentifier())
        name = next(same, "") or new_name
        while self.variables.setdefault(name, secret) != secret:
            name = f"{new_name}_{next(self._numbers)}"
        return f"${{{name}}}"

    @property
    def is_blocked(self) -> bool:
        return any(note.fatal for note in self.notes)

    def notes_text(self) -> str:
        """Return the notes as lists under headings, the most urgent first."""
        groups: dict[str, dict[str, list[str]]] = {_TO_DO: {}, _ON_THIS_HOST: {}, _OTHERS: {}}
        for note in self.notes:
            heading = _TO_DO if note.fatal else _ON_THIS_HOST if note.code == HOST_ONLY else _OTHERS
            key = note.key.removeprefix(self.service.dotted(())).lstrip(".")
            groups[heading].setdefault(note.message, []).append(key)
        lists = {heading: list(starmap(_list_item, keys.items())) for heading, keys in groups.items() if keys}
        return "\n".join("\n".join([heading, *items, ""]) for heading, items in lists.items())

    def settings_text(self, name: str) -> str:
        """Return the settings file. It has the notes too, because a terminal's output is soon gone."""
        origin = clean(f"Imported from the service {self.service.name} in {self._place.file}.")
        lines = [f"# {line}".rstrip() for line in f"{origin}\n\n{self.notes_text()}".splitlines()]
        share = "0  # change this to 1 when you have settled the list above" if self.is_blocked else "1"
        lines += ["", f"[targets.{name}]", f"target_share = {share}"]
        lines += (line for option, value in self.options.items() for line in _option_lines(option, value))
        return "\n".join([*lines, ""])

    def variables_text(self) -> str:
        return "".join(f"{name}={_quote(value)}\n" for name, value in self.variables.items())


def literal(text: str) -> str:
    """Keep vacnet from filling in what Compose has left for the worker."""
    return text.replace("$", "$$")


def _list_item(message: str, keys: list[str]) -> str:
    text = f"{', '.join(keys)}: {message}" if any(keys) else message
    return textwrap.fill(
        f"- {clean(text)}", _WIDTH, subsequent_indent="  ", break_long_words=False, break_on_hyphens=False
    )


def _option_lines(option: str, value: object) -> list[str]:
    if isinstance(value, Disabled):
        return [f"# {option} = {_toml(value.value)}"]
    if option == "mounts" and isinstance(value, list):
        items = (f"# {_toml(one.value)}" if isinstance(one, Disabled) else _toml(one) for one in value)
        return [f"{option} = [", *(f"    {item}," for item in items), "]"]
    return [f"{option} = {_toml(value)}"]


def _toml(value: object) -> str:
    if isinstance(value, dict):
        return f"{{ {', '.join(f'{key} = {_toml(inner)}' for key, inner in value.items())} }}"
    return toml_text("", value).replace("\x7f", r"\u007f")  # JSON allows that character, and TOML does not


def _quote(value: str) -> str:
    """Single quotes are easier to read and to edit, but cannot hold everything."""
    return f'"{value.translate(_ESCAPES)}"' if re.search(r"['\\\r\n]", value) else f"'{value}'"
