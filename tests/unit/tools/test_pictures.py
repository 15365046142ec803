"""The pictures of the documents look the same in every browser."""

import re
from pathlib import Path

import pytest

PICTURES = sorted((Path(__file__).parents[3] / "docs/pictures").glob("*.svg"))


@pytest.mark.parametrize("path", PICTURES, ids=lambda path: path.name)
def test_no_text_has_spaces_that_a_browser_may_drop(path):
    texts = re.findall(r"<text [^>]*>([^<]*)</text>", path.read_text(encoding="utf-8"))
    assert texts
    assert [text for text in texts if text != " ".join(text.split())] == []
