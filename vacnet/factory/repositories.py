"""Keeps the CernVM-FS repositories that machines need mounted, and detects those that fail.

Access to a hanging repository can block in the kernel for ever, so a child process accesses it, one for each
repository. A thread is not enough: while it waits for a FUSE file system, no signal can end the factory.

The child's current directory is in the repository, so the automounter does not unmount it. A child that does
not answer is killed. The kernel may keep it even then, and no other child is started until it is gone.
"""

from __future__ import annotations

import asyncio
import sys
from asyncio.subprocess import DEVNULL, PIPE
from collections.abc import Callable, Collection, Mapping
from contextlib import suppress

from vacnet.drivers.host import CVMFS, explain_repository_error
from vacnet.problems import Problem

CHECK_SECONDS = 15.0
ANSWER_SECONDS = 40.0
"""How long to wait for an answer. The first one may take long, because the repository must be mounted."""
FAILED_SECONDS = 60.0
"""How long a repository counts as failing after a file could not be read."""
END_SECONDS = 0.2
"""How long a stopping factory waits for a killed child, which the kernel may keep."""
POLL_SECONDS = 1.0
REPOSITORIES_MAX = 64
"""How many repositories are checked, each by a process of 3 MB. Others count as good."""

CHILD_PROGRAM = """
import errno, os, sys, time
while True:
    try:
        os.chdir(sys.argv[1])
        error = 0 if os.listdir() else errno.ENOENT
    except OSError as caught:
        os.chdir("/")
        error = caught.errno
    try:
        since_failure = time.time() - int(os.getxattr(".", "user.timestamp_last_ioerr"))
    except (OSError, ValueError):
        since_failure = -1
    if not error and 0 <= since_failure < float(sys.argv[3]):
        error = errno.EIO
    print(error, flush=True)
    time.sleep(float(sys.argv[2]))
"""
"""The program of a child, which runs until nobody reads its output.

An empty directory is a mount point without a repository. A client that reaches no proxy can still list files
from its cache. So the child also reads when the client last failed to get a file ("Getting information
through extended attributes" in the manual of CernVM-FS).
"""


class Repositories:
    """Keeps repositories mounted, and reports their state."""

    def __init__(
        self, needed: Callable[[], Collection[str]], report: Callable[[Mapping[str, Problem | None]], None]
    ) -> None:
        """Keep all `needed()` repositories mounted. `report` gets the checked ones, each with its problem."""
        self._find_needed = needed
        self._report = report
        self._needed: frozenset[str] = frozenset()
        self._watched: set[str] = set()
        self._found: dict[str, Problem | None] = {}

    async def run(self) -> None:
        async with asyncio.TaskGroup() as tasks:
            while True:
                needed = sorted(self._find_needed())
                self._needed = frozenset(needed[:REPOSITORIES_MAX])
                room = REPOSITORIES_MAX - len(self._watched)  # hanging children count even if not needed
                for name in sorted(self._needed - self._watched)[:room]:
                    self._watched.add(name)
                    tasks.create_task(self._watch(name))
                found = self._found | dict.fromkeys(needed[REPOSITORIES_MAX:])
                self._report({name: found[name] for name in needed if name in found})
                await asyncio.sleep(POLL_SECONDS)

    async def _watch(self, name: str) -> None:
        """Run one child after another for a repository, until it is no longer needed."""
        while name in self._needed:
            with suppress(OSError):  # the host cannot start a process at the moment
                await self._follow_child(name)
            await asyncio.sleep(POLL_SECONDS)
        self._watched.discard(name)
        self._found.pop(name, None)

    async def _follow_child(self, name: str) -> None:
        """Start a child and read its answers until it has ended."""
        path = CVMFS / name
        command = (sys.executable, "-ISc", CHILD_PROGRAM, str(path), str(CHECK_SECONDS), str(FAILED_SECONDS))
        child = await asyncio.create_subprocess_exec(*command, stdin=DEVNULL, stdout=PIPE, stderr=DEVNULL)
        answers = child.stdout or asyncio.StreamReader()
        try:
            while name in self._needed:
                async with asyncio.timeout(ANSWER_SECONDS):
                    answer = await answers.readline()
                if not answer:
                    break
                self._found[name] = explain_repository_error(path, int(answer))
        except TimeoutError:
            self._found[name] = Problem(
                "cvmfs.hung",
                f"{path} has not responded for {ANSWER_SECONDS:g} s",
                "check that this host can reach its CernVM-FS proxies; if it can, kill this repository's "
                f"cvmfs2 process and run `umount -l {path}`",
            )
        finally:
            with suppress(ProcessLookupError):
                child.kill()
            with suppress(TimeoutError):  # a stopping factory does not wait longer
                async with asyncio.timeout(END_SECONDS):
                    await child.wait()
        await child.wait()
