"""Lets today's code follow an older version of the rules."""

from __future__ import annotations

from contextlib import contextmanager

from vacnet.agent import members, readiness


@contextmanager
def rule_version(version):
    """Let agents announce and follow this version meanwhile. It is a constant of each release."""
    before = members.RULE_VERSION
    members.RULE_VERSION = readiness.RULE_VERSION = version
    try:
        yield
    finally:
        members.RULE_VERSION = readiness.RULE_VERSION = before
