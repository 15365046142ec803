"""What a command printed is shown without its secrets, but with the names of its files."""

from vacnet.fetch.commands import quote_output


def test_a_path_stays_readable_while_a_password_beside_it_is_hidden():
    line = "/bin/sh -c 'cd /srv/tasks/new && count -psecret123 https://host/hook/token456 /b64+token789'"
    quoted = quote_output(b"cd /srv/tasks/new: secret123 token456 b64+token789", line)
    assert "/srv/tasks/new" in quoted
    assert not any(secret in quoted for secret in ("secret123", "token456", "token789"))
