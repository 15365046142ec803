"""Builds the metadata of virtual machines, as EC2, OpenStack, NoCloud and Machine/Job Features define it.

Each request reads the current values from the machine's directory, so a changed deadline is visible at once.
This takes about 50 us, because the files are small and cached by the kernel. Unknown values are left out.

Machines that cannot use HTTP get NoCloud's files on a seed disk, a CD-ROM that cloud-init recognises by its
label. The disk is not updated if a deadline changes. Because it contains user_data, only the machine's user
can read it.

Sources: AWS, "Instance metadata categories" (`ami-id` is the machine's uuid, as Vac's was); OpenStack Nova,
"Metadata service" and "Vendordata"; cloud-init, "NoCloud", "OpenStack" and "Networking config version 1";
HSF-TN-2016-02 section 4 (features over HTTP: a listing, and a page for each key).
"""

from __future__ import annotations

import json
import os
import stat
import time
from collections.abc import Callable, Mapping
from pathlib import Path
from urllib.parse import urlsplit

import msgspec
import structlog

from vacnet.config.network import Network
from vacnet.config.text import decode_text, normalize_user_data
from vacnet.machines.driver import IPV6_NETWORK, IPV6_ROUTER, MetadataClient
from vacnet.machines.iso_image import iso_image
from vacnet.machines.machine import WARNING_REPEAT_SECONDS
from vacnet.machines.spec import (
    CREDENTIALS,
    JOBFEATURES,
    MACHINEFEATURES,
    TOKEN,
    USER_DATA,
    machine_paths,
    token_path,
)
from vacnet.machines.vendor_data import vendor_data
from vacnet.paths import is_dir
from vacnet.problems import Problem
from vacnet.throttle import Throttle

OK = 200
TEXT = "text/plain"
JSON = "application/json"
BYTES = "application/octet-stream"
HTML = "text/html"
YAML = "text/yaml"

SITE_BYTES_MAX = 1 << 20

_log = structlog.get_logger(__name__)
_throttle = Throttle(WARNING_REPEAT_SECONDS)


class Response(msgspec.Struct, frozen=True):
    """An HTTP response."""

    status: int
    body: bytes = b""
    content_type: str = TEXT
    headers: Mapping[str, str] = msgspec.field(default_factory=dict)


def text(value: str) -> Response:
    return Response(OK, value.encode())


def as_json(value: object) -> Response:
    return Response(OK, json.dumps(value).encode(), JSON)


def not_found(why: str = "there is no such page") -> Response:
    return Response(404, f"{why}\n".encode())


# --- where the values come from -------------------------------------------------------------------


class SiteMetadata(msgspec.Struct, frozen=True, kw_only=True):
    """Metadata that the site gives to every machine."""

    vendor_data: bytes = b""
    """cloud-config, if any."""
    public_key: str = ""
    """One line as in ``authorized_keys``, if any."""


def read_site(vendor_data_file: str, root_public_key: str) -> SiteMetadata:
    """Read the site's files. If one is unreadable, a warning is logged and its content is left empty."""
    key = decode_text(_read_site_file(root_public_key), "replace").strip()
    defaults = normalize_user_data(_read_site_file(vendor_data_file))
    return SiteMetadata(vendor_data=defaults, public_key=key.splitlines()[0] if key else "")


def _read_site_file(name: str) -> bytes:
    if not name:
        return b""
    try:
        # Not blocking, because a named pipe would delay all machines until somebody writes to it.
        with open(name, "rb", opener=lambda path, flags: os.open(path, flags | os.O_NONBLOCK)) as file:
            if stat.S_ISREG(os.fstat(file.fileno()).st_mode):
                return file.read(SITE_BYTES_MAX)
        why = "this is not a regular file"
    except OSError as error:
        why = str(error.strerror)
    if _throttle.is_due(name, why, time.monotonic()):  # every request reads the file
        problem = Problem(
            "metadata.site-unreadable",
            f"{why}, so virtual machines will not get this file",
            "check it and its path in [metadata]",
        )
        _log.warning("metadata.site-unreadable", file=name, why=str(problem))
    return b""


class MachineMetadata(msgspec.Struct, frozen=True):
    """Reads the metadata of one machine, each value only when a page needs it."""

    client: MetadataClient
    site: Callable[[], SiteMetadata] = SiteMetadata
    base: str = ""
    """The service's URL for this machine, if it has its own port or is a server of a cloud."""

    def user_data(self) -> bytes | None:
        """Read its user_data; None if it has none.

        user_data is created before `base` is known and contains the service's usual URLs, so they are
        replaced here.
        """
        body = _read(self.client.spec.directory / USER_DATA)
        target = self.client.spec.target
        if body is not None and self.base and target.traits.uses_metadata_service:
            model = target.machine_model
            for url in (*machine_paths(model, Path()).values(), token_path(model, Path())):
                body = body.replace(url.encode(), f"{self.base}{urlsplit(url).path}".encode())
        return body

    def feature_keys(self, folder: str) -> list[str]:
        """List the keys in ``machinefeatures`` or ``jobfeatures``."""
        directory = self.client.spec.directory / folder
        paths = directory.iterdir() if is_dir(directory) else ()
        return sorted(path.name for path in paths if not path.name.startswith("."))

    def feature(self, folder: str, key: str) -> bytes | None:
        """Read the current value of a key; None if there is no such key."""
        return _read(self.client.spec.directory / folder / key)

    def meta(self) -> dict[str, object]:
        """Return the metadata that only Vac has: the target, and the URLs of features and joboutputs.

        Machines without a network cannot use these URLs, so they get the features themselves.
        """
        spec = self.client.spec
        places = dict[str, object]()
        if not self.has_network:
            for folder in (MACHINEFEATURES, JOBFEATURES):
                values = ((key, self.feature(folder, key)) for key in self.feature_keys(folder))
                places[folder] = {key: value.decode().strip() for key, value in values if value is not None}
        else:
            usual = machine_paths(spec.target.machine_model, spec.directory)
            places |= {name: f"{self.base}/{name}" for name in usual} if self.base else usual
        return {**places, "machinetype": spec.target.name}

    @property
    def has_network(self) -> bool:
        """Whether it can send requests."""
        return self.client.spec.target.network != Network.NONE


def _read(path: Path) -> bytes | None:
    try:
        return path.read_bytes()
    except FileNotFoundError:
        return None


# --- EC2, which nearly every image supports -------------------------------------------------------

EC2_VERSIONS = ("1.0", "2007-01-19", "2009-04-04", "2016-09-02", "2018-09-24", "2021-03-23", "latest")
"""The versions in the listing. Requests can use any date."""

Tree = Mapping[str, "str | Tree"]


def ec2_user_data(machine: MachineMetadata) -> Response:
    """Return the machine's user_data unchanged, or status 404 if it has none."""
    body = machine.user_data()
    return not_found("this machine has no user_data") if body is None else Response(OK, body, BYTES)


def ec2_identity(machine: MachineMetadata) -> Response:
    """Build the instance identity document, which is not signed here."""
    spec = machine.client.spec
    document = {
        "version": "2017-09-30",
        "instanceId": spec.uuid,
        "imageId": spec.target.root_image,
        "instanceType": spec.target.name,
        "region": spec.space,
        "availabilityZone": spec.factory,
        "privateIp": machine.client.address,
    }
    return as_json({key: value for key, value in document.items() if value})


def ec2_meta_data(machine: MachineMetadata, path: str) -> Response:
    """Return a value, or a listing if `path` (the part after ``meta-data/``) is a directory."""
    found: str | Tree = _ec2_tree(machine)
    for part in filter(None, path.split("/")):
        if isinstance(found, str) or part not in found:
            return not_found()
        found = found[part]
    if isinstance(found, str):
        return text(found)
    if set(found) == {"0"}:
        return text("0=root")  # unlike all others, this listing includes names
    return text("\n".join(name if isinstance(value, str) else f"{name}/" for name, value in found.items()))


def _ec2_tree(machine: MachineMetadata) -> Tree:
    client = machine.client
    key = machine.site().public_key
    spec = client.spec
    leaves = {
        "ami-id": spec.uuid,
        "ami-launch-index": "0",
        "hostname": spec.name,
        "instance-id": spec.uuid,
        "instance-type": spec.target.name,
        "local-hostname": spec.name,
        "local-ipv4": client.address,
        "mac": client.mac,
    }
    branches: dict[str, Tree] = {"placement": {"availability-zone": spec.factory, "region": spec.space}}
    if key:
        branches["public-keys"] = {"0": {"openssh-key": key}}
    return {name: leaf for name, leaf in leaves.items() if leaf} | branches


# --- OpenStack ------------------------------------------------------------------------------------

OPENSTACK_VERSIONS = (
    *("2012-08-10", "2013-04-04", "2013-10-17", "2015-10-15", "2016-06-30"),
    *("2016-10-06", "2017-02-22", "2018-08-27", "2020-10-14", "latest"),
)
OPENSTACK_FILES = (
    "meta_data.json",
    "network_data.json",
    "user_data",
    "vendor_data.json",
    "vendor_data2.json",
)


def openstack_meta_data(machine: MachineMetadata) -> Response:
    """Build the instance's description, which includes `MachineMetadata.meta`."""
    spec = machine.client.spec
    key = machine.site().public_key
    return as_json(
        {
            "uuid": spec.uuid,
            "name": spec.name,
            "hostname": spec.name,
            "availability_zone": spec.factory,
            "launch_index": 0,
            "public_keys": {"0": key} if key else {},
            "keys": [{"name": "0", "type": "ssh", "data": key}] if key else [],
            "meta": machine.meta(),
        }
    )


def openstack_vendor_data(machine: MachineMetadata) -> Response:
    """Return the site's defaults, which a target's own user_data overrides."""
    body = machine.site().vendor_data
    return as_json({"cloud-init": body.decode(errors="replace")} if body else {})


def openstack_network_data(machine: MachineMetadata) -> Response:
    """Describe the machine's network: one interface with DHCP, and perhaps an IPv6 address."""
    if not machine.client.mac:
        return not_found()
    link = {"id": "net0", "type": "phy", "ethernet_mac_address": machine.client.mac, "mtu": None}
    networks = [{"id": "network0", "link": "net0", "network_id": "vacnet", "type": "ipv4_dhcp"}]
    if machine.client.ipv6:
        networks.append({"id": "network1", "link": "net0", "network_id": "vacnet", "type": "ipv6_slaac"})
    return as_json({"links": [link], "networks": networks, "services": []})


# --- NoCloud: the same four files over HTTP or on a seed disk -------------------------------------


def nocloud_serial(url: str) -> str:
    """Return the SMBIOS serial number that tells cloud-init where to find NoCloud's files.

    cloud-init 24.1 and later consider the name ``nocloud-net`` deprecated and report a machine that uses it
    as degraded. Earlier releases look for ``nocloud`` on a disk, unless ``dsmode`` is ``net``.
    """
    return f"ds=nocloud;dsmode=net;s={url}/"


def _yaml(value: object) -> Response:
    """Build a YAML response. JSON is valid YAML."""
    return Response(OK, json.dumps(value, indent=1).encode() + b"\n", YAML)


def _nocloud_meta_data(machine: MachineMetadata) -> Response:
    spec = machine.client.spec
    key = machine.site().public_key
    return _yaml(
        {
            "instance-id": spec.uuid,
            "local-hostname": spec.name,
            "availability-zone": spec.factory,
            "public-keys": [key] if key else [],
            "vacnet": machine.meta(),
        }
    )


def _nocloud_network_config(machine: MachineMetadata) -> Response:
    """Configure DHCP on the machine's interface, or on any if its MAC address is unknown, and its IPv6."""
    if not machine.has_network:
        return _yaml({"version": 1, "config": "disabled"})
    match = {"macaddress": machine.client.mac} if machine.client.mac else {"name": "e*"}
    card: dict[str, object] = {"match": match, "dhcp4": True}
    if machine.client.ipv6:
        card["addresses"] = [f"{machine.client.ipv6}/{IPV6_NETWORK.prefixlen}"]
        card["routes"] = [{"to": "::/0", "via": IPV6_ROUTER}]
    return _yaml({"version": 2, "ethernets": {"net0": card}})


def _nocloud_vendor_data(machine: MachineMetadata) -> Response:
    site = machine.site()
    return Response(OK, vendor_data(site.vendor_data, machine.client, admits_root=bool(site.public_key)))


NOCLOUD_FILES: Mapping[str, Callable[[MachineMetadata], Response]] = {
    "meta-data": _nocloud_meta_data,
    "network-config": _nocloud_network_config,
    "user-data": lambda machine: Response(OK, machine.user_data() or b"", YAML),  # NoCloud requires this file
    "vendor-data": _nocloud_vendor_data,
}


# --- Machine/Job Features -------------------------------------------------------------------------


def feature_listing(machine: MachineMetadata, folder: str) -> Response:
    """List the keys of a folder as HTML links."""
    links = (f"{machine.base}/{folder}/{key}" for key in machine.feature_keys(folder))
    items = "".join(f'<li><a href="{link}">{link.rpartition("/")[2]}</a></li>\n' for link in links)
    return Response(OK, f"<html><body>\n<ul>\n{items}</ul>\n</body></html>\n".encode(), HTML)


def feature_value(machine: MachineMetadata, folder: str, key: str) -> Response:
    """Return one value, or status 404 if there is no such key."""
    value = machine.feature(folder, key)
    return not_found() if value is None else Response(OK, value)


def bearer_token(machine: MachineMetadata) -> Response:
    """Return the machine's current token, which is replaced while the machine runs."""
    token = _read(machine.client.spec.directory / CREDENTIALS / TOKEN)
    return not_found("this machine has no token") if token is None else Response(OK, token)


# --- the seed disk ---------------------------------------------------------------------------------------

SEED_LABEL = "cidata"


def seed_disk(machine: MachineMetadata) -> bytes:
    """Build a machine's seed disk. Blocks while it reads the metadata."""
    return iso_image(SEED_LABEL, {name: page(machine).body for name, page in NOCLOUD_FILES.items()})
