"""What the stand-ins for the experiments' servers share: HTTPS, logins, and a queue of jobs."""

from __future__ import annotations

import http.server
import ipaddress
import secrets
import ssl
import sys
import threading
from collections import deque
from datetime import UTC, datetime, timedelta
from pathlib import Path
from typing import NamedTuple

from cryptography import x509
from cryptography.hazmat.primitives import hashes
from cryptography.hazmat.primitives.asymmetric import rsa

from tests.unit.fetch.certificates import PEM, name_of, pem_of

ADDRESS = "192.0.2.1"
"""It exists only in the test's network. Containers could not reach a loopback address."""


class Authority:
    """A grid CA."""

    def __init__(self, name: str) -> None:
        self._key = rsa.generate_private_key(65537, 2048)
        self._name = name_of(name)
        self.certificate = self._sign(self._name, self._key, is_authority=True)

    def issue(self, name: str, certificate: Path, key: Path) -> None:
        own = rsa.generate_private_key(65537, 2048)
        certificate.write_bytes(self._sign(name_of(name), own, is_authority=False))
        key.touch(mode=0o600)
        key.write_bytes(pem_of(own))

    def _sign(self, subject, key, *, is_authority: bool) -> bytes:
        now = datetime.now(UTC)
        address = x509.IPAddress(ipaddress.ip_address(ADDRESS))
        builder = (
            x509.CertificateBuilder()
            .subject_name(subject)
            .issuer_name(self._name)
            .public_key(key.public_key())
            .serial_number(x509.random_serial_number())
            .not_valid_before(now - timedelta(hours=1))
            .not_valid_after(now + timedelta(days=30))
            .add_extension(x509.BasicConstraints(ca=is_authority, path_length=None), critical=True)
        )
        if key is not self._key and subject == name_of(ADDRESS):
            builder = builder.add_extension(x509.SubjectAlternativeName([address]), critical=False)
        return builder.sign(self._key, hashes.SHA256()).public_bytes(PEM)


class Request(NamedTuple):
    path: str
    headers: http.client.HTTPMessage
    body: bytes
    login: str
    """`token`, `proxy`, or empty."""


class Experiment:
    """A server that gives each job to one pilot. Subclasses speak its protocol."""

    port: int

    def __init__(self, authority: Authority, directory: Path) -> None:
        self.token = secrets.token_urlsafe()
        """The only token that it accepts."""
        self.refuses = False
        """Whether it answers each request for a job as it does for a pilot without permission."""
        self.is_overloaded = False
        """Whether the web server in front of it answers each POST with 503."""
        self.logins: list[str] = []
        """How each request for a job was authenticated."""
        self.reports: list[tuple[int, str]] = []
        """Each final state that a pilot has reported, with the number of its job."""
        self.files: dict[str, bytes] = {}
        self._waiting: deque[tuple[int, str]] = deque()
        self._submitted = 0
        self._lock = threading.Lock()
        certificate = directory / f"{self.port}.pem"
        key = certificate.with_suffix(".key")
        authority.issue(ADDRESS, certificate, key)
        self._tls = ssl.SSLContext(ssl.PROTOCOL_TLS_SERVER)
        self._tls.load_cert_chain(certificate, key)
        self._tls.load_verify_locations(cadata=authority.certificate.decode())
        self._tls.verify_mode = ssl.CERT_OPTIONAL
        self._tls.verify_flags |= ssl.VERIFY_ALLOW_PROXY_CERTS

    @property
    def url(self) -> str:
        return f"https://{ADDRESS}:{self.port}"

    def submit(self, *scripts: str) -> None:
        """Queue one job for each line of shell."""
        with self._lock:
            for script in scripts:
                self._submitted += 1
                self._waiting.append((self._submitted, script))

    def take(self) -> tuple[int, str] | None:
        return self._waiting.popleft() if self._waiting else None

    def answer(self, request: Request) -> tuple[int, bytes]:
        """Return the HTTP status and the body for a POST."""
        raise NotImplementedError

    def __enter__(self):
        self._server = _Server((ADDRESS, self.port), _Handler)
        self._server.experiment = self
        self._thread = threading.Thread(target=self._server.serve_forever, kwargs={"poll_interval": 0.05})
        self._thread.start()
        return self

    def __exit__(self, *_: object) -> None:
        self.stop()

    def stop(self) -> None:
        self._server.shutdown()
        self._server.server_close()
        self._thread.join()


class _Server(http.server.ThreadingHTTPServer):
    experiment: Experiment

    def server_bind(self) -> None:
        self.socket.bind(self.server_address)  # without looking up the address's name

    def finish_request(self, request, client_address) -> None:
        with self.experiment._tls.wrap_socket(
            request, server_side=True, do_handshake_on_connect=False
        ) as tls:
            try:
                tls.do_handshake()
            except ssl.SSLError:
                # Closing with unread data would reset the connection before the client has read the alert.
                tls.shutdown(1)
                while tls.recv(4096):
                    pass
                return
            super().finish_request(tls, client_address)

    def handle_error(self, request, client_address) -> None:
        if not isinstance(sys.exception(), OSError):  # pilots get killed in the middle of requests
            super().handle_error(request, client_address)


class _Handler(http.server.BaseHTTPRequestHandler):
    server: _Server

    def do_GET(self) -> None:
        file = self.server.experiment.files.get(self.path)
        self._send(404 if file is None else 200, file or b"")

    def do_POST(self) -> None:
        experiment = self.server.experiment
        body = self.rfile.read(int(self.headers.get("Content-Length", 0)))
        if experiment.is_overloaded:
            self._send(503, b"<html>Service Unavailable</html>")
            return
        with experiment._lock:
            status, answer = experiment.answer(Request(self.path, self.headers, body, self._login()))
        self._send(status, answer)

    def _login(self) -> str:
        if given := self.headers.get("Authorization"):
            return "token" if given == f"Bearer {self.server.experiment.token}" else ""
        return "proxy" if self.connection.getpeercert() else ""

    def _send(self, status: int, body: bytes) -> None:
        self.send_response(status)
        self.send_header("Content-Length", str(len(body)))
        self.end_headers()
        self.wfile.write(body)

    def log_message(self, *_words: object) -> None:
        """Say nothing."""
