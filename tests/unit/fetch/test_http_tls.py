"""TLS: trusted by authorities of the system and of the settings, and never left by a redirect."""

import asyncio
import contextlib
import socket
import ssl
import subprocess
import threading

import aiohttp
import pytest

from tests.left_out import leave_out
from tests.unit.fetch.fetch_samples import get, new_fetcher, raises, raises_recorded, record
from tests.unit.fetch.fetch_servers import answer, says, serving
from vacnet.fetch.http import request_problem
from vacnet.machines.driver import UnavailableError

OPENSSL_MESSAGE = r"(?<=\().*(?=\))"


def _certificate(directory, alternative_name="IP:127.0.0.1", issuer=None):
    """Make a certificate and its key. Without an issuer, it is its own authority."""
    directory.mkdir(exist_ok=True)
    certificate, key = directory / "cert.pem", directory / "key.pem"
    request = "req -x509 -newkey ec -pkeyopt ec_paramgen_curve:P-256 -nodes -days 2"
    names = ["-subj", f"/CN={directory.name}", "-addext", f"subjectAltName={alternative_name}"]
    files = ["-keyout", str(key), "-out", str(certificate)]
    if issuer:
        files += ["-CA", str(issuer[0]), "-CAkey", str(issuer[1])]
    try:
        subprocess.run(["openssl", *request.split(), *names, *files], check=True, capture_output=True)
    except FileNotFoundError:
        # Nothing in Python's library makes a certificate, and vacnet itself needs none made.
        leave_out("openssl", "it is not installed, and makes the certificate of this test")
    return certificate, key


def _hash(certificate):
    """Make the certificate's directory one of authorities, as `openssl rehash` does."""
    words = ["openssl", "x509", "-hash", "-noout", "-in", str(certificate)]
    digest = subprocess.check_output(words, text=True).strip()
    certificate.with_name(f"{digest}.0").symlink_to(certificate.name)


def _tls(certificate):
    context = ssl.SSLContext(ssl.PROTOCOL_TLS_SERVER)
    context.load_cert_chain(*certificate)
    return context


@pytest.fixture(scope="module")
def certificate(tmp_path_factory):
    return _certificate(tmp_path_factory.mktemp("tls"))


@pytest.fixture
def tls(certificate):
    return _tls(certificate)


async def test_the_authority_of_the_settings_is_trusted(cache, wall, tls, certificate):
    fetcher = new_fetcher(cache, wall, ca_file=str(certificate[0]))
    async with serving(says(answer(b"secure")), tls) as server:
        assert (await get(fetcher, server.url())).body == b"secure"
    await fetcher.close()


@pytest.mark.parametrize("as_directory", [False, True], ids=["file", "directory"])
async def test_the_system_authorities_are_trusted_in_addition_to_ca_file(
    cache, wall, tmp_path, monkeypatch, *, as_directory
):
    public, site = (_certificate(tmp_path / name) for name in ("public", "site"))
    monkeypatch.setenv("SSL_CERT_FILE", str(public[0]))
    _hash(site[0])
    fetcher = new_fetcher(cache, wall, ca_file=str(site[0].parent if as_directory else site[0]))
    for pair in (public, site):
        async with serving(says(answer(b"secure")), _tls(pair)) as server:
            assert (await get(fetcher, server.url())).body == b"secure"
    await fetcher.close()


async def test_a_private_authority_of_the_host_is_trusted_unless_a_variable_names_others(
    cache, wall, tmp_path, monkeypatch, certificate
):
    authority = _certificate(tmp_path / "authority")
    monkeypatch.setattr("vacnet.fetch.fetcher.HOST_CA_FILES", ("/nonexistent", str(authority[0])))
    issued = _certificate(tmp_path / "server", issuer=authority)
    async with serving(says(answer(b"secure")), _tls(issued)) as server:
        monkeypatch.setenv("SSL_CERT_FILE", str(certificate[0]))
        fetcher = new_fetcher(cache, wall)
        with raises("tls.untrusted"):
            await get(fetcher, server.url())
        await fetcher.close()
        monkeypatch.delenv("SSL_CERT_FILE")
        fetcher = new_fetcher(cache, wall)
        assert (await get(fetcher, server.url())).body == b"secure"
        await fetcher.close()


async def test_an_unknown_authority_is_refused_with_what_to_do(cache, wall, tls):
    fetcher = new_fetcher(cache, wall)
    async with serving(says(answer(b"secure")), tls) as server:
        with raises("tls.untrusted") as caught:
            await get(fetcher, server.url())
    record(caught.value.problem, OPENSSL_MESSAGE)
    await fetcher.close()


async def test_a_certificate_of_another_host_and_a_port_without_tls_have_their_own_remedies(
    cache, wall, tmp_path
):
    other = _certificate(tmp_path / "other", "DNS:other.example")
    fetcher = new_fetcher(cache, wall, ca_file=str(other[0]))
    async with serving(says(answer(b"secure")), _tls(other)) as server:
        with raises("tls.untrusted") as caught:
            await get(fetcher, server.url())
    record(caught.value.problem, OPENSSL_MESSAGE)

    async def refuse(_reader, writer):
        writer.write(b"HTTP/1.1 400 Bad Request\r\n\r\n")
        await writer.drain()
        writer.close()

    async with await asyncio.start_server(refuse, "127.0.0.1", 0) as plain:
        port = plain.sockets[0].getsockname()[1]
        with raises("tls.not-offered"):
            await get(fetcher, f"https://127.0.0.1:{port}/")
    await fetcher.close()


async def test_a_server_that_requires_a_client_certificate_is_a_tls_failure(cache, wall, tls, certificate):
    tls.maximum_version, tls.verify_mode = ssl.TLSVersion.TLSv1_2, ssl.CERT_REQUIRED
    fetcher = new_fetcher(cache, wall, ca_file=str(certificate[0]))
    with socket.create_server(("127.0.0.1", 0)) as listening:

        def refuse():  # asyncio would not send the alert that says why
            with contextlib.suppress(ssl.SSLError), listening.accept()[0] as plain:
                tls.wrap_socket(plain, server_side=True)

        thread = threading.Thread(target=refuse)
        thread.start()
        with raises("tls.failed"):
            await get(fetcher, f"https://127.0.0.1:{listening.getsockname()[1]}/")
        thread.join()
    await fetcher.close()


def test_a_refusal_after_the_handshake_is_one_of_tls_too():
    """TLS 1.3 refuses a client without a certificate when its request is on the way."""
    error, refusal = aiohttp.ClientOSError(1, "refused"), ssl.SSLError(1, "refused")
    refusal.reason = "TLSV13_ALERT_CERTIFICATE_REQUIRED"
    error.__cause__ = refusal
    problem = request_problem(error, "")
    assert problem.code == "tls.failed"
    record(problem)


async def test_a_redirect_from_https_to_http_is_not_followed(cache, wall, tls, certificate):
    fetcher = new_fetcher(cache, wall, ca_file=str(certificate[0]))
    async with serving(says(answer(b"plain"))) as plain:
        moved = answer(status="302 Found", Location=plain.url())
        async with serving(says(moved), tls) as server:
            with raises_recorded("redirect.insecure"):
                await get(fetcher, server.url())
    await fetcher.close()
    assert plain.requests == []


async def test_an_authority_file_that_cannot_be_used_is_named(cache, wall):
    fetcher = new_fetcher(cache, wall, ca_file="/nonexistent/ca.pem")
    with raises_recorded("tls.bad-ca-file"):
        await get(fetcher, "https://127.0.0.1:1/")
    await fetcher.close()


async def test_changed_settings_are_in_force_at_once(cache, wall, tls, certificate, retry_pause):
    retry_pause(60.0)
    fetcher = new_fetcher(cache, wall)
    async with serving(says(answer(b"secure")), tls) as server:
        with pytest.raises(UnavailableError):
            await get(fetcher, server.url())
        await fetcher.set_settings(new_fetcher(cache, wall, ca_file=str(certificate[0])).settings)
        assert (await get(fetcher, server.url())).body == b"secure"
    await fetcher.close()
