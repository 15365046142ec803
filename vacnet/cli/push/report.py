"""What a push prints: before it asks, what would change where; afterwards, what has become of each host.

The contents of `files` are never shown, because any of them may have a password.
"""

from __future__ import annotations

import stat
from collections.abc import Callable, Iterable, Iterator
from typing import Literal

import msgspec

from vacnet.cli.push.changed_settings import changed_settings
from vacnet.config.text import clean
from vacnet.console.host_names import as_ranges
from vacnet.console.model import summarize_names
from vacnet.host.shared_files import lineage
from vacnet.problems import Problem
from vacnet.quantities import plural
from vacnet.site.push.contents import Contents
from vacnet.site.push.destination import Destination
from vacnet.site.push.far.compare import SETTINGS_FILE
from vacnet.site.push.far.messages import CANNOT_START, Entry, digest_of
from vacnet.site.push.moved_files import possibly_exposed
from vacnet.site.push.plan import Goal, Plan, describe, last_good
from vacnet.site.push.steps import keeps_old
from vacnet.site.push.unstartable import misfits

LINES_MAX = 40
"""For each kind of change, in each group of hosts."""
Change = Literal["add", "change", "remove"]


class FileChange(msgspec.Struct, frozen=True):
    """The change that a push makes to one file, directory or link."""

    path: str
    """The path, relative to the settings directory."""
    change: Change


class HostPushed(msgspec.Struct, frozen=True, kw_only=True):
    """The result of a push on one host."""

    factory: str
    switched: bool
    """Whether this command applied the push on the host."""
    changes: tuple[FileChange, ...] = ()
    """The files that differed. If `switched` is false, they still differ."""
    warnings: tuple[str, ...] = ()
    kept: str = ""
    """The directory on the host that holds replaced files which `--undo` cannot restore."""
    problem: Problem | None = None
    """`null` if the push succeeded on the host."""
    exit_code: int = 0
    """The exit code that the command would have returned for this host alone."""
    away: bool = False
    """Whether the host was off, which `may_be_away` allows. It has not got the push, but has no `problem`."""


class PushResult(msgspec.Struct, frozen=True, kw_only=True):
    """What `vacnet config push --json` prints."""

    schema: int = 1
    generation: int
    """The number of this push. It increases with each push and each undo at the site."""
    hosts: tuple[HostPushed, ...]
    """The result for each host, starting with this host."""
    rolled_back_to: int | None = None
    """The push whose settings `--undo-on-failure` has restored; `null` if there was no rollback."""
    warnings: tuple[str, ...] = ()
    """Warnings that are about no single host."""


def names_of(hosts: Iterable[Destination]) -> str:
    return ",".join(as_ranges(host.name for host in hosts))


def _groups(hosts: Iterable[Destination], key: Callable[[Destination], object]) -> list[list[Destination]]:
    """Return the hosts for which `key` is the same, the largest group first."""
    alike: dict[object, list[Destination]] = {}
    for host in hosts:
        alike.setdefault(key(host), []).append(host)
    return sorted(alike.values(), key=len, reverse=True)


def _change(old: Entry | None, new: Entry | None) -> Change:
    return "add" if old is None else "remove" if new is None else "change"


# --- the plan ---------------------------------------------------------------------------------------


def settings_of(number: int) -> str:
    return f"the settings of push {number}" if number else "the settings from before the first push"


def _undo_lines(plan: Plan) -> Iterator[str]:
    if plan.back_to is None:
        host, there = ("This host", "this host") if plan.is_own_source else (plan.own.name, "that host")
        yield f"{host} was edited after {describe(plan.push)}. Reverting that edit on {there} only."
        if not plan.push.is_undo and len(plan.history.versions) > 1:
            yield "To roll back that push on all hosts, run --undo again afterwards."
        return
    if plan.goal is Goal.FINISH_UNDO:
        yield f"Repeating {describe(plan.push)}, which rolled back to {settings_of(plan.back_to)}."
        if further := plan.history.versions[1:]:
            yield f"To roll back further, use --undo --to {further[0].number}."
    else:
        last = max(filter(None, (host.survey.push for host in plan.due)), key=lambda push: push.generation)
        yield f"Rolling back from {describe(last)} to {settings_of(plan.back_to)}."
    if plan.history.versions[0].has_failed:
        good = last_good(plan.history.versions)
        better = f" The last push that did not fail is restored by --undo --to {good.number}." if good else ""
        yield f"Warning: the rollout of push {plan.back_to} failed too.{better}"
    if plan.behind:
        yield f"Skipped, because their settings are even older: {names_of(plan.behind)}"


def plan_lines(plan: Plan, contents: Contents) -> Iterator[str]:
    if plan.goal is not Goal.PUSH:
        yield from _undo_lines(plan)
    for newer in plan.overwritten:
        yield f"This overwrites {describe(newer.push)}."
    changing = (host for host in plan.due if host.survey.differing)
    for group in _groups(changing, lambda host: digest_of((host.survey.differing, host.survey.edited))):
        yield f"{names_of(group)}:"
        yield from (f"  {line}" for line in _file_lines(plan, group[0], contents))
        if plan.goal is Goal.PUSH and not plan.is_own_source:
            yield from (f"  {line}" for line in _exposure_lines(plan, group[0]))
    with_more = (host for host in plan.others if host.is_compared and host.survey.unshared)
    for group in _groups(with_more, lambda host: host.survey.unshared):
        yield (
            f"Files that exist only on {names_of(group)}, and are kept: "
            f"{summarize_names(group[0].survey.unshared)}"
        )
    if not plan.is_own_source and plan.due and (kept := plan.history.versions[0].kept):
        yield f"Files that are not in the checkout, and are kept: {summarize_names(kept)}"
    if plan.goal is Goal.PUSH and plan.is_own_source and plan.due and plan.own.survey.own:
        yield f"Files that are local to this host, and are not sent: {summarize_names(plan.own.survey.own)}"


def _file_lines(plan: Plan, host: Destination, contents: Contents) -> Iterator[str]:
    differing = host.survey.differing
    wanted = plan.tree.paths
    parents = {above for path in differing for above in lineage(path.rpartition("/")[0])}
    for change in ("change", "add", "remove"):
        paths = [
            path
            for path, old in differing.items()
            if _change(old, wanted.get(path)) == change and (change == "change" or path not in parents)
        ]
        for path in paths[:LINES_MAX]:
            old = differing[path]
            new = wanted.get(path)
            notes = [*_attributes(old, new), *(["edited by hand"] * (path in host.survey.edited))]
            yield f"{change:<6} {clean(path)}" + (f" ({', '.join(notes)})" if notes else "")
            yield from (f"         {line}" for line in _setting_lines(path, host, new, contents))
        if len(paths) > LINES_MAX:
            yield f"{change:<6} {len(paths) - LINES_MAX} more, which --json lists"


def _exposure_lines(plan: Plan, host: Destination) -> Iterator[str]:
    lost, readable = possibly_exposed(host.survey.differing, plan.tree.paths)
    if lost:
        yield f"Warning: this removes private files ({summarize_names(lost)}),"
        yield f"and adds files that all users can read ({summarize_names(readable)})."
        yield "If one is a renamed private file, run `chmod 600` on it in the checkout and push again."


def _attributes(old: Entry | None, new: Entry | None) -> Iterator[str]:
    if new and new.kind == "link" and (old is None or old.content != new.content):
        yield f"a link to {clean(new.content)}"
    elif old is None and new and not new.mode & stat.S_IROTH:
        yield f"mode {new.mode:03o}"
    elif old and new and old.kind != new.kind:
        yield f"now a {new.kind}"
    elif old and new and old.mode != new.mode:
        yield f"mode {old.mode:03o} -> {new.mode:03o}"
    if old and new and (old.owner, old.group) != (new.owner, new.group):
        yield "different owner"


def _setting_lines(path: str, host: Destination, new: Entry | None, contents: Contents) -> list[str]:
    entries = [entry for entry in (host.survey.differing[path], new) if entry]
    if not SETTINGS_FILE.fullmatch(path) or any(entry.kind != "file" for entry in entries):
        return []
    is_private = any(not entry.mode & stat.S_IROTH for entry in entries)
    text = contents.read(new.content) if new else b""
    lines = changed_settings(host.survey.settings.get(path, b""), text, is_private=is_private)
    return lines if len(lines) <= LINES_MAX else [*lines[:LINES_MAX], f"and {len(lines) - LINES_MAX} more"]


def failure_lines(hosts: Iterable[Destination]) -> Iterator[str]:
    left_out = [host for host in hosts if host.error]
    if away := [host for host in left_out if host.is_away]:
        yield f"{names_of(away)}: away; unless a host delivers pushes, push again later"
    for group in _groups((host for host in left_out if host.failure), lambda host: str(host.error)):
        yield f"{names_of(group)}: FAILED: {group[0].error}"


def refusal(plan: Plan) -> str:
    """Return what to do if the push was refused because of a target; otherwise nothing."""
    if not any(host.error and host.error.problem.code == CANNOT_START for host in plan.due):
        return ""
    remedy = "fix the problem, or push with --allow-unstartable"
    if plan.own.survey.push and not plan.own.survey.differing:
        remedy += f"; {plan.own.name} already uses the edited files, which --undo reverts"
    return f"nothing was pushed, because no checked host could start a changed target; {remedy}"


# --- the result -------------------------------------------------------------------------------------


def result_lines(plan: Plan) -> Iterator[str]:
    hosts = (plan.own, *plan.others)
    for group in _groups((host for host in hosts if host.warnings), lambda host: host.warnings):
        yield from (f"{names_of(group)}: warning: {warning}" for warning in group[0].warnings)
    yield from (f"warning: {warning}" for warning in misfits(plan))
    for host in plan.due:
        if host.old_tree and keeps_old(plan, host):
            yield f"{host.name}: the replaced files are kept in {host.old_tree}"
    if any(host.has_switched for host in hosts) and plan.goal is not Goal.UNDO_EDIT:
        count = sum(host.error is None for host in hosts) - len(plan.behind)
        where = f"{count} of {len(hosts)} hosts" if count < len(hosts) else plural(count, "host")
        changed = sum(host.has_switched and bool(host.survey.differing) for host in hosts)
        rollback = "" if plan.goal is Goal.PUSH else ", a rollback,"
        yield f"Push {plan.push.generation}{rollback} is active on {where}; files changed on {changed}."


def unchanged_lines(plan: Plan, *, dry_run: bool) -> Iterator[str]:
    fine = sum(host.error is None for host in (plan.own, *plan.others)) - len(plan.behind)
    if not plan.due:
        yield f"Nothing to change: {describe(plan.push)} is active on {plural(fine, 'host')}."
    elif dry_run:
        changing = sum(host.error is None and bool(host.survey.differing) for host in plan.due)
        yield f"Files would change on {plural(changing, 'host')}. This was a dry run, so nothing was changed."


def result(plan: Plan) -> PushResult:
    hosts = tuple(_host_result(plan, host) for host in (plan.own, *plan.others))
    return PushResult(generation=plan.push.generation, hosts=hosts, warnings=tuple(misfits(plan)))


def _host_result(plan: Plan, host: Destination) -> HostPushed:
    differing = host.survey.differing if host.is_compared and host not in plan.behind else {}
    wanted = plan.tree.paths
    return HostPushed(
        factory=host.name,
        switched=host.has_switched,
        changes=tuple(
            FileChange(clean(path), _change(old, wanted.get(path))) for path, old in differing.items()
        ),
        warnings=host.warnings,
        kept=host.old_tree if host.old_tree and keeps_old(plan, host) else "",
        problem=host.failure.problem if host.failure else None,
        exit_code=host.failure.exit_code if host.failure else 0,
        away=host.is_away,
    )
