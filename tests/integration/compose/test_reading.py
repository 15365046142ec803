"""`vacnet config import` with the real Compose, which reads the files."""

import json
import os

import pytest

from tests import wording
from tests.engines.compose import COMPOSE, as_plugin
from tests.engines.loopback import only_loopback
from tests.unit.cli.conftest import vacnet
from vacnet.exits import Exit
from vacnet.host.load_config import load_config
from vacnet.machines.environment import read_launch

__all__ = ["vacnet"]

pytestmark = [pytest.mark.slow, pytest.mark.engine("compose")]

PROJECT = """
x-base: &base
  image: shop:${TAG:-1}
services:
  worker:
    <<: *base
    command: sh -c 'echo $$HOME "${WORD}"'
    env_file: [a.env, b.env]
    environment: [LATE=service]
  tool:
    <<: *base
    profiles: [tools]
"""


@pytest.fixture
def run(vacnet, tmp_path):
    (tmp_path / "compose.yaml").write_text(PROJECT)
    (tmp_path / "a.env").write_bytes(b"\xef\xbb\xbfA='a$b'\r\nLATE=a\r\nBELL=\"\\a\"\r\n")
    (tmp_path / "b.env").write_text('B="it\'s\\n${A}"\nLATE=b\n')
    vacnet("config", "init", "--config", tmp_path / "etc", "--space", "test.example")

    def call(path, service="worker", **variables):
        variables.setdefault("PATH", str(COMPOSE.parent))
        words = ("config", "import", tmp_path / path, "--to", tmp_path / "etc", "--json")
        return vacnet(*words, "--service", service, **variables)

    with only_loopback():
        yield call


def imported(tmp_path):
    (target,) = load_config(tmp_path / "etc").settings.targets
    return target


def codes(done):
    return [problem["code"] for problem in json.loads(done.stdout)["problems"]]


@pytest.mark.engine("docker")
@pytest.mark.parametrize("is_plugin", [False, True])
def test_the_worker_gets_exactly_what_compose_has_resolved(run, tmp_path, is_plugin):
    if is_plugin:
        as_plugin(tmp_path)
    path = {"PATH": os.environ["PATH"]} if is_plugin else {}
    assert run("compose.yaml", WORD="a word", TAG="2", **path).returncode == Exit.OK
    launch = read_launch(target := imported(tmp_path))
    assert (target.root_image, launch.command) == ("docker://shop:2", ("sh", "-c", 'echo $HOME "a word"'))
    ours = {name: value for name, value in launch.variables.items() if not name.startswith("VACNET_")}
    assert ours == {"A": "a$b", "B": "it's\na$b", "BELL": "\a", "LATE": "service"}


def test_a_variable_that_compose_has_left_empty_is_named(run):
    assert "compose.variable-not-set" in codes(done := run("compose.yaml"))
    assert "WORD" in done.stdout


def test_a_service_in_a_profile_is_found(run, tmp_path):
    assert (run("compose.yaml", "tool").returncode, imported(tmp_path).name) == (Exit.OK, "tool")


@pytest.mark.parametrize(("path", "user", "is_noted"), [(".", "7", False), ("compose.yaml", "", True)])
def test_an_override_file_is_read_with_the_directory_and_otherwise_named(run, tmp_path, path, user, is_noted):
    (tmp_path / "compose.override.yaml").write_text("services: {worker: {user: '7'}}")
    assert ("compose.override-not-read" in codes(run(path))) == is_noted
    assert imported(tmp_path).container_user == user


@pytest.mark.parametrize(
    ("text", "service", "exit_code"),
    [
        ("services:\n  worker: [\n", "worker", Exit.BAD_SETTINGS),
        ("services:\n  worker:\n    imgae: a\n", "worker", Exit.BAD_SETTINGS),
        (PROJECT, "wroker", Exit.NO_INPUT),
        (PROJECT.replace("b.env", "open.env"), "worker", Exit.BAD_SETTINGS),
    ],
    ids=["syntax", "key", "service", "variables"],
)
def test_a_broken_file_or_a_wrong_service_gets_an_error_and_writes_nothing(
    run, tmp_path, text, service, exit_code
):
    (tmp_path / "compose.yaml").write_text(text)
    (tmp_path / "open.env").write_text('PASSWORD="hunter2\n')
    done = run("compose.yaml", service)
    assert "hunter2" not in done.stderr
    assert (done.returncode, list((tmp_path / "etc/conf.d").iterdir())) == (exit_code, [])
    wording.check(done.stderr.replace(str(tmp_path), ""))
