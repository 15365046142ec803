"""The metrics and their port: what is answered, and what a client that means no good may do."""

import asyncio
from collections import Counter

import pytest
from msgspec.structs import replace

from tests import wording
from tests.support import job_scenes, scenes
from tools.space.space import free_ports
from vacnet.agent.workers.throughput import Throughput
from vacnet.api.workers import JobRates
from vacnet.factory import metrics, scrape
from vacnet.factory.metrics_server import FactoryCollector, MetricsError, MetricsServer, address_of
from vacnet.factory.scrape import RecordCounts, Scrape, decision_histogram
from vacnet.gossip.security import Counters
from vacnet.record.rows import Count, RecordError


def _seen():
    return Scrape(
        space=scenes.SPACES["healthy"],
        machines=scenes.MACHINES["working"].machines,
        restricted=False,
        record_trouble=False,
        problems=Counter(engine=1),
        gossip=Counters(),
        kernel_dropped=0,
        receive_buffer_bytes=1,
        broken_datagrams=0,
        udp_errors=0,
        counts=(),
        events=Counter(),
        decisions=decision_histogram(),
    )


class _Port:
    """A server on a port of loopback that was free."""

    def __init__(self):
        self.looks = 0
        self.server = MetricsServer(self._look)
        self.address = ("127.0.0.1", *free_ports(1))

    async def _look(self):
        self.looks += 1
        return _seen()

    async def ask(self, request):
        reader, writer = await asyncio.open_connection(*self.address)
        writer.write(request)
        try:
            return await reader.read()
        finally:
            writer.close()


@pytest.fixture
async def port():
    port = _Port()
    await port.server.start(port.address)
    yield port
    await port.server.close()


GET = b"GET /metrics HTTP/1.1\r\nHost: a\r\n\r\n"


async def test_one_answer_and_the_connection_is_closed(port):
    answer = await port.ask(GET)
    assert answer.startswith(b"HTTP/1.1 200")
    assert b"vacnet_build_info{" in answer


async def test_all_who_ask_within_a_second_share_one_look(port):
    await asyncio.gather(*(port.ask(GET) for _ in range(8)))
    assert port.looks == 1


@pytest.mark.parametrize(
    ("request_", "status"),
    [
        (b"GET / HTTP/1.1\r\nHost: a\r\n\r\n", b"404"),
        (b"POST /metrics HTTP/1.1\r\nHost: a\r\nContent-Length: 1000000000\r\n\r\n", b"404"),
        (b"GET /metrics HTTP/1.1\r\nX: " + b"x" * 10_000 + b"\r\n\r\n", b"400"),
        (b"\x16\x03\x01\r\n\r\n", b"400"),
    ],
)
async def test_whatever_else_is_asked_is_refused_at_once(port, request_, status):
    answer = await port.ask(request_)
    assert answer.split()[1] == status
    assert port.looks == 0


async def test_a_failing_look_is_an_answer_of_500_and_the_next_is_asked_anew(port):
    good, port.server._scrape = port.server._scrape, _failing
    assert (await port.ask(GET)).split()[1] == b"500"
    port.server._scrape = good
    assert (await port.ask(GET)).split()[1] == b"200"


async def _failing():
    raise RuntimeError("no")


async def test_a_port_that_is_taken_is_told_with_what_to_do(port):
    with wording.raises(MetricsError, "metrics.cannot-listen", hide=[port.address[1]]):
        await MetricsServer(port._look).start(port.address)


def test_it_listens_on_loopback_at_the_number_of_gossip_unless_told():
    assert address_of("", 8885) == ("127.0.0.1", 8885)
    assert address_of("192.0.2.1:9100", 8885) == ("192.0.2.1", 9100)
    assert address_of("off", 8885) is None


def test_what_is_not_known_about_jobs_has_no_sample():
    seen = replace(
        _seen(),
        space=replace(scenes.SPACES["healthy"], targets=job_scenes.TARGETS[:5]),
        machines=job_scenes.WORKERS.machines,
        jobs={"mail": Throughput(9, 0), "exports": Throughput(5), "imports": Throughput()},
    )
    samples = [one for family in FactoryCollector(seen).collect() for one in family.samples]

    def told(name, **labels):
        found = (one for one in samples if one.name == name and labels.items() <= one.labels.items())
        return {one.labels["target"]: one.value for one in found}

    assert told("vacnet_jobs_done_total") == {"mail": 9, "exports": 5}
    assert told("vacnet_jobs_failed_total") == {"mail": 0}
    assert told("vacnet_space_jobs_done_per_minute") == {"billing": 12, "exports": 0, "mail": 1180}
    assert told("vacnet_space_jobs_failed_per_minute") == {"billing": 0, "mail": 4}
    assert told("vacnet_space_oldest_job_age_seconds") == {"exports": 4000, "mail": 16}
    assert told("vacnet_workers", state="stuck") == {"exports": 1, "mail": 0}
    assert told("vacnet_fullest_memory_ratio") == {"exports": 1950 / 2048, "mail": 712 / 2048}


@pytest.mark.parametrize("count", [0, 3])
def test_a_sum_that_lacks_workers_has_no_sample_if_it_is_zero(count):
    jobs = JobRates(done_per_minute=count, failed_per_minute=count, is_partial=True)
    target = replace(job_scenes.TARGETS[0], jobs=jobs, jobs_running=count, workers_unreported=1)
    seen = replace(_seen(), space=replace(scenes.SPACES["healthy"], targets=(target,)))
    told = {one.name: [each.value for each in one.samples] for one in FactoryCollector(seen).collect()}
    assert told["vacnet_space_jobs_partial"] == [1]
    for name in ("running", "done_per_minute", "failed_per_minute"):
        assert told[f"vacnet_space_jobs_{name}"] == ([count] if count else []), name


# --- the counts of the record ---------------------------------------------------------------------


def _ended(target, count, seconds_ago=60.0):
    last = scenes.SPACES["healthy"].time - seconds_ago
    return Count(what="ended", target=target, outcome="ok", count=count, last_wall=last)


def _told(counts):
    seen = replace(_seen(), counts=counts)
    (family,) = (one for one in FactoryCollector(seen).collect() if one.name == "vacnet_machines_ended")
    return {one.labels["target"]: one.value for one in family.samples if one.labels["outcome"] == "ok"}


def test_counts_that_were_never_read_are_told_as_none_and_not_as_nothing():
    assert _told(None) == {}


def test_the_last_end_of_a_target_that_is_offered_no_more_is_told_for_an_hour():
    offered = scenes.SPACES["healthy"].targets[0].name
    assert _told(())[offered] == 0
    told = _told((_ended(offered, 7), _ended("gone", 3), _ended("long-gone", 2, seconds_ago=4000)))
    assert (told[offered], told["gone"]) == (7, 3)
    assert "long-gone" not in told


ONE = (Count(what="started", target="t", outcome="", count=1, last_wall=0.0),)
TWO = (Count(what="started", target="t", outcome="", count=2, last_wall=0.0),)


class _Record:
    """Answers when it is let."""

    def __init__(self):
        self.asked = 0
        self.answer = asyncio.get_running_loop().create_future()

    async def read(self):
        self.asked += 1
        return await asyncio.shield(self.answer)


async def test_a_record_that_does_not_answer_is_asked_once_and_what_it_told_last_stands(monkeypatch):
    monkeypatch.setattr(scrape, "COUNTS_SECONDS", 0.01)
    record = _Record()
    counts = RecordCounts(record.read)
    assert await counts.latest() is None
    assert await counts.latest() is None
    assert record.asked == 1
    record.answer.set_result(ONE)
    assert await counts.latest() == ONE
    record.answer = asyncio.get_running_loop().create_future()
    assert await counts.latest() == ONE
    record.answer.set_result(TWO)
    assert await counts.latest() == TWO


async def test_a_record_that_cannot_be_read_takes_no_count_back():
    record = _Record()
    counts = RecordCounts(record.read)
    record.answer.set_result(ONE)
    assert await counts.latest() == ONE
    record.answer = asyncio.get_running_loop().create_future()
    record.answer.set_exception(RecordError("the disk is sick"))
    assert await counts.latest() == ONE


def test_problems_are_told_by_the_conditions_of_health():
    (row,) = [row for row in metrics.METRICS if row.name == "vacnet_problems"]
    told = dict(row.read(_seen()))
    assert told["engine",] == 1.0
    assert told["settings",] == 0.0
