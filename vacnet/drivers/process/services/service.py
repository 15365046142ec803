"""`Service`: one program that runs beside a payload, with its log. Part of the supervisor."""

from __future__ import annotations

import os
import select
import time

from vacnet.drivers.process import child, processes, system_calls
from vacnet.drivers.process.console_log import Console
from vacnet.drivers.process.services import START_SECONDS

TYPE_CHECKING = False

if TYPE_CHECKING:
    from collections.abc import Callable

    from vacnet.drivers.process.plan import Plan

_MARKERS = ("MACHINEFEATURES", "VACNET_MACHINE")
"""By these variables the processes of a machine are found if its supervisor is gone."""
_ROUTINE = ("level=info", "level=warning", "WARNING:", " tapfd=")
"""In lines that dockerd and slirp4netns write at every start."""
_LAST_LINES = 2
_LAST_CHARACTERS = 300


class ServiceError(Exception):
    """A service did not start. The text says why."""


class Service:
    """A program of a machine. Its methods raise `ServiceError` or `OSError`."""

    def __init__(self, plan: Plan, name: str, log_name: str, deadline: float) -> None:
        """`name` is for messages. It has to be ready by `deadline`, a time of `time.monotonic`."""
        self.plan = plan
        self.name = name
        self.pid = 0
        self._deadline = deadline
        self._path = f"{plan['directory']}/{log_name}"
        source, self._output = os.pipe()
        self.log = Console(source, self._path)

    def run(self, arguments: list[str], variables: dict[str, str], enter: Callable[[], None]) -> None:
        """Start a program within the machine's limits. `enter` gives its process the right user."""
        own = os.getpid()
        inherited = self.plan["environment"]
        variables = {name: inherited[name] for name in ("PATH", *_MARKERS)} | variables
        self.pid = child.fork_into(self.plan["cgroups"])
        if self.pid:
            return
        try:
            # No limit for single files, which would kill .NET in containers. The factory measures the disk.
            child.join_machine({**self.plan, "disk_bytes": 0}, self._output)
            enter()
            child.die_with(own)
            os.execve(arguments[0], arguments, variables)  # noqa: S606 (no shell is meant)
        except OSError as error:
            os.write(self._output, f"cannot run {arguments[0]}: {error.strerror}\n".encode())
        finally:
            os._exit(127)

    def wait_for(self, *handles: int) -> int:
        """Return the first of these file descriptors that has data, and copy the log meanwhile."""
        ended = system_calls.pidfd_open(self.pid)
        poll = select.poll()
        for handle in (*handles, ended, self.log.source):
            poll.register(handle, select.POLLIN)
        try:
            while (left := self._deadline - time.monotonic()) > 0:
                events = dict(poll.poll(left * 1000))
                self.log.copy()
                if ended in events:
                    raise ServiceError(self.explain_end(os.waitpid(self.pid, 0)[1], "did not start"))
                for handle in events.keys() & handles:
                    if events[handle] & select.POLLIN:
                        return handle
                    poll.unregister(handle)  # closed by the program, which is about to end
        finally:
            os.close(ended)
        raise ServiceError(self._explain(f"was not ready after {START_SECONDS:.0f} s"))

    def explain_end(self, status: int, what: str) -> str:
        """Say how the program has ended, given its wait status."""
        code = os.waitstatus_to_exitcode(status)
        number = -code if code < 0 else code - processes.SIGNAL_BASE
        if number <= 0:
            return self._explain(f"{what} (exit code {code})")
        is_memory = processes.counters(self.plan["cgroups"]).get("oom_kills")
        cause = "the machine ran out of memory" if is_memory else f"killed by signal {number}"
        return f"{self.name} {what} ({cause}); see {self._path}"

    def _explain(self, what: str) -> str:
        self.log.copy()
        lines = self.log.newest().decode(errors="replace").splitlines()
        said = [line for line in lines if line and not any(word in line for word in _ROUTINE)]
        last = " ".join(said[-_LAST_LINES:])[-_LAST_CHARACTERS:]
        return f"{self.name} {what}{': ' if last else ''}{last}; see {self._path}"
