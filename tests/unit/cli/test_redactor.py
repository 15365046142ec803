"""Secrets are left out: known ones wherever they are, others by their form."""

import pytest

from vacnet.cli.checks.support import HIDDEN, Redactor


@pytest.mark.parametrize(
    "text",
    [
        "http://user:xyzzy-1@host/a",
        "https://host/pipe?token=xyzzy-1&x=2",
        "password=xyzzy-1",
        "api_key: 'xyzzy-1'",
        '{"auth_token": "xyzzy-1"}',
        "Authorization: Bearer xyzzy-1",
        "authorization: basic xyzzy-1",
        "curl -H 'bearer xyzzy-1'",
        "-----BEGIN RSA PRIVATE KEY-----\nxyzzy-1\n-----END RSA PRIVATE KEY-----",
        "300 no job for eyJhbGciOiJub25lIn0.eyJzdWIi-xyzzy-1.c2ln",
        "the value xyzzy-1 is known",
    ],
)
def test_a_secret_goes_and_is_said_to(text):
    known = ["xyzzy-1"] if "known" in text else []
    scrubbed = Redactor(known).redact_text(text)
    assert "xyzzy-1" not in scrubbed
    assert HIDDEN in scrubbed


@pytest.mark.parametrize(
    "text",
    [
        "another key, or of another space",
        "a secret is never shown",
        "image@sha256:" + "0" * 64,
        "https://host/path and more",
        "tickets 4 of 9",
    ],
)
def test_what_is_none_stays(text):
    assert Redactor(["no", ""]).redact_text(text) == text


def test_a_secret_within_another_does_not_save_the_rest_of_it():
    assert Redactor(["abcd", "abcd-efgh"]).redact_text("abcd-efgh") == HIDDEN


def test_a_key_of_a_space_goes_whoever_wrote_it():
    assert Redactor(()).redact_text("member " + "0aF1" * 16) == f"member {HIDDEN}"


def test_values_are_searched_to_the_bottom_names_too():
    value = {"a": [{"xyzzy": ("xyzzy", 1, None)}], "b": 2.5}
    assert Redactor(["xyzzy"]).redact_value(value) == {"a": [{HIDDEN: [HIDDEN, 1, None]}], "b": 2.5}
