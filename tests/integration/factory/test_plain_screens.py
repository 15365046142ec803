"""What a real factory shows of long-running workers has none of the terms and codes of pilots."""

from __future__ import annotations

import re
from pathlib import Path

import pytest

from tests.integration.factory.test_drain import vacnet
from tools.space.space import Member, Space
from tools.waiting import until
from vacnet.api.conditions import Topic
from vacnet.outcomes import Kind

pytestmark = pytest.mark.slow

PATIENCE_SECONDS = 180.0
FOR_PILOTS = re.compile(
    r"proof|proven|\bprob(e|ing)|fizzled|window|ticket|work seen|\b(PR|DC)\b|\btell\b"
    r"|(?<![\w.:;=])[1-7]00\b(?![%;])"
)
SCREENS = ("space --once", "machines", "machines --space --ended 20", "targets", "health", "factories", "why")
TARGET = """
[targets.{name}]
target_share = 1
command = "{command}"
work_command = "/bin/cat {jobs}"
work_seconds = 2
idle_seconds = 2
backoff_seconds = 1
max_machines_running = 1
memory_per_processor = "16 MiB"
"""


def jargon(member: Member) -> list[str]:
    lines = (line for screen in SCREENS for line in vacnet(member, *screen.split()).stdout.splitlines())
    return [line for line in lines if FOR_PILOTS.search(line)]


def test_workers_that_run_leave_and_crash_are_shown_in_plain_words(directory: Path) -> None:
    targets = ""
    for name, command in (("shop", "/bin/sleep 1000"), ("typo", "/bin/false")):
        (directory / name).write_text("1")
        targets += TARGET.format(name=name, command=command, jobs=directory / name)
    with Space.make(directory / "s", 1, fragment=targets) as space:
        space.start()
        (member,) = space.members
        client = member.client()

        def has_warned() -> bool:
            return any(one.name == Topic.MACHINES for one in client.health().conditions)

        until(has_warned, PATIENCE_SECONDS, "the crashes are reported")
        assert any(one.target == "shop" for one in client.machines(0).machines)
        assert jargon(member) == []
        assert client.drain_state().last_deadline is None, "no worker is killed for its age"

        def has_left() -> bool:
            return any(one.outcome == Kind.NEUTRAL for one in client.machines(20).machines)

        (directory / "shop").write_text("0")
        until(has_left, PATIENCE_SECONDS, "the worker has left")
        assert jargon(member) == []
        assert {one.message[:3] for one in client.machines(20).machines if one.ended} == {"100", "700"}
