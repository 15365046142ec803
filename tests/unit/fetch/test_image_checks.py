"""CernVM's image signatures, and every way in which their check can fail."""

from __future__ import annotations

import base64
import json
import sys
from dataclasses import dataclass
from datetime import UTC, datetime, timedelta
from shlex import quote

import pytest
from cryptography import x509
from cryptography.hazmat.primitives import hashes, serialization
from cryptography.hazmat.primitives.asymmetric import padding, rsa
from cryptography.x509.oid import NameOID

from tests import wording
from tests.unit.fetch.image_samples import raw_image
from vacnet.fetch.image_checks import BLOCK_BYTES, check_signature
from vacnet.machines.driver import UnavailableError

NOW = datetime.now(UTC)
PATTERN = r"/CN=cvm-sign01\.cern\.ch$"
BODY = raw_image(100_000)


@dataclass
class Holder:
    """A certificate and its key."""

    certificate: x509.Certificate
    key: rsa.RSAPrivateKey

    def pem(self):
        return self.certificate.public_bytes(serialization.Encoding.PEM)


def name(common):
    parts = (
        (NameOID.DOMAIN_COMPONENT, "ch"),
        (NameOID.DOMAIN_COMPONENT, "cern"),
        (NameOID.COMMON_NAME, common),
    )
    return x509.Name([x509.NameAttribute(kind, value) for kind, value in parts])


def made(common, by=None, *, authority=False, days=30):
    key = rsa.generate_private_key(public_exponent=65537, key_size=2048)
    issuer = by.certificate.subject if by else name(common)
    builder = x509.CertificateBuilder().subject_name(name(common)).issuer_name(issuer)
    builder = builder.public_key(key.public_key()).serial_number(x509.random_serial_number())
    builder = builder.not_valid_before(NOW - timedelta(days=90)).not_valid_after(NOW + timedelta(days=days))
    builder = builder.add_extension(x509.BasicConstraints(ca=authority, path_length=None), critical=True)
    return Holder(builder.sign(by.key if by else key, hashes.SHA256()), key)


ROOT = made("Example Root", authority=True)
MIDDLE = made("Example Grid", ROOT, authority=True)
SIGNER = made("cvm-sign01.cern.ch", MIDDLE)


def signed(path, by=SIGNER, body=BODY, *, broken_json=False):
    """Write a signed image as CernVM does it."""
    description = json.dumps({"ucernvm-version": "2.0-1.cernvm.x86_64"}).encode().ljust(BLOCK_BYTES, b"\0")
    signature = by.key.sign(body + description, padding.PKCS1v15(), hashes.SHA256())
    block = json.dumps(
        {
            "certificate": base64.b64encode(by.pem()).decode(),
            "signature": base64.b64encode(signature).decode(),
        }
    )
    block = block.replace(", ", "\n") if broken_json else block
    path.write_bytes(body + description + block.encode().ljust(BLOCK_BYTES, b"\0"))
    return path


@pytest.fixture
def authorities(tmp_path):
    home = tmp_path / "authorities"
    home.mkdir()
    (home / "root.pem").write_bytes(ROOT.pem())
    (home / "4d2a0eb1.0").write_bytes(MIDDLE.pem())
    (home / "broken.pem").write_bytes(b"no certificate")
    return home


def test_an_image_with_a_matching_signer_is_accepted(tmp_path, authorities):
    check_signature(signed(tmp_path / "disk"), PATTERN, authorities)
    check_signature(signed(tmp_path / "real", broken_json=True), PATTERN, authorities)


def refused(path, authorities, pattern=PATTERN):
    """Return the code of the refusal, after checking its wording."""
    with pytest.raises(UnavailableError) as refusal:
        check_signature(path, pattern, authorities)
    wording.check(refusal.value, hide=[quote(sys.executable)])
    return refusal.value.problem.code


def test_one_byte_changed_is_seen(tmp_path, authorities):
    image = signed(tmp_path / "disk")
    body = bytearray(image.read_bytes())
    body[70_000] ^= 1
    image.write_bytes(body)
    assert refused(image, authorities) == "signature.invalid"


def test_an_image_without_a_signature_is_refused(tmp_path, authorities):
    image = tmp_path / "disk"
    image.write_bytes(BODY)
    assert refused(image, authorities) == "signature.missing"
    image.write_bytes(b"short")
    assert refused(image, authorities) == "signature.missing"


def test_another_signer_is_refused(tmp_path, authorities):
    image = signed(tmp_path / "disk", made("somebody.cern.ch", MIDDLE))
    assert refused(image, authorities) == "signature.wrong-signer"


@pytest.mark.parametrize(
    ("signer", "code"),
    [
        (made("cvm-sign01.cern.ch"), "signature.untrusted"),
        (made("cvm-sign01.cern.ch", made("Example Grid", authority=True)), "signature.untrusted"),
        (made("cvm-sign01.cern.ch", made("plain.cern.ch", MIDDLE)), "signature.untrusted"),
        (made("cvm-sign01.cern.ch", MIDDLE, days=-1), "signature.expired"),
    ],
    ids=["by himself", "by an authority of the same name", "by no authority", "out of date"],
)
def test_a_name_that_nobody_vouches_for_is_refused(tmp_path, authorities, signer, code):
    assert refused(signed(tmp_path / "disk", signer), authorities) == code


def test_without_authorities_nobody_is_trusted(tmp_path):
    assert refused(signed(tmp_path / "disk"), tmp_path / "none") == "signature.untrusted"


def test_an_invalid_pattern_is_reported(tmp_path, authorities):
    assert refused(signed(tmp_path / "disk"), authorities, "(") == "signature.bad-pattern"


def test_without_the_library_no_image_counts_as_signed(tmp_path, authorities, monkeypatch):
    image = signed(tmp_path / "disk")
    monkeypatch.setitem(sys.modules, "cryptography", None)
    assert refused(image, authorities) == "cryptography.missing"
