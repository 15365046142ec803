"""The course of one push: compare, show, ask, install, check, switch and report."""

from __future__ import annotations

import getpass
import os
import socket
import sys
from collections.abc import Callable, Iterable
from contextlib import closing, suppress
from pathlib import Path

import msgspec

from vacnet.cli import output
from vacnet.cli.checks.settings import host_problems
from vacnet.cli.hosts.site import require_consent, ssh_lines
from vacnet.cli.push import report
from vacnet.command_errors import CommandError
from vacnet.console.status_line import WaitingLine
from vacnet.exits import Exit
from vacnet.gossip.liveness import Liveness
from vacnet.host.load_config import load_config
from vacnet.host.pushes import Push
from vacnet.host.shared_files import FOLDERS
from vacnet.problems import Problem
from vacnet.quantities import plural
from vacnet.site.hosts import Host, Site
from vacnet.site.push.checkout import Checkout
from vacnet.site.push.checkout_plan import CheckoutPlanner, most_recent
from vacnet.site.push.contents import Contents
from vacnet.site.push.far.switch import why_not_replaceable
from vacnet.site.push.plan import Goal, Plan, Planner, check_not_replaced
from vacnet.site.push.site_hosts import SiteHosts
from vacnet.site.push.steps import Steps
from vacnet.site.push.unstartable import TOO_LARGE, StartRule
from vacnet.site.setup.package import Package

PACKAGE_PROGRAM = "/usr/bin/vacnet"
PACKAGE_FILES = "/usr/lib/vacnet/"


class Choices(msgspec.Struct, frozen=True, kw_only=True):
    """The options of the command."""

    yes: bool
    dry_run: bool
    undo: bool
    to: int | None
    force: bool
    start_rule: StartRule
    package: Path | None
    json: bool
    checkout: Path | None
    wait: bool
    undo_on_failure: bool
    timeout: float | None


class Done(msgspec.Struct, frozen=True):
    """What a push has left for `--wait`."""

    exit_code: int
    site: Site
    plan: Plan
    hosts: SiteHosts
    """They log in again when they are asked."""

    @property
    def has_switched(self) -> bool:
        """Whether any host has."""
        return any(host.has_switched for host in self.hosts.all)


def check_before_push(site: Site, choices: Choices) -> None:
    """Raise CommandError for what is known to go wrong, before any host is changed."""
    # A plain --wait goes on, because this push may be what lets the factory start.
    if site.own.state != Liveness.LIVE and (choices.undo_on_failure or (choices.wait and site.is_remote)):
        raise no_factory(site, "nothing was changed")
    if choices.undo or choices.checkout:
        return
    _check_here(site.config)
    for problem in _why_no_undo(site.config):
        text = f"{problem.text}, so this push cannot be rolled back"
        remedy = f"{problem.remedy}; to push from a checkout, use --from"
        if choices.undo_on_failure:
            raise CommandError(problem.code, text, remedy)
        output.print_message(f"warning: {Problem(problem.code, text, remedy)}")


def no_factory(site: Site, result: str) -> CommandError:
    where = f"on {site.own.name}" if site.is_remote else "on this host"
    text = f"{result}, because --wait needs a factory {where}, and none responds"
    remedy = "start the factory, or push through a host that runs one with --from DIRECTORY --via HOST"
    return CommandError("push.no-factory", text, remedy, exit_code=Exit.NO_DAEMON)


def _why_no_undo(config: Path) -> list[Problem]:
    with suppress(PermissionError):  # only sudo may look
        return list(filter(None, (why_not_replaceable(config, folder) for folder in FOLDERS)))
    return []


def push_to_site(site: Site, choices: Choices, replaces: Push | None = None) -> Done:
    """Push or undo. With `replaces`, do nothing if the hosts have got another push after that one."""
    say = _printer(to_stderr=choices.json)
    with closing(SiteHosts(site)) as hosts, closing(Contents()) as contents:
        planner, plan = _plan(site, hosts, contents, choices)
        if replaces:
            check_not_replaced(replaces, plan.own.survey.push)
        installs = [] if choices.undo else hosts.plan_installs(choices.package)
        say(ssh_lines(site))
        say((*report.plan_lines(plan, contents), *installs, *report.failure_lines(plan.others)))
        told = {host for host in hosts.all if host.error}
        if not choices.dry_run and (installs or any(host.survey.differing for host in plan.due)):
            require_consent("Make these changes?", "push", yes=choices.yes)
        may_go_on = True
        if installs and not choices.dry_run:
            may_go_on = hosts.upgrade(_on_upgraded)
            plan = planner.admit(plan, hosts.prepare()) if may_go_on else plan
        directory = _working_directory()
        may_go_on = may_go_on and carry_out(plan, contents, choices.start_rule, dry_run=choices.dry_run)
        if may_go_on and (joined := hosts.start()):
            say([f"{report.names_of(joined)}: joined the space"])
    say(report.failure_lines(host for host in hosts.all if host not in told))
    say(report.result_lines(plan) if may_go_on else ())
    if may_go_on and not installs:
        say(report.unchanged_lines(plan, dry_run=choices.dry_run))
    if directory != _working_directory():
        output.print_message(
            f"vacnet: your shell's current directory was replaced by the push; run `cd {directory}`"
        )
    return Done(_exit_code(plan, was_stopped=not may_go_on), site, plan, hosts)


def _plan(site: Site, hosts: SiteHosts, contents: Contents, choices: Choices) -> tuple[Planner, Plan]:
    author = _author(socket.gethostname() if site.is_remote else site.own.name)
    if choices.checkout is None and not site.is_remote:
        planner = Planner(hosts.own, hosts.others, contents, author, force=choices.force)
        return planner, planner.plan(undo=choices.undo, to=choices.to)
    checkout = (
        Checkout(choices.checkout, site.config, contents) if choices.checkout and not choices.undo else None
    )
    chosen = hosts.all if site.is_own_chosen else hosts.others
    own = most_recent(chosen)
    others = [host for host in chosen if host is not own]
    planner = CheckoutPlanner(own, others, contents, author, force=choices.force)
    return planner, planner.plan_checkout(checkout) if checkout else planner.plan(undo=True, to=choices.to)


def carry_out(plan: Plan, contents: Contents, rule: StartRule, *, dry_run: bool = False) -> bool:
    """Check and switch; return False if an error on one host has kept all from switching."""
    steps = Steps(plan, contents)
    may_go_on = steps.stage() and steps.may_start(rule) and (dry_run or _switch(steps))
    steps.discard()
    return may_go_on


def _switch(steps: Steps) -> bool:
    try:
        return steps.switch()
    except KeyboardInterrupt:
        output.print_message(
            "vacnet: the push was interrupted, and some hosts may already have applied it; "
            "to complete it, repeat the command before you edit the settings again"
        )
        raise


def _on_upgraded(host: Host, package: Package) -> None:
    """Report an upgrade. If it has replaced this command's own files, start again as the new release."""
    output.print_message(f"{host.name}: upgraded to {package.version}")
    if host.itself and sys.executable.startswith(PACKAGE_FILES):
        sys.stdout.flush()
        os.execv(PACKAGE_PROGRAM, (PACKAGE_PROGRAM, *sys.argv[1:]))  # noqa: S606 (a fixed program)


def _printer(*, to_stderr: bool) -> Callable[[Iterable[str]], None]:
    def say(lines: Iterable[str]) -> None:
        for line in lines:
            print(line, file=sys.stderr if to_stderr else sys.stdout, flush=True)

    return say


def _check_here(config: Path) -> None:
    """Do what `vacnet config check` does. Other hosts check less, which is much faster."""
    loaded = load_config(config)
    if any(problem.code == "file.no-permission" for problem in loaded.problems):
        return  # only sudo may read them
    with WaitingLine("checking this host"):
        found = (*loaded.problems, *host_problems(loaded))
    problems = [one for one in found if one.code != TOO_LARGE]  # other hosts may be larger
    for problem in problems:
        output.print_message(str(problem) if problem.fatal else f"warning: {problem}")
    if any(problem.fatal for problem in problems):
        text = "this host's settings have errors, so nothing was pushed"
        remedy = "fix the errors, or roll back with `vacnet config push --undo`"
        raise CommandError("push.bad-settings", text, remedy, exit_code=Exit.BAD_SETTINGS)


def _author(factory: str) -> str:
    user = os.environ.get("SUDO_USER", "")
    with suppress(KeyError, OSError):  # this user has no name
        user = user or getpass.getuser()
    return f"{user or os.getuid()}@{factory}"


def _working_directory() -> Path | None:
    with suppress(OSError):  # it was removed
        return Path.cwd()
    return None


def _exit_code(plan: Plan, *, was_stopped: bool) -> int:
    """Name the hosts that failed. Return the exit code that all failures share, or else 1."""
    hosts = (plan.own, *plan.others)
    failed = {host: host.failure for host in hosts if host.failure}
    if not failed:
        return Exit.OK
    again = "push again" if plan.goal is Goal.PUSH else "repeat this command"
    then = "no host has applied the settings" if was_stopped else f"fix the problem, and {again}"
    then = report.refusal(plan) or then
    count = f"{len(failed)} of {plural(len(hosts), 'host')}"
    output.print_message(f"vacnet: failed on {count}: {report.names_of(failed)}; {then}")
    codes = {error.exit_code for error in failed.values()}
    return codes.pop() if len(codes) == 1 else Exit.FAILED
