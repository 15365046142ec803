"""The socket to a broker: TLS, the limit on what it sends, and the reasons for failures."""

import ssl

import pytest

from tests import wording
from tests.unit.brokers.polling import server_at
from tests.unit.fetch.fetch_servers import says, serving
from vacnet.brokers.connections import Link, TooLargeError, explain
from vacnet.machines.driver import UnavailableError


async def reply_of(url, ca_file=""):
    """Return what the server sends first."""
    link = Link(server_at(url), ca_file)
    _, writer = await link.open()
    try:
        link.renew_limit()
        writer.write(b"anything\r\n\r\n")
        return await link.read()
    finally:
        link.abort()


@pytest.mark.parametrize(
    ("host", "options"),
    [
        pytest.param("127.0.0.1", "ssl_ca_certs=CA", id="its own authority"),
        pytest.param("localhost", "ssl_ca_certs=CA&ssl_check_hostname=False", id="any name"),
        pytest.param("localhost", "ssl_cert_reqs=CERT_NONE", id="any certificate"),
    ],
)
async def test_a_certificate_is_trusted_as_the_address_says(certificate, host, options):
    async with serving(says(b"hello"), certificate.for_server()) as server:
        url = f"rediss://{host}:{server.port}?{options}".replace("=CA", f"={certificate.path}")
        assert await reply_of(url) == b"hello"


@pytest.mark.parametrize(
    ("host", "options"),
    [
        pytest.param("127.0.0.1", "", id="an unknown authority"),
        pytest.param("127.0.0.1", "ssl_check_hostname=false", id="any name, but no authority"),
        pytest.param("localhost", "ssl_ca_certs=CA", id="another name"),
    ],
)
async def test_any_other_certificate_is_refused(certificate, host, options):
    async with serving(says(b"hello"), certificate.for_server()) as server:
        with pytest.raises(ssl.SSLError) as caught:
            await reply_of(f"rediss://{host}:{server.port}?{options}".replace("=CA", f"={certificate.path}"))
    assert explain(caught.value).code == "tls.untrusted"


async def test_ca_file_is_trusted_and_a_client_certificate_is_presented(certificate):
    async with serving(says(b"hello"), certificate.for_server(needs_one_from_client=True)) as server:
        url = (
            f"rediss://127.0.0.1:{server.port}?ssl_certfile={certificate.path}&ssl_keyfile={certificate.key}"
        )
        assert await reply_of(url, str(certificate.path)) == b"hello"


@pytest.mark.parametrize("option", ["ssl_ca_certs=/none", "ssl_certfile=/dev/null"])
def test_a_file_that_cannot_be_used_is_named(option):
    with wording.raises(UnavailableError, "queue.bad-file"):
        Link(server_at(f"rediss://127.0.0.1:1?{option}"), "")


async def test_a_server_may_send_only_up_to_the_limit(monkeypatch):
    monkeypatch.setattr("vacnet.brokers.connections.BYTES_MAX", 5)
    async with serving(says(b"12345", b"123456")) as server:
        assert await reply_of(f"redis://127.0.0.1:{server.port}") == b"12345"
        with pytest.raises(TooLargeError):
            await reply_of(f"redis://127.0.0.1:{server.port}")


async def test_a_server_that_closes_the_connection_is_a_failure():
    async with serving(says(b"")) as server:
        with pytest.raises(ConnectionResetError):
            await reply_of(f"redis://127.0.0.1:{server.port}")


async def test_a_socket_that_does_not_exist_is_explained(tmp_path):
    with wording.raises(UnavailableError, "queue.unreachable"):
        await reply_of(f"unix://{tmp_path}/none")


def caused_by(cause):
    error = ConnectionError("with a password")
    error.__cause__ = cause
    return error


def raised_during(context):
    error = ConnectionError("with a password")
    error.__context__ = context
    return error


def tls_error(reason):
    error = ssl.SSLError()
    error.reason = reason
    return error


FAILURES = {
    "a timeout": (TimeoutError(), "queue.timeout"),
    "the cause of a library's error": (caused_by(TooLargeError()), "queue.too-large"),
    "an earlier error": (raised_during(caused_by(TimeoutError())), "queue.timeout"),
    "TLS with a reason": (tls_error("WRONG_VERSION_NUMBER"), "queue.tls-failed"),
    "TLS without one": (tls_error(None), "queue.tls-failed"),
    "anything else": (caused_by(ValueError()), "queue.not-understood"),
}


@pytest.mark.parametrize("case", FAILURES)
def test_a_failure_is_explained_by_its_cause(case):
    error, code = FAILURES[case]
    assert explain(error).code == code
    wording.check(explain(error))


def test_an_error_that_is_its_own_cause_is_explained():
    error = ConnectionError()
    error.__cause__ = error
    assert explain(error).code == "queue.not-understood"
