"""The files of many targets are watched together."""

import os
import threading

from tests.unit.factory.test_revisions import host  # noqa: F401
from tests.unit.machines.conftest import harness  # noqa: F401
from tools.waiting import eventually
from vacnet.factory.revisions import files_watch


def more_targets(count):
    return "".join(f'[targets.t{number}]\ncommand = "/bin/true"\n' for number in range(count))


async def test_edits_of_many_targets_reach_the_agent_together(host):  # noqa: F811
    changes, count = [], 40
    async with host.running():
        host.revisions.changed = lambda: changes.append(None)
        host.edit(more_targets(count))
        await host.settle()
        await eventually(lambda: len(host.revisions.shared_files()) > count)
    assert len(changes) < count / 2


async def test_a_folder_that_begins_to_hang_hides_no_edit_of_another_target(host, monkeypatch):  # noqa: F811
    released, listdir = threading.Event(), os.listdir
    monkeypatch.setattr(files_watch, "SWEEP_SECONDS", 0.02)
    async with host.running():
        host.edit(more_targets(1))
        await host.settle()
        monkeypatch.setattr(
            os, "listdir", lambda path: (path != str(host.folder) or released.wait()) and listdir(path)
        )
        try:
            folder = host.folder.with_name("t0")
            folder.mkdir()
            (folder / "new").touch()
            await eventually(lambda: host.revisions.targets["t0"].files.contents.files)
        finally:
            released.set()


async def test_an_edit_is_noticed_when_there_are_more_targets_than_one_sweep_checks(host, monkeypatch):  # noqa: F811
    monkeypatch.setattr(files_watch, "SWEPT_WATCHES_MAX", 1)
    async with host.running():
        host.edit(more_targets(3))
        await host.settle()
        watches = [host.revisions.targets[f"t{number}"].files for number in range(3)]
        await eventually(lambda: all(watch.is_resting for watch in watches))
        for number in range(3):
            folder = host.folder.with_name(f"t{number}")
            folder.mkdir()
            (folder / "new").touch()

        def are_noticed():
            host.stage.clock.boot += 0.001
            return all(watch.contents.files for watch in watches)

        await eventually(are_noticed)
