"""A host and the world outside it, as two network name spaces of the test's own. Needs root.

The host's network is 10.0.2.0/24, which slirp4netns would take for itself by default.
"""

import subprocess
import threading
from contextlib import ExitStack, contextmanager
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer
from socket import AF_INET, AF_INET6
from socketserver import TCPServer

from tests.engines.loopback import only_loopback
from tests.engines.network_of import network_of
from tests.integration.docker import tiny_registry

HOST, OUTSIDE, OUTSIDE_V6 = "10.0.2.15", "10.0.2.2", "2001:db8::2"
ROUTER_V6 = "fe80::2"
_CABLE = """
ip link add cable type veth peer name far netns {outside}
ip address add 10.0.2.15/24 dev cable
ip address add 2001:db8::1/64 dev cable nodad
ip address add fe80::1/64 dev cable nodad
ip link set cable up
"""
_FAR_END = """
ip address add 10.0.2.2/24 dev far
ip address add 2001:db8::2/64 dev far nodad
ip address add fe80::2/64 dev far nodad
ip link set far up
"""


class Mirror(tiny_registry.Registry):
    """A registry for the outside with the image `tiny`, also under the name that Docker Hub would give it."""

    def __init__(self):
        super().__init__(5000, "", 0, OUTSIDE)

    def find(self, path):
        return super().find(path.partition("?")[0].replace("/library/", "/"))


class World:
    """This thread is on the host. Servers stop with the world."""

    def __init__(self, stack, outside):
        self._stack, self._outside = stack, outside

    def outside(self):
        """Be outside for as long as a block runs."""
        return network_of(self._outside)

    def serve(self, server):
        threading.Thread(target=server.serve_forever, args=(0.01,), daemon=True).start()
        self._stack.callback(server.server_close)
        self._stack.callback(server.shutdown)
        return server

    def say(self, text, address, port):
        """Answer every HTTP request at an address with a line."""

        class Answer(BaseHTTPRequestHandler):
            def do_GET(self):
                self.wfile.write(f"HTTP/1.0 200 OK\r\n\r\n{text}\n".encode())

        class Server(ThreadingHTTPServer):
            address_family = AF_INET6 if ":" in address else AF_INET
            server_bind = TCPServer.server_bind  # without a look-up of its own name

        self.serve(Server((address, port), Answer))


@contextmanager
def own_world():
    with ExitStack() as stack:
        stack.enter_context(only_loopback())
        words = ["unshare", "--net", "sh", "-c", "echo ready; exec cat"]
        holder = stack.enter_context(subprocess.Popen(words, stdin=subprocess.PIPE, stdout=subprocess.PIPE))
        holder.stdout.readline()
        world = World(stack, holder.pid)
        subprocess.run(["sh", "-ec", _CABLE.format(outside=holder.pid)], check=True)
        with world.outside():
            subprocess.run(["sh", "-ec", _FAR_END], check=True)
        yield world
