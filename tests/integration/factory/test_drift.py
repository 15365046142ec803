"""Real factories name a host with other files, and none whose differences are on purpose."""

import json
import secrets
import sys

import pytest

from tests.integration.factory.test_drain import PATIENCE_SECONDS, vacnet
from tests.releases import RELEASES, start_from
from tools.space import settings
from tools.space.space import COMMAND
from tools.waiting import until
from vacnet.console.needs import needs_of

pytestmark = pytest.mark.slow

TARGET = '[targets.{}]\nmachine_model = "process"\ntarget_share = 0\nuser_data = "run"\n'
IMPATIENT = "import vacnet.api.conditions; vacnet.api.conditions.DRIFT_SECONDS = 0; "
OTHER_ARCHITECTURE = (
    "import os; real = os.uname(); os.uname = lambda: os.uname_result((*real[:4], 'other')); "
)


@pytest.fixture
def fragment():
    return TARGET.format("app") + TARGET.format("witness")


def write(member, name, text):
    (path := member.config / "files" / name).parent.mkdir(parents=True, exist_ok=True)
    settings.write_file(path, f"#!/bin/sh\necho {text}\n")


def with_scripts(space):
    for member in space.members:
        write(member, "app/run", "version 2")
        write(member, "witness/run", "version 2")
    return space.members


def start(member, patch):
    member.start((sys.executable, "-c", patch + COMMAND[2], *COMMAND[3:]))


def drifting(member):
    """Return the numbers of the factories that differ, by target."""
    troubles = (one for one in member.client().space().troubles if one.name == "drift")
    return {one.target: "".join(name[len("factory")] for name in one.factories) for one in troubles}


def wait_for(member, expected):
    until(lambda: drifting(member) == expected, PATIENCE_SECONDS, f"these differ: {expected}")


def test_a_host_with_an_old_script_is_named_everywhere_until_it_has_the_new_one(make_space):
    space = make_space(3)
    first, _, stale = with_scripts(space)
    write(stale, "app/run", "version 1")
    space.start()
    for member in (first, stale):
        wait_for(member, {"app": "3"})
        findings = json.loads(vacnet(member, "health", "--space", "--json").stdout)["findings"]
        assert [one["factories"] for one in findings if one["code"] == "drift.files"] == [[stale.name]]
        needs = needs_of(member.client().space(), "")
        assert [need.who for need in needs if "app" in need.text] == [stale.name]
    write(stale, "app/run", "version 2")
    wait_for(first, {})


def test_differences_on_purpose_raise_no_warning(make_space, directory):
    """The target `witness` shows that the hosts have been compared."""
    space = make_space(7)
    first, second, own, other_script, foreign, rotated, old = with_scripts(space)
    settings.add(own, "own.local", TARGET.format("own") + "[targets.app]\nmax_machines_per_factory = 1\n")
    for name in ("own/run", "app/host.local", "x509key.pem", "app/__pycache__/run.pyc"):
        write(own, name, "its own")
    settings.add(other_script, "own.local", '[targets.app]\nuser_data = "other"\n')
    write(other_script, "app/other", "another script")
    keys = [settings.read_key(first.config), secrets.token_bytes(32)]
    for member in space.members:
        settings.write_keys(member.config, keys[::-1] if member is rotated else keys)
    for member in (foreign, old):
        write(member, "app/run", "version 1")
    for member in (own, other_script):
        write(member, "witness/run", member.name)
    start_from(RELEASES[3].commit, old, directory)
    start(foreign, IMPATIENT + OTHER_ARCHITECTURE)
    for member in (first, second, own, other_script, rotated):
        start(member, IMPATIENT)
    space.wait_whole()
    wait_for(first, {"witness": "34"})
    for member in (own, other_script):
        write(member, "witness/run", "version 2")
    wait_for(first, {})
