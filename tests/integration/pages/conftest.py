"""Hosts on which the commands of a page run."""

from __future__ import annotations

import functools
import http.server
import shutil
import sys
import tempfile
import threading
from collections.abc import Iterator
from pathlib import Path

import pytest

from tests.integration.pages.site_of_page import PageSite


@pytest.fixture
def home() -> Iterator[Path]:
    # Not below /tmp: a sandbox shows machines another one.
    made = Path(tempfile.mkdtemp(prefix="vn-", dir="/var/tmp"))
    made.chmod(0o755)
    yield made
    shutil.rmtree(made)


@pytest.fixture
def address(home: Path) -> Iterator[str]:
    """Where the pages' own files are served."""
    handler = functools.partial(_Quiet, directory=str(home / "etc" / "www"))
    server = http.server.ThreadingHTTPServer(("127.0.0.1", 0), handler)
    thread = threading.Thread(target=server.serve_forever, kwargs={"poll_interval": 0.01})
    thread.start()
    yield f"http://127.0.0.1:{server.server_port}"
    server.shutdown()
    server.server_close()
    thread.join()


@pytest.fixture
def make_site(home: Path, address: str):
    sites: list[PageSite] = []

    def make(user: tuple[str, ...] = (), python: str = sys.executable) -> PageSite:
        sites.append(PageSite(home, address, user, python=python))
        return sites[-1]

    yield make
    for site in sites:
        site.down()


class _Quiet(http.server.SimpleHTTPRequestHandler):
    def log_message(self, *_words: object) -> None:
        """Say nothing."""
