"""The key file, which people edit by hand."""

import pytest
from hypothesis import given
from hypothesis import strategies as st

from tests import wording
from vacnet.config.file_problems import EditError
from vacnet.config.key_file import KEYS_MAX, Key, add_key, drop_key, format_key, read_keys, use_key
from vacnet.config.peers_file import add_peers, remove_peer
from vacnet.config.toml import SourceFile

ONE, TWO = bytes(range(32)), bytes(range(1, 33))


def test_keys_are_read_in_order_and_written_as_they_are_read():
    text = f"# ring\n{format_key(ONE)}\n\n  observe\t{TWO.hex().upper()}  # the wall\n"
    keys, problems = read_keys(SourceFile("k", text.encode()))
    assert (keys, problems) == ((Key("member", ONE), Key("observe", TWO)), ())


BAD_KEYS = [
    ("members " + TWO.hex(), "keys.invalid-line"),
    (TWO.hex(), "keys.invalid-line"),
    ("member " + TWO.hex()[:-1], "keys.invalid-key"),
    ("member " + TWO.hex()[:-1] + "g", "keys.invalid-key"),
    ("member " + TWO.hex() + " x", "keys.invalid-line"),
    ("member " + "00" * 32, "keys.example"),
    ("observe " + ONE.hex(), "keys.duplicate"),
    ("member " + "é" * 64, "keys.invalid-key"),
]


@pytest.mark.parametrize(("line", "code"), BAD_KEYS, ids=range(len(BAD_KEYS)))
def test_an_invalid_line_is_reported_without_its_key_and_the_others_are_used(line, code):
    keys, problems = read_keys(SourceFile("k", f"member {ONE.hex()}\n{line}\n".encode()))
    assert keys == (Key("member", ONE),)
    assert [(problem.code, problem.place.line) for problem in problems] == [(code, 2)]
    assert TWO.hex()[:16] not in str(problems[0])
    wording.check(problems)


# What str.splitlines takes for the end of a line, beside "\n".
NO_LINE_ENDS = "\r\x0b\x0c\x1c\x1d\x1e\x85\u2028\u2029"


@pytest.mark.parametrize("sign", NO_LINE_ENDS, ids=ascii)
def test_a_line_ends_at_a_line_feed_alone_in_every_file_we_edit(sign):
    first, second = f"# made{sign}in spring\n{format_key(ONE)} # a{sign}b\n", f"{format_key(TWO)} # c{sign}d"
    head, key = first.split("\n")[:2]
    assert add_key(first, TWO, "member") == f"{first}{format_key(TWO)}\n"
    assert use_key(first + second, TWO) == f"{head}\n{second}\n{key}\n"
    assert drop_key(first + second, ONE) == f"{head}\n{second}\n"
    assert read_keys(SourceFile("k", (first + second).encode()))[1] == ()
    if not sign.isascii():  # others are no TOML, and an edit refuses the file
        peers = f'# our{sign} cluster\npeers = [\n  "f1.example.org",  # the old one\n]\n'
        assert remove_peer(add_peers(peers, ["new.example.org"]), "new.example.org") == peers


def test_no_key_is_ever_printed():
    assert ONE.hex() not in repr(Key("member", ONE))
    assert repr(ONE) not in repr(Key("member", ONE))


def test_only_the_first_line_of_another_kind_of_file_is_reported():
    keys, problems = read_keys(SourceFile("k", b"root:x:0:0\n" * 50))
    assert keys == ()
    assert [problem.place.line for problem in problems] == [1, 0]


def test_a_file_without_a_member_key_is_fatal():
    _, problems = read_keys(SourceFile("/a b/k", f"observe {ONE.hex()}\n".encode()))
    assert [(problem.code, problem.fatal) for problem in problems] == [("keys.no-member", True)]
    assert "--file '/a b/k'" in problems[0].remedy
    wording.check(problems)


def test_the_number_of_keys_and_the_file_size_are_limited():
    text = "\n".join(format_key(bytes([number]) + ONE[1:]) for number in range(1, KEYS_MAX + 2))
    keys, problems = read_keys(SourceFile("k", text.encode()))
    assert len(keys) == KEYS_MAX
    problems += read_keys(SourceFile("k", b"x" * 70_000))[1]
    assert [problem.code for problem in problems] == ["keys.too-many", "file.too-large"]
    wording.check(problems)


@given(st.binary(max_size=300))
def test_any_bytes_are_keys_or_problems(data):
    keys, problems = read_keys(SourceFile("k", data))
    assert keys or problems


def test_edits_that_would_break_the_file_are_refused():
    text = f"{format_key(ONE)}\n{format_key(TWO, 'observe')}\n"
    with wording.raises(EditError, "keys.observe-only"):
        use_key(text, TWO)
    with wording.raises(EditError, "keys.last-member"):
        drop_key(text, ONE)
    with wording.raises(EditError, "keys.not-found"):
        drop_key("", ONE)
    full = "\n".join(format_key(bytes([number]) + ONE[1:]) for number in range(KEYS_MAX))
    with wording.raises(EditError, "keys.too-many"):
        add_key(full, TWO, "member")


def test_only_whole_keys_of_a_known_role_are_written():
    with pytest.raises(ValueError, match="31"):
        format_key(ONE[:31])
    with pytest.raises(ValueError, match="admin"):
        format_key(ONE, "admin")
