"""The pictures of the documents are whole, and look the same in every browser."""

import re

import pytest

from tools.pages.diagrams import DIAGRAMS, graph, stamp
from tools.pages.markdown import ROOT
from tools.pages.pictures import BUSY_SITE, SPACE, Frame, draw

PICTURES = sorted((ROOT / "docs/pictures").glob("*.svg"))


@pytest.mark.parametrize("path", PICTURES, ids=lambda path: path.name)
def test_no_text_has_spaces_that_a_browser_may_drop(path):
    texts = re.findall(r"<text [^>]*>([^<]*)</text>", path.read_text(encoding="utf-8"))
    assert texts
    assert [text for text in texts if text != " ".join(text.split())] == []


@pytest.mark.parametrize("path", PICTURES, ids=lambda path: path.name)
def test_no_screen_has_a_gap_a_file_name_or_a_cut_text(path):
    assert re.findall(r"no data|\.toml|…", path.read_text(encoding="utf-8")) == []


@pytest.mark.parametrize("path", DIAGRAMS)
def test_a_diagram_was_drawn_from_todays_table(path):
    picture = (ROOT / path).read_text(encoding="utf-8")
    assert picture.endswith(stamp(DIAGRAMS[path])), "run: python -m tools.pages.diagrams"


def test_a_further_event_between_the_same_states_outdates_a_diagram():
    arrows = [("running", "ended", "over"), ("running", "ended", "gone")]
    assert stamp(graph(["ended"], arrows)) != stamp(graph(["ended"], arrows[:1]))


def test_no_page_has_a_diagram_that_the_site_would_show_as_source():
    pages = [page for top in ("docs", "conf", "protocol") for page in (ROOT / top).rglob("*.md")]
    assert [page.name for page in pages if "```mermaid" in page.read_text(encoding="utf-8")] == []


@pytest.mark.medium
async def test_the_busy_site_can_still_be_drawn():
    (screen,) = await draw(BUSY_SITE, [Frame(20.0)])
    assert {SPACE, "ci", "celery", "dask", "slurm", "pilot"} <= set(re.findall(r">([^<]+)</text>", screen))
