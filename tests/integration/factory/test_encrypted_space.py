"""Real factories that encrypt: commands work as before, and a release that cannot encrypt says nothing."""

from __future__ import annotations

import json
import secrets
import socket
import subprocess
import sys
import tarfile
from pathlib import Path

import pytest

from tests.releases import start_from
from tools.space import settings
from tools.space.space import CHECKOUT, Space
from tools.waiting import until
from vacnet.cli.app import FactoryOptions
from vacnet.cli.checks.doctor import check_factory
from vacnet.config.key_file import format_key
from vacnet.exits import Exit
from vacnet.gossip.security import key_id

pytestmark = pytest.mark.medium
COMMAND = (sys.executable, "-c", "from vacnet.cli import main; main()")
SECONDS = 120.0
CRITICAL = 2


def vacnet(*words, code=0):
    command = [*COMMAND, *map(str, words)]
    done = subprocess.run(command, cwd=CHECKOUT, text=True, capture_output=True, timeout=SECONDS, check=False)
    assert done.returncode == code, done.stdout + done.stderr
    return done.stdout + done.stderr


def add_key(member, line):
    with (member.config / "space.key").open("a") as file:
        file.write(f"{line}\n")


def has_library(member):
    return "/cryptography/" in Path(f"/proc/{member.pid}/maps").read_text()


@pytest.mark.slow
def test_asking_observing_recording_and_support_work_with_encryption(directory, fragment):
    with Space.make(directory / "s", 2, fragment=fragment, encrypts=True) as space:
        first, second = space.members
        here, observe = ("--config", second.config), directory / "observe.key"
        vacnet("key", "new", observe, "--role", "observe", *here)
        vacnet("key", "add", observe, "--config", first.config)
        space.start()
        assert has_library(first)
        until(lambda: bool(first.client().machines().machines), SECONDS, "a machine runs")

        peer = ("--peer", f"127.0.0.1:{first.port}", "--key", observe, "--name", space.name)
        assert len(json.loads(vacnet("space", "--json", *peer))["factories"]) == 2
        for where in (peer, ("--factory", first.name, *here)):
            assert json.loads(vacnet("machines", "--json", *where))["machines"][0]["factory"] == first.name
        vacnet("peers", "check", *here)

        recording, archive = directory / "recording", directory / "support.tar.gz"
        vacnet("gossip", "record", recording, "--seconds", 3, *here)
        replayed = vacnet("gossip", "replay", recording, "--key", second.config / "space.key", "--json")
        assert json.loads(replayed)["replayed"]["sent"]
        vacnet("support", archive, *here)
        with tarfile.open(archive) as opened:
            kept = b"".join(opened.extractfile(one).read() for one in opened if one.isfile())
        secret = settings.read_key(second.config)
        assert key_id(secret).hex().encode() in kept
        assert not any(one in kept + recording.read_bytes() for one in (secret, secret.hex().encode()))


@pytest.mark.slow
def test_the_doctor_names_a_host_until_it_encrypts_and_the_steps_by_hand_lead_back(make_space, directory):
    space = make_space(2)
    space.start()
    first, second = space.members

    def on(member, *words):
        return vacnet("key", *words, "--config", member.config)

    def users(member):
        return {key.id: key.peers for key in member.client().peers().keys}

    def spread(flag):
        made = directory / f"new{flag}.key"
        on(first, "new", flag, made)
        for member in space.members:
            added = json.loads(on(member, "add", made, "--json").partition("}")[0] + "}")["key"]
        until(lambda: all(added in users(one) for one in space.members), SECONDS, "both have the key")
        return added

    def finish(new, old):
        until(lambda: all(users(one)[new] for one in space.members), SECONDS, "both use the key")
        for member in space.members:
            on(member, "drop", old)
        return [
            [key["encrypts"] for key in json.loads(on(one, "list", "--json"))["keys"]]
            for one in space.members
        ]

    def named():
        found = check_factory(None, FactoryOptions(config=first.config))
        return [one.problem.text for one in found if one.problem.code == "key.peers-send-clear"]

    until(lambda: all(any(users(one).values()) for one in space.members), SECONDS, "they hear each other")
    (old,), new = users(first), spread("--encrypt")
    on(first, "use", new)
    until(lambda: second.name in "".join(named()), SECONDS, "the doctor names the second")
    on(second, "use", new)
    until(lambda: not named(), SECONDS, "the doctor names nobody")
    assert finish(new, old) == [[True], [True]]

    clear = spread("--no-encrypt")
    for member in space.members:
        on(member, "use", clear, "--force")
    assert finish(clear, new) == [[False], [False]]


def test_a_factory_loads_the_library_only_with_its_first_encrypted_key(make_space):
    space = make_space(1)
    space.start()
    member = space.member(1)
    until(lambda: bool(member.client().machines().machines), SECONDS, "a machine runs")
    assert not has_library(member)
    add_key(member, format_key(secrets.token_bytes(32), encrypts=True))
    until(lambda: has_library(member), SECONDS, "it has read the key")


@pytest.mark.slow
@pytest.mark.parametrize("commit", ["45ed7499", "ac75c9c5"])
def test_an_old_release_with_an_encrypted_key_names_the_line_and_sends_nothing(directory, commit):
    with (
        Space.make(directory / "s", 1, encrypts=True) as space,
        socket.socket(type=socket.SOCK_DGRAM) as peer,
    ):
        member = space.member(1)
        peer.bind(("127.0.0.1", 0))
        settings.write_peers(member.config, {f"127.0.0.1:{peer.getsockname()[1]}": "listens"})
        start_from(commit, member, directory)
        until(lambda: member.live() == 1, SECONDS, "it runs alone")
        assert "space.key:1" in vacnet("health", "--config", member.config, code=CRITICAL)
        member.stop()
        with pytest.raises(BlockingIOError):
            peer.recv(2048, socket.MSG_DONTWAIT)


@pytest.mark.slow
def test_an_old_member_prevents_the_use_of_an_encrypted_key_until_it_is_removed(make_space, directory):
    space, secret = make_space(2), secrets.token_bytes(32)
    new, old = space.members
    here = ("--config", new.config)
    use = ("key", "use", key_id(secret).hex(), *here)
    add_key(new, format_key(secret, encrypts=True))
    start_from("45ed7499", old, directory)
    space.start()
    assert old.name in vacnet(*use, code=Exit.FAILED)
    old.kill()
    until(lambda: new.live() == 1, SECONDS, "it is silent")
    assert old.name in vacnet(*use, code=Exit.FAILED)
    vacnet("peers", "remove", old.name, *here)
    vacnet(*use)
