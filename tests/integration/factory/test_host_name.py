"""A host that gets its name late, as by DHCP: its factory goes on under it, with all its machines."""

from __future__ import annotations

import os
import subprocess

import pytest

from tests.integration.factory.test_drain import ended, finish, running, vacnet
from tools.space.space import COMMAND
from tools.waiting import until

PATIENCE_SECONDS = 120.0
NAMED = "vac01.example.org"

pytestmark = pytest.mark.skipif(os.geteuid() != 0, reason="only root may name a host")


def _on_host(name):
    """Return the command of a factory on a host of this name."""
    return ("unshare", "--uts", "sh", "-c", 'hostname "$0" && exec "$@"', name, *COMMAND)


def _factories(member):
    space = member.space()
    return [(one.name, one.state) for one in space.factories] if space else []


@pytest.mark.medium
def test_a_factory_that_was_begun_as_localhost_goes_on_when_the_host_has_a_name(make_space):
    factory = make_space(1).members[0]
    settings = factory.config / "vacnet.toml"
    settings.write_text(settings.read_text().replace(f'name = "{factory.name}"\n', ""))

    factory.start(_on_host("localhost"))
    until(lambda: len(running(factory)) == 2, PATIENCE_SECONDS, "two machines run")
    assert _factories(factory) == [("localhost", "live")]
    before = {machine.uuid for machine in running(factory)}
    subprocess.run(["nsenter", f"--uts=/proc/{factory.pid}/ns/uts", "hostname", NAMED], check=True)
    until(lambda: not factory.running(), PATIENCE_SECONDS, "the factory ends to start again")
    assert "`vacnet run`" in factory.last_words()

    factory.start(_on_host(NAMED))
    until(lambda: len(running(factory)) == 2, PATIENCE_SECONDS, "its machines are adopted")
    assert _factories(factory) == [(NAMED, "live")]
    assert {machine.uuid for machine in running(factory)} == before
    for machine in running(factory):
        finish(machine)
    until(lambda: ended(factory) == ["200 done"] * 2, PATIENCE_SECONDS, "their ends are judged")
    done = vacnet(factory, "drain", "--reason", "over", "--now", "--wait", "--timeout", "60")
    assert done.returncode == 0, done.stderr
