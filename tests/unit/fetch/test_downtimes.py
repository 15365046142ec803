"""Polling downtimes: the last valid answer stays in use, and outages begin and end on time."""

import asyncio
import contextlib
import time

import msgspec
import pytest

from tests.unit.fetch.fetch_samples import new_fetcher, record
from tests.unit.fetch.fetch_servers import answer, says, serving
from tests.unit.fetch.test_gocdb import CE, END, REGISTERED, SE, SITE, START, document, downtime
from tools.waiting import eventually
from vacnet.config.sections import DowntimeSettings
from vacnet.fetch import downtimes
from vacnet.fetch.downtimes import BYTES_MAX, HOUR, Downtimes

DAY = 24 * HOUR
OUTAGE = answer(document(downtime()))
NONE = answer(b"<results/>")


class Site:
    """Downtimes of a site, and what they told."""

    def __init__(self, fetcher, wall):
        self.wall = wall
        self.problems = ()
        self.events = []
        self.changes = 0
        self.downtimes = Downtimes(fetcher, wall, self._changed, self._report, self.events.append)

    def _changed(self):
        self.changes += 1

    def _report(self, topic, problems):
        assert topic == "downtime"
        self.problems = tuple(problems)

    def follow(self, server, **changes):
        url = server.url("/gocdbpi/public/")
        settings = msgspec.structs.replace(DowntimeSettings(gocdb_url=url, site=SITE), **changes)
        self.downtimes.set_settings(settings)

    @contextlib.asynccontextmanager
    async def running(self):
        task = asyncio.create_task(self.downtimes.run())
        yield
        assert not task.done()
        task.cancel()
        await asyncio.gather(task, return_exceptions=True)


@pytest.fixture
def site(fetcher, wall, monkeypatch):
    monkeypatch.setattr(downtimes, "CHECK_SECONDS", 0.001)
    monkeypatch.setattr(downtimes, "RETRY_SECONDS", 0.001)
    wall.now = START - 30 * HOUR
    return Site(fetcher, wall)


async def test_a_host_is_drained_before_an_outage_and_until_its_end(site):
    async with serving(says(OUTAGE)) as server:
        site.follow(server)
        async with site.running():
            await eventually(lambda: site.changes)
            assert site.downtimes.deadline() == START  # machines know it as soon as the site does
            assert site.downtimes.draining() is None
            site.wall.now = START - DAY
            await eventually(lambda: site.changes == 2)
            assert site.downtimes.draining().end == END
            site.wall.now = END - 1
            assert (site.downtimes.draining().end, site.downtimes.deadline()) == (END, START)
            site.wall.now = END
            await eventually(lambda: site.changes == 3)
    assert (site.downtimes.draining(), site.downtimes.deadline()) == (None, None)
    assert [event.name for event in site.events] == ["downtime.drains", "downtime.over"]
    assert "/gocdbpi/public/?method=get_downtime&topentity=UKI-EXAMPLE&windowstart=2026-12-01&scope= " in (
        server.requests[0].line
    )


async def test_an_outage_that_was_entered_late_ends_no_machine(site):
    late = answer(document(downtime(INSERT_DATE=f"{START + 60:.0f}")))
    site.wall.now = START + HOUR
    async with serving(says(late)) as server:
        site.follow(server)
        async with site.running():
            await eventually(site.downtimes.draining)
    assert site.downtimes.deadline() is None


def gocdb(services):
    """Return a story of a server that has an outage of two services, none of which runs machines."""
    outage = answer(document(downtime(**CE), downtime(**SE)))

    async def story(request, writer):
        writer.write(services if "method=get_service&sitename=UKI-EXAMPLE&" in request.line else outage)

    return story


async def test_an_outage_of_all_services_drains_also_after_a_restart(site, cache):
    site.wall.now = START
    async with serving(gocdb(answer(REGISTERED))) as server:
        site.follow(server)
        async with site.running():
            await eventually(site.downtimes.draining)
            assert (site.downtimes.deadline(), site.problems) == (START, ())
        restarted = Site(new_fetcher(cache, site.wall), site.wall)
        restarted.follow(server)
    assert restarted.downtimes.draining().end == END


@pytest.mark.parametrize(
    "services", [answer(b"", status="500 No"), answer(b"<results/>")], ids=["error", "empty"]
)
async def test_a_missing_list_of_services_is_reported(site, services):
    site.wall.now = START
    async with serving(gocdb(services)) as server:
        site.follow(server)
        async with site.running():
            await eventually(lambda: site.problems)
    record(site.problems[0])
    assert site.downtimes.draining() is None


@pytest.mark.parametrize(
    ("bad", "code"),
    [
        (answer(b"", status="503 Service Unavailable"), "http.status"),
        (answer(b"", status="404 Not Found"), "http.gone"),
        (answer(b"<!DOCTYPE html><html>Log in</html>"), "gocdb.doctype"),
        (answer(b"x" * (BYTES_MAX + 1)), "fetch.too-large"),
        (answer(b""), "gocdb.bad-xml"),
    ],
    ids=["busy", "nowhere", "web page", "huge", "empty"],
)
async def test_the_last_answer_holds_whatever_comes_after_it_also_after_a_restart(
    site, cache, bad, code, monkeypatch
):
    monkeypatch.setattr(downtimes, "POLL_SECONDS", 0.0)
    site.wall.now = START
    async with serving(says(OUTAGE, bad)) as server:
        site.follow(server)
        async with site.running():
            await eventually(lambda: site.problems)
            assert site.downtimes.draining().end == END
            assert site.problems[0].code == code
            record(site.problems[0])
        site.wall.now = START + HOUR
        again = new_fetcher(cache, site.wall)
        restarted = Site(again, site.wall)
        restarted.follow(server)
        assert restarted.downtimes.draining().end == END
        await again.close()


async def test_in_a_new_month_the_answer_of_the_last_one_still_counts(site, cache):
    end = "2027-01-08 15:00"
    async with serving(says(answer(document(downtime(FORMATED_END_DATE=end))))) as server:
        site.follow(server)
        async with site.running():
            await eventually(lambda: site.changes)
        site.wall.now = START + 13 * DAY
        assert time.gmtime(site.wall.now)[:2] == (2027, 1)
        restarted = Site(new_fetcher(cache, site.wall), site.wall)
        restarted.follow(server)
    assert restarted.downtimes.draining()


async def test_without_any_answer_there_is_a_warning_and_no_drain(site):
    async with serving(says(answer(b"", status="500 No"))) as server:
        site.follow(server)
        async with site.running():
            await eventually(lambda: site.problems)
    record(site.problems[0])
    assert site.downtimes.draining() is None


async def test_an_outage_that_is_taken_back_ends_its_drain(site, monkeypatch):
    monkeypatch.setattr(downtimes, "POLL_SECONDS", 0.0)
    site.wall.now = START
    async with serving(says(OUTAGE, OUTAGE, NONE)) as server:
        site.follow(server)
        async with site.running():
            await eventually(lambda: len(site.events) == 2)
    assert [event.name for event in site.events] == ["downtime.drains", "downtime.over"]


async def test_settings_take_effect_at_once(site):
    site.wall.now = START - HOUR
    async with serving(says(OUTAGE)) as server:
        site.follow(server)
        async with site.running():
            await eventually(site.downtimes.draining)
            site.follow(server, hours_before=0.5)
            assert site.downtimes.draining() is None
            site.follow(server, services=("SRM",))
            assert site.downtimes.deadline() is None
            site.follow(server)
            assert site.downtimes.draining()
            site.downtimes.set_settings(DowntimeSettings())
            await eventually(lambda: site.events[-1].name == "downtime.over")


async def test_gocdb_is_not_polled_by_default(site):
    async with site.running():
        await asyncio.sleep(0)
    assert (site.downtimes.draining(), site.downtimes.deadline(), site.problems) == (None, None, ())
