"""Follows the output of a target's workers, by running `vacnet logs --follow` while the popup is open.

A process of its own can be ended at any time, with all its logins to other hosts.
"""

from __future__ import annotations

import asyncio
from collections import deque
from collections.abc import Sequence
from contextlib import suppress
from subprocess import DEVNULL, PIPE
from typing import ClassVar

from rich.text import Text
from textual.app import ComposeResult
from textual.binding import Binding, BindingType
from textual.screen import ModalScreen
from textual.widgets import RichLog, Static

from vacnet.console.dashboard.pane import SCROLL_KEYS
from vacnet.console.model import clean

LINES_KEPT = 2_000
LINES_PER_DRAW = 200
"""If more arrive at once, the older ones are left out, so that the keys still work."""
LINE_BYTES_MAX = 1_000
READ_BYTES = 1 << 18
NOTES_SHOWN = 3
DRAW_SECONDS = 0.25


class LastLines:
    """The newest lines of a stream that have not been shown yet."""

    def __init__(self, most: int) -> None:
        """Keep at most so many lines."""
        self._lines: deque[bytes] = deque(maxlen=most)
        self._count = 0
        self._unfinished = b""

    async def read(self, stream: asyncio.StreamReader | None) -> None:
        """Add the lines of a stream until it ends."""
        while stream and (data := await stream.read(READ_BYTES)):
            self.add(data)
            await asyncio.sleep(0)  # reading does not yield while there is more

    def add(self, data: bytes) -> None:
        *lines, unfinished = (self._unfinished + data).split(b"\n")
        self._unfinished = unfinished[: LINE_BYTES_MAX + 1]
        self._lines.extend(line[: LINE_BYTES_MAX + 1] for line in lines)
        self._count += len(lines)

    def take(self) -> tuple[int, list[str]]:
        """Return how many lines were left out, and the rest as text that cannot control a terminal."""
        lines = list(map(_as_text, self._lines))
        left_out = self._count - len(lines)
        self._lines.clear()
        self._count = 0
        return left_out, lines


def _as_text(line: bytes) -> str:
    text = line[:LINE_BYTES_MAX].decode("utf-8", "backslashreplace").rstrip("\r").expandtabs()
    return clean(text) + " ..." * (len(line) > LINE_BYTES_MAX)


class LogPopup(ModalScreen[None]):
    """Shows what a command prints. Its messages, such as a host that is missing, stay above that."""

    DEFAULT_CSS = """
    LogPopup { background: ansi_default; padding: 0 1; }
    LogPopup #notes { display: none; max-height: 30%; color: ansi_yellow; }
    LogPopup RichLog { height: 1fr; overflow-x: hidden; background: ansi_default; }
    LogPopup RichLog { scrollbar-size-vertical: 1; }
    """
    AUTO_FOCUS = ""
    BINDINGS: ClassVar[list[BindingType]] = [Binding("escape,q", "dismiss", "close"), *SCROLL_KEYS]

    def __init__(self, title: str, command: Sequence[str]) -> None:
        """Run `command` until the user closes this. The title may come from outside."""
        super().__init__()
        self._title = clean(title)
        self._command = command
        self._output = LastLines(LINES_PER_DRAW)
        self._messages = LastLines(NOTES_SHOWN)
        self._notes: deque[str] = deque(maxlen=NOTES_SHOWN)
        self._has_ended = False
        self._head = Static()
        self._notes_shown = Static(id="notes")
        self._lines = RichLog(max_lines=LINES_KEPT, min_width=1, wrap=True, auto_scroll=False)
        self._lines.can_focus = False

    def compose(self) -> ComposeResult:
        yield from (self._head, self._notes_shown, self._lines)

    def on_mount(self) -> None:
        self.run_worker(self._follow())
        self.set_interval(DRAW_SECONDS, self._draw)
        self._draw()

    async def _follow(self) -> None:
        try:
            process = await asyncio.create_subprocess_exec(
                *self._command, stdin=DEVNULL, stdout=PIPE, stderr=PIPE
            )
        except OSError as error:
            self._messages.add(f"cannot run `vacnet logs`: {error.strerror}\n".encode())
        else:
            try:
                await asyncio.gather(self._output.read(process.stdout), self._messages.read(process.stderr))
            finally:
                with suppress(ProcessLookupError):
                    process.kill()
                await process.communicate()
        self._has_ended = True

    def _draw(self) -> None:
        """Add new lines, unless the user has scrolled back to read."""
        is_following = self._lines.is_vertical_scroll_end
        state = "ENDED" if self._has_ended else "LIVE" if is_following else "PAUSED (End resumes)"
        self._head.update(Text(f"{self._title}   {state}   Esc closes", style="bold"), layout=False)
        if messages := self._messages.take()[1]:
            self._notes += messages
            self._notes_shown.update(Text("\n".join(self._notes)))
            self._notes_shown.display = True
            if is_following:
                self._lines.scroll_end(animate=False)
        if not is_following:
            return
        left_out, lines = self._output.take()
        if left_out:
            self._lines.write(Text(f"({left_out} lines left out; `vacnet logs` shows all)", style="dim"))
        if lines:
            self._lines.write(Text("\n".join(lines)))
            self._lines.scroll_end(animate=False, immediate=True)

    def on_resize(self) -> None:
        self._lines.scroll_end(animate=False)

    def action_scroll(self, lines: int) -> None:
        self._lines.scroll_relative(y=lines, animate=False)
