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
from contextlib import aclosing, suppress

from vacnet.drivers.host import CVMFS, explain_repository_error
from vacnet.factory.cvmfs.child import ATTRIBUTES, PROGRAM, parse_answer
from vacnet.factory.cvmfs.probe import Prober
from vacnet.factory.cvmfs.servers import ServerWatch
from vacnet.machines.driver import UnavailableError
from vacnet.problems import Problem

CHECK_SECONDS = 3.0
"""Short, because jobs that cannot get their files fail within a second, one after the other."""
ANSWER_SECONDS = 40.0
"""How long to wait for an answer. The first one may take long, because the repository must be mounted."""
END_SECONDS = 0.2
"""How long a stopping factory waits for a killed child, which the kernel may keep."""
POLL_SECONDS = 1.0
REPOSITORIES_MAX = 64
"""How many repositories are checked, each by a process of 3 MB. Others count as good."""


class Repositories:
    """Keeps repositories mounted, and reports their state."""

    def __init__(
        self, needed: Callable[[], Collection[str]], report: Callable[[Mapping[str, Problem | None]], None]
    ) -> None:
        """Keep all `needed()` repositories mounted. `report` gets the checked ones, each with its problem."""
        self._find_needed = needed
        self._report = report
        self._needed: frozenset[str] = frozenset()
        self._watched: dict[str, ServerWatch] = {}
        self._found: dict[str, Problem | None] = {}

    async def run(self) -> None:
        async with aclosing(Prober()) as prober, asyncio.TaskGroup() as tasks:
            while True:
                needed = sorted(self._find_needed())
                self._needed = frozenset(needed[:REPOSITORIES_MAX])
                room = REPOSITORIES_MAX - len(self._watched)  # hanging children count even if not needed
                for name in sorted(self._needed - self._watched.keys())[:room]:
                    self._watched[name] = ServerWatch(CVMFS / name, prober)
                    tasks.create_task(self._watch(name, self._watched[name]))
                found = self._found | dict.fromkeys(needed[REPOSITORIES_MAX:])
                self._report({name: found[name] for name in needed if name in found})
                await asyncio.sleep(POLL_SECONDS)

    async def confirm(self, names: Collection[str]) -> None:
        """Ask the servers of these repositories again, because an outage may have begun since the last probe.

        Raises:
            UnavailableError: one of them cannot be downloaded.
        """
        watches = {name: self._watched[name] for name in names if name in self._watched}
        await asyncio.gather(*(servers.confirm() for servers in watches.values()))
        for name, servers in watches.items():
            if problem := servers.problem:
                self._found[name] = problem
                raise UnavailableError(problem)

    async def _watch(self, name: str, servers: ServerWatch) -> None:
        """Run one child after another for a repository, until it is no longer needed."""
        while name in self._needed:
            with suppress(OSError):  # the host cannot start a process at the moment
                await self._follow_child(name, servers)
            await asyncio.sleep(POLL_SECONDS)
        del self._watched[name]
        self._found.pop(name, None)

    async def _follow_child(self, name: str, servers: ServerWatch) -> None:
        """Start a child and read its answers until it has ended."""
        path = CVMFS / name
        command = (sys.executable, "-ISc", PROGRAM, str(path), str(CHECK_SECONDS), *ATTRIBUTES)
        child = await asyncio.create_subprocess_exec(*command, stdin=PIPE, stdout=PIPE, stderr=DEVNULL)
        try:
            while name in self._needed and child.stdin and child.stdout:
                async with asyncio.timeout(ANSWER_SECONDS):
                    line = await child.stdout.readline()
                if not line.endswith(b"\n"):
                    break
                answer = parse_answer(line)
                problem = explain_repository_error(path, answer.error)
                if problem is None:
                    await servers.check(answer, len(self._needed))
                self._found[name] = problem or servers.problem
                child.stdin.write(b"\n")  # only now, so that no answer grows old during a probe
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
