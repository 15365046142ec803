"""Proxies of the site's certificate: other software takes them, and none is made that would end too soon."""

import shutil
import subprocess
import sys
import time

import pytest
from cryptography import x509
from msgspec import structs

from tests.unit.fetch.certificates import write_site
from tests.unit.fetch.fetch_samples import raises, record
from vacnet.config.model import Target
from vacnet.drivers.base import HangSafeReader
from vacnet.fetch.credentials import CredentialSource
from vacnet.fetch.x509_proxy import make_proxy, read_signer

HOUR = 3600


@pytest.fixture
def target(tmp_path):
    return Target(
        name="vo-a",
        user_data="x",
        user_data_proxy=True,
        max_wallclock_seconds=HOUR,
        files_directory=str(tmp_path / "files"),
    )


def _verify(tmp_path, proxy, *options):
    (tmp_path / "proxy.pem").write_bytes(proxy)
    words = ["openssl", "verify", *options, "-CAfile", "ca.pem", "-untrusted", "proxy.pem", "proxy.pem"]
    return subprocess.run(words, cwd=tmp_path, capture_output=True, text=True, check=False)


@pytest.mark.medium
@pytest.mark.skipif(not shutil.which("openssl"), reason="openssl judges the proxy")
@pytest.mark.parametrize("curve", [False, True])
def test_openssl_takes_it_for_a_proxy_and_for_nothing_else(tmp_path, target, curve):
    write_site(tmp_path, curve=curve)
    until = int(time.time()) + HOUR
    proxy = make_proxy(read_signer(target, until), until, legacy=False)
    assert _verify(tmp_path, proxy, "-allow_proxy_certs").stdout == "proxy.pem: OK\n"
    assert "proxy certificates not allowed" in _verify(tmp_path, proxy).stderr


def test_it_is_limited_and_ends_with_its_machine(tmp_path, target):
    write_site(tmp_path)
    until = int(time.time()) + HOUR
    proxy = make_proxy(read_signer(target, until), until, legacy=False)
    made, own = x509.load_pem_x509_certificates(proxy)
    assert made.not_valid_after_utc.timestamp() == until
    assert made.issuer == own.subject
    assert list(made.subject)[:-1] == list(own.subject)
    assert made.public_key().key_size == 2048
    info = made.extensions.get_extension_for_oid(x509.ObjectIdentifier("1.3.6.1.5.5.7.1.14"))
    assert info.critical
    assert b"-----BEGIN RSA PRIVATE KEY-----" in proxy
    assert (tmp_path / "x509key.pem").read_bytes() not in proxy


def test_a_legacy_proxy_is_recognised_by_its_name(tmp_path, target):
    write_site(tmp_path)
    until = int(time.time()) + HOUR
    made = x509.load_pem_x509_certificate(make_proxy(read_signer(target, until), until, legacy=True))
    assert list(made.subject)[-1].value == "limited proxy"
    assert [one.oid._name for one in made.extensions] == ["keyUsage"]


async def _refusal(target):
    """Return the code of the problem with a target's credentials, if any, after checking its wording."""
    problem = (await CredentialSource(HangSafeReader()).check(target)).error
    if problem:
        record(problem, r"\d{4}-\d\d-\d\d \d\d:\d\d")
    return problem and problem.code


@pytest.mark.parametrize(
    ("site", "code"),
    [
        ({}, None),
        ({"ends": HOUR - 60}, "x509.expires-soon"),
        ({"ends": -60}, "x509.expired"),
        ({"begins": 600}, "x509.not-yet-valid"),
        ({"password": b"secret"}, "x509.key-encrypted"),
    ],
)
async def test_no_machine_starts_that_its_certificate_would_not_outlive(tmp_path, target, site, code):
    write_site(tmp_path, **site)
    assert await _refusal(target) == code


def _swap_key(tmp_path):
    write_site(tmp_path / "other")
    (tmp_path / "other" / "x509key.pem").replace(tmp_path / "x509key.pem")


@pytest.mark.parametrize(
    ("spoil", "code"),
    [
        (lambda path: (path / "x509cert.pem").unlink(), "x509.unreadable"),
        (lambda path: (path / "x509key.pem").unlink(), "x509.unreadable"),
        (lambda path: (path / "x509cert.pem").write_text("hello"), "x509.bad-certificate"),
        (lambda path: (path / "x509key.pem").write_text("hello"), "x509.bad-key"),
        (_swap_key, "x509.key-mismatch"),
    ],
)
async def test_bad_files_are_reported_with_their_paths(tmp_path, target, spoil, code):
    write_site(tmp_path)
    spoil(tmp_path)
    assert await _refusal(target) == code


async def test_another_place_may_hold_both_in_one_file(tmp_path, target):
    write_site(tmp_path / "there")
    both = tmp_path / "both.pem"
    both.write_bytes(
        b"".join((tmp_path / "there" / name).read_bytes() for name in ("x509cert.pem", "x509key.pem"))
    )
    assert await _refusal(structs.replace(target, user_data_proxy_cert=str(both))) is None


async def test_a_key_that_a_pipe_could_name_for_its_user_data_is_refused(tmp_path, target):
    write_site(tmp_path / "files")
    inside = structs.replace(target, user_data_proxy_cert=str(tmp_path / "files/x509cert.pem"))
    assert await _refusal(inside) == "x509.key-exposed"


async def test_the_package_that_it_takes_is_named(tmp_path, target, monkeypatch):
    write_site(tmp_path)
    monkeypatch.setitem(sys.modules, "cryptography", None)
    with raises("cryptography.missing") as caught:
        read_signer(target, time.time())
    assert sys.executable in caught.value.problem.remedy


@pytest.mark.parametrize(
    ("options", "is_made"),
    [
        ({}, True),
        ({"user_data_proxy": False}, False),
        ({"user_data": ""}, False),
        ({"user_data_files": {"x509_proxy": "/p.pem"}}, False),
        ({"user_data_options": {"x509_proxy": "text"}}, False),
    ],
)
def test_no_proxy_is_made_if_the_site_has_its_own_or_none_is_wanted(target, options, is_made):
    assert structs.replace(target, **options).needs_proxy is is_made
