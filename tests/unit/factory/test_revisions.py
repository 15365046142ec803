"""Revisions of targets and of their machines, with real files, a real record and a toy engine."""

import asyncio
import os
import shutil
import threading
import time
from contextlib import asynccontextmanager
from types import SimpleNamespace

import pytest
from msgspec.structs import replace

from tests import wording
from tests.builders import make_settings
from tests.unit.machines.conftest import harness  # noqa: F401 (a fixture)
from tests.unit.machines.toy_engine import ToyRuntime
from tools.waiting import eventually
from vacnet.agent.events import MachineNotMade, WakeOrdered
from vacnet.drivers.base import HangSafeReader
from vacnet.factory.revisions import contents, files_watch, images, watch
from vacnet.factory.revisions.contents import BLOCK_BYTES, BLOCKS_MAX, ContentsReader
from vacnet.factory.revisions.files_watch import QUIET_SECONDS, RESTLESS_SECONDS
from vacnet.factory.revisions.images import Images
from vacnet.factory.revisions.sources import sources_of
from vacnet.factory.revisions.watch import OUTDATED, Revisions
from vacnet.machines.driver import PULLING, UnavailableError

SHOP = """
[targets.shop]
machine_model = "process"
user_data = "run"
environment_file = "env"
work_command = "/bin/echo 0"
idle_seconds = 60
"""


class Host:
    """The revisions of a factory whose clock the test moves."""

    def __init__(self, stage, config):
        self.stage, self.config, self.folder = stage, config, config / "files" / "shop"
        self.folder.mkdir(parents=True)
        (self.folder / "run").write_text("#!/bin/sh\n# one\n")
        (self.folder / "env").write_text("PASSWORD=one\n")
        self.settings, self.events = self.read(), []

    def read(self, more=""):
        return make_settings(SHOP + more, config_directory=str(self.config))

    @asynccontextmanager
    async def running(self):
        async with self.stage.running() as self.manager:
            self.revisions = Revisions(
                self.stage.record,
                self.manager,
                lambda: self.settings,
                self.events.append,
                lambda: None,
                lambda: False,
            )
            await self.revisions.load()
            self.revisions.follow(self.settings.targets)
            task = asyncio.create_task(self.revisions.run())
            try:
                await self.settle()
                yield
                assert not task.done(), task
            finally:
                task.cancel()
                await asyncio.wait([task])

    def edit(self, more):
        self.settings = self.read(more)
        self.revisions.follow(self.settings.targets)

    @property
    def revision(self):
        return self.revisions.definition("shop").revision

    async def look(self, seconds=0.125):
        self.stage.clock.boot += seconds
        targets = self.revisions.targets
        await eventually(lambda: all(one.checked_at == self.stage.clock.boot for one in targets.values()))

    async def settle(self):
        await self.look()
        await self.look(QUIET_SECONDS)
        return self.revision

    async def start(self, uuid):
        await self.stage.started(self.manager, uuid, self.revisions.definition("shop"))

    def machines(self):
        return {one.spec.uuid: one.spec.target.revision for one in self.manager.unfinished()}


@pytest.fixture
def host(harness, tmp_path, monkeypatch):  # noqa: F811
    monkeypatch.setattr(files_watch, "POLL_SECONDS", 0.002)
    monkeypatch.setattr(files_watch, "PAUSE_SECONDS_MAX", 0.0)
    for module in (files_watch, watch):
        monkeypatch.setattr(module, "boot_seconds", harness.clock.boottime)
    return Host(harness, tmp_path / "config")


@pytest.mark.parametrize(
    ("option", "counts"),
    [
        ('environment = { PASSWORD = "two" }', True),
        ('user_data_option_pool = "two"', True),
        ('working_directory = "/srv"', True),
        ('mounts = ["/srv"]', True),
        ('entrypoint = "true"', True),
        ('container_user = "1"', True),
        ("init = true", True),
        ('memory_per_processor = "1 GiB"', True),
        ("target_share = 7\nmax_machines_running = 3\nfizzle_seconds = 9\nspare_machines = 1", False),
        ('[targets.other]\nmachine_model = "process"\nuser_data = "run"', False),
    ],
)
async def test_only_options_that_say_what_runs_count(host, option, counts):
    async with host.running():
        first = host.revision
        host.edit(option)
        assert (await host.settle() != first) == counts
        host.edit("")
        assert await host.settle() == first


async def test_an_option_for_the_user_data_of_all_targets_counts(host):
    async with host.running():
        first = host.revision
        host.settings = replace(host.settings, user_data_options={"pool": "two"})
        host.revisions.follow(host.settings.targets)
        assert await host.settle() != first


@pytest.mark.parametrize(
    ("name", "counts"),
    [("run", True), ("env", True), ("app/tasks.py", True), ("token", False), ("__pycache__/a.pyc", False)],
)
async def test_files_count_by_their_contents(host, name, counts):
    host.settings = host.read(f'token_file = "{host.folder}/token"')
    async with host.running():
        first, copy = host.revision, shutil.copytree(host.folder, host.config / "copy")
        (host.folder / name).parent.mkdir(exist_ok=True)
        (host.folder / name).write_text("PASSWORD=two\n")
        assert (await host.settle() != first) == counts
        shutil.rmtree(host.folder)
        copy.rename(host.folder)
        os.utime(host.folder / "run", (1, 1))
        assert await host.settle() == first


async def test_a_token_counts_neither_behind_a_link_nor_for_another_target_with_the_same_folder(host):
    other = (
        f'[targets.other]\nmachine_model = "process"\nuser_data = "run"\nfiles_directory = "{host.folder}"'
    )
    host.settings = host.read(f'token_file = "{host.folder}/token"\n{other}')
    (host.folder / "token").symlink_to("newest")
    (host.folder / "newest").write_text("one")
    async with host.running():
        first = [one.revision for one in host.revisions.definitions()]
        (host.folder / "newest").write_text("two")
        await host.settle()
        assert [one.revision for one in host.revisions.definitions()] == first


async def test_a_zero_byte_in_the_address_of_a_file_is_reported(host):
    text = SHOP.replace('"run"', '"file:///srv/a%00b"')
    host.settings = make_settings(text, config_directory=str(host.config))
    async with host.running():
        assert host.revisions.problem("shop").code == "file.bad-name"


async def test_a_name_that_is_no_text_can_be_logged_and_reported(host):
    odd = host.folder / os.fsdecode(b"caf\xe9\n")
    async with host.running():
        odd.touch()
        await host.settle()
        for number in range(3):
            (host.folder / "next~").write_text(str(number))
            host.stage.clock.boot += RESTLESS_SECONDS / 2
            (host.folder / "next~").rename(odd)
            await host.look()
        texts = host.events[0].fields["files"], host.revisions.problem("shop").text
    assert all("caf" in text and text.isprintable() for text in texts)


async def test_options_and_files_that_arrive_one_by_one_make_one_change(host):
    async with host.running():
        first = host.revision
        (host.folder / "run").write_text("#!/bin/sh\n# t")
        await host.look(2)
        (host.folder / "run").write_text("#!/bin/sh\n# two\n")
        host.edit('working_directory = "/srv"')
        await host.look(2)
        assert host.revision == first
        assert await host.settle() != first
    assert [event.fields["changed"] for event in host.events] == ["options, files"]


async def test_a_missing_file_changes_nothing_is_reported_and_holds_up_no_option(host):
    async with host.running():
        first = host.revision
        (host.folder / "env").rename(host.config / "away")
        assert await host.settle() == first
        wording.check(host.revisions.problem("shop"))
        host.edit('working_directory = "/srv"')
        second = await host.settle()
        (host.config / "away").rename(host.folder / "env")
        assert await host.settle() == second != first
        assert host.revisions.problem("shop") is None


async def test_files_that_can_be_read_only_later_are_no_change(host):
    (host.folder / "env").rename(host.config / "away")
    async with host.running():
        first = host.revision
        (host.config / "away").rename(host.folder / "env")
        assert await host.settle() == first


async def test_a_file_that_keeps_changing_is_named_and_replaces_nothing(host):
    async with host.running():
        first = host.revision
        for number in range(3):
            (host.folder / "next~").write_text(str(number))
            host.stage.clock.boot += RESTLESS_SECONDS / 2
            (host.folder / "next~").rename(host.folder / "log")
            await host.look(0.125)
        assert host.revision == first
        wording.check(host.revisions.problem("shop"))


async def test_a_file_system_that_hangs_is_reported_and_replaces_nothing(host, monkeypatch):
    released, listdir = threading.Event(), os.listdir
    monkeypatch.setattr(files_watch, "HangSafeReader", lambda: HangSafeReader(0.02))
    monkeypatch.setattr(contents.os, "listdir", lambda path: released.wait() and listdir(path))
    try:
        async with host.running():
            first = host.revision
            assert host.revisions.problem("shop").code == "files.hung"
            released.set()
            await eventually(lambda: host.revisions.targets["shop"].files.contents.digest)
            assert await host.settle() == first
    finally:
        released.set()


async def test_machines_that_start_during_an_edit_get_the_revision_of_what_they_run(host):
    async with host.running():
        first = host.revision
        await host.start("before")
        await host.look()
        (host.folder / "run").write_text("#!/bin/sh\n# t")
        await host.look()
        await host.start("during")
        (host.folder / "run").write_text("#!/bin/sh\n# two\n")
        await host.look()
        await host.start("after")
        expected = {"before": first, "during": OUTDATED, "after": await host.settle()}
        assert host.machines() == expected
        assert "MachineRevised" in host.stage.events_of("after")
    async with host.running():
        assert (host.machines(), host.revision) == (expected, expected["after"])


@asynccontextmanager
async def slow_read(host, monkeypatch, *, new_settings):
    """Hold up a read of the files for 20 s, and run the block in the middle of that."""
    waiting, released, run = asyncio.Event(), asyncio.Event(), HangSafeReader.run

    async def run_late(reader, place, job, *rest):
        if isinstance(getattr(job, "__self__", None), ContentsReader):
            waiting.set()
            await released.wait()
        return await run(reader, place, job, *rest)

    monkeypatch.setattr(HangSafeReader, "run", run_late)
    if new_settings:
        host.edit(new_settings)
    await eventually(waiting.is_set)
    host.stage.clock.boot += 10
    yield
    host.stage.clock.boot += 10
    released.set()


@pytest.mark.parametrize("new_settings", ["", 'working_directory = "/srv"'])
async def test_a_machine_that_starts_during_a_slow_read_and_before_an_edit_is_outdated(
    host, monkeypatch, new_settings
):
    async with host.running():
        async with slow_read(host, monkeypatch, new_settings=new_settings):
            await host.start("old")
            (host.folder / "run").write_text("#!/bin/sh\n# two\n")
        await host.settle()
        assert host.machines() == {"old": OUTDATED}


@pytest.mark.parametrize("was_reading", [False, True])
async def test_a_machine_that_starts_just_after_new_settings_and_files_is_current(
    host, monkeypatch, was_reading
):
    option = 'working_directory = "/srv"'
    async with host.running():
        first = host.revision
        async with slow_read(host, monkeypatch, new_settings="" if was_reading else option):
            (host.folder / "run").write_text("#!/bin/sh\n# two\n")
            host.edit(option)
            # By its time stamp, the file was written before the settings were read.
            monkeypatch.setattr(files_watch, "time", SimpleNamespace(time=lambda: time.time() + 60))
            await host.start("new")
        assert await host.settle() == host.machines()["new"] != first


async def test_a_machine_of_an_edit_that_is_taken_back_at_once_is_outdated(host):
    async with host.running():
        first = host.revision
        (host.folder / "env").write_text("PASSWORD=two\n")
        await host.look()
        await host.start("during")
        (host.folder / "env").write_text("PASSWORD=one\n")
        assert (await host.settle(), host.machines()) == (first, {"during": OUTDATED})


async def test_machines_of_an_older_release_are_current_until_the_next_restart_unless_they_differ(host):
    (target,) = host.settings.targets
    async with host.stage.running() as manager:
        await host.stage.started(manager, "same", target)
        await host.stage.started(manager, "other", replace(target, working_directory="/old"))
    async with host.running():
        first = host.revision
        assert host.machines() == {"same": first, "other": OUTDATED}
        host.revisions.order_restart("shop", 1)
        assert await host.settle() == first, "the image is fetched first"
        host.revisions.restart("shop", 1)
        assert await host.settle() != first
    async with host.running():
        assert (host.machines()["same"], host.revisions.restarts()) == (first, {"shop": 1})


async def test_a_revision_cannot_be_worked_out_without_the_record(host):
    async with host.running():
        first = host.revision
    await host.stage.lose_record()
    async with host.running():
        assert host.revision != first


async def test_a_target_that_waits_for_its_image_has_not_failed_and_is_woken_when_it_is_here(
    host, monkeypatch
):
    async def still_pulling(_driver, _spec):
        raise UnavailableError(PULLING, "1 of 2 MB")

    async def identify(_target):
        return b""

    monkeypatch.setattr(ToyRuntime, "start", still_pulling)
    monkeypatch.setattr(images, "CHECK_SECONDS", 0.002)
    pulling = [False, True, True]
    fed = []
    own_images = SimpleNamespace(is_fetching=lambda _target: pulling.pop(), identify=identify)
    drivers = SimpleNamespace(images_of=lambda _target: own_images)
    async with host.running():
        task = asyncio.create_task(Images(host.revisions, drivers, None, fed.append, lambda: None).run())
        host.manager.start(host.stage.request("waits", host.revisions.definition("shop")))
        await eventually(lambda: fed)
        task.cancel()
        await asyncio.wait([task])
    assert fed == [WakeOrdered("shop")]
    assert pulling == []
    assert [one.is_failure for one in host.stage.events if isinstance(one, MachineNotMade)] == [False]


async def test_a_restart_that_failed_is_tried_again_at_once_after_an_edit_of_the_settings(host, monkeypatch):
    async def fetch_again(_target):
        if host.settings.docker.pull_policy != "never":
            raise UnavailableError("image.failed", "there is no such image")

    async def identify(_target):
        return b""

    monkeypatch.setattr(images, "CHECK_SECONDS", 0.002)
    source = SimpleNamespace(fetch_again=fetch_again, identify=identify)
    drivers = SimpleNamespace(images_of=lambda _target: source)
    async with host.running():
        fetcher = Images(host.revisions, drivers, source, [].append, lambda: None)
        task = asyncio.create_task(fetcher.run())
        host.revisions.order_restart("shop", 1)
        await eventually(lambda: fetcher.failure("shop"))
        host.edit('[runtimes.docker]\npull_policy = "never"')
        assert fetcher.failure("shop") is None
        await eventually(lambda: host.revisions.targets["shop"].saved.restarts_pulled == 1)
        task.cancel()
        await asyncio.wait([task])


def contents_of(host, more=""):
    settings = host.read(more)
    return ContentsReader(sources_of(settings.targets[0], settings.files_directory)).read()


def test_what_hosts_compare_leaves_out_variables_own_files_and_the_directory(host, tmp_path):
    other = Host(host.stage, tmp_path / "other")
    (other.folder / "env").write_text("PASSWORD=two\n")
    (other.folder / "disks.local").write_text("sdb")
    assert contents_of(host).shared_digest == contents_of(other).shared_digest
    (other.folder / "run").chmod(0o755)
    assert contents_of(host).shared_digest != contents_of(other).shared_digest


def test_links_are_followed_only_within_files_and_odd_files_are_not_opened(host, tmp_path):
    for folder in (host.config / "files" / "common", tmp_path / "logs"):
        folder.mkdir()
        (folder / "a").touch()
        (host.folder / folder.name).symlink_to(folder)
    (host.folder / "up").symlink_to(".")
    (host.folder / "loop").symlink_to("loop")
    os.mkfifo(host.folder / "pipe")
    found = {os.path.relpath(path, host.folder) for path in contents_of(host).files}
    assert found == {"run", "env", "common/a", "logs", "loop", "pipe"}


@pytest.mark.parametrize("edit", ["remove a file", "swap the folder", "switch the link"])
async def test_an_edit_that_writes_no_file_has_its_time(host, edit):
    def stamp():
        (host.config / "clock").touch()
        return (host.config / "clock").stat().st_ctime

    (host.folder / "extra").touch()
    prepared = shutil.copytree(host.folder, host.config / "new")
    before = stamp()
    await eventually(lambda: stamp() > before)
    if edit == "remove a file":
        (host.folder / "extra").unlink()
    else:
        shutil.rmtree(host.folder)
        if edit == "swap the folder":
            prepared.rename(host.folder)
        else:
            host.folder.symlink_to(prepared)
    reader = ContentsReader(sources_of(host.settings.targets[0], host.settings.files_directory))
    reader.read()
    assert before < reader.changed_wall <= stamp()


def test_code_that_is_mounted_from_elsewhere_in_files_counts(host):
    (app := host.config / "files" / "app.py").touch()
    assert str(app) in contents_of(host, f'mounts = ["{app}:/app.py:ro"]').files


def test_a_file_is_read_again_only_if_it_has_changed_and_a_large_one_only_in_part(host, monkeypatch):
    monkeypatch.setattr(contents, "RACY_SECONDS", 0.0)
    monkeypatch.setattr(contents, "BLOCKS_MAX", BLOCKS_MAX // 64)
    with (host.folder / "model").open("wb") as file:
        file.truncate(BLOCKS_MAX * BLOCK_BYTES)
    reads, pread = [], os.pread
    monkeypatch.setattr(contents.os, "pread", lambda *call: reads.append(call) or pread(*call))
    reader = ContentsReader(sources_of(host.settings.targets[0], host.settings.files_directory))
    first, count = reader.read(), len(reads)
    assert 0 < count < BLOCKS_MAX / 32
    assert (reader.read(), len(reads)) == (first, count)
    os.truncate(host.folder / "model", BLOCKS_MAX * BLOCK_BYTES + 1)
    assert reader.read().changed_since(first) == [str(host.folder / "model")]


def test_files_are_not_read_again_while_another_one_is_missing(host, monkeypatch):
    monkeypatch.setattr(contents, "RACY_SECONDS", 0.0)
    (host.folder / "env").unlink()
    reads, pread = [], os.pread
    monkeypatch.setattr(contents.os, "pread", lambda *call: reads.append(call) or pread(*call))
    reader, counts = ContentsReader(sources_of(host.settings.targets[0], host.settings.files_directory)), []
    for _ in range(2):
        with pytest.raises(contents.UnreadableError):
            reader.read()
        counts.append(len(reads))
    assert counts[0] == counts[1] > 0
