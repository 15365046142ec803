"""The UDP sockets of a factory, mainly for gossip, and reports of datagrams that the kernel dropped.

Up to 64 datagrams are read in one turn of the event loop, so that a flood delays other work by only a
fraction of a millisecond. (asyncio's own transport reads one per turn, with a buffer of 256 KiB. That takes
ten times the CPU, and loses 85 % at 100,000 datagrams a second on loopback.)

In a large space, datagrams arrive all the time, and waking up for each one costs several times as much as
reading it. So after each wake-up, the following datagrams are collected for a moment and read together.

A datagram that cannot be sent is lost, and gossip repairs that. Errors are counted by name and shown by
`vacnet health`. Datagrams are never fragmented (IP_MTU_DISCOVER=DO), because firewalls silently drop
fragments. If a path's MTU is too small, there is a visible EMSGSIZE instead.

Datagrams that the kernel drops because its buffer is full are reported with a remedy: a factory that loses
many of them has an outdated view of the space.

A datagram leaves from the address at which its receiver last reached this host. Otherwise the kernel would
choose the host's first address, and NAT or a firewall would not take the datagram for an answer.

Sources: ip(7), socket(7), udp(7); RFC 8085 section 3.2.
"""

from __future__ import annotations

import asyncio
import errno
import math
import socket
import struct
from collections import Counter
from collections.abc import Callable
from typing import Any

from vacnet.agent.events import Notify
from vacnet.factory.health.warnings import Warnings
from vacnet.factory.host import tick
from vacnet.gossip.messages import Address
from vacnet.gossip.table import HeartbeatInterval
from vacnet.host.udp_socket import RECEIVE_BUFFER_BYTES, ListenError, bind
from vacnet.problems import Problem
from vacnet.quantities import plural

DATAGRAMS_A_TURN = 64
BATCH_BEATS = 1 / 600
"""How long datagrams are collected, in heartbeats. That is 8 ms in a small space, where two datagrams rarely
arrive in that time, and 100 ms in a space of thousands, where it saves a fifth of the processor time."""
DATAGRAM_BYTES_MAX = 2048
"""More than the allowed 1,228 bytes, so that datagrams that are too long are noticed."""
SENDERS_KEPT = 4096
"""Enough for all peers of a large space, and some unknown senders."""

ANCILLARY_BYTES = socket.CMSG_SPACE(20)
"""Room for an in6_pktinfo, which is larger than an in_pktinfo."""
Ancillary = list[tuple[int, int, bytes]]
_ADDRESS_GONE = {errno.EINVAL, errno.ENETUNREACH, errno.EADDRNOTAVAIL}

# Not in Python's socket module: linux/in.h, asm-generic/socket.h, linux/sock_diag.h
IP_PKTINFO = 8
SO_MEMINFO = 55
MEMINFO_FIELDS = 9
MEMINFO_DROPS = 8


class Endpoint:
    """The UDP sockets of a factory."""

    def __init__(
        self, listen: tuple[str, ...], receive: Callable[[bytes, Address], None], *, fixed_port: bool = False
    ) -> None:
        """Bind every ``address:port`` of `listen`, and call `receive` with each datagram.

        With `fixed_port`, errors do not suggest another port.

        Raises:
            ListenError: an address cannot be bound. Then none is.
        """
        self.counters: Counter[str] = Counter()
        self._receive = receive
        self._sockets: list[socket.socket] = []
        self._heard_on: dict[Address, tuple[socket.socket, Ancillary]] = {}
        """The socket and the local address at which each sender was last heard, most recent last."""
        try:
            self._sockets.extend(bind(address, fixed_port=fixed_port) for address in listen)
        except ListenError:
            self.close()
            raise
        self._beat = HeartbeatInterval(0.0)
        self._last_wake = -math.inf
        self._waiting: dict[socket.socket, asyncio.TimerHandle] = {}
        """Sockets whose datagrams are being collected, with the timer that reads them."""
        self._first = {each.family == socket.AF_INET6: each for each in reversed(self._sockets)}
        """The first socket for IPv6 (True) and for IPv4."""
        for each in self._sockets:
            _report_local_addresses(each)

    def watch(self, loop: asyncio.AbstractEventLoop, beat: HeartbeatInterval | None = None) -> None:
        """Begin to receive. With `beat`, datagrams are collected for a part of that heartbeat interval."""
        self._beat = beat or self._beat
        for each in self._sockets:
            loop.add_reader(each.fileno(), self._wake, loop, each)

    def unwatch(self, loop: asyncio.AbstractEventLoop) -> None:
        for each in self._sockets:
            loop.remove_reader(each.fileno())
            if (waiting := self._waiting.pop(each, None)) is not None:
                waiting.cancel()

    def close(self) -> None:
        for each in self._sockets:
            each.close()

    def addresses(self) -> tuple[Address, ...]:
        """Return the bound addresses, with the ports that the kernel chose for port 0."""
        return tuple(each.getsockname()[:2] for each in self._sockets)

    def drain(self, limit: int) -> None:
        """Read the datagrams that have already arrived, up to `limit` from each socket."""
        for each in self._sockets:
            self._read(each, limit)

    def send(self, data: bytes, address: Address) -> None:
        """Send a datagram from where its receiver was last heard, or from the first socket of its family."""
        source, local = self._heard_on.get(address) or (self._first.get(":" in address[0]), [])
        if source is None:
            self.counters["sent_no_such_family"] += 1
            return
        try:
            source.sendmsg([data], _as_source(local), 0, address)
        except OSError as error:
            if local and error.errno in _ADDRESS_GONE:  # a floating address has moved to another host
                self._heard_on[address] = source, []
                self.send(data, address)
            else:
                self._count("send", error)
            return
        self.counters["sent"] += 1

    def dropped_by_kernel(self) -> int:
        """Return how many datagrams the kernel dropped because its buffer was full."""
        return sum(_drop_count(each) for each in self._sockets)

    def receive_buffer_bytes(self) -> int:
        """Return the size of the smallest receive buffer. The kernel reports twice that size (socket(7))."""
        granted = (each.getsockopt(socket.SOL_SOCKET, socket.SO_RCVBUF) // 2 for each in self._sockets)
        return min(granted, default=RECEIVE_BUFFER_BYTES)

    def _wake(self, loop: asyncio.AbstractEventLoop, source: socket.socket) -> None:
        """Read a socket, or begin to collect datagrams if the last wake-up was only a moment ago."""
        now = loop.time()
        if now - self._last_wake < (pause := BATCH_BEATS * self._beat.seconds):
            loop.remove_reader(source.fileno())
            self._waiting[source] = loop.call_later(pause, self._read_batch, loop, source)
        else:
            self._last_wake = now
            self._read(source, DATAGRAMS_A_TURN)

    def _read_batch(self, loop: asyncio.AbstractEventLoop, source: socket.socket) -> None:
        """Read the collected datagrams, and go on collecting until none arrive."""
        count = DATAGRAMS_A_TURN
        try:
            count = self._read(source, DATAGRAMS_A_TURN)
        finally:  # even if handling a datagram failed, the next ones must be read
            if count:
                pause = 0.0 if count == DATAGRAMS_A_TURN else BATCH_BEATS * self._beat.seconds
                self._waiting[source] = loop.call_later(pause, self._read_batch, loop, source)
            else:
                del self._waiting[source]
                loop.add_reader(source.fileno(), self._wake, loop, source)

    def _read(self, source: socket.socket, limit: int) -> int:
        """Read and pass on up to `limit` datagrams; return how many there were."""
        for count in range(limit):
            try:
                data, local, _, address = source.recvmsg(DATAGRAM_BYTES_MAX, ANCILLARY_BYTES)
            except BlockingIOError:
                return count
            except OSError as error:  # an ICMP error for something we sent; there may still be datagrams
                self._count("receive", error)
                continue
            self.counters["received"] += 1
            sender = reply_address(address)
            self._remember(sender, source, local)
            self._receive(data, sender)
        return limit

    def _remember(self, sender: Address, source: socket.socket, local: Ancillary) -> None:
        self._heard_on.pop(sender, None)
        self._heard_on[sender] = source, local
        if len(self._heard_on) > SENDERS_KEPT:
            del self._heard_on[next(iter(self._heard_on))]

    def _count(self, what: str, error: OSError) -> None:
        self.counters[f"{what}_{errno.errorcode.get(error.errno or 0, 'unknown').lower()}"] += 1


def _report_local_addresses(source: socket.socket) -> None:
    if source.family == socket.AF_INET6:
        source.setsockopt(socket.IPPROTO_IPV6, socket.IPV6_RECVPKTINFO, 1)
    else:
        source.setsockopt(socket.IPPROTO_IP, IP_PKTINFO, 1)


def _as_source(received: Ancillary) -> Ancillary:
    """Keep the local address of a received pktinfo, but leave the interface to the routing table."""
    return [
        (level, kind, bytes(4) + info[4:] if level == socket.IPPROTO_IP else info[:16] + bytes(4))
        for level, kind, info in received
    ]


def reply_address(address: tuple[Any, ...]) -> Address:
    """Return the address to which an answer must be sent.

    A link-local IPv6 address needs its interface, which the kernel reports separately (RFC 4007). Without it,
    an answer would leave by the first interface.
    """
    if len(address) < 4 or not address[3]:  # noqa: PLR2004 (sockaddr_in6: its scope id is the fourth)
        return address[0], address[1]
    try:
        zone = socket.if_indextoname(address[3])
    except OSError:  # the interface has just gone
        zone = str(address[3])
    return f"{address[0]}%{zone}", address[1]


def _drop_count(source: socket.socket) -> int:
    try:
        meminfo = source.getsockopt(socket.SOL_SOCKET, SO_MEMINFO, 4 * MEMINFO_FIELDS)
    except OSError:  # a kernel before 4.12
        return 0
    fields: tuple[int, ...] = struct.unpack(f"{len(meminfo) // 4}I", meminfo)
    return fields[MEMINFO_DROPS] if len(fields) > MEMINFO_DROPS else 0


# --- losses ---------------------------------------------------------------------------------------------

CHECK_SECONDS = 2.0
SHOWN_SECONDS = 60.0
ENLARGE_BUFFER = (
    f"as root, run `sysctl -w net.core.rmem_max={RECEIVE_BUFFER_BYTES}`, add the setting to a file in "
    "/etc/sysctl.d, and restart the factory"
)


async def watch_losses(endpoint: Endpoint, notify: Callable[[Notify], None], warnings: Warnings) -> None:
    """Report a receive buffer that is too small once, and then all datagrams that the kernel drops."""
    granted = endpoint.receive_buffer_bytes()
    if granted < RECEIVE_BUFFER_BYTES:
        text = (
            f"the kernel allows a gossip receive buffer of only {granted >> 10} KiB instead of "
            f"{RECEIVE_BUFFER_BYTES >> 10} KiB, so in a large space some data will arrive late"
        )
        problem = Problem("gossip.small-buffer", text, ENLARGE_BUFFER)
        notify(Notify("gossip.small-buffer", {"why": str(problem)}, warning=True))
        remedy = f"enlarge the receive buffer: {ENLARGE_BUFFER}"
    else:
        ports = " and ".join(map(str, sorted({port for _, port in endpoint.addresses()})))
        remedy = f"if this persists, check the host's load and what is sending to UDP port {ports}"
    dropped = 0
    while True:
        await tick(CHECK_SECONDS)
        before = dropped
        dropped = endpoint.dropped_by_kernel()
        if dropped > before:
            fields = {"datagrams": dropped - before, "since_start": dropped}
            notify(Notify("gossip.dropped", fields, warning=True))
            text = (
                f"the kernel has dropped {plural(dropped, 'datagram')} since the factory started, because "
                "the receive buffer was full; lost data will be resent"
            )
            warnings.show_for(SHOWN_SECONDS, Problem("gossip.dropped", text, remedy))
