"""The commands of the pages on payloads do what the pages say."""

from __future__ import annotations

import os

import pytest

from tests.integration.pages.blocks import Block, blocks_of
from tools.space.space import CHECKOUT

DOCS = CHECKOUT / "docs"


@pytest.mark.slow
def test_the_payload_and_the_pipe_of_the_page_do_what_it_says(make_site) -> None:
    site = make_site()
    if os.geteuid() != 0:
        site.words["chown -R nobody"] = "ls"  # machines run as the user who runs the tests
    site.do(Block("vacnet config init --space vac.example.org"))
    assert len([site.do(block) for block in blocks_of(DOCS / "payloads-and-pipes.md")]) == 9
