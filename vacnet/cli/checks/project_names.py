"""Checks that an OpenStack project has what `[runtimes.openstack]` names."""

from __future__ import annotations

from collections.abc import Awaitable, Callable, Collection, Iterable, Mapping
from urllib.parse import quote

import msgspec

from vacnet.config.sections import OpenStackSettings
from vacnet.drivers.openstack.cloud import Cloud
from vacnet.drivers.openstack.images import PROJECT_IMAGE, find_named, why_unsafe
from vacnet.drivers.openstack.login import COMPUTE, NETWORK, NO_SERVICE, VOLUME
from vacnet.drivers.openstack.request import find_network, find_networks
from vacnet.machines.driver import UnavailableError

SHOWN_MAX = 10


class _Named(msgspec.Struct):
    id: str
    name: str = ""


class _Types(msgspec.Struct):
    volume_types: tuple[_Named, ...]


class _Zone(msgspec.Struct, rename="camel"):
    zone_name: str
    zone_state: Mapping[str, bool] = {}


class _Zones(msgspec.Struct, rename="camel"):
    availability_zone_info: tuple[_Zone, ...]


def _require(what: str, wanted: Iterable[str], names: Collection[str], ids: Collection[str] = ()) -> None:
    if unknown := [name for name in wanted if name not in names and name not in ids]:
        shown = sorted(set(names))
        there = ", ".join(shown[:SHOWN_MAX]) + (" ..." if len(shown) > SHOWN_MAX else "")
        remedy = f"available: {there or 'none'}"
        raise UnavailableError(
            "openstack.unknown-name", f"the project has no {what} {' or '.join(unknown)}", remedy
        )


async def _network(cloud: Cloud, settings: OpenStackSettings) -> None:
    if settings.network != "none":
        await _find_network(cloud, settings.network, "network")


async def _extra_networks(cloud: Cloud, settings: OpenStackSettings) -> None:
    if settings.network in {"", "none"}:
        await find_networks(cloud, settings)
    for name in settings.extra_networks:
        await _find_network(cloud, name, "extra_networks")


async def _find_network(cloud: Cloud, name: str, setting: str) -> None:
    if await find_network(cloud, name, setting) == name and not await cloud.find(
        NETWORK, f"/networks/{name}", object
    ):
        _require("network", [name], [one.name for one in await cloud.list(NETWORK, "/networks", _Named)])


async def _security_groups(cloud: Cloud, settings: OpenStackSettings) -> None:
    found = await cloud.list(NETWORK, "/security-groups", _Named)
    _require(
        "security group", settings.security_groups, [one.name for one in found], [one.id for one in found]
    )


async def _key_name(cloud: Cloud, settings: OpenStackSettings) -> None:
    if await cloud.find(COMPUTE, f"/os-keypairs/{quote(settings.key_name, safe='')}", object) is None:
        text = f"the OpenStack user has no key pair {settings.key_name}"
        raise UnavailableError("openstack.unknown-name", text, "`openstack keypair list` shows the names")


async def _zones(cloud: Cloud, settings: OpenStackSettings) -> None:
    zones = (await cloud.get(COMPUTE, "/os-availability-zone", _Zones)).availability_zone_info
    available = [zone.zone_name for zone in zones if zone.zone_state.get("available", True)]
    _require("available zone", settings.availability_zones, available)


async def _list_volume_types(cloud: Cloud) -> tuple[_Named, ...]:
    try:
        return (await cloud.get(VOLUME, "/types", _Types)).volume_types
    except UnavailableError as error:
        if error.problem.code != NO_SERVICE:
            raise
        raise UnavailableError(
            NO_SERVICE, f"cloud {cloud.name} has no volume service", "remove volume_gb"
        ) from None


async def _volumes(cloud: Cloud, _settings: OpenStackSettings) -> None:
    await _list_volume_types(cloud)


async def _volume_type(cloud: Cloud, settings: OpenStackSettings) -> None:
    if not settings.volume_gb:
        text = "this setting has no effect, because servers boot from their flavor's disk"
        raise UnavailableError("openstack.no-volume", text, "set volume_gb")
    found = await _list_volume_types(cloud)
    _require("volume type", [settings.volume_type], [one.name for one in found], [one.id for one in found])


async def _container_image(cloud: Cloud, settings: OpenStackSettings) -> None:
    if settings.container_image.startswith(PROJECT_IMAGE):
        name = settings.container_image.removeprefix(PROJECT_IMAGE)
        if doubt := why_unsafe(name, (await find_named(cloud, name))[0], cloud.login.scope.project):
            raise UnavailableError(doubt)


NAME_CHECKS: Mapping[str, Callable[[Cloud, OpenStackSettings], Awaitable[None]]] = {
    "network": _network,
    "extra_networks": _extra_networks,
    "security_groups": _security_groups,
    "key_name": _key_name,
    "availability_zones": _zones,
    "volume_gb": _volumes,
    "volume_type": _volume_type,
    "container_image": _container_image,
}
"""The check for each setting, if it is set. It raises like `Cloud.send` if something is wrong."""
