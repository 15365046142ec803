"""Stand-ins for the CernVM-FS client 2.12, its servers and Squid 5, on loopback.

As with the real client, directories are listed and cached files opened without a server, only a failed open
is counted as an error, and extended attributes name the servers and proxies. The mount is a plain directory.
"""

import http.client
import os
import socket
import threading
import time
from contextlib import closing
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer
from urllib.parse import urlsplit

NAME = "a.example.org"
DIRECT = "DIRECT"
MANIFEST_SECONDS = 61
"""How long servers let proxies keep a manifest."""


def _get(url, proxy=DIRECT):
    """Return the status of a request, or None if there is no response."""
    parts = urlsplit(url if proxy == DIRECT else proxy)
    with closing(http.client.HTTPConnection(parts.hostname, parts.port, timeout=5)) as connection:
        try:
            connection.request("GET", parts.path if proxy == DIRECT else url)
            with connection.getresponse() as response:
                return response.status
        except OSError:
            return None


class _Handler(BaseHTTPRequestHandler):
    def do_GET(self):
        service = self.server.service
        service.requests.append(self.headers)
        if service.requests_to_lose:
            service.requests_to_lose -= 1
            self.rfile.read()  # until the other side gives up
            return
        status, headers = (service.status, {}) if service.status else service.respond(self.path, self.headers)
        self.send_response(status)
        for name, value in {**headers, **service.headers, "Content-Length": 0}.items():
            self.send_header(name, value)
        self.end_headers()

    def log_message(self, *_words):
        pass


class _Listener(ThreadingHTTPServer):
    def __init__(self, service):
        self.service = service
        self.address_family = socket.AF_INET6 if ":" in service.host else socket.AF_INET
        super().__init__((service.host, service.port), _Handler)

    def server_bind(self):
        """Bind without the name lookup of the base class."""
        self.socket.setsockopt(socket.SOL_SOCKET, socket.SO_REUSEADDR, 1)
        self.socket.bind(self.server_address)

    def handle_error(self, _request, _address):
        """Ignore that the other side has gone."""


class _Service:
    """An HTTP server that can be stopped, and started again on the same port."""

    def __init__(self, host="127.0.0.1", tls=None):
        self.host = host
        self.port = 0
        self.requests = []
        """The headers of each."""
        self.requests_to_lose = 0
        self.status = None
        """If set, the answer to every request."""
        self.headers = {}
        self._tls = tls
        self._listener = None
        self.start()

    @property
    def origin(self):
        host = f"[{self.host}]" if ":" in self.host else self.host
        return f"{'https' if self._tls else 'http'}://{host}:{self.port}"

    def start(self):
        self._listener = listener = _Listener(self)
        self.port = listener.socket.getsockname()[1]
        if self._tls:
            listener.socket = self._tls.wrap_socket(listener.socket, server_side=True)
        threading.Thread(target=listener.serve_forever, args=(0.01,), daemon=True).start()

    def stop(self):
        if self._listener:
            self._listener.shutdown()
            self._listener.server_close()
            self._listener = None

    def lose_all_requests(self):
        self.requests_to_lose = float("inf")


class Server(_Service):
    """A Stratum 1 server, which has every file of the repository but `lost`."""

    @property
    def url(self):
        return f"{self.origin}/cvmfs/{NAME}"

    def respond(self, path, _headers):
        is_there = path.startswith(f"/cvmfs/{NAME}/") and not path.endswith("/lost")
        return 200 if is_there else 404, {}


class Squid(_Service):
    """A caching proxy. If it cannot refresh a copy, it sends the old one, unless the request forbids that."""

    def __init__(self, host="127.0.0.1"):
        self._fetched_at = {}
        super().__init__(host)

    @property
    def url(self):
        return self.origin

    def let_pass(self, seconds):
        """Make its copies older."""
        self._fetched_at = {url: at - seconds for url, at in self._fetched_at.items()}

    def respond(self, url, headers):
        control = headers.get("Cache-Control", "")
        has_copy = url in self._fetched_at and control != "no-cache"
        age = int(time.monotonic() - self._fetched_at[url]) if has_copy else 0
        if has_copy and age <= int(control.removeprefix("max-age=") or MANIFEST_SECONDS):
            return 200, {"Age": age}
        status = _get(url)
        if status == 200:
            self._fetched_at[url] = time.monotonic()
        if status:
            return status, {}
        return (200, {"Age": age}) if has_copy else (503, {"X-Squid-Error": "ERR_CONNECT_FAIL 111"})


class Client:
    """A mounted repository below `tree`, with the URLs of its servers and proxies."""

    def __init__(self, tree, servers, proxies=(DIRECT,)):
        self.path = tree / NAME
        (self.path / "software").mkdir(parents=True)
        self._servers = list(servers)
        self._proxies = list(proxies)
        self._cached = set()
        self._errors = 0
        self.set(
            host=servers[0],
            host_list=";".join(servers),
            proxy=proxies[0],
            proxy_list="".join(f"{proxy}\n" for proxy in proxies),
            timeout=5,
            timeout_direct=10,
            nioerr=0,
            timestamp_last_ioerr=0,
            rx=66,
            ncleanup24=0,
        )

    def set(self, **attributes):
        for name, value in attributes.items():
            os.setxattr(self.path, f"user.{name}", os.fsencode(str(value)))

    def protect(self, name):
        """Make an attribute seem not to exist."""
        os.removexattr(self.path, f"user.{name}")

    def can_open(self, file):
        if file in self._cached or self._download(file):
            self._cached.add(file)
            return True
        self._errors += 1
        self.set(nioerr=self._errors, timestamp_last_ioerr=int(time.time()))
        return False

    def _download(self, file):
        """Try the next server after a server's error, and the next proxy after any other."""
        for _ in range(len(self._servers)):
            for _ in range(len(self._proxies)):
                status = _get(f"{self._servers[0]}/data/{file}", self._proxies[0])
                if status == 200:
                    return True
                if self._proxies[0] == DIRECT or status in {400, 404, 429, *range(500, 600)}:
                    break
                self._proxies.append(self._proxies.pop(0))
                self.set(proxy=self._proxies[0])
            self._servers.append(self._servers.pop(0))
            self.set(host=self._servers[0], host_list=";".join(self._servers))
        return False


def write_mountinfo(tree, kind="fuse"):
    """Write the kernel's list of mounts for a repository below `tree`, and return the file's name."""
    file = tree.with_name("mountinfo")
    file.write_text(f"54 72 0:46 / {tree.resolve() / NAME} ro shared:38 - {kind} cvmfs2 ro,allow_other\n")
    return str(file)
