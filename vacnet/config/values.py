"""Declares settings: a `Setting` describes a field, and its `Check` converts a value or refuses it.

A check does not know the key or the file; its caller adds them to the message. Values in the site's files
must have the right type. Pipes are read with ``lenient=True``: Vac passed every value through ``str()``, so
real pipes contain ``"8"`` and ``"true"`` instead of numbers and booleans, and numbers instead of strings.

All values have a maximum length, and control characters are refused except for line breaks where a check
allows them. Vac passed a pipe's `container_command`, `tmp_binds` and image to a root shell. vacnet never
passes them to a shell, but still restricts them to harmless ASCII characters, in case there is a bug
elsewhere. The site's own files can contain more than pipes, such as paths on the host.
"""

from __future__ import annotations

import functools
import math
import re
from collections.abc import Callable, Iterable, Mapping
from types import MappingProxyType
from typing import Any, Literal

import msgspec
from msgspec.structs import replace

from vacnet.config.text import (
    SIZE_FORM,
    WHITESPACE,
    format_size,
    from_compose_size,
    parse_size,
    strip_whitespace,
)

Form = Mapping[str, object]
"""JSON Schema for the values that a pipe can have. Keywords only apply to values of their own type."""
NO_FORM: Form = MappingProxyType({})

TEXT_MAX = 4096
"""Maximum length of most values. Longer content belongs in user_data files."""

HIDDEN = "(not shown)"

_NUMBER = re.compile(r"[+-]?[0-9]{1,15}(?:\.[0-9]{0,15})?(?:[eE][+-]?[0-9]{1,2})?", re.ASCII)


def _anchored_pattern(*forms: str) -> str:
    """Build a regular expression for JSON Schema that must match the whole string."""
    return f"^(?:{'|'.join(forms)})$"


_NUMBER_FORM = _anchored_pattern(_NUMBER.pattern)
_TRUTH = "[Tt][Rr][Uu][Ee]|[Ff][Aa][Ll][Ss][Ee]"
_TRUTHS: Mapping[str, bool] = MappingProxyType({"true": True, "false": False})


_CONTROL = re.compile(r"[\x00-\x08\x0b-\x1f\x7f-\x9f\ud800-\udfff\u2028-\u202e\u2066-\u2069]")
"""Invalid characters, and those that move the cursor or change the writing direction. Emoji need joiners."""


class RefusedError(Exception):
    """The value is not what the check expects."""

    def __init__(self, why: str = "") -> None:
        """`why` can add a detail to the message, after what is expected."""
        super().__init__(why)
        self.why = why


Part = Literal["name", "value", "item"]
"""The name or the value of an entry in a table, or an item in a list."""


class RefusedPartError(RefusedError):
    """One part of a table or list is not what the check expects."""

    def __init__(self, part: Part, shown: object, expected: str) -> None:
        """`shown` is the entry's name or the item, and `expected` completes "SHOWN is not ..."."""
        super().__init__()
        self.part = part
        self.shown = shown
        self.expected = expected


def _convert_part(part: Part, shown: object, value: object, check: Check) -> object:
    """Convert a part's value; if it is refused, the error names the part."""
    try:
        return check(value)
    except RefusedError as refused:
        raise RefusedPartError(part, shown, f"{check.expected}{refused.why}") from None


def as_text(value: object) -> object:
    """Convert an integer in a pipe to a string, and strip whitespace; other values are returned unchanged."""
    return strip_whitespace(str(value)) if isinstance(value, str) or type(value) is int else value


class Check(msgspec.Struct, frozen=True, eq=False):
    """Checks and converts one kind of value."""

    expected: str
    """Completes "VALUE is not ..." for an admin."""
    convert: Callable[[object], object]
    """Returns the converted value, or raises `RefusedError`."""
    from_pipe: Callable[[object], object] = as_text
    """Called before `convert` for values from pipes, which often have the wrong type."""
    mask: Callable[[str], str] | None = None
    """For secrets: returns what `vacnet config show` prints instead. Messages never show the value."""
    entry: Check | None = None
    """For tables: the check for a single entry, which Vac sets with a key of its own."""
    form: Form = NO_FORM
    summary: str = ""
    """What `docs/reference/settings.md` says in place of `expected`, if that has rules that few people run
    into."""
    limits: tuple[float, float] | None = None
    """For numbers: the least and the greatest, which `docs/reference/settings.md` gives in the unit of the
    key."""
    is_size: bool = False
    """The value is written as ``"2 GiB"``, and stored in bytes."""

    def __call__(self, value: object, *, lenient: bool = False) -> object:
        """Check and convert a value. With `lenient`, strings are accepted for numbers and so on, as in pipes.

        Raises:
            RefusedError: the value is not what is expected.
        """
        return self.convert(self.from_pipe(value) if lenient else value)

    def called(self, summary: str) -> Check:
        """Return the same check with other words for the page of settings. Messages keep `expected`."""
        return replace(self, summary=summary)

    def accepts(self, value: object) -> bool:
        """Whether a value from the site's files is valid."""
        try:
            self.convert(value)
        except RefusedError:
            return False
        return True


class Setting(msgspec.Struct, frozen=True, eq=False):
    """A setting, as metadata of its field: `name: Annotated[TYPE, Setting(CHECK)] = DEFAULT`.

    The reader, `vacnet config show`, `vacnet config import`, the JSON Schema of pipes and
    `docs/reference/settings.md` are derived from this, the default and the field's docstring. Limits should
    be generous: they only catch mistakes, such as milliseconds instead of seconds.
    """

    check: Check
    key: str = ""
    """The name in files, if it is not the name of the field."""
    alias: str = ""
    """Another name that is accepted in files."""
    prefix: str = ""
    """For tables: each entry can also be set with a key of its own, which begins with this."""
    vac: tuple[str, ...] = ()
    """The names in Vac 3, highest precedence first. A target option needs them only if they differ."""
    required: bool = False
    """It usually has to be set, so messages do not suggest removing it."""
    restart: bool = False
    """A running factory cannot change it."""
    pipe: Check | bool = False
    """Target options: whether pipes can set it, or a stricter check for them."""
    vital: bool = False
    """Target options: if a pipe's value is invalid, the target is left out instead of using a default."""
    from_factory: bool = False
    """Target options: the default is the field of the same name in `[factory]`, and can differ by host."""
    follows: str = ""
    """Target options: the option from which `layers` computes the default."""
    in_digest: bool = True
    """Target options: whether factories compare it. They never do while it has its built-in value."""
    field: str = ""
    """Filled in by `declared_in`."""


def declared_in(kind: type[msgspec.Struct]) -> Mapping[str, Setting]:
    """Return the settings of a struct by key, in the order of its fields.

    The struct's module must not postpone its annotations, because evaluating them later slows every command.
    """
    return {
        setting.key or name: replace(setting, key=setting.key or name, field=name)
        for name, annotation in kind.__annotations__.items()
        for setting in getattr(annotation, "__metadata__", ())
    }


# --- checks -----------------------------------------------------------------------------------------


def accept(
    expected: str,
    is_good: Callable[[Any], bool],
    from_pipe: Callable[[object], object] = as_text,
    form: Form = NO_FORM,
) -> Check:
    """Check a value with a predicate, without converting it."""

    def convert(value: object) -> object:
        if not is_good(value):
            raise RefusedError
        return value

    return Check(expected, convert, from_pipe, form=form)


def integer(low: int, high: int) -> Check:
    """Check for an integer in a range."""

    def from_pipe(value: object) -> object:
        found = _number(value)
        return int(found) if isinstance(found, float) and found.is_integer() else value

    form = {"type": ["integer", "string"], "minimum": low, "maximum": high, "pattern": _NUMBER_FORM}
    check = accept(
        f"a whole number from {low} to {high}", lambda v: type(v) is int and low <= v <= high, from_pipe, form
    )
    return replace(check, summary="a whole number", limits=(low, high))


def at_least(least: int, high: int) -> Check:
    """Check for an integer. Smaller numbers in pipes are raised to `least`, because Vac accepted even 0."""
    check = integer(least, high)

    def from_pipe(value: object) -> object:
        found = check.from_pipe(value)
        return max(found, least) if type(found) is int and found >= 0 else found

    return replace(check, from_pipe=from_pipe, form={**check.form, "minimum": 0})


def number(low: float, high: float) -> Check:
    """Check for a finite number in a range."""

    def convert(value: object) -> float:
        if isinstance(value, bool) or not isinstance(value, int | float):
            raise RefusedError
        if not math.isfinite(value) or not low <= value <= high:
            raise RefusedError
        return float(value)

    form = {"type": ["number", "string"], "minimum": low, "maximum": high, "pattern": _NUMBER_FORM}
    expected = f"a number from {low:.10g} to {high:.10g}"
    return Check(expected, convert, _number, form=form, summary="a number", limits=(low, high))


def _number(value: object) -> object:
    """Convert a string in a pipe to a number; other values are returned unchanged."""
    text = strip_whitespace(value) if isinstance(value, str) else ""
    return float(text) if _NUMBER.fullmatch(text) else value


def boolean() -> Check:
    """Check for true or false."""
    return accept(
        "true or false",
        lambda value: isinstance(value, bool),
        lambda value: _TRUTHS.get(str(as_text(value)).lower(), value),
        {"type": ["boolean", "string"], "pattern": _anchored_pattern(_TRUTH)},
    )


def size(low: int, high: int, *, in_pipe: bool = False) -> Check:
    """Check for a size such as ``"2 GiB"``, and convert it to bytes.

    A pipe cannot use Compose's units, because older factories that read the same pipe would ignore them.
    """

    def convert(value: object) -> int:
        count = parse_size(value if in_pipe else from_compose_size(value)) if isinstance(value, str) else None
        if count is None or not low <= count <= high:
            raise RefusedError
        return count

    limits = f"from {format_size(low)} to {format_size(high)}"
    form = {"type": "string", "pattern": _anchored_pattern(SIZE_FORM)}
    expected = f'a valid size with a unit, such as "2 GiB" ({limits})'
    return Check(expected, convert, form=form, summary='a size such as `"2 GiB"`', is_size=True)


def pattern(expected: str, *forms: str, longest: int = TEXT_MAX) -> Check:
    """Check for a string that matches one of several regular expressions completely.

    Args:
        expected: Describes the expressions to an admin.
        forms: The expressions, in ASCII mode.
        longest: Maximum length in bytes, which is how the kernel counts.
    """
    # Compiled when first used, because most commands check only a few settings.
    compiled = functools.cache(lambda: re.compile("|".join(f"(?:{form})" for form in forms), re.ASCII))

    def is_good(value: object) -> bool:
        if not isinstance(value, str) or len(value.encode(errors="replace")) > longest:
            return False
        return compiled().fullmatch(value) is not None

    return accept(
        expected, is_good, form={"type": "string", "pattern": _anchored_pattern(*forms), "maxLength": longest}
    )


def hexadecimal(digits: int) -> Check:
    """Check for hexadecimal digits, and convert them to lower case: Windows shows them in capitals."""
    check = pattern("", rf"[0-9A-Fa-f]{{{digits}}}")
    return Check(f"{digits} hexadecimal digits", lambda value: str(check(value)).lower(), form=check.form)


def line(longest: int = TEXT_MAX) -> Check:
    """Check for one line of printable text."""
    return accept(
        f"one line of at most {longest} printable characters",
        lambda value: isinstance(value, str) and len(value) <= longest and value.isprintable(),
        form={"type": "string", "maxLength": longest},
    ).called("a line of text")


def lines(longest: int = TEXT_MAX) -> Check:
    """Check for text that can have several lines.

    Characters that Windows and web pages add are removed: CR before LF, and unusual whitespace at both ends.
    """

    def convert(value: object) -> str:
        text = value.replace("\r\n", "\n").strip(WHITESPACE) if isinstance(value, str) else None
        if text is None or len(text) > longest:
            raise RefusedError
        if found := _CONTROL.search(text):
            line = text.count("\n", 0, found.start()) + 1
            raise RefusedError(f", but has U+{ord(found[0]):04X} in line {line}")
        return text

    return Check(
        f"text of at most {longest} characters (no control characters)",
        convert,
        form={"type": "string", "maxLength": longest},
    )


def choice(options: Iterable[str], aliases: Mapping[str, str] = MappingProxyType({})) -> Check:
    """Check for one of several words, such as the members of an enumeration."""
    values = {**{str(option): option for option in options}, **aliases}

    def convert(value: object) -> object:
        if not isinstance(value, str) or value not in values:
            raise RefusedError
        return values[value]

    def from_pipe(value: object) -> object:
        return strip_whitespace(value).lower() if isinstance(value, str) else value

    *others, last = (f"`{word}`" for word in values)
    check = Check("one of " + ", ".join(values), convert, from_pipe, form={"enum": list(values)})
    return check.called(f"{', '.join(others)} or {last}")


def list_of(each: Check, most: int, least: int = 0) -> Check:
    """Check for a list of strings, or one string with words separated by spaces, as in Vac."""

    def convert(value: object) -> tuple[object, ...]:
        items = value.split() if isinstance(value, str) else value
        if not isinstance(items, list) or not least <= len(items) <= most:
            raise RefusedError
        return tuple(dict.fromkeys(_convert_part("item", item, item, each) for item in items))

    def from_pipe(value: object) -> object:
        items = strip_whitespace(value).split() if isinstance(value, str) else value
        return [each.from_pipe(item) for item in items] if isinstance(items, list) else value

    many = f"{least} to {most}" if least else f"at most {most}"
    form = {"type": ["array", "string"], "items": each.form, "minItems": least, "maxItems": most}
    check = Check(f"{each.expected}, or a list of {many} such values", convert, from_pipe, form=form)
    return check.called(f"a list, each {each.summary or each.expected}")


def table(names: str, names_expected: str, each: Check, most: int) -> Check:
    """Check for a table with free names. Entries are sorted, so that their order makes no difference.

    Args:
        names: A regular expression for the names.
        names_expected: Describes the expression to an admin.
        each: The check for every value.
        most: The maximum number of entries.
    """

    def convert(value: object) -> Mapping[str, object]:
        if not isinstance(value, Mapping) or len(value) > most:
            raise RefusedError
        for name in value:
            if not isinstance(name, str) or not re.fullmatch(names, name, re.ASCII):
                raise RefusedPartError("name", name, names_expected)
        converted = {name: _convert_part("value", name, value[name], each) for name in sorted(value)}
        return MappingProxyType(converted)

    def from_pipe(value: object) -> object:
        if not isinstance(value, Mapping):
            return value
        return {name: each.from_pipe(inner) for name, inner in value.items()}

    expected = f"a table of at most {most} entries (name: {names_expected}; value: {each.expected})"
    form = {
        "type": "object",
        "propertyNames": {"pattern": _anchored_pattern(names)},
        "additionalProperties": each.form,
        "maxProperties": most,
    }
    summary = f"a table in which each value is {each.summary or 'a string'}"
    return Check(expected, convert, from_pipe, mask=each.mask, entry=each, form=form, summary=summary)


def named_values(each: Check) -> Check:
    """Check for a table of values that payloads look up by name."""
    return table(r"[a-z0-9_]{1,64}", "1 to 64 lower-case letters, digits or underscores", each, 256)


def exit_codes() -> Check:
    """Check for ``{ "0" = 200, "3" = 300 }``, and convert the exit codes to numbers."""
    names = r"[0-9]|[1-9][0-9]|1[0-9]{2}|2[0-4][0-9]|25[0-5]"
    codes = table(names, "an exit code from 0 to 255", integer(100, 999), 64)

    def convert(value: object) -> Mapping[int, object]:
        return MappingProxyType({int(code): outcome for code, outcome in dict(codes(value)).items()})  # type: ignore[call-overload] # a table

    expected = 'a table of exit codes (0 to 255) and their outcomes (100 to 999), such as { "0" = 200 }'
    return replace(codes, expected=expected, convert=convert).called(
        'a table such as `{ "0" = 200, "3" = 300 }`'
    )


def as_word(check: Check) -> Check:
    """Also accept booleans and whole numbers, as the text that they are written with."""

    def convert(value: object) -> object:
        if isinstance(value, float | Mapping):  # TOML reads 22.10 as 22.1, and `a.b = 1` as a table
            raise RefusedError(" (a name or value with a dot needs quotes)")
        return check(str(value).lower() if isinstance(value, int) else value)

    return replace(check, convert=convert, form={**check.form, "type": ["string", "boolean", "integer"]})


def secret(check: Check) -> Check:
    """Hide the value in messages and in `vacnet config show`."""
    return replace(check, mask=lambda _: HIDDEN)


def secret_text(longest: int) -> Check:
    """Check for text that may be secret. Like Vac, it accepts numbers, and in pipes also booleans."""
    text = lines(longest)

    def convert(value: object) -> object:
        is_number = isinstance(value, int | float) and not isinstance(value, bool)
        return text(str(value) if is_number else value)

    def from_pipe(value: object) -> object:
        return str(value) if isinstance(value, bool) else value

    form = {**text.form, "type": ["string", "number", "boolean"]}
    return secret(Check(text.expected, convert, from_pipe, form=form))


def or_empty(check: Check) -> Check:
    """Accept an empty string as well, for keys whose built-in value is empty."""

    def convert(value: object) -> object:
        return value if value == "" else check.convert(value)

    form = {"anyOf": [{"const": ""}, check.form]}
    return replace(check, convert=convert, form=form)
