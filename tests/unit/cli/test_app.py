"""Every command: how light it starts, and how it fails in one line with its exit code."""

import errno
import grp
import json
import os
import signal
import subprocess
import sys
from pathlib import Path

import pytest

from tests import wording
from tests.support.canned_factory import MISSING, answering, answers
from tests.unit.cli.conftest import PROGRAM, ROOT
from vacnet.api.answers import SCHEMA, ErrorAnswer
from vacnet.api.client import Client, ClientError
from vacnet.cli.app import COMMANDS, build
from vacnet.cli.completion import pages
from vacnet.command_errors import suggest
from vacnet.exits import Exit
from vacnet.problems import Problem

HEAVY = {
    "aiohttp",
    "textual",
    "asyncio",
    "tomlkit",
    "docker",
    "sqlite3",
    "structlog",
    "psutil",
    "vacnet.factory.daemon",
}

REPORT = """
import sys, json
sys.path.insert(0, {root!r})
from vacnet.cli import run
sys.stdout = sys.stderr
code = run({words!r})
sys.stdout = sys.__stdout__
print(json.dumps(sorted(sys.modules)))
"""


def imported_by(*words, socket):
    """Return the modules that a command has imported when it ends."""
    program = REPORT.format(root=str(ROOT), words=words)
    done = subprocess.run(
        [sys.executable, "-c", program],
        env={"VACNET_SOCKET": str(socket)},
        capture_output=True,
        timeout=30,
        check=True,
    )
    return set(json.loads(done.stdout))


@pytest.mark.medium
@pytest.mark.parametrize(
    "words",
    [
        ("--help",),
        ("machines", "--json"),
        ("space", "--once"),
        ("space", "--until", "idle", "--timeout", "0"),
        ("factories", "--format", "squid"),
        ("history",),
        ("logs",),
        ("events",),
        ("health",),
        ("peers", "list"),
    ],
)
def test_a_command_imports_nothing_heavy(words, daemon):
    assert imported_by(*words, socket=daemon) & HEAVY == set()


def test_help_before_a_command_is_the_whole_help_of_that_command(vacnet):
    assert vacnet("--help", "undrain").stdout == vacnet("undrain", "--help").stdout


@pytest.mark.medium
def test_the_overview_imports_no_command_and_says_what_their_helps_say(daemon):
    imported = imported_by("--help", socket=daemon)
    assert {name for name in imported if name.startswith(("vacnet.cli.", "msgspec"))} == {"vacnet.cli.app"}
    said = {page.words[0]: page.summary for page in pages(build()) if len(page.words) == 1}
    assert said == {name: line.rstrip(".") for name, (_, line) in COMMANDS.items()}


@pytest.mark.medium
def test_json_needs_no_rich(daemon):
    assert not {name for name in imported_by("machines", "--json", socket=daemon) if name.startswith("rich")}


def _environment(daemon):
    return {**os.environ, "PYTHONPATH": str(ROOT), "VACNET_SOCKET": str(daemon)}


def one_line(text):
    """Return the only line of a message."""
    lines = text.splitlines()
    assert len(lines) == 1, text
    assert lines[0].startswith("vacnet: ")
    return lines[0]


# Of all other commands a golden says the same: test_states.py.
def test_without_a_daemon_a_command_says_how_to_start_one(program):
    done = program("machines")
    assert done.returncode == Exit.NO_DAEMON
    assert done.stdout == ""
    assert "vacnet run" in one_line(done.stderr)


@pytest.mark.parametrize(
    ("words", "told"),
    [
        (("machins",), 'Did you mean "machines"'),
        (("machines", "--jsn"), "--jsn"),
        (("--config", "vacnet.toml", "space"), "--config"),
        (("factories", "vac01-03"), "'vac01-03'"),
        (("machines", "--ended", "many"), '"many"'),
        (("machines", "--ended", "-1"), '"-1"'),
        (("peers", "add"), "PEER"),
        (("key", "new", "--role", "king"), '"king"'),
        (("config", "chek"), '"check"'),
        (("logs", "--tail", "-3"), '"-3"'),
        (("events", "--level", "loud"), '"loud"'),
        (("events", "--tail", "many"), '"many"'),
        (("history", "--by", "phase"), '"phase"'),
        (("factories", "--format", "xml"), '"xml"'),
        (("factories", "--format", "prometheus-sd", "--port", "0"), '"0"'),
    ],
)
def test_wrong_use_names_the_word_and_the_help_to_read(vacnet, words, told):
    done = vacnet(*words)
    assert done.returncode == Exit.WRONG_USE
    assert done.stdout == ""
    line = one_line(done.stderr)
    assert told in line
    assert "--help`" in line


def test_a_refusal_of_an_older_factory_is_printed_as_it_is(program, daemon):
    done = program("logs", "vac01-99.example.org", socket=daemon)
    assert done.returncode == Exit.NO_INPUT
    assert one_line(done.stderr) == f"vacnet: {MISSING.error}"


def test_a_socket_one_may_not_use_gives_the_code_of_no_permission(bound_program, short_path):
    with answering(short_path / "control.sock", answers()) as socket:
        socket.chmod(0)
        assert bound_program("machines", socket=socket).returncode == Exit.NO_PERMISSION


@pytest.mark.medium
@pytest.mark.parametrize(("command", "setting"), [("key", "key_file"), ("peers", "peers_file")])
def test_a_file_in_a_closed_directory_is_not_listed_as_empty(bound_program, tmp_path, command, setting):
    closed, config = tmp_path / "closed", tmp_path / "vacnet.toml"
    config.write_text(f'[space]\nname = "s"\n{setting} = "{closed}/file"\n')
    closed.mkdir(mode=0)
    done = bound_program(command, "list", "--config", config)
    closed.rmdir()
    assert done.returncode == Exit.NO_PERMISSION


@pytest.mark.medium
def test_a_daemon_of_another_schema_is_named_as_such(program, short_path):
    newer = {"/v1/machines": {"schema": SCHEMA + 1, "factories": "a mesh"}}
    with answering(short_path / "control.sock", newer) as socket:
        done = program("machines", socket=socket)
    assert done.returncode == Exit.PROTOCOL
    wording.check(one_line(done.stderr))


@pytest.mark.medium
def test_a_file_that_cannot_be_written_is_named(program, tmp_path):
    (tmp_path / "file").write_text("")
    done = program("key", "new", tmp_path / "file" / "space.key")
    assert done.returncode == Exit.FAILED
    assert str(tmp_path / "file") in one_line(done.stderr)


@pytest.mark.medium
@pytest.mark.parametrize("words", [("machines", "--all"), ("--help",), ("key", "--help")])
def test_a_closed_pipe_ends_a_command_silently(daemon, words):
    program = [sys.executable, "-c", PROGRAM, *words]
    reader, writer = os.pipe()
    os.close(reader)
    done = subprocess.run(
        program, stdout=writer, stderr=subprocess.PIPE, env=_environment(daemon), timeout=30, check=False
    )
    os.close(writer)
    assert (done.returncode, done.stderr) == (Exit.CLOSED_PIPE, b"")


@pytest.mark.medium
def test_output_on_a_full_disk_is_a_failure(program, daemon):
    with Path("/dev/full").open("w") as full:
        done = subprocess.run(
            [sys.executable, "-c", PROGRAM, "machines", "--json"],
            stdout=full,
            stderr=subprocess.PIPE,
            env=_environment(daemon),
            text=True,
            timeout=30,
            check=False,
        )
    assert done.returncode == Exit.FAILED
    assert one_line(done.stderr).endswith(os.strerror(errno.ENOSPC))


@pytest.mark.medium
def test_a_closed_stdout_is_no_fault(daemon):
    shell = ["sh", "-c", '"$0" -c "$1" machines >&-', sys.executable, PROGRAM]
    done = subprocess.run(shell, capture_output=True, env=_environment(daemon), timeout=30, check=False)
    assert (done.returncode, done.stderr) == (0, b"")


@pytest.mark.medium
def test_ctrl_c_ends_a_command_without_a_traceback(daemon):
    with subprocess.Popen(
        # A shell starts what runs in its background, these tests among it, with the signal ignored.
        [
            sys.executable,
            "-u",
            "-c",
            f"import signal as s; s.signal(2, s.default_int_handler); {PROGRAM}",
            "logs",
            "-f",
        ],
        stdout=subprocess.PIPE,
        stderr=subprocess.PIPE,
        env=_environment(daemon),
    ) as following:
        assert following.stdout
        assert following.stderr
        assert b"machine.started" in following.stdout.readline()
        following.send_signal(signal.SIGINT)
        assert following.wait(30) == Exit.INTERRUPTED
        assert following.stderr.read() == b""


@pytest.mark.medium
def test_every_exit_code_has_a_meaning_in_the_one_table(program):
    shown = program("--help").stdout
    assert all(f"{code.value:>4}  {code.meaning}" in shown for code in Exit)


def _deny(*_):
    raise PermissionError


@pytest.mark.parametrize("group", ["vacnet", "root"])
def test_a_user_without_access_is_never_advised_to_join_the_group_root(tmp_path, monkeypatch, group):
    (tmp_path / "control.sock").touch()
    monkeypatch.setattr(grp, "getgrgid", lambda gid: grp.struct_group((group, "x", gid, [])))
    monkeypatch.setattr("socket.socket.connect", _deny)
    with wording.raises(ClientError, "control.no-permission") as caught:
        Client(tmp_path / "control.sock").space()
    assert "`usermod -aG vacnet USER`" in caught.value.problem.remedy
    assert ("groupadd" in caught.value.problem.remedy) is (group == "root")


def test_a_group_is_no_remedy_for_a_socket_in_a_closed_directory(tmp_path, monkeypatch):
    with wording.raises(ClientError, "control.no-permission") as caught, monkeypatch.context() as patch:
        patch.setattr("socket.socket.connect", _deny)
        patch.setattr(Path, "stat", _deny)
        Client(tmp_path / "control.sock").space()
    assert "usermod" not in caught.value.problem.remedy


@pytest.mark.parametrize(
    "words",
    [
        "drain",
        "stop vac01-03",
        "target hold",
        "peers add",
        "history --since -3h",
        "events --tail many",
        "space --timeout soon",
        "machines --ended 10001",
        "machines --factory=",
        "machines --key space.key",
        "logs ",
        "rollback",
        "config deploy",
        "config show backoff",
        "drain vac[02 --reason x",
        "drain --reason new memory",
        "stop vac01-03 --reason new memory",
        "target hold atlas --reason bad image",
        "why lhcb-prod --peer vac02",
        "targets --factory vac02",
        "factories --key space.key",
        "targets --name vac",
        "stop --reason x ",
    ],
)
def test_wrong_use_says_what_to_type(vacnet, daemon, words):
    done = vacnet(*words.split(" "), socket=daemon)
    assert (done.returncode, done.stdout) == (Exit.WRONG_USE, "")
    wording.check(one_line(done.stderr))


@pytest.mark.parametrize(
    "words",
    [
        "key list --file HOME/spac.key",
        "key add HOME/other --file HOME/space.key",
        "gossip replay HOME/none",
        "gossip replay HOME/none.key",
        "support HOME/none/a.tar.gz --config HOME",
        "man --directory HOME/none",
    ],
)
def test_a_missing_file_is_reported_with_suggestions(vacnet, tmp_path, words):
    (tmp_path / "space.key").write_text(f"member {'ab' * 32}\n")
    done = vacnet(*(word.replace("HOME", str(tmp_path)) for word in words.split()))
    assert (done.returncode, done.stdout) == (Exit.NO_INPUT, "")
    wording.check(one_line(done.stderr))


def test_a_broken_link_is_reported(vacnet, tmp_path):
    (tmp_path / "space.key").symlink_to("gone.key")
    done = vacnet("key", "list", "--file", tmp_path / "space.key")
    wording.check(one_line(done.stderr))


@pytest.mark.parametrize(
    "words",
    [
        "key new HOME",
        "key list --file HOME",
        "support HOME",
        "gossip replay HOME",
        "config init --config HOME/file",
        "man --directory HOME/file",
    ],
)
def test_a_file_in_place_of_a_directory_and_the_reverse_are_reported(vacnet, tmp_path, words):
    (tmp_path / "file").write_text("")
    done = vacnet(*(word.replace("HOME", str(tmp_path)) for word in words.split()))
    assert (done.returncode, done.stdout) == (Exit.FAILED, "")
    wording.check(one_line(done.stderr))


def test_a_file_without_keys_is_an_error(vacnet, tmp_path):
    (tmp_path / "bad").write_text("neither role nor key here\n")
    done = vacnet("key", "list", "--file", tmp_path / "bad")
    assert (done.returncode, done.stdout) == (Exit.BAD_SETTINGS, "")
    assert f"{tmp_path / 'bad'}:1: " in done.stderr


@pytest.mark.parametrize(
    "command", ["why", "target hold --reason x", "target release", "target wake", "target restart"]
)
def test_a_similar_name_is_suggested_for_an_unknown_target(vacnet, short_path, command):
    problem = Problem("target.unknown", "no target 'lhcb-prd'", "see `vacnet targets`")
    refused = ErrorAnswer(error=str(problem), problem=problem)
    asked = {f"/v1/targets/lhcb-prd/{what}": refused for what in ("why", "hold", "wake", "restart")}
    with answering(short_path / "control.sock", {**answers(), **asked}) as socket:
        done = vacnet(*command.split(), "lhcb-prd", socket=socket)
    assert done.returncode == Exit.NO_INPUT
    assert done.stderr == f"vacnet: {problem.text}; {suggest('lhcb-prd', ['lhcb-prod'])}\n"


def test_without_settings_the_missing_options_are_named(vacnet, tmp_path):
    (tmp_path / "space.key").write_text(f"member {'ab' * 32}\n")
    at = ("--config", tmp_path / "none")
    nothing = vacnet("machines", "--peer", "192.0.2.1", *at).stderr
    assert "--key FILE" in nothing
    assert "--name SPACE" in nothing
    only_key = vacnet("machines", "--peer", "192.0.2.1", "--key", tmp_path / "space.key", *at).stderr
    assert "--key FILE" not in only_key
    assert "--name SPACE" in only_key
    (tmp_path / "wrong.toml").write_text("name =\n")
    wrong = vacnet("machines", "--peer", "192.0.2.1", "--config", tmp_path / "wrong.toml").stderr
    assert f"{tmp_path / 'wrong.toml'}:1: " in wrong
    assert "--key FILE" in wrong
    assert "--name SPACE" in wrong


def test_a_few_names_are_listed_if_none_is_similar():
    assert suggest("x", map(str, range(100))) == ""
    far, near = suggest("x", ["alpha", "beta"]), suggest("betta", ["alpha", "beta"])
    assert ("alpha" in far, "alpha" in near, "beta" in near) == (True, False, True)
    wording.check([far, near])


LEAN = """
import os, sys
sys.path.insert(0, {root!r})
from vacnet.cli import app
with app._without_unused_imports():
    import vacnet.factory.daemon
print("rich.console" in sys.modules, os.environ["SSL_CERT_FILE"])
import rich.console
"""


@pytest.mark.medium
def test_a_factory_loads_no_colours_and_changes_nothing_for_what_is_imported_later():
    done = subprocess.run(
        [sys.executable, "-c", LEAN.format(root=str(ROOT))],
        env={"SSL_CERT_FILE": "/etc/own.pem"},
        capture_output=True,
        encoding="utf-8",
        check=True,
    )
    assert done.stdout == "False /etc/own.pem\n"


def test_no_name_is_suggested_if_the_factory_is_too_old_for_the_order(vacnet, short_path):
    problem = Problem("request.unknown-path", "not supported", "restart the factory")
    asked = {"/v1/targets/lhcb-prod/wake": ErrorAnswer(error=str(problem), problem=problem)}
    with answering(short_path / "control.sock", {**answers(), **asked}) as socket:
        assert vacnet("target", "wake", "lhcb-prod", socket=socket).stderr == f"vacnet: {problem}\n"
