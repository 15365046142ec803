"""Each machine goes into one file of the spool directory, whatever fails on the way."""

import asyncio
from datetime import UTC, datetime
from types import SimpleNamespace

import pytest
from msgspec.structs import replace

from tests import wording
from tests.unit.record.record_samples import Clocks, finish, machine
from vacnet.accounting import spool as spool_files
from vacnet.config.sections import AccountingFormat, AccountingSettings, FactorySettings
from vacnet.factory import accounting_export
from vacnet.factory.accounting_export import AccountingExport


@pytest.fixture
async def record(tmp_path):
    opened = await Clocks().open(tmp_path / "vacnet.db")
    yield opened
    await opened.close()


@pytest.fixture
def settings(tmp_path):
    return SimpleNamespace(
        space=SimpleNamespace(name="vac.example.org"),
        factory=FactorySettings(
            name="vac01.example.org", processors=1, benchmark_name="HEPscore23", benchmark_per_processor=17.2
        ),
        accounting=AccountingSettings(spool=str(tmp_path / "spool")),
    )


async def end(record, *numbers, **columns):
    for number in numbers:
        await record.create_machine(machine(number, **columns))
        await record.change_machine(machine(number).id, started_wall=1_800_000_010.0)
        await record.finish_machine(machine(number).id, finish())


async def export(record, settings):
    """Export once, and return the problems."""
    wrong, told = [], asyncio.Event()

    def warn(lines):
        wrong.extend(lines)
        told.set()

    task = asyncio.create_task(AccountingExport(record, lambda: settings, warn).run())
    await told.wait()
    task.cancel()
    await asyncio.wait([task])
    return wrong


def job_files(directory):
    """Return the files' texts, without the monthly totals, which are written only near a machine's date."""
    texts = [path.read_text() for path in directory.glob("[0-9a-f]*/*")]
    return [text for text in texts if text.startswith("APEL-individual")]


def sent(directory):
    """Return the last digits of the UUIDs in the files, in their order, and which of them come together."""
    return sorted(
        [int(line[-4:]) for line in text.splitlines() if line.startswith("LocalJobId")]
        for text in job_files(directory)
    )


async def test_each_look_writes_what_is_new(record, settings, tmp_path):
    await end(record, 1, 2)
    assert await export(record, settings) == []
    assert await export(record, settings) == []
    await end(record, 3)
    await export(record, settings)
    assert sent(tmp_path / "spool") == [[1, 2], [3]]


async def test_a_new_directory_or_version_gets_only_what_is_new(record, settings, tmp_path):
    await end(record, 1)
    await export(record, settings)
    settings.accounting = AccountingSettings(spool=str(tmp_path / "other"), format=AccountingFormat.APEL_04)
    await end(record, 2)
    await export(record, settings)
    assert sent(tmp_path / "other") == [[2]]


async def test_a_large_past_goes_into_several_files(record, settings, tmp_path, monkeypatch):
    monkeypatch.setattr(accounting_export, "FILE_MACHINES_MAX", 2)
    await end(record, 1, 2, 3, 4, 5)
    await export(record, settings)
    assert sent(tmp_path / "spool") == [[1, 2], [3, 4], [5]]


@pytest.mark.parametrize("step", ["write", "publish"])
@pytest.mark.parametrize("done", [False, True])
async def test_a_kill_at_a_step_writes_nothing_twice(record, settings, tmp_path, monkeypatch, step, done):
    """Killed before a step was done, or after it and before that was noted."""
    whole = getattr(spool_files, step)

    def killed(*args):
        if done:
            whole(*args)
        raise OSError(5, "killed")

    await end(record, 1, 2)
    with monkeypatch.context() as patched:
        patched.setattr(accounting_export, step, killed)
        assert len(await export(record, settings)) == 1
    await end(record, 3)
    assert await export(record, settings) == []
    assert sorted(number for file in sent(tmp_path / "spool") for number in file) == [1, 2, 3]


async def test_a_sender_that_took_the_file_gets_it_once(record, settings, tmp_path, monkeypatch):
    def taken(waiting, place):
        spool_files.publish(waiting, place)
        place.unlink()
        raise OSError(5, "killed")

    await end(record, 1)
    with monkeypatch.context() as patched:
        patched.setattr(accounting_export, "publish", taken)
        await export(record, settings)
    await export(record, settings)
    assert sent(tmp_path / "spool") == []


async def test_a_directory_that_cannot_be_written_to_is_told_with_the_remedy(record, settings, tmp_path):
    await end(record, 1)
    (tmp_path / "spool").write_text("a file")
    (problem,) = await export(record, settings)
    assert problem.code == "accounting.spool-unwritable"
    wording.check(problem)
    (tmp_path / "spool").unlink()
    assert await export(record, settings) == []
    assert sent(tmp_path / "spool") == [[1]]


async def test_machines_of_before_the_benchmark_was_set_get_it(record, settings, tmp_path):
    """APEL refuses a whole file for one record without."""
    await end(record, 1, benchmark_name="", benchmark_per_processor=0.0)
    assert await export(record, settings) == []
    (text,) = job_files(tmp_path / "spool")
    assert "ServiceLevelType: HEPscore23\nServiceLevel: 17.2\n" in text


async def test_a_spool_without_a_benchmark_is_told(record, settings, tmp_path):
    settings.factory = replace(settings.factory, benchmark_name="", benchmark_per_processor=0.0)
    await end(record, 1)
    assert await export(record, settings) == [spool_files.check_benchmark(settings)]
    assert sent(tmp_path / "spool") == [[1]]


async def test_apel_is_told_once_a_day_how_many_records_a_month_has(record, settings, tmp_path, monkeypatch):
    class Day(datetime):
        @classmethod
        def now(cls, tz=None):
            return datetime(2027, 1, 20, tzinfo=tz)

    monkeypatch.setattr(accounting_export, "datetime", Day)
    assert datetime.fromtimestamp(finish().ended_wall, UTC).month == 1
    await end(record, 1, 2)
    await export(record, settings)
    await export(record, settings)
    texts = [path.read_text() for path in (tmp_path / "spool").glob("[0-9a-f]*/*")]
    (sync,) = [text for text in texts if text.startswith("APEL-sync")]
    assert "\nSite: example.org\n" in sync
    assert "\nNumberOfJobs: 2\nMonth: 1\nYear: 2027\n" in sync
