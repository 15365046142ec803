"""Addresses, names and the XML of the factory's own network."""

from __future__ import annotations

from itertools import combinations
from xml.etree import ElementTree as ET

import pytest

from tests.unit.drivers.libvirt_samples import off, parsed, spec_of
from vacnet.config.engines import Model
from vacnet.drivers.libvirt import domain as libvirt_domain
from vacnet.drivers.libvirt.addresses import (
    NUMBERS_MAX,
    NetworkNames,
    missing_hosts,
    network_card,
    network_names,
    network_xml,
)
from vacnet.drivers.libvirt.start import MetadataClients
from vacnet.drivers.libvirt.status import Domain, State
from vacnet.machines.spec import encode_spec

NAMES = NetworkNames("vacnet-0123456789", "vn0123456789")


def test_the_first_cards_are_those_of_vac():
    assert (network_card(0).mac, network_card(0).address) == ("56:4d:a9:fe:a9:00", "169.254.169.0")
    assert (network_card(249).mac, network_card(249).address) == ("56:4d:a9:fe:a9:f9", "169.254.169.249")
    assert network_card(250).address == "169.254.170.0"


def test_every_number_has_a_card_of_its_own_and_none_is_a_service():
    cards = [network_card(number) for number in range(NUMBERS_MAX)]
    assert len({card.mac for card in cards}) == len({card.address for card in cards}) == NUMBERS_MAX
    assert not {"169.254.169.254", "169.254.169.253"} & {card.address for card in cards}


@pytest.mark.parametrize("number", [-1, NUMBERS_MAX])
def test_a_number_beyond_the_block_is_refused(number):
    with pytest.raises(ValueError, match="machine number"):
        network_card(number)


def test_no_two_factories_of_a_host_have_a_name_in_common():
    homes = [("f1", "/a"), ("f1", "/b"), ("f2", "/a"), ("f1/", "a")]
    for one, other in combinations([network_names(*home) for home in homes], 2):
        assert one.network != other.network
        assert one.bridge != other.bridge
    assert all(len(network_names(*home).bridge) <= 15 for home in homes)


def test_a_network_has_both_services_and_a_lease_for_each_card():
    top = parsed(network_xml(NAMES, 250))
    assert [one.get("address") for one in top.iter("ip")] == ["169.254.169.253", "169.254.169.254"]
    assert len(list(top.iter("host"))) == 250
    assert [one.get("name") for one in top.iter("bridge")] == [NAMES.bridge]


def test_both_services_have_the_mask_of_the_network_so_that_neither_is_its_broadcast_address():
    assert [one.get("netmask") for one in parsed(network_xml(NAMES, 1)).iter("ip")] == ["255.255.0.0"] * 2


def test_a_network_is_compared_by_what_machines_notice():
    wanted = network_xml(NAMES, 3)
    shown = parsed(wanted)
    ET.SubElement(shown, "uuid").text = "made by libvirt"
    for host in shown.iter("host"):
        host.set("mac", host.get("mac", "").upper())
    assert missing_hosts(wanted, ET.tostring(shown, encoding="unicode")) == []
    assert missing_hosts(wanted, network_xml(NetworkNames(NAMES.network, "br0"), 3)) is None


def test_a_network_lacks_the_addresses_of_more_machines_and_may_have_too_many():
    small, large = network_xml(NAMES, 3), network_xml(NAMES, 5)
    assert missing_hosts(small, large) == []
    lacking = [parsed(host).get("ip") for host in missing_hosts(large, small) or ()]
    assert lacking == ["169.254.169.3", "169.254.169.4"]


@pytest.mark.parametrize(
    ("state", "carried", "holds"),
    [
        (State.RUNNING, {libvirt_domain.ADDRESS: "169.254.169.3"}, True),
        (State.OFF, {libvirt_domain.ADDRESS: "169.254.169.3"}, False),
        (State.RUNNING, {libvirt_domain.PORT: "4711"}, False),
        (State.RUNNING, {}, False),
    ],
)
def test_only_a_machine_that_is_on_the_network_keeps_it_from_being_made_anew(state, carried, *, holds):
    domain = Domain(id="u", machine_id="100_t_00", labels=carried, state=state)
    assert domain.uses_own_network == holds


async def test_after_a_restart_all_machines_are_known_before_anybody_is_listened_to(tmp_path):
    """What they ask meanwhile has waited, and is answered at once: a stranger's last word would be lost."""
    done: list[str] = []

    class Service:
        def add_client(self, resident):
            done.append(resident.address)

        async def listen(self, _address, port):
            done.append("listens")
            return port

    domains = []
    for number in range(2):
        home = tmp_path / f"100_t_{number:02d}"
        home.mkdir()
        (home / "spec.json").write_bytes(encode_spec(spec_of(Model.VM, directory=home)))
        carried = {libvirt_domain.ADDRESS: f"169.254.169.{number}", libvirt_domain.MAC: "m"}
        domains.append(off(machine_id=home.name, id=str(number), labels=carried, state=State.RUNNING))
    await MetadataClients(Service(), tmp_path).restore(domains)
    assert set(done[: done.index("listens")]) == {"169.254.169.0", "169.254.169.1"}
