"""Asks a host for its health. It judges as `vacnet health` does, without the CPU time of starting that."""

from __future__ import annotations

from tests.integration.chaos.site import ChaosHost
from vacnet.api.client import Client, ClientError
from vacnet.console.health import Assessment, Thresholds, judge
from vacnet.console.space_health import judge_space
from vacnet.problems import Problem

SOCKET = "/run/vacnet/control.sock"
ANSWER_SECONDS = 10.0
"""As long as the command waits."""


def problems_on(host: ChaosHost) -> tuple[list[Problem], list[Problem]]:
    """Return what keeps `vacnet health --space` from saying OK, and the same for `vacnet health`."""
    client = Client(host.path(SOCKET), ANSWER_SECONDS)
    try:
        return _bad(judge_space(client.space(), Thresholds())), _bad(judge(client.health(), Thresholds()))
    except ClientError as error:
        return [error.problem], [error.problem]


def _bad(assessment: Assessment) -> list[Problem]:
    return [finding.problem for finding in assessment.findings if finding.status]
