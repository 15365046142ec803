"""`vacnet space`: until something is so, on a terminal, and of a simulation."""

import json
import re
import signal
import subprocess
import sys
from contextlib import ExitStack
from typing import Any

import pytest

from tests import wording
from tests.support import scenes
from tests.support.answer_builders import make_factory
from tests.support.canned_factory import answering, answers
from tests.unit.cli.conftest import PROGRAM, ROOT
from tests.unit.cli.terminal import SCREEN_GIVEN_BACK, SCREEN_TAKEN, terminal
from vacnet.console.dashboard import rows
from vacnet.exits import Exit

pytestmark = pytest.mark.medium

LAST = scenes.space((make_factory("vac02.example.org", machines_running=1, flags=("draining",)),))
GONE = scenes.space((make_factory("vac02.example.org", machines_running=0, flags=("draining",)),))


class Turning(dict[str, Any]):
    """Answers of which each question about the space gets the next; the last one stays."""

    def __init__(self, states):
        super().__init__(answers())
        self.states = list(states)

    def get(self, path, default=None):
        if path != "/v1/space":
            return super().get(path, default)
        return self.states.pop(0) if len(self.states) > 1 else self.states[0]


@pytest.fixture(autouse=True)
def _at_once(monkeypatch):
    monkeypatch.setattr("vacnet.api.client.POLL_SECONDS", 0.0)


def test_until_reports_each_change_and_then_prints_the_space(vacnet, short_path):
    states = (scenes.DRAINING, scenes.DRAINING, LAST, GONE)
    with answering(short_path / "control.sock", Turning(states)) as socket:
        done = vacnet("space", "--until", "drained", "--json", socket=socket)
    assert (done.returncode, json.loads(done.stdout)["schema"]) == (0, 1)
    assert len(done.stderr.splitlines()) == 3
    wording.check(done.stderr)


def test_a_timeout_reports_what_is_left(vacnet, short_path):
    with answering(short_path / "control.sock", answers("draining")) as socket:
        done = vacnet("space", "--until", "drained", "--timeout", "0", socket=socket)
    assert (done.returncode, done.stdout) == (Exit.TOO_SLOW, "")
    wording.check(done.stderr)


def test_a_drain_that_is_taken_back_ends_the_waiting(vacnet, short_path):
    with answering(short_path / "control.sock", Turning((LAST, scenes.HEALTHY))) as socket:
        done = vacnet("space", "--until", "drained", socket=socket)
    assert (done.returncode, done.stdout) == (Exit.FAILED, "")
    wording.check(done.stderr)


def test_an_idle_space_is_not_waited_for(vacnet, short_path):
    with answering(short_path / "control.sock", answers("empty")) as socket:
        done = vacnet("space", "--until", "idle", socket=socket)
    assert done.returncode == 0
    wording.check(done.stderr)
    assert done.stdout.startswith("vac.example.org")


def test_a_first_question_without_an_answer_fails_as_everywhere(vacnet):
    assert vacnet("space", "--until", "idle").returncode == Exit.NO_DAEMON


@pytest.mark.parametrize(
    "words", [("--timeout", "5"), ("--until", "full"), ("--until", "idle", "--timeout", "-1")]
)
def test_what_cannot_be_waited_for_is_refused(vacnet, daemon, words):
    done = vacnet("space", *words, socket=daemon)
    assert (done.returncode, done.stdout, len(done.stderr.splitlines())) == (Exit.WRONG_USE, "", 1)


@pytest.mark.parametrize("way", ["q", "\x03", "SIGTERM", "SIGHUP"])
def test_quitting_restores_the_screen(daemon, way):
    with terminal(daemon) as shown:
        shown.wait_for("q quit")
        if way.startswith("SIG"):
            shown.process.send_signal(signal.Signals[way])
        else:
            shown.type(way)
        assert shown.code() == 0
    taken, _, rest = shown.seen.partition(SCREEN_TAKEN)
    assert "Traceback" not in taken + rest
    assert SCREEN_GIVEN_BACK in rest
    assert "lhcb-prod" in rest.rpartition(SCREEN_GIVEN_BACK)[2]


@pytest.mark.parametrize("hears_of_it", [True, False])
def test_the_dashboard_ends_when_its_terminal_is_closed(daemon, hears_of_it):
    with terminal(daemon, controlling=hears_of_it) as shown:
        shown.wait_for("q quit")
        shown.hang_up()
        assert shown.process.wait(shown.patience_seconds) == 0


@pytest.mark.slow
def test_sigterm_ends_a_dashboard_whose_terminal_takes_no_output(daemon):
    with terminal(daemon) as shown:
        shown.wait_for("q quit")
        shown.stop_output()
        shown.process.terminate()
        assert shown.process.wait(shown.patience_seconds) == 0


def test_the_linux_console_gets_only_ascii(daemon):
    with terminal(daemon, TERM="linux") as shown:
        shown.wait_for("q quit")
        shown.type("q")
        assert shown.code() == 0
    assert shown.seen.isascii()


@pytest.mark.parametrize("closed", ["<&-", ">&-", "<&- >&-", "2>&-", "</dev/null"])
def test_without_a_screen_or_a_keyboard_it_takes_no_screen(daemon, closed):
    line = f'exec "$0" -c "$1" space {closed}'
    done = subprocess.run(
        ["sh", "-c", line, sys.executable, PROGRAM],
        env={"PYTHONPATH": str(ROOT), "VACNET_SOCKET": str(daemon)},
        capture_output=True,
        check=False,
        text=True,
    )
    assert (done.returncode, done.stderr) == (0, "")
    assert (">&-" in closed.split()) or "lhcb-prod" in done.stdout


def test_the_dashboard_respects_no_color(daemon):
    with terminal(daemon, NO_COLOR="1") as shown:
        shown.wait_for("q quit")
        shown.type("2")
        shown.wait_for("vac01.example.org: live")
        shown.type("q")
        assert shown.code() == 0
    colours = {code for codes in re.findall(r"\x1b\[([0-9;]*)m", shown.seen) for code in codes.split(";")}
    assert not {code for code in colours if code[:1] in {"3", "4"} and len(code) == 2} - {"39", "49"}
    assert "7" in colours, "what is chosen is reversed, which is no colour"


def test_a_wider_window_shows_more(daemon):
    with terminal(daemon) as shown:
        shown.wait_for("q quit")
        shown.type("1")
        shown.resize(160, 50)
        shown.wait_for(rows.EVENTS.title)
        shown.type("q")
        assert shown.code() == 0


def test_the_dashboard_survives_a_restart_of_the_factory(short_path):
    socket = short_path / "control.sock"
    with ExitStack() as running:
        daemon = running.enter_context(ExitStack())
        daemon.enter_context(answering(socket, answers("one-silent")))
        shown = running.enter_context(terminal(socket))
        shown.wait_for("q quit")
        daemon.close()
        shown.wait_for(str(socket))
        daemon.enter_context(answering(socket, answers("draining")))
        shown.wait_for("new DIMMs")
        shown.type("q")
        assert shown.code() == 0


def test_without_a_daemon_it_never_takes_the_screen(short_path):
    with terminal(short_path / "none.sock") as shown:
        assert shown.code() == 69
    assert SCREEN_TAKEN not in shown.seen
    assert "none.sock" in shown.seen
