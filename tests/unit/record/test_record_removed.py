"""Somebody removes or replaces the files of a record in use: it is written again, whole."""

import shutil

import pytest

from tests import wording
from tests.unit.record.record_samples import finish, machine, without_free_space


def _remove_file(path):
    path.unlink()


def _remove_directory(path):
    shutil.rmtree(path.parent)


def _mount_over(path):
    path.parent.rename(path.parent.with_name("hidden"))
    path.parent.mkdir()


def _restore_backup(path):
    copy = path.with_name("copy")
    shutil.copy(path, copy)
    copy.rename(path)


@pytest.mark.parametrize("lose", [_remove_file, _remove_directory, _mount_over, _restore_backup])
async def test_a_record_whose_file_goes_while_it_is_open_loses_nothing(clocks, tmp_path, lose):
    path = tmp_path / "state" / "vacnet.db"
    record = await clocks.open(path)
    await record.create_machine(machine(1))
    lose(path)
    await record.finish_machine(machine(1).id, finish=finish())
    await record.create_machine(machine(2))
    assert record.problem is None
    await record.close()

    record = await clocks.open(path)
    rows = await record.machines(unfinished=False)
    await record.close()
    assert not record.rebuilt
    assert [(row.number, row.state) for row in rows] == [(1, "ended"), (2, "created")]


async def test_a_failed_restore_is_reported_and_retried(clocks, tmp_path):
    path = tmp_path / "state" / "vacnet.db"
    record = await clocks.open(path)
    path.parent.rename(tmp_path / "hidden")
    path.parent.touch()  # a file where the directory was
    record.save_text("drain", "new disk")
    await record.flush()
    wording.check(without_free_space(record.problem))
    path.parent.unlink()
    await record.flush()
    assert record.problem is None
    await record.close()

    record = await clocks.open(path)
    assert await record.text("drain") == "new disk"
    await record.close()
