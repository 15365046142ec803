"""Connects a running machine to the caller: input, output, the size of the window, and signals."""

from __future__ import annotations

import asyncio
import signal
import threading
from collections.abc import Callable, Sequence
from contextlib import nullcontext, suppress
from functools import partial

from vacnet.machines.driver import MachineStatus
from vacnet.one_off import terminal
from vacnet.one_off.machine import AttachedMachine, Output
from vacnet.tasks import in_own_thread


class Attendant:
    """Attends one machine. Create it before the start, so that signals during the start are noticed."""

    def __init__(self, machine: AttachedMachine, grace_seconds: float, *, has_terminal: bool) -> None:
        self._machine = machine
        self._grace_seconds = grace_seconds
        self._has_terminal = has_terminal
        self._loop = asyncio.get_running_loop()
        self._signals = asyncio.Queue[signal.Signals]()
        self._is_running = False
        self._output_error: OSError | None = None
        self.patience = asyncio.timeout(None)
        """Ends its block at a signal: at once during the start, and later after the grace period."""
        self.given_up_by = signal.SIGKILL
        """What the command counts as ended by in that case."""
        # As with any program, `nohup` keeps SIGHUP away.
        self._heeded = [one for one in terminal.ENDING_SIGNALS if signal.getsignal(one) != signal.SIG_IGN]
        for number in self._heeded:
            self._loop.add_signal_handler(number, self._ask_to_end, number)

    def _ask_to_end(self, number: signal.Signals) -> None:
        self._signals.put_nowait(number)
        if self.patience.when() is not None:
            return
        with suppress(RuntimeError):  # the block has ended
            self.patience.reschedule(self._loop.time() + (self._grace_seconds if self._is_running else 0))
        if not self._is_running:
            self.given_up_by = number

    async def attend(self, outputs: Sequence[Output]) -> MachineStatus:
        """Return how the machine has ended, after all its output. Raises `OSError` if some was lost."""
        self._is_running = True
        signal.signal(signal.SIGTTIN, signal.SIG_IGN)  # in the background, a terminal then gives no input
        if self._has_terminal:
            self._loop.add_signal_handler(signal.SIGWINCH, self._signals.put_nowait, signal.SIGWINCH)
            await self._machine.resize(terminal.window_size())
        passing = asyncio.create_task(self._pass_on_signals())
        try:
            with terminal.raw_mode() if self._has_terminal else nullcontext():
                _in_background(self._copy_input)
                if signal.SIGHUP in self._heeded:
                    _in_background(self._notice_hangup)
                copies = [in_own_thread(partial(self._copy_output, one), "output") for one in outputs]
                ended = await self._machine.wait()
                await asyncio.gather(*copies)
        finally:
            passing.cancel()
        if self._output_error:
            raise self._output_error
        return ended

    async def _pass_on_signals(self) -> None:
        while True:
            number = await self._signals.get()
            if number == signal.SIGWINCH:
                await self._machine.resize(terminal.window_size())
            else:
                await self._machine.send(number)

    def _copy_input(self) -> None:
        with suppress(OSError):
            for piece in terminal.read_pieces(terminal.STDIN):
                self._machine.write(piece)
            self._machine.write(b"")

    def _copy_output(self, output: Output) -> None:
        """Keep reading after an error, so that the command does not block while it is ending."""
        failed = set()
        for handle, piece in output:
            try:
                if handle not in failed:
                    terminal.write_all(handle, piece)
            except OSError as error:
                failed.add(handle)
                self._output_error = error
                self._from_thread(signal.SIGTERM)

    def _notice_hangup(self) -> None:
        terminal.wait_for_hangup()
        self._from_thread(signal.SIGHUP)

    def _from_thread(self, number: signal.Signals) -> None:
        """Ask the command to end, unless it has been asked: many take a second signal for an order to die."""

        def ask() -> None:
            if self.patience.when() is None:
                self._ask_to_end(number)

        with suppress(RuntimeError):  # the loop is closed
            self._loop.call_soon_threadsafe(ask)


def _in_background(job: Callable[[], None]) -> None:
    threading.Thread(target=job, daemon=True).start()
