"""Console logs are read in pieces, while they are written and cut."""

from __future__ import annotations

import asyncio
import functools

import pytest
from hypothesis import given
from hypothesis import strategies as st

from vacnet.factory.control import console_log
from vacnet.factory.control.console_log import (
    LogReader,
    Place,
    Selection,
    console_pieces,
    without_screen_codes,
)
from vacnet.machines import directory


def _ended():
    return True


async def _all(log, tail=None):
    return b"".join(
        [piece async for piece in console_pieces(log, Selection(tail=tail), follow=False, ended=_ended)]
    )


async def test_a_log_larger_than_a_piece_comes_whole(tmp_path):
    log = tmp_path / "console.log"
    log.write_bytes(bytes(range(256)) * 1000)
    assert await _all(log) == bytes(range(256)) * 1000


async def test_no_log_yet_is_an_empty_one(tmp_path):
    assert await _all(tmp_path / "none", 5) == b""


async def test_a_link_in_place_of_a_log_is_not_followed(tmp_path):
    (tmp_path / "secret").write_bytes(b"secret")
    (tmp_path / "console.log").symlink_to(tmp_path / "secret")
    assert await _all(tmp_path / "console.log") == b""


@given(text=st.lists(st.sampled_from([b"a", b"bb", b"\n"]), max_size=60), lines=st.integers(1, 8))
def test_the_last_lines_are_those_that_splitting_gives(tmp_path_factory, text, lines):
    log = tmp_path_factory.mktemp("log") / "console.log"
    whole = b"".join(text)
    log.write_bytes(whole)
    expected = b"".join(whole.splitlines(keepends=True)[-lines:])
    with pytest.MonkeyPatch.context() as patch:
        patch.setattr(console_log, "PIECE_BYTES", 3)
        assert asyncio.run(_all(log, lines)) == expected


async def test_following_a_log_yields_new_output_until_the_machine_ends(tmp_path, monkeypatch):
    monkeypatch.setattr(console_log, "POLL_SECONDS", 0.001)
    log = tmp_path / "console.log"
    log.write_bytes(b"first ")
    gone = asyncio.Event()

    def ended():
        return gone.is_set()

    following = console_pieces(log, Selection(), follow=True, ended=ended)
    assert await anext(following) == b"first "
    log.write_bytes(b"first second")
    assert await anext(following) == b"second"
    log.write_bytes(b"again")
    assert await anext(following) == b"again"
    gone.set()
    assert [piece async for piece in following] == []


@functools.cache
def _lines():
    return b"".join(b"line %d\n" % number for number in range(960_000))


@pytest.mark.medium
@pytest.mark.parametrize("tail", [0, 10])
async def test_following_a_log_survives_the_removal_of_its_middle(tmp_path, monkeypatch, tail):
    monkeypatch.setattr(console_log, "POLL_SECONDS", 0.0)
    log = tmp_path / "console.log"
    log.write_bytes(_lines()[-directory.LOG_BYTES_MAX - 1 :])
    looks = iter((lambda: None, lambda: directory.trim_log(log), lambda: _add(log, b"one new line\n")))

    def ended():
        do = next(looks, None)
        if do is not None:
            do()
        return do is None

    sent = b"".join(
        [piece async for piece in console_pieces(log, Selection(tail=tail), follow=True, ended=ended)]
    )
    assert log.stat().st_size < directory.LOG_BYTES_MAX // 2 + directory.LOG_HEAD_BYTES
    old = b"".join(_lines().splitlines(keepends=True)[-tail:]) if tail else b""
    assert sent == old + b"one new line\n"


def _add(log, words):
    with log.open("ab") as file:
        file.write(words)


async def test_a_reader_inside_the_removed_part_gets_the_line_that_replaces_it(tmp_path):
    log = tmp_path / "console.log"
    log.write_bytes(b"head\nbody\n")
    place = LogReader(log, Place())
    assert b"".join(place.new()) == b"head\nbody\n"
    log.write_bytes(b"head\n\n[vacnet: 9 bytes left out here]\ntail\n")
    assert b"".join(place.new()) == b"\n[vacnet: 9 bytes left out here]\ntail\n"


@pytest.mark.parametrize("size", [1, 2, 3, 7, 1000])
async def test_screen_codes_are_left_out_wherever_the_pieces_end(size):
    written = b"\x1bc\x1b]104\x07\x1b]104\x1b\\\x1b[?7l\x1b[2J\x1b[01;01H"
    written += b"Booting\r\n[\x1b[0;32m  OK  \x1b[0m] [2J \x1b[\xff\x1b\n"

    async def pieces():
        for at in range(0, len(written), size):
            yield written[at : at + size]

    shown = [piece async for piece in without_screen_codes(pieces())]
    assert b"".join(shown) == b"Booting\r\n[  OK  ] [2J \xff\n"
