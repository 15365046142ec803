"""What a new host gets of its own: `vacnet.toml`, a few peers, and the users that machines run as."""

from __future__ import annotations

import pwd
from contextlib import suppress

import tomlkit

from vacnet.config.file_problems import EditError
from vacnet.config.peers_file import add_peers
from vacnet.config.settings import HostDefaults
from vacnet.config.show import example_peers, example_settings
from vacnet.config.site import Settings
from vacnet.config.text import format_address, is_loopback
from vacnet.gossip.liveness import Liveness
from vacnet.host.shared_files import read_ownership
from vacnet.site.hosts import Host, Site
from vacnet.site.setup.root_steps import Facts
from vacnet.site.ssh.far_end import PORT, USUAL

OTHER_PEERS = 2
"""Besides this host, in case it is down."""


def main_file(site: Site, own: Settings, host: Host, facts: Facts, name: str) -> str:
    """Return what `vacnet config init` would write there, with what the host needs to join this site."""
    defaults = HostDefaults(
        node_name=facts.node,
        processors=facts.processors,
        state_directory="",
        runtime_directory="",
        config_directory=str(USUAL),
        runs_as_root=True,
    )
    document = tomlkit.parse(example_settings(defaults, own.space.name))

    def put(table: str, key: str, value: object) -> None:
        document.setdefault(table, {})[key] = value

    is_ipv6 = any(":" in address for address, _ in site.listens)
    if is_ipv6 or host.port != PORT:
        put("space", "listen", format_address("::" if is_ipv6 else "0.0.0.0", host.port))  # noqa: S104
    if is_only_here(site, own, "space.exclude"):
        put("space", "exclude", list(own.space.exclude))
    if name != facts.node:
        put("factory", "name", name)
    if "factory.memory_per_processor" in own.places and not is_only_here(
        site, own, "factory.memory_per_processor"
    ):
        del document["factory"]["memory"]  # the site has said what each host offers
    if is_only_here(site, own, "runtimes.process.process_user"):  # without one, root runs no processes
        put("runtimes", "process", {"process_user": own.process.process_user})
    return tomlkit.dumps(document)


def is_only_here(site: Site, own: Settings, key: str) -> bool:
    """Return whether a setting is in a file of this host that no push copies."""
    place = own.places.get(key)
    file = place.file.removeprefix(f"{site.config}/") if place else ""
    return bool(file) and not (file.startswith("conf.d/") and read_ownership(site.config, ()).is_shared(file))


def peers_file(site: Site) -> str:
    live = (one.peer for one in site.others if one.peer and one.state == Liveness.LIVE)
    others = [peer.name_as_written for peer in live if not is_loopback(peer.host)][:OTHER_PEERS]
    port = site.listens[0][1] if site.listens else PORT
    text = example_peers()
    for peer in (site.own.name if port == PORT else format_address(site.own.name, port), *others):
        with suppress(EditError):  # the name of a factory need not be an address
            text = add_peers(text, [peer])
    return text


def process_users(own: Settings) -> dict[str, str]:
    """Return their numbers on this host by name; empty for one that this host lacks."""
    names = {own.process.process_user, *(target.process_user for target in own.targets)} - {""}
    users = dict.fromkeys(sorted(names), "")
    for name in users:
        with suppress(KeyError):
            users[name] = str(pwd.getpwnam(name).pw_uid)
    return users
