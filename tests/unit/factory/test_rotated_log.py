"""A log of several files: what its writer keeps, and what readers see, also from a certain time on."""

import os
from contextlib import closing, suppress

import pytest
from hypothesis import given
from hypothesis import strategies as st

from tests import wording
from vacnet.drivers import log_file
from vacnet.drivers.log_file import LogFile
from vacnet.factory.control import console_log
from vacnet.factory.control.console_log import MISSING, LogReader, Place, Selection

START = 1_800_000_000


@pytest.fixture(autouse=True)
def small_files(monkeypatch):
    monkeypatch.setattr(log_file, "FILE_BYTES", 200)
    monkeypatch.setattr(log_file, "LINE_BYTES_MAX", 50)


@pytest.fixture
def log(tmp_path):
    return tmp_path / "console.log"


def write(log, output, second=0):
    with closing(LogFile(str(log))) as file:
        file.write(output, (START + second) * 10**9)


def write_lines(log, numbers):
    """Write each line in its own second."""
    for number in numbers:
        write(log, lines([number]), number)


def lines(numbers):
    return b"".join(b"line %04d\n" % number for number in numbers)


def read(log, **wanted):
    return b"".join(LogReader(log, Selection(**wanted).start_in(log)).new())


def test_a_log_that_fits_in_three_files_is_kept_whole(log):
    write_lines(log, range(20))
    assert sorted(file.name for file in log.parent.glob("c*")) == [
        f"console.log{n}" for n in ("", "-1", "-2")
    ]
    assert read(log) == lines(range(20))


def test_of_a_longer_log_the_beginning_and_the_end_are_kept_and_the_gap_is_marked(log):
    write_lines(log, range(1000))
    head, tail = read(log).split(MISSING)
    assert head.startswith(lines(range(5)))
    assert tail.endswith(lines(range(993, 1000)))
    assert len(list(log.parent.iterdir())) <= 6
    wording.check(MISSING.decode())


def test_output_without_line_ends_is_limited_too(log):
    for _ in range(1000):
        write(log, b"x" * 10)
    assert sum(file.stat().st_size for file in log.parent.iterdir()) <= 3 * 300


def test_a_file_is_renamed_at_the_end_of_a_line_and_never_changed_again(log):
    write(log, b"a" * 190)
    with log.open("rb") as shipper:
        write(log, b"a" * 20 + b"\nnext")
        write(log, b" line\n")
        assert shipper.read() == b"a" * 210 + b"\n"
    assert log.read_bytes() == b"next line\n"


def test_a_log_that_cannot_be_renamed_stops_growing(log):
    with closing(LogFile(str(log))) as file:
        (log.parent / "console.log-1").mkdir()
        for number in range(100):
            with suppress(OSError):
                file.write(lines([number]), START * 10**9)
    assert log.stat().st_size <= 260


@given(st.lists(st.sampled_from([b"a", b"b" * 9, b"\n", b"c\nd"]), max_size=300), st.booleans())
def test_a_reader_that_keeps_up_sees_everything_once(tmp_path_factory, pieces, in_lines):
    log = tmp_path_factory.mktemp("log") / "console.log"
    reader, seen = LogReader(log, Place()), []
    for second, piece in enumerate(pieces):
        write(log, piece, second)
        seen += reader.new(wait_for_line_end=in_lines, in_lines=in_lines)
    assert b"".join([*seen, *reader.new()]) == b"".join(pieces)


def test_a_reader_that_was_overtaken_is_told_so(log):
    write_lines(log, range(10))
    reader = LogReader(log, Place())
    assert b"".join(reader.new()) == lines(range(10))
    write_lines(log, range(10, 100))
    assert b"".join(reader.new()).startswith(MISSING)


def test_a_flood_does_not_keep_a_reader_for_ever(log):
    write_lines(log, [0])
    for count, _ in enumerate(LogReader(log, Place()).new(), start=1):
        write_lines(log, [count])
        assert count < 3


def test_lines_come_whole_and_an_unfinished_one_waits(log, monkeypatch):
    monkeypatch.setattr(console_log, "PIECE_BYTES", 8)
    write(log, b"one\ntwo two\nmuch too long\nunfin")
    reader = LogReader(log, Place())
    whole = [b"one\n", b"two two\n", b"much too", b" long\n"]
    assert list(reader.new(wait_for_line_end=True, in_lines=True)) == whole
    assert list(reader.new(in_lines=True)) == [b"unfin"]


@pytest.mark.parametrize("written", [8, 16, 20])
def test_every_tail_and_every_time_is_found_across_files(log, written):
    write_lines(log, range(written))
    for first in range(written):
        assert read(log, tail=written - first) == lines(range(first, written))
        assert read(log, since=START + first) in {
            lines(range(n, written)) for n in (first, max(0, first - 1))
        }
    assert read(log, since=START + 3) == lines(range(3, written))
    assert read(log, since=START + written + 1) == read(log, tail=0) == b""
    assert read(log, since=START + 3, tail=1) == lines([written - 1])


def test_a_gap_is_marked_only_if_it_may_have_newer_lines(log):
    write_lines(log, range(100))
    assert read(log, since=START + 50).startswith(MISSING)
    assert read(log, since=START + 98) == lines([98, 99])


def test_a_line_that_was_begun_earlier_comes_whole(log):
    write(log, b"old\nbegun", 0)
    write(log, b" and ended\n", 60)
    assert read(log, since=START + 30) == b"begun and ended\n"


def test_output_without_times_is_left_out_only_if_the_file_is_older(log):
    log.write_bytes(b"of unknown age\n")
    os.utime(log, (START + 10, START + 10))
    assert (read(log, since=START + 5), read(log, since=START + 15)) == (b"of unknown age\n", b"")
    write(log, b"new\n", 20)
    assert read(log, since=START + 5) == b"of unknown age\nnew\n"
