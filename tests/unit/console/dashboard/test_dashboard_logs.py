"""Following a target's output: a real process stands in for `vacnet logs`."""

import sys
from pathlib import Path

import pytest

from tests import wording
from tests.unit.console.dashboard.screens import opened
from vacnet.console.dashboard.log_popup import LINE_BYTES_MAX, LINES_KEPT, LINES_PER_DRAW, LastLines

STAY = "import signal; signal.pause()"


def program(*lines):
    return (sys.executable, "-u", "-c", "\n".join(("import os, sys", *lines)))


def test_a_line_may_arrive_in_parts():
    lines = LastLines(5)
    for part in (b"caf\xc3", b"\xa9\r\nsec", b"ond\nthi"):
        lines.add(part)
    assert lines.take() == (0, ["café", "second"])
    assert lines.take() == (0, [])


def test_only_the_last_lines_and_the_start_of_a_long_one_are_kept():
    lines = LastLines(2)
    for part in (b"a\nb\nc\n", *[b"x" * 100_000] * 10, b"\n"):
        lines.add(part)
    assert lines.take() == (2, ["c", "x" * LINE_BYTES_MAX + " ..."])


@pytest.mark.medium
@pytest.mark.parametrize("has_ssh", [True, False])
async def test_other_hosts_are_read_only_where_the_screen_may_log_in(has_ssh):
    echo = program("print(*sys.argv[1:])", STAY)
    async with opened(program=echo, asked=("--socket", "/s"), reach=print if has_ssh else None) as shown:
        await shown.type("l")
        await shown.sees("--socket /s")
        assert ("--space" in shown.text) == has_ssh
        wording.check(shown.text.rstrip())


@pytest.mark.medium
async def test_what_workers_write_stays_text_and_messages_stay_in_sight():
    script = program(
        "print('vacnet: the output of wn03 is missing', file=sys.stderr)",
        "print('filler\\n' * 100 + '[bold]a[/] \\x1b]0;title\\x07 b')",
        STAY,
    )
    async with opened(program=script) as shown:
        await shown.type("l")
        await shown.sees(r"[bold]a[/] \x1b]0;title\x07 b")
        await shown.sees("wn03 is missing")


@pytest.mark.medium
async def test_a_flood_is_bounded_can_be_paused_and_ends_with_the_popup(tmp_path):
    pid = tmp_path / "pid"
    flood = program(f"open({str(pid)!r}, 'w').write(str(os.getpid()))", "while True: print('line\\n' * 999)")
    async with opened(program=flood) as shown:
        await shown.type("l")
        await shown.until(lambda: shown.app.screen.query("RichLog"))
        log = shown.app.screen.query_one("RichLog")
        await shown.until(lambda: len(log.lines) > LINES_KEPT - LINES_PER_DRAW)
        await shown.type("pageup")
        await shown.sees("PAUSED")
        assert len(log.lines) <= LINES_KEPT
        await shown.type("end")
        await shown.sees("LIVE")
        await shown.type("escape")
        await shown.until(lambda: not Path("/proc", pid.read_text()).exists())


@pytest.mark.medium
@pytest.mark.parametrize(
    "command", [program("sys.exit('no permission')"), ("/nowhere/python",)], ids=["fails", "missing"]
)
async def test_a_command_that_ends_is_not_shown_as_live(command):
    async with opened(program=command) as shown:
        await shown.type("l")
        await shown.sees("ENDED")
        await shown.sees("no permission" if command[1:] else "No such file")


@pytest.mark.medium
async def test_an_observer_is_shown_the_command():
    async with opened(observes=True) as shown:
        assert "vacnet logs --target lhcb-prod --space -f" in await shown.press("l")
