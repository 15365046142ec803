"""`vacnet config push`: compares, shows, asks, and then changes all hosts."""

from __future__ import annotations

from pathlib import Path
from typing import Annotated

from cyclopts import Parameter
from cyclopts.validators import Number

from vacnet.cli.app import FACTORY, LOCAL, FactoryOptions


def push(
    *hosts: Annotated[str, FACTORY],
    checkout: Annotated[Path | None, Parameter(name="--from")] = None,
    via: str | None = None,
    yes: bool = False,
    dry_run: bool = False,
    undo: bool = False,
    to: Annotated[int | None, Parameter(validator=Number(gte=0))] = None,
    force: bool = False,
    allow_unstartable: bool = False,
    package: Path | None = None,
    wait: bool = False,
    undo_on_failure: bool = False,
    timeout: Annotated[float | None, Parameter(validator=Number(gte=0))] = None,
    options: FactoryOptions = LOCAL,
) -> int:
    """Deploy this host's conf.d and files to all hosts, or roll back the last push.

    The command shows what would change on each host, and asks for confirmation. It
    connects to the hosts with your own ssh login.

    Every host checks the new settings before any host applies them. A host always
    has either all of the old files or all of the new files.

    The exit code is 0 only if every host has the new settings. If the push fails on
    some hosts, fix the problem and push again.

    Example: vacnet config push --wait

    Example: vacnet config push --undo

    Example: vacnet config push --from . --via vac01 --yes --undo-on-failure

    Args:
        hosts: Hosts to deploy to, given as factory names or ranges; default: all hosts.
        checkout: Deploy the conf.d and files in this directory, such as a git checkout.
        via: Work from outside the site, and get the list of hosts and the progress from this host.
        yes: Do not ask for confirmation.
        dry_run: Show the changes and have the hosts check them, but do not apply them.
        undo: Roll back the last push on all hosts or, if this host was edited since, only that edit.
        to: With --undo, the number of the earlier push to roll back to.
        force: Overwrite manual edits on other hosts, and pushes that this host has missed.
        allow_unstartable: Push even if no host could start a target that the push changes.
        package: Install this deb or rpm on new hosts in the peer list, and on hosts with an older release.
        wait: Wait until the outdated workers have been replaced, and fail if the new workers fail.
        undo_on_failure: Wait, and if the new workers fail, roll back to the last push that did not fail.
        timeout: Stop waiting after this many seconds.
        options: Whom to ask and how to print.
    """
    from vacnet.cli.push.course import run  # late: no other `config` command needs it
    from vacnet.cli.push.run import Choices
    from vacnet.site.push.unstartable import StartRule  # late: likewise

    rule = StartRule(allows_unstartable=allow_unstartable, names_hosts=bool(hosts))
    choices = Choices(
        yes=yes,
        dry_run=dry_run,
        undo=undo,
        to=to,
        force=force,
        start_rule=rule,
        package=package,
        json=options.json,
        checkout=checkout,
        wait=wait or undo_on_failure,
        undo_on_failure=undo_on_failure,
        timeout=timeout,
    )
    return run(hosts, via, choices, options)
