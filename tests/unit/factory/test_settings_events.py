"""Each change of the settings or of `files` leaves an event, and a push between two reads is seen."""

import asyncio
from contextlib import asynccontextmanager

import msgspec
import pytest

from vacnet.factory import daemon, settings_events
from vacnet.factory.settings_events import SettingsEvents
from vacnet.host import settings as files
from vacnet.host.pushes import Push
from vacnet.host.settings import Places


def write(path, text):
    """Replace a file in one step, so that no look finds it half written."""
    path.parent.mkdir(parents=True, exist_ok=True)
    path.with_name("draft~").write_text(text)
    path.with_name("draft~").rename(path)


@pytest.fixture
def places(tmp_path):
    config = tmp_path / "config"
    write(
        config / "vacnet.toml",
        f'[space]\nname = "a.example"\n[defaults]\ntoken_file = "{config}/files/token"\n',
    )
    write(config / "conf.d/a.toml", "# one\n")
    write(config / "files/app/run.sh", "one")
    return Places(config, tmp_path, tmp_path.parent)


@pytest.fixture
async def watching(places, tmp_path, monkeypatch):
    """Yield a context in which a factory watches. Its function looks once, and returns the events."""
    record, events = await daemon._open_record(tmp_path, "wn1"), []
    resting, awake = asyncio.Queue(), asyncio.Queue()

    async def tick(_seconds):
        resting.put_nowait(None)
        await awake.get()

    async def look():
        awake.put_nowait(None)
        await resting.get()
        found, events[:] = [(one.name, one.fields) for one in events], []
        return found

    @asynccontextmanager
    async def watch():
        task = asyncio.create_task(SettingsEvents(places, record, events.append).run())
        await resting.get()
        yield look
        await daemon.cancel_all([task])
        await record.flush()

    monkeypatch.setattr(settings_events, "tick", tick)
    yield watch
    await record.close()


async def test_an_edit_names_its_files_and_what_changes_nothing_is_no_edit(places, watching):
    config = places.config
    async with watching() as look:
        for path in ("files/token", "files/app/__pycache__/a.pyc", "conf.d/.a.toml.swp"):
            write(config / path, "new")
        write(config / "files/app/run.sh", "one")
        assert await look() == []
        write(config / "files/app/run.sh", "two")
        write(config / "files/odd\n\udcff", "x")
        (config / "vacnet.toml").chmod(0o600)
        (config / "conf.d/a.toml").unlink()
        changes = {
            "added": r"files/odd\n\udcff",
            "changed": "files/app/run.sh, vacnet.toml",
            "removed": "conf.d/a.toml",
        }
        assert (await look(), await look()) == ([("settings.changed", changes)], [])


async def test_a_push_while_the_factory_was_down_is_logged_once_with_its_author(places, watching):
    async with watching() as look:
        assert await look() == []
    write(places.config / "conf.d/a.toml", "# two\n")
    push = Push(generation=7, id="a" * 16, time=0, author="alice@wn2", switched_at=60)
    write(places.config / ".push/current/push.json", msgspec.json.encode(push).decode())
    fields = {"generation": 7, "by": "alice@wn2", "undo": False, "at": "1970-01-01 00:01 UTC"}
    async with watching() as look:
        assert await look() == [("settings.pushed", fields | {"changed": "conf.d/a.toml"})]
    async with watching() as look:
        assert await look() == []


async def test_a_file_that_a_program_keeps_writing_does_not_fill_the_log(places, watching):
    async with watching() as look:
        events = []
        for number in range(settings_events.REPEATS_MAX + 5):
            write(places.config / "files/log", str(number))
            events += await look()
        write(places.config / "files/app/run.sh", "two")
        assert len(events) == settings_events.REPEATS_MAX
        assert await look() == [("settings.changed", {"changed": "files/app/run.sh"})]


def test_settings_that_change_between_two_files_are_read_again(places, monkeypatch):
    paths, read = [places.config / "conf.d" / name for name in ("a.toml", "b.toml")], files._read_limited
    write(paths[1], "# one\n")

    def push_before_the_second(path):
        if path == paths[1] and path.read_text() == "# one\n":
            for each in paths:
                write(each, "# two\n")
        return read(path)

    monkeypatch.setattr(files, "_read_limited", push_before_the_second)
    found = daemon.read_whole(places, daemon.Watch(places.settings_files))
    assert [file.data for file in found.files[1:]] == [b"# two\n"] * 2
