"""Parses the XML of GOCDB's `get_downtime` and `get_service`.

GOCDB returns a `DOWNTIME` for each affected service, but none for a site as a whole. So a site is down while
all its services are, and `get_service` lists them. Because the data come from outside, documents with a
DOCTYPE are refused, which rules out XML entities, and little is kept of each element. Sources:
`GetDowntime.php` and `GetService.php` in GOCDB's `lib/Gocdb_Services/PI`.
"""

from __future__ import annotations

from collections import Counter
from collections.abc import Iterable, Iterator, Mapping
from datetime import UTC, datetime
from xml.parsers import expat

import msgspec

from vacnet.machines.driver import UnavailableError
from vacnet.problems import Problem, ProblemError

ROOT = "results"
DOWNTIME = "DOWNTIME"
SERVICE = "SERVICE_ENDPOINT"
OUTAGE = "OUTAGE"
"""The only severity that prevents machines from starting. During a `WARNING`, the site works."""
TIME_FORMAT = "%Y-%m-%d %H:%M"
TEXT_CHARACTERS_MAX = 200
SECONDS_MAX = 366 * 86_400
"""Longer downtimes are considered mistakes."""
ELEMENTS_MAX = 10_000
DEPTH = 2
"""Nesting level of downtimes and services; the root element is level 1."""
DEPTH_MAX = 16
FIELDS = frozenset(
    {
        *("HOSTNAME", "SERVICE_TYPE", "HOSTED_BY", "SEVERITY", "DESCRIPTION", "INSERT_DATE"),
        *("FORMATED_START_DATE", "FORMATED_END_DATE", "IN_PRODUCTION"),
    }
)

Service = tuple[str, str]
"""Host name and type, in lower case."""

_REMEDY = "check gocdb_url in [downtime]"


class Outage(msgspec.Struct, frozen=True):
    """A period during which no machines should run, in Unix seconds."""

    start: float
    end: float
    description: str
    announced: bool = True
    """It was entered in GOCDB before it began."""


class Outages(msgspec.Struct, frozen=True):
    """A site's outages."""

    outages: tuple[Outage, ...] = ()
    """Those of the requested services and of the whole site."""
    others_until: float = 0.0
    """When the last outage of any other service ends. Until then, the whole site may be down."""
    problems: tuple[Problem, ...] = ()
    """Outages that were ignored because of invalid times."""


def read_outages(
    document: bytes, site: str, services: Iterable[str], registered: frozenset[Service] = frozenset()
) -> Outages:
    """Find the outages of some services and of the whole site.

    Args:
        document: the response to `get_downtime`.
        site: the site's name.
        services: types or host names of services.
        registered: all services of the site, needed to find outages of the whole site.

    Raises:
        UnavailableError: the document is something else.
    """
    wanted = {service.casefold() for service in services}
    outages: dict[Outage, None] = {}
    service_outages: dict[tuple[Service, Outage], None] = {}
    problems: dict[Problem, None] = {}
    for fields in _Reader(DOWNTIME).read(document):
        if (
            fields.get("SEVERITY", "").upper() != OUTAGE
            or fields.get("HOSTED_BY", "").casefold() != site.casefold()
        ):
            continue
        try:
            service = _service(fields)
            outage = _outage(fields)
        except ProblemError as error:
            problems[error.problem.about(f"downtime {_text(fields, 'PRIMARY_KEY') or '?'} is ignored")] = None
            continue
        service_outages[service, outage] = None
        if not wanted.isdisjoint(service):
            outages[outage] = None
    others_until = max((one.end for _, one in service_outages if one not in outages), default=0.0)
    outages |= dict.fromkeys(_site_wide_outages(service_outages, registered))
    return Outages(tuple(sorted(outages, key=lambda one: one.start)), others_until, tuple(problems))


def read_services(document: bytes) -> frozenset[Service]:
    """Find a site's services in production in the response to `get_service`.

    Raises:
        UnavailableError: the document is something else.
    """
    entries = _Reader(SERVICE).read(document)
    return frozenset(_service(one) for one in entries if one.get("IN_PRODUCTION", "Y") == "Y")


def _service(fields: Mapping[str, str]) -> Service:
    return fields.get("HOSTNAME", "").casefold(), fields.get("SERVICE_TYPE", "").casefold()


def _site_wide_outages(
    service_outages: Iterable[tuple[Service, Outage]], registered: frozenset[Service]
) -> Iterator[Outage]:
    """Yield the periods when all services are down, described like the outage that took down the last one."""
    changes = [
        (time, begins, service, outage)
        for service, outage in service_outages
        if service in registered
        for begins, time in enumerate((outage.end, outage.start))
    ]
    down = Counter[Service]()
    last = Outage(0.0, 0.0, "")
    for time, begins, service, outage in sorted(changes, key=lambda change: change[:2]):
        if begins:
            down[service] += 1
            if len(down) == len(registered) and down[service] == 1:
                last = outage
            continue
        if len(down) == len(registered) and down[service] == 1:
            yield msgspec.structs.replace(last, end=time)
        down[service] -= 1
        if not down[service]:
            del down[service]


def _outage(fields: Mapping[str, str]) -> Outage:
    start = _parse_time(fields, "FORMATED_START_DATE")
    end = _parse_time(fields, "FORMATED_END_DATE")
    if not 0 < end - start <= SECONDS_MAX:
        times = f"from {fields['FORMATED_START_DATE']} to {fields['FORMATED_END_DATE']}"
        flaw = "more than a year" if end > start else "but must end after it begins"
        raise ProblemError("downtime.bad-period", f"it runs {times}, {flaw}", "correct the dates in GOCDB")
    entered = fields.get("INSERT_DATE", "")
    announced = not entered.isdecimal() or int(entered) < start
    return Outage(start, end, _text(fields, "DESCRIPTION"), announced)


def _parse_time(fields: Mapping[str, str], key: str) -> float:
    text = fields.get(key, "")
    try:
        return datetime.strptime(text, TIME_FORMAT).replace(tzinfo=UTC).timestamp()
    except ValueError:
        raise ProblemError(
            "downtime.bad-time",
            f"{key} is {text[:40]!a}, not a time such as 2026-12-20 06:00",
            "correct the dates in GOCDB",
        ) from None


def _text(fields: Mapping[str, str], key: str) -> str:
    """Return a text in a single line, without control characters."""
    return _printable(" ".join(fields.get(key, "").split()))


def _printable(text: str) -> str:
    return "".join(character if character.isprintable() else "?" for character in text)


class _Reader:
    """Extracts the elements in `FIELDS` of each downtime or service."""

    def __init__(self, element: str) -> None:
        self._element = element
        self._entries: list[dict[str, str]] = []
        self._depth = 0
        self._key = ""
        """The element whose text is being read; empty if the text is to be ignored."""

    def read(self, document: bytes) -> list[dict[str, str]]:
        """Parse a document, and return a dictionary of elements for each downtime or service.

        Raises:
            UnavailableError: the document is something else.
        """
        parser = expat.ParserCreate()
        parser.buffer_text = True
        parser.StartDoctypeDeclHandler = _refuse_doctype
        parser.StartElementHandler = self._start
        parser.EndElementHandler = self._end
        parser.CharacterDataHandler = self._add
        try:
            parser.Parse(document, True)  # noqa: FBT003 (its only form)
        except (expat.ExpatError, ValueError, LookupError) as error:  # the last two: unknown encoding
            raise UnavailableError(
                "gocdb.bad-xml", f"the response is invalid XML ({error})", _REMEDY
            ) from None
        return self._entries

    def _start(self, name: str, attributes: dict[str, str]) -> None:
        self._depth += 1
        if self._depth > DEPTH_MAX:
            raise UnavailableError(
                "gocdb.too-deep", f"the XML elements are nested more than {DEPTH_MAX} levels deep", _REMEDY
            )
        if self._depth == 1 and name != ROOT:
            raise UnavailableError(
                "gocdb.wrong-root", f"the root element is <{_printable(name[:20])}>, not <{ROOT}>", _REMEDY
            )
        if self._depth == DEPTH and name == self._element:
            if len(self._entries) == ELEMENTS_MAX:
                raise UnavailableError(
                    "gocdb.too-many", f"there are more than {ELEMENTS_MAX} {name} elements", _REMEDY
                )
            self._entries.append({"PRIMARY_KEY": attributes.get("PRIMARY_KEY", "")[:TEXT_CHARACTERS_MAX]})
        self._key = name if self._depth == DEPTH + 1 and name in FIELDS and self._entries else ""

    def _end(self, _name: str) -> None:
        self._depth -= 1
        self._key = ""

    def _add(self, text: str) -> None:
        if self._key:
            downtime = self._entries[-1]
            downtime[self._key] = (downtime.get(self._key, "") + text)[:TEXT_CHARACTERS_MAX]


def _refuse_doctype(*_declaration: object) -> None:
    raise UnavailableError("gocdb.doctype", "the response has a DOCTYPE and is probably a web page", _REMEDY)
