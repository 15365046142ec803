"""`vacnet logs` leads to the screen of a virtual machine, and saves it."""

import pytest

from tests import wording
from tests.support.canned_factory import answering
from vacnet.api.answers import ErrorAnswer
from vacnet.api.screen import Screen
from vacnet.exits import Exit
from vacnet.problems import Problem

KEPT = "/var/lib/vacnet/machines/17_a_03/screen.png"
TOO_OLD = ErrorAnswer(error="", problem=Problem("request.unknown-path", "not supported"))


@pytest.fixture
def logs(vacnet, short_path, monkeypatch):
    """Return a call of `vacnet logs` for a factory with one machine, whose screen is as given."""
    monkeypatch.chdir(short_path)

    def call(*words, picture=b"\x89PNG", **screen):
        answers = {
            "/v1/machines/vm/log": b"booting\n",
            "/v1/machines/vm/screen": Screen(factory="vac01", time=0.0, id="17_a_03", **screen),
            "/v1/machines/vm/screen.png": picture,
            "/v1/machines/17_a_03/screen": Screen(factory="vac01", time=0.0, id="17_a_03", kept=KEPT),
        }
        if picture is TOO_OLD:
            answers["/v1/machines/vm/screen"] = TOO_OLD
        with answering(short_path / "control.sock", answers) as socket:
            return vacnet("logs", *words, socket=socket)

    return call


@pytest.mark.parametrize("screen", [{"kept": KEPT}, {"live": True}], ids=["kept", "live"])
def test_the_note_about_a_screen_is_not_part_of_the_output(logs, screen):
    done = logs("vm", **screen)
    assert done.stdout == "booting\n"
    wording.check(done.stderr)


def test_following_shows_the_note_once(logs):
    assert logs("vm", "--follow", kept=KEPT).stderr.count("--screen") == 1


def test_following_ends_with_the_kept_screen_of_the_same_machine(logs):
    assert KEPT in logs("vm", "--follow", live=True).stderr


def test_there_is_no_note_without_a_screen(logs):
    assert logs("vm").stderr == ""


def test_an_older_factory_shows_the_log_without_a_note(logs):
    done = logs("vm", picture=TOO_OLD)
    assert (done.returncode, done.stdout, done.stderr) == (Exit.OK, "booting\n", "")


def test_the_screen_is_saved_in_a_private_file(logs, short_path):
    logs("vm", "--screen", "vm.png")
    assert (short_path / "vm.png").read_bytes() == b"\x89PNG"
    assert (short_path / "vm.png").stat().st_mode & 0o077 == 0


def test_an_older_factory_cannot_show_a_screen_and_the_file_stays(logs, short_path):
    (short_path / "vm.png").write_text("mine")
    done = logs("vm", "--screen", "vm.png", picture=TOO_OLD)
    assert done.returncode == Exit.PROTOCOL
    assert (short_path / "vm.png").read_text() == "mine"
    wording.check(done.stderr)


def test_a_file_that_cannot_be_written_is_an_error(logs):
    done = logs("vm", "--screen", "missing/vm.png")
    assert done.returncode == Exit.FAILED
    wording.check(done.stderr)


@pytest.mark.parametrize(
    "words", ["", "--target a", "vm --space", "vm --follow", "vm --tail 3", "vm --since 1h", "vm --json"]
)
def test_a_screen_is_refused_with_options_for_logs(logs, words):
    assert logs(*words.split(), "--screen", "vm.png").returncode == Exit.WRONG_USE
