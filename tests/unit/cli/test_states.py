"""What each command says in each state of a space, and where no factory answers."""

import re

import pytest
from msgspec.structs import replace

from tests import wording
from tests.support import past, scenes
from tests.support.answer_builders import drawn
from tests.support.canned_factory import answering
from tests.unit.cli import states
from vacnet.cli.app import FactoryOptions, build
from vacnet.cli.checks.doctor import check_factory
from vacnet.cli.completion import pages
from vacnet.console.doctor import Diagnosis, doctor_view
from vacnet.host.load_config import default_settings, load_config

COMMANDS = {
    "why": "why lhcb-prod",
    "drain": "drain --reason firmware",
    "drain-wait": "drain --reason firmware --wait --timeout 0",
    "undrain": "undrain",
    "stop": "stop vac01-00.example.org --reason firmware",
    "target-hold": "target hold lhcb-prod --reason firmware",
    "target-release": "target release lhcb-prod",
    "target-wake": "target wake lhcb-prod",
    "target-restart": "target restart lhcb-prod",
    "logs-machine": "logs vac01-00.example.org",
    "logs": "logs",
    "events": "events --level warning",
    "health": "health",
    "key-list": "key list --file HOME/space.key",
    "peers-list": "peers list",
    "space-until-drained": "space --until drained --timeout 0",
    "space-until-idle": "space --until idle --timeout 0",
    "factories-squid": "factories --format squid",
}
"""Those whose words are not a table of one width alone."""
TABLES = frozenset({"space", "targets", "factories", "machines", "history", "accounting", "peers list"})
"""Recorded at several widths in tests/unit/console."""
LOOKS_AT_HOST = {
    "doctor": "below, as far as it asks the factory; of the host in test_host_checks.py",
    "support": "test_host_checks.py",
    "peers check": "test_peers.py and test_peers_check_view.py",
}
STATELESS = {
    "run": "it is the factory",
    "simulate": "test_simulate.py",
    "completion": "test_completion.py",
    "man": "test_completion.py",
    "alert": "tests/integration/factory/test_alerts_and_events.py",
    "config": "test_config.py",
    "delivery": "test_delivery.py",
    "exec": "it needs no factory",
    "files": "test_files.py",
    "key": "test_key.py",
    "peers": "test_peers.py",
    "pipe": "test_pipe_command.py",
    "gossip": "tests/integration/factory/test_factory_recording.py",
}


@pytest.mark.parametrize("command", COMMANDS)
def test_a_command_says_what_it_did_in_every_state(vacnet, short_path, tmp_path, command):
    (tmp_path / "space.key").write_text(f"member {bytes(range(32)).hex()}\n")
    words = COMMANDS[command].replace("HOME", str(tmp_path)).split()
    told = []
    for state in (*states.STATES, "no daemon"):
        if state == "no daemon":
            done = vacnet(*words, COLUMNS="80")
        else:
            with answering(short_path / "control.sock", states.answers(state)) as socket:
                done = vacnet(*words, socket=socket, COLUMNS="80")
        assert "Traceback" not in done.stderr
        streams = "".join(f"stderr: {line}\n" for line in done.stderr.splitlines())
        told.append(f"== {state}: exits with {done.returncode}\n{done.stdout.rstrip()}\n{streams}")
    text = f"$ vacnet {COMMANDS[command]}\n\n" + "\n".join(told)
    text = text.replace(str(tmp_path), "HOME").replace(str(short_path), "/run/vacnet")
    wording.check_named(f"states-{command}", _of_any_time(text))


def _of_any_time(text):
    """Return the text as it would be whenever it is printed, and without what acts on a terminal."""
    return re.sub(r"( at|seen by \S+) \d\d:\d\d:\d\d", r"\1 12:03:01", text).replace("\x1b", "<ESC>")


def test_the_doctor_says_what_the_factory_suffers_from_in_every_state(short_path, monkeypatch):
    monkeypatch.setattr("vacnet.cli.checks.doctor.__version__", scenes.VERSION)
    settings = default_settings(load_config(short_path).places)
    assert settings is not None
    told = []
    for state in states.STATES:
        with answering(short_path / "control.sock", states.answers(state)) as socket:
            found = tuple(check_factory(settings, FactoryOptions(socket=socket)))
        told.append(f"== {state}\n{drawn(doctor_view(Diagnosis.from_findings(found)), 80)}")
    wording.check_named("states-doctor-factory", "\n".join(told))


def test_the_doctor_lists_a_drain_once(short_path):
    settings = default_settings(load_config(short_path).places)
    given = states.answers("draining")
    given["/v1/space"] = replace(given["/v1/space"], warnings=("DRAIN", "OTHER"), drain="DRAIN")
    with answering(short_path / "control.sock", given) as socket:
        found = list(check_factory(settings, FactoryOptions(socket=socket)))
    assert [one.problem.text for one in found if one.problem.code == "factory.warning"] == ["OTHER"]


def test_the_doctor_does_not_advise_to_run_the_doctor(short_path):
    settings = default_settings(load_config(short_path).places)
    given = {**states.answers("healthy"), "/v1/health": past.HEALTHS["in-need"]}
    with answering(short_path / "control.sock", given) as socket:
        found = check_factory(settings, FactoryOptions(socket=socket))
        (dropped,) = (one for one in found if one.name == "buffers")
    assert "vacnet doctor" not in str(dropped.problem)


def test_no_command_is_left_out():
    leaves = {" ".join(page.words) for page in pages(build()) if page.app.default_command}
    asked = {" ".join(words.split()[:n]) for words in COMMANDS.values() for n in (1, 2)}
    known = asked | TABLES | set(LOOKS_AT_HOST)
    others = {leaf for leaf in leaves - known if leaf.split()[0] not in STATELESS}
    assert not others, f"these stand in no table above: {others}"


ASKING = (
    "space",
    "space --once",
    "space --until idle",
    "machines",
    "machines --factory vac02.example.org",
    "targets",
    "factories",
    "factories --format squid",
    "factories --format prometheus-sd",
    "history",
    "history --by factory",
    "why lhcb-prod",
    "logs",
    "logs vac01-03.example.org",
    "events",
    "events -f",
    "health",
    "stop vac01-03.example.org --reason x",
    "drain --reason x",
    "undrain",
    "target hold lhcb-prod --reason x",
    "target release lhcb-prod --reason x",
    "peers list",
    "simulate --from-live",
)


@pytest.mark.medium
def test_without_a_daemon_each_command_says_in_one_line_what_to_do(vacnet, tmp_path):
    told = []
    for words in ASKING:
        done = vacnet(*words.split())
        streams = (("stdout", done.stdout), ("stderr", done.stderr))
        lines = [f"  {name}: {line}" for name, text in streams for line in text.splitlines()]
        told += [f"$ vacnet {words}   # exits with {done.returncode}", *lines]
    text = "".join(f"{line}\n" for line in told).replace(str(tmp_path), "/run/vacnet")
    assert "Traceback" not in text
    wording.check_named("no-daemon", text)
