"""The specification tells of everything that the code has: fields, types, reasons, constants."""

import re
from pathlib import Path

import pytest

from tools.pages.specification import SPEC, TABLES, _documented, spec_page
from tools.pages.wire import shapes
from vacnet.gossip import constants

TEXT = SPEC.read_text()


@pytest.mark.medium
def test_its_tables_are_those_of_the_code():
    assert spec_page() == TEXT, "run: python -m tools.pages"


@pytest.mark.medium
def test_a_drifted_number_is_seen(monkeypatch):
    monkeypatch.setattr(constants, "LIVE_BEATS", 4)
    assert spec_page() != TEXT


@pytest.mark.parametrize("name", shapes())
def test_every_shape_has_its_table(name):
    assert f"<!-- table: shape {name} -->" in TEXT


def test_every_constant_stands_in_it():
    names = {name for name in vars(constants) if name.isupper()} - {"U32_MAX", "U64_MAX"}
    assert {name for name in names if f"| {name} |" not in TEXT} == set()


def test_every_constant_says_why_it_is_what_it_is():
    sections = re.findall(r"^# -- (.+?) -*$", Path(constants.__file__).read_text(), re.MULTILINE)
    told = dict(one for section in ("numbers", *sections) for one in _documented(section))
    assert {name for name in vars(constants) if name.isupper()} == set(told)
    assert [name for name, why in told.items() if len(why.split()) < 4] == []


def test_every_constant_that_the_text_names_is_one():
    named = set(re.findall(r"\b[A-Z][A-Z0-9]*_[A-Z0-9_]+\b", TEXT))
    assert named <= set(vars(constants))


def test_every_kind_of_table_is_used():
    assert {kind for kind in TABLES if f"<!-- table: {kind}" not in TEXT} == set()


def test_its_links_lead_somewhere():
    heads = {
        re.sub(r"[^a-z0-9 _-]", "", head.lower()).replace(" ", "-")
        for head in re.findall(r"^## (.*)$", TEXT, flags=re.MULTILINE)
    }
    assert set(re.findall(r"\]\(#([^)]+)\)", TEXT)) <= heads


def test_sections_that_the_text_points_to_are_there():
    heads = set(re.findall(r"^#+ (\d+(?:\.\d+)?)\.? ", TEXT, flags=re.MULTILINE))
    of_ours = re.sub(r"RFC \d+\s+sections?\s+[\d.]+", "", TEXT)
    assert set(re.findall(r"section (\d+(?:\.\d+)?)", of_ours)) <= heads
