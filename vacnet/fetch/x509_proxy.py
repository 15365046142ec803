"""Creates X.509 proxies for machines: short-lived certificates signed with the site's own certificate.

Until its deadline, a machine can use its proxy to act for the site, but not to start jobs (the limited
policy). The site's key never leaves the host. It must be outside `files_directory`, because pipes can insert
any file from there into user_data.

Sources: RFC 3820; the limited policy is the Globus Toolkit's. HSF-TN-2016-04 has the pattern in user_data.
"""

from __future__ import annotations

import secrets
import shlex
import time
from datetime import UTC, datetime
from pathlib import Path
from typing import TYPE_CHECKING

import msgspec

from vacnet.config.model import Target
from vacnet.fetch.fetcher import format_utc
from vacnet.fetch.http import read_file
from vacnet.fetch.image_checks import check_cryptography
from vacnet.machines.driver import UnavailableError

if TYPE_CHECKING:
    from cryptography.hazmat.primitives.asymmetric.ec import EllipticCurvePrivateKey
    from cryptography.hazmat.primitives.asymmetric.rsa import RSAPrivateKey
    from cryptography.x509 import Certificate, KeyUsage, Name

CERTIFICATE = "x509cert.pem"
KEY = "x509key.pem"
"""The default file names, as in Vac."""
FILE_BYTES_MAX = 1 << 20
KEY_BITS = 2048
EXPONENT = 65_537
CLOCK_SKEW_SECONDS = 300
"""Proxies are valid from this long ago, because other sites' clocks may be behind."""

_PROXY_CERT_INFO = "1.3.6.1.5.5.7.1.14"
_LIMITED_POLICY = bytes.fromhex("300f300d060b2b060104019b5001010109")
"""ProxyCertInfo in DER, without a path length and with policy 1.3.6.1.4.1.3536.1.1.1.9."""


class Signer(msgspec.Struct, frozen=True):
    """The site's certificate with its chain, and its key."""

    certificates: tuple[Certificate, ...]
    key: RSAPrivateKey | EllipticCurvePrivateKey


def signer_paths(target: Target) -> tuple[Path, Path]:
    """Return the paths of the certificate and the key for a target's proxies."""
    parent = Path(target.files_directory).parent
    certificate = target.user_data_proxy_cert or parent / CERTIFICATE
    return Path(certificate), Path(target.user_data_proxy_key or target.user_data_proxy_cert or parent / KEY)


def read_signer(target: Target, until_wall: float) -> Signer:
    """Read the certificate and the key for a target's proxies, and check that they are valid. Blocks.

    Raises:
        UnavailableError: they are missing, invalid, or expire before `until_wall`.
    """
    if problem := check_cryptography("user_data_proxy"):
        raise UnavailableError(problem)
    certificate_path, key_path = signer_paths(target)
    if key_path.resolve().is_relative_to(Path(target.files_directory).resolve()):
        is_one_file = target.user_data_proxy_cert and not target.user_data_proxy_key
        option = "user_data_proxy_cert" if is_one_file else "user_data_proxy_key"
        raise UnavailableError(
            "x509.key-exposed",
            f"{key_path} is in files_directory, so a pipe could pass it to machines as user_data",
            f"move it elsewhere and set {option} to its new path",
        )
    certificates = _read_certificates(certificate_path)
    _check_times(certificate_path, certificates, until_wall)
    key = _read_key(key_path)
    if key.public_key() != certificates[0].public_key():
        raise UnavailableError(
            "x509.key-mismatch",
            f"{key_path} does not match the first certificate in {certificate_path}",
            "replace one of them",
        )
    return Signer(certificates, key)


def _read(path: Path, what: str) -> bytes:
    try:
        return read_file(path, FILE_BYTES_MAX)
    except UnavailableError as error:
        raise UnavailableError(
            "x509.unreadable",
            f"user_data_proxy is true, but the {what} {path} cannot be used ({error})",
            f"put a {what} there that the factory's user can read, or set "
            f"user_data_proxy_{'cert' if what == 'certificate' else 'key'} to another path",
        ) from None


def _read_certificates(path: Path) -> tuple[Certificate, ...]:
    from cryptography import x509  # late: few targets need it

    try:
        return tuple(x509.load_pem_x509_certificates(_read(path, "certificate")))
    except ValueError:
        raise UnavailableError(
            "x509.bad-certificate", f"{path} contains no readable certificate", "expected PEM format"
        ) from None


def _read_key(path: Path) -> RSAPrivateKey | EllipticCurvePrivateKey:
    from cryptography.hazmat.primitives.asymmetric import ec, rsa
    from cryptography.hazmat.primitives.serialization import load_pem_private_key

    try:
        # The key is compared with its certificate instead, which is a thousand times faster.
        key = load_pem_private_key(_read(path, "key"), None, unsafe_skip_rsa_key_validation=True)
    except TypeError:
        file = shlex.quote(str(path))
        copy = shlex.quote(f"{path}.key")
        raise UnavailableError(
            "x509.key-encrypted",
            f"the key {path} is password-protected",
            f"run `openssl pkey -in {file} -out {copy}` to decrypt it, and set user_data_proxy_key to "
            f"{path}.key",
        ) from None
    except ValueError:
        raise UnavailableError(
            "x509.bad-key",
            f"{path} contains no readable PEM key",
            "put the key there, or set user_data_proxy_key to the key's path",
        ) from None
    if not isinstance(key, rsa.RSAPrivateKey | ec.EllipticCurvePrivateKey):
        raise UnavailableError(
            "x509.key-type", f"the key in {path} must be RSA or EC", "replace it and its certificate"
        )
    return key


def _check_times(path: Path, certificates: tuple[Certificate, ...], until_wall: float) -> None:
    """Make sure that all certificates are valid from now until `until_wall`."""
    not_before = max(one.not_valid_before_utc for one in certificates).timestamp()
    not_after = min(one.not_valid_after_utc for one in certificates).timestamp()
    if not_before > time.time():
        raise UnavailableError(
            "x509.not-yet-valid",
            f"{path} is not valid until {format_utc(not_before)}",
            "check this host's clock, or wait",
        )
    if not_after <= time.time():
        raise UnavailableError(
            "x509.expired", f"{path} expired on {format_utc(not_after)}", "renew the certificate"
        )
    if not_after < until_wall:
        raise UnavailableError(
            "x509.expires-soon",
            f"{path} expires on {format_utc(not_after)}, before the deadline of a machine that starts now",
            "renew the certificate, or lower max_wallclock_seconds",
        )


def make_proxy(signer: Signer, until_wall: int, *, legacy: bool) -> bytes:
    """Create a proxy as one PEM file with its certificate, its key and the certificate chain.

    This takes about 0.1 s of CPU time.

    Args:
        signer: the site's certificate and key.
        until_wall: when the proxy expires, in Unix seconds.
        legacy: use the format from before RFC 3820, in which only the name shows that this is a proxy.
    """
    from cryptography import x509
    from cryptography.hazmat.primitives import hashes, serialization
    from cryptography.hazmat.primitives.asymmetric import rsa

    key = rsa.generate_private_key(EXPONENT, KEY_BITS)
    issuer = signer.certificates[0]
    serial = secrets.randbits(63) + 1
    not_before = max(issuer.not_valid_before_utc.timestamp(), time.time() - CLOCK_SKEW_SECONDS)
    builder = (
        x509.CertificateBuilder()
        .issuer_name(issuer.subject)
        .subject_name(_with_common_name(issuer.subject, "limited proxy" if legacy else str(serial)))
        .public_key(key.public_key())
        .serial_number(serial)
        .not_valid_before(datetime.fromtimestamp(int(not_before), UTC))
        .not_valid_after(datetime.fromtimestamp(until_wall, UTC))
        .add_extension(_key_usage(), critical=True)
    )
    if not legacy:
        info = x509.UnrecognizedExtension(x509.ObjectIdentifier(_PROXY_CERT_INFO), _LIMITED_POLICY)
        builder = builder.add_extension(info, critical=True)
    pem = serialization.Encoding.PEM
    proxy = builder.sign(signer.key, hashes.SHA256())
    plain_key = key.private_bytes(
        pem, serialization.PrivateFormat.TraditionalOpenSSL, serialization.NoEncryption()
    )
    chain = [one.public_bytes(pem) for one in signer.certificates]
    return b"".join((proxy.public_bytes(pem), plain_key, *chain))


def _with_common_name(name: Name, common_name: str) -> Name:
    """Append a common name to a name, as proxies require."""
    from cryptography import x509

    part = x509.NameAttribute(x509.NameOID.COMMON_NAME, common_name)
    return x509.Name([*name.rdns, x509.RelativeDistinguishedName([part])])


def _key_usage() -> KeyUsage:
    from cryptography import x509

    others = ("content_commitment", "data_encipherment", "key_agreement", "key_cert_sign", "crl_sign")
    return x509.KeyUsage(
        digital_signature=True,
        key_encipherment=True,
        **dict.fromkeys((*others, "encipher_only", "decipher_only"), False),
    )
