"""A command is cancelled when its setting is edited or the factory stops, at any moment and maybe twice."""

import asyncio
import os
import subprocess

import pytest

from tests.unit.brokers.test_command import command
from tests.unit.fetch.test_tokens import _has_ended
from tools.waiting import eventually
from vacnet.fetch import commands
from vacnet.fetch.commands import CommandRunner, Output


@pytest.fixture
def started(monkeypatch):
    processes = []

    class Watched(subprocess.Popen):
        def __init__(self, *arguments, **keywords):
            super().__init__(*arguments, **keywords)
            processes.append(self)

    monkeypatch.setattr(subprocess, "Popen", Watched)
    return processes


@pytest.mark.parametrize("turns", range(12))
async def test_a_cancelled_command_is_reaped_and_its_children_are_killed(
    tmp_path, monkeypatch, started, turns
):
    monkeypatch.setattr(commands, "KILL_SECONDS", 30)
    os.mkfifo(tmp_path / "child")
    line = command(tmp_path, f"sleep 60 & echo $! >{tmp_path}/child; wait")
    task = asyncio.create_task(CommandRunner("queue", Output.ANSWER).run(line, 60))
    while not (started or task.done()):  # noqa: ASYNC110 (the very turn of the loop matters)
        await asyncio.sleep(0)
    (shell,) = started
    child = int((tmp_path / "child").read_text())  # holds the loop until the shell has forked
    for _ in range(turns):
        await asyncio.sleep(0)
    while task.cancel():  # noqa: ASYNC110 (a further cancellation may come at any turn)
        await asyncio.sleep(0)
    assert task.cancelled()
    assert shell.returncode is not None
    await eventually(lambda: _has_ended(child))
