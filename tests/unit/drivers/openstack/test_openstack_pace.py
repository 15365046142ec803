"""The factory as a guest of a cloud: how fast it asks, and how much."""

import asyncio
import itertools
import time
from types import SimpleNamespace

import pytest

from tests import wording
from tests.support.toy_cloud import timestamp
from tests.unit.drivers.openstack.samples import finish, list_until, machine, refusal
from vacnet.drivers.openstack.pace import Pace
from vacnet.machines.driver import UnavailableError
from vacnet.problems import Problem

pytestmark = pytest.mark.medium

BUSY = Problem("openstack.busy", "busy")


def grow_old(cloud):
    """Let the last change of all servers lie an hour back."""
    for server in (*cloud.servers.values(), *cloud.deleted_servers.values()):
        server["updated"] = timestamp(cloud.clock_ahead - 3600)


def full_lists(cloud):
    return sum("tags" in asked.query for asked in cloud.asked)


async def moments(pace, count):
    return sorted(await asyncio.gather(*(pace.wait("compute") for _ in range(count))))


async def test_requests_keep_their_distance():
    sent = await moments(Pace(100), 10)
    assert min(later - at for at, later in itertools.pairwise(sent)) > 0.009


async def test_refusals_of_requests_that_were_under_way_together_halve_the_rate_and_pause_once(monkeypatch):
    monkeypatch.setattr("vacnet.drivers.openstack.pace.FIRST_PAUSE_SECONDS", 0.05)
    pace = Pace(100)
    pace.patience_seconds = 0.06  # a second pause would be too long
    for sent_at in await moments(pace, 17):
        pace.note_refusal("compute", sent_at, BUSY, 0.0)
    sent = await moments(pace, 3)
    assert min(later - at for at, later in itertools.pairwise(sent)) > 0.019


async def test_a_long_pause_fails_the_requests_of_its_service_and_no_others():
    pace = Pace(100)
    pace.note_refusal("image", time.monotonic(), BUSY, 300.0)
    await pace.wait("compute")
    with pytest.raises(UnavailableError):
        await pace.wait("image")


async def test_a_cloud_that_allows_less_than_the_settings_costs_no_machine(cloud, make):
    cloud.quota = dict.fromkeys(cloud.quota, -1)
    driver = make(requests_per_second=40)
    cloud.retry_after = ""
    cloud.fail("POST /compute/servers", 429, times=3)
    await asyncio.gather(*(driver.start(machine(driver, number)) for number in range(20)))
    assert (len(cloud.servers), cloud.count("POST /compute/servers")) == (20, 23)


async def test_a_cloud_that_asks_for_a_long_wait_is_left_alone(cloud, make):
    driver, cloud.retry_after = make(), "300"
    cloud.fail("POST /compute/servers", 429)
    wording.check(await refusal(driver, machine(driver)))
    assert cloud.asked[-1].what == "POST /compute/servers"


async def test_the_bytes_for_replacing_a_server_do_not_grow_with_those_that_stay(cloud, make):
    cloud.quota = dict.fromkeys(cloud.quota, -1)
    driver = make()
    await asyncio.gather(*(driver.start(machine(driver, number)) for number in range(200)))
    grow_old(cloud)
    before = cloud.bytes_sent
    await driver.start(spec := machine(driver, 200))
    await finish(driver, spec)
    replaced, before = cloud.bytes_sent - before, cloud.bytes_sent
    assert len(await make().list_machines()) == 200
    assert replaced < (cloud.bytes_sent - before) / 4


@pytest.mark.parametrize("ahead", [-900.0, 0.0, 900.0])
async def test_changes_are_seen_without_a_full_list_whatever_the_clouds_clock_says(cloud, make, ahead):
    cloud.clock_ahead, driver = ahead, make()
    specs = [machine(driver, number) for number in range(3)]
    off, deleted, _ = [await driver.start(spec) for spec in specs]
    grow_old(cloud)
    await driver.list_machines()
    cloud.set_status(off, "SHUTOFF")
    cloud.vanish(deleted)
    listed = await driver.list_machines()
    assert ([listed[spec.id].running for spec in specs], full_lists(cloud)) == ([False, False, True], 1)


async def test_a_change_that_was_missed_is_seen_in_the_next_full_list(cloud, make):
    driver = make()
    cloud.vanish(await driver.start(spec := machine(driver)))
    cloud.deleted_servers.clear()
    assert (await driver.list_machines())[spec.id].running
    driver.listed.full_seconds = 0.0
    assert not (await driver.list_machines())[spec.id].running


async def test_a_deletion_is_confirmed_even_if_no_list_of_changes_has_it(cloud, make):
    driver = make()
    await driver.start(spec := machine(driver))
    await driver.stop(spec.id, 0)
    cloud.deleted_servers.clear()
    await list_until(driver, lambda: not driver.undeleted)
    assert full_lists(cloud) == 1


async def test_a_cloud_that_refuses_to_list_changes_is_listed_in_full(cloud, make):
    driver = make()
    cloud.set_status(await driver.start(spec := machine(driver)), "SHUTOFF")
    cloud.fail("GET /compute/servers/detail", 400)
    assert not (await driver.list_machines())[spec.id].running


async def test_servers_in_a_part_of_the_cloud_that_is_down_do_not_hold_up_each_list(cloud, make):
    driver, show = make(), "GET /compute/servers/[0-9a-f]{8}-"
    specs = [machine(driver, number) for number in range(8)]
    for spec in specs:
        await driver.start(spec)
    hidden, cloud.servers, asked = cloud.servers, {}, cloud.count(show)
    driver.listed.full_seconds = 0.0
    with cloud.away(500, show):
        for _ in range(3):
            assert [one.running for one in (await driver.list_machines()).values()] == [True] * 8
    assert cloud.count(show) == asked + 1
    cloud.servers = dict(list(hidden.items())[1:])
    driver.listed.retry_seconds = 0.0
    listed = await driver.list_machines()
    assert [listed[spec.id].running for spec in specs] == [False] + [True] * 7


async def test_a_lowered_rate_recovers_between_rare_refusals(monkeypatch):
    now = [1000.0]
    monkeypatch.setattr("vacnet.drivers.openstack.pace.time", SimpleNamespace(monotonic=lambda: now[0]))
    pace, rates = Pace(10), []
    for _ in range(3):
        pace.note_refusal("compute", now[0], BUSY, 0.0)
        rates.append(pace._rate())
        now[0] += 90
        pace.note_answer("compute", now[0])
        rates.append(pace._rate())
    assert rates == [5, 10] * 3
