"""Screens show times in UTC, wherever the tests run."""

import pytest


@pytest.fixture(autouse=True)
def _in_utc(utc):
    return utc
