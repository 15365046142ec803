"""Every listening socket of the real programs keeps the bounds of `vacnet.ports`, and none bypasses them."""

import ast
import re
import select
import socket
import subprocess
import sys
from contextlib import ExitStack, contextmanager, suppress
from dataclasses import dataclass
from pathlib import Path

import psutil
import pytest

from tests.integration.factory.conftest import directory_with_work
from tests.unit.machines.metadata_samples import resident
from tools.space.space import CHECKOUT, COMMAND, Space, free_ports
from tools.waiting import until
from vacnet.ports import REQUEST_BYTES

pytestmark = pytest.mark.medium

PORTS = {
    "control": "factory/control/server.py",
    "metrics": "factory/metrics_server.py",
    "cloud": "factory/metadata_server.py",
    "vm-shared": "factory/metadata_server.py",
    "vm-own": "factory/metadata_server.py",
    "web": "cli/web/__init__.py",
}
"""Each port, and the file that opens it."""
FILES = 512
FEW_FILES = ("sh", "-c", f'ulimit -n {FILES} && exec "$@"', "sh")
PATIENCE_SECONDS = 120.0
MIB = 1 << 20
CLOUD = """
[metadata]
listen = "127.0.0.1:{port}"
url = "http://127.0.0.1:{port}"
[runtimes.openstack]
cloud = "none"
clouds_file = "{home}/clouds.yaml"
processors = 1
[targets.vm]
target_share = 1
machine_model = "vm"
root_image = "image:debian-12"
user_data = "{home}/work"
"""


@dataclass
class Listener:
    address: str | tuple[str, int]
    pid: int
    log: Path
    path: str
    status: int = 200
    """Of a proper request."""

    def connect(self, sent=b""):
        client = socket.socket(socket.AF_UNIX if isinstance(self.address, str) else socket.AF_INET)
        client.settimeout(PATIENCE_SECONDS)
        try:
            client.connect(self.address)
        except OSError:
            client.close()
            raise
        with suppress(ConnectionError):
            client.sendall(sent)
        return client

    def head(self, method="GET"):
        return f"{method} {self.path} HTTP/1.1\r\nHost: localhost\r\n".encode()

    def ask(self, request=b""):
        """Return the statuses of all answers until the connection ends."""
        answer = b""
        with self.connect(request or self.head() + b"\r\n") as client, suppress(ConnectionError):
            while piece := client.recv(MIB):
                answer += piece
        return [int(status) for status in re.findall(rb"HTTP/1\.[01] (\d{3}) ", answer)]

    def is_open(self):
        with suppress(OSError):
            return self.ask() == [self.status]
        return False

    def peak_bytes(self):
        status = Path(f"/proc/{self.pid}/status").read_text()
        return int(re.findall(r"VmHWM:\s*(\d+)", status)[0]) << 10


@contextmanager
def running(log, *command):
    with (
        log.open("wb") as output,
        subprocess.Popen([*FEW_FILES, *map(str, command)], cwd=CHECKOUT, stdout=output, stderr=output) as one,
    ):
        try:
            yield one.pid, log
        finally:
            one.terminate()


@pytest.fixture(scope="module")
def listeners():
    """Run a factory with a cloud that it cannot find, the ports of virtual machines, and the web page."""
    with ExitStack() as stack:
        home = stack.enter_context(directory_with_work())
        cloud, shared, own, page = (("127.0.0.1", port) for port in free_ports(4))
        (home / "clouds.yaml").write_text("clouds: {}\n")
        space = Space.make(home / "s", 1, fragment=CLOUD.format(port=cloud[1], home=home))
        stack.callback(space.stop)
        member = space.member(1)
        member.start((*FEW_FILES, *COMMAND))
        factory = member.pid, member.log
        words = (sys.executable, "-m", "tests.integration.hostile.vm_ports", home / "vms", shared[1], own[1])
        (home / "vms").mkdir()
        vms = stack.enter_context(running(home / "vms.log", *words))
        words = (*COMMAND[:3], "space", "--web", "--listen", f"127.0.0.1:{page[1]}")
        web = stack.enter_context(running(home / "web.log", *words, "--config", member.config))
        found = {
            "control": Listener(str(member.socket), *factory, "/v1/space"),
            "metrics": Listener(("127.0.0.1", member.port), *factory, "/metrics"),
            "cloud": Listener(cloud, *factory, "/user-data", 403),
            "vm-shared": Listener(shared, *vms, "/user-data"),
            "vm-own": Listener(own, *vms, f"/{resident(home, 1).spec.uuid}/user-data"),
            "web": Listener(page, *web, "/"),
        }
        for name, listener in found.items():
            until(listener.is_open, PATIENCE_SECONDS, f"the port {name} answers")
        yield found


def silent_crowd(listener, clients):
    for _ in range(FILES + 50):
        clients.enter_context(listener.connect())


def endless_headers(listener, clients):
    head = listener.head() + (b"X: " + b"a" * 8000 + b"\r\n") * 120
    for _ in range(100):
        clients.enter_context(listener.connect(head))
    assert listener.ask(head[: REQUEST_BYTES + 1]) == [431]


def unwanted_bodies(listener, clients):
    head = listener.head("POST") + f"Content-Length: {1 << 40}\r\n\r\n".encode()
    for _ in range(100):
        clients.enter_context(listener.connect(head + bytes(MIB)))
    assert listener.ask(head)[0] in {403, 404, 405}


def second_requests(listener, clients):
    assert listener.ask((listener.head() + b"\r\n") * 2) == [listener.status]


def invalid_requests(listener, clients):
    for _ in range(50):
        assert listener.ask(b"\x16\x03\x01\r\n\r\n") == [400]
        for target in (b"http://[", b"http://a:b/", b"//[", b"/\xff%00"):
            listener.ask(b"GET " + target + b" HTTP/1.1\r\nHost: [\r\n\r\n")


def dripping_headers(listener, clients):
    client = clients.enter_context(listener.connect(listener.head() + b"X: "))
    for _ in range(int(PATIENCE_SECONDS)):
        if select.select([client], [], [], 1.0)[0]:
            return
        with suppress(ConnectionError):
            client.send(b"a")
    pytest.fail("the connection is still open")


@pytest.mark.parametrize("name", PORTS)
@pytest.mark.parametrize(
    "misuse",
    [silent_crowd, endless_headers, unwanted_bodies, second_requests, invalid_requests, dripping_headers],
)
def test_bad_clients_cost_little_and_keep_nobody_out(listeners, name, misuse):
    listener = listeners[name]
    memory, logged = listener.peak_bytes(), len(listener.log.read_bytes().splitlines())
    with ExitStack() as clients:
        misuse(listener, clients)
        assert listener.ask() == [listener.status]
        assert psutil.Process(listener.pid).num_fds() < FILES / 2
    assert listener.peak_bytes() - memory < 32 * MIB
    assert len(listener.log.read_bytes().splitlines()[logged:]) < 50


def test_the_programs_listen_nowhere_else(listeners):
    for pid in {listener.pid for listener in listeners.values()}:
        process = psutil.Process(pid)
        tcp = {one.laddr for one in process.net_connections("tcp") if one.status == psutil.CONN_LISTEN}
        unix = {one.laddr.rpartition("/")[0] for one in process.net_connections("unix") if one.laddr}
        known = [one.address for one in listeners.values() if one.pid == pid]
        assert tcp | unix == {one.rpartition("/")[0] if isinstance(one, str) else one for one in known}


ACCEPTS = re.compile(
    r"(?<!^socket\.)\b(create|start)(_unix)?_server\(|\.accept\(\)|\b(sock_accept|connect_accepted_socket)\("
    r"|\b(run_app|serve_forever|make_server|start_(http|wsgi)_server|web\.Server|\w*(App|Server)Runner)\("
    r"|\b((TCP|Unix|Sock)Site|\w*(HTTP|TCP|Stream)Server)\("
)
"""Calls that accept connections. `socket.create_server` only makes a socket, which a `Port` may be given."""


def files_that_call(pattern):
    source = CHECKOUT / "vacnet"
    return {
        str(path.relative_to(source))
        for path in source.rglob("*.py")
        if pattern.search(path.read_text())
        for node in ast.walk(ast.parse(path.read_text()))
        if isinstance(node, ast.Call) and pattern.search(ast.unparse(node))
    }


def test_only_the_shared_module_accepts_connections_and_all_its_users_are_tried():
    # A supervisor answers only its own Docker engine, on a socket that is gone before the payload runs.
    assert files_that_call(ACCEPTS) == {"ports.py", "drivers/process/services/docker.py"}
    assert files_that_call(re.compile(r"\bPort(\.for_application)?\(")) == set(PORTS.values())
