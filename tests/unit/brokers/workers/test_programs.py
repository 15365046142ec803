"""Whose reports are read."""

import pytest

from vacnet.brokers.workers.programs import queue_with_reports
from vacnet.config.model import Target
from vacnet.config.queue import QUEUE


@pytest.mark.parametrize(
    ("kind", "idle_seconds", "has_reports"),
    [
        pytest.param("rq", 120, True, id="long-running workers"),
        pytest.param("rq", 0, False, id="workers that exit by themselves"),
        pytest.param("dramatiq", 120, False, id="a library without reports"),
        pytest.param(None, 120, False, id="no queue"),
    ],
)
def test_only_long_running_workers_of_some_libraries_report(kind, idle_seconds, has_reports):
    queue = kind and QUEUE({"kind": kind, "url": "redis://broker"})
    target = Target(name="shop", queue=queue, idle_seconds=idle_seconds)
    assert queue_with_reports(target) is (queue if has_reports else None)
