"""A first host is set up as the pages say and runs the first payload, for root and for an ordinary user."""

from __future__ import annotations

import os
import sys
from collections.abc import Callable
from pathlib import Path

import pytest

from tests.integration.pages.blocks import blocks_of
from tests.integration.pages.open_python import can_run, copy_python
from tests.integration.pages.site_of_page import PageSite
from tools.space.space import CHECKOUT

DOCS = CHECKOUT / "docs"
NOBODY = 65534
AS_NOBODY = ("setpriv", f"--reuid={NOBODY}", f"--regid={NOBODY}", "--clear-groups")

MakeSite = Callable[..., PageSite]


def _set_up(site: PageSite) -> str:
    start = next(
        one for one in blocks_of(DOCS / "getting-started/install.md") if one.section == "Start the first host"
    )
    payload = (
        one
        for one in blocks_of(DOCS / "grid-sites/payloads-and-pipes.md")
        if one.section == "A first payload"
    )
    return "".join(map(site.do, (start, *payload)))


@pytest.mark.medium
def test_a_first_host_is_set_up_as_the_pages_say(make_site: MakeSite) -> None:
    assert "200 said hello" in _set_up(make_site())


@pytest.mark.slow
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
    assert "200 said hello" in _set_up(site)
