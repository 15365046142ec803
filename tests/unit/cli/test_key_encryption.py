"""Encrypted keys in `vacnet key`, `vacnet config init` and `vacnet doctor`."""

import json
import os
import re
import sys

import pytest

from tests import wording
from tests.support.canned_factory import answering, answers
from vacnet.api.answers import KeyState, Peers, PeerState
from vacnet.cli import key as commands
from vacnet.cli.app import FactoryOptions
from vacnet.cli.checks.doctor import _check_key, check_factory
from vacnet.cli.checks.settings import host_problems
from vacnet.command_errors import CommandError
from vacnet.config.key_file import format_key, read_keys
from vacnet.config.toml import SourceFile
from vacnet.exits import Exit
from vacnet.factory.daemon import usable_keys
from vacnet.gossip.security import key_id
from vacnet.host.load_config import load_config

SECRETS = [bytes([number]) + bytes(range(31)) for number in (1, 2, 3)]
OLD = f"{format_key(SECRETS[0])}\n"
NEW = f"{format_key(SECRETS[1], encrypts=True)}\n"
OBSERVE = f"{format_key(SECRETS[2], 'observe')}\n"
OLD_ID, NEW_ID, _ = (key_id(secret).hex() for secret in SECRETS)


@pytest.fixture
def site(vacnet, tmp_path):
    assert vacnet("config", "init", "--config", tmp_path / "site").returncode == 0
    return tmp_path / "site"


@pytest.fixture
def ring(site):
    return site / "space.key"


def encrypt(text):
    keys, problems = read_keys(SourceFile("space.key", text.encode()), for_factory=False)
    assert not problems
    return [key.encrypts for key in keys]


def peers(version, state="live", *, own_encrypts=False):
    peer = PeerState(
        name="vac02", configured=True, address="", state=state, heard_seconds=None, note="", version=version
    )
    key = KeyState(id=OLD_ID, role="member", seals=True, peers=(), encrypts=own_encrypts)
    return {"/v1/peers": Peers(factory="vac01", time=0.0, peers=(peer,), keys=(key,))}


def test_init_makes_an_encrypted_key_only_if_asked_and_a_joining_host_gets_it(vacnet, ring, tmp_path):
    first, second = tmp_path / "first/space.key", tmp_path / "second/space.key"
    assert vacnet("config", "init", "--config", first.parent, "--encrypt").returncode == 0
    assert vacnet("config", "init", "--config", second.parent, "--key", first).returncode == 0
    assert [encrypt(file.read_text()) for file in (ring, first, second)] == [[False], [True], [True]]


def test_init_refuses_to_encrypt_with_a_key_that_does_not(vacnet, site, ring, tmp_path):
    kept = vacnet("config", "init", "--config", site, "--encrypt")
    given = vacnet("config", "init", "--config", tmp_path / "other", "--key", ring, "--encrypt")
    assert (kept.returncode, given.returncode) == (Exit.FAILED, Exit.FAILED)
    assert not (tmp_path / "other").exists()
    wording.check(kept.stderr)


def test_init_takes_an_encrypted_key_from_a_pipe(vacnet, tmp_path):
    reading, writing = os.pipe()
    with os.fdopen(writing, "w") as pipe:
        pipe.write(NEW)
    with os.fdopen(reading):
        done = vacnet(
            "config", "init", "--config", tmp_path / "s", "--key", f"/dev/fd/{reading}", "--encrypt"
        )
    assert (done.returncode, (tmp_path / "s/space.key").read_text()) == (0, NEW)


@pytest.mark.parametrize("config", ["site", "misspelt"])
def test_a_new_key_comes_with_a_warning_if_the_present_one_is_not_known(vacnet, site, ring, config):
    ring.write_text(NEW)
    (site / "conf.d/broken.toml").write_text("[targets\n")
    made = vacnet("key", "new", "--config", site.with_name(config))
    assert (made.returncode, encrypt(made.stdout), bool(made.stderr)) == (0, [False], True)
    wording.check(made.stderr)
    assert not vacnet("key", "new", "--config", site.with_name(config), "--encrypt").stderr


@pytest.mark.parametrize(
    ("present", "flags", "encrypts"),
    [
        (OLD + NEW, (), False),
        (OLD, ("--encrypt",), True),
        (NEW, (), True),
        (NEW, ("--role", "observe"), True),
        (NEW, ("--no-encrypt",), False),
    ],
    ids=range(5),
)
def test_a_new_key_is_like_the_present_one_unless_a_flag_says_otherwise(
    vacnet, ring, present, flags, encrypts
):
    ring.write_text(present)
    assert encrypt(vacnet("key", "new", "--config", ring.parent, *flags).stdout) == [encrypts]


def test_three_edits_change_to_encryption_if_all_members_can(vacnet, ring, short_path):
    ring.write_text(OLD)
    (new := short_path / "new.key").write_text(NEW)
    with answering(short_path / "s", peers("0.31.0")) as socket:
        for step in (("add", new), ("use", NEW_ID), ("drop", OLD_ID)):
            assert vacnet("key", *step, "--file", ring, socket=socket).returncode == 0
    assert ring.read_text() == NEW
    listed = json.loads(vacnet("key", "list", "--file", ring, "--json").stdout)
    assert (listed["encrypts"], listed["keys"][0]["encrypts"]) == (True, True)


@pytest.mark.parametrize(
    "said",
    [peers("0.30.0"), peers("0.9.0", "silent"), peers("", "unknown"), peers("1.0.0", own_encrypts=None)],
    ids=["live", "silent", "never heard", "this factory"],
)
def test_the_first_encrypted_key_is_not_used_while_a_member_may_be_too_old(ring, short_path, said):
    ring.write_text(OLD + NEW)
    with answering(short_path / "s", said) as socket, wording.raises(CommandError, "keys.member-too-old"):
        commands.use(NEW_ID, file=ring, options=FactoryOptions(socket=socket))
    assert ring.read_text() == OLD + NEW


@pytest.mark.parametrize(
    ("text", "key"), [(OLD + NEW, NEW_ID), (NEW + OLD, OLD_ID)], ids=["no factory", "the end of encryption"]
)
def test_a_switch_that_cannot_be_checked_or_ends_encryption_needs_force(vacnet, ring, text, key):
    ring.write_text(text)
    refused = vacnet("key", "use", key, "--file", ring)
    assert (refused.returncode, ring.read_text()) == (Exit.FAILED, text)
    wording.check(refused.stderr)
    assert vacnet("key", "use", key, "--file", ring, "--force").returncode == 0
    assert ring.read_text().splitlines() == text.splitlines()[::-1]


@pytest.mark.parametrize(("old", "new"), [(OLD, NEW), (NEW, OLD)], ids=["begin", "end"])
def test_the_hinted_commands_begin_or_end_encryption_on_every_host(vacnet, ring, short_path, old, new):
    (file := short_path / "new.key").write_text(new)
    (other := short_path / "other.key").write_text(old)
    ring.write_text(old)
    with answering(short_path / "s", peers("0.31.0")) as socket:

        def hints(words, host):
            done = vacnet("key", *words.split(), "--file", host, socket=socket)
            assert done.returncode == 0
            wording.check(done.stderr)
            return re.findall(r"`vacnet key ((?:use|drop) [^`]+)`", done.stderr)

        (use,), _ = (hints(f"add {file}", host) for host in (ring, other))
        use_there, drop = hints(use, ring)
        hints(use_there, other)
        for host in (ring, other):
            hints(drop, host)
    assert (ring.read_text(), other.read_text()) == (new, new)


def test_a_key_cannot_be_added_again_as_an_encrypted_one(ring, tmp_path):
    ring.write_text(OLD)
    (again := tmp_path / "again.key").write_text(format_key(SECRETS[0], encrypts=True))
    with wording.raises(CommandError, "keys.other-use"):
        commands.add(again, file=ring)
    assert ring.read_text() == OLD


def test_adding_a_clear_observe_key_to_an_encrypting_host_warns(vacnet, ring, tmp_path):
    ring.write_text(NEW)
    (observe := tmp_path / "observe.key").write_text(OBSERVE)
    wording.check(vacnet("key", "add", observe, "--file", ring).stderr)


@pytest.mark.parametrize("mark", ["encrypt", "Encrypted", "encrypted encrypted"])
def test_a_misspelt_mark_makes_the_line_invalid_and_never_a_clear_key(mark):
    keys, problems = read_keys(SourceFile("space.key", f"{OLD.strip()} {mark}".encode()))
    assert (keys, [one.code for one in problems]) == ((), ["keys.invalid-line", "keys.no-member"])


@pytest.mark.parametrize(
    ("text", "codes"),
    [
        (OLD + OBSERVE, []),
        (NEW, []),
        (OLD + NEW + OBSERVE, ["key.sends-clear"]),
        (NEW + OLD + OBSERVE, ["key.answers-clear", "key.observe-ignored"]),
    ],
    ids=["clear", "encrypted", "not switched", "old keys"],
)
def test_the_doctor_names_each_key_that_is_left_unencrypted(site, ring, text, codes):
    ring.write_text(text)
    problems = [finding.problem for finding in _check_key(load_config(site))]
    assert [problem.code for problem in problems] == ["key.loaded", *codes]
    wording.check(list(map(str, problems)))


@pytest.mark.parametrize(
    ("sending", "in_clear", "count"), [(NEW_ID, ("vac02",), 1), (NEW_ID, (), 0), (OLD_ID, ("vac02",), 0)]
)
def test_the_doctor_of_an_encrypting_host_names_those_that_do_not(short_path, sending, in_clear, count):
    keys = tuple(
        KeyState(id=name, role="member", seals=name == sending, peers=users, encrypts=name == NEW_ID)
        for name, users in ((NEW_ID, ("vac03",)), (OLD_ID, in_clear))
    )
    said = {**answers(), "/v1/peers": Peers(factory="vac01", time=0.0, peers=(), keys=keys)}
    with answering(short_path / "s", said) as socket:
        problems = [finding.problem for finding in check_factory(None, FactoryOptions(socket=socket))]
    found = [problem for problem in problems if problem.code == "key.peers-send-clear"]
    assert len(found) == count
    for problem in found:
        wording.check(problem)


def test_the_doctor_warns_that_vacs_queries_are_answered_in_the_clear(site, ring):
    ring.write_text(NEW)
    (site / "conf.d/vac.toml").write_text('vacquery.listen = "127.0.0.1:995"\n')
    assert list(_check_key(load_config(site)))[-1].problem.code == "key.vacquery-clear"


def test_without_the_library_an_encrypted_key_is_neither_added_nor_loaded(site, ring, tmp_path, monkeypatch):
    monkeypatch.setitem(sys.modules, "cryptography.exceptions", None)
    (new := tmp_path / "new.key").write_text(NEW)
    with pytest.raises(CommandError) as caught:
        commands.add(new, file=ring)
    ring.write_text(OLD + NEW)
    loaded = load_config(site)
    keys, (problem,) = usable_keys(loaded.settings)
    assert (keys, problem.code, caught.value.problem.code) == (None, "keys.no-cipher", "keys.no-cipher")
    assert problem in host_problems(loaded)


@pytest.mark.parametrize(("right", "typo"), [("encrypted", "encrypte"), ("member", "membre"), (" 02", " 2")])
def test_a_typo_in_the_encrypted_key_does_not_make_a_factory_send_in_the_clear(site, ring, right, typo):
    ring.write_text(NEW.replace(right, typo) + OLD)
    keys, problems = usable_keys(load_config(site).settings)
    assert (keys, problems[-1].code, problems[-1].place.line) == (None, "keys.damaged-encrypted", 1)


@pytest.mark.parametrize("text", [OLD + NEW, f"{OBSERVE[:-1]} encrypted\n{OLD}"])
def test_a_typo_in_an_encrypted_key_that_does_not_send_is_only_a_warning(site, ring, text):
    ring.write_text(text.replace("encrypted", "encrypte"))
    keys, (problem,) = usable_keys(load_config(site).settings)
    assert (len(keys.keys), problem.fatal) == (1, False)
