"""The system calls that vacnet makes itself, because some builds of Python lack them."""

import os
import select
import signal
import subprocess

import pytest

from tests import wording
from tests.builders import make_settings
from vacnet.drivers.process import system_calls
from vacnet.drivers.process.driver import ProcessDriver

UNKNOWN_CALL = 100_000


def test_a_pidfd_signals_its_process_and_reports_its_end():
    with subprocess.Popen(["cat"], stdin=subprocess.PIPE) as child:
        handle = system_calls.pidfd_open(child.pid)
        try:
            assert not os.get_inheritable(handle)
            watch = select.poll()
            watch.register(handle)
            assert not watch.poll(0)
            system_calls.pidfd_send_signal(handle, signal.SIGTERM)
            assert watch.poll()
            assert child.wait() == -signal.SIGTERM
            with pytest.raises(ProcessLookupError):
                system_calls.pidfd_send_signal(handle, signal.SIGTERM)
        finally:
            os.close(handle)


def test_a_process_that_does_not_exist_has_no_pidfd():
    with pytest.raises(ProcessLookupError):
        system_calls.pidfd_open(2**31 - 1)


async def test_a_kernel_without_pidfds_gets_no_machines_and_is_named(tmp_path, monkeypatch):
    monkeypatch.setattr(system_calls, "_PIDFD_OPEN", UNKNOWN_CALL)
    driver = ProcessDriver(make_settings("").process, tmp_path, "wn01.example.org")
    try:
        problem = await driver.probe()
    finally:
        await driver.close()
    assert problem.code == "process.no-pidfd"
    wording.check(problem)
