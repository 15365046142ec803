"""CernVM-FS repositories are held by a child each, and those that fail are told until they answer again."""

import asyncio
import io
from contextlib import asynccontextmanager

import psutil
import pytest

from tests import wording
from tools.waiting import eventually
from vacnet.factory.cvmfs import repositories
from vacnet.factory.cvmfs.repositories import Repositories

pytestmark = pytest.mark.medium

NAME = "a.example.org"


@pytest.fixture
def tree(tmp_path, monkeypatch):
    monkeypatch.setattr(repositories, "CVMFS", tmp_path)
    monkeypatch.setattr(repositories, "CHECK_SECONDS", 0.05)
    monkeypatch.setattr(repositories, "POLL_SECONDS", 0.05)
    monkeypatch.setattr(repositories, "END_SECONDS", 60.0)
    (tmp_path / NAME / "software").mkdir(parents=True)
    return tmp_path


class Watched:
    """What is needed, and the last report."""

    def __init__(self):
        self.needed = {NAME}
        self.found = {}

    def report(self, found):
        self.found = found

    @property
    def code(self):
        return getattr(self.found.get(NAME), "code", None)


@asynccontextmanager
async def _watching():
    watched = Watched()
    running = asyncio.create_task(Repositories(lambda: watched.needed, watched.report).run())
    yield watched
    running.cancel()
    await asyncio.wait([running])


def _holders(path):
    """Return the children that are in a directory."""
    return [child for child in psutil.Process().children() if _directory(child) == str(path)]


def _directory(process):
    try:
        return process.cwd()
    except psutil.Error:
        return ""


async def test_one_is_held_as_long_as_it_is_needed(tree):
    async with _watching() as watched:
        await eventually(lambda: len(_holders(tree / NAME)) == 1)
        await eventually(lambda: watched.found == {NAME: None})
        watched.needed = set()
        await eventually(lambda: not _holders(tree / NAME))
        watched.needed = {NAME}
        await eventually(lambda: len(_holders(tree / NAME)) == 1)
    await eventually(lambda: not _holders(tree / NAME))


async def test_one_that_is_missing_or_a_mere_mount_point_is_away_until_it_is_there(tree):
    async with _watching() as watched:
        (tree / NAME / "software").rmdir()
        await eventually(lambda: watched.code == "cvmfs.unavailable")
        (tree / NAME / "software").mkdir()
        await eventually(lambda: watched.found == {NAME: None})
        (tree / NAME).rename(tree / "elsewhere")
        await eventually(lambda: watched.code == "cvmfs.unavailable")


async def test_one_that_hangs_is_away_until_it_answers(tree, monkeypatch):
    async with _watching() as watched:
        await eventually(lambda: watched.found == {NAME: None})
        monkeypatch.setattr(repositories, "ANSWER_SECONDS", 1.0)
        (tree / NAME / "software").rmdir()  # another answer comes before the next wait, which is a short one
        await eventually(lambda: watched.found[NAME])
        (tree / NAME / "software").mkdir()
        await eventually(lambda: watched.found == {NAME: None})
        (child,) = _holders(tree / NAME)
        child.suspend()
        await eventually(lambda: watched.code == "cvmfs.hung")
        wording.check(watched.found[NAME])
        await eventually(lambda: watched.found == {NAME: None})
        assert child not in _holders(tree / NAME)


class Stuck:
    """A child that hangs in the kernel: it does not answer, and a signal does not end it."""

    def __init__(self):
        self.stdin = io.BytesIO()
        self.stdout = asyncio.StreamReader()
        self.gone = asyncio.Event()
        self.killed = False

    def kill(self):
        self.killed = True

    async def wait(self):
        await self.gone.wait()


async def test_no_second_child_asks_before_one_that_cannot_be_killed_is_gone(tree, monkeypatch):
    started = []

    async def start(*_words, **_pipes):
        started.append(Stuck())
        return started[-1]

    monkeypatch.setattr(asyncio, "create_subprocess_exec", start)
    monkeypatch.setattr(repositories, "ANSWER_SECONDS", 0.05)
    monkeypatch.setattr(repositories, "END_SECONDS", 0.01)
    async with _watching() as watched:
        await eventually(lambda: watched.code == "cvmfs.hung")
        watched.needed = set()
        await eventually(lambda: watched.found == {})
        watched.needed = {NAME}
        await eventually(lambda: watched.found)
        assert [child.killed for child in started] == [True]
        started[0].gone.set()
        await eventually(lambda: len(started) == 2)


async def test_children_that_hang_are_no_more_than_there_may_be(tree, monkeypatch):
    """Each release of a pipe may name others, while all of them hang."""
    started = []

    async def start(*_words, **_pipes):
        started.append(Stuck())
        return started[-1]

    monkeypatch.setattr(asyncio, "create_subprocess_exec", start)
    monkeypatch.setattr(repositories, "REPOSITORIES_MAX", 2)
    monkeypatch.setattr(repositories, "ANSWER_SECONDS", 0.01)
    monkeypatch.setattr(repositories, "END_SECONDS", 0.01)
    async with _watching() as watched:
        for release in range(4):
            name = f"r{release}.example.org"
            watched.needed = {name}
            await eventually(lambda name=name, release=release: release > 1 or name in watched.found)
        assert len(started) == 2
        started[0].gone.set()
        await eventually(lambda: "r3.example.org" in watched.found)
        assert len(started) == 3


async def test_a_host_without_room_for_a_process_tries_again(tree, monkeypatch):
    real, tries = asyncio.create_subprocess_exec, []

    async def start(*words, **pipes):
        tries.append(words)
        if len(tries) == 1:
            raise BlockingIOError
        return await real(*words, **pipes)

    monkeypatch.setattr(asyncio, "create_subprocess_exec", start)
    async with _watching():
        await eventually(lambda: _holders(tree / NAME))


async def test_of_too_many_those_that_are_not_held_count_as_good(tree, monkeypatch):
    monkeypatch.setattr(repositories, "REPOSITORIES_MAX", 1)
    async with _watching() as watched:
        watched.needed = {NAME, "b.example.org"}
        await eventually(lambda: watched.found == {NAME: None, "b.example.org": None})
        assert not _holders(tree / "b.example.org")
