"""Validates tables: returns the converted values and a problem for every error.

A message says in one line what is wrong, what was expected and what to do. All errors are reported, not only
the first. Vac's spellings (aliases, and keys such as ``user_data_option_XXX``) are converted to canonical
names here and nowhere else. `settings` knows what the sections mean.
"""

from __future__ import annotations

import difflib
import json
import re
from collections.abc import Iterable, Iterator, Mapping, Sequence
from types import MappingProxyType

import msgspec

from vacnet.config.file_problems import FileProblem, Place
from vacnet.config.options import (
    ALIASES,
    ENTRY_PREFIXES,
    HOST_SETTINGS,
    OPTIONS,
    PIPE_SETTINGS,
    SECTIONS,
    SITE_CHECKS,
)
from vacnet.config.patterns import TARGET_NAME
from vacnet.config.toml import MergedToml, Path
from vacnet.config.values import HIDDEN, Check, RefusedError, RefusedPartError
from vacnet.passwords import without_leading_password, without_password

Values = dict[str, object]

SHOWN_MAX = 120
"""Longer values are shortened in messages, so that a message with file, key and reason fits on two lines."""

PROBLEMS_MAX = 1000
"""Maximum number of errors reported. With more, this is the wrong file, and finding remedies takes time."""
NAMES_MAX = 20
"""If there are more valid names than this, messages do not list them."""

CORRECT_OR_REMOVE = "correct the value, or remove the setting to use the default"
CORRECT_VALUE = "correct the value"
CORRECT_NAME = "correct the name, or remove it"

SECRET_FORMS = (
    re.compile(r"\beyJ[\w-]+\.[\w-]+\.[\w-]*"),
    re.compile(r"-----BEGIN [A-Z ]*PRIVATE KEY-----.*?(?:-----END [A-Z ]*-----|\Z)", re.DOTALL),
)
"""JSON Web Tokens and private keys, which are hidden whatever the key is called."""
KEY_FORM = re.compile(r"(?<!sha256:)\b[0-9a-fA-F]{64}\b")
"""Space keys. Checksums look the same."""


def _without_secrets(value: object, *, in_table: bool) -> object:
    """Mask secrets in a value. In a misplaced table, any string could be a secret, so all are hidden."""
    if isinstance(value, Mapping):
        return {_mask(str(name)): _without_secrets(inner, in_table=True) for name, inner in value.items()}
    if isinstance(value, list):
        return [_without_secrets(inner, in_table=in_table) for inner in value]
    if not isinstance(value, str):
        return value
    return "…" if in_table else _mask(value)


def _mask(text: str) -> str:
    for form in (*SECRET_FORMS, KEY_FORM):
        text = form.sub(HIDDEN, text)
    return without_leading_password(without_password(text))


def show_value(value: object) -> str:
    """Format a value for a message: as JSON on one line, shortened and without secrets.

    So a hostile pipe can neither flood the log nor write control characters to it.
    """
    if callable(written := getattr(value, "isoformat", None)):  # TOML writes dates and times without quotes
        return str(written())
    try:
        value = _without_secrets(value, in_table=False)
        text = json.dumps(value, default=str, ensure_ascii=False)
    except RecursionError:
        return "a value nested too deeply"
    if not text.isprintable():
        text = json.dumps(value, default=str)
    return text if len(text) <= SHOWN_MAX else text[: SHOWN_MAX - 1] + "…"


def _names_in_vac() -> Iterator[tuple[str, str]]:
    for full_key, setting in (*HOST_SETTINGS.items(), *OPTIONS.items()):
        section, _, key = full_key.rpartition(".")
        yield from ((old, f"{key} in [{section}]" if section else key) for old in setting.vac if old != key)


NAMES_IN_VAC = dict(_names_in_vac()) | {
    "settings": "[space] and [factory]",
    "machinetype": "[targets.NAME]",
    "vmtype": "[targets.NAME]",
    "vacuum_pipe": "[pipes.PREFIX]",
    "factories": "the peers file",
    "mb_per_processor": 'memory_per_processor = "2 GiB"',
    "hs06_per_processor": "benchmark = { HS06 = 10.0 } in [factory]",
}
"""Names in Vac 3, and what to use instead."""
NAMES_IN_COMPOSE = {
    "env": "environment",
    "env_file": "environment_file",
    "image": "root_image",
    "stop_grace_period": "grace_seconds",
    "mem_limit": "memory_per_processor",
    "networks": "network",
    "user": "container_user",
    "volumes": "mounts",
    "working_dir": "working_directory",
}


def unknown_name(
    place: Place, key: str, what: str, known: Iterable[str], effect: str = "", *, fatal: bool = True
) -> FileProblem:
    """Report an unknown name, and suggest the name that was probably meant.

    Args:
        place: Where the name is written.
        key: Its dotted key, which ends with the name.
        what: What the name should have been, such as ``key in [factory]``.
        known: All valid names.
        effect: What happens to the value. If empty, the message asks for the name to be corrected.
        fatal: As in `FileProblem`.
    """
    name = key.rpartition(".")[2]
    names = sorted(known)
    near = difflib.get_close_matches(name, names, n=1, cutoff=0.6)
    if NAMES_IN_COMPOSE.get(name) in names:
        near = [NAMES_IN_COMPOSE[name]]
    ending = effect or CORRECT_NAME
    if name in NAMES_IN_VAC:
        hint = f"use {NAMES_IN_VAC[name]} instead of Vac's `{name}`"
        remedy = f"{hint}; {effect}" if effect else hint
    elif near:
        remedy = f"did you mean `{near[0]}`? {ending[0].upper()}{ending[1:]}"
    elif len(names) <= NAMES_MAX:
        remedy = f"expected {', '.join(f'`{name}`' for name in names)}; {ending}"
    else:
        remedy = ending
    return FileProblem(UNKNOWN_KEY, f"unknown {what}", remedy, place=place, key=key, fatal=fatal)


# --- one table --------------------------------------------------------------------------------------


UNKNOWN_KEY = "key.unknown"
INVALID_NAME = "name.invalid"
_PARTS = {"name": "the name ", "value": "the value of ", "item": ""}


class KeyFault(msgspec.Struct, frozen=True):
    """An error in one key. The caller adds the place and the remedy, which depend on the kind of file."""

    key: str
    """The key as written."""
    code: str
    text: str = ""
    """``VALUE is not EXPECTED``; empty for an unknown key."""


class ParsedTable(msgspec.Struct, frozen=True):
    """The result of reading one table."""

    values: Values
    """Converted values by canonical name."""
    written: Mapping[str, str]
    """The key as written, by canonical name (``user_data_options.XXX`` for an entry)."""
    faults: tuple[KeyFault, ...]


def read_section(
    table: Mapping[str, object], checks: Mapping[str, Check], *, lenient: bool = False
) -> ParsedTable:
    """Convert the values of a table, and find all errors in it.

    Args:
        table: The parsed table.
        checks: The check for each key.
        lenient: Accept strings for numbers and so on, as in pipes.
    """
    values: Values = {}
    written: dict[str, str] = {}
    faults: list[KeyFault] = []
    for key, value in table.items():
        name, given = canonical(key, value)
        check = checks.get(name)
        if check is None:
            faults.append(KeyFault(key, UNKNOWN_KEY))
            continue
        try:
            converted = check(given, lenient=lenient)
        except RefusedError as refused:
            faults.append(_key_fault(key, value, check, refused, is_entry=given is not value))
            continue
        values[name] = merge_value(name, values.get(name), converted)
        written[name] = key
        if name in ENTRY_PREFIXES and isinstance(given, Mapping):
            written |= {f"{name}.{entry}": f"{key}.{entry}" if key == name else key for entry in given}
    return ParsedTable(values, written, tuple(faults))


def _key_fault(key: str, value: object, check: Check, refused: RefusedError, *, is_entry: bool) -> KeyFault:
    """Describe why a value was refused. With `is_entry`, the key sets a single entry of a table."""
    if isinstance(refused, RefusedPartError) and not (is_entry and refused.part == "value"):
        text = f"{_PARTS[refused.part]}{show_value(refused.shown)} is not {refused.expected}"
        return KeyFault(key, INVALID_NAME if refused.part == "name" else "value.invalid", text)
    shown = "the value (not shown here)" if check.mask else show_value(value)
    if type(value) is int and check.accepts(str(value)):
        return KeyFault(key, "value.needs-quotes", f"{shown} needs quotes")
    meant = check.from_pipe(value)
    if isinstance(value, str) and isinstance(meant, int | float) and check.accepts(meant):
        return KeyFault(key, "value.has-quotes", f"{shown} must not have quotes")
    expected = (check.entry if is_entry and check.entry else check).expected
    return KeyFault(key, "value.invalid", f"{shown} is not {expected}{refused.why}")


def canonical(key: str, value: object = None) -> tuple[str, object]:
    """Convert Vac's spelling of a key, and its value, to the canonical form."""
    for name, prefix in ENTRY_PREFIXES.items():
        if key.startswith(prefix) and key != name:
            return name, {key.removeprefix(prefix): value}
    return ALIASES.get(key, key), value


def merge_value(name: str, below: object, above: object) -> object:
    """Combine the values of two layers: tables of named entries are merged, otherwise `above` counts."""
    is_merged = name in ENTRY_PREFIXES or (name == "environment" and above)  # `{}` clears it
    if is_merged and isinstance(below, Mapping) and isinstance(above, Mapping):
        return MappingProxyType({**below, **above})
    return above


# --- all files --------------------------------------------------------------------------------------


class Reader(msgspec.Struct):
    """Reads sections from the merged files, and collects problems and places."""

    merged: MergedToml
    main_file: str
    """The file named in messages about missing keys."""
    problems: list[FileProblem] = msgspec.field(default_factory=list)
    places: dict[str, Place] = msgspec.field(default_factory=dict)

    def place(self, path: Path) -> Place:
        """Return where a path is set, or the main file if it is not set."""
        place = self.merged.place(path)
        return place if place.file else Place(self.main_file)

    def table(self, path: Path) -> Mapping[str, object]:
        """Return the table at a path, empty if it is missing. Any other value is reported as a problem."""
        value: object = self.merged.table
        for key in path:
            value = value.get(str(key), {}) if isinstance(value, dict) else {}
        if isinstance(value, dict):
            return value
        remedy = f"write a [{dotted(path)}] section instead, or remove this setting"
        self.add_problem(path, "section.not-a-table", f"{show_value(value)} is not a table", remedy)
        return {}

    def section(self, path: Path, checks: Mapping[str, Check], tables: Sequence[str] = ()) -> Values:
        """Read and convert the values at a path, except those in `tables`, which are read separately."""
        own = {key: value for key, value in self.table(path).items() if key not in tables}
        read = read_section(own, checks)
        room = max(1, PROBLEMS_MAX - len(self.problems))  # at least one, to show that the section is invalid
        self.problems += [self._problem(path, fault, (*checks, *tables)) for fault in read.faults[:room]]
        for name, key in read.written.items():
            self.places[dotted((*path, name))] = self.place((*path, *key.split(".")))
        return read.values

    def _problem(self, path: Path, fault: KeyFault, known: Sequence[str]) -> FileProblem:
        """Add the place and a remedy to a fault in the table at a path."""
        place = self.place((*path, fault.key))
        key = dotted((*path, fault.key))
        if fault.code == INVALID_NAME:
            return FileProblem(fault.code, fault.text, CORRECT_NAME, place=place, key=key)
        if fault.code != UNKNOWN_KEY:
            remedy = CORRECT_VALUE if _is_required(path, fault.key) else CORRECT_OR_REMOVE
            return FileProblem(fault.code, fault.text, remedy, place=place, key=key)
        what = f"key in [{dotted(path)}]" if path else "section or key"
        if sections := self.sections_with(canonical(fault.key)[0]):
            each = f"{fault.key}_per_processor"
            longer = [f"`{name}`" for name in known if name.endswith(f"_{fault.key}") or name == each]
            other = f"use {' or '.join(longer)}" if longer else "correct the name"
            remedy = f"move {fault.key} to {' or '.join(sections)}, or {other}"
            return FileProblem("key.misplaced", f"unknown {what}", remedy, place=place, key=key)
        return unknown_name(place, key, what, known)

    def sections_with(self, key: str) -> list[str]:
        """List the sections in which a key is valid, so that a message can suggest them all."""
        names = sorted(filter(None, SECTIONS), key=lambda name: "." in name)  # runtimes last
        sections = [f"[{name}]" for name in names if key in SECTIONS[name]]
        if key in SITE_CHECKS:
            sections.append("[targets.NAME]")
        if key in SECTIONS[""]:
            sections.append("the top of the file, above the first [section]")
        return sections

    def add_problem(self, path: Path, code: str, text: str, remedy: str = "") -> None:
        """Report a problem with the value at a path."""
        self.problems.append(FileProblem(code, text, remedy, place=self.place(path), key=dotted(path)))

    def names(self, path: Path, what: str) -> Iterator[str]:
        """Yield the names of the tables at a path, and report invalid names and other values."""
        for name, value in self.table(path).items():
            inner = (*path, name)
            self.places[dotted(inner)] = self.place(inner)
            if isinstance(value, list) and any(isinstance(part, dict) for part in value):
                remedy = f"write [{dotted(inner)}] instead, with single brackets"
                self.add_problem(inner, "section.is-a-list", "this is a list of tables", remedy)
            elif not isinstance(value, dict):
                text = f"this key belongs in [{dotted(path)}.NAME]"
                self.add_problem(inner, "key.misplaced", text, "move it there, or remove it")
            elif TARGET_NAME.accepts(name):
                yield name
            else:
                text = f"{show_value(name)} cannot be {what}: expected {TARGET_NAME.expected}"
                self.add_problem(inner, INVALID_NAME, text)


def _is_required(path: Path, key: str) -> bool:
    named = {"targets": OPTIONS, "pipes": PIPE_SETTINGS}.get(dotted(path[:1]))
    setting = named.get(key) if named else HOST_SETTINGS.get(dotted((*path, key)))
    return setting is not None and setting.required


def dotted(path: Path) -> str:
    """Format a path as in TOML: ``targets.atlas.user_data``."""
    return ".".join(str(part) for part in path)
