"""A program that tries the logins to the other hosts. `vacnet delivery allow` runs it as the chosen user."""

from __future__ import annotations

import sys
from collections.abc import Sequence
from contextlib import closing

from vacnet.api.client import ClientError
from vacnet.cli import output
from vacnet.cli.app import LOCAL
from vacnet.cli.hosts.site import find_site
from vacnet.command_errors import CommandError
from vacnet.exits import Exit
from vacnet.site.hosts import Site
from vacnet.site.push.destination import Destination, on_each
from vacnet.site.push.far.messages import Look
from vacnet.site.push.site_hosts import SiteHosts


def try_logins(site: Site) -> Sequence[Destination]:
    """Return the other hosts, each with the error of its login; raise that of this host's own."""
    with closing(SiteHosts(site)) as hosts:
        hosts.own.ask(Look())
        on_each(hosts.others, lambda host: host.ask(Look()), "logging in")
    return hosts.others


def main() -> int:
    """Return `Exit.NO_PERMISSION` if no login works although some hosts are there, or else 1 for an error."""
    try:
        site = find_site((), LOCAL)
        site.client.deliveries(is_delivering=False)
        hosts = try_logins(site)
    except (ClientError, CommandError, OSError) as error:
        output.print_message(f"vacnet: {error}")
        return Exit.FAILED
    for host in hosts:
        if host.error:
            how = (
                "it is away, so its login is unchecked" if host.is_away else f"it gets nothing: {host.error}"
            )
            output.print_message(f"{host.name}: warning: {how}")
    is_useless = any(host.failure for host in hosts) and all(host.error for host in hosts)
    return Exit.NO_PERMISSION if is_useless else Exit.OK


if __name__ == "__main__":
    sys.exit(main())
