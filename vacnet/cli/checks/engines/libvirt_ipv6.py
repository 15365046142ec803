"""Checks whether virtual machines get IPv6, and whether the firewall rules cover it."""

from __future__ import annotations

import os
import subprocess
from collections.abc import Collection, Iterator
from ipaddress import IPv6Address

from vacnet.config.engines import LIBVIRT
from vacnet.config.file_problems import FileProblem
from vacnet.config.site import Settings
from vacnet.console.doctor import warning
from vacnet.console.health import Finding
from vacnet.drivers.libvirt.driver import is_system_libvirt
from vacnet.drivers.libvirt.ipv6_host import find_missing_route, find_obstacle, host_addresses
from vacnet.host.checks import at_setting
from vacnet.problems import with_effect

KEY = "runtimes.libvirt.ipv6"
NFT_SECONDS = 10.0


def check_ipv6(settings: Settings) -> Iterator[FileProblem]:
    """Yield what this host lacks for the IPv6 that the settings ask for."""
    if not settings.libvirt.ipv6:
        return
    forwards = settings.libvirt.network != "user" and is_system_libvirt(settings.libvirt)
    if obstacle := find_obstacle(forwards=forwards):
        yield at_setting(settings, KEY, with_effect(obstacle, "virtual machines will not start here"))
    elif missing := find_missing_route():
        yield at_setting(settings, KEY, missing)


def diagnose_ipv6(settings: Settings, models: Collection[str]) -> Iterator[Finding]:
    """Yield what a site should know if the `models` of its targets include virtual machines."""
    if LIBVIRT.models.isdisjoint(models):
        return
    if settings.libvirt.ipv6:
        yield from _check_firewall()
    elif KEY not in settings.places:
        yield warning(
            "ipv6.off",
            "IPv6 is off for virtual machines, but WLCG requires it on the workers of grid sites",
            "set ipv6 = true in [runtimes.libvirt]; if your machines do not need it, set it to false",
        )


def _check_firewall() -> Iterator[Finding]:
    """Check the rules of `machines.nft`, if they are loaded and this user may read them."""
    chain = _ask_nft("list", "chain", "inet", "vacnet", "virtual_machine")
    if not chain:
        return
    if "nd-router-solicit" not in chain:
        yield warning(
            "ipv6.old-firewall",
            "the firewall rules are from an older release, and keep virtual machines from finding their "
            "IPv6 router",
            "copy the chain virtual_machine from `vacnet files machines.nft` into your rules, and load them",
        )
    if address := next(filter(_is_open, host_addresses()), None):
        yield warning(
            "ipv6.site-open",
            f"the firewall rules let virtual machines reach the network of this host's address {address}",
            "add your site's IPv6 networks to site6 in machines.nft, and load the rules",
        )


def _is_open(address: IPv6Address) -> bool:
    """Whether the rules do not count an address of this host as part of the site."""
    if address.is_loopback or address.is_link_local:
        return False
    return not _ask_nft("get", "element", "inet", "vacnet", "site6", f"{{ {address} }}")


def _ask_nft(*words: str) -> str:
    """Return what nft prints; nothing if it fails or is not installed."""
    command = ("nft", *words)
    path = {"PATH": f"{os.environ.get('PATH', os.defpath)}:/usr/sbin"}
    try:
        done = subprocess.run(  # noqa: S603 (a fixed command of the system)
            command, capture_output=True, encoding="utf-8", env=path, timeout=NFT_SECONDS, check=False
        )
    except (OSError, subprocess.TimeoutExpired):
        return ""
    return "" if done.returncode else done.stdout
