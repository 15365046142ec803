"""Builds the XML of a domain, and reads and writes the labels that show that a domain is ours.

The XML is built as a tree, so values from a pipe cannot break out of an attribute. A machine ends if its
guest shuts down or reboots. If the guest crashes, the domain is kept until we have seen it, because for a
destroyed domain libvirt does not distinguish a kernel panic from a killed QEMU.

Anybody can write labels, so their size is limited, and a domain with unreadable labels does not count as
ours. The same applies if the label has the UUID of another domain, because a copy of a machine (virt-clone)
also has a copy of our labels.

Differences from Vac 3: the console is not only logged but can also be used (``virsh console``). There is no
VNC port on the host's loopback interface, where any local user could use it. There is a random number
generator. The network filter has a fixed address and does not learn it. Machines cannot reach each other on
the bridge.

Sources: libvirt, "Domain XML format"; QEMU, "Network emulation" (user mode);
"Sharing files with Virtiofs" in its knowledge base.
"""

from __future__ import annotations

import re
from collections.abc import Iterable, Mapping
from xml.etree import ElementTree as ET

import msgspec

from vacnet.drivers import base
from vacnet.drivers.host import HostMount, host_mounts
from vacnet.drivers.libvirt.addresses import BLOCK, METADATA_ADDRESS, PREFIX_LENGTH, Card
from vacnet.drivers.libvirt.disks import Disk, qemu_format
from vacnet.drivers.libvirt.ipv6_filter import (
    ADDRESS_PARAMETER,
    IPV4_FILTER,
    IPV6_FILTER,
    LINK_LOCAL_PARAMETER,
)
from vacnet.machines.driver import IPV6_NETWORK
from vacnet.machines.spec import CONSOLE, LABEL_PREFIX, Spec

NAMESPACE = "urn:vacnet:machine:1"
"""The XML namespace of our metadata. libvirt keeps one element for each namespace."""
ELEMENT = f"{{{NAMESPACE}}}machine"
_LABEL = f"{{{NAMESPACE}}}label"
ELEMENT_CHARACTERS_MAX = 1 << 16

UUID = LABEL_PREFIX + "uuid"
BOOT = LABEL_PREFIX + "boot"
"""The id of the host's boot during which the domain was made."""
MEMORY = LABEL_PREFIX + "memory_bytes"
ADDRESS = LABEL_PREFIX + "address"
"""The machine's address on the factory's own network."""
IPV6 = LABEL_PREFIX + "ipv6"
"""Its IPv6 address there, if it has one."""
MAC = LABEL_PREFIX + "mac"
PORT = LABEL_PREFIX + "port"
"""The machine's port at the metadata service, if it is not on the factory's own network."""

QEMU = "http://libvirt.org/schemas/domain/qemu/1.0"
"""The XML namespace for options that libvirt passes to QEMU unchanged."""
KIB = 1024
MACHINE_TYPE = "pc"
"""The same as in Vac, because all common images boot on it."""
_SLOT = "0x1e"
"""The PCI slot of a card that libvirt does not know about. libvirt assigns slots from the other end."""
_NUMBER = re.compile(r"[0-9]{1,15}")

ET.register_namespace("vacnet", NAMESPACE)
ET.register_namespace("qemu", QEMU)


def read_labels(text: str) -> dict[str, str]:
    """Return the labels in the text of our metadata element, or none if it is not valid.

    libvirt returns the element without its namespace.
    """
    if len(text) > ELEMENT_CHARACTERS_MAX or "<!" in text:
        return {}
    try:
        element = ET.fromstring(text)  # noqa: S314 (bounded, and without declarations there are no entities)
    except ET.ParseError:
        return {}
    if element.tag not in {ELEMENT, "machine"}:
        return {}
    return {label.get("name", ""): label.text or "" for label in element}


def label_number(labels: Mapping[str, str], name: str, largest: int = 10**15) -> int:
    """Return the number in a label, or 0 if it is missing, invalid or greater than `largest`."""
    text = labels.get(name, "")
    number = int(text) if _NUMBER.fullmatch(text) else 0
    return number if number <= largest else 0


def machine_id_from_labels(labels: Mapping[str, str], factory: str, uuid: str) -> str:
    """Return the machine id of domain `uuid`, or an empty string if it does not belong to this factory."""
    return base.machine_id_from_labels(labels, factory) if labels.get(UUID) == uuid else ""


class DomainPlan(msgspec.Struct, frozen=True, kw_only=True):
    """Everything that is needed to define a domain."""

    spec: Spec
    domain_type: str
    """`kvm` or `qemu`."""
    disks: tuple[Disk, ...]
    card: Card | None
    """None if the machine has no network."""
    network: str
    """The name of the libvirt network. If it is empty, a machine with a card uses user-mode networking."""
    boot_id: str
    port: int = 0
    """The machine's port at the metadata service, for user-mode networking."""
    user_ipv6: bool = False
    """Whether user-mode networking uses our IPv6 addresses. QEMU's own are site-local, which guests avoid."""
    changes_owners: bool = True
    """True if libvirt makes QEMU's user the owner of files. In session mode there is only one user."""
    serial: str = ""
    """The serial number in its BIOS, which tells cloud-init where the metadata is; empty if on a disk."""


def build_labels(plan: DomainPlan) -> dict[str, str]:
    """Return the labels of a domain. They are enough to manage it even if the record is lost."""
    labels = {**plan.spec.labels(), BOOT: plan.boot_id, MEMORY: str(plan.spec.memory_bytes)}
    if plan.card:
        labels[MAC] = plan.card.mac
        labels |= {PORT: str(plan.port)} if plan.port else {ADDRESS: plan.card.address}
        if plan.card.ipv6:
            labels[IPV6] = plan.card.ipv6
    return labels


def label_element(labels: Mapping[str, str]) -> ET.Element:
    element = ET.Element(ELEMENT)
    for name in labels:
        ET.SubElement(element, _LABEL, name=name).text = labels[name]
    return element


def domain_xml(plan: DomainPlan) -> str:
    """Return the XML that defines the domain. It contains no secrets."""
    spec = plan.spec
    top = ET.Element("domain", type=plan.domain_type)
    _add(top, "name", spec.name)
    _add(top, "uuid", spec.uuid)
    _add(top, "metadata").append(label_element(build_labels(plan)))
    _add(top, "memory", str(spec.memory_bytes // KIB), unit="KiB")
    _add(top, "vcpu", str(spec.processors), **({"cpuset": spec.cpu_list} if spec.cpus else {}))
    _add_firmware(top, plan)
    _add_behaviour(top, plan)
    devices = _add(top, "devices")
    _add_devices(devices, plan)
    if directories := host_mounts(spec.target):
        _add_directories(top, devices, directories)
    if plan.card and not plan.network:
        _add_user_network(_add(top, f"{{{QEMU}}}commandline"), plan.card, ipv6=plan.user_ipv6)
    ET.indent(top)
    return ET.tostring(top, encoding="unicode") + "\n"


def _add(parent: ET.Element, tag: str, text: str = "", **attributes: str) -> ET.Element:
    element = ET.SubElement(parent, tag, attributes)
    element.text = text or None
    return element


def _add_firmware(top: ET.Element, plan: DomainPlan) -> None:
    if plan.serial:
        system = _add(_add(top, "sysinfo", type="smbios"), "system")
        _add(system, "entry", plan.serial, name="serial")
    firmware = _add(top, "os")
    _add(firmware, "type", "hvm", arch="x86_64", machine=MACHINE_TYPE)
    _add(firmware, "boot", dev="cdrom" if any(disk.cd and disk.boots for disk in plan.disks) else "hd")
    if plan.serial:
        _add(firmware, "smbios", mode="sysinfo")


def _add_behaviour(top: ET.Element, plan: DomainPlan) -> None:
    features = _add(top, "features")
    for name in ("acpi", "apic", "pae"):
        _add(features, name)
    # QEMU's default processor lacks x86-64-v2, which Enterprise Linux 9 needs.
    _add(top, "cpu", mode="host-passthrough" if plan.domain_type == "kvm" else "maximum")
    _add(top, "clock", offset="utc")
    _add(top, "on_poweroff", "destroy")
    _add(top, "on_reboot", "destroy")
    _add(top, "on_crash", "preserve")
    power = _add(top, "pm")
    _add(power, "suspend-to-mem", enabled="no")
    _add(power, "suspend-to-disk", enabled="no")


def _add_devices(devices: ET.Element, plan: DomainPlan) -> None:
    for disk in plan.disks:
        _add_disk(devices, disk, changes_owners=plan.changes_owners)
    _add(devices, "controller", type="usb", model="none")
    if plan.card and plan.network:
        _add_bridged_card(devices, plan.card, plan.network)
    serial = _add(devices, "serial", type="pty")
    _add(serial, "log", file=str(plan.spec.directory / CONSOLE), append="on")
    _add(serial, "target", port="0")
    _add(_add(devices, "rng", model="virtio"), "backend", "/dev/urandom", model="random")
    # Boot loaders write only to the screen, and without one the GRUB of Debian 13 never starts the kernel.
    _add(_add(devices, "video"), "model", type="vga")
    _add(devices, "memballoon", model="none")
    _add(devices, "panic", model="isa")


def _add_disk(devices: ET.Element, disk: Disk, *, changes_owners: bool) -> None:
    element = _add(devices, "disk", type="file", device="cdrom" if disk.cd else "disk")
    # A machine does not survive a crash of its host, so its data need not be flushed to disk (as in Vac).
    driver = _add(element, "driver", name="qemu", type=disk.format, cache="unsafe")
    source = _add(element, "source", file=str(disk.path))
    shared = [] if disk.own else [source]
    if not disk.cd:
        driver.set("discard", "unmap")
    if disk.base is not None:
        backing = _add(element, "backingStore", type="file")
        _add(backing, "format", type=qemu_format(disk.base))
        shared.append(_add(backing, "source", file=str(disk.base.path)))
        _add(backing, "backingStore")
    _add(element, "target", dev=disk.device, bus=disk.bus)
    if disk.cd:
        _add(element, "readonly")
    for image in shared if changes_owners else ():
        # Do not change the owner: everybody can read the image, and other machines use it too.
        _add(image, "seclabel", model="dac", relabel="no")


def _add_directories(top: ET.Element, devices: ET.Element, directories: Iterable[HostMount]) -> None:
    """Share host directories with the guest, which mounts them using their inside paths as tags."""
    memory = _add(top, "memoryBacking")  # virtiofsd needs access to the guest's memory
    _add(memory, "source", type="memfd")
    _add(memory, "access", mode="shared")
    for directory in directories:
        element = _add(devices, "filesystem", type="mount", accessmode="passthrough")
        _add(element, "driver", type="virtiofs")
        _add(element, "source", dir=str(directory.source))
        _add(element, "target", dir=directory.inside)
        if directory.read_only:
            _add(element, "readonly")


def _add_bridged_card(devices: ET.Element, card: Card, network: str) -> None:
    interface = _add(devices, "interface", type="network")
    _add(interface, "mac", address=card.mac)
    _add(interface, "source", network=network)
    _add(interface, "model", type="virtio")
    address_filter = _add(interface, "filterref", filter=IPV6_FILTER if card.ipv6 else IPV4_FILTER)
    _add(address_filter, "parameter", name="IP", value=card.address)
    if card.ipv6:
        _add(address_filter, "parameter", name=ADDRESS_PARAMETER, value=card.ipv6)
        _add(address_filter, "parameter", name=LINK_LOCAL_PARAMETER, value=card.link_local)
    _add(interface, "port", isolated="yes")


def _add_user_network(commandline: ET.Element, card: Card, *, ipv6: bool) -> None:
    """Add QEMU options for a network in which the host is 169.254.169.254. libvirt has none for this."""
    block = f"{BLOCK}/{PREFIX_LENGTH}"
    ipv6_block = f",ipv6-net={IPV6_NETWORK}" if ipv6 else ""
    for option in (
        "-netdev",
        f"user,id=vacnet0,net={block},host={METADATA_ADDRESS},dhcpstart={card.address}{ipv6_block}",
        "-device",
        f"virtio-net-pci,netdev=vacnet0,mac={card.mac},addr={_SLOT}",
    ):
        ET.SubElement(commandline, f"{{{QEMU}}}arg", value=option)
