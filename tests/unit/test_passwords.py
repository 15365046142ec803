"""No password of an address is shown, whatever characters it has, and whichever code shows the address."""

import pytest

from vacnet.cli.checks.support import Redactor
from vacnet.config.model import Target
from vacnet.config.reader import show_value
from vacnet.fetch.commands import quote_output
from vacnet.fetch.http import redact_url
from vacnet.machines.spec import as_stored
from vacnet.passwords import has_password, without_password

MASKERS = {
    "text": without_password,
    "fetch": redact_url,
    "settings": show_value,
    "support": Redactor(()).redact_text,
    "command's output": lambda text: quote_output(text.encode(), "count"),
    "record": lambda text: str(as_stored(Target(name="shop", command=("run", text))).command),
}


@pytest.mark.parametrize("masker", MASKERS)
@pytest.mark.parametrize(
    "password",
    ["xyzzy", "/xyzzy", "80/xyzzy", *(f"xyzzy{signs}xyzzy" for signs in (*"/@?#%'\"", '/"', '@"'))],
)
def test_a_password_is_hidden(masker, password):
    assert "xyzzy" not in MASKERS[masker](f"https://user:{password}@host/path")


@pytest.mark.parametrize(
    ("text", "shown"),
    [
        ("redis://:a/b@host:6379/0", "redis://***@host:6379/0"),
        ("https://token@host/path", "https://***@host/path"),
        ("redis://u:p@one and amqp://u:p@two", "redis://***@one and amqp://***@two"),
        ("https://token@proxy/get/https://u:p@host", "https://***@proxy/get/https://***@host"),
        ("https://host:8443/pipe?token=a@b", "https://***@***"),
    ],
)
def test_the_host_is_still_shown_where_it_is_certain(text, shown):
    assert without_password(text) == shown


@pytest.mark.parametrize(
    "text",
    [
        "https://host/files/pilot@v1/run.sh",
        "docker://registry:5000/shop@sha256:abc",
        "http://host:80/ failed; write to admin@example.org",
        '{"url":"http://host:80/","admin":"admin@example.org"}',
    ],
)
def test_a_text_without_a_login_is_unchanged(text):
    assert without_password(text) == text


@pytest.mark.parametrize(
    ("text", "expected"),
    [("-b amqp://u:a/b@host", True), ("ssh://git@host/a", False), ("https://host:8443/app@v1", False)],
)
def test_a_user_or_a_port_is_no_password(text, expected):
    assert has_password(text) is expected


@pytest.mark.parametrize(
    ("value", "shown"),
    [
        ("user:xy/zzy@squid:3128", '"***@squid:3128"'),
        ("admin@example.org", '"admin@example.org"'),
        ("shop:1@sha256:abc", '"shop:1@sha256:abc"'),
    ],
)
def test_a_refused_value_is_quoted_without_the_password_of_an_address_that_lacks_its_scheme(value, shown):
    assert show_value(value) == shown


def test_a_password_with_a_slash_has_the_digest_that_older_releases_give_it():
    assert Target(name="a", command=("run", "redis://u:a/b@h")).digest().hex() == "36a92807354abcc4"
