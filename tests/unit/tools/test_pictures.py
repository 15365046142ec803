"""The pictures of the documents are whole, and look the same in every browser."""

import re
from pathlib import Path

import pytest

from tools.pages.pictures import BUSY_SITE, SPACE, Frame, draw

PICTURES = sorted((Path(__file__).parents[3] / "docs/pictures").glob("*.svg"))


@pytest.mark.parametrize("path", PICTURES, ids=lambda path: path.name)
def test_no_text_has_spaces_that_a_browser_may_drop(path):
    texts = re.findall(r"<text [^>]*>([^<]*)</text>", path.read_text(encoding="utf-8"))
    assert texts
    assert [text for text in texts if text != " ".join(text.split())] == []


@pytest.mark.parametrize("path", PICTURES, ids=lambda path: path.name)
def test_no_screen_has_a_gap_a_file_name_or_a_cut_text(path):
    assert re.findall(r"no data|\.toml|…", path.read_text(encoding="utf-8")) == []


@pytest.mark.medium
async def test_the_busy_site_can_still_be_drawn():
    (screen,) = await draw(BUSY_SITE, [Frame(20.0)])
    assert {SPACE, "ci", "celery", "dask", "slurm", "pilot"} <= set(re.findall(r">([^<]+)</text>", screen))
