"""What one host knows about itself can be read from any: its note, its reasons and its history."""

from __future__ import annotations

import json
import os
import signal
from collections.abc import Iterator
from pathlib import Path

import pytest

from tests.integration.factory.conftest import directory_with_work, target_in
from tests.integration.factory.test_looking import PATIENCE_SECONDS, vacnet
from tools.space.space import Space
from tools.waiting import until
from vacnet.api.client import Client, ClientError

pytestmark = pytest.mark.slow
NEVER = 1 << 40


@pytest.fixture(scope="module")
def space() -> Iterator[Space]:
    """Three factories, on each of which one machine has ended."""
    with (
        directory_with_work() as directory,
        Space.make(directory / "s", 3, fragment=target_in(directory)) as made,
    ):
        made.start()
        for member in made.members:
            _finish_one(Client(member.socket))
        yield made


def _finish_one(client: Client) -> None:
    def running() -> list[str]:
        return [one.directory for one in client.machines().machines if one.state == "running"]

    until(lambda: bool(running()), PATIENCE_SECONDS, "a machine runs")
    Path(running()[0], "joboutputs", "finish").touch()
    until(lambda: bool(client.history(0).tallies), PATIENCE_SECONDS, "it has ended")


@pytest.mark.parametrize(
    ("order", "undo", "rule"),
    [
        (("drain", "--reason", "new kernel"), ("undrain",), "host.veto"),
        (
            ("target", "hold", "worker", "--reason", "new kernel"),
            ("target", "release", "worker"),
            "hold.here",
        ),
    ],
)
def test_the_reason_of_an_order_is_read_elsewhere(
    space: Space, order: tuple[str, ...], undo: tuple[str, ...], rule: str
) -> None:
    here, there = space.member(1), space.member(2)

    def note() -> str:
        return next(one.note for one in Client(here.socket).space().factories if one.name == there.name)

    assert vacnet(*order, "--socket", there.socket).returncode == 0
    until(lambda: "new kernel" in note(), PATIENCE_SECONDS, "the note arrives")
    asked = ("why", "worker", "--factory", there.name, "--socket", here.socket)
    why = json.loads(vacnet(*asked, "--json").stdout)["why"]
    assert (why["factory"], why["reason"]["rule"]) == (there.name, rule)
    assert "new kernel" in vacnet(*asked).stdout
    assert "new kernel" in vacnet(*asked, "--full").stdout
    assert vacnet(*undo, "--socket", there.socket).returncode == 0
    until(lambda: not note(), PATIENCE_SECONDS, "the note goes")


@pytest.mark.parametrize("target", ["nosuch", "x" * 200])
def test_a_target_that_the_other_lacks_is_refused(space: Space, target: str) -> None:
    with pytest.raises(ClientError) as caught:
        Client(space.member(1).socket).why_of(space.member(2).name, target)
    assert caught.value.problem.code == "target.unknown"


def test_the_history_of_the_space_is_that_of_all_who_answer(space: Space) -> None:
    client, last = Client(space.member(1).socket, 30), space.member(3)
    apart = client.space_history(0, NEVER, hours=True, factories=True)
    assert {one.factory: one.ended for one in apart.tallies} == {one.name: 1 for one in space.members}
    assert (apart.counted, apart.missing) == (3, {})
    shown = vacnet("history", "--space", "--json", "--socket", space.member(2).socket)
    assert sum(one["ended"] for one in json.loads(shown.stdout)["tallies"]) == 3
    os.kill(last.pid, signal.SIGSTOP)
    try:
        together = client.space_history(0, NEVER, hours=False, factories=False)
    finally:
        os.kill(last.pid, signal.SIGCONT)
    assert [one.ended for one in together.tallies] == [2]
    assert (together.counted, together.missing) == (2, {last.name: "remote.no-answer"})
