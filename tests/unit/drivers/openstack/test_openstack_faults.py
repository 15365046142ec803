"""What clouds do to people, with the real driver, machine manager, record and way back against a toy cloud.

Each test ends with `Site.settle`: every machine was reported once, and the project is empty.
"""

import asyncio
import base64
import re
import time
from collections import Counter
from contextlib import asynccontextmanager
from pathlib import Path

import aiohttp
import pytest
from msgspec.structs import replace

from tests import wording
from tests.support.toy_cloud import DROPPED, LOST, toy_cloud
from tests.unit.machines.harness import Harness, ToyClock, open_record
from tools.space.space import free_ports
from tools.waiting import eventually
from vacnet.agent.events import MachineEnded, MachineNotMade
from vacnet.config.engines import Model
from vacnet.config.model import Target
from vacnet.config.sections import MetadataSettings, OpenStackSettings
from vacnet.drivers.openstack.driver import OpenStackDriver
from vacnet.factory.metadata_server import MetadataServer
from vacnet.outcomes import Blame, Kind

pytestmark = pytest.mark.medium

TARGET = Target(
    name="sim", machine_model=Model.VM, root_image="image:blank", user_data="script", grace_seconds=1
)
CREATE, LIST, DELETE = "POST /compute/servers$", "GET /compute/servers/detail", "DELETE /compute/servers"
HOUR = 3600.0


class Site:
    """A project, and what outlives the factory that looks after it."""

    def __init__(self, cloud, harness):
        self.cloud, self.harness = cloud, harness
        self.settings = OpenStackSettings(
            cloud="toy", clouds_file=cloud.clouds_file, network="vm-net", requests_per_second=1000
        )
        address = f"127.0.0.1:{free_ports(1)[0]}"
        self.way_back = MetadataSettings(listen=address, url=f"http://{address}")
        self.ordered = []

    @asynccontextmanager
    async def factory(self, **settings):
        """Run the factory until the block ends."""
        host, metadata = self.harness.host, MetadataServer(settings=self.way_back)
        given = replace(self.settings, **settings), self.harness.state, host.factory, host.space
        self.driver = driver = OpenStackDriver(*given, None, metadata)
        driver.list_seconds = driver.sweeper.retry_seconds = driver.ask_again_seconds = 0.01
        driver.lost_seconds, driver.report_seconds = 0.3, 0.0
        try:
            async with self.harness.running(self.harness.new_manager(drivers=[driver])) as self.manager:
                yield
        finally:
            await driver.close()
            await metadata.close()

    def order(self, lives=24 * HOUR):
        """Order a machine, and return its uuid."""
        self.ordered.append(uuid := f"uuid-{len(self.ordered)}")
        self.manager.start(self.harness.request(uuid, TARGET, lives=lives))
        return uuid

    async def start(self, lives=24 * HOUR):
        """Return the uuid of a new machine once it runs."""
        uuid = self.order(lives)
        await eventually(lambda: self.harness.events_of(uuid))
        assert self.harness.events_of(uuid) == ["MachineStarted"], self.reports()
        return uuid

    def server(self, uuid):
        """Return a machine's server, or None."""
        found = [one for one in list(self.cloud.servers.values()) if uuid in one["metadata"].values()]
        assert len(found) <= 1
        return found[0] if found else None

    async def say(self, uuid, message="200 done"):
        """Upload a shutdown_message, as the guest does."""
        url = f"{self.server(uuid)['metadata']['joboutputs']}/shutdown_message"
        async with aiohttp.ClientSession() as session, session.put(url, data=message) as answer:
            assert answer.ok

    async def finish(self, uuid):
        """Let a guest report its success and power off."""
        await self.say(uuid)
        self.cloud.set_status(self.server(uuid)["id"], "SHUTOFF")

    async def lists(self, count=5):
        """Wait until the factory has tried to list the servers some more times."""
        wanted = self.cloud.count(LIST) + count
        await eventually(lambda: self.cloud.count(LIST) >= wanted)

    def running(self):
        return {view.uuid for view in self.manager.live() if view.state == "running"}

    def reports(self):
        return [event for event in self.harness.events if isinstance(event, MachineEnded | MachineNotMade)]

    async def settle(self, *, kept=()):
        """Wait until all is over, and return how each machine ended, in the order of their starts."""
        await eventually(lambda: len(self.reports()) >= len(self.ordered))
        await eventually(
            lambda: set(self.cloud.servers) == set(kept) and not self.cloud.ports | self.cloud.volumes
        )
        await eventually(lambda: not self.manager.live())
        await self.lists(3)
        assert Counter(event.uuid for event in self.reports()) == Counter(self.ordered)
        rows = await self.harness.record.machines(unfinished=False)
        ended = [event.uuid for event in self.reports() if isinstance(event, MachineEnded)]
        assert sorted(row.uuid for row in rows) == sorted(ended)
        return sorted(self.reports(), key=lambda event: self.ordered.index(event.uuid))

    async def succeeded(self, *, kept=()):
        """Check that all machines end with their guest's own message."""
        assert {str(end.outcome.message) for end in await self.settle(kept=kept)} == {"200 done"}

    async def not_made(self):
        """Check that the only machine does not count, and record the reason."""
        (report,) = await self.settle()
        assert isinstance(report, MachineNotMade)
        wording.check(report.reason, hide=self.cloud.deleted_ids)


@pytest.fixture
async def site(tmp_path, monkeypatch):
    clock = ToyClock(boot=500.0, wall_ahead=time.time() - 500.0)
    record = await open_record(tmp_path, clock)
    monkeypatch.setattr("vacnet.drivers.openstack.pace.PAUSE_SECONDS_MAX", 0.01)
    monkeypatch.setattr("vacnet.drivers.openstack.login.RETRY_SECONDS", (0.01,))
    with toy_cloud(tmp_path) as cloud:
        yield Site(cloud, Harness(tmp_path, record, None, clock, monkeypatch))
    await record.close()


@pytest.mark.engine("curl")
async def test_the_script_of_the_page_reports_back(site):
    page = (Path(__file__).parents[4] / "docs/operating/openstack.md").read_bytes()
    (site.harness.sources.body,) = re.findall(rb"(#!/bin/sh\n.*\n)poweroff", page)
    async with site.factory():
        uuid = await site.start()
        script = base64.b64decode(site.cloud.created[0]["user_data"]).decode()
        assert re.findall(r"http://[^/]+", script) == [site.way_back.url]
        assert await (await asyncio.create_subprocess_shell(script)).wait() == 0
        site.cloud.set_status(site.server(uuid)["id"], "SHUTOFF")
        (end,) = await site.settle()
    assert str(end.outcome.message) == "200 said hello"


# --- at the start -----------------------------------------------------------------------------------


async def test_error_at_creation_counts_against_the_factory(site):
    site.cloud.new_status, site.cloud.new_fault = "ERROR", {"code": 500, "message": "libvirtError"}
    async with site.factory():
        site.order()
        (end,) = await site.settle()
    assert (end.outcome.kind, end.outcome.blame) == (Kind.ERROR, Blame.FACTORY)
    wording.check(end.outcome.message)


async def test_no_valid_host_is_no_machine(site):
    site.cloud.new_status = "ERROR"
    async with site.factory():
        site.order()
        await site.not_made()
    assert len(site.cloud.created) == 1


async def test_a_used_up_quota_is_not_even_asked(site):
    site.cloud.quota["cores"] = 8
    foreign = site.cloud.add_server("web", "large")
    async with site.factory():
        site.order()
        (report,) = await site.settle(kept=[foreign])
    assert (type(report), site.cloud.count(CREATE)) == (MachineNotMade, 0)
    wording.check(report.reason)


@pytest.mark.parametrize("late", [False, True], ids=["at-once", "late"])
async def test_quota_refused(site, late):
    site.cloud.quota["cores"], site.cloud.quota_is_late = 8, late
    async with site.factory():
        site.driver.project.quota_seconds = HOUR
        assert await site.driver.probe() is None
        foreign = site.cloud.add_server("web", "large")
        site.order()
        (report,) = await site.settle(kept=[foreign])
    assert (type(report), site.cloud.count(CREATE), len(site.cloud.created)) == (MachineNotMade, 1, late)
    wording.check(report.reason)


async def test_a_server_that_stays_in_build_is_deleted(site):
    site.cloud.new_status = "BUILD"
    async with site.factory(build_seconds=1):
        site.order()
        await site.not_made()


async def test_a_slow_build_is_waited_for_across_a_restart(site):
    site.cloud.new_status = "BUILD"
    async with site.factory():
        uuid = site.order()
        await eventually(lambda: site.cloud.ports)
    async with site.factory():
        await site.lists()
        assert site.running() == set()
        site.cloud.set_status(site.server(uuid)["id"], "ACTIVE")
        await eventually(site.running)
        await site.finish(uuid)
        await site.succeeded()
    assert len(site.cloud.created) == 1


async def test_a_server_that_stays_in_build_after_a_restart_is_deleted(site):
    site.cloud.new_status = "BUILD"
    async with site.factory():
        site.order()
        await eventually(lambda: site.cloud.ports)
    async with site.factory(build_seconds=1):
        (end,) = await site.settle()
    assert (end.outcome.kind, end.outcome.blame) == (Kind.NEUTRAL, Blame.NOBODY)


async def test_ending_all_machines_deletes_a_server_in_build(site):
    site.cloud.new_status = "BUILD"
    async with site.factory():
        site.order()
        await eventually(lambda: site.cloud.ports)
        site.manager.end_all("removed")
        await site.not_made()


async def test_ending_all_machines_deletes_a_server_in_build_after_a_restart(site):
    site.cloud.new_status = "BUILD"
    async with site.factory():
        site.order()
        await eventually(lambda: site.cloud.ports)
    async with site.factory():
        site.manager.end_all("removed")
        (end,) = await site.settle()
    assert (end.outcome.kind, end.outcome.blame) == (Kind.NEUTRAL, Blame.NOBODY)


async def test_a_server_whose_answer_is_lost_is_found(site):
    site.cloud.fail(CREATE, LOST)
    async with site.factory():
        await site.finish(await site.start())
        await site.succeeded()
    assert len(site.cloud.created) == 1


async def test_a_server_that_appears_after_it_was_given_up_is_deleted(site):
    site.cloud.fail(CREATE, DROPPED)
    async with site.factory():
        site.order()
        await site.not_made()
    (request,) = [asked for asked in site.cloud.asked if asked.what == "POST /compute/servers"]
    with site.cloud.lock:
        site.cloud.create_server(request)
    async with site.factory():
        await site.settle()


@pytest.mark.parametrize("status", [401, 403, 500, 503])
async def test_a_refused_creation_leaves_nothing_and_the_next_works(site, status):
    site.cloud.fail(CREATE, status, times=2 if status == 401 else 1)  # the second has a new token
    async with site.factory():
        site.order()
        await site.not_made()
        await site.finish(await site.start())
        assert (await site.settle())[1].outcome.kind is Kind.OK
    assert len(site.cloud.created) == 1


@pytest.mark.parametrize("status", [413, 429])
async def test_a_creation_that_has_to_wait_is_repeated_and_costs_no_machine(site, status):
    site.cloud.fail(CREATE, status, times=2)
    async with site.factory():
        await site.finish(await site.start())
        await site.succeeded()
    assert len(site.cloud.created) == 1


async def test_a_refusal_by_unified_limits_is_no_machine(site):
    over = "Project p is over a limit for [Resource class:VCPU is over limit of 8]"
    site.cloud.fail(CREATE, 403, over)
    async with site.factory():
        site.order()
        await site.not_made()


async def test_the_name_of_a_deleted_server_is_not_used_again_even_after_a_restart(site):
    for machines in (2, 1):
        async with site.factory():
            for _ in range(machines):
                await site.finish(await site.start())
                await site.succeeded()
    assert len({server["name"] for server in site.cloud.created}) == 3


async def test_a_name_that_the_cloud_refuses_is_no_machine_and_the_next_has_another(site):
    site.cloud.fail(CREATE, 409, "Instance wn01-00.example.org already exists.")
    async with site.factory():
        site.order()
        await site.not_made()
        await site.finish(await site.start())
        await site.settle()
    assert len({one.body["server"]["name"] for one in site.cloud.asked if re.match(CREATE, one.what)}) == 2


async def test_the_wait_grows_only_when_no_other_flavor_is_left_to_try(site):
    site.cloud.add_flavor("twin", 1, 2048, 40)
    site.cloud.new_status = "ERROR"
    async with site.factory(flavors=("small", "twin", "medium")):
        for _ in range(4):
            site.order()
            reports = await site.settle()
            site.harness.clock.boot += 1
    assert [report.retry_seconds for report in reports] == [10, 10, 20, 40]


async def test_a_conflict_at_creation_counts_against_the_factory(site):
    site.cloud.fail(CREATE, 409)
    async with site.factory():
        site.order()
        (end,) = await site.settle()
    assert (end.outcome.kind, end.outcome.blame) == (Kind.ERROR, Blame.FACTORY)


# --- while it runs ----------------------------------------------------------------------------------


async def test_shutoff_seen_late_keeps_what_the_guest_said(site):
    async with site.factory():
        uuid = await site.start()
        await site.say(uuid, "300 no work")
        await site.lists()
        assert site.running() == {uuid}
        site.cloud.set_status(site.server(uuid)["id"], "SHUTOFF")
        (end,) = await site.settle()
    assert (end.outcome.kind, end.outcome.by_vacnet) == (Kind.NOWORK, False)


@pytest.mark.parametrize(("has_reported", "kind"), [(False, Kind.NEUTRAL), (True, Kind.OK)])
async def test_deleted_by_somebody_else(site, has_reported, kind):
    async with site.factory():
        uuid = await site.start()
        if has_reported:
            await site.say(uuid)
        site.cloud.vanish(site.server(uuid)["id"])
        (end,) = await site.settle()
    assert (end.outcome.kind, end.outcome.blame) == (kind, Blame.NOBODY)
    wording.check(end.outcome.message)


async def test_error_while_it_runs_counts_against_the_factory(site):
    async with site.factory():
        uuid = await site.start()
        site.cloud.set_status(site.server(uuid)["id"], "ERROR", {"code": 500, "message": "host is down"})
        (end,) = await site.settle()
    assert (end.outcome.kind, end.outcome.blame) == (Kind.ERROR, Blame.FACTORY)


async def test_a_token_that_expires_is_renewed(site):
    async with site.factory():
        uuid = await site.start()
        site.cloud.tokens.clear()
        await site.finish(uuid)
        await site.succeeded()
    assert site.cloud.count("POST /identity") > 1


async def test_new_credentials_are_read_without_a_restart(site):
    async with site.factory():
        uuid = await site.start()
        old, site.cloud.secret = site.cloud.secret, "renewed"
        site.cloud.tokens.clear()
        await eventually(lambda: any(note.name == "engine.away" for note in site.harness.notes))
        await site.finish(uuid)
        assert site.running() == {uuid}
        path = site.harness.state / "clouds.yaml"
        path.write_text(path.read_text().replace(old, "renewed"))
        await site.succeeded()
    assert old not in str(site.harness.notes)


@pytest.mark.parametrize("status", [401, 403, 404, 409, 413, 429, 500, 503, DROPPED])
async def test_a_list_that_fails_ends_no_machine(site, status):
    async with site.factory():
        uuid = await site.start()
        with site.cloud.away(status, "GET /compute/servers"):
            await site.lists(2)
            assert site.running() == {uuid}
        await site.finish(uuid)
        await site.succeeded()
    assert "<html>" not in str(site.harness.notes)


async def test_all_pages_are_read_and_foreign_servers_are_left_alone(site):
    site.cloud.page_size = 2
    async with site.factory():
        uuids = await asyncio.gather(*(site.start() for _ in range(5)))
        labels = site.server(uuids[0])["metadata"]
        other = {key: value.replace("wn01", "wn02").replace("uuid", "other") for key, value in labels.items()}
        foreign = [site.cloud.add_server("theirs", status="SHUTOFF", tags=["vacnet"], metadata=other)]
        foreign.append(site.cloud.add_server("web", status="SHUTOFF"))
        await site.lists()
        assert site.running() == set(uuids)
        for uuid in uuids:
            await site.finish(uuid)
        await site.succeeded(kept=foreign)


@pytest.mark.parametrize("status", [503, DROPPED])
async def test_an_api_that_is_away_for_hours_and_a_restart_meanwhile(site, status):
    async with site.factory():
        done, working, overdue = await site.start(), await site.start(), await site.start(lives=HOUR)
    with site.cloud.away(status):
        async with site.factory():
            await site.finish(done)
            site.harness.clock.boot += 5 * HOUR
            asked = len(site.cloud.asked)
            await eventually(lambda: len(site.cloud.asked) > asked + 10)
            assert (site.reports(), site.running()) == ([], {done, working, overdue})
    async with site.factory():
        await eventually(lambda: len(site.reports()) == 2)
        assert site.running() == {working}
        await site.finish(working)
        ends = await site.settle()
    assert [end.outcome.kind for end in ends] == [Kind.OK, Kind.OK, Kind.NEUTRAL]


async def test_a_machine_that_ends_while_the_api_is_away_keeps_its_message_past_its_deadline(site):
    async with site.factory():
        uuid = await site.start(lives=HOUR)
        with site.cloud.away(503):
            await site.lists()
            await site.say(uuid, "300 no work")
            site.cloud.set_status(site.server(uuid)["id"], "SHUTOFF")
            site.harness.clock.boot += 5 * HOUR
            await site.lists(20)
        (end,) = await site.settle()
    assert str(end.outcome.message) == "300 no work"


# --- at the end -------------------------------------------------------------------------------------


@pytest.mark.parametrize("status", [403, 409, 429, 503, LOST])
async def test_a_deletion_that_fails_is_repeated(site, status):
    site.cloud.fail(DELETE, status, times=2)
    async with site.factory():
        await site.finish(await site.start())
        await site.succeeded()


async def test_a_drain_is_not_over_until_the_server_is_gone(site):
    site.cloud.deletes = False
    async with site.factory():
        await site.finish(uuid := await site.start())
        await eventually(site.reports)
        await site.lists()
        assert len((await site.manager.find_remaining()).ids) == 1
        site.cloud.vanish(site.server(uuid)["id"])
        await site.succeeded()
        assert not (await site.manager.find_remaining()).ids


async def test_a_deletion_that_hangs_is_repeated_after_a_restart(site):
    site.cloud.deletes = False
    async with site.factory():
        await site.finish(await site.start())
        await eventually(lambda: site.cloud.count(DELETE) and site.reports())
    site.cloud.deletes = True
    async with site.factory():
        await site.succeeded()


async def test_a_server_that_does_not_stop_is_deleted(site):
    site.cloud.stops = False
    async with site.factory():
        site.manager.stop(await site.start(), "stopped by hand")
        (end,) = await site.settle()
    assert (end.outcome.kind, end.outcome.stopped) == (Kind.NEUTRAL, True)


@pytest.mark.parametrize("by_somebody_else", [False, True])
async def test_ports_and_volumes_that_are_left_behind_are_deleted(site, by_somebody_else):
    site.cloud.leaves_behind = True
    site.cloud.fail("DELETE /network/ports", 503)
    site.cloud.fail("DELETE /volume/volumes", 400, "Volume status must be available")
    async with site.factory(volume_gb=10):
        uuid = await site.start()
        assert len(site.cloud.ports) == len(site.cloud.volumes) == 1
        if by_somebody_else:
            await site.say(uuid)
            site.cloud.vanish(site.server(uuid)["id"])
        else:
            await site.finish(uuid)
        await site.succeeded()
