"""Hides the passwords of addresses in a text that people will see.

People paste passwords into addresses as they are, and generated ones often contain `/`, `@`, `?` or `#`. So
all from `user:` to the word's last `@` counts as the login. That hides too much of `http://host:80/a@b`,
which is only a nuisance.
"""

from __future__ import annotations

import re

_USER_AND_PASSWORD = r'[^\s/:]*:(?:(?!"[,\]}])\S){0,2000}'  # noqa: S105 (a pattern)
"""It stays within one string of JSON, and is bounded so that it cannot take long."""
LOGIN = rf"(?:{_USER_AND_PASSWORD}|[^\s/]*)@(?!sha256:)"
"""The pattern of what stands between `://` and the host. In an image's name, `@` begins the digest."""

_ADDRESS = re.compile(rf'(?<=://)(?P<login>{LOGIN})(?P<rest>(?:(?!://)[^\s",;])*)')
"""The rest ends before a further address, which may have a password of its own."""
_LEADING_LOGIN = re.compile(rf"^(?![^\s/:]*://){_USER_AND_PASSWORD}@(?!sha256:)")


def without_password(text: str) -> str:
    """Hide the user and password of each address in a text."""
    return _ADDRESS.sub(_hide, text)


def without_leading_password(value: str) -> str:
    """Hide the login of a value that is meant as an address, but lacks its `scheme://`."""
    return _LEADING_LOGIN.sub("***@", value)


def has_password(text: str) -> bool:
    """Whether a text has an address with a password: not only a user, or a port and an `@` in its path."""
    return any(re.match(r"[^:]*:(?![0-9]+/)", found["login"]) for found in _ADDRESS.finditer(text))


def _hide(address: re.Match[str]) -> str:
    # After a `?`, the `@` may as well be in the middle of a secret value of the query.
    return "***@***" if "?" in address["login"] else f"***@{address['rest']}"
