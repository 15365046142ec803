"""`vacnet delivery check`: logs in to the other hosts as a delivery would, and says what it would do."""

from __future__ import annotations

from pathlib import Path
from typing import TYPE_CHECKING

from msgspec.structs import replace

from vacnet.cli.app import FactoryOptions
from vacnet.command_errors import CommandError
from vacnet.console.model import summarize_names
from vacnet.quantities import plural

if TYPE_CHECKING:
    from vacnet.site.push.destination import Destination
    from vacnet.site.push.plan import Plan


def check(*, config: Path | None = None) -> None:
    """Show what a delivery would do on each host, and why it would leave a host out.

    The command changes nothing. Run it as the user who delivers pushes. The exit code
    is 1 if a host that is neither away nor removed could not be served.

    Example: vacnet delivery check

    Args:
        config: Directory with the factory's settings; default: /etc/vacnet.
    """
    from vacnet.cli.delivery.logins import try_logins  # late: `vacnet delivery run` seldom needs these
    from vacnet.cli.hosts.site import find_site
    from vacnet.site.push.delivery import deliver

    site = find_site((), FactoryOptions(config=config))
    answer = site.client.deliveries(is_delivering=False)
    if answer.obstacle:
        raise CommandError(answer.obstacle.about("nothing is delivered"))
    if answer.push:
        removed = [host for host in site.others if host.factory in answer.removed]
        others = tuple(host for host in site.others if host not in removed)
        plan = deliver(replace(site, others=others), answer.push, dry_run=True)
        lines = {host: outcome(plan, host) for host in plan.others}
        print(f"Hosts that deliver pushes: {summarize_names(answer.deliverers) or 'none'}")
        for one in removed:
            print(f"{one.name}: left out: it was removed, and gets nothing until a new push has reached it")
    else:
        lines = {host: _failure(host) or "can be logged in to" for host in try_logins(site)}
    for host, line in lines.items():
        print(f"{host.name}: {line}")
    if failed := sum(host.failure is not None for host in lines):
        raise CommandError("delivery.left-out", f"{failed} of {plural(len(lines), 'host')} would be left out")


def outcome(plan: Plan, host: Destination) -> str:
    """Return what a delivery has done on a host, or would do."""
    if host.has_switched:
        return f"push {plan.push.generation} was delivered"
    return _failure(host) or f"{'would get' if host in plan.due else 'has'} push {plan.push.generation}"


def _failure(host: Destination) -> str:
    return "away" if host.is_away else f"left out: {host.error}" if host.error else ""
