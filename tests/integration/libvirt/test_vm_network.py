"""The factory's own network: made, fixed, taken by another; nobody else's is touched."""

import asyncio
import json
import socket
import subprocess

import psutil
import pytest

from tests import codes
from vacnet.drivers.libvirt import domain
from vacnet.drivers.libvirt.addresses import network_names, network_xml
from vacnet.drivers.libvirt.client import LibvirtClient
from vacnet.drivers.libvirt.driver import NO_NETWORK
from vacnet.drivers.libvirt.network import OwnNetwork
from vacnet.machines.driver import UnavailableError
from vacnet.machines.spec import NEVER_ASKED

pytestmark = [pytest.mark.engine("libvirt")]

STRANGER = """<network><name>strangers</name><bridge name='strange0'/>
<ip address='192.168.77.1' netmask='255.255.255.0'/></network>"""


def addresses_of(bridge):
    return {one.address for one in psutil.net_if_addrs().get(bridge, ())}


def ip(*words):
    subprocess.run(["ip", *words], check=True)


async def start_and_end(site, factory="f1", **settings):
    """Start a machine, end it, and return what its domain carried."""
    driver = site.driver(factory, **settings)
    spec = site.spec(site.sector(), factory=factory)
    await driver.start(spec)
    carried = dict((await driver.list_machines())[spec.id].labels)
    await driver.stop(spec.id, 0.0)
    await driver.remove(spec.id)
    return carried


async def test_our_network_is_created_once_and_repaired_and_others_are_left_alone(site):
    stranger = site.connection.networkCreateXML(STRANGER)
    names = network_names("f1", str(site.root))
    own = OwnNetwork(LibvirtClient(site.libvirt.uri), names, 250)
    both = {"169.254.169.254", "169.254.169.253"}

    async def fixed():
        await own.ensure(in_use=False)
        assert both <= addresses_of(names.bridge)
        return str(site.connection.networkLookupByName(names.network).UUIDString())

    made = await fixed()
    assert await fixed() == made
    ip("addr", "del", "169.254.169.254/16", "dev", names.bridge)
    with codes.raises(UnavailableError, "network.misconfigured"):
        await own.ensure(in_use=True)
    await fixed()
    ip("link", "del", names.bridge)
    await own.ensure(in_use=True)
    assert both <= addresses_of(names.bridge), "who was on it has lost it already"
    site.connection.networkLookupByName(names.network).destroy()
    await fixed()
    assert stranger.isActive()
    assert addresses_of("strange0") >= {"192.168.77.1"}


async def test_a_network_gets_more_addresses_while_machines_are_on_it_and_gives_way_when_it_was_left(site):
    client = LibvirtClient(site.libvirt.uri)
    old = OwnNetwork(client, network_names("old-name", str(site.root)), 250)
    await old.ensure(in_use=False)
    old.grow(252)
    await old.ensure(in_use=True)
    network = site.connection.networkLookupByName(old.names.network)
    assert "169.254.170.1'" in network.XMLDesc(0)
    new = OwnNetwork(client, network_names("new-name", str(site.root)), 250)
    with (
        socket.create_server(("169.254.169.254", 80)),
        codes.raises(UnavailableError, "network.address-taken"),
    ):
        await new.ensure(in_use=False)  # the old one's factory is there
    await new.ensure(in_use=False)
    assert old.names.bridge not in psutil.net_if_addrs()
    assert "169.254.169.254" in addresses_of(new.names.bridge)


async def test_the_netmask_of_an_older_release_is_corrected_for_good_and_the_bridge_stays(site):
    names = network_names("f1", str(site.root))
    older = network_xml(names, 250).replace('254" netmask="255.255.0.0"', '254" prefix="32"')
    network = site.connection.networkDefineXML(older)
    network.create()

    def broadcasts():
        return {one.broadcast for one in psutil.net_if_addrs()[names.bridge] if one.family == socket.AF_INET}

    assert "169.254.169.254" in broadcasts()
    bridge = socket.if_nametoindex(names.bridge)
    await OwnNetwork(LibvirtClient(site.libvirt.uri), names, 250).ensure(in_use=True)
    assert (broadcasts(), socket.if_nametoindex(names.bridge)) == ({"169.254.255.255"}, bridge)
    assert "169.254.169.254" in addresses_of(names.bridge)
    network.destroy()
    network.create()
    assert broadcasts() == {"169.254.255.255"}


@pytest.mark.slow  # that it gets one, the space of both kinds shows as well
async def test_a_second_factory_of_a_host_gets_user_mode_networking(site):
    first = await start_and_end(site)
    second = await start_and_end(site, "f2")
    assert first[domain.ADDRESS] == "169.254.169.0"
    assert domain.ADDRESS not in second
    assert int(second[domain.PORT]) > 0
    with codes.raises(UnavailableError, "network.address-taken", "169.254.169.254"):
        await start_and_end(site, "f3", network="own")


async def test_a_machine_with_a_spoofed_address_is_blocked(site):
    """It asks who it is under another's address: the filter lets nothing of that out of its card."""
    driver = site.driver(network="own")
    victim = site.spec(site.sector(), number=1)
    await driver.start(victim)
    spec = site.linux(
        """
        echo "before: $(get /latest/meta-data/instance-id)"
        ip addr flush dev eth0; ip addr add 169.254.169.1/16 dev eth0
        echo "stolen: $(timeout 2 wget -q -O - $base/latest/meta-data/instance-id)"
        """
    )
    await driver.start(spec)
    await site.ended(driver, spec)
    said = site.console(spec)
    assert f"before: {spec.uuid}" in said
    assert "stolen: \n" in said.replace("\r", "")
    assert victim.uuid not in said


def dnsmasq_of(site):
    network = network_names("f1", str(site.root)).network
    return [one for one in psutil.process_iter(["cmdline"]) if f"{network}.conf" in str(one.info["cmdline"])]


async def kill_dnsmasq(site, driver):
    served = dnsmasq_of(site)
    assert served
    for dnsmasq in served:
        dnsmasq.kill()
    psutil.wait_procs(served)
    assert not await driver.probe(), "as a factory does every ten seconds"


async def test_a_killed_dnsmasq_runs_again_though_a_machine_uses_the_network(site):
    driver = site.driver(network="own")
    await driver.start(site.spec(site.sector()))
    await kill_dnsmasq(site, driver)
    assert dnsmasq_of(site)


@pytest.mark.slow  # 40 s of an emulated processor
async def test_machines_get_addresses_again_when_their_dnsmasq_was_killed(site):
    driver = site.driver(network="own")
    await driver.start(site.spec(site.sector()))
    await kill_dnsmasq(site, driver)
    spec = site.linux('echo "I am $(get /latest/meta-data/instance-id)"', number=1)
    await driver.start(spec)
    await site.ended(driver, spec)
    assert f"I am {spec.uuid}" in site.console(spec)


@pytest.mark.slow  # one more emulated machine; the next test has one that never asks, too
async def test_a_machine_that_never_asks_for_its_user_data_has_failed(site, monkeypatch):
    """As behind a firewall that lets nothing in from the bridge: it would idle until its deadline."""
    monkeypatch.setattr("vacnet.drivers.libvirt.driver.FIRST_REQUEST_SECONDS", 0.1)
    driver = site.driver(network="own")
    spec = site.spec(site.sector(), user_data="/x")
    await driver.start(spec)
    seen = await site.ended(driver, spec)
    assert seen.failed == NO_NETWORK.format(bridge=driver._network.names.bridge)


async def test_a_restarted_factory_knows_which_machines_requested_user_data(site, monkeypatch):
    monkeypatch.setattr("vacnet.drivers.libvirt.driver.FIRST_REQUEST_SECONDS", 0.5)
    before = site.driver(network="own")
    silent, heard = (site.spec(site.sector(), user_data="/x", number=number) for number in range(2))
    await before.start(heard)
    (heard.directory / NEVER_ASKED).unlink()  # as the metadata service does
    await before.start(silent)
    await before.close()
    after = site.driver(network="own")
    async with asyncio.timeout(60.0):
        failed = (await site.ended(after, silent)).failed
    assert failed == NO_NETWORK.format(bridge=after._network.names.bridge)
    assert (await after.list_machines())[heard.id].running


def ports_of(bridge):
    """Return the cards on a bridge, each with whether it reaches no other."""
    shown = subprocess.run(["bridge", "-json", "-details", "link"], check=True, capture_output=True).stdout
    return {one["ifname"]: one["isolated"] for one in json.loads(shown) if one.get("master") == bridge}


@pytest.mark.parametrize("also_started", [True, False])
async def test_machines_are_connected_again_when_their_network_was_restarted(site, *, also_started):
    driver, names = site.driver(network="own"), network_names("f1", str(site.root))
    await driver.start(site.spec(site.sector()))
    assert await driver.list_machines()
    before = ports_of(names.bridge)
    network = site.connection.networkLookupByName(names.network)
    network.destroy()
    if also_started:
        network.create()
    assert ports_of(names.bridge) == {}
    assert not await driver.probe(), "as a factory does every ten seconds"
    assert ports_of(names.bridge) == before == dict.fromkeys(before, True) != {}
