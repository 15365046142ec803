"""`vacnet gossip record` on a real factory at work, and `replay` in another process."""

from __future__ import annotations

import json
import subprocess
import sys
from collections.abc import Callable
from pathlib import Path

import pytest

from tools.space.space import CHECKOUT, Member, Space
from tools.waiting import until
from vacnet.agent import cpu_use
from vacnet.agent.events import MachinesMeasured
from vacnet.factory.past.recording_format import RecordedInput, entries, thaw

COMMAND = (sys.executable, "-c", "from vacnet.cli import main; main()", "gossip")
SECONDS = 12
"""A sync with each other factory, beats, and a check in the midst."""
PILOT = """\
#!/bin/sh
sh -c 'ulimit -t 1; while :; do :; done'
touch "$JOBOUTPUTS/burnt"
exec sleep 900
"""


def _vacnet(*words: str | Path) -> subprocess.CompletedProcess[str]:
    return subprocess.run(
        [*COMMAND, *words], cwd=CHECKOUT, text=True, capture_output=True, timeout=300, check=False
    )


def _record(member: Member, file: Path, seconds: float = SECONDS) -> None:
    made = _vacnet("record", file, "--seconds", str(seconds), "--socket", member.socket)
    assert made.returncode == 0, made.stderr


@pytest.mark.slow
def test_a_factory_at_work_is_recorded_and_lived_through_again(
    make_space: Callable[[int], Space], directory: Path
) -> None:
    space = make_space(3)
    space.start()
    member, file = space.members[1], directory / "recording"
    _record(member, file)
    assert file.stat().st_mode & 0o777 == 0o600
    assert _vacnet("record", file, "--socket", member.socket).returncode == 1
    key = member.config / "space.key"
    again = _vacnet("replay", file, "--key", key, "--json")
    assert again.returncode == 0, again.stderr
    told = json.loads(again.stdout)
    assert told["replayed"]["datagrams"] > 3
    assert told["replayed"]["checks"] >= 2
    assert {one["name"] for one in told["space"]["factories"]} == {one.name for one in space.members}
    assert key.read_text().split()[-1] not in file.read_bytes().hex()


@pytest.mark.medium
def test_the_cpu_time_of_a_young_machine_reaches_the_agent_and_is_replayed(
    make_space: Callable[[int], Space], directory: Path
) -> None:
    (directory / "work").write_text(PILOT)
    space = make_space(1)
    space.start()
    member = space.members[0]
    until(lambda: any(member.state.glob("machines/*/joboutputs/burnt")), 120, "a child has used CPU time")
    file = directory / "recording"
    _record(member, file, cpu_use.MEASURE_SECONDS + 2)
    inputs = [one.event for one in entries([file.read_bytes()]) if isinstance(one, RecordedInput)]
    events = [thaw(one, {}, "") for one in inputs if isinstance(one, bytes)]
    measured = [one.cpu_seconds for one in events if isinstance(one, MachinesMeasured)]
    assert measured
    assert max(measured[-1].values()) > 0.5
    again = _vacnet("replay", file, "--key", member.config / "space.key")
    assert again.returncode == 0, again.stderr


@pytest.mark.medium
def test_without_its_key_or_file_the_words_say_what_is_missing(directory: Path) -> None:
    missing = _vacnet("replay", directory / "none", "--key", directory / "none")
    assert missing.returncode == 66
    assert str(directory / "none") in missing.stderr
