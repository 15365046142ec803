"""Serf agents on loopback, a peer to measure beside: what each of them told, and when.

An agent tells of members and events in its log, and is read there. Of Serf's profiles, `lan` meets soonest
and sends least, `local` has the fastest events: each comparison takes the one that is harder to beat.
"""

from __future__ import annotations

import secrets
import subprocess
import sys
import time
from threading import Thread
from typing import Self

from tools.bench.programs import require_only_loopback, why_missing
from tools.space.space import free_ports
from tools.waiting import until

PATIENCE_SECONDS = 60.0
JOINED = "serf: EventMemberJoin: "
RECEIVED = "agent: Received event: user-event: "


class Agents:
    """Agents that run until the end of a `with`; none where Serf is not installed or we are not root."""

    def __init__(self, count: int, profile: str) -> None:
        """Start nothing yet."""
        self._began = 0.0
        self.count = 0 if why_missing("serf") else count
        self._profile = profile
        self._ports = free_ports(2 * count)
        self._processes: list[subprocess.Popen[str]] = []
        self._told: dict[tuple[int, str], float] = {}

    def __enter__(self) -> Self:
        """Start all."""
        if not self.count:
            sys.stderr.write(f"the comparison with Serf is left out: {why_missing('serf')}\n")
            return self
        require_only_loopback("Serf")
        self._began = time.monotonic()
        for number in range(self.count):
            gossip, rpc = self._ports[2 * number : 2 * number + 2]
            words = [
                "serf",
                "agent",
                f"-node={number}",
                f"-bind=127.0.0.1:{gossip}",
                f"-profile={self._profile}",
            ]
            words += [
                f"-rpc-addr=127.0.0.1:{rpc}",
                f"-retry-join=127.0.0.1:{self._ports[0]}",
                "-retry-interval=1s",
            ]
            agent = subprocess.Popen(words, stdout=subprocess.PIPE, encoding="utf-8")
            self._processes.append(agent)
            Thread(target=self._read, args=(number, agent)).start()
        return self

    def __exit__(self, *_: object) -> None:
        """End all."""
        for agent in self._processes:
            agent.kill()
            agent.wait()

    @property
    def pids(self) -> list[int]:
        """Return their processes."""
        return [agent.pid for agent in self._processes]

    def meet(self) -> list[float]:
        """Wait until each knows all; return the seconds since the start, if there are any."""
        return [max(self._times(JOINED, self.count**2)) - self._began] if self.count else []

    def spread(self) -> list[float]:
        """Send an event; return the seconds from the first agent that has it to the last, if any."""
        if not self.count:
            return []
        event = secrets.token_hex(8)
        command = ["serf", "event", f"-rpc-addr=127.0.0.1:{self._ports[1]}", "-coalesce=false", event]
        subprocess.run(command, stdout=subprocess.DEVNULL, check=True)
        times = self._times(RECEIVED + event, self.count)
        return [max(times) - min(times)]

    def _times(self, start: str, count: int) -> list[float]:
        """Wait for so many different lines that start like this, and return when each came."""

        def found() -> list[float]:
            return [now for (_, text), now in list(self._told.items()) if text.startswith(start)]

        until(lambda: len(found()) >= count, PATIENCE_SECONDS, f"{count} times: {start}")
        return found()

    def _read(self, number: int, agent: subprocess.Popen[str]) -> None:
        """Read an agent's log to its end."""
        for line in agent.stdout or ():
            self._told.setdefault((number, line.partition("[INFO] ")[2].strip()), time.monotonic())
