"""`vacnet events`: each filter alone and together, and following. What `vacnet logs` refuses."""

import os
import signal
import subprocess
import sys
import threading
from itertools import groupby

import msgspec
import pytest

from tests import wording
from tests.support import past, scenes
from tests.support.canned_factory import answering
from tests.unit.cli.conftest import PROGRAM, ROOT
from vacnet.api.answers import ErrorAnswer, Events
from vacnet.api.events import EventFilter
from vacnet.api.output import Output
from vacnet.cli.hosts.streams import merged
from vacnet.cli.logs import select_events
from vacnet.exits import Exit
from vacnet.problems import Problem

HAPPENED = {
    1: past.event(1, 7200, "machine.started", machine="vac01-03", id="17_a_03", target="a"),
    2: past.event(2, 3600, "machine.ended", machine="vac01-03", id="17_a_03", target="a", outcome="ok"),
    3: past.event(3, 60, "machine.started", machine="vac01-03", id="18_b_03", target="b"),
    4: past.event(4, 5, "factory.silent", warning=True, factory="vac02"),
}
ALL = {"/v1/events": Events(factory="vac01", time=scenes.NOW, events=tuple(HAPPENED.values()))}


@pytest.mark.parametrize(
    ("wanted", "serials"),
    [
        (EventFilter(), {1, 2, 3, 4}),
        (EventFilter(target="a"), {1, 2}),
        (EventFilter(machine="vac01-03"), {1, 2, 3}),
        (EventFilter(machine="18_b_03"), {3}),
        (EventFilter(warnings=True), {4}),
        (EventFilter(names=("machine.*",)), {1, 2, 3}),
        (EventFilter(names=("machine.ended", "factory.*")), {2, 4}),
        (EventFilter(since=scenes.NOW - 61), {3, 4}),
        (EventFilter(target="a", names=("*.started",)), {1}),
        (EventFilter(target="c"), set()),
    ],
)
def test_a_filter_lets_pass_what_is_asked_for(wanted, serials):
    assert {serial for serial, event in HAPPENED.items() if wanted.matches(event)} == serials


def _serial_names(stdout):
    return [line[22:].split()[0] for line in stdout.splitlines()]


def test_the_last_ones_are_counted_after_the_filter(vacnet, short_path):
    with answering(short_path / "control.sock", ALL) as socket:
        done = vacnet("events", "machine.*", "--target", "a", "--tail", "1", socket=socket)
    assert _serial_names(done.stdout) == ["machine.ended"]


class Ring:
    """A factory's events from a serial on, and how many of them were read."""

    def __init__(self, first, count):
        self.recorded = [past.event(first + number, count - number, "x") for number in range(count)]
        self.first, self.read = first, 0

    def events(self, after, limit):
        begin = max(0, after + 1 - self.first)
        found = self.recorded[begin : begin + limit]
        self.read += len(found)
        return Events(factory="vac01", time=scenes.NOW, events=tuple(found))


@pytest.mark.parametrize("first", [1, 777, 123_456])
@pytest.mark.parametrize("count", [0, 1, 999, 1000, 1001, 2000, 6543])
def test_all_events_are_found_from_the_newest_back(first, count):
    ring = Ring(first, count)
    assert list(select_events(ring, EventFilter(), None, follow=False)) == ring.recorded
    assert list(select_events(ring, EventFilter(), 3, follow=False)) == ring.recorded[-3:]
    minute = EventFilter(since=scenes.NOW - 60)
    assert list(select_events(ring, minute, None, follow=False)) == ring.recorded[-60:]


def test_the_last_hundred_of_many_events_are_shown_without_reading_all():
    ring = Ring(5000, 20_000)
    assert list(select_events(ring, EventFilter(), 100, follow=False)) == ring.recorded[-100:]
    assert ring.read < 2100


@pytest.mark.parametrize(
    ("words", "code"),
    [
        (("--target", "a", "factory.*"), Exit.OK),
        (("--target", "ska-sim"), Exit.OK),
        (("machine.endet",), Exit.OK),
        (("--target", "ska-sin"), Exit.NO_INPUT),
        (("--machine", "vac01-04"), Exit.NO_INPUT),
    ],
)
def test_no_match_is_reported_with_suggestions(vacnet, short_path, words, code):
    with answering(short_path / "control.sock", {**ALL, "/v1/space": scenes.HEALTHY}) as socket:
        done = vacnet("events", *words, socket=socket)
    assert (done.returncode, done.stdout, len(done.stderr.splitlines())) == (code, "", 1)
    wording.check(done.stderr)


@pytest.mark.parametrize("words", [("--tail", "0"), ("--since", "never")])
def test_what_cannot_be_shown_is_refused(vacnet, daemon, words):
    done = vacnet("events", *words, socket=daemon)
    assert (done.returncode, done.stdout) == (Exit.WRONG_USE, "")
    wording.check(done.stderr)


@pytest.mark.medium
def test_following_shows_what_was_and_goes_on_until_ctrl_c(short_path):
    with answering(short_path / "control.sock", ALL) as socket:
        environment = {**os.environ, "PYTHONPATH": str(ROOT), "VACNET_SOCKET": str(socket)}
        # Whoever runs the tests in the background has Ctrl-C ignored, and a program inherits that.
        program = f"import signal as s; s.signal(2, s.default_int_handler); {PROGRAM}"
        with subprocess.Popen(
            [sys.executable, "-u", "-c", program, "events", "-f", "--level", "warning"],
            stdout=subprocess.PIPE,
            stderr=subprocess.PIPE,
            env=environment,
        ) as following:
            assert following.stdout
            assert b"! factory.silent" in following.stdout.readline()
            following.send_signal(signal.SIGINT)
            assert following.wait(30) == Exit.INTERRUPTED


@pytest.mark.parametrize(
    "words",
    [("--space",), ("--target", ""), ("m", "--target", "a"), ("a", "--space", "--factory", "b")],
    ids=" ".join,
)
def test_logs_refuses_options_that_do_not_go_together(vacnet, daemon, words):
    done = vacnet("logs", *words, socket=daemon)
    assert (done.returncode, done.stdout) == (Exit.WRONG_USE, "")
    wording.check(done.stderr)


@pytest.mark.parametrize(
    "answer",
    [ErrorAnswer(error="", problem=Problem("request.unknown-path", "")), b"[]\n", b"x" * 300_000],
    ids=["older release", "nonsense", "endless line"],
)
def test_a_factory_that_cannot_send_a_targets_output_is_reported(vacnet, short_path, answer):
    with answering(short_path / "control.sock", {"/v1/targets/a/output": answer}) as socket:
        done = vacnet("logs", "--target", "a", socket=socket)
    assert (done.returncode, done.stdout) == (Exit.PROTOCOL, "")
    wording.check(done.stderr)


def test_a_workers_output_cannot_control_the_terminal(vacnet, short_path, monkeypatch):
    sent = msgspec.json.encode(Output(factory="f.org", machine="m\x07.org", lines=b"\x1b[2J\xff\r\n")) + b"\n"
    monkeypatch.setattr(sys.stdout, "isatty", lambda: True)
    with answering(short_path / "control.sock", {"/v1/targets/a/output": sent}) as socket:
        assert vacnet("logs", "--target", "a", socket=socket).stdout == "m\\x07 | \\x1b[2J\\xff\n"


def test_factories_that_send_at_the_same_time_are_not_mixed():
    together = threading.Barrier(3)

    def read(factory):
        together.wait()
        yield from [Output(factory=factory, machine="m", lines=b"x\n")] * 1000
        yield Output(factory=factory)

    senders = [one.factory for one in merged(["a", "b", "c"], read) if isinstance(one, Output)]
    assert [len(list(run)) for _, run in groupby(senders)] == [1000] * 3
