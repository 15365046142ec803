"""Answers queries from Vac 3's commands and monitors over UDP. `messages.py` creates the answers.

An answer is much longer than its query, and the sender of a query can be forged. So answers go only to
networks that the admin allows, and there are at most `ANSWERS_A_SECOND` in total. The state of the factory is
read at most once in `STATUS_SECONDS`.
"""

from __future__ import annotations

import asyncio
import ipaddress
import math
import os
import platform
import time
from collections.abc import Callable, Mapping
from functools import lru_cache

import psutil
from msgspec.structs import replace

from vacnet import __version__
from vacnet.agent.events import Notify
from vacnet.api.conditions import Topic
from vacnet.config.reader import show_value
from vacnet.config.sections import VacQuerySettings
from vacnet.factory.control.answers import FactoryAnswers
from vacnet.factory.host import boot_seconds
from vacnet.factory.udp import Endpoint
from vacnet.factory.vacquery.messages import Query, Status, answers, parse_query
from vacnet.gossip.messages import Address
from vacnet.host.udp_socket import ListenError
from vacnet.problems import Problem
from vacnet.throttle import Throttle
from vacnet.view.space import view_of

ANSWERS_A_SECOND = 1000
"""Datagrams per second. A large host has hundreds of machines, and one query may ask for all of them."""
STATUS_SECONDS = 1.0
REPEAT_SECONDS = 3600.0
"""How often to report why queries are ignored. Monitors send one every minute."""


class VacResponder:
    """Answers queries of Vac 3 at the address in `[vacquery] listen`."""

    def __init__(self, factory: FactoryAnswers, notify: Callable[[Notify], None]) -> None:
        self._factory = factory
        self._notify = notify
        self._endpoint: Endpoint | None = None
        self._status: Status | None = None
        self._read_at = -math.inf
        self._answers_left = float(ANSWERS_A_SECOND)
        """How many datagrams may be sent now. Negative for a while after a long answer."""
        self._counted_at = boot_seconds()
        self._throttle = Throttle(REPEAT_SECONDS)
        self._os = _os_name()

    def start(self) -> None:
        """Listen if the settings name an address. If it cannot be used, there is only a warning."""
        listen = self._factory.settings().vacquery.listen
        if not listen:
            return
        try:
            self._endpoint = Endpoint((listen,), self._receive, fixed_port=True)  # Vac asks only port 995
        except ListenError as error:
            until = "Vac 3 will get no answers until this is fixed and the factory is restarted"
            problem = replace(error.problem, remedy=f"{error.problem.remedy}; {until}")
            self._factory.warnings.replace(Topic.VACQUERY, [problem.about("[vacquery] listen")])
            return
        self._endpoint.watch(asyncio.get_running_loop())

    def close(self) -> None:
        if self._endpoint is not None:
            self._endpoint.unwatch(asyncio.get_running_loop())
            self._endpoint.close()

    def _receive(self, datagram: bytes, sender: Address) -> None:
        query = _accept(datagram, sender[0], self._factory.settings().vacquery)
        if isinstance(query, Problem):
            self._report_ignored(query, sender[0])
        elif self._endpoint is not None and self._may_answer():
            for answer in answers(self._read_status(), query):
                self._endpoint.send(answer, sender)
                self._answers_left -= 1

    def _report_ignored(self, problem: Problem, host: str) -> None:
        if self._throttle.is_due(problem.code, now=boot_seconds()):
            self._notify(Notify("vacquery.unanswered", {"sender": host, "why": str(problem)}, warning=True))
            shown = problem.about(f"[vacquery] a query from {host} was ignored")
            self._factory.warnings.show_for(REPEAT_SECONDS, shown)

    def _may_answer(self) -> bool:
        now = boot_seconds()
        earned = (now - self._counted_at) * ANSWERS_A_SECOND
        self._answers_left = min(float(ANSWERS_A_SECOND), self._answers_left + earned)
        self._counted_at = now
        return self._answers_left > 0

    def _read_status(self) -> Status:
        """Return the state of the factory, which is at most a second old."""
        now = boot_seconds()
        factory = self._factory
        if self._status is None or now - self._read_at >= STATUS_SECONDS:
            self._read_at = now
            self._status = Status(
                settings=factory.settings(),
                version=__version__,
                time=time.time(),
                machines=factory.manager.live(),
                targets=factory.targets.all(),
                space=view_of(factory.agent, now),
                host={"os_issue": self._os, **_measure_host(factory.settings().state_directory)},
            )
        return self._status


def _accept(datagram: bytes, host: str, settings: VacQuerySettings) -> Query | Problem:
    """Return the query in a datagram from `host`, or why it gets no answer."""
    if not _is_allowed(host, settings.allow):
        return Problem(
            "vacquery.not-allowed",
            "that address is not covered by `[vacquery] allow`",
            f"to answer its queries, add {host} to that setting",
        )
    query = parse_query(datagram)
    if query is None:
        return Problem(
            "vacquery.invalid", "it is not a Vac 3 query", "check which program on that host sent it"
        )
    if query.space != settings.space:
        asked = show_value(query.space)
        return Problem(
            "vacquery.other-space",
            f"it asks about the space {asked}, but `[vacquery] space` is {settings.space}",
            f"to answer such queries, set `[vacquery] space` to {asked}",
        )
    return query


@lru_cache(maxsize=1024)
def _is_allowed(address: str, networks: tuple[str, ...]) -> bool:
    found = ipaddress.ip_address(address.partition("%")[0])
    return any(found in ipaddress.ip_network(network) for network in networks)


def _measure_host(state_directory: str) -> Mapping[str, int | float | str]:
    """Return measurements of the host, with Vac's names."""
    memory = psutil.virtual_memory()
    swap = psutil.swap_memory()
    disks = {"root": "/tmp", "vac": state_directory, "daemon": state_directory}  # noqa: S108 (Vac's own choice)
    return {
        "load_average": round(os.getloadavg()[2], 2),
        "kernel_version": os.uname().release,
        "boot_time": int(psutil.boot_time()),
        "mem_total_kb": memory.total >> 10,
        "mem_used_kb": memory.total - memory.available >> 10,
        "swap_used_kb": swap.used >> 10,
        "swap_free_kb": swap.free >> 10,
        **{key: free for name, path in disks.items() for key, free in _free(name, path)},
    }


def _free(name: str, path: str) -> tuple[tuple[str, int], ...]:
    try:
        disk = os.statvfs(path)
    except OSError:  # Vac expects a number
        return (f"{name}_disk_avail_kb", 0), (f"{name}_disk_avail_inodes", 0)
    free = disk.f_bavail * disk.f_frsize >> 10
    return (f"{name}_disk_avail_kb", free), (f"{name}_disk_avail_inodes", disk.f_favail)


def _os_name() -> str:
    try:
        return platform.freedesktop_os_release()["PRETTY_NAME"]
    except (OSError, KeyError):
        return platform.system()
