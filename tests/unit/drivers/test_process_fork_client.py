"""The process that supervisors are forked from: whatever becomes of it, the next start has one."""

import signal

import pytest

from tests import wording
from vacnet.drivers.process import fork_client
from vacnet.drivers.process.fork_client import ForkServer
from vacnet.machines.driver import UnavailableError

NOTHING_TO_KEEP = "gone"
"""What is answered for a directory without a plan."""


@pytest.fixture
async def started(tmp_path):
    made = ForkServer()
    assert await made.ask(tmp_path) == NOTHING_TO_KEEP
    yield made
    made.close()


async def test_one_that_died_a_moment_ago_is_replaced_within_the_same_start(started, tmp_path):
    process = started._process
    assert process is not None
    process.kill()
    process.wait()  # the loop does not turn meanwhile, so nobody has told the starter
    assert await started.ask(tmp_path) == NOTHING_TO_KEEP


async def test_one_that_hangs_costs_one_start_and_no_later_one(started, tmp_path, monkeypatch):
    assert started._process is not None
    started._process.send_signal(signal.SIGSTOP)
    with monkeypatch.context() as impatient:
        impatient.setattr(fork_client, "ANSWER_SECONDS", 0.01)
        with wording.raises(UnavailableError, "supervisor.no-answer"):
            await started.ask(tmp_path)
    assert await started.ask(tmp_path) == NOTHING_TO_KEEP
