"""Reads Vacuum Pipes, in which virtual organisations publish their targets.

The format is ``{ "cache_seconds": int, "machinetypes": [ { "suffix": ..., option: value, ... }, ... ] }``
(HSF-TN-2016-04, and Vac 3.01 where that is not specific).

Pipes come from outside the site, so they are not trusted. Their size is checked before they are decoded. Each
entry is checked separately, and an invalid one only loses its own target. (In Vac, a single unknown
machine_model stopped the whole factory.) The site's own options override those of the pipe, and models and
images that the site does not allow are refused.

The `target_share` of the pipe's section is divided among its entries in proportion to their own shares.
Entries that are left out count as well, so that the division does not depend on what a single factory
supports.
"""

from __future__ import annotations

import re
from collections.abc import Iterator, Mapping
from fnmatch import fnmatchcase
from itertools import product

import msgspec

from vacnet.config.engines import Model
from vacnet.config.file_problems import FileProblem, Place
from vacnet.config.layers import Layer, base_layers, build_target, layer_at, stack
from vacnet.config.model import Target
from vacnet.config.options import ENTRY_PREFIXES, OPTIONS, PIPE_CHECKS
from vacnet.config.patterns import TARGET_NAME
from vacnet.config.reader import UNKNOWN_KEY, ParsedTable, canonical, read_section, show_value, unknown_name
from vacnet.config.site import PipeSource, Settings
from vacnet.config.text import WHITESPACE, decode_text, explain_decode_error, is_loopback, strip_whitespace
from vacnet.config.values import RefusedError, as_text, integer
from vacnet.problems import Problem

CACHE_SECONDS_DEFAULT = 3600
"""Vac's default, which all real pipes use."""
CACHE_SECONDS = integer(0, 7 * 86400)
CACHE_SECONDS_MIN = 5
"""Shorter times are raised to this. (Vac allowed 0.) Settings are not checked more often either."""

FAULTS_MAX = 50
"""Maximum number of errors reported for one entry, because a hostile pipe could have thousands."""
ENTRIES_MAX = 200
"""Maximum number of entries in a pipe. The largest real one has three, and sites have about 20 targets."""

MODEL_DEFAULT = Model.CERNVM3
"""The default for pipes, as in Vac. For targets in the site's own files, it is docker."""

_DISK = "disk_gb_per_processor"
_WEB_HOST = re.compile(r"https?://(\[[^]]*\]|[^:/?]*)")

ENTRY_LEFT_OUT = "the target is skipped until the pipe's publisher corrects this"
VALUE_IGNORED = "the value is ignored"
OPTION_IGNORED = "the option is ignored"


class ParsedPipe(msgspec.Struct, frozen=True, kw_only=True):
    """The content of a pipe."""

    targets: tuple[Target, ...] = ()
    quarantined: tuple[FileProblem, ...] = ()
    """Why entries were left out or keys ignored. Each `key` begins with a target's name."""
    left_out: tuple[str, ...] = ()
    """The names of targets that were left out."""
    cache_seconds: int = CACHE_SECONDS_DEFAULT
    error: Problem | None = None
    """Why the document is not a pipe."""
    problem: str = ""
    """Deprecated: `error` as text."""


def read_pipe(source: PipeSource, data: bytes, settings: Settings, *, shown_prefix: str = "") -> ParsedPipe:
    """Read a pipe's document.

    Args:
        source: The pipe's section in the settings.
        data: The document.
        settings: The factory's settings, with overrides and defaults for targets.
        shown_prefix: What remedies call the pipe's prefix, if they are not meant for a particular site.
    """
    document = read_document(data, settings.fetch.pipe_bytes_max, show_value(source.vacuum_pipe_url))
    if isinstance(document, Problem):
        return ParsedPipe(error=document, problem=str(document))
    return _PipeReader(source, settings, document, shown_prefix or source.prefix).read()


def may_use_local_addresses(source: PipeSource, settings: Settings) -> bool:
    """Whether a pipe may lead to loopback and link-local addresses: it is on this host, or the site says so.

    Only what the site wrote counts, because the publisher decides what the name of its server resolves to.
    """
    url = _WEB_HOST.match(source.vacuum_pipe_url.lower())
    if source.allow_local_addresses or url is None:
        return True
    host = url[1].strip("[]").removesuffix(".")
    return is_loopback(host) or host in {"localhost", settings.factory.name.lower()}


def possible_targets(settings: Settings) -> Iterator[Target]:
    """Yield what the site's settings would make of an entry of each model, whatever its pipes say today.

    `root_image` is empty where the pipe may choose it.
    """
    for source in settings.pipes:
        overridden = [name for name in settings.target_overrides if name.startswith(f"{source.prefix}-")]
        place = source.places.get("allow_machine_models", source.place)
        for name, model in product((source.prefix, *overridden), sorted(source.allow_machine_models)):
            entry = Layer({"machine_model": model, "root_image": ""}, {"machine_model": place})
            values, places = stack(_layers(source, settings, name, entry, 0.0))
            yield build_target(name, values, places, source.place, may_run_processes=True)[0]


def _layers(source: PipeSource, settings: Settings, name: str, entry: Layer, share: float) -> list[Layer]:
    """Return the layers of a target's definition, from lowest to highest precedence."""
    return [
        Layer({"machine_model": MODEL_DEFAULT}),
        *base_layers(settings, source.prefix, for_pipe=True),
        entry,
        layer_at(source.places, "", {**source.options, "target_share": share}),
        layer_at(settings.places, f"targets.{name}", settings.target_overrides.get(name, {})),
    ]


# --- the document -----------------------------------------------------------------------------------

_KEPT = re.compile(rf'"(?:[^"\\]+|\\.)*"?|[^"{WHITESPACE}]+', re.DOTALL)
"""Matches strings, and everything between them except unusual whitespace, which JSON parsers reject."""
_BYTE = re.compile(r" \(byte (\d+)\)")


def read_document(data: bytes, bytes_max: int, name: str) -> dict[str, object] | Problem:
    """Parse a document, or explain why it is not a pipe. The message begins with `name`."""
    if len(data) > bytes_max:
        remedy = "check the address, or raise pipe_bytes_max in [fetch]"
        return Problem("pipe.too-large", f"{name} is larger than {bytes_max} bytes", remedy)
    remedy = "check the address, or ask the publisher to correct the pipe"
    json = "".join(_KEPT.findall(decode_text(data, "replace")))
    if not json:
        return Problem("pipe.empty", f"{name} is empty", remedy)
    if json.lstrip()[:1] == "<":
        text = f"{name} is a web page (perhaps a login or error page), not a pipe"
        return Problem("pipe.web-page", text, "check the address")
    try:
        decode_text(data)
        document = msgspec.json.decode(json)
    except (msgspec.DecodeError, UnicodeError, RecursionError) as error:
        return Problem(
            "pipe.not-json", f"{name} is not valid JSON ({_explain_json_error(json, error)})", remedy
        )
    if not isinstance(document, dict) or not isinstance(document.get("machinetypes"), list):
        text = f'{name} is JSON but not a pipe, because it has no "machinetypes" list'
        return Problem("pipe.no-machinetypes", text, remedy)
    return document


def _explain_json_error(text: str, error: Exception) -> str:
    """Explain a syntax error, with its line and the character there, which may be invisible."""
    if isinstance(error, UnicodeDecodeError):
        return f"line {explain_decode_error(error)[0]} is not UTF-8 text"
    reason = str(error)[:120]
    found = _BYTE.search(reason)
    if not found:
        return reason
    before = text.encode(errors="replace")[: int(found[1])].decode(errors="ignore")
    at = text[len(before) : len(before) + 1]
    return f"{_BYTE.sub('', reason)} at {at!a} in line {before.count(chr(10)) + 1}"


# --- the entries ------------------------------------------------------------------------------------


class _PipeReader:
    """Reads the entries of one document, and collects problems."""

    def __init__(
        self, source: PipeSource, settings: Settings, document: Mapping[str, object], shown_prefix: str
    ) -> None:
        self.shown_prefix = shown_prefix
        self.source = source
        self.settings = settings
        self.document = document
        self.place = Place(source.vacuum_pipe_url)
        self.problems: list[FileProblem] = []
        self.left_out: list[str] = []

    def read(self) -> ParsedPipe:
        cache_seconds = self.cache_seconds()
        entries = dict(self.entries())
        total = sum(_share(section) for section in entries.values())
        targets = [self.target(name, section, total) for name, section in entries.items()]
        self.check_overrides(entries)
        return ParsedPipe(
            targets=tuple(target for target in targets if target),
            quarantined=tuple(self.problems),
            left_out=tuple(self.left_out),
            cache_seconds=cache_seconds,
        )

    def cache_seconds(self) -> int:
        """Return how long the document can be used before it is fetched again."""
        value = self.document.get("cache_seconds", CACHE_SECONDS_DEFAULT)
        try:
            return max(CACHE_SECONDS_MIN, int(str(CACHE_SECONDS(value, lenient=True))))
        except RefusedError:
            text = f"{show_value(value)} is not {CACHE_SECONDS.expected}"
            effect = f"using the default of {CACHE_SECONDS_DEFAULT} seconds"
            self.add_problem("cache_seconds", Problem("value.invalid", text, effect))
            return CACHE_SECONDS_DEFAULT

    def entries(self) -> Iterator[tuple[str, ParsedTable]]:
        """Yield the target name and converted values of each entry with a valid, unique suffix."""
        entries = self.document["machinetypes"]
        assert isinstance(entries, list)  # noqa: S101 - checked by `read_document`
        names: set[str] = set()
        for number, entry in enumerate(entries[:ENTRIES_MAX]):
            values = dict(_flat_values(entry)) if isinstance(entry, dict) else {}
            suffix = values.pop("suffix", None)
            text = as_text(suffix)
            ending = text.lower() if isinstance(text, str) else ""
            name = f"{self.source.prefix}-{ending}"
            if suffix is None:
                wrong = "has no suffix" if isinstance(entry, dict) else "is not an object with a suffix"
                problem = Problem("suffix.missing", f"the entry {wrong}", ENTRY_LEFT_OUT)
            elif not TARGET_NAME.accepts(ending):
                text = f"{show_value(suffix)} is not {TARGET_NAME.expected}"
                problem = Problem("suffix.invalid", text, ENTRY_LEFT_OUT)
            elif not TARGET_NAME.accepts(name):
                text = f"{show_value(suffix)} makes the target's name longer than 63 characters"
                remedy = "shorten the suffix, or the site's prefix for this pipe ([pipes.PREFIX])"
                problem = Problem("suffix.too-long", text, remedy)
            elif name in names:
                text = (
                    f"{show_value(suffix)} is already used by an earlier entry (suffixes are not "
                    "case-sensitive)"
                )
                problem = Problem("suffix.duplicate", text, "this entry is ignored")
            else:
                names.add(name)
                yield name, read_section(values, PIPE_CHECKS, lenient=True)
                continue
            self.add_problem(f"machinetypes[{number}].suffix", problem)
        if len(entries) > ENTRIES_MAX:
            text = f"the list has {len(entries)} entries, but only the first {ENTRIES_MAX} are used"
            self.add_problem(
                "machinetypes", Problem("pipe.too-many-entries", text, "put the rest in a second pipe")
            )

    def target(self, name: str, section: ParsedTable, total: float) -> Target | None:
        """Build the target of an entry; None if it has to be left out."""
        began = len(self.problems)
        if self.add_faults(name, section):
            self.left_out.append(name)
            return None
        share = self.source.target_share * _share(section) / total if total else 0.0
        values, places = stack(_layers(self.source, self.settings, name, self.own_layer(section), share))
        target, contradictions = build_target(
            name,
            values,
            places,
            self.place,
            may_run_processes=self.settings.may_run_processes,
            from_pipe=True,
        )
        problem = contradictions[0].problem if contradictions else self.not_allowed(target)
        if problem:
            self.left_out.append(name)
            remedy = f"{problem.remedy}. Until then, the target is skipped"
            if contradictions:
                override = self.shown_prefix + name.removeprefix(self.source.prefix)
                remedy += f"; a site can override the pipe's values in [targets.{override}]"
            # It goes before the less important problems of this target.
            first = FileProblem(
                problem.code, problem.text, remedy, place=problem.place, key=problem.key, fatal=False
            )
            self.problems.insert(began, first)
            return None
        own = frozenset(option for option in ("root_image", "user_data") if places.get(option) == self.place)
        return msgspec.structs.replace(
            target,
            image_pipe=self.source.prefix if "root_image" in own else "",
            from_outside=frozenset() if may_use_local_addresses(self.source, self.settings) else own,
        )

    def own_layer(self, section: ParsedTable) -> Layer:
        """Return the layer of the entry itself. As in Vac, it cannot get more disk than the host provides."""
        values = dict(section.values)
        asked = values.get(_DISK)
        given = self.settings.factory.disk_gb_per_processor
        if isinstance(asked, int) and given and not 0 < asked <= given:
            del values[_DISK]
        written = (name for name in section.written if name.partition(".")[0] in values)
        return Layer(values, dict.fromkeys(written, self.place))

    def not_allowed(self, target: Target) -> FileProblem | None:
        """Explain why the site does not allow a target's model or image; None if it does."""
        section = f"[pipes.{self.source.prefix}]"
        model = target.machine_model
        image = target.root_image
        if model not in self.source.allow_machine_models:
            models = show_value(sorted({*self.source.allow_machine_models, model}))
            remedy = f"to allow it, set allow_machine_models = {models} in {section}"
            text = f"{show_value(model)} is not allowed"
            key = f"{target.name}.machine_model"
            return FileProblem("pipe.model-not-allowed", text, remedy, place=self.place, key=key)
        patterns = self.source.allow_images
        spellings = (image, image.removeprefix("docker://"))
        is_allowed = any(fnmatchcase(spelling, pattern) for spelling in spellings for pattern in patterns)
        if target.traits.has_image and patterns and not is_allowed:
            remedy = f"add it to allow_images in {section} to allow it"
            text = f"{show_value(image)} is not allowed"
            key = f"{target.name}.root_image"
            return FileProblem("pipe.image-not-allowed", text, remedy, place=self.place, key=key)
        return None

    def add_faults(self, name: str, section: ParsedTable) -> bool:
        """Report an entry's errors, beginning with vital ones; return whether it has to be left out."""
        invalid = (fault for fault in section.faults if fault.code != UNKNOWN_KEY)
        vital = [fault for fault in invalid if OPTIONS[canonical(fault.key)[0]].vital]
        for fault in sorted(section.faults, key=lambda fault: fault not in vital)[:FAULTS_MAX]:
            key = f"{name}.{fault.key}"
            if fault.code != UNKNOWN_KEY:
                problem = Problem(fault.code, fault.text, ENTRY_LEFT_OUT if fault in vital else VALUE_IGNORED)
            elif fault.key in OPTIONS:
                problem = Problem("key.site-only", "only the site can set this", OPTION_IGNORED)
            else:
                problem = unknown_name(self.place, key, "option", PIPE_CHECKS, OPTION_IGNORED)
            self.add_problem(key, problem)
        return bool(vital)

    def add_problem(self, key: str, problem: Problem, place: Place | None = None) -> None:
        """Report a problem that does not affect the rest of the pipe. By default, its place is the pipe."""
        self.problems.append(FileProblem.at(place or self.place, key, problem, fatal=False))

    def check_overrides(self, names: Mapping[str, ParsedTable]) -> None:
        """Report each ``[targets.PREFIX-SUFFIX]`` section whose suffix is not in this pipe."""
        for name in self.settings.target_overrides:
            if name.startswith(self.source.prefix + "-") and name not in names:
                place = self.settings.places.get(f"targets.{name}", Place(self.source.place.file))
                url = show_value(self.source.vacuum_pipe_url)
                suffix = name.removeprefix(f"{self.source.prefix}-")
                text = f"the pipe {url} has no target with the suffix {suffix}"
                problem = Problem("suffix.not-in-pipe", text, "correct the name or remove the section")
                self.add_problem(f"targets.{name}", problem, place)


_MAY_BE_EMPTY = ENTRY_PREFIXES["user_data_options"]


def _flat_values(entry: Mapping[str, object]) -> Iterator[tuple[str, object]]:
    """Convert an entry to Vac's spelling: lower case, no empty values, and a key for each item of a table."""
    for written, value in entry.items():
        key = strip_whitespace(written).lower()
        if key in ENTRY_PREFIXES and isinstance(value, Mapping):
            yield from _flat_values({f"{ENTRY_PREFIXES[key]}{name}": inner for name, inner in value.items()})
        elif value is not None and (key.startswith(_MAY_BE_EMPTY) or as_text(value) != ""):
            yield key, value


def _share(section: ParsedTable) -> float:
    share = section.values.get("target_share", 0.0)
    return share if isinstance(share, float) else 0.0
