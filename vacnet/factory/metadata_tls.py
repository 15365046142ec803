"""TLS for the port at which the servers of a cloud report. The same port goes on speaking plain HTTP.

So a site opens no further port, and servers that know only plain HTTP keep working. The first byte of a
connection tells the two apart (RFC 8446 section 5.1).

The factory makes its own key. A server gets the digest of the public half in its user_data and accepts no
other, so there is no authority, no name to match and no date to expire (curl's `--pinnedpubkey`).
"""

from __future__ import annotations

import asyncio
import base64
import datetime as dt
import hashlib
import ssl
from collections.abc import Callable, Iterable
from contextlib import suppress
from pathlib import Path

import msgspec

from vacnet.disk import write_atomically
from vacnet.machines.driver import UnavailableError
from vacnet.paths import exists
from vacnet.ports import REQUEST_BYTES, Connection

KEY_FILE = "metadata-key.pem"
"""In the state directory: the private key and its certificate."""
_HANDSHAKE = 0x16
_NO_END = dt.datetime(9999, 12, 31, 23, 59, 59, tzinfo=dt.UTC)
"""RFC 5280 section 4.1.2.5."""


class TlsKey(msgspec.Struct, frozen=True):
    """The factory's key, ready for use."""

    context: ssl.SSLContext
    pin: str
    """The digest of the public key, as curl takes it."""


def load_key(file: Path) -> TlsKey:
    """Read the factory's key, and create it first if there is none. Blocks.

    Raises:
        UnavailableError: the file cannot be written or read, or is damaged.
    """
    from cryptography import x509  # late: most factories never need it
    from cryptography.hazmat.primitives.serialization import Encoding, PublicFormat

    context = ssl.SSLContext(ssl.PROTOCOL_TLS_SERVER)
    context.options |= ssl.OP_NO_RENEGOTIATION | ssl.OP_NO_TICKET
    context.num_tickets = 0  # each request is a new run of curl
    try:
        if not exists(file):
            write_atomically(file, _new_key(), 0o600, durable=True)
        context.load_cert_chain(file, password="")
        public = x509.load_pem_x509_certificate(file.read_bytes()).public_key()
    except (ssl.SSLError, ValueError):
        remedy = "restore it, or remove it and stop the running servers, which accept no other key"
        raise UnavailableError("metadata.key-damaged", f"the TLS key {file} is damaged", remedy) from None
    except OSError as error:
        text = f"the TLS key {file} cannot be used ({error.strerror})"
        raise UnavailableError("metadata.key-unusable", text, "check that file and its disk") from None
    digest = hashlib.sha256(public.public_bytes(Encoding.DER, PublicFormat.SubjectPublicKeyInfo)).digest()
    return TlsKey(context, f"sha256//{base64.b64encode(digest).decode()}")


def _new_key() -> bytes:
    from cryptography import x509
    from cryptography.hazmat.primitives import hashes
    from cryptography.hazmat.primitives.asymmetric import ec
    from cryptography.hazmat.primitives.serialization import Encoding, NoEncryption, PrivateFormat

    key = ec.generate_private_key(ec.SECP256R1())
    name = x509.Name.from_rfc4514_string("CN=vacnet")
    begins = dt.datetime.fromtimestamp(0, dt.UTC)
    builder = x509.CertificateBuilder(name, name, key.public_key(), x509.random_serial_number())
    certificate = builder.not_valid_before(begins).not_valid_after(_NO_END).sign(key, hashes.SHA256())
    private = key.private_bytes(Encoding.PEM, PrivateFormat.PKCS8, NoEncryption())
    return private + certificate.public_bytes(Encoding.PEM)


class OptionalTls(asyncio.BufferedProtocol, asyncio.Transport):
    """Stands between a socket and its `Connection`, and speaks TLS if the client begins with it.

    asyncio's own TLS would have to be chosen before the first byte, and would hide a connection from the
    bounds of `vacnet.ports` until its handshake is over.
    """

    _raw: asyncio.Transport

    def __init__(self, key: Callable[[], TlsKey | None], connection: Connection) -> None:
        super().__init__()
        self._key = key
        self._connection = connection
        self._is_new = True
        self._is_paused = False
        self._tls: ssl.SSLObject | None = None
        self._incoming = ssl.MemoryBIO()
        self._outgoing = ssl.MemoryBIO()
        self._buffer = memoryview(b"")
        self._handshake_bytes = 0

    # --- from the socket --------------------------------------------------------------------------------

    def connection_made(self, transport: asyncio.BaseTransport) -> None:
        assert isinstance(transport, asyncio.Transport)  # noqa: S101 (it is a stream socket)
        self._raw = transport
        self._connection.connection_made(self)

    def get_buffer(self, sizehint: int) -> memoryview:
        self._buffer = self._connection.get_buffer(sizehint)
        return self._buffer

    def buffer_updated(self, nbytes: int) -> None:
        if self._is_new and self._buffer[0] == _HANDSHAKE and (key := self._key()):
            self._tls = key.context.wrap_bio(self._incoming, self._outgoing, server_side=True)
        self._is_new = False
        if self._tls is None:
            self._connection.buffer_updated(nbytes)
            return
        self._incoming.write(self._buffer[:nbytes])
        self._decrypt()
        # Only now, because the request may arrive together with the end of the handshake.
        if not self._tls.version() and not self._raw.is_closing():
            self._handshake_bytes += nbytes
            if self._handshake_bytes > REQUEST_BYTES:
                self._connection.abort()

    def _decrypt(self) -> None:
        """Pass on what has arrived, for as long as the connection takes it."""
        while self._tls and not self._is_paused and not self._raw.is_closing():
            buffer = self._connection.get_buffer(-1)
            try:
                data = self._tls.read(len(buffer))
            except ssl.SSLWantReadError:
                self._flush()
                return
            except ssl.SSLError:
                data = b""
            if data:
                buffer[: len(data)] = data
                self._connection.buffer_updated(len(data))
            else:
                self.close()

    def connection_lost(self, exc: Exception | None) -> None:
        self._connection.connection_lost(exc)

    def pause_writing(self) -> None:
        self._connection.pause_writing()

    def resume_writing(self) -> None:
        self._connection.resume_writing()

    # --- from the connection ----------------------------------------------------------------------------

    def write(self, data: bytes | bytearray | memoryview) -> None:
        if self._tls is None:
            self._raw.write(data)
        elif data and not self._raw.is_closing():
            self._tls.write(data)
            self._flush()

    def writelines(self, list_of_data: Iterable[bytes | bytearray | memoryview]) -> None:
        self.write(b"".join(list_of_data))

    def _flush(self) -> None:
        if self._outgoing.pending:
            self._raw.write(self._outgoing.read())

    def pause_reading(self) -> None:
        self._is_paused = True
        self._raw.pause_reading()

    def resume_reading(self) -> None:
        if self._is_paused:
            self._is_paused = False
            self._raw.resume_reading()
            asyncio.get_running_loop().call_soon(self._decrypt)

    def close(self) -> None:
        if self._tls and not self._raw.is_closing():
            with suppress(ssl.SSLError):  # we do not wait for the client to close too
                self._tls.unwrap()
            self._flush()
        self._raw.close()

    def abort(self) -> None:
        self._raw.abort()

    def is_closing(self) -> bool:
        return self._raw.is_closing()

    def get_protocol(self) -> Connection:
        return self._connection

    def get_extra_info(self, name: str, default: object = None) -> object:
        return self._tls if name == "ssl_object" else self._raw.get_extra_info(name, default)
