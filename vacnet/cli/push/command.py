"""`vacnet config push`: compares, shows, asks, and then changes all hosts."""

from __future__ import annotations

import sys
from pathlib import Path
from typing import Annotated

from cyclopts import Parameter
from cyclopts.validators import Number

from vacnet.cli import output
from vacnet.cli.app import FACTORY, LOCAL, FactoryOptions
from vacnet.cli.errors import UsageError
from vacnet.exits import Exit


def push(
    *hosts: Annotated[str, FACTORY],
    yes: bool = False,
    dry_run: bool = False,
    undo: bool = False,
    to: Annotated[int | None, Parameter(validator=Number(gte=0))] = None,
    force: bool = False,
    package: Path | None = None,
    wait: bool = False,
    timeout: Annotated[float | None, Parameter(validator=Number(gte=0))] = None,
    options: FactoryOptions = LOCAL,
) -> int:
    """Bring this host's conf.d and files to all hosts, or take the last push back.

    It shows what would change where, and asks. Hosts are reached by your own ssh.
    All check the settings before any switches, and each has the old ones or the new
    ones, whole. Exit code 0 only if every host has them; push again for the others.

    Example: vacnet config push --wait

    Example: vacnet config push --undo

    Args:
        hosts: Factories to push to, by name or in ranges; default: all.
        yes: Do not ask.
        dry_run: Show the changes and let the hosts check them, but switch none.
        undo: Go back to the settings before the last push or edit, on this host too.
        to: With --undo, the number of an earlier push to go back to.
        force: Overwrite edits by hand on other hosts, and pushes that this host has missed.
        package: A deb or rpm to install on new hosts in the peer list, and on hosts with an older release.
        wait: Wait until outdated workers are replaced; fail if their successors do.
        timeout: Wait no longer than this many seconds.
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

    choices = Choices(
        yes=yes, dry_run=dry_run, undo=undo, to=to, force=force, package=package, json=options.json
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
