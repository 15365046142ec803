"""Downtimes from GOCDB's XML: which of them count, and what a document may not do."""

import contextlib

import pytest
from hypothesis import given
from hypothesis import strategies as st

from tests import wording
from tests.unit.fetch.fetch_samples import raises, record
from vacnet.fetch.gocdb import ELEMENTS_MAX, read_outages, read_services
from vacnet.machines.driver import UnavailableError

SITE = "UKI-EXAMPLE"
SERVICES = ("uk.ac.gridpp.vac", "ce07.example.org")
START, END = 1797746400.0, 1797865200.0


def downtime(**changes):
    """Return one as GOCDB writes it; an element that is None is left out."""
    elements = {
        "HOSTNAME": "ce01.example.org",
        "SERVICE_TYPE": "uk.ac.gridpp.vac",
        "HOSTED_BY": SITE,
        "SEVERITY": "OUTAGE",
        "DESCRIPTION": "Cooling is replaced &amp; all racks are off",
        "FORMATED_START_DATE": "2026-12-20 06:00",
        "FORMATED_END_DATE": "2026-12-21 15:00",
    } | changes
    inner = "".join(f"<{name}>{text}</{name}>\n" for name, text in elements.items() if text is not None)
    return f'<DOWNTIME ID="30001" PRIMARY_KEY="110001G0">{inner}</DOWNTIME>'


def document(*downtimes, encoding="UTF-8"):
    text = f'<?xml version="1.0" encoding="{encoding}"?>\n<results>{"".join(downtimes)}</results>'
    return text.encode(encoding)


def read(*downtimes):
    return read_outages(document(*downtimes), SITE, SERVICES)


def test_an_outage_has_its_times_in_utc_and_its_description():
    (outage,) = read(downtime(), downtime()).outages  # one for each service
    assert (outage.start, outage.end, outage.announced) == (START, END, True)
    assert outage.description == "Cooling is replaced & all racks are off"


@pytest.mark.parametrize(
    ("changes", "counts"),
    [
        ({}, True),
        ({"SEVERITY": "WARNING"}, False),
        ({"SEVERITY": None}, False),
        ({"SERVICE_TYPE": "SRM"}, False),
        ({"SERVICE_TYPE": "SRM", "HOSTNAME": "CE07.example.org"}, True),
        ({"HOSTED_BY": "OTHER"}, False),
        ({"HOSTED_BY": None}, False),
    ],
)
def test_only_outages_of_the_services_asked_for_count(changes, counts):
    assert bool(read(downtime(**changes)).outages) is counts


def service(host, kind, production="Y"):
    """Return one as GOCDB's `get_service` writes it."""
    return (
        f'<SERVICE_ENDPOINT PRIMARY_KEY="7G0"><HOSTNAME>{host}</HOSTNAME><SERVICE_TYPE>{kind}</SERVICE_TYPE>'
        f"<IN_PRODUCTION>{production}</IN_PRODUCTION><SITENAME>{SITE}</SITENAME>"
        "<ENDPOINTS><ENDPOINT><NAME>a</NAME></ENDPOINT></ENDPOINTS></SERVICE_ENDPOINT>"
    )


CE, SE = {"SERVICE_TYPE": "ARC-CE"}, {"HOSTNAME": "se01.example.org", "SERVICE_TYPE": "XRootD"}
REGISTERED = document(
    service("ce01.example.org", "ARC-CE"), service("SE01.example.org", "XRootD"), service("old", "SRM", "N")
)


def times(begin, end):
    return {"FORMATED_START_DATE": f"2026-12-20 {begin}:00", "FORMATED_END_DATE": f"2026-12-20 {end}:00"}


@pytest.mark.parametrize(
    ("downtimes", "hours"),
    [
        ([CE | times("06", "15"), SE | times("06", "15")], [(6, 15)]),
        ([CE | times("06", "12"), SE | times("08", "15")], [(8, 12)]),
        ([CE | times("06", "09"), CE | times("08", "10"), SE | times("06", "15")], [(6, 10)]),
        ([CE | times("06", "07"), CE | times("10", "11"), SE | times("05", "15")], [(6, 7), (10, 11)]),
        ([CE | times("06", "08"), SE | times("08", "15")], []),
        ([CE | times("06", "15")], []),
        ([CE | times("06", "15"), SE | times("06", "15") | {"SEVERITY": "WARNING"}], []),
        ([CE | times("06", "15"), SE | times("06", "15") | {"HOSTED_BY": "OTHER"}], []),
    ],
)
def test_the_whole_site_is_down_while_all_its_services_are(downtimes, hours):
    text = document(*(downtime(**one) for one in downtimes))
    found = read_outages(text, SITE, SERVICES, read_services(REGISTERED))
    midnight = START - 6 * 3600
    assert [((one.start - midnight) / 3600, (one.end - midnight) / 3600) for one in found.outages] == hours
    assert not read_outages(text, SITE, SERVICES).outages  # nobody knows whether there are more services
    assert found.others_until > START


@pytest.mark.parametrize(
    ("changes", "code"),
    [
        ({"FORMATED_END_DATE": "2026-12-19 15:00"}, "downtime.bad-period"),
        ({"FORMATED_END_DATE": "2099-12-19 15:00"}, "downtime.bad-period"),
        ({"FORMATED_END_DATE": "soon"}, "downtime.bad-time"),
        ({"FORMATED_START_DATE": None}, "downtime.bad-time"),
    ],
)
def test_a_downtime_with_invalid_times_is_ignored_and_reported(changes, code):
    found = read(downtime(**changes), downtime(DESCRIPTION="good"))
    assert [outage.description for outage in found.outages] == ["good"]
    assert [problem.code for problem in found.problems] == [code]
    wording.check(found.problems)


@pytest.mark.parametrize(("entered", "announced"), [(START - 1, True), (START + 60, False)])
def test_it_is_known_whether_an_outage_was_entered_before_it_began(entered, announced):
    (outage,) = read(downtime(INSERT_DATE=f"{entered:.0f}")).outages
    assert outage.announced is announced


def test_a_description_is_one_short_line_whatever_it_was():
    (outage,) = read(downtime(DESCRIPTION="a\n\tb &#x9b;31m" + "x" * 10_000)).outages
    assert outage.description.startswith("a b ?31mxx")
    assert len(outage.description) <= 200


@pytest.mark.parametrize("encoding", ["UTF-8", "UTF-16", "ISO-8859-1", "windows-1252"])
def test_encodings_that_xml_names_are_understood(encoding):
    found = read_outages(document(downtime(DESCRIPTION="Kühlung"), encoding=encoding), SITE, SERVICES)
    assert found.outages[0].description == "Kühlung"


BOMB = '<!DOCTYPE results [<!ENTITY a "b"><!ENTITY c "&a;&a;">]><results>&c;</results>'
EXTERNAL = '<!DOCTYPE results [<!ENTITY a SYSTEM "file:///etc/hostname">]><results>&a;</results>'


@pytest.mark.parametrize(
    ("text", "code"),
    [
        (b"", "gocdb.bad-xml"),
        (b"<!DOCTYPE html><html></html>", "gocdb.doctype"),
        (b"<html><body>Log in</body></html>", "gocdb.wrong-root"),
        (b"<error>Invalid parameter</error>", "gocdb.wrong-root"),
        (b'{"downtimes": []}', "gocdb.bad-xml"),
        (document(downtime())[:-20], "gocdb.bad-xml"),
        (BOMB.encode(), "gocdb.doctype"),
        (EXTERNAL.encode(), "gocdb.doctype"),
        (b"<results>&a;</results>", "gocdb.bad-xml"),
        (b'<?xml version="1.0" encoding="utf-7"?><results/>', "gocdb.bad-xml"),
        (b'<?xml version="1.0" encoding="nonsense"?><results/>', "gocdb.bad-xml"),
        (b"<results>" + b"<a>" * 100_000, "gocdb.too-deep"),
        (b"<results>" + b"<DOWNTIME/>" * (ELEMENTS_MAX + 1) + b"</results>", "gocdb.too-many"),
    ],
    ids=lambda value: value if isinstance(value, str) else f"{len(value)} bytes",
)
def test_a_document_that_is_not_a_list_of_downtimes_is_refused(text, code):
    with raises(code) as caught:
        read_outages(text, SITE, SERVICES)
    record(caught.value.problem, r"(?<=\().*(?=\))")  # without the XML parser's own message


def test_an_empty_list_is_valid():
    assert read() == read_outages(b"<results/>", SITE, SERVICES)


GOOD = document(downtime(), downtime(SERVICE_TYPE="SRM"), downtime(INSERT_DATE="7"))


@given(st.integers(0, len(GOOD)), st.integers(0, 40), st.binary(max_size=12))
def test_no_damage_causes_any_other_error(at, removed, put):
    with contextlib.suppress(UnavailableError):
        read_outages(GOOD[:at] + put + GOOD[at + removed :], SITE, SERVICES)
