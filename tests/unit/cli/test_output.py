"""Whom commands ask, and how they print: tables, JSON, what they wait for."""

import io
import json
import os
import pty
import subprocess
import sys

import msgspec
import pytest

from tests import wording
from tests.support import scenes
from tests.support.canned_factory import answering, answers
from tests.unit.cli.conftest import ROOT
from vacnet.api import client
from vacnet.api.answers import Events
from vacnet.cli.app import LOCAL
from vacnet.cli.output import client_for, print_message
from vacnet.console.status_line import CLEAR, WaitingLine
from vacnet.exits import Exit
from vacnet.host import load_config

NO_EVENTS = Events(factory="vac01.example.org", time=0.0, events=())
COMMANDS = ("space", "machines", "targets", "factories", "history", "logs", "events", "health", "peers list")
HELPS = (
    "",
    *COMMANDS,
    "run",
    "simulate",
    "stop",
    "drain",
    "undrain",
    "target hold",
    "target release",
    "target wake",
    "target restart",
    "config init",
    "config check",
    "config show",
    "config push",
    "key new",
    "key list",
    "key add",
    "key use",
    "key drop",
    "peers add",
    "peers remove",
    "peers check",
    "why",
    "doctor",
    "support",
    "completion",
    "man",
    "gossip record",
    "gossip replay",
)


@pytest.mark.parametrize("command", COMMANDS)
def test_json_carries_its_schema_number_and_nothing_but_json(vacnet, daemon, command):
    done = vacnet(*command.split(), "--json", socket=daemon)
    assert (done.returncode, done.stderr) == (0, "")
    assert all(json.loads(line)["schema"] == 1 for line in done.stdout.splitlines())


@pytest.mark.medium
@pytest.mark.parametrize("command", HELPS)
def test_every_help_gives_an_example_or_the_first_steps(vacnet, command):
    done = vacnet(*command.split(), "--help", COLUMNS="80")
    assert (done.returncode, done.stderr) == (0, "")
    assert f"Example: vacnet {command}" in done.stdout or (not command and "`vacnet run`" in done.stdout)
    wording.check_named(f"help-{command.replace(' ', '-') or 'vacnet'}", done.stdout)


def test_without_a_terminal_the_space_is_printed_once_and_uncut(vacnet, daemon):
    done = vacnet("space", socket=daemon)
    assert (done.returncode, done.stderr) == (0, "")
    assert "\x1b" not in done.stdout
    assert "vac03" in done.stdout
    assert "…" not in done.stdout


def test_with_ascii_no_other_sign_is_printed(vacnet, daemon):
    assert vacnet("space", "--ascii", socket=daemon).stdout.isascii()


@pytest.mark.medium
def test_where_the_terminal_knows_only_ascii_no_other_sign_is_printed(program, daemon):
    done = program("space", socket=daemon, PYTHONIOENCODING="ascii")
    assert (done.returncode, done.stderr) == (0, "")
    assert done.stdout.isascii()


@pytest.mark.medium
def test_characters_outside_the_encoding_are_escaped(program, tmp_path):
    done = program("config", "init", "--config", tmp_path / "Łódź", PYTHONIOENCODING="ascii")
    assert (done.returncode, done.stderr) == (0, "")
    assert "\\u0141" in done.stdout


@pytest.mark.medium
def test_json_is_utf_8_whatever_the_readers_encoding_is(program, short_path):
    named = msgspec.structs.replace(scenes.MACHINES["working"], factory="Łódź")
    with answering(short_path / "control.sock", {"/v1/machines": named}) as socket:
        done = program("machines", "--json", socket=socket, PYTHONIOENCODING="latin-1")
    assert json.loads(done.stdout)["factory"] == "Łódź"


def test_machines_shows_ended_ones_with_their_message(vacnet, short_path):
    with answering(short_path / "control.sock", answers(machines="ended")) as socket:
        done = vacnet("machines", "--ended", "3", socket=socket)
    assert '"300 Nothing to do"' in done.stdout


def test_a_machines_output_is_given_byte_for_byte(vacnet, daemon):
    done = vacnet("logs", "vac01-03.example.org", socket=daemon)
    assert done.stdout == "first line\nsecond \x1b[31mline\nno end of line"


def test_events_are_lines_that_cannot_act_on_a_terminal(vacnet, daemon):
    lines = vacnet("logs", socket=daemon).stdout.splitlines()
    assert lines == [
        "2026-11-24 12:02:01   machine.started machine=vac01-03.example.org target=lhcb-prod",
        '2026-11-24 12:02:56 ! settings.refused words="a \\u001b[2J key is unknown" line=12',
    ]


def test_only_the_last_events_are_shown_when_asked(vacnet, daemon):
    assert len(vacnet("logs", "--tail", "1", socket=daemon).stdout.splitlines()) == 1


def test_nothing_to_show_is_said_on_stderr(vacnet, short_path):
    silent = {**answers(), "/v1/machines/vac01-03.example.org/log": b"", "/v1/events": NO_EVENTS}
    with answering(short_path / "control.sock", silent) as socket:
        of_machine = vacnet("logs", "vac01-03.example.org", socket=socket)
        events = vacnet("logs", socket=socket)
    assert (of_machine.returncode, of_machine.stdout) == (0, "")
    assert (events.returncode, events.stdout) == (0, "")
    wording.check(of_machine.stderr + events.stderr)


@pytest.mark.parametrize("words", [("logs",), ("logs", "vac01-03.example.org")])
def test_a_tail_of_none_is_refused(vacnet, daemon, words):
    done = vacnet(*words, "--tail", "0", socket=daemon)
    assert (done.returncode, done.stdout) == (Exit.WRONG_USE, "")
    assert "--tail 0" in done.stderr


def test_targets_can_be_named_and_a_misspelt_one_gets_a_suggestion(vacnet, daemon):
    done = vacnet("targets", "ska-sim", socket=daemon)
    assert "ska-sim" in done.stdout
    assert "lhcb-prod" not in done.stdout
    wrong = vacnet("targets", "lhcb-prd", socket=daemon)
    assert wrong.returncode == Exit.NO_INPUT
    wording.check(wrong.stderr + vacnet("targets", "x", socket=daemon).stderr)


def test_factories_are_listed_for_other_programs(vacnet, daemon):
    done = vacnet("factories", "--format", "prometheus-sd", "--port", "9100", socket=daemon)
    assert (done.returncode, done.stderr) == (0, "")
    assert [group["targets"] for group in json.loads(done.stdout)] == [["192.0.2.11:9100"]] * 4
    assert "acl vacnet src 192.0.2.11/32\n" in vacnet("factories", "--format", "squid", socket=daemon).stdout


@pytest.mark.parametrize("words", [("--format", "squid", "--json"), ("--port", "9100")])
def test_options_of_a_list_that_is_not_made_are_refused(vacnet, daemon, words):
    done = vacnet("factories", *words, socket=daemon)
    assert (done.returncode, done.stdout, len(done.stderr.splitlines())) == (Exit.WRONG_USE, "", 1)


NO_VARIABLE = {"VACNET_SOCKET": ""}

ASKING = [
    ["space", "--once"],
    ["machines"],
    ["targets"],
    ["factories"],
    ["logs"],
    ["events"],
    ["history"],
    ["peers", "list"],
    ["key", "list"],
]
CANNOT_ASK = [["stop", "m", "--reason", "r"], ["drain", "--reason", "r"], ["undrain"], ["why"]]


@pytest.fixture
def config(vacnet, short_path):
    """Return settings whose state, and so whose socket, is in a directory of their own."""
    directory = short_path / "etc"
    assert vacnet("config", "init", "--config", directory, "--space", "a.example").returncode == 0
    main = directory / "vacnet.toml"
    main.write_text(f'state_directory = "{short_path / "state"}"\n' + main.read_text())
    (short_path / "state").mkdir()
    return directory


@pytest.fixture
def running(config):
    """Yield the settings of a factory that answers."""
    with answering(config.parent / "state/control.sock", answers()):
        yield config


@pytest.mark.parametrize("words", ASKING, ids=" ".join)
def test_the_settings_lead_to_their_factory(vacnet, running, words):
    done = vacnet(*words, "--config", running, **NO_VARIABLE)
    assert (done.returncode, done.stderr) == (0, "")


@pytest.mark.parametrize("words", [*ASKING[:7], *CANNOT_ASK], ids=" ".join)
def test_without_a_factory_the_socket_is_named(vacnet, config, words):
    done = vacnet(*words, "--config", config, **NO_VARIABLE)
    assert done.returncode == Exit.NO_DAEMON
    assert str(config.parent / "state/control.sock") in done.stderr


@pytest.mark.parametrize("words", [["peers", "list"], ["key", "list"]], ids=" ".join)
def test_lists_from_files_say_that_no_factory_answers(vacnet, config, words):
    done = vacnet(*words, "--config", config, **NO_VARIABLE)
    assert done.returncode == 0
    assert str(config.parent / "state/control.sock") in done.stderr


def test_a_socket_is_asked_before_the_variable_and_the_variable_before_the_settings(
    vacnet, running, daemon, tmp_path
):
    dead = tmp_path / "dead.sock"
    assert vacnet("space", "--once", "--socket", daemon, socket=dead).returncode == 0
    done = vacnet("space", "--once", "--config", running, socket=daemon)
    assert done.returncode == 0
    wording.check(done.stderr, hide=[daemon])
    same = vacnet("space", "--once", "--config", running, socket=running.parent / "state/control.sock")
    assert (same.returncode, same.stderr) == (0, "")
    done = vacnet("space", "--once", "--config", running, socket=dead)
    assert (done.returncode, str(dead) in done.stderr) == (Exit.NO_DAEMON, True)


def test_the_socket_that_the_settings_name_is_asked(vacnet, config, short_path):
    main = config / "vacnet.toml"
    main.write_text(main.read_text() + f'\n[control]\nsocket = "{short_path / "own.sock"}"\n')
    with answering(short_path / "own.sock", answers()):
        assert vacnet("machines", "--config", config, **NO_VARIABLE).returncode == 0


def test_invalid_settings_still_lead_to_the_running_factory(vacnet, running):
    main = running / "vacnet.toml"
    main.write_text(main.read_text() + "\n[nonsense]\n")
    assert vacnet("space", "--once", "--config", running, **NO_VARIABLE).returncode == 0


def test_settings_that_are_not_there_are_named(vacnet, tmp_path):
    done = vacnet("space", "--once", "--config", tmp_path / "none", **NO_VARIABLE)
    assert done.returncode == Exit.NO_INPUT
    assert f"{tmp_path / 'none'}: " in done.stderr


def test_a_dead_socket_is_the_fault_even_where_there_are_no_settings(vacnet, tmp_path):
    done = vacnet("peers", "list", "--socket", tmp_path / "dead.sock", "--config", tmp_path / "none")
    assert done.returncode == Exit.NO_DAEMON
    assert str(tmp_path / "dead.sock") in done.stderr


PROGRAM = """
import sys
from vacnet.cli.output import print_message
from vacnet.console import status_line
status_line.PATIENCE_SECONDS = 0.0
with status_line.WaitingLine("asking a slow one") as wait:
    sys.stdin.readline()
    wait("asking another")
    sys.stdin.readline()
    print_message("news")
print("done")
"""


@pytest.mark.medium
def test_a_terminal_shows_a_status_line_while_waiting():
    mine, theirs = pty.openpty()
    with subprocess.Popen(
        [sys.executable, "-c", PROGRAM],
        stdin=subprocess.PIPE,
        stdout=subprocess.PIPE,
        stderr=theirs,
        env={"PYTHONPATH": str(ROOT)},
        text=True,
    ) as waiting:
        os.close(theirs)
        assert waiting.stdin
        assert waiting.stdout
        shown = _read_until(mine, "asking a slow one, ")
        waiting.stdin.write("\n")
        waiting.stdin.flush()
        shown += _read_until(mine, "asking another, ")
        waiting.stdin.write("\n")
        waiting.stdin.flush()
        assert waiting.stdout.read() == "done\n"
        shown += _read_until(mine, "news")
    os.close(mine)
    assert f"{CLEAR}news" in shown


def _read_until(terminal, words):
    shown = ""
    while words not in shown:
        shown += os.read(terminal, 4096).decode()
    return shown


def test_a_pipe_gets_no_status_line(monkeypatch):
    told = io.StringIO()
    monkeypatch.setattr("vacnet.console.status_line.PATIENCE_SECONDS", 0.0)
    monkeypatch.setattr(sys, "stderr", told)
    with WaitingLine("asking") as wait:
        wait("asking another")
        print_message("news")
    assert told.getvalue() == "news\n"


def test_the_settings_of_the_host_lead_to_its_factory_without_an_option(running, monkeypatch):
    """`state_directory` in /etc/vacnet moves the control socket."""
    monkeypatch.setattr(load_config, "CONFIG_DIRECTORY", running)
    monkeypatch.setattr(client, "SYSTEM_SOCKET", running / "none.sock")
    for name in ("VACNET_SOCKET", "XDG_RUNTIME_DIR", "XDG_STATE_HOME"):
        monkeypatch.setenv(name, str(running / "none") if name.startswith("XDG") else "")
    assert client_for(LOCAL).health().state
    monkeypatch.setattr(load_config, "CONFIG_DIRECTORY", running / "none")
    assert client_for(LOCAL).socket_path == running / "none.sock"
