"""`vacnet delivery run`: waits until a host lacks the last push, and delivers it."""

from __future__ import annotations

import time
from collections.abc import Callable, Collection
from concurrent.futures import Executor, Future, ThreadPoolExecutor
from functools import partial
from pathlib import Path
from typing import TYPE_CHECKING

import msgspec
from msgspec.structs import replace

from vacnet.api.client import ClientError
from vacnet.api.deliveries import Deliveries
from vacnet.cli import output
from vacnet.cli.app import FactoryOptions
from vacnet.command_errors import CommandError

if TYPE_CHECKING:
    from vacnet.site.hosts import Host

AT_ONCE = 8
POLL_SECONDS = 3.0
RETRY_SECONDS = 10.0
RETRY_SECONDS_MAX = 300.0
"""The pause after a failure doubles up to this. A host that has just booted may start its sshd late."""


def run(*, config: Path | None = None) -> None:
    """Deliver this host's last push to hosts that have missed it, until you stop this command.

    `vacnet delivery allow` starts this command as a service. Run it yourself only on
    a host without systemd, as a user who can log in to the other hosts.

    Example: vacnet delivery run

    Args:
        config: Directory with the factory's settings; default: /etc/vacnet.
    """
    courier = Courier(FactoryOptions(config=config), ThreadPoolExecutor(AT_ONCE))
    while True:
        courier.look(time.monotonic())
        time.sleep(POLL_SECONDS)  # the factory announces nothing, and takes each request as a sign of life


class _Attempt(msgspec.Struct):
    """The delivery to one host."""

    running: Future[str] | None = None
    due_at: float = 0.0
    pause: float = RETRY_SECONDS


class Courier(msgspec.Struct):
    """Asks the factory who lacks the last push, and serves each host by itself, because one may hang."""

    options: FactoryOptions
    threads: Executor
    _push: str = ""
    _attempts: dict[str, _Attempt] = {}
    """By factory. A host that leaves and returns is tried at once."""
    _said: dict[str, str] = {}
    """By factory, so that a failure that lasts is logged once. The empty name is for all hosts."""

    def look(self, now: float) -> None:
        self._collect(now)
        try:
            answer = output.client_for(self.options).deliveries(is_delivering=True)
            if due := self._due(answer, now):
                for name, work in _prepare(self.options, answer.push, due).items():
                    self._attempts[name].running = self.threads.submit(work)
            self._said.pop("", None)
        except (ClientError, CommandError) as error:
            self._say("", f"nothing is delivered: {error}")

    def _collect(self, now: float) -> None:
        for name, attempt in self._attempts.items():
            if attempt.running and attempt.running.done():
                self._say(name, f"{name}: {attempt.running.result()}")
                attempt.running = None
                attempt.due_at = now + attempt.pause
                attempt.pause = min(RETRY_SECONDS_MAX, 2 * attempt.pause)

    def _due(self, answer: Deliveries, now: float) -> list[str]:
        """Return the factories to try now."""
        kept = set(answer.behind) if answer.push == self._push else set()
        self._push = answer.push
        self._attempts = {name: one for name, one in self._attempts.items() if one.running or name in kept}
        if answer.obstacle:
            raise CommandError(answer.obstacle)
        attempts = {name: self._attempts.setdefault(name, _Attempt()) for name in answer.behind}
        due = [name for name, one in attempts.items() if not one.running and now >= one.due_at]
        for name in due:
            attempts[name].due_at = now + attempts[name].pause  # in case it cannot even begin
        return due

    def _say(self, about: str, text: str) -> None:
        if self._said.get(about) != text:
            self._said[about] = text
            output.print_message(text)


def _prepare(options: FactoryOptions, push: str, names: Collection[str]) -> dict[str, Callable[[], str]]:
    """Return for each factory a function that delivers to it, and says what has happened."""
    from vacnet.cli.delivery.check import outcome  # late: most of the time there is nothing to deliver
    from vacnet.cli.hosts.site import find_site
    from vacnet.site.push.delivery import deliver

    site = find_site((), options)  # a name given here would count as the admin's approval

    def serve(host: Host) -> str:
        try:
            plan = deliver(replace(site, others=(host,)), push)
        except (ClientError, CommandError) as error:
            return f"not delivered: {error}"
        return outcome(plan, *plan.others)

    return {host.factory: partial(serve, host) for host in site.others if host.factory in names}
