"""IPv6 on the factory's own network: through NAT, turned on and off while machines run, or refused."""

import asyncio
import re
import socket
import subprocess

import psutil
import pytest
from msgspec.structs import replace

from tests import codes
from tests.builders import make_settings
from tests.integration.libvirt.uplink import (
    CARD,
    HOST_IPV4,
    HOST_IPV6,
    PORT,
    SERVER_IPV4,
    SERVER_IPV6,
    set_ipv6,
)
from tests.integration.libvirt.vm_site import until
from vacnet.cli.checks.engines.libvirt_ipv6 import check_ipv6
from vacnet.drivers.libvirt.addresses import network_card, network_names
from vacnet.machines.driver import IPV6_ROUTER, UnavailableError

pytestmark = [pytest.mark.engine("libvirt")]

BY_IPV4 = f"http://{SERVER_IPV4}:{PORT}"
BY_IPV6 = f"http://[{SERVER_IPV6}]:{PORT}"
AWAIT_ADDRESS = "until ip -6 address show scope global | grep inet6 | grep -qv tentative; do sleep 1; done"


def turn(driver, site, *, ipv6):
    driver.use(replace(make_settings(""), libvirt=replace(site.settings, network="own", ipv6=ipv6)))


def bridge_of(site):
    return network_names("f1", str(site.root)).bridge


def has_ipv6(site):
    return IPV6_ROUTER in {one.address for one in psutil.net_if_addrs()[bridge_of(site)]}


async def run(site, driver, script, **spec):
    """Return what a machine says that runs a script."""
    machine = site.linux(script, **spec)
    await driver.start(machine)
    await site.ended(driver, machine)
    return site.console(machine)


async def waiting_for_an_answer(site, driver, uplink, script):
    """Return a machine whose script is waiting for `/held`."""
    machine = site.linux(script)
    await driver.start(machine)
    await until(lambda: "/held" in uplink.requests, "it has connected")
    assert await driver.list_machines()
    return machine


async def last_words(site, driver, uplink, machine):
    uplink.released.set()
    await site.ended(driver, machine)
    return site.console(machine)


@pytest.mark.slow
async def test_a_guest_configures_itself_and_reaches_a_server_with_the_hosts_address(site, uplink):
    driver = site.driver(network="own", ipv6=True)
    await run(site, driver, f"{AWAIT_ADDRESS}; timeout 20 wget -q -O - {BY_IPV6}/")
    assert uplink.requests == {"/": HOST_IPV6}


@pytest.mark.slow
async def test_a_machine_that_starts_after_ipv6_was_turned_off_has_none(site, uplink):
    driver = site.driver(network="own", ipv6=True)
    await driver.start(site.spec(site.sector(), number=1))
    turn(driver, site, ipv6=False)
    script = f"""
        ip address add {network_card(0).with_ipv6().ipv6}/64 dev eth0
        ip -6 route add default via {IPV6_ROUTER}
        {AWAIT_ADDRESS}
        timeout 3 wget -q -O - {BY_IPV6}/6; timeout 20 wget -q -O - {BY_IPV4}/4
    """
    await run(site, driver, script)
    assert uplink.requests == {"/4": HOST_IPV4}


@pytest.mark.slow
async def test_a_connection_of_a_running_machine_survives_when_ipv6_is_turned_on(site, uplink):
    driver = site.driver(network="own")
    script = f"wget -q -O - {BY_IPV4}/held; echo I am $(get /latest/meta-data/instance-id)"
    machine = await waiting_for_an_answer(site, driver, uplink, script)
    turn(driver, site, ipv6=True)
    await driver.start(site.spec(site.sector(), number=1))
    assert has_ipv6(site)
    said = await last_words(site, driver, uplink, machine)
    assert f"hello {HOST_IPV4}" in said
    assert f"I am {machine.uuid}" in said


@pytest.mark.slow
async def test_a_running_machine_keeps_ipv6_when_it_is_turned_off(site, uplink):
    driver = site.driver(network="own", ipv6=True)
    machine = await waiting_for_an_answer(site, driver, uplink, f"{AWAIT_ADDRESS}; wget -qO- {BY_IPV6}/held")
    turn(driver, site, ipv6=False)
    await driver.start(site.spec(site.sector(), number=1))
    assert f"hello {HOST_IPV6}" in await last_words(site, driver, uplink, machine)


async def test_a_network_without_machines_loses_ipv6_when_it_is_turned_off(site):
    driver, first = site.driver(network="own", ipv6=True), site.spec(site.sector())
    await driver.start(first)
    await driver.stop(first.id, 0.0)
    turn(driver, site, ipv6=False)
    await driver.start(site.spec(site.sector(), number=1))
    assert not has_ipv6(site)


@pytest.mark.slow
async def test_a_restarted_factory_gives_ipv6_back_when_the_network_was_destroyed(site, uplink):
    before = site.driver(network="own", ipv6=True)
    machine = await waiting_for_an_answer(site, before, uplink, f"{AWAIT_ADDRESS}; wget -qO- {BY_IPV6}/held")
    await before.close()
    await site.services[0].close()
    site.connection.networkLookupByName(network_names("f1", str(site.root)).network).destroy()
    after = site.driver(network="own", ipv6=True)
    assert await after.list_machines()
    assert not await after.probe(), "as a factory does every ten seconds"
    assert f"hello {HOST_IPV6}" in await last_words(site, after, uplink, machine)


@pytest.fixture
async def advertised(uplink):
    """A host that forwards nothing yet, and whose kernel has learned a route from its router."""
    set_ipv6("all", "forwarding", 0)

    def has_learned():
        uplink.advertise()
        return has_advertised_route()

    await until(has_learned, "the host has a route from its router")


def has_advertised_route():
    return bool(subprocess.check_output(["ip", "-6", "route", "show", "default", "proto", "ra"]))


async def test_a_host_that_would_lose_its_route_starts_no_machine_until_the_remedy_is_applied(
    site, advertised
):
    driver = site.driver(network="own", ipv6=True)
    with pytest.raises(UnavailableError) as refused:
        await driver.start(site.spec(site.sector()))
    assert refused.value.problem.code == "ipv6.accept-ra"
    (command,) = re.findall("`(.*)`", refused.value.problem.remedy)
    assert CARD in command
    await asyncio.to_thread(subprocess.run, command.split(), check=True)
    await driver.start(site.spec(site.sector()))
    assert has_advertised_route()


def config_problems():
    return [problem.code for problem in check_ipv6(make_settings("[runtimes.libvirt]\nipv6 = true"))]


async def test_config_check_reports_a_host_that_would_lose_its_route(advertised):
    assert config_problems() == ["ipv6.accept-ra"]


def test_config_check_reports_a_host_without_a_route(inside):
    assert config_problems() == ["ipv6.no-route"]


def test_config_check_accepts_a_host_with_a_route_of_its_own(uplink):
    assert config_problems() == []


async def test_a_refusal_of_libvirt_interrupts_running_machines_only_once(site, advertised, monkeypatch):
    monkeypatch.setattr("vacnet.drivers.libvirt.ipv6.find_obstacle", lambda **_: None)  # as if unforeseen
    driver = site.driver(network="own")
    await driver.start(site.spec(site.sector()))
    turn(driver, site, ipv6=True)

    async def refused_bridge():
        with codes.raises(UnavailableError, "ipv6.refused"):
            await driver.start(site.spec(site.sector(), number=1))
        return socket.if_nametoindex(bridge_of(site))

    assert await refused_bridge() == await refused_bridge()
    assert cards_on(bridge_of(site)) == 1


def cards_on(bridge):
    return len(subprocess.check_output(["ip", "-brief", "link", "show", "master", bridge]).splitlines())


@pytest.mark.parametrize("network", ["own", "user"])
async def test_a_host_with_ipv6_disabled_starts_no_machine_without_it(site, network):
    set_ipv6("all", "disable_ipv6", 1)
    try:
        with codes.raises(UnavailableError, "ipv6.disabled"):
            await site.driver(network=network, ipv6=True).start(site.spec(site.sector()))
    finally:
        set_ipv6("all", "disable_ipv6", 0)


async def test_a_libvirt_without_nat_for_ipv6_starts_no_machine(site, monkeypatch):
    monkeypatch.setattr("libvirt.virConnect.getLibVersion", lambda _connection: 6_004_000)
    with codes.raises(UnavailableError, "ipv6.old-libvirt"):
        await site.driver(network="own", ipv6=True).start(site.spec(site.sector()))
