"""Which targets a factory offers, and why it refuses others."""

import json
from random import Random

import msgspec
import pytest

from vacnet.agent.agent import Agent
from vacnet.agent.events import AgentSettings, KeysChanged, Restored, SettingsChanged
from vacnet.config.model import Place, Problem, Target
from vacnet.config.pipe import ParsedPipe, read_pipe
from vacnet.config.settings import HostDefaults, read_settings
from vacnet.config.toml import SourceFile
from vacnet.factory.api.types import Flaw
from vacnet.factory.targets import (
    REFUSED_MAX,
    all_targets,
    flawed_targets,
    not_offered,
    refused_targets,
    too_many,
)
from vacnet.gossip.constants import TARGETS_MAX

HOST = HostDefaults(
    node_name="f.example.org",
    processors=4,
    state_directory="/var/lib/vacnet",
    runtime_directory="/run/vacnet",
    config_directory="/etc/vacnet",
)
KEYS = KeysChanged((("member", bytes(32)),))


def _targets(first, count):
    return tuple(Target(name=f"t{number}") for number in range(first, first + count))


def _site(count):
    file = SourceFile("/etc/vacnet/vacnet.toml", b'[space]\nname = "s"\n')
    settings = read_settings([file], HOST).settings
    assert settings is not None
    return msgspec.structs.replace(settings, targets=_targets(0, count))


def test_as_many_as_its_rows_have_room_for_are_offered_and_the_rest_is_told():
    site = _site(100)
    two = {"a": ParsedPipe(targets=_targets(90, 110)), "b": ParsedPipe(targets=_targets(200, 100))}
    assert all_targets(site, two) == _targets(0, TARGETS_MAX)
    (line,) = too_many(site, two)
    assert line.startswith(
        "300 targets are defined, but a factory can offer only 256; t256 and all targets after it are"
    )
    one = {"a": two["a"]}
    assert (len(all_targets(site, one)), too_many(site, one)) == (200, ())


def _agent(targets):
    settings = AgentSettings(space="s", factory="f", processors=4, targets=targets)
    return Agent(settings, Restored(epoch=1, instance=b"i" * 8), KEYS, Random(1), 0.0)


def test_one_renamed_of_as_many_as_there_can_be_is_told_of_at_once():
    agent = _agent(_targets(0, TARGETS_MAX))
    renamed = AgentSettings(space="s", factory="f", processors=4, targets=_targets(1, TARGETS_MAX))
    agent.handle(SettingsChanged(renamed), 1.0)
    assert agent.gossip.table.me.targets.keys() == {target.name for target in renamed.targets}


def test_more_than_that_end_no_factory():
    agent = _agent(_targets(0, TARGETS_MAX + 10))
    assert len(agent.gossip.table.me.targets) == TARGETS_MAX


URL = "https://vo.example.org/pipe.json"
ENTRY = {"suffix": "good", "machine_model": "docker", "root_image": "docker://a:1", "target_share": 1}
BAD = {**ENTRY, "suffix": "bad", "heartbeat_seconds": -1, "root_image": "a b", "tmp_binds": "/"}
PIPES = f"""\
[space]
name = "s"
[pipes.vo]
vacuum_pipe_url = "{URL}"
target_share = 1.0
""".encode()
SITE = b"""\
[space]
name = "s"
[targets.fine]
machine_model = "process"
user_data = "/x"
[targets.odd]
machine_model = "proces"
"""


def _reading(*entries):
    settings = read_settings((SourceFile("/etc/vacnet/vacnet.toml", PIPES),), HOST).settings
    assert settings
    (source,) = settings.pipes
    document = json.dumps({"machinetypes": entries}).encode()
    return {"vo": read_pipe(source, document, settings)}


@pytest.mark.parametrize(("name", "is_told"), [("vo", True), ("vo-prod", True), ("volume", False)])
def test_a_target_of_a_pipe_that_cannot_be_had_is_told_with_the_pipe(name, *, is_told):
    words = "[pipes.vo] http://vo.example.org/: the server answered with status 500"
    assert (words in not_offered(name, (), (), {"vo": words})) is is_told


def test_an_entry_of_a_pipe_that_was_left_out_is_told_with_its_address_and_what_to_do():
    (refused,) = refused_targets(_reading(ENTRY, BAD), (), ["vo-good"])
    assert refused.name == "vo-bad"
    assert refused.words.startswith(f"{URL}: vo-bad.")
    assert "left out until the pipe's publisher corrects this" in refused.words
    assert refused.words.endswith("(and 2 more)")
    assert refused.words in not_offered("vo-bad", (refused,), ())


def test_a_target_in_settings_that_are_refused_is_told_with_its_file_and_line():
    reading = read_settings((SourceFile("/etc/vacnet/vacnet.toml", SITE),), HOST)
    assert reading.settings is None
    (refused,) = refused_targets({}, reading.problems, ["fine"])
    assert refused.name == "odd"
    assert "/etc/vacnet/vacnet.toml:7" in refused.words
    assert refused_targets({}, reading.problems, ["fine", "odd"]) == (), "the one from before stands"
    (flaw,) = flawed_targets({}, reading.problems, ["fine", "odd"])
    assert (flaw.name, "/etc/vacnet/vacnet.toml:7" in flaw.words) == ("odd", True)


def test_what_the_settings_add_is_not_known_while_they_are_refused():
    words = not_offered("new", (), ["vacnet.toml:3: [factory]: no such key"])
    assert "has no target 'new'" in words
    assert "vacnet.toml:3" in words
    assert "`vacnet targets` lists all" in not_offered("new", (), ())


def test_no_more_are_told_than_can_be_read():
    problems = [Problem(Place("f", 1), f"targets.t{n:03d}.x", "is wrong") for n in range(200)]
    assert len(refused_targets({}, problems, ())) == REFUSED_MAX


def test_of_two_targets_one_name_may_begin_as_the_other_does():
    problems = [
        Problem(Place("f", n), f"targets.{name}.x", "is wrong") for n, name in enumerate(("a", "ab"), 1)
    ]
    assert [one.words for one in refused_targets({}, problems, ())] == [
        "f:1: targets.a.x: is wrong",
        "f:2: targets.ab.x: is wrong",
    ]
    assert isinstance(refused_targets({}, problems, ())[0], Flaw)


def test_what_is_wrong_with_a_target_that_is_offered_is_told_with_its_name():
    (flaw,) = flawed_targets(_reading({**ENTRY, "user_data": "x", "gain": 0}, BAD), (), ())
    assert flaw.name == "vo-good"
    assert flaw.words.startswith(f"{URL}: vo-good.gain: 0 is not")
