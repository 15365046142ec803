"""Builds the request that creates a machine's server."""

from __future__ import annotations

import base64
from collections.abc import Mapping

import msgspec

from vacnet.config.engines import Model
from vacnet.config.model import Target
from vacnet.config.network import Network
from vacnet.config.sections import GIB, DockerSettings, OpenStackSettings
from vacnet.drivers.openstack.cloud import VERSION, Cloud, is_id
from vacnet.drivers.openstack.container import container_user_data
from vacnet.drivers.openstack.flavors import GB
from vacnet.drivers.openstack.images import Image
from vacnet.drivers.openstack.login import NETWORK, SECTION
from vacnet.drivers.openstack.servers import TAG
from vacnet.drivers.openstack.shortages import Choice
from vacnet.machines.driver import MetadataClient, UnavailableError, WayBack
from vacnet.machines.metadata_pages import MachineMetadata
from vacnet.machines.spec import PATH_NAMES, Spec

USER_DATA_BYTES_MAX = 65535 // 4 * 3
"""Nova takes 64 KiB of base64."""
VOLUME_TYPE_VERSION = "2.67"
"""From this version of Nova's API on (OpenStack Stein), a request can name the type of its volume."""

Networks = str | list[dict[str, str]]


class _Network(msgspec.Struct):
    id: str


async def find_networks(cloud: Cloud, settings: OpenStackSettings) -> Networks:
    """Turn `network` and `extra_networks` into what Nova takes; raises like `Cloud.send`."""
    if settings.network not in {"", "none"}:
        first = await find_network(cloud, settings.network, "network")
        extra = [await find_network(cloud, name, "extra_networks") for name in settings.extra_networks]
        return [{"uuid": network} for network in (first, *extra)]
    if settings.extra_networks:
        text = "extra_networks is set, but network does not specify the first network"
        raise UnavailableError("openstack.no-network", text, f"set network in {SECTION}")
    return settings.network or "auto"


async def find_network(cloud: Cloud, name: str, setting: str) -> str:
    """Return the id of a network that a setting names; raises like `Cloud.send`."""
    if is_id(name):
        return name
    found = await cloud.list(NETWORK, "/networks", _Network, {"name": name})
    if len(found) != 1:
        text = f"cloud {cloud.name} has {'more than one' if found else 'no'} network {name}"
        remedy = f"set {setting} in {SECTION} to a name or id that `openstack network list` shows"
        raise UnavailableError("openstack.no-network", text, remedy)
    return found[0].id


def is_container(target: Target) -> bool:
    """Whether a target's machines are containers, each inside a server that boots `container_image`."""
    return not target.traits.has_disk_image


def make_user_data(spec: Spec, way_back: WayBack, docker: DockerSettings) -> str:
    """Return a server's user_data in base64, or raise `UnavailableError` if it is too large. Blocks."""
    base_url = way_back.url
    if is_container(spec.target):
        user_data = container_user_data(spec, base_url, docker, pin=way_back.pin)
    else:
        user_data = MachineMetadata(MetadataClient(spec=spec), base=base_url).user_data() or b""
    if len(user_data) > USER_DATA_BYTES_MAX and base_url and spec.target.machine_model is Model.VM:
        user_data = f"#include\n{base_url}/user-data\n".encode()  # cloud-init gets it from the factory
    if len(user_data) > USER_DATA_BYTES_MAX:
        text = (
            f"the server's user_data has {len(user_data)} bytes, but OpenStack accepts at most "
            f"{USER_DATA_BYTES_MAX} (64 KiB in base64)"
        )
        remedy = "shorten the target's user_data, for example by letting it download the rest"
        raise UnavailableError("openstack.user-data-too-large", text, remedy)
    return base64.b64encode(user_data).decode()


def server_request(
    spec: Spec,
    settings: OpenStackSettings,
    *,
    image: Image,
    choice: Choice,
    networks: Networks,
    user_data: str,
    base_url: str,
) -> Mapping[str, object]:
    """Return the body for `POST /servers`. `base_url` is where the server reaches the factory."""
    has_urls = base_url and settings.urls_in_metadata and not is_container(spec.target)
    urls = {name: f"{base_url}/{name}" for name in PATH_NAMES if has_urls}
    optional = {
        "user_data": user_data,
        "key_name": settings.key_name,
        "security_groups": [{"name": name} for name in settings.security_groups],
        "availability_zone": choice.zone,
        "block_device_mapping_v2": [_root_volume(spec, settings, image)] if settings.volume_gb else [],
    }
    server = {
        "name": spec.name,
        "imageRef": "" if settings.volume_gb else image.id,
        "flavorRef": choice.flavor.id,
        "networks": "none" if spec.target.network == Network.NONE else networks,
        "config_drive": True,
        "metadata": {**settings.server_metadata, **spec.labels(), **urls, "machinetype": spec.target.name},
        "tags": [TAG],
    }
    return {"server": server | {key: value for key, value in optional.items() if value}}


def request_version(settings: OpenStackSettings) -> str:
    """Return the oldest version of Nova's API that takes the `server_request`."""
    return VOLUME_TYPE_VERSION if settings.volume_gb and settings.volume_type else VERSION


def _root_volume(spec: Spec, settings: OpenStackSettings, image: Image) -> Mapping[str, object]:
    size_bytes = max(settings.volume_gb * GB, spec.disk_bytes, image.root_bytes)
    return {
        "boot_index": 0,
        "source_type": "image",
        "uuid": image.id,
        "destination_type": "volume",
        "volume_size": -(-size_bytes // GIB),
        "delete_on_termination": True,
        **({"volume_type": settings.volume_type} if settings.volume_type else {}),
    }
