"""Checks staged settings with the host's own release and `vacnet.toml`."""

from __future__ import annotations

import subprocess
import sys
from pathlib import Path

from vacnet.problems import ProblemError

REFUSED = "push.refused"
PROBLEMS_MAX = 5
CHECK_SECONDS = 50


def check_settings(config: Path, staged: Path) -> tuple[str, ...]:
    """Return warnings about the settings in `staged`; raise ProblemError if the factory would refuse them."""
    try:
        problems, warnings = _read(config, staged)
    except (ImportError, AttributeError, TypeError):  # this release has other functions
        problems, warnings = _run_command(staged), []
    if problems:
        shown = "; ".join(problems[:PROBLEMS_MAX]).replace(str(staged), str(config))
        raise ProblemError(REFUSED, f"its factory would refuse the settings: {shown}")
    return tuple(warnings)


def _read(config: Path, staged: Path) -> tuple[list[str], list[str]]:
    """Return problems and warnings. This takes a fifth of the time of the command."""
    # late: these are the host's own, and may be missing
    from vacnet.factory.settings import RunOptions, find, read, waits_for_restart

    old, new = (read(find(RunOptions(config=one))) for one in (config, staged))
    if new.settings is None or old.settings is None:
        return list(map(str, new.problems)), []
    had_text = {Path(file.name).name for file in old.files if file.data}
    problems = [
        f"{file.name} is empty now, so remove it"
        for file in new.files
        if not file.data and Path(file.name).name in had_text
    ]
    if (name := new.settings.factory.name) != old.settings.factory.name:
        problems.append(
            f"it would be renamed to {name}, so set [factory] name only in each host's vacnet.toml"
        )
    return problems, list(map(str, waits_for_restart(old.settings, new.settings)))


def _run_command(staged: Path) -> list[str]:
    command = (sys.argv[0], "run", "--check", "--config", str(staged))
    try:
        done = subprocess.run(  # noqa: S603 (the host's vacnet)
            command, stdin=subprocess.DEVNULL, capture_output=True, timeout=CHECK_SECONDS, check=False
        )
    except subprocess.TimeoutExpired:
        return [f"`vacnet run --check` did not end within {CHECK_SECONDS} s"]
    said = done.stderr.decode(errors="replace").splitlines() or ["`vacnet run --check` failed"]
    return said if done.returncode else []
