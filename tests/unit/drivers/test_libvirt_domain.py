"""The XML that libvirt is given and by what must hold of any."""

from typing import Any
from xml.etree import ElementTree as ET

import pytest
from hypothesis import given
from hypothesis import strategies as st
from msgspec.structs import replace

from tests import wording
from tests.unit.drivers.libvirt_samples import parsed, plan_of
from vacnet.config.engines import Model
from vacnet.drivers.libvirt import domain
from vacnet.drivers.libvirt.domain import build_labels, domain_xml
from vacnet.machines.driver import ImageFormat

GB = 10**9

SCENES: dict[str, dict[str, Any]] = {
    "vm": {"model": Model.VM, "disk_bytes": 20 * GB},
    "vm-raw-scratch": {"model": Model.VM_RAW, "disk_bytes": 20 * GB, "scratch_device": "vdc"},
    "cernvm4": {"model": Model.CERNVM4, "kind": ImageFormat.ISO, "image_bytes": 20 << 20},
    "vm-seed": {"model": Model.VM, "seed": b"cidata", "root_device": "hdc"},
    "vm-user-network": {"model": Model.VM, "network": "", "port": 40123, "domain_type": "qemu"},
}


@pytest.mark.parametrize("scene", SCENES)
def test_the_xml_of_each_kind_of_machine(scene):
    wording.check_named(f"libvirt-{scene}", domain_xml(plan_of(**SCENES[scene])))


def test_a_machine_without_a_network_has_no_card_and_says_nothing_of_one():
    alone = replace(plan_of(Model.VM, seed=b"cidata", network=""), card=None)
    found = parsed(domain_xml(alone))
    assert found.find("devices/interface") is None
    assert "netdev" not in domain_xml(alone)
    assert build_labels(alone).keys() & {domain.MAC, domain.ADDRESS, domain.PORT} == set()


def test_directories_of_the_host_are_offered_by_their_paths_inside_and_take_shared_memory():
    found = parsed(domain_xml(plan_of(Model.VM, mounts=("/srv/queue", "/srv/data:/data:ro"))))
    offered = [
        (one.find("source").get("dir"), one.find("target").get("dir"), one.find("readonly") is not None)
        for one in found.findall("devices/filesystem")
    ]
    assert offered == [("/srv/queue", "/srv/queue", False), ("/srv/data", "/data", True)]
    assert found.find("memoryBacking/access").get("mode") == "shared"
    assert parsed(domain_xml(plan_of(Model.VM))).find("memoryBacking") is None


def test_an_emulated_processor_has_all_features_that_qemu_knows():
    emulated = parsed(domain_xml(plan_of(Model.VM, domain_type="qemu")))
    assert (emulated.get("type"), emulated.find("cpu").get("mode")) == ("qemu", "maximum")


def test_a_machine_has_a_graphics_card_for_grub_but_no_port_that_shows_it():
    devices = parsed(domain_xml(plan_of(Model.VM))).find("devices")
    assert (devices.find("video/model").get("type"), devices.find("graphics")) == ("vga", None)


def test_a_root_device_that_is_not_virtio_is_on_ide():
    found = parsed(domain_xml(plan_of(Model.VM, root_device="hda"))).find("devices/disk/target")
    assert found is not None
    assert found.attrib == {"dev": "hda", "bus": "ide"}


def test_session_mode_sets_no_owners():
    assert "seclabel" in domain_xml(plan_of(Model.VM))
    assert "seclabel" not in domain_xml(replace(plan_of(Model.VM), changes_owners=False))


def test_what_a_domain_carries_is_read_back():
    plan = plan_of(Model.VM)
    found = parsed(domain_xml(plan)).find(f"metadata/{domain.ELEMENT}")
    assert found is not None
    assert domain.read_labels(ET.tostring(found, encoding="unicode")) == build_labels(plan)


@pytest.mark.medium
@given(
    st.dictionaries(
        st.text("abc.", min_size=1), st.text(st.characters(codec="utf-8", categories=("L", "P", "S")))
    )
)
def test_labels_of_any_text_come_back(carried):
    assert domain.read_labels(ET.tostring(domain.label_element(carried), encoding="unicode")) == carried


@given(st.text())
def test_foreign_metadata_causes_no_error(text):
    assert isinstance(domain.read_labels(text), dict)


def test_a_document_type_is_not_even_parsed():
    bomb = '<!DOCTYPE m [<!ENTITY a "aaaa">]><machine><label name="vacnet.factory">&a;</label></machine>'
    assert domain.read_labels(bomb) == {}


@pytest.mark.parametrize(
    ("carried", "machine"),
    [
        ({"factory": "wn01", "machine": "100_t_00", "uuid": "u"}, "100_t_00"),
        ({"factory": "wn02", "machine": "100_t_00", "uuid": "u"}, ""),
        ({"factory": "wn01", "machine": "../../etc", "uuid": "u"}, ""),
        ({"factory": "wn01", "machine": "100_t_" + "0" * 5000, "uuid": "u"}, ""),
        ({"factory": "wn01", "machine": f"100_{'t' * 300}_00", "uuid": "u"}, ""),
        ({"factory": "wn01", "machine": "100_t_00", "uuid": "of another"}, ""),
        ({"factory": "wn01", "machine": "100_t_00"}, ""),
        ({"factory": "wn01", "uuid": "u"}, ""),
        ({}, ""),
    ],
)
def test_only_a_domain_with_our_factorys_name_and_its_own_uuid_is_ours(carried, machine):
    named = {f"vacnet.{name}": value for name, value in carried.items()}
    assert domain.machine_id_from_labels(named, "wn01", "u") == machine


@pytest.mark.parametrize("text", ["", "x", "-1", "1.5", "٣", "9" * 5000, "65536"])
def test_a_number_that_we_would_not_have_written_is_none(text):
    assert domain.label_number({domain.PORT: text}, domain.PORT, 65535) == 0
