"""Checks of this host that `vacnet run`, `vacnet config check` and `vacnet doctor` share.

Each fact is checked and worded in one place: here, or in the code that needs it to start a factory or a
machine, which these checks call. Callers choose which checks they run and how severe a problem is. Nothing is
created or changed.
"""

from __future__ import annotations

import os
import stat
from collections.abc import Iterator, Sequence
from pathlib import Path
from shlex import quote

from vacnet.config.file_problems import FileProblem, Place
from vacnet.config.model import Target
from vacnet.config.site import Settings
from vacnet.gossip.constants import TARGETS_MAX
from vacnet.host.control_socket import SocketFileError, refuse_if_taken
from vacnet.host.settings import nearest_existing
from vacnet.host.udp_socket import ListenError, bind
from vacnet.paths import is_dir
from vacnet.problems import Problem
from vacnet.record.state import name_mismatch
from vacnet.record.store import DATABASE, LOCK, is_locked


def at_setting(
    settings: Settings, key: str, problem: Problem, default: Place | None = None, *, fatal: bool = False
) -> FileProblem:
    """Attach a problem to the line of a setting, or to `default` if the files do not have the setting."""
    return FileProblem.at(settings.places.get(key) or default or Place("built-in"), key, problem, fatal=fatal)


def startup_obstacles(settings: Settings) -> Iterator[FileProblem]:
    """Yield the problems on this host that would prevent a factory from starting.

    A `fatal` problem ends the factory with EXIT_BAD_SETTINGS. If a factory already runs in this state
    directory, the sockets in use are its own and are not reported.
    """
    state = Path(settings.state_directory)
    running = is_locked(state / LOCK)
    if problem := name_mismatch(state / DATABASE, settings.factory.name):
        yield at_setting(settings, "factory.name", problem, fatal=True)
    if not is_dir(existing := nearest_existing(state)):
        problem = Problem("state.not-directory", f"{existing} is not a directory", "choose another path")
        yield at_setting(settings, "state_directory", problem)
    for address in settings.space.listen:
        if (problem := check_port(address)) and not (running and problem.code == "listen.in-use"):
            yield at_setting(settings, "space.listen", problem)
    if not running:
        try:
            refuse_if_taken(Path(settings.control.socket))
        except SocketFileError as error:
            yield at_setting(settings, "control.socket", error.problem)


def check_port(address: str) -> Problem | None:
    """Return why a factory could not listen on a UDP address."""
    try:
        bind(address).close()
    except ListenError as error:
        return error.problem
    return None


def check_number_of_targets(targets: Sequence[Target]) -> tuple[Problem, ...]:
    """Warn of the targets for which gossip has no room. The others still run."""
    if len(targets) <= TARGETS_MAX:
        return ()
    text = f"{len(targets)} targets are defined, but a factory can offer only {TARGETS_MAX}"
    remedy = (
        f"{targets[TARGETS_MAX].name} and all targets after it are ignored until you remove some; "
        "one target can serve several queues if its `queue` lists their names"
    )
    return (Problem("targets.too-many", text, remedy),)


def check_secret(path: Path) -> Problem | None:
    """Return `secret.open` if every user can read a file, and `secret.shared` if its mode is too wide.

    A file is not open if a directory above it keeps other users out. A missing file is no problem here.
    """
    try:
        real = path.resolve(strict=True)
        status = real.stat()
        reachable = all(folder.stat().st_mode & stat.S_IXOTH for folder in real.parents)
    except OSError:
        return None
    file = quote(str(path))
    mode = stat.S_IMODE(status.st_mode)
    user = os.geteuid()
    remedy = f"run `chmod 600 {file}`"
    if user not in {0, status.st_uid}:  # with chmod alone, the factory could no longer read the file
        remedy = f"run `chown {user} {file} && chmod 600 {file}` as root"
    if reachable and mode & stat.S_IROTH:
        readers = "every user on this host, and any machine that runs as a process,"
        return Problem("secret.open", f"{readers} can read this secret (mode {mode:04o})", remedy)
    if mode & (stat.S_IRWXG | stat.S_IRWXO):
        return Problem("secret.shared", f"other users have access to this secret (mode {mode:04o})", remedy)
    return None


def check_open_secret(path: Path) -> Problem | None:
    """Like `check_secret`, but a file may be shared with a group."""
    problem = check_secret(path)
    return problem if problem and problem.code == "secret.open" else None
