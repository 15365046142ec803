"""Answers queries from Vac 3's commands and monitors over UDP. `messages.py` creates the answers.

An answer is much longer than its query, and the sender of a query can be forged. So answers go only to
networks that the admin allows, and there are at most `ANSWERS_A_SECOND` in total. The state of the factory is
read at most once in `PICTURE_SECONDS`.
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

from vacnet import __version__
from vacnet.agent.events import Notify
from vacnet.config.reader import show_value
from vacnet.factory.api.answers import FactoryAnswers
from vacnet.factory.host import boot_seconds
from vacnet.factory.udp import Endpoint, ListenError
from vacnet.factory.vacquery.messages import Picture, Question, answers, read_question
from vacnet.gossip.messages import Address
from vacnet.view.space import view_of

ANSWERS_A_SECOND = 1000
"""In datagrams. A large host has hundreds of machines, and one query may ask for all of them."""
PICTURE_SECONDS = 1.0
TOLD_SECONDS = 3600.0
"""How often to report why queries are ignored. Monitors send one every minute."""


class VacResponder:
    """Answers queries of Vac 3 at the address in `[vacquery] listen`."""

    def __init__(self, factory: FactoryAnswers, notify: Callable[[Notify], None]) -> None:
        """Prepare the answers; `start` opens the socket.

        Args:
            factory: the source of the answers.
            notify: called with events for the log.
        """
        self._factory = factory
        self._notify = notify
        self._endpoint: Endpoint | None = None
        self._picture: Picture | None = None
        self._looked_at = -math.inf
        self._answers_left = float(ANSWERS_A_SECOND)
        """How many datagrams may be sent now. Negative for a while after a long answer."""
        self._counted_at = boot_seconds()
        self._told_at: dict[str, float] = {}
        self._os = _os_name()

    def start(self) -> None:
        """Listen if the settings name an address. If it cannot be used, there is only a warning."""
        listen = self._factory.settings().vacquery.listen
        if not listen:
            return
        try:
            self._endpoint = Endpoint((listen,), self._take, "[vacquery] listen")
        except ListenError as error:
            why = str(error).removesuffix(", or choose another port")  # Vac asks only port 995
            until = "Vac 3 will get no answers until this is fixed and the factory is restarted"
            self._factory.warnings.replace("vacquery", (f"{why}; {until}",))
            return
        self._endpoint.watch(asyncio.get_running_loop())

    def close(self) -> None:
        """Stop answering, and close the socket."""
        if self._endpoint is not None:
            self._endpoint.unwatch(asyncio.get_running_loop())
            self._endpoint.close()

    def _take(self, datagram: bytes, sender: Address) -> None:
        vac = self._factory.settings().vacquery
        if not _is_in(sender[0], vac.allow):
            why = (
                "that address is not covered by `[vacquery] allow`; to answer its queries, add "
                f"{sender[0]} to that setting"
            )
            self._tell("network", sender, why)
        elif (question := read_question(datagram)) is None:
            self._tell(
                "unreadable", sender, "it is not a Vac 3 query; check which program on that host sent it"
            )
        elif question.space != vac.space:
            asked = show_value(question.space)
            why = (
                f"it asks about the space {asked}, but `[vacquery] space` is {vac.space}; to answer "
                f"such queries, set `[vacquery] space` to {asked}"
            )
            self._tell("space", sender, why)
        elif self._has_time():
            self._answer(question, sender)

    def _tell(self, what: str, sender: Address, why: str) -> None:
        now = boot_seconds()
        if now - self._told_at.get(what, -math.inf) < TOLD_SECONDS:
            return
        self._told_at[what] = now
        self._notify(Notify("vacquery.unanswered", {"sender": sender[0], "why": why}, warning=True))
        self._factory.warnings.show_for(
            TOLD_SECONDS, f"[vacquery] a query from {sender[0]} was ignored: {why}"
        )

    def _has_time(self) -> bool:
        """Return whether the limit allows another answer."""
        now = boot_seconds()
        earned = (now - self._counted_at) * ANSWERS_A_SECOND
        self._answers_left = min(float(ANSWERS_A_SECOND), self._answers_left + earned)
        self._counted_at = now
        return self._answers_left > 0

    def _answer(self, question: Question, sender: Address) -> None:
        if self._endpoint is None:
            return
        for datagram in answers(self._look(), question):
            self._endpoint.send(datagram, sender)
            self._answers_left -= 1

    def _look(self) -> Picture:
        """Return the state of the factory, which is at most a second old."""
        now, factory = boot_seconds(), self._factory
        if self._picture is None or now - self._looked_at >= PICTURE_SECONDS:
            self._looked_at = now
            self._picture = Picture(
                settings=factory.settings(),
                version=__version__,
                time=time.time(),
                machines=factory.manager.live(),
                targets=factory.targets.all(),
                space=view_of(factory.agent, now),
                host={"os_issue": self._os, **_measured(factory.settings().state_directory)},
            )
        return self._picture


@lru_cache(maxsize=1024)
def _is_in(address: str, networks: tuple[str, ...]) -> bool:
    """Return whether an address belongs to one of the networks."""
    found = ipaddress.ip_address(address.partition("%")[0])
    return any(found in ipaddress.ip_network(network) for network in networks)


def _measured(state_directory: str) -> Mapping[str, int | float | str]:
    """Return measurements of the host, with Vac's names."""
    memory, swap = psutil.virtual_memory(), psutil.swap_memory()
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
