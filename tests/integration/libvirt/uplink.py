"""The rest of the world for a libvirt's network name space: a router with a web server, by IPv4 and IPv6.

It has no route to the addresses of machines, so they get an answer only through NAT.
"""

import socket
import struct
import subprocess
import threading
from contextlib import ExitStack, contextmanager
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer
from pathlib import Path

from tests.engines.network_of import network_of

HOST_IPV4 = "192.0.2.2"
HOST_IPV6 = "2001:db8:1::2"
SERVER_IPV4 = "203.0.113.1"
SERVER_IPV6 = "2001:db8:2::1"
PORT = 8000
CARD = "uplink"

_HOST = f"""
ip link add {CARD} type veth peer name router netns $1
echo 0 >/proc/sys/net/ipv6/conf/{CARD}/accept_dad
ip link set {CARD} up
ip address add {HOST_IPV4}/24 dev {CARD}
ip address add {HOST_IPV6}/64 dev {CARD}
ip route add default via 192.0.2.1
ip route add default via 2001:db8:1::1 metric 100
"""
_ROUTER = f"""
echo 0 >/proc/sys/net/ipv6/conf/router/accept_dad
for card in lo router; do ip link set $card up; done
for address in 192.0.2.1/24 2001:db8:1::1/64; do ip address add $address dev router; done
for address in {SERVER_IPV4} {SERVER_IPV6}; do ip address add $address dev lo; done
"""
ADVERTISEMENT = struct.pack(">BBHBBHII", 134, 0, 0, 64, 0, 1800, 0, 0)
"""Of a default router for half an hour (RFC 4861 section 4.2), without its checksum."""


class _Server(ThreadingHTTPServer):
    address_family = socket.AF_INET6
    uplink: "Uplink"

    def server_bind(self):
        self.socket.bind(self.server_address)  # without looking up its name


class _Handler(BaseHTTPRequestHandler):
    server: _Server

    def do_GET(self):
        uplink, client = self.server.uplink, self.client_address[0].removeprefix("::ffff:")
        uplink.requests[self.path] = client
        if self.path == "/held":
            uplink.released.wait()
        self.send_response(200)
        self.end_headers()
        self.wfile.write(f"hello {client}\n".encode())

    def log_message(self, *_words):
        """Say nothing."""


class Uplink:
    """The router, and what its server has seen."""

    def __init__(self, holder):
        self._holder = holder
        self.requests: dict[str, str] = {}
        """By path, from which address it was requested."""
        self.released = threading.Event()
        """The answer to `/held` waits for this."""

    def advertise(self):
        """Tell the host, as a router does, that it is the default router."""
        with network_of(self._holder):
            sender = socket.socket(socket.AF_INET6, socket.SOCK_RAW, socket.IPPROTO_ICMPV6)
            card = socket.if_nametoindex("router")
        with sender:
            sender.setsockopt(socket.IPPROTO_IPV6, socket.IPV6_MULTICAST_HOPS, 255)
            sender.sendto(ADVERTISEMENT, ("ff02::1", 0, 0, card))


def _shell(script, *words):
    subprocess.run(["sh", "-ec", script, "sh", *words], check=True)


def set_ipv6(interface, name, value):
    """Change one of the kernel's settings for IPv6, in the name space that the test is in."""
    Path("/proc/sys/net/ipv6/conf", interface, name).write_text(str(value))


@contextmanager
def connected():
    """Connect the network name space that the test has entered to a new router."""
    with ExitStack() as stack:
        holder = subprocess.Popen(
            ["unshare", "--net", "sh", "-c", "echo; exec cat"], stdin=subprocess.PIPE, stdout=subprocess.PIPE
        )
        stack.enter_context(holder)
        holder.stdout.readline()
        _shell(_HOST, str(holder.pid))
        stack.callback(_shell, f"ip link delete {CARD}")
        with network_of(holder.pid):
            _shell(_ROUTER)
            server = stack.enter_context(_Server(("::", PORT), _Handler))
        server.uplink = Uplink(holder.pid)
        threading.Thread(target=server.serve_forever).start()
        stack.callback(server.shutdown)
        stack.callback(server.uplink.released.set)
        yield server.uplink
