"""`vacnet doctor` beside real factories: what it says of a space that is well, and of one that is not."""

from __future__ import annotations

import json
import socket
import subprocess
import sys
from collections.abc import Callable

import pytest

from tools.space.space import CHECKOUT, Member, Space
from tools.waiting import until
from vacnet import __version__
from vacnet.api.client import ClientError

PATIENCE_SECONDS = 120.0
COMMAND = (sys.executable, "-c", "from vacnet.cli import main; main()", "doctor", "--json", "--config")

Findings = list[tuple[str, str, str]]


def _doctor(factory: Member) -> tuple[int, Findings]:
    """Return the exit code, and of each finding its check, its verdict, and its code with its text."""
    done = subprocess.run(
        [*COMMAND, factory.config], cwd=CHECKOUT, capture_output=True, text=True, timeout=60, check=False
    )
    told = json.loads(done.stdout)["findings"]
    return done.returncode, [
        (one["about"], one["verdict"], f"{one['code']} {one['words']} {one['remedy']}") for one in told
    ]


def _of(findings: Findings, about: str) -> list[tuple[str, str]]:
    return [(verdict, text) for name, verdict, text in findings if name == about]


@pytest.mark.slow
def test_a_space_that_is_well_and_then_loses_a_factory(make_space: Callable[[int], Space]) -> None:
    space = make_space(2)
    space.start()
    first, second = space.members
    code, findings = _doctor(second)
    ((verdict, text),) = _of(findings, "factory")
    assert (verdict, text.split()[:3]) == ("good", ["factory.ready", second.name, __version__])
    assert [verdict for verdict, _ in _of(findings, "peers")] == ["good"]
    assert first.name in _of(findings, "peers")[0][1]
    assert code == int(any(verdict == "bad" for _, verdict, _ in findings))
    first.stop()
    code, findings = _doctor(second)
    ((verdict, text),) = _of(findings, "peers")
    assert (code, verdict) == (1, "bad")
    assert text.startswith("peer.")
    assert "vacnet" in text


@pytest.mark.slow
def test_a_port_of_metrics_that_is_taken_stops_no_factory_and_is_told(
    make_space: Callable[[int], Space],
) -> None:
    (factory,) = make_space(1).members

    def answers() -> bool:
        try:
            return factory.client().health().state == "ready"
        except ClientError:
            return False

    with socket.create_server(("127.0.0.1", factory.port)):
        factory.start()
        until(answers, PATIENCE_SECONDS, "the factory is ready all the same")
    _, findings = _doctor(factory)
    assert any(
        verdict == "warning" and "[metrics] listen" in text for verdict, text in _of(findings, "factory")
    )


@pytest.mark.slow
def test_without_a_factory_its_port_is_tried(make_space: Callable[[int], Space]) -> None:
    (factory,) = make_space(1).members
    with socket.socket(socket.AF_INET, socket.SOCK_DGRAM) as other:
        other.bind(("127.0.0.1", factory.port))
        code, findings = _doctor(factory)
    ((verdict, text),) = _of(findings, "sockets")
    assert (code, verdict) == (1, "bad")
    assert text.startswith("listen.in-use ")
    assert f":{factory.port}" in text
