"""The copy of an engine's log: nothing lost, nothing doubled, whatever the pieces."""

import struct
from datetime import UTC, datetime
from functools import partial
from types import SimpleNamespace

import pytest
from hypothesis import given
from hypothesis import strategies as st

from vacnet.drivers import log_file
from vacnet.drivers.docker.api import split_frames
from vacnet.drivers.docker.logs import ALL, NOTE, ConsoleLogs, Position, format_since, new_output, split_entry
from vacnet.drivers.docker.status import Container
from vacnet.factory.control.console_log import LogReader, Selection

BASE = 1_769_860_800 * 10**9


def entry(at, said):
    """Return an entry as an engine writes it."""
    seconds = datetime.fromtimestamp(at // 10**9, UTC).strftime("%Y-%m-%dT%H:%M:%S")
    return f"{seconds}.{at % 10**9:09d}Z ".encode() + said


def engine_gives(log, since):
    """Return what an engine answers: all from a time on."""
    return [entry(at, said) for at, said in log if at >= since]


@given(
    steps=st.lists(st.tuples(st.integers(0, 3), st.binary(max_size=8)), max_size=40),
    cuts=st.lists(st.integers(0, 40), max_size=6),
)
def test_a_log_copied_in_any_rounds_is_the_log(steps, cuts):
    at, log = BASE, []
    for step, said in steps:
        at += step  # pieces of one line have one time
        log.append((at, said))
    mark, copied = Position(0), []
    for cut in [*sorted(cuts), len(log)]:
        copied += list(new_output(engine_gives(log[:cut], mark.at), mark))
    assert b"".join(copied) == b"".join(said for _, said in log)


def test_output_that_the_engine_deleted_is_noted():
    mark = Position(0)
    assert list(new_output(engine_gives([(BASE, b"a\n")], 0), mark)) == [b"a\n"]
    assert list(new_output(engine_gives([(BASE + 9, b"z\n")], mark.at), mark)) == [NOTE, b"z\n"]


def test_after_a_restart_entries_of_the_last_time_are_not_copied_again():
    mark = Position(BASE, ALL)
    log = [(BASE, b"a\n"), (BASE, b"b\n"), (BASE + 1, b"c\n")]
    assert list(new_output(engine_gives(log, mark.at), mark)) == [b"c\n"]


def test_after_a_restart_new_entries_of_the_same_whole_second_are_copied_once():
    mark = Position(BASE, ALL, tail=b"a\n")
    log = [(BASE, b"a\n"), (BASE, b"b\n"), (BASE, b"a\n")]
    assert list(new_output(engine_gives(log, mark.at), mark)) == [b"b\n", b"a\n"]
    assert list(new_output(engine_gives(log, mark.at), mark)) == []


def test_entries_of_two_streams_out_of_order_are_all_copied():
    mark = Position(0)
    log = [(BASE + 5, b"a\n"), (BASE + 3, b"b\n"), (BASE + 7, b"c\n")]
    assert list(new_output(engine_gives(log, 0), mark)) == [b"a\n", b"b\n", b"c\n"]
    assert mark.at == BASE + 7


@pytest.mark.parametrize("fraction", ["", ".1", ".123456789"])
@pytest.mark.parametrize("time", ["12:00:00{}Z", "13:00:00{}+01:00", "06:30:00{}-05:30"])
def test_times_are_read_to_the_nanosecond_wherever_the_host_is(time, fraction):
    at, said = split_entry(f"2026-01-31T{time.format(fraction)} words".encode())
    assert (at, said) == (BASE + int(fraction.removeprefix(".").ljust(9, "0")), b"words")


def test_an_entry_without_a_time_is_kept_as_it_is():
    assert split_entry(b"no time here") == (0, b"no time here")


def test_entries_without_times_are_copied_once():
    mark, log = Position(0), [b"a\n", b"b\n", b"c\n"]
    assert [list(new_output(log[:most], mark)) for most in (2, 2, 3)] == [[b"a\n", b"b\n"], [], [b"c\n"]]


def test_a_time_is_asked_for_with_all_its_digits():
    assert format_since(BASE + 7) == "1769860800.000000007"


@given(frames=st.lists(st.binary(max_size=50), max_size=20), size=st.integers(1, 64))
def test_frames_are_found_however_the_stream_is_cut(frames, size):
    stream = b"".join(struct.pack(">BxxxL", 1, len(frame)) + frame for frame in frames)
    pieces = [stream[at : at + size] for at in range(0, len(stream), size)]
    assert list(split_frames(pieces)) == frames


def copy(machines, frames):
    """Copy as a factory does that has just started."""
    api = SimpleNamespace(log_frames=lambda _id, since: frames(int(since.replace(".", ""))))
    ConsoleLogs(machines).copy(api, Container(id="c", machine_id="m", status="running"))


def copied(machines, **wanted):
    log = machines / "m/console.log"
    return b"".join(LogReader(log, Selection(**wanted).start_in(log)).new())


def test_the_copy_has_the_engines_times_and_goes_on_after_any_restart(tmp_path, monkeypatch):
    monkeypatch.setattr(log_file, "FILE_BYTES", 100)
    (tmp_path / "m").mkdir()
    log = [(BASE + number * 10**10, b"line %d\n" % number) for number in range(12)]
    for count in (2, *range(5, 13)):
        copy(tmp_path, partial(engine_gives, log[:count]))
    assert copied(tmp_path) == b"".join(line for _, line in log)
    assert copied(tmp_path, since=BASE // 10**9 + 25).startswith(b"line 3\n")


def test_output_is_kept_if_the_engine_stops_in_the_middle_of_its_answer(tmp_path):
    def frames(_since):
        yield entry(BASE, b"a\n")
        raise TimeoutError

    (tmp_path / "m").mkdir()
    with pytest.raises(TimeoutError):
        copy(tmp_path, frames)
    assert copied(tmp_path) == b"a\n"
