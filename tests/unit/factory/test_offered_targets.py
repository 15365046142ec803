"""Which targets a factory offers, and why it refuses others."""

import json
from random import Random

import msgspec
import pytest

from tests import wording
from tests.builders import HOST, make_settings
from vacnet.agent.agent import Agent
from vacnet.agent.events import AgentSettings, KeysChanged, Restored, SettingsChanged
from vacnet.config.file_problems import FileProblem, Place
from vacnet.config.model import Target
from vacnet.config.pipe import ParsedPipe, read_pipe
from vacnet.config.settings import read_settings
from vacnet.config.toml import SourceFile
from vacnet.factory.targets import (
    REFUSED_MAX,
    all_targets,
    flawed_targets,
    refused_targets,
    too_many,
    why_missing,
)
from vacnet.gossip.constants import TARGETS_MAX
from vacnet.problems import Problem

KEYS = KeysChanged((("member", bytes(32)),))


def _targets(first, count):
    return tuple(Target(name=f"t{number}") for number in range(first, first + count))


def test_as_many_as_its_rows_have_room_for_are_offered_and_the_rest_is_told():
    site = msgspec.structs.replace(make_settings(), targets=_targets(0, 100))
    two = {"a": ParsedPipe(targets=_targets(90, 110)), "b": ParsedPipe(targets=_targets(200, 100))}
    assert all_targets(site, two) == _targets(0, TARGETS_MAX)
    (problem,) = too_many(site, two)
    assert problem.code == "targets.too-many"
    wording.check(problem)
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
PIPES = f'[pipes.vo]\nvacuum_pipe_url = "{URL}"\ntarget_share = 1.0\n'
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
    settings = make_settings(PIPES)
    (source,) = settings.pipes
    document = json.dumps({"machinetypes": entries}).encode()
    return {"vo": read_pipe(source, document, settings)}


@pytest.mark.parametrize(
    ("name", "code"), [("vo", "bad-pipe"), ("vo-prod", "bad-pipe"), ("volume", "unknown")]
)
def test_a_target_of_a_pipe_that_cannot_be_read_is_explained_by_the_pipe(name, code):
    problem = why_missing(name, (), (), {"vo": Problem("pipe.bad", "WHY", "REMEDY")})
    assert problem.code == f"target.{code}"
    wording.check(problem)


def test_an_entry_of_a_pipe_that_was_left_out_is_reported_with_its_address_and_what_to_do():
    (refused,) = refused_targets(_reading(ENTRY, BAD), (), ["vo-good"])
    assert (refused.name, refused.words) == ("vo-bad", str(refused.problem))
    assert f"{URL}: vo-bad." in refused.problem.text
    problem = why_missing("vo-bad", (refused,), (), {})
    assert problem.code == "target.refused"
    wording.check(problem)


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
    problem = why_missing("new", (), [_problem("factory", 3)], {})
    assert problem.code == "target.bad-settings"
    wording.check(problem)


def _problem(key, line=1):
    return FileProblem("settings.wrong", "WHY", place=Place("f", line), key=key)


def test_no_more_are_listed_than_can_be_read():
    problems = [_problem(f"targets.t{n:03d}.x") for n in range(200)]
    assert len(refused_targets({}, problems, ())) == REFUSED_MAX


def test_of_two_targets_one_name_may_begin_as_the_other_does():
    problems = [_problem("targets.a.x"), _problem("targets.ab.x")]
    assert [one.words for one in refused_targets({}, problems, ())] == list(map(str, problems))


def test_what_is_wrong_with_a_target_that_is_offered_is_told_with_its_name():
    (flaw,) = flawed_targets(_reading({**ENTRY, "user_data": "x", "gain": 0}, BAD), (), ())
    assert flaw.name == "vo-good"
    assert f"{URL}: vo-good.gain: 0" in flaw.words
