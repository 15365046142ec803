"""The course of the whole command: checks its options, finds the site, pushes, and waits."""

from __future__ import annotations

from collections.abc import Sequence
from contextlib import closing

from msgspec.structs import replace

from vacnet.cli import output
from vacnet.cli.app import FactoryOptions
from vacnet.cli.hosts.site import confirm, find_site
from vacnet.cli.push import report
from vacnet.cli.push.follow import Follower
from vacnet.cli.push.run import Choices, check_before_push, push_to_site
from vacnet.command_errors import UsageError
from vacnet.exits import Exit

_CONFLICTS = (
    ("--undo", "--package"),
    ("--undo", "--undo-on-failure"),
    ("--dry-run", "--undo-on-failure"),
    ("--dry-run", "--wait"),
    ("--from", "--package"),
    ("--via", "--socket"),
)


def run(names: Sequence[str], via: str | None, choices: Choices, options: FactoryOptions) -> int:
    _check_options(via, choices, options)
    site = find_site(names, options, via)
    with closing(site.client):
        check_before_push(site, choices)
        done = push_to_site(site if choices.dry_run else confirm(site), choices)
        result = report.result(done.plan)
        follower = Follower(done, choices)
        if choices.json and not choices.undo_on_failure:
            output.print_json(result)
        try:
            if choices.wait and (done.has_switched or done.exit_code == Exit.OK):
                follower.follow()
        finally:
            if choices.json and choices.undo_on_failure:
                output.print_json(replace(result, rolled_back_to=follower.rolled_back_to))
    return done.exit_code


def _check_options(via: str | None, choices: Choices, options: FactoryOptions) -> None:
    given = {
        "--from": choices.checkout is not None,
        "--via": via is not None,
        "--dry-run": choices.dry_run,
        "--undo": choices.undo,
        "--to": choices.to is not None,
        "--package": choices.package is not None,
        "--wait": choices.wait,
        "--undo-on-failure": choices.undo_on_failure,
        "--timeout": choices.timeout is not None,
        "--socket": options.socket is not None,
    }
    for option, *needed in (("--timeout", "--wait"), ("--to", "--undo"), ("--via", "--from", "--undo")):
        if given[option] and not any(map(given.get, needed)):
            raise UsageError("usage.needs-option", f"{option} needs {' or '.join(needed)}")
    for one, other in _CONFLICTS:
        if given[one] and given[other]:
            raise UsageError("usage.conflict", f"use {one} or {other}, not both")
