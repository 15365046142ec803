"""The machine of `vacnet exec` runs the caller's words as they were typed."""

from pathlib import Path

import pytest

from vacnet.config.model import Target
from vacnet.config.variables import expand
from vacnet.machines.spec import HostIdentity
from vacnet.one_off.machine import SHELL, Request, build_spec

HOST = HostIdentity(factory="f1.example.org", space="s", boot_id="b", host="f1")
VARIABLES = {"HOME": "/home/worker"}


def target_for(*command, has_terminal=False, uses_entrypoint=False, **options):
    request = Request(target="t", command=command, uses_entrypoint=uses_entrypoint, has_terminal=has_terminal)
    return build_spec(Target(name="t", **options), request, HOST, Path("exec-1")).target


@pytest.mark.parametrize("word", ["echo $HOME", "${HOME}", "${UNSET:?}", "kill $$", "5$", "plain"])
def test_no_variable_is_filled_into_the_command(word):
    assert [expand(one, VARIABLES) for one in target_for("sh", "-c", word).command] == ["sh", "-c", word]


def test_no_variable_is_filled_into_the_name_of_the_terminal(monkeypatch):
    monkeypatch.setenv("TERM", "x$HOME")
    assert expand(target_for(has_terminal=True).environment["TERM"], VARIABLES) == "x$HOME"


def test_the_targets_own_environment_keeps_its_variables():
    environment = target_for("env", environment={"CACHE": "$HOME/cache"}).environment
    assert expand(environment["CACHE"], VARIABLES) == "/home/worker/cache"


def test_without_a_command_a_shell_runs():
    assert target_for().command == SHELL


@pytest.mark.parametrize(("uses_entrypoint", "entrypoint"), [(True, ("/init",)), (False, None)])
def test_the_targets_entrypoint_runs_only_on_request(uses_entrypoint, entrypoint):
    assert target_for("id", uses_entrypoint=uses_entrypoint, entrypoint=("/init",)).entrypoint == entrypoint
