"""`vacnet health` as a monitoring system calls it: a line on stdout and 0 to 3, whatever happens."""

import json
import socket
from types import SimpleNamespace

import pytest
from msgspec.structs import replace

from tests import wording
from tests.support.canned_factory import answering, answers
from vacnet.api.answers import SCHEMA
from vacnet.api.conditions import CONDITION_KINDS
from vacnet.api.status import Status
from vacnet.cli.app import LOCAL, FactoryOptions
from vacnet.cli.checks import peers
from vacnet.cli.checks.doctor import check_factory, check_known_peers, check_ports
from vacnet.console.peers import CheckedPeer, PeerCheck
from vacnet.host.load_config import load_config
from vacnet.problems import Problem


@pytest.mark.parametrize(
    ("scene", "code"), [("healthy", 0), ("one-silent", 1), ("partitioned", 1), ("draining", 1)]
)
def test_the_exit_code_is_the_status(vacnet, short_path, scene, code):
    with answering(short_path / "control.sock", answers(scene)) as socket:
        done = vacnet("health", socket=socket)
    assert (done.returncode, done.stderr, len(done.stdout.splitlines())) == (code, "", 1)


def _finding(done):
    (finding,) = json.loads(done.stdout)["findings"]
    return finding["status"], finding["code"]


def test_no_daemon_is_critical_and_says_what_to_do_on_stdout(vacnet):
    done = vacnet("health")
    assert (done.returncode, done.stderr) == (2, "")
    assert done.stdout.startswith("VACNET CRITICAL: ")
    assert _finding(vacnet("health", "--json")) == ("CRITICAL", "control.no-factory")
    assert "systemctl start vacnet" in done.stdout


@pytest.mark.parametrize(
    ("arguments", "code"),
    [
        (("--silent", "few"), "health.bad-limits"),
        (("--disk-free", "10,x"), "health.bad-limits"),
        (("--level", "drain=ok"), "health.unknown-condition"),
        (("--level", "draining=loud"), "health.bad-level"),
    ],
)
def test_an_invalid_option_is_unknown(vacnet, daemon, arguments, code):
    done = vacnet("health", *arguments, socket=daemon)
    assert (done.returncode, done.stderr) == (3, "")
    wording.check(done.stdout, hide=[", ".join(CONDITION_KINDS)])
    assert _finding(vacnet("health", *arguments, "--json", socket=daemon)) == ("UNKNOWN", code)


@pytest.mark.parametrize("words", [("--nonsense",), ("--timeout", "0"), ("word",), ("--silent",)])
def test_a_command_line_that_is_none_is_unknown_on_stdout(vacnet, daemon, words):
    done = vacnet("health", *words, socket=daemon)
    assert (done.returncode, done.stderr, len(done.stdout.splitlines())) == (3, "", 1)
    assert done.stdout.startswith("VACNET UNKNOWN: ")
    assert "`vacnet health --help`" in done.stdout
    answer = json.loads(vacnet("health", *words, "--json", socket=daemon).stdout)
    assert (answer["status"], len(answer["findings"])) == ("UNKNOWN", 1)


def test_a_fault_of_vacnet_is_unknown_on_stdout_with_its_traceback_on_stderr(vacnet, daemon, monkeypatch):
    monkeypatch.setattr("vacnet.console.health.judge", None)
    done = vacnet("health", socket=daemon)
    assert (done.returncode, len(done.stdout.splitlines())) == (3, 1)
    assert done.stdout.startswith("VACNET UNKNOWN: ")
    assert "TypeError" in done.stdout
    assert done.stderr.startswith("Traceback")


@pytest.mark.medium
def test_a_socket_one_may_not_use_and_another_version_are_unknown(bound_program, vacnet, short_path):
    newer = {"/v1/health": {"schema": SCHEMA + 1}}
    with answering(short_path / "control.sock", newer) as socket:
        assert vacnet("health", socket=socket).returncode == 3
        socket.chmod(0)
        done = bound_program("health", "--json", socket=socket)
    assert (done.returncode, done.stderr) == (3, "")
    assert _finding(done) == ("UNKNOWN", "control.no-permission")


def test_thresholds_and_levels_change_the_status(vacnet, short_path):
    with answering(short_path / "control.sock", answers("one-silent")) as socket:
        assert vacnet("health", "--silent", "2,", socket=socket).returncode == 0
        assert vacnet("health", "--silent", ",1", socket=socket).returncode == 2
        assert vacnet("health", "--silent", ",", "--disk-free", "70", socket=socket).returncode == 1
    with answering(short_path / "control.sock", answers("draining")) as socket:
        assert vacnet("health", "--level", "draining=ok", socket=socket).returncode == 0
        assert vacnet("health", "--level", "draining=critical", socket=socket).returncode == 2


def test_as_json_it_says_the_same(vacnet, short_path):
    with answering(short_path / "control.sock", answers("partitioned")) as socket:
        done = vacnet("health", "--json", socket=socket)
    answer = json.loads(done.stdout)
    assert (done.returncode, answer["schema"], answer["status"]) == (1, 1, "WARNING")
    assert [finding["name"] for finding in answer["findings"]] == ["isolated", "silent"]


@pytest.mark.parametrize(("code", "suggests_check"), [("peer.no-answer", True), ("peer.refused", False)])
def test_the_doctor_suggests_a_check_only_if_no_cause_is_known(monkeypatch, code, suggests_check):
    peer = CheckedPeer(
        name="vac02",
        answers=False,
        address="",
        factory="",
        round_trip_seconds=None,
        words="x",
        problem=Problem(code, "x"),
    )
    monkeypatch.setattr(peers, "check_peers", lambda *_: PeerCheck(space="s", peers=(peer,)))
    (found,) = check_known_peers(SimpleNamespace(peers=(peer,)), LOCAL)
    assert (found.status, found.problem.code) == (Status.CRITICAL, code)
    assert ("`vacnet peers check`" in str(found.problem)) == suggests_check


@pytest.mark.parametrize("has_codes", [True, False])
def test_the_doctor_reports_a_restriction_once(short_path, has_codes):
    problem, given = Problem("settings.bad", "errors", "fix them"), answers("healthy")
    restrictions = (problem,) if has_codes else ()
    given["/v1/health"] = replace(given["/v1/health"], words=str(problem), restrictions=restrictions)
    given["/v1/space"] = replace(given["/v1/space"], warnings=(str(problem),))
    with answering(short_path / "control.sock", given) as socket:
        found = list(check_factory(None, FactoryOptions(socket=socket)))
    assert [str(finding.problem) for finding in found].count(str(problem)) == 1


def test_a_port_that_another_program_has_for_ipv4_is_free_for_ipv6():
    with socket.socket(socket.AF_INET, socket.SOCK_DGRAM) as other:
        other.bind(("127.0.0.1", 0))
        port = other.getsockname()[1]
        found = check_ports((f"127.0.0.1:{port}", f"[::]:{port}"))
        assert [one.problem.code for one in found] == ["listen.in-use", "sockets.free"]


def test_the_doctor_calls_a_peers_file_empty_only_if_it_was_read(tmp_path):
    (tmp_path / "vacnet.toml").write_text('[space]\nname = "example"\n')
    (found,) = check_known_peers(load_config(tmp_path), LOCAL)
    assert found.problem.code == "peers.none"
    (tmp_path / "peers.toml").write_text("peers [")
    assert not list(check_known_peers(load_config(tmp_path), LOCAL))
