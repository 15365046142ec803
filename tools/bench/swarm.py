"""`python -m tools.bench.swarm`: many factories without machines in one process, their settings on stdin.

Each is a real agent behind the daemon's event loop and sockets, so a factory that is measured pays for such
peers what real ones cost.
"""

from __future__ import annotations

import asyncio
import secrets
import sys
import time
from random import Random

import msgspec

from vacnet.agent import events
from vacnet.agent.agent import Agent
from vacnet.agent.events import AgentSettings, DatagramReceived, KeysChanged, PeersChanged, Restored
from vacnet.config.model import Target
from vacnet.factory.event_loop import EventLoop
from vacnet.factory.host import boot_seconds
from vacnet.factory.udp import Endpoint
from vacnet.gossip.messages import Address


class Swarm(msgspec.Struct, frozen=True):
    """The settings of a swarm."""

    space: str
    key: str
    """Hex of the member key."""
    count: int
    seeds: list[Address]
    targets: list[str]
    encrypts: bool


class _Factory:
    """One factory of the swarm, on a port of its own."""

    def __init__(self, swarm: Swarm, number: int) -> None:
        self._endpoint = Endpoint(("127.0.0.1:0",), self._receive)
        targets = tuple(Target(name=name, target_share=1.0, fizzle_seconds=60) for name in swarm.targets)
        name = f"swarm{number}.example.org"
        settings = AgentSettings(space=swarm.space, factory=name, processors=0, targets=targets)
        keys = KeysChanged((("member", bytes.fromhex(swarm.key), swarm.encrypts),))
        restored = Restored(epoch=int(time.time()), instance=secrets.token_bytes(8))
        agent = Agent(settings, restored, keys, Random(number), boot_seconds())
        handlers = dict.fromkeys(events.Effect.__args__, self._send)
        self.loop = EventLoop(agent, boot_seconds, handlers, self._endpoint.drain, _fail)
        self._endpoint.watch(asyncio.get_running_loop())
        self.loop.feed(PeersChanged(tuple(swarm.seeds)))

    def _receive(self, data: bytes, address: Address) -> None:
        self.loop.feed(DatagramReceived(data, address))

    def _send(self, effect: events.Effect) -> None:
        if isinstance(effect, events.Send):
            self._endpoint.send(effect.data, effect.address)


def _fail(error: Exception) -> None:
    raise error


async def _main() -> None:
    swarm = msgspec.json.decode(sys.stdin.buffer.readline(), type=Swarm)
    factories = [_Factory(swarm, number) for number in range(swarm.count)]
    await asyncio.wait([one.loop.failed for one in factories], return_when=asyncio.FIRST_COMPLETED)


if __name__ == "__main__":
    asyncio.run(_main())
