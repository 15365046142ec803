"""Text from outside: files as Notepad, PowerShell and a web page's clipboard leave them, addresses, sizes."""

import codecs
import gzip
import re

import pytest
from hypothesis import given
from hypothesis import strategies as st

from vacnet.config.key_file import read_keys
from vacnet.config.peers_file import read_peers
from vacnet.config.pipe import read_document
from vacnet.config.text import (
    PORT_DEFAULT,
    decode_text,
    format_address,
    format_size,
    normalize_user_data,
    parse_address,
    parse_size,
)
from vacnet.config.toml import SourceFile, read_toml

SAVED = {
    "UTF-8 with a mark": lambda text: text.encode("utf-8-sig"),
    "UTF-16 little": lambda text: codecs.BOM_UTF16_LE + text.encode("utf-16-le"),
    "UTF-16 big": lambda text: codecs.BOM_UTF16_BE + text.encode("utf-16-be"),
    "Windows line ends": lambda text: text.replace("\n", "\r\n").encode("utf-8-sig"),
}
MARKED = {name: save for name, save in SAVED.items() if name != "Windows line ends"}

READ = {
    "settings": (read_toml, '[space]\nname = "größe"\n'),
    "peers": (read_peers, 'peers = [\n  "f1.example.org", # für alle\n]\n'),
    "key": (read_keys, f"# für alle\nmember {'0123456789abcdef' * 4}\n"),
    "pipe": (lambda file: read_document(file.data, 1 << 20, "it"), '{"machinetypes":\n [{"suffix": "ä"}]}\n'),
}


@pytest.mark.parametrize("saved", SAVED)
@pytest.mark.parametrize("kind", READ)
def test_a_file_is_read_alike_whatever_saved_it(kind, saved):
    read, text = READ[kind]
    plain = read(SourceFile("f", text.encode()))
    assert read(SourceFile("f", SAVED[saved](text))) == plain
    assert "is no" not in str(plain)


def test_utf_16_without_a_mark_is_known_by_its_zero_bytes():
    assert decode_text("peers = []\n".encode("utf-16-le")) == "peers = []\n"


SCRIPT = "#!/bin/sh\necho ä\n"
SCRIPTS = {
    **{name: save(SCRIPT) for name, save in SAVED.items()},
    "Windows line ends alone": SCRIPT.replace("\n", "\r\n").encode(),
}


@pytest.mark.parametrize("saved", SCRIPTS)
def test_a_script_begins_with_its_interpreter_whatever_saved_it(saved):
    assert normalize_user_data(SCRIPTS[saved]) == SCRIPT.encode()


@pytest.mark.parametrize("saved", MARKED)
def test_cloud_config_is_found_behind_a_mark(saved):
    assert normalize_user_data(MARKED[saved]("#cloud-config\n")) == b"#cloud-config\n"


AS_THEY_ARE = {
    "an archive": gzip.compress(SCRIPT.encode(), mtime=0),
    "a program": b"\x7fELF\x02\x01\x01\r\n\x00",
    "what only begins like UTF-16": codecs.BOM_UTF16_LE + b"a\x00\x00\x00",
    "half a character of UTF-16": codecs.BOM_UTF16_LE + b"a",
    "MIME": b"MIME-Version: 1.0\r\n\r\n#!/bin/sh\r\n",
    "a script that ends lines itself": b"#!/bin/sh\nprintf 'a\r\n'\n",
    "a code page": b"#!/bin/sh\necho \xe4\n",
    "nothing": b"",
}


@pytest.mark.parametrize("what", AS_THEY_ARE)
def test_user_data_that_is_no_marked_text_stays_byte_for_byte(what):
    assert normalize_user_data(AS_THEY_ARE[what]) == AS_THEY_ARE[what]


WRONG_JSON = {
    b'{"machinetypes": [],\n "cache_seconds": ,}': ("','", 2),
    '{"machinetypes":\n\n [“a”]}'.encode(): (r"'\u201c'", 3),
    '{"machinetypes":\n ["ä"]}'.encode("latin-1"): ("UTF-8", 2),
}


@pytest.mark.parametrize("data", WRONG_JSON)
def test_invalid_json_is_reported_with_its_line_and_character(data):
    problem, (found, line) = read_document(data, 1 << 20, "it"), WRONG_JSON[data]
    assert problem.code == "pipe.not-json"
    assert found in problem.text
    assert re.search(rf"\b{line}\b", problem.text)


def test_blanks_of_a_web_page_are_blanks_between_values_and_stay_within_them():
    document = '{\n\u00a0\u00a0"machinetypes":\u2003["a\u00a0\\"\u00a0b"]\u200b}'
    assert read_document(document.encode(), 1 << 20, "it") == {"machinetypes": ['a\u00a0"\u00a0b']}


ADDRESSES = [
    ("host", ("host", PORT_DEFAULT)),
    ("f1.example.org:9000", ("f1.example.org", 9000)),
    ("vac_net-1", ("vac_net-1", PORT_DEFAULT)),
    ("10.0.0.5", ("10.0.0.5", PORT_DEFAULT)),
    ("2001:db8::1", ("2001:db8::1", PORT_DEFAULT)),
    ("[2001:db8::1]", ("2001:db8::1", PORT_DEFAULT)),
    ("[2001:db8::1]:9000", ("2001:db8::1", 9000)),
    ("fe80::1%eth0.7", ("fe80::1%eth0.7", PORT_DEFAULT)),
    ("[fe80::1%eth0]:9000", ("fe80::1%eth0", 9000)),
]


@pytest.mark.parametrize(("text", "expected"), ADDRESSES)
def test_addresses_are_read_as_people_write_them(text, expected):
    assert parse_address(text) == expected
    assert parse_address(format_address(*expected)) == expected


BAD_ADDRESSES = [
    "",
    " ",
    "a b",
    "host:",
    "host:0",
    "host:65536",
    "host:x",
    "[::1",
    "::1]:9",
    "[host]:9",
    "[fe80::1%]:9",
    "[fe80::1%a b]:9",
    "-x",
    "a..b",
]


@pytest.mark.parametrize(
    "text", [*BAD_ADDRESSES, "10.0.0.256", "1.2.3", "x" * 64, "a/b", "http://x", "é", "x\n"]
)
def test_invalid_addresses_are_refused(text):
    assert parse_address(text) is None


SIZES = [("2 GiB", 2 << 30), ("500 MB", 500_000_000), ("1.5KiB", 1536), ("0 B", 0), ("1 TB", 10**12)]


@pytest.mark.parametrize(("text", "expected"), SIZES)
def test_amounts_are_read_with_their_unit(text, expected):
    assert parse_size(text) == expected


@pytest.mark.parametrize(
    "text", ["", "2", "GiB", "2 gib", "-1 GiB", "2  GiB", "1e3 B", "2 iB", "٢ GiB", "2 GiB\n"]
)
def test_amounts_without_a_clear_unit_are_none(text):
    assert parse_size(text) is None


@given(st.integers(0, 1 << 60))
def test_an_amount_written_is_read_back_equal(count):
    text = format_size(count)
    assert parse_size(text) == count or len(text) > 17
