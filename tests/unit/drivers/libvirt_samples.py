"""Machines and domains for tests of what needs no libvirt."""

from pathlib import Path
from xml.etree import ElementTree as ET

from tests.unit.drivers.spec_samples import sample_spec
from vacnet.config.model import Target
from vacnet.drivers.libvirt import domain
from vacnet.drivers.libvirt.addresses import network_card
from vacnet.drivers.libvirt.disks import machine_disks
from vacnet.drivers.libvirt.domain import DomainPlan
from vacnet.drivers.libvirt.status import Domain, Off, State
from vacnet.machines.driver import DiskImage, ImageFormat
from vacnet.machines.metadata_pages import nocloud_serial

MIB = 1 << 20
HOME = Path("/var/lib/vacnet/machines/100_t_00")
IMAGE = Path("/var/lib/vacnet/machines/100_t_00/root_image")
BOOT = "11111111-1111-1111-1111-111111111111"


def spec_of(model, *, disk_bytes=0, directory=HOME, **target):
    made = Target(name="t", machine_model=model, root_image="https://images.example.org/i", **target)
    values = {"name": "wn01-03.example.org", "number": 3, "memory_bytes": 4096 * MIB}
    return sample_spec(made, directory, disk_bytes=disk_bytes, **values)


def plan_of(
    model,
    *,
    kind=ImageFormat.QCOW2,
    image_bytes=3 << 30,
    domain_type="kvm",
    network="vacnet-0123456789",
    port=0,
    seed=b"",
    **spec,
):
    made = spec_of(model, **spec)
    return DomainPlan(
        spec=made,
        domain_type=domain_type,
        disks=machine_disks(made, DiskImage(IMAGE, kind, image_bytes), image_bytes, seed),
        card=network_card(made.number),
        network=network,
        boot_id=BOOT,
        port=port,
        serial="" if seed else nocloud_serial("http://169.254.169.254/nocloud"),
    )


def parsed(text):
    return ET.fromstring(text)  # noqa: S314 (our own)


def off(reason=Off.SHUT_DOWN, **facts):
    """Return a domain that has ended in this boot."""
    carried = {domain.BOOT: BOOT, "vacnet.name": "wn01-03.example.org"}
    usual = {"id": "u", "machine_id": "100_t_00", "labels": carried, "state": State.OFF, "reason": reason}
    return Domain(**{**usual, **facts})
