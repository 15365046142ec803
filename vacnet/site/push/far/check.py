"""Checks staged settings with the host's own release and `vacnet.toml`."""

from __future__ import annotations

import os
import subprocess
import sys
from collections.abc import Sequence
from pathlib import Path

from vacnet.host.shared_files import LINKS_MAX
from vacnet.problems import ProblemError
from vacnet.site.push.far.layout import PREVIEW
from vacnet.site.push.far.old_trees import remove

REFUSED = "push.refused"
PROBLEMS_MAX = 5
CHECK_SECONDS = 50


def check_settings(config: Path, tree: Path, folders: Sequence[str]) -> tuple[str, ...]:
    """Return warnings about a tree that replaces `folders`; raise ProblemError if the factory refuses it."""
    staged = _preview(config.resolve(), tree, folders)
    try:
        problems, warnings = _read(config, staged)
    except (ImportError, AttributeError, TypeError):  # this release has other functions
        problems = _run_command(staged)
        warnings = []
    remove(staged)
    if problems:
        shown = "; ".join(problems[:PROBLEMS_MAX]).replace(str(staged), str(config))
        raise ProblemError(REFUSED, f"the host's factory would reject the settings: {shown}")
    return tuple(warnings)


def _preview(config: Path, tree: Path, folders: Sequence[str]) -> Path:
    """Return a settings directory of links to what the factory will read after the switch."""
    preview = tree / PREVIEW
    remove(preview)
    (preview / "conf.d").mkdir(parents=True)
    names = {one.name for one in config.iterdir()}.union(folders) - {"conf.d"}
    for name in (*names, *(f"conf.d/{one.name}" for one in (tree / "conf.d").glob("*.toml"))):
        (preview / name).symlink_to(_resolve(config / name, {config / one: tree / one for one in folders}))
    return preview


def _resolve(path: Path, moved: dict[Path, Path]) -> Path:
    """Follow a path's links as if each key of `moved` had been replaced by the directory that it maps to."""

    def actual(one: Path) -> Path:
        return next(
            (new / one.relative_to(old) for old, new in moved.items() if one.is_relative_to(old)), one
        )

    done = Path()
    ahead = list(path.parts)
    links = 0
    while ahead:
        part = ahead.pop(0)
        step = done.parent if part == ".." else done / part
        if links < LINKS_MAX and os.path.islink(actual(step)):  # noqa: PTH114 (it never raises)
            ahead[:0] = actual(step).readlink().parts
            links = links + 1
        else:
            done = step
    return actual(done)


def _read(config: Path, staged: Path) -> tuple[list[str], list[str]]:
    """Return problems and warnings. This takes a fifth of the time of the command."""
    # late: these are the host's own, and may be missing; older releases have no `vacnet.host`
    from vacnet.factory.settings import RunOptions, find, read, waits_for_restart

    old, new = (read(find(RunOptions(config=one))) for one in (config, staged))
    if new.settings is None or old.settings is None:
        return list(map(str, new.problems)), []
    had_text = {Path(file.name).name for file in old.files if file.data}
    problems = [
        f"{file.name} is now empty, so remove the file instead"
        for file in new.files
        if not file.data and Path(file.name).name in had_text
    ]
    if (name := new.settings.factory.name) != old.settings.factory.name:
        problems.append(
            f"the factory would be renamed to {name}, so set [factory] name only in each host's vacnet.toml"
        )
    was, will_be = (getattr(one.factory, "overflow_after_seconds", 0) for one in (old.settings, new.settings))
    if will_be and not was:
        problems.append(
            "the factory would be put in reserve, so set overflow_after_seconds only in a host's vacnet.toml"
        )
    warnings = list(map(str, waits_for_restart(old.settings, new.settings)))
    was, will_be = (getattr(one.factory, "may_be_away", False) for one in (old.settings, new.settings))
    if will_be and not was:
        warnings.append(
            "this sets may_be_away on every host, so no dead host will cause a warning; "
            "to mark one host, set it in that host's vacnet.toml"
        )
    return problems, warnings


def _run_command(staged: Path) -> list[str]:
    command = (sys.argv[0], "run", "--check", "--config", str(staged))
    try:
        done = subprocess.run(  # noqa: S603 (the host's vacnet)
            command, stdin=subprocess.DEVNULL, capture_output=True, timeout=CHECK_SECONDS, check=False
        )
    except subprocess.TimeoutExpired:
        return [f"`vacnet run --check` did not finish within {CHECK_SECONDS} s"]
    said = done.stderr.decode(errors="replace").splitlines() or ["`vacnet run --check` failed"]
    return said if done.returncode else []
