"""What `vacnet config check` and `config show` say about `overflow_after_seconds`."""

import json

import pytest

from tests import wording
from vacnet.exits import Exit

TARGETS = """
runtimes.process.process_user = "nobody"
defaults = { machine_model = "process", user_data = "/bin/true", target_share = 1 }
targets.pilots = {}
"""
COUNTED = TARGETS + 'targets.ci.work_command = "/bin/echo 0"\n'
KEY = "factory.overflow_after_seconds"


@pytest.fixture
def config(vacnet, tmp_path):
    vacnet("config", "init", "--config", tmp_path / "etc", "--space", "test.example")
    return tmp_path / "etc"


def checked(vacnet, config, text, file="cloud.local.toml"):
    (config / "conf.d" / file).write_text(text)
    done = vacnet("config", "check", "--config", config, "--json")
    found = json.loads(done.stdout)
    return done.returncode, [one for one in found["problems"] if one["key"] == KEY], found["notes"]


def test_targets_without_a_count_are_named_without_a_warning(vacnet, config):
    code, problems, notes = checked(vacnet, config, f"{KEY} = 300\n{COUNTED}")
    assert (code, problems) == (Exit.OK, [])
    assert [one["code"] for one in notes] == ["reserve.delay", "reserve.uncounted"]
    assert notes[1]["text"] in vacnet("config", "check", "--config", config).stdout
    wording.check([one["text"] for one in notes])


def test_a_shared_file_and_a_reserve_without_any_count_get_warnings(vacnet, config):
    code, problems, _ = checked(vacnet, config, f"{KEY} = 300\n{TARGETS}", "all.toml")
    assert (code, [one["code"] for one in problems]) == (Exit.OK, ["reserve.shared", "reserve.no-count"])
    wording.check([f"{one['text']}; {one['remedy']}" for one in problems])


def test_zero_is_refused_with_both_things_that_it_could_mean(vacnet, config):
    code, (problem,), _ = checked(vacnet, config, f"{KEY} = 0\n")
    assert code == Exit.BAD_SETTINGS
    wording.check(problem["text"])


def test_nothing_is_said_or_shown_without_the_setting(vacnet, config):
    assert checked(vacnet, config, COUNTED) == (Exit.OK, [], [])
    assert KEY not in vacnet("config", "show", "--config", config, "--json").stdout
