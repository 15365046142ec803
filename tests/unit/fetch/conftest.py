"""A fetcher with its cache in a temporary directory and a wall clock set by hand."""

import os
from functools import partial

import pytest

from tests.unit.fetch.fetch_samples import Wall, new_fetcher


@pytest.fixture(autouse=True)
def retry_pause(monkeypatch):
    """Return a function that sets the pause after a failure, which is 0 by default."""
    set_seconds = partial(monkeypatch.setattr, "vacnet.fetch.fetcher.RETRY_PAUSE_SECONDS")
    set_seconds(0.0)
    return set_seconds


@pytest.fixture(autouse=True)
def no_public_authorities(monkeypatch):
    """No server here needs them, and loading them takes longer than most tests do."""
    monkeypatch.setenv("SSL_CERT_FILE", os.devnull)


@pytest.fixture
def wall():
    return Wall()


@pytest.fixture
def cache(tmp_path):
    return tmp_path / "cache"


@pytest.fixture
async def fetcher(cache, wall):
    opened = new_fetcher(cache, wall)
    yield opened
    await opened.close()
