"""`vacnet key`: keys are made, listed and rotated, and no secret is ever shown."""

import json
from pathlib import Path

import pytest

from tests import wording
from vacnet.api.answers import KeyState
from vacnet.cli import key as commands
from vacnet.command_errors import CommandError
from vacnet.config.key_file import read_keys
from vacnet.config.toml import SourceFile
from vacnet.exits import Exit
from vacnet.gossip.security import key_id


def test_a_key_on_stdout_can_be_appended_to_a_key_file(vacnet):
    lines = vacnet("key", "new").stdout + vacnet("key", "new", "--role", "observe").stdout
    keys, problems = read_keys(SourceFile("space.key", lines.encode()))
    assert ([key.role for key in keys], problems) == (["member", "observe"], ())


def test_a_key_file_is_for_its_owner_alone_and_its_secret_is_not_printed(vacnet, tmp_path):
    done = vacnet("key", "new", tmp_path / "space.key")
    assert done.returncode == 0
    assert (tmp_path / "space.key").stat().st_mode & 0o777 == 0o600
    keys, _ = read_keys(SourceFile("space.key", (tmp_path / "space.key").read_bytes()))
    assert keys[0].secret.hex() not in done.stdout + done.stderr


def test_a_key_file_that_is_there_stays_and_the_way_to_add_is_shown(vacnet, tmp_path):
    (tmp_path / "space.key").write_text("member ...\n")
    done = vacnet("key", "new", tmp_path / "space.key")
    assert done.returncode == Exit.FAILED
    assert f"vacnet key add - --file {tmp_path / 'space.key'}`" in done.stderr
    assert (tmp_path / "space.key").read_text() == "member ...\n"


def test_as_json_the_line_is_given_where_no_file_is(vacnet):
    answer = json.loads(vacnet("key", "new", "--json").stdout)
    assert (answer["schema"], answer["role"], answer["file"]) == (1, "member", None)
    assert answer["line"].startswith("member ")


OLD, NEW, OBSERVE = (bytes([number]) + bytes(range(31)) for number in (1, 2, 3))
RING = f"""\
# the key of our space

member {OLD.hex()}   # since spring
observe {OBSERVE.hex()}
"""


@pytest.fixture
def ring(tmp_path):
    path = tmp_path / "space.key"
    path.write_text(RING)
    path.chmod(0o600)
    return path


def _id(secret):
    return key_id(secret).hex()


def _new(tmp_path, secret=NEW):
    path = tmp_path / "new.key"
    path.write_text(f"# made by vacnet key new\nmember {secret.hex()}\n")
    return path


def test_a_rotation_is_three_edits_that_leave_all_else_as_it_was(vacnet, ring, tmp_path):
    done = vacnet("key", "add", _new(tmp_path), "--file", ring)
    assert done.returncode == 0
    assert f"`vacnet key use {_id(NEW)}`" in done.stderr
    assert ring.read_text() == RING + f"member {NEW.hex()}\n"
    done = vacnet("key", "use", _id(NEW), "--file", ring)
    assert f"`vacnet key drop {_id(OLD)}`" in done.stderr
    assert ring.read_text() == RING.replace("member 01", f"member {NEW.hex()}\nmember 01")
    assert vacnet("key", "drop", _id(OLD), "--file", ring).returncode == 0
    assert ring.read_text() == f"# the key of our space\n\nmember {NEW.hex()}\nobserve {OBSERVE.hex()}\n"
    assert ring.stat().st_mode & 0o777 == 0o600


def test_no_edit_prints_a_secret(vacnet, ring, tmp_path):
    commands = [("add", _new(tmp_path)), ("use", _id(NEW)), ("list",), ("list", "--json"), ("drop", _id(OLD))]
    for command in commands:
        done = vacnet("key", *command, "--file", ring)
        assert done.returncode == 0
        assert not any(one.hex() in done.stdout + done.stderr for one in (OLD, NEW, OBSERVE))


def test_edits_that_are_done_already_change_nothing(vacnet, ring, tmp_path):
    done = vacnet("key", "add", _new(tmp_path, OLD), "--file", ring)
    assert done.stderr == ""
    wording.check([done.stdout, vacnet("key", "use", _id(OLD), "--file", ring).stdout])
    assert ring.read_text() == RING


@pytest.mark.parametrize(
    ("command", "key", "options", "code"),
    [
        (commands.use, _id(OBSERVE), {}, "keys.observe-only"),
        (commands.use, "ffffffff", {}, "keys.unknown-id"),
        (commands.drop, _id(OLD), {}, "keys.last-member"),
        (commands.drop, _id(OLD), {"force": True}, "keys.last-member"),
        (commands.drop, "", {}, "keys.unknown-id"),
    ],
)
def test_what_would_silence_a_factory_is_refused(ring, command, key, options, code):
    with pytest.raises(CommandError) as caught:
        command(key, file=ring, **options)
    assert caught.value.problem.code == code
    assert ring.read_text() == RING


def test_an_unknown_id_is_answered_with_the_known_ones(vacnet, ring):
    done = vacnet("key", "use", "ffffffff", "--file", ring)
    assert done.returncode == Exit.NO_INPUT
    wording.check(done.stderr)


def test_a_key_in_use_is_kept_and_everybody_who_uses_it_is_named(ring, monkeypatch):
    ring.write_text(f"{RING}member {NEW.hex()}\n")
    used = KeyState(id=_id(OLD), role="member", seals=True, peers=("vac02",))
    monkeypatch.setattr(commands, "ask_if_running", lambda *_: (used,))
    with wording.raises(CommandError, "keys.in-use"):
        commands.drop(_id(OLD), file=ring)
    assert OLD.hex() in ring.read_text()


def test_an_observers_key_can_be_added_and_dropped(vacnet, ring, tmp_path):
    another = tmp_path / "another.key"
    another.write_text(f"observe {NEW.hex()}\n")
    assert vacnet("key", "add", another, "--file", ring).returncode == 0
    assert vacnet("key", "drop", _id(NEW)[:5], "--file", ring).returncode == 0
    assert ring.read_text() == RING


def test_a_key_is_added_from_stdin_as_the_examples_do(vacnet, tmp_path, monkeypatch):
    with _new(tmp_path).open() as piped:
        monkeypatch.setattr("sys.stdin", piped)
        assert vacnet("key", "add", "-", "--file", tmp_path / "space.key").returncode == 0
    assert f"member {NEW.hex()}" in (tmp_path / "space.key").read_text()


def test_stdin_without_a_key_is_refused(vacnet, tmp_path, monkeypatch):
    with Path("/dev/null").open() as nothing:
        monkeypatch.setattr("sys.stdin", nothing)
        done = vacnet("key", "add", "-", "--file", tmp_path / "space.key")
    assert done.returncode == Exit.NO_INPUT
    wording.check(done.stderr)


def test_init_refuses_a_key_where_another_is_and_not_where_it_is_the_same(vacnet, tmp_path):
    given, site = _new(tmp_path), tmp_path / "site"
    assert vacnet("config", "init", "--config", site, "--key", given).returncode == 0
    given.write_text(f"# copied from another host\n{given.read_text()}")
    assert vacnet("config", "init", "--config", site, "--key", given).returncode == 0
    given.write_text(f"member {OLD.hex()}\n")
    done = vacnet("config", "init", "--config", site, "--key", given)
    assert done.returncode == Exit.FAILED
    wording.check(done.stderr)


def test_a_ring_that_is_not_there_is_made_for_its_owner_alone(vacnet, tmp_path):
    ring = tmp_path / "space.key"
    done = vacnet("key", "add", _new(tmp_path), "--file", ring)
    assert (done.returncode, "key use" in done.stderr) == (0, False)  # the only key is used already
    assert ring.stat().st_mode & 0o777 == 0o600
    assert f"member {NEW.hex()}" in ring.read_text()


def test_a_ring_that_everybody_may_read_is_mended_when_it_is_changed(vacnet, ring, tmp_path):
    ring.chmod(0o644)
    vacnet("key", "add", _new(tmp_path), "--file", ring)
    assert ring.stat().st_mode & 0o777 == 0o640


def test_the_keys_are_listed_with_their_part(vacnet, ring):
    answer = json.loads(vacnet("key", "list", "--file", ring, "--json").stdout)
    assert [(key["id"], key["role"], key["seals"], key["peers"]) for key in answer["keys"]] == [
        (_id(OLD), "member", True, None),
        (_id(OBSERVE), "observe", False, None),
    ]


def test_a_source_that_holds_no_key_is_refused(vacnet, ring, tmp_path):
    bad = tmp_path / "bad.key"
    bad.write_text("member abc\n")
    done = vacnet("key", "add", bad, "--file", ring)
    assert done.returncode == Exit.NO_INPUT
    assert done.stderr.count(str(bad)) == 1  # only the line: unlike a factory's file, it needs no member key
    assert ring.read_text() == RING
