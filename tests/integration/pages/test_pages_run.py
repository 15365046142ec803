"""The commands of the admins' pages do what the pages say, one after the other on a real factory."""

from __future__ import annotations

import os
import sys
from collections.abc import Callable
from pathlib import Path

import pytest

from tests.integration.pages.blocks import Block, blocks_of
from tests.integration.pages.open_python import can_run, copy_python
from tests.integration.pages.site_of_page import PageSite
from tests.integration.pages.space_of_page import PageSpace
from tools.space.space import CHECKOUT

DOCS = CHECKOUT / "docs"
NOBODY = 65534
AS_NOBODY = ("setpriv", f"--reuid={NOBODY}", f"--regid={NOBODY}", "--clear-groups")

MakeSite = Callable[..., PageSite]


def _do(site: PageSite, page: Path) -> list[tuple[Block, str]]:
    return [(block, site.do(block)) for block in blocks_of(page)]


def _set_up(site: PageSite) -> None:
    site.do(Block("vacnet config init --space vac.example.org"))
    assert len(_do(site, CHECKOUT / "README.md")) == 1
    site.do(Block("systemctl enable --now vacnet"))
    site.do(Block("vacnet machines --ended 5", until="200 said hello"))


def test_a_first_host_is_set_up_as_the_readme_says(make_site: MakeSite) -> None:
    _set_up(make_site())


def test_a_first_host_is_set_up_by_an_ordinary_user_too(make_site: MakeSite, home: Path) -> None:
    if os.geteuid() != 0:
        # Only root can become somebody else, and the same page was just run by one who is not root.
        pytest.skip("the test before this one ran as an ordinary user")
    python = sys.executable
    if not can_run(python, AS_NOBODY):  # it lies below a directory that is closed to others
        python = str(copy_python(home / "python"))
    site = make_site(AS_NOBODY, python)
    for path in [home, *home.rglob("*")]:
        os.chown(path, NOBODY, NOBODY)
    _set_up(site)


@pytest.mark.slow
def test_a_space_is_run_as_the_guide_says(space: PageSpace) -> None:
    told = {block.text: space.do(block) for block in blocks_of(DOCS / "guide.md")}
    found = {word: printed for text, printed in told.items() for word in text.split("\n") if printed}
    assert "`vacnet undrain`" in found["systemctl disable --now vacnet"], "the drain was waited for"
    assert found["vacnet peers check"].count("● yes") == 1
    assert "`vacnet why hello --full`" in found["vacnet why hello"]
    assert "\nSpace " in found["vacnet why hello"]
    assert next(printed for text, printed in told.items() if "--peer" in text).count("  live") == 2


PAGES = [CHECKOUT / "README.md", *DOCS.rglob("*.md")]


def test_every_page_says_what_its_blocks_are_for() -> None:
    """A block with a mark that nothing understands would never be run."""
    for page in PAGES:
        marked = [line for line in page.read_text().splitlines() if line.startswith("```") and " " in line]
        assert len(marked) == len(list(blocks_of(page))), page.name


def test_a_reader_sees_which_file_and_host_a_block_is_for() -> None:
    for block in (block for page in PAGES for block in blocks_of(page)):
        assert block.file in block.before, block.text
        assert block.host in block.before, block.text
