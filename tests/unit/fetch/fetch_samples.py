"""What the tests of fetch share: a clock set by hand, a fetcher, and ways to expect problems."""

import re
import time
from contextlib import contextmanager

import pytest

from tests import wording
from vacnet.config.sections import FetchSettings
from vacnet.fetch.fetcher import Fetcher
from vacnet.machines.driver import UnavailableError

BYTES_MAX = 100_000


class Wall:
    """Unix seconds, set by hand."""

    def __init__(self):
        self.now = 1_800_000_000.0

    def __call__(self):
        return self.now


def new_fetcher(cache, wall, *, clock=time.monotonic, **settings):
    chosen = {"timeout_seconds": 10.0, **settings}
    return Fetcher(FetchSettings(**chosen), cache, "1.2.3", wall, clock)


async def get(fetcher, url, *, cache_seconds=0.0, check=lambda _body: None, confirm_gone_seconds=0.0):
    return await fetcher.get(
        url,
        bytes_max=BYTES_MAX,
        cache_seconds=cache_seconds,
        kind="pipes",
        check=check,
        confirm_gone_seconds=confirm_gone_seconds,
    )


@contextmanager
def raises(*codes):
    """Expect an `UnavailableError` with one of these codes."""
    with pytest.raises(UnavailableError) as caught:
        yield caught
    assert caught.value.problem.code in codes


@contextmanager
def raises_recorded(code):
    with raises(code) as caught:
        yield caught
    record(caught.value.problem)


def record(problem, varying=None):
    """Check a problem's wording, without server ports and what the pattern `varying` matches."""
    text = re.sub(r"(?<=127\.0\.0\.1:)\d+", "PORT", f"[{problem.code}] {problem}")
    wording.check(re.sub(varying, "...", text) if varying else text)
