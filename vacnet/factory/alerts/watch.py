"""Connects the ledger of alerts to the space, the other senders, the command and the disk."""

from __future__ import annotations

import asyncio
import time
from collections.abc import Callable
from contextlib import suppress
from http import HTTPStatus
from pathlib import Path
from typing import Any, Protocol

import msgspec

from vacnet.agent.events import Notify
from vacnet.api.answers import AlertSent, RefusedError, SpaceState
from vacnet.api.conditions import Topic
from vacnet.config.site import Settings
from vacnet.disk import write_atomically
from vacnet.factory.alerts.command import AlertCommand
from vacnet.factory.alerts.faults import sighting_of
from vacnet.factory.alerts.ledger import Ledger, Report
from vacnet.factory.alerts.message import alert, trial_alert
from vacnet.factory.alerts.senders import Senders
from vacnet.factory.health.warnings import Warnings
from vacnet.factory.host import boot_seconds, tick
from vacnet.factory.logs import log_failure
from vacnet.factory.queries.ask_all import ask_all
from vacnet.factory.queries.remote import RemoteFactories
from vacnet.gossip import messages
from vacnet.gossip.table import Table
from vacnet.problems import Problem

FILE = "alerts.json"
LEDGER = "ledger"
"""The subject of a query for the ledger. Any other asks only whether there is a command."""
APART_SECONDS = 3.0
"""While senders wait for a dead one, their turns pass together. So they ask again, this far apart."""
NO_COMMAND = Problem(
    "alert.no-command", "this factory has no alert_command", "set it in [factory], and wait a few seconds"
)


class _Space(Protocol):
    async def __call__(self, *, in_words: bool = False) -> SpaceState: ...


class _Saved(msgspec.Struct, frozen=True):
    time: float
    report: Report


class Alerts:
    """The alerts of one factory."""

    def __init__(
        self,
        settings: Callable[[], Settings],
        table: Callable[[], Table],
        remote: RemoteFactories,
        warnings: Warnings,
        notify: Callable[[Notify], None],
    ) -> None:
        self._settings = settings
        self._table = table
        self._remote = remote
        self._warnings = warnings
        self._notify = notify
        self._name = settings().factory.name
        self._file = Path(settings().state_directory, FILE)
        self._ledger = Ledger()
        self._senders = Senders(self._name, lambda name: self._ask(name, "", bool))
        self._command = AlertCommand()
        self._running = asyncio.Lock()
        self._failed_line = ""

    async def document(self, subject: str) -> Report | bool:
        """Answer another factory."""
        if subject == LEDGER:
            return self._ledger.report(boot_seconds())
        return bool(self._settings().factory.alert_command)

    async def send_test(self) -> AlertSent:
        """Send a test message from this factory; raise RefusedError if that fails."""
        settings = self._settings()
        if not settings.factory.alert_command:
            raise RefusedError(HTTPStatus.CONFLICT, NO_COMMAND)
        if problem := await self._send(trial_alert(settings.space.name, self._name)):
            raise RefusedError(HTTPStatus.CONFLICT, problem)
        return AlertSent(factory=self._name, time=time.time())

    async def run(self, space: _Space) -> None:
        """Check the space once in a heartbeat, for ever."""
        await asyncio.to_thread(self._load)
        while True:
            await tick(self._table().heartbeat.seconds)
            line = self._settings().factory.alert_command
            if line != self._failed_line:
                self._warnings.replace(Topic.ALERTS, ())
            try:
                if line:
                    await self._check(space)
                else:
                    self._ledger = Ledger()
            except Exception as error:  # noqa: BLE001 (a bug in alerts must not stop the factory)
                log_failure("alert.failed", error)

    async def _check(self, space: _Space) -> None:
        if self._ledger.is_idle and not sighting_of(await space()).faults:
            return
        now = boot_seconds()
        live = [one.name for one in self._table().live(now) if one.name]
        if self._settings().factory.may_be_away and len(live) == 1 < len(self._table().factories):
            return  # a laptop on a train would report all other hosts as dead
        senders = await self._senders.find(live, now)
        if self._name not in senders:
            self._ledger = Ledger()
            return
        ledger = self._ledger
        state = await space(in_words=True)
        ledger.look(sighting_of(state), boot_seconds())
        if not ledger.news():
            return
        place = senders.index(self._name)
        others = [name for name in senders if name != self._name]
        reports = await self._hear(others)
        if 0 < len(reports) < len(others) and ledger.is_turn(place, boot_seconds()):
            await asyncio.sleep(place * APART_SECONDS)
            reports = await self._hear(list(reports))
        if ledger.is_turn(place, boot_seconds()) and not any(one.is_sending for one in reports.values()):
            await self._tell(ledger, {one.name for one in state.factories})
        await asyncio.to_thread(self._save, _Saved(time.time(), ledger.report(boot_seconds())))

    async def _hear(self, senders: list[str]) -> dict[str, Report]:
        """Take in the ledgers of other senders, and return those that have arrived."""
        reports = {}

        def take(name: str, report: Report) -> bool:
            self._ledger.take(report, boot_seconds())
            reports[name] = report
            return True

        await ask_all(senders, lambda name: self._ask(name, LEDGER, Report), take)
        return reports

    async def _tell(self, ledger: Ledger, hosts: set[str]) -> None:
        news = ledger.news()
        space = self._settings().space.name
        removed = {one.fault.host for one in news} - hosts - {""}
        message = alert(news, ledger.open_faults(), space, self._name, time.time() - boot_seconds(), removed)
        ledger.begin_sending()
        is_sent = False
        try:
            is_sent = not await self._send(message)
        finally:
            ledger.end_sending(news if is_sent else (), boot_seconds())

    async def _send(self, message: str) -> Problem | None:
        line = self._settings().factory.alert_command
        async with self._running:
            problem = await self._command.send(line, message, self._name)
        self._failed_line = line if problem else ""
        if problem is None:
            self._notify(Notify("alert.sent", {"subject": message.partition("\n")[0]}))
            self._warnings.replace(Topic.ALERTS, ())
        else:
            remedy = f"{problem.remedy}; then run `vacnet alert test` on that host"
            self._warnings.replace(Topic.ALERTS, [Problem(problem.code, problem.text, remedy)])
        return problem

    async def _ask(self, name: str, subject: str, kind: type) -> Any:
        return await self._remote.document(self._remote.find(name), messages.Topic.ALERTS, subject, kind)

    def _load(self) -> None:
        """Take up the ledger of the last run. Without it, a fault is only told once more."""
        with suppress(OSError, msgspec.MsgspecError):
            saved = msgspec.json.decode(self._file.read_bytes(), type=_Saved)
            self._ledger.resume(saved.report, max(0.0, time.time() - saved.time), boot_seconds())

    def _save(self, saved: _Saved) -> None:
        with suppress(OSError):  # a full disk must not stop the alerts about it
            write_atomically(self._file, msgspec.json.encode(saved), 0o600)
