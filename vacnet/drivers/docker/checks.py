"""Runs a health check in a container, as `docker exec` does.

An engine cannot end such a command. So the check gets a variable that its processes inherit, and they are
killed from this host or, if the factory may not do that, by a script in the container.

Podman keeps two small `conmon` processes after each check, for `exit_command_delay` in containers.conf(5),
which is five minutes by default.
"""

from __future__ import annotations

import asyncio
import time
from collections.abc import Sequence
from contextlib import suppress
from functools import partial
from typing import TYPE_CHECKING

from vacnet.drivers.base import RefusalError
from vacnet.drivers.docker.client import DockerClient
from vacnet.drivers.docker.monitor import cgroups_of
from vacnet.drivers.docker.status import Container
from vacnet.drivers.process import processes
from vacnet.drivers.process.processes import Process
from vacnet.machines.driver import CHECK_OUTPUT_BYTES, CheckResult, UnavailableError

if TYPE_CHECKING:
    from vacnet.drivers.docker.api import Api

MARK = "VACNET_HEALTH_CHECK=1"
END_SECONDS = 2.0
"""How long the processes of a check may take to die, and the engine to notice."""
CANCEL_SECONDS = 0.25
"""How long to wait for that if the factory may be stopping."""
POLL_SECONDS = 0.25
_KILL_MARKED = f"""for p in /proc/[0-9]*; do
case $(cat $p/environ) in *{MARK}*) kill -9 ${{p#/proc/}}; esac
done 2>/dev/null"""


class ContainerChecks:
    """The health checks in the containers of one engine."""

    def __init__(self, client: DockerClient) -> None:
        self._client = client
        self._clean: set[str] = set()
        """Containers in which no earlier check can be running, not even one of an earlier factory."""

    def drop(self, container: str) -> None:
        self._clean.discard(container)

    async def run(self, container: Container | None, command: Sequence[str], seconds: float) -> CheckResult:
        """See `RunsChecks`."""
        if container is None or not container.running:
            raise UnavailableError("check.no-container", "the worker's container is not running")
        try:
            await self._end_leftovers(container)
            self._clean.discard(container.id)
            return await self._run(container, command, seconds)
        except asyncio.CancelledError:
            with suppress(TimeoutError, UnavailableError):  # left to the next check
                async with asyncio.timeout(CANCEL_SECONDS):
                    await self._end_leftovers(container)
            raise
        except RefusalError as refusal:
            text = f"the engine refuses to run the health check in {container}: {refusal.message}"
            raise UnavailableError("check.refused", text) from refusal

    async def _run(self, container: Container, command: Sequence[str], seconds: float) -> CheckResult:
        created = await self._client.ask(
            lambda api: api.exec_create(container.id, command, environment=[MARK])
        )
        check = str(created["Id"])
        output = bytearray()
        reading = self._client.begin(partial(_read, check=check, output=output, seconds=seconds))
        deadline = time.monotonic() + seconds
        try:
            await asyncio.wait([reading], timeout=seconds)
            if reading.done():
                reading.result()
            exit_code = await self._exit_code(check, deadline)
            if exit_code is None:
                await self._end_leftovers(container)
                await asyncio.wait([reading], timeout=END_SECONDS)
        finally:
            if not reading.cancel():
                reading.exception()  # nobody wants it, and asyncio would log it
        self._clean.add(container.id)
        return CheckResult(exit_code, output.decode(errors="replace"))

    async def _exit_code(self, check: str, deadline: float) -> int | None:
        """Return None if the command is still running at `deadline`. Its output may end before it does."""
        while True:
            state = await self._client.ask(lambda api: api.exec_inspect(check))
            if not state.get("Running") and state.get("ExitCode") is not None:
                return int(state["ExitCode"])
            if time.monotonic() >= deadline:
                break
            await asyncio.sleep(POLL_SECONDS)
        if not (state.get("Running") and state.get("Pid")):
            raise UnavailableError("check.no-result", "the engine reports no result of the health check")
        return None

    async def _end_leftovers(self, container: Container) -> None:
        """Kill the processes of earlier checks, if there may be any."""
        if container.id not in self._clean and not await asyncio.to_thread(_kill_from_host, container):
            with suppress(RefusalError):  # it has ended, or has no shell
                await self._client.ask(partial(_kill_inside, container=container.id))


def _read(api: Api, check: str, output: bytearray, seconds: float) -> None:
    for frame in api.exec_frames(check, 2 * seconds + END_SECONDS):
        output[:] = (output + frame)[-CHECK_OUTPUT_BYTES:]


def _kill_from_host(container: Container) -> bool:
    """Return False if the container's processes are hidden from us, or belong to another user."""
    cgroups = cgroups_of(container.pid, container.id)
    if not cgroups or processes.read(f"/proc/{container.pid}/environ") is None:
        return False

    def find() -> list[Process]:
        found = filter(None, map(processes.find_process, processes.members(cgroups)))
        table = {one.pid: one for one in found}
        marked = [one for one in table.values() if processes.has_in_environment(one.pid, {MARK.encode()})]
        return [*marked, *(below for one in marked for below in processes.descendants(one.pid, table))]

    return not processes.end_all(find, [], seconds=END_SECONDS)


def _kill_inside(api: Api, container: str) -> None:
    api.exec_start(api.exec_create(container, ["sh", "-c", _KILL_MARKED])["Id"])
