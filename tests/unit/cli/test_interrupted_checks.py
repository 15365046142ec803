"""Ctrl-C while `vacnet doctor` runs its checks side by side."""

import asyncio
import signal

import pytest

from vacnet.cli.checks.settings import _gather
from vacnet.tasks import uninterrupted


@pytest.fixture
def _ctrl_c():
    before = signal.signal(signal.SIGINT, signal.default_int_handler)  # a background job ignores it
    yield
    signal.signal(signal.SIGINT, before)


@pytest.mark.usefixtures("_ctrl_c")
def test_ctrl_c_lets_every_check_clean_up():
    steps = []

    async def clean_up():
        for step in range(20):
            await asyncio.sleep(0)
            steps.append(step)

    async def interrupt():
        signal.raise_signal(signal.SIGINT)
        await asyncio.Future()

    with pytest.raises(KeyboardInterrupt):
        _gather([uninterrupted(clean_up()), interrupt()])
    assert len(steps) == 20
