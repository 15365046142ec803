"""Polling pipes: the last valid document survives errors and restarts, and pipes are independent."""

import asyncio
import contextlib
import json
from functools import partial

import msgspec
import pytest

from tests.builders import make_settings
from tests.unit.fetch.fetch_samples import new_fetcher, record
from tests.unit.fetch.fetch_servers import answer, says, serving
from tools.waiting import eventually
from vacnet.config.engines import Model
from vacnet.config.pipe import ParsedPipe
from vacnet.config.site import PipeSource
from vacnet.fetch.fetcher import FetchedFile
from vacnet.fetch.pipes import RETRY_SECONDS, PipePoller

DEADLINE_SECONDS = 60.0


def _pipe(*suffixes, cache_seconds=3600, **options):
    entry = {
        "machine_model": "docker",
        "root_image": "docker://example/image",
        "user_data": "http://example.org/user_data",
        "target_share": 1,
        **options,
    }
    entries = [{"suffix": suffix, **entry} for suffix in suffixes]
    return json.dumps({"cache_seconds": cache_seconds, "machinetypes": entries}).encode()


def _source(prefix, url, **changes):
    values = {"prefix": prefix, "vacuum_pipe_url": url, "target_share": 2.0, **changes}
    return PipeSource(**values)


def _settings(*pipes):
    return msgspec.structs.replace(make_settings("[fetch]\ntimeout_seconds = 5"), pipes=pipes)


class Updates:
    """The poller's updates, and a way to wait for them."""

    def __init__(self):
        self.targets = []
        self._event = asyncio.Event()

    def __call__(self, readings):
        self.targets.append(_names(readings))
        self._event.set()

    async def times(self, count):
        async with asyncio.timeout(DEADLINE_SECONDS):
            while len(self.targets) < count:
                self._event.clear()
                await self._event.wait()


def _names(readings):
    return {prefix: [target.name for target in reading.targets] for prefix, reading in readings.items()}


@contextlib.asynccontextmanager
async def _running(poller):
    task = asyncio.create_task(poller.run())
    yield
    task.cancel()
    with contextlib.suppress(asyncio.CancelledError):
        await task


_until = partial(eventually, seconds=DEADLINE_SECONDS, poll_seconds=0.01)


@pytest.fixture(autouse=True)
def _quick_retries(monkeypatch):
    monkeypatch.setattr("vacnet.fetch.pipes.RETRY_SECONDS", 0.05)


@pytest.fixture
def updates():
    return Updates()


@pytest.fixture
def poller(fetcher, updates, wall):
    return PipePoller(fetcher, updates, wall)


async def test_a_pipe_becomes_targets(poller, updates):
    async with serving(says(answer(_pipe("a", "b")))) as server, _running(poller):
        poller.set_settings(_settings(_source("vo", server.url())))
        await updates.times(1)
    assert updates.targets == [{"vo": ["vo-a", "vo-b"]}]
    assert poller.problems == {}


async def test_a_restart_with_the_server_away_keeps_the_targets_and_says_so(poller, updates, cache, wall):
    async with serving(says(answer(_pipe("a")))) as server, _running(poller):
        poller.set_settings(_settings(_source("vo", server.url())))
        await updates.times(1)
    wall.now += 90_000
    fetcher, later_updates = new_fetcher(cache, wall), Updates()
    restarted = PipePoller(fetcher, later_updates, wall)
    restarted.set_settings(_settings(_source("vo", server.url())))
    assert _names(restarted.pipes) == {"vo": ["vo-a"]}
    async with _running(restarted):
        await _until(lambda: "vo" in restarted.problems)
    await fetcher.close()
    assert restarted.problems["vo"].code == "http.unreachable"
    record(restarted.problems["vo"])
    assert later_updates.targets == [{"vo": ["vo-a"]}]


async def test_a_pipe_that_was_never_available_is_reported_and_retried(poller, updates):
    bad = answer(status="500 Oops")
    async with serving(says(bad, bad, answer(_pipe("a")))) as server, _running(poller):
        poller.set_settings(_settings(_source("vo", server.url())))
        await _until(lambda: "vo" in poller.problems)
        problem = poller.problems["vo"]
        await updates.times(1)
        await _until(lambda: not poller.problems)
    assert problem.code == "http.status"
    record(problem)
    assert len(server.requests) == 3


async def test_targets_are_removed_once_their_pipe_has_been_gone_for_ten_minutes(updates, cache, wall):
    fetcher = new_fetcher(cache, wall, clock=wall)
    poller = PipePoller(fetcher, updates, wall)
    async with serving(says(answer(_pipe("a")), answer(b"", "410 Gone"))) as server, _running(poller):
        source = _source("vo", server.url())
        poller.set_settings(_settings(source))
        await updates.times(1)
        wall.now += 3600
        poller.set_settings(_settings(msgspec.structs.replace(source, target_share=3.0)))
        await _until(lambda: len(server.requests) > 3)
        assert _names(poller.pipes) == {"vo": ["vo-a"]}
        wall.now += 600
        await _until(lambda: not poller.pipes)
        poller.set_settings(_settings(source))
        assert poller.pipes == {}
    await fetcher.close()
    assert poller.problems["vo"].code == "pipe.withdrawn"
    record(poller.problems["vo"])


@pytest.mark.parametrize(
    "bad",
    [
        answer(b"<html>please log in</html>"),
        answer(b"{}"),
        answer(b"[" * 50_000),
        answer(b'{"machinetypes": 1}'),
        answer(b"x" * (2 << 20)),
        answer(b"\xff\xfe\x00"),
    ],
    ids=["web page", "no list", "deep nesting", "wrong type", "too large", "no text"],
)
async def test_an_invalid_document_never_replaces_a_valid_pipe(poller, updates, cache, wall, bad):
    async with serving(says(answer(_pipe("a", cache_seconds=5)), bad)) as server, _running(poller):
        settings = _settings(_source("vo", server.url()))
        poller.set_settings(settings)
        await updates.times(1)
        wall.now += 100
        poller.set_settings(_settings(_source("vo", server.url(), target_share=3.0)))
        await _until(lambda: "vo" in poller.problems)
        assert str(poller.problems["vo"]).count(server.url()) == 1
        assert _names(poller.pipes) == {"vo": ["vo-a"]}
        restarted = PipePoller(new_fetcher(cache, wall), Updates(), wall)
        restarted.set_settings(settings)
        assert _names(restarted.pipes) == {"vo": ["vo-a"]}


async def test_a_pipe_that_hangs_does_not_hold_up_another(poller, updates):
    async def silent(_request, _writer):
        await asyncio.Event().wait()

    async with serving(silent) as slow, serving(says(answer(_pipe("a")))) as server, _running(poller):
        poller.set_settings(_settings(_source("slow", slow.url()), _source("vo", server.url())))
        await updates.times(1)
        await _until(lambda: slow.requests)
        assert updates.targets == [{"vo": ["vo-a"]}]
        assert len(slow.requests) == 1


async def test_an_expired_pipe_is_fetched_again_and_changes_are_reported(poller, updates, monkeypatch):
    monkeypatch.setattr("vacnet.fetch.pipes.CACHE_SECONDS_MIN", 0.01)
    monkeypatch.setattr("vacnet.config.pipe.CACHE_SECONDS_MIN", 0)
    first = answer(_pipe("a", cache_seconds=0), ETag='"1"')
    same = answer(status="304 Not Modified")
    async with serving(says(first, same, answer(_pipe("a", "b")))) as server, _running(poller):
        poller.set_settings(_settings(_source("vo", server.url())))
        await updates.times(2)
    assert updates.targets == [{"vo": ["vo-a"]}, {"vo": ["vo-a", "vo-b"]}]
    assert len(server.requests) == 3


def test_a_pipe_is_asked_again_when_the_age_of_its_copy_is_its_cache_seconds(poller, wall):
    poller._pipes = {"vo": ParsedPipe(cache_seconds=3600)}
    source = _source("vo", "http://a/")
    waits = [
        poller._delay(source, FetchedFile(b"", wall.now - age), 0) for age in (0.0, 600.0, 9000.0, -60.0)
    ]
    assert waits == [3600.0, 3000.0, 5.0, 3600.0]


async def test_changed_settings_are_applied_at_once_to_the_document_at_hand(poller, updates):
    async with serving(says(answer(_pipe("a")))) as server, _running(poller):
        source = _source("vo", server.url())
        poller.set_settings(_settings(source))
        await updates.times(1)
        refusing = msgspec.structs.replace(source, allow_machine_models=frozenset({Model.CERNVM4}))
        poller.set_settings(_settings(refusing))
        assert _names(poller.pipes) == {"vo": []}
        assert poller.pipes["vo"].quarantined[0].key == "vo-a.machine_model"
        poller.set_settings(_settings())
        assert poller.pipes == {}
    assert updates.targets == [{"vo": ["vo-a"]}, {"vo": []}, {}]


async def test_another_address_does_not_inherit_the_targets_of_the_one_before(poller, updates):
    async with serving(says(answer(_pipe("a")))) as server, _running(poller):
        poller.set_settings(_settings(_source("vo", server.url("/one.pipe"))))
        await updates.times(1)
        poller.set_settings(_settings(_source("vo", "http://127.0.0.1:1/two.pipe")))
        assert poller.pipes == {}
        await _until(lambda: "vo" in poller.problems)
    assert poller.pipes == {}


async def test_a_document_that_comes_after_its_pipe_was_removed_is_left_out(poller, updates):
    arrived, go_on = asyncio.Event(), asyncio.Event()

    async def story(_request, writer):
        arrived.set()
        await go_on.wait()
        writer.write(answer(_pipe("a")))

    async with serving(story) as server, _running(poller):
        poller.set_settings(_settings(_source("vo", server.url())))
        await arrived.wait()
        poller.set_settings(_settings())
        go_on.set()
        poller.set_settings(_settings(_source("vo", server.url())))
        await updates.times(1)
        assert len(server.requests) <= 2
    assert updates.targets == [{"vo": ["vo-a"]}]


async def test_a_pipe_in_a_file_is_kept_when_the_file_goes_away(
    fetcher, updates, wall, tmp_path, monkeypatch
):
    monkeypatch.setattr("vacnet.fetch.pipes.FILE_SECONDS", 0.01)
    poller = PipePoller(fetcher, updates, wall)
    path = tmp_path / "vo.pipe"
    path.write_bytes(_pipe("a"))
    async with _running(poller):
        poller.set_settings(_settings(_source("vo", str(path))))
        await updates.times(1)
        path.write_bytes(_pipe("b"))
        await updates.times(2)
        path.unlink()
        await _until(lambda: "vo" in poller.problems)
    assert _names(poller.pipes) == {"vo": ["vo-b"]}
    assert poller.problems["vo"].code == "file.unreadable"


@pytest.mark.parametrize(
    ("failures", "seconds"), [(1, 10.0), (2, 20.0), (4, 80.0), (7, 600.0), (5000, 600.0)]
)
def test_retries_double_from_ten_seconds_to_ten_minutes(
    fetcher, updates, wall, failures, seconds, monkeypatch
):
    monkeypatch.setattr("vacnet.fetch.pipes.RETRY_SECONDS", RETRY_SECONDS)
    poller = PipePoller(fetcher, updates, wall)
    assert poller._delay(_source("vo", "http://a/"), None, failures) == seconds


@pytest.mark.medium
async def test_a_fault_in_fetching_one_pipe_costs_no_other(poller, fetcher, updates, monkeypatch):
    async def get(url, **wish):
        if "good" not in url:
            raise KeyError(url)
        return await real(url, **wish)

    real = fetcher.get
    monkeypatch.setattr(fetcher, "get", get)
    async with serving(says(answer(_pipe("a")))) as server, _running(poller):
        poller.set_settings(_settings(_source("bad", server.url("/b")), _source("vo", server.url("/good"))))
        await updates.times(1)
        await _until(lambda: "bad" in poller.problems)
    assert updates.targets == [{"vo": ["vo-a"]}]
    assert poller.problems["bad"].code == "pipe.bug"
    record(poller.problems["bad"])
