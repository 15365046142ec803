"""Opening: damage is set aside, good databases never are, and a directory has one daemon."""

import errno
import fcntl
import os
import signal
import sqlite3
import subprocess
import sys
import tempfile
from pathlib import Path

import pytest

from tests import wording
from tests.unit.record.open_as_nobody import NOBODY
from tests.unit.record.record_samples import finish, machine
from vacnet.record import schema
from vacnet.record.rows import NameMismatchError, RecordError
from vacnet.record.schema import MIGRATIONS, migrate
from vacnet.record.state import name_mismatch, saved_name
from vacnet.record.store import LOCK, is_locked

ROOT = Path(__file__).parents[3]


def _garbage(path):
    path.write_bytes(b"this is no database" * 1000)


def _page_overwritten(path):
    with path.open("r+b") as file:
        for page in range(2, path.stat().st_size // 4096):
            file.seek(page * 4096)
            file.write(os.urandom(4096))


def _cut_short(path):
    os.truncate(path, 4096 * 3 + 17)


def _another_programs(path):
    path.unlink()
    connection = sqlite3.connect(path)
    connection.execute("CREATE TABLE bookmarks (url TEXT)")
    connection.close()


def _directory(path):
    path.unlink()
    path.mkdir()


def _readable_by_all(path):
    path.touch()
    path.chmod(0o666)


DAMAGES = (_garbage, _page_overwritten, _cut_short, _another_programs, _directory)


@pytest.mark.medium
@pytest.mark.parametrize("damage", DAMAGES, ids=lambda damage: damage.__name__.strip("_"))
async def test_an_unusable_database_is_set_aside_and_a_new_one_begun(clocks, path, damage):
    record = await clocks.open(path)
    for number in range(1, 40):
        await record.create_machine(machine(number))
    await record.close()
    damage(path)
    record = await clocks.open(path)
    aside = path.with_name("vacnet.db.corrupt-1800000000")
    assert aside.exists()
    assert record.rebuilt.code == "record.rebuilt"
    assert str(aside) in record.rebuilt.text
    if damage is _another_programs:  # the other reasons come from SQLite
        wording.check(record.rebuilt)
    await record.create_machine(machine(1))
    await record.close()
    assert (await _reopened(clocks, path)) == (None, [1])


async def _reopened(clocks, path):
    record = await clocks.open(path)
    numbers = [row.number for row in await record.machines(unfinished=True)]
    await record.close()
    return record.rebuilt, numbers


async def test_only_the_last_three_set_aside_are_kept(clocks, path):
    for _ in range(5):
        clocks.wall += 1
        _garbage(path)
        record = await clocks.open(path)
        await record.close()
    names = sorted(found.name for found in path.parent.glob("*corrupt*"))
    assert names == [f"vacnet.db.corrupt-{1_800_000_000 + number}" for number in (3, 4, 5)]


async def test_the_database_is_for_its_owner_only(clocks, path):
    _readable_by_all(path)
    record = await clocks.open(path)
    await record.create_machine(machine(1))
    modes = {found.name: found.stat().st_mode & 0o777 for found in path.parent.glob("vacnet.db*")}
    await record.close()
    assert modes == {"vacnet.db": 0o600, "vacnet.db-wal": 0o600, "vacnet.db-shm": 0o600}


async def test_a_factory_of_another_name_is_refused_with_what_to_do(clocks, path):
    await (await clocks.open(path, factory="old.example.org")).close()
    with wording.raises(NameMismatchError, "record.name-mismatch"):
        await clocks.open(path, factory="new.example.org")
    await (await clocks.open(path, factory="old.example.org")).close()


async def test_a_factory_that_does_not_know_its_name_yet_may_read_and_names_nothing(clocks, path):
    await (await clocks.open(path, factory="old.example.org")).close()
    await (await clocks.open(path, factory="")).close()
    await (await clocks.open(path, factory="old.example.org")).close()


async def test_a_start_without_a_name_opens_whosever_record_it_is(clocks, path):
    await (await clocks.open(path, factory="")).close()
    await (await clocks.open(path, factory="old.example.org")).close()
    await (await clocks.open(path, factory="")).close()
    with pytest.raises(NameMismatchError):
        await clocks.open(path, factory="new.example.org")


async def test_a_factory_that_was_begun_without_a_name_takes_its_first_real_one(clocks, path):
    owners = []
    for name in ("localhost", "localhost", "new.example.org", "", "new.example.org"):
        record = await clocks.open(path, factory=name)
        owners.append(record.owner)
        await record.close()
    assert owners == ["localhost"] * 5  # it is on the labels of machines that run
    assert (saved_name(path), name_mismatch(path, "new.example.org")) == ("new.example.org", None)
    with pytest.raises(NameMismatchError):
        await clocks.open(path, factory="other.example.org")


async def test_a_database_of_a_later_vacnet_is_refused_and_left_as_it_is(clocks, path):
    await (await clocks.open(path)).close()
    connection = sqlite3.connect(path)
    connection.execute("PRAGMA user_version = 99")
    connection.close()
    with wording.raises(RecordError, "record.too-new"):
        await clocks.open(path)
    assert list(path.parent.glob("*corrupt*")) == []


def test_a_migration_that_fails_leaves_the_version_before_it_whole(monkeypatch):
    connection = sqlite3.connect(":memory:", isolation_level=None)
    migrate(connection)
    monkeypatch.setattr(schema, "MIGRATIONS", (*MIGRATIONS, ("CREATE TABLE half (a)", "this is no SQL")))
    with pytest.raises(sqlite3.OperationalError):
        migrate(connection)
    assert connection.execute("PRAGMA user_version").fetchone()[0] == len(MIGRATIONS)
    assert connection.execute("SELECT 1 FROM sqlite_master WHERE name = 'half'").fetchone() is None
    monkeypatch.setattr(schema, "MIGRATIONS", (*MIGRATIONS, ("CREATE TABLE whole (a)",)))
    migrate(connection)
    assert connection.execute("PRAGMA user_version").fetchone()[0] == len(MIGRATIONS) + 1
    connection.close()


async def test_a_second_opening_is_refused_and_leaves_the_first_at_work(clocks, path):
    first = await clocks.open(path)
    with wording.raises(RecordError, "record.in-use", hide=[f"`kill {os.getpid()}`"]):
        await clocks.open(path)
    (path.parent / LOCK).write_text("")  # on a full disk the pid is missing
    with wording.raises(RecordError, "record.locked"):
        await clocks.open(path)
    await first.create_machine(machine(1))
    await first.close()
    await (await clocks.open(path)).close()


def _another_daemon(path):
    """Return a process that has the record open."""
    holder = subprocess.Popen(
        [sys.executable, "-m", "tests.unit.record.story_writes", str(path)], cwd=ROOT, stdout=subprocess.PIPE
    )
    assert holder.stdout is not None
    with holder.stdout as claims:
        assert claims.readline()
    return holder


@pytest.mark.medium
async def test_a_daemon_of_another_process_is_named_and_its_death_frees_the_directory(clocks, path):
    holder = _another_daemon(path)
    with pytest.raises(RecordError, match=f"kill {holder.pid}`"):
        await clocks.open(path)
    holder.send_signal(signal.SIGKILL)
    holder.wait()
    await (await clocks.open(path, factory="node1.example.org")).close()


async def test_a_lock_file_of_an_older_vacnet_is_closed_to_other_users(clocks, path):
    (path.parent / LOCK).touch(mode=0o644)
    await (await clocks.open(path)).close()
    assert (path.parent / LOCK).stat().st_mode & 0o777 == 0o600


async def test_a_number_that_is_another_processs_by_now_is_not_named(clocks, path):
    lock = path.parent / LOCK
    lock.write_text(f"{os.getppid()}\n")
    assert not is_locked(lock)
    with lock.open() as held:
        fcntl.flock(held, fcntl.LOCK_SH)  # as a backup program does
        with wording.raises(RecordError, "record.locked"):
            await clocks.open(path)


async def test_a_state_directory_that_cannot_be_created_is_reported(clocks, tmp_path):
    (tmp_path / "file").write_text("")
    with wording.raises(RecordError, "record.bad-directory"):
        await clocks.open(tmp_path / "file" / "vacnet.db")


async def test_an_admins_reading_of_the_database_does_not_disturb(clocks, path):
    record = await clocks.open(path)
    reader = sqlite3.connect(path)
    reader.execute("BEGIN")
    reader.execute("SELECT count(*) FROM machines").fetchone()
    await record.create_machine(machine(1))
    assert await record.finish_machine(machine(1).id, finish=finish())
    reader.close()
    assert record.problem is None
    await record.close()


def test_a_database_that_this_user_may_not_read_is_refused_and_left_as_it_is():
    with tempfile.TemporaryDirectory() as home:  # not tmp_path, which is closed to other users
        path = Path(home, "vacnet.db")
        path.touch(mode=0o000)
        if os.geteuid() == 0:
            os.chown(home, NOBODY, NOBODY)
            os.chown(path, NOBODY, NOBODY)
        # A new program, because a fork would inherit the locks that other tests' threads hold.
        command = [sys.executable, "-m", "tests.unit.record.open_as_nobody", str(path)]
        opened = subprocess.run(command, cwd=ROOT, capture_output=True, text=True, check=True)
        assert os.strerror(errno.EACCES) in opened.stdout
        assert [found.name for found in Path(home).iterdir()] == ["vacnet.db"]
