"""`vacnet config push`: compares, shows, asks, and then changes all hosts."""

from __future__ import annotations

import sys
from pathlib import Path
from typing import Annotated

from cyclopts import Parameter
from cyclopts.validators import Number

from vacnet.cli import output
from vacnet.cli.app import FACTORY, LOCAL, FactoryOptions
from vacnet.command_errors import UsageError
from vacnet.exits import Exit


def push(
    *hosts: Annotated[str, FACTORY],
    yes: bool = False,
    dry_run: bool = False,
    undo: bool = False,
    to: Annotated[int | None, Parameter(validator=Number(gte=0))] = None,
    force: bool = False,
    allow_unstartable: bool = False,
    package: Path | None = None,
    wait: bool = False,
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

    Args:
        hosts: Hosts to deploy to, given as factory names or ranges; default: all hosts.
        yes: Do not ask for confirmation.
        dry_run: Show the changes and have the hosts check them, but do not apply them.
        undo: Roll back the last push on all hosts or, if this host was edited since, only that edit.
        to: With --undo, the number of the earlier push to roll back to.
        force: Overwrite manual edits on other hosts, and pushes that this host has missed.
        allow_unstartable: Push even if no host could start a target that the push changes.
        package: Install this deb or rpm on new hosts in the peer list, and on hosts with an older release.
        wait: Wait until the outdated workers have been replaced, and fail if the new workers fail.
        timeout: Stop waiting after this many seconds.
        options: Whom to ask and how to print.
    """
    if timeout is not None and not wait:
        raise UsageError("usage.needs-option", "--timeout needs --wait")
    if to is not None and not undo:
        raise UsageError("usage.needs-option", "--to needs --undo")
    if undo and package:
        raise UsageError("usage.conflict", "use --undo or --package, not both")
    if dry_run and wait:
        raise UsageError("usage.conflict", "use --dry-run or --wait, not both")
    from vacnet.cli.push.run import Choices, push_to_site  # late: no other `config` command needs it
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
    )
    done = push_to_site(hosts, choices, options)
    if wait and (done.has_switched or done.exit_code == Exit.OK):
        text = _wait(options, timeout)
        done.check_still_in_force()  # an undo also leaves no worker outdated
        print(text, file=sys.stderr if options.json else sys.stdout)
    return done.exit_code


def _wait(options: FactoryOptions, timeout: float | None) -> str:
    from vacnet.cli.rollout import wait_for_rollout  # late: only --wait needs them
    from vacnet.console.rollouts import finished

    sys.stdout.flush()
    return finished(wait_for_rollout(output.client_for(options), timeout=timeout))
