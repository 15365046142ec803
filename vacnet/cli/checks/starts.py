"""Decides from the checks of the settings whether this host could start a target. In doubt, it could."""

from __future__ import annotations

import os
from pathlib import Path

from msgspec.structs import replace

from vacnet.cli.checks.engines.table import checks_for
from vacnet.cli.checks.settings import start_problems
from vacnet.config.model import Target
from vacnet.config.site import Settings
from vacnet.drivers.docker.pull import WITHDRAWN
from vacnet.problems import Problem
from vacnet.site.push.far.messages import TargetStart

_UNSUITED = frozenset(
    {
        *("target.too-large", "docker.not-installed", "docker.only-podman", "docker.no-socket"),
        *("docker.not-listening", "apptainer.not-installed", "apptainer.no-namespaces"),
        *("libvirt.no-library", "libvirt.no-answer", "private-docker.not-installed", "docker.no-network"),
    }
)
"""What a host may lack on purpose, because the target is meant for other hosts."""
_FOR_EVERY_USER = frozenset(
    {
        *("target.too-large", "docker.not-installed", "apptainer.not-installed", "libvirt.no-library"),
        *("variable.no-file", "variable.file-too-large", "variable.bad-line", "variable.bad-reference"),
        *("variable.curly-quote", "variable.not-set", "variable.open-quote", "variable.too-long"),
        *("variable.too-many", "variable.zero-byte", "variable.circle", "variable.relative-directory"),
        *("program.missing", "program.not-found", "program.not-a-file", "program.no-directory"),
        *("program.interpreter-missing", "process-user.unknown", "process-user.root"),
        *("mounts.not-directory", "mounts.no-mount-point", "mounts.duplicate", "image.never-pulled"),
        *("user-data.empty", "user-data.no-program", "file.bad-name", "file.outside", "file.link-loop"),
        *("image.compressed", "image.foreign-format", "image.not-a-disk"),
    }
)
"""What keeps machines from starting, whoever has found it."""
_FOR_THIS_USER = _UNSUITED | {
    *("file.unreadable", "image.unreadable", "variable.file-unreadable", "credentials.unusable"),
    *("program.no-permission", "program.hidden", "program.from-windows", "command.cannot-run"),
    *("process-user.not-set", "process-user.needs-root", "mounts.needs-sandbox", "sandbox.required"),
    *("sandbox.cannot-list", "private-docker.needs-root", "private-network.needs-sandbox"),
    *("private-network.no-slirp4netns", WITHDRAWN),
}
"""What does so only if the factory's user has found it: another has other permissions and credentials."""


def check_start(settings: Settings, target: Target) -> TargetStart:
    try:
        problems = _find_problems(settings, target)
    except OSError as error:
        text = f"{error.filename or 'this host'} cannot be checked ({error.strerror})"
        problems = [Problem("start.unchecked", text)]
    certain = _FOR_EVERY_USER | (_FOR_THIS_USER if _is_factorys_user(settings) else frozenset())
    obstacles = tuple(problem for problem in problems if problem.code in certain)
    return TargetStart(
        target.name,
        obstacles=obstacles,
        is_unsuited=any(problem.code in _UNSUITED for problem in obstacles),
        warnings=tuple(problem for problem in problems if problem.code not in certain),
    )


def _find_problems(settings: Settings, target: Target) -> list[Problem]:
    alone = replace(settings, targets=(replace(target, epilog_command=""),), pipes=())
    problems: list[Problem] = list(start_problems(alone))
    if not settings.in_cloud and (problem := checks_for(target).first_start(alone, target)):
        problems.append(problem)
    if os.geteuid():  # in this user's own name space, root's files seem to be a stranger's
        problems = [problem for problem in problems if problem.code != "program.open"]
    return list({one.text: Problem(one.code, one.text, one.remedy) for one in problems}.values())


def _is_factorys_user(settings: Settings) -> bool:
    try:
        return Path(settings.state_directory).stat().st_uid == os.geteuid()
    except OSError:  # the factory has not run yet, or keeps its state where this user does not look
        return os.geteuid() == 0
