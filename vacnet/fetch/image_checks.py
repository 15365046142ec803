"""Checks images for virtual machines: their format, digests and signature.

The format is determined from the content, not from file names or HTTP headers. Qcow2 images that refer to
other files (a backing file or an external data file) are refused. Otherwise their publisher could choose a
file on this host for a machine to read. (QEMU docs/interop/qcow2.txt; ECMA-119 section 8; UEFI section 5;
ext4's super block.)

CernVM appends signatures to its images. The last 64 KiB are two blocks of JSON, each padded with zero bytes
to 32 KiB: the first describes the image, and the second contains `certificate` (PEM) and `signature`, both in
base64. Everything except the last 32 KiB is signed with RSA, PKCS #1 v1.5 and SHA-256 (RFC 8017 section 8.2).

The signature is checked first, then the certificate chain (RFC 5280 section 6.1), and the signer's name last.
So `image_signing_dn`, a regular expression that may come from outside, is only matched against names that a
trusted CA has certified.
"""

from __future__ import annotations

import base64
import binascii
import hashlib
import re
import sys
import threading
from collections.abc import Hashable, Iterator
from contextlib import contextmanager
from datetime import UTC, datetime
from functools import lru_cache
from io import BufferedReader
from pathlib import Path
from shlex import quote
from typing import TYPE_CHECKING
from weakref import WeakValueDictionary

from vacnet.config.model import Target
from vacnet.drivers.libvirt.disks import qcow2_bytes
from vacnet.fetch.files import open_regular
from vacnet.machines.driver import DiskImage, ImageFormat, UnavailableError
from vacnet.problems import Problem

if TYPE_CHECKING:
    from cryptography.x509 import Certificate, Name


RESULTS_MAX = 1000
"""More than all targets of a factory need."""

_locks = WeakValueDictionary[Path, threading.Lock]()


def check_image(target: Target, path: Path, sha256: str = "") -> DiskImage:
    """Check an image's format, digests and signature. `sha256` is its digest, if that is known. Blocks.

    Results are cached, so an image is read only once, even if many machines need it at the same time. Local
    files are recognised by their inode, size and modification time.

    Raises:
        UnavailableError: the target must not use the image.
    """
    image = inspect_image(path)
    with _locks.setdefault(path, threading.Lock()):
        status = path.stat()
        version = sha256 or (status.st_dev, status.st_ino, status.st_size, status.st_mtime_ns)
        if target.image_sha256:
            _compare_digest("SHA-256", sha256 or _digest(path, version, "sha256"), target.image_sha256)
        if target.image_sha512:
            _compare_digest("SHA-512", _digest(path, version, "sha512"), target.image_sha512)
        if target.image_signing_dn:
            _check_signature_once(path, version, target.image_signing_dn)
    return image


@lru_cache(RESULTS_MAX)
def _digest(path: Path, _version: Hashable, algorithm: str) -> str:
    with _open_image(path) as file:
        return hashlib.file_digest(file, algorithm).hexdigest()


@lru_cache(RESULTS_MAX)
def _check_signature_once(path: Path, _version: Hashable, pattern: str) -> None:
    check_signature(path, pattern, AUTHORITIES)


@contextmanager
def _open_image(path: Path) -> Iterator[BufferedReader]:
    try:
        with open_regular(path) as file:
            yield file
    except OSError as error:
        raise UnavailableError("image.unreadable", f"the image cannot be read: {error.strerror}") from None


def _compare_digest(algorithm: str, actual: str, expected: str) -> None:
    if actual != expected:
        option = f"image_{algorithm.replace('-', '').lower()}"
        raise UnavailableError(
            "image.wrong-digest",
            f"the image's {algorithm} is {actual}, which does not match {option}",
            f"correct {option} or replace the image",
        )


# --- format -----------------------------------------------------------------------------------------

HEAD_BYTES = 36 << 10
"""Enough for all magic numbers; a CD-ROM's is the last, after 32 KiB."""

MAGIC_NUMBERS: tuple[tuple[int, bytes, ImageFormat], ...] = (
    (0, b"QFI\xfb", ImageFormat.QCOW2),
    (32769, b"CD001", ImageFormat.ISO),
    (512, b"EFI PART", ImageFormat.RAW),
    (510, b"\x55\xaa", ImageFormat.RAW),
    (1080, b"\x53\xef", ImageFormat.RAW),
)
"""Offset, bytes, format. ISO comes before RAW, because some CD-ROM images also have a boot sector."""

COMPRESSED: tuple[tuple[bytes, str], ...] = (
    (b"\x1f\x8b", "gzip"),
    (b"\xfd7zXZ\x00", "xz"),
    (b"\x28\xb5\x2f\xfd", "zstd"),
    (b"BZh", "bzip2"),
    (b"PK\x03\x04", "zip"),
)
FOREIGN_DISKS: tuple[tuple[bytes, str], ...] = (
    (b"KDMV", "VMDK"),
    (b"conectix", "VHD"),
    (b"vhdxfile", "VHDX"),
    (b"<<<", "VDI"),
)
PAGES: tuple[tuple[bytes, str], ...] = ((b"<", "an HTML or XML page"), (b"{", "JSON"))
"""Error pages, which servers often return instead of an image."""


def inspect_image(path: Path) -> DiskImage:
    """Determine an image's format and size. Blocks while it reads 36 KiB.

    Raises:
        UnavailableError: the file cannot be read, or is not an image that machines can use.
    """
    with _open_image(path) as file:
        head = file.read(HEAD_BYTES)
    found = next((kind for at, magic, kind in MAGIC_NUMBERS if head[at : at + len(magic)] == magic), None)
    if found is None:
        raise UnavailableError(_format_problem(head))
    if found is ImageFormat.QCOW2:
        qcow2_bytes(head)  # refuses images that refer to other files
    return DiskImage(path, found, path.stat().st_size)


def _format_problem(head: bytes) -> Problem:
    """Explain what a file is that is not an image."""
    if compressor := _identify(head, COMPRESSED):
        return Problem(
            "image.compressed", f"the image is compressed with {compressor}", "use an uncompressed image"
        )
    if kind := _identify(head, FOREIGN_DISKS):
        return Problem(
            "image.foreign-format",
            f"the image is a {kind} disk, which vacnet does not support",
            "convert it with `qemu-img convert -O qcow2 IMAGE NEW_IMAGE`",
        )
    page = _identify(head.lstrip(), PAGES)
    text = f"the file is {page}, not a disk image" if page else "the file is not a disk image"
    remedy = "expected a qcow2 image, an ISO image or a raw disk with a boot sector"
    return Problem("image.not-a-disk", text if head else "the file is empty", remedy)


def _identify(head: bytes, names: tuple[tuple[bytes, str], ...]) -> str:
    return next((name for magic, name in names if head.startswith(magic)), "")


# --- signature --------------------------------------------------------------------------------------

AUTHORITIES = Path("/etc/grid-security/certificates")
"""Where grid sites store trusted CA certificates (IGTF)."""
BLOCK_BYTES = 32 << 10
CHAIN_MAX = 5
AUTHORITY_BYTES_MAX = 1 << 20
CHUNK_BYTES = 1 << 20

# Not parsed as JSON, because real images contain invalid JSON: the comma between the two values is missing.
_VALUE = r'"%s"\s*:\s*"([A-Za-z0-9+/=\\n\s]+)"'


def check_cryptography(option: str) -> Problem | None:
    """Check that the library is there, which `option` needs: a clone may have been pulled without it."""
    try:
        import cryptography  # noqa: F401 (only checks whether it is installed)
    except ImportError:
        # This command works in every environment, such as that of a clone or of a distribution's package.
        remedy = f"run `{quote(sys.executable)} -m pip install cryptography`"
        return Problem("cryptography.missing", f"{option} needs the Python package cryptography", remedy)
    return None


def check_signature(path: Path, pattern: str, authorities: Path) -> None:
    """Make sure that an image was signed by the right person. Blocks while it reads the whole image.

    Args:
        path: the image.
        pattern: regular expression to search for in the signer's name, ``/DC=ch/.../CN=...``.
        authorities: directory of trusted CA certificates.

    Raises:
        UnavailableError: the signature is missing, invalid or from somebody else, or cannot be checked.
    """
    if problem := check_cryptography("image_signing_dn"):
        raise UnavailableError(problem)
    from cryptography import x509  # late: few targets need it

    certificate_pem, signature, digest = _read_signature(path)
    try:
        signer = x509.load_pem_x509_certificate(certificate_pem)
    except ValueError:
        raise UnavailableError(
            "signature.bad-certificate",
            "the certificate in the image's signature cannot be read",
            "replace the image",
        ) from None
    _verify(signer, signature, digest)
    _check_chain(signer, authorities)
    name = _format_name(signer.subject)
    try:
        matches = re.search(pattern, name) is not None
    except re.error:
        raise UnavailableError(
            "signature.bad-pattern",
            f"image_signing_dn = {pattern} is not a valid regular expression",
            "correct it",
        ) from None
    if not matches:
        raise UnavailableError(
            "signature.wrong-signer",
            f"the image was signed by {name}, which does not match image_signing_dn = {pattern}",
            "correct image_signing_dn or replace the image",
        )


def _format_name(name: Name) -> str:
    """Format a name like OpenSSL's one-line form, ``/DC=ch/DC=cern/CN=...``, which patterns expect."""
    return "".join(f"/{part.rfc4514_attribute_name}={part.value!s}" for part in name)


def _read_signature(path: Path) -> tuple[bytes, bytes, bytes]:
    """Return the certificate, the signature, and the SHA-256 of the signed part."""
    digest = hashlib.sha256()
    with open_regular(path) as file:
        left = file.seek(0, 2) - BLOCK_BYTES
        file.seek(0)
        while left > 0 and (chunk := file.read(min(left, CHUNK_BYTES))):
            digest.update(chunk)
            left -= len(chunk)
        block = file.read(BLOCK_BYTES).rstrip(b"\x00").decode("ascii", "replace")
    found = [re.search(_VALUE % key, block) for key in ("certificate", "signature")]
    try:
        certificate, signature = (
            base64.b64decode(match[1].replace("\\n", "")) if match else b"" for match in found
        )
    except binascii.Error:
        certificate = signature = b""
    if not certificate or not signature:
        raise UnavailableError(
            "signature.missing",
            "the image has no signature, but image_signing_dn requires one",
            "use a signed image",
        )
    return certificate, signature, digest.digest()


def _verify(signer: Certificate, signature: bytes, digest: bytes) -> None:
    from cryptography.exceptions import InvalidSignature
    from cryptography.hazmat.primitives.asymmetric import padding, rsa, utils
    from cryptography.hazmat.primitives.hashes import SHA256

    key = signer.public_key()
    if not isinstance(key, rsa.RSAPublicKey):
        raise UnavailableError(
            "signature.not-rsa",
            "the image is signed, but not with an RSA key",
            "use an image with an RSA signature",
        )
    try:
        key.verify(signature, digest, padding.PKCS1v15(), utils.Prehashed(SHA256()))
    except InvalidSignature:
        raise UnavailableError(
            "signature.invalid",
            "the image's signature is not valid: the image was damaged or changed",
            "replace it",
        ) from None


def _check_chain(signer: Certificate, authorities: Path) -> None:
    """Follow the issuers up to a trusted root certificate. Each certificate must be valid now."""
    trusted = list(_load_authorities(authorities))
    certificate = signer
    for _ in range(CHAIN_MAX):
        if not _is_valid_now(certificate):
            name = _format_name(certificate.subject)
            text = f"the image's signature is not valid, because the certificate of {name}"
            if certificate.not_valid_before_utc > datetime.now(UTC):
                raise UnavailableError(
                    "signature.not-yet-valid", f"{text} is not valid yet", "check this host's clock"
                )
            remedy = "use an image whose signing certificate is still valid"
            if certificate is not signer:
                remedy = f"replace that certificate in {authorities}"
            raise UnavailableError("signature.expired", f"{text} has expired", remedy)
        issuer = next((other for other in trusted if _is_issued_by(certificate, other)), None)
        if issuer is None:
            break
        if issuer.subject == issuer.issuer:
            if _is_valid_now(issuer):
                return
            break
        certificate = issuer
    raise UnavailableError(
        "signature.untrusted",
        f"the image signer's certificate, {_format_name(signer.subject)}, cannot be traced to a valid CA in "
        f"{authorities}",
        "add its full chain of CA certificates, including the root",
    )


def _is_valid_now(certificate: Certificate) -> bool:
    return certificate.not_valid_before_utc <= datetime.now(UTC) <= certificate.not_valid_after_utc


def _is_issued_by(certificate: Certificate, issuer: Certificate) -> bool:
    """Whether `issuer` is a CA certificate and signed this one."""
    from cryptography.exceptions import InvalidSignature
    from cryptography.x509 import BasicConstraints, ExtensionNotFound

    try:
        certificate.verify_directly_issued_by(issuer)
        return issuer.extensions.get_extension_for_class(BasicConstraints).value.ca
    except (ValueError, TypeError, InvalidSignature, ExtensionNotFound):
        return False


def _load_authorities(authorities: Path) -> Iterator[Certificate]:
    from cryptography import x509

    for path in sorted({*authorities.glob("*.pem"), *authorities.glob("*.0")}):
        try:
            with open_regular(path) as file:
                yield from x509.load_pem_x509_certificates(file.read(AUTHORITY_BYTES_MAX))
        except (OSError, ValueError):
            continue
