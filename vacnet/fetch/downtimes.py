"""Follows the site's downtimes in GOCDB.

If GOCDB is unavailable or returns invalid data, its last valid answer stays in use and a warning is shown.
Known outages still end on time. After a restart, the copy on disk is used until GOCDB responds.
"""

from __future__ import annotations

import asyncio
import math
import random
from collections.abc import Callable, Iterable
from contextlib import suppress
from datetime import UTC, datetime, timedelta
from urllib.parse import urlencode

from msgspec.structs import replace

from vacnet.agent.events import Notify
from vacnet.api.conditions import Topic
from vacnet.config.sections import DowntimeSettings
from vacnet.fetch.fetcher import Check, FetchedFile, Fetcher, format_utc, is_valid, with_consequence
from vacnet.fetch.gocdb import Outage, Outages, Service, read_outages, read_services
from vacnet.machines.driver import UnavailableError
from vacnet.problems import Problem

KIND = "downtimes"
BYTES_MAX = 2 << 20
"""Enough for 2,000 services; GOCDB lists every service of a downtime separately."""
SERVICES_BYTES_MAX = 8 << 20
POLL_SECONDS = 1800.0
"""The longest interval. It is long because every host of every site asks the same server."""
RETRY_SECONDS = 300.0
CHECK_SECONDS = 5.0
"""How often to check whether a drain has to begin or end."""
HOUR = 3600.0


class Downtimes:
    """Tracks which outages require this host to drain. GOCDB is polled while `run` is running."""

    def __init__(
        self,
        fetcher: Fetcher,
        wall: Callable[[], float],
        changed: Callable[[], None],
        report_problems: Callable[[Topic, Iterable[Problem]], None],
        notify: Callable[[Notify], None],
    ) -> None:
        """No outages are known until `set_settings` is called.

        Args:
            fetcher: fetches the documents.
            wall: returns Unix time.
            changed: called by `run` when `draining` or `deadline` has changed.
            report_problems: called with the topic and all current problems after each poll.
            notify: called with an event when a drain begins or ends.
        """
        self._fetcher = fetcher
        self._wall = wall
        self._changed = changed
        self._report_problems = report_problems
        self._notify = notify
        self._settings = DowntimeSettings()
        self._document = b""
        """The last valid answer."""
        self._services = frozenset[Service]()
        """All services of the site. Only fetched while services that are not in the settings have outages."""
        self._known = Outages()
        self._reported: tuple[Outage | None, float | None] = None, None
        self._settings_changed = asyncio.Event()

    # --- current outages --------------------------------------------------------------------------------

    def draining(self) -> Outage | None:
        """Return the outage that prevents machines from starting now, if there is one."""
        now = self._wall()
        before = self._settings.hours_before * HOUR
        return next((one for one in self._known.outages if one.start - before <= now < one.end), None)

    def deadline(self) -> float | None:
        """Return when all machines must have ended, in Unix seconds, if there is such a time.

        Outages that were only entered after they had begun do not count, because machines had no time to
        finish.
        """
        now = self._wall()
        return next((one.start for one in self._known.outages if now < one.end and one.announced), None)

    # --- polling ----------------------------------------------------------------------------------------

    def set_settings(self, settings: DowntimeSettings) -> None:
        """Apply new settings. If there is a copy of GOCDB's last answer, it is used at once."""
        before = self._settings
        self._settings = settings
        if settings == before:
            return
        if (settings.gocdb_url, settings.site) != (before.gocdb_url, before.site):
            self._document = self._cached_document() if settings.gocdb_url else b""
            services = self._fetcher.copy(self._services_url(), kind=KIND) if settings.gocdb_url else None
            self._services = read_services(services.body) if services else frozenset()
        self._known = self._read(self._document) if self._document else Outages()
        self._report_problems(Topic.DOWNTIME, self._known.problems)
        self._settings_changed.set()

    def _cached_document(self) -> bytes:
        """Return the newest valid answer on disk, which may be the one to last month's query."""
        copies = [self._fetcher.copy(self._url(months_ago), kind=KIND) for months_ago in (0, 1)]
        return next((copy.body for copy in copies if copy and is_valid(copy.body, self._read)), b"")

    def _url(self, months_ago: int = 0) -> str:
        """Return the address of all downtimes that end after the beginning of a month.

        It only changes once a month, because copies on disk are found by their address.
        """
        month = datetime.fromtimestamp(self._wall(), UTC).replace(day=1)
        for _ in range(months_ago):
            month = (month - timedelta(days=1)).replace(day=1)
        since = month.strftime("%Y-%m-%d")
        return self._query(method="get_downtime", topentity=self._settings.site, windowstart=since)

    def _services_url(self) -> str:
        return self._query(method="get_service", sitename=self._settings.site)

    def _query(self, **parameters: str) -> str:
        """Build a query. The empty `scope` is needed, or GOCDB only returns services in its default scope."""
        return f"{self._settings.gocdb_url}?{urlencode({**parameters, 'scope': ''})}"

    def _read(self, document: bytes) -> Outages:
        return read_outages(document, self._settings.site, self._settings.services, self._services)

    async def run(self) -> None:
        """Poll GOCDB, and report when a drain begins or ends, until cancelled."""
        async with asyncio.TaskGroup() as group:
            group.create_task(self._poll())
            while True:
                self._report_changes()
                await asyncio.sleep(CHECK_SECONDS)

    def _report_changes(self) -> None:
        before = self._reported
        self._reported = (self.draining(), self.deadline())
        if self._reported == before:
            return
        self._changed()
        if (outage := self._reported[0]) == before[0]:
            return
        if outage is None:
            self._notify(Notify("downtime.over"))
        else:
            times = {"start": format_utc(outage.start), "end": format_utc(outage.end)}
            self._notify(Notify("downtime.drains", {**times, "why": outage.description}, warning=True))

    async def _poll(self) -> None:
        while True:
            self._settings_changed.clear()
            seconds = await self._fetch_outages() if self._settings.gocdb_url else None
            self._report_changes()
            with suppress(TimeoutError):
                async with asyncio.timeout(seconds):  # `wait_for` can swallow a cancellation
                    await self._settings_changed.wait()

    async def _fetch_outages(self) -> float:
        """Poll GOCDB once, and return how many seconds to wait before the next time."""
        settings = self._settings
        try:
            fetched = await self._get(self._url(), BYTES_MAX, self._read)
        except UnavailableError as error:
            problem: Problem | None = with_consequence(
                error.problem,
                "GOCDB's last response is still in use"
                if self._document
                else "Downtimes cannot drain this host until GOCDB returns valid data",
            )
        else:
            problem = _stale(fetched)
            if settings == self._settings:
                self._document, self._known = fetched.body, self._read(fetched.body)
            if self._known.others_until > self._wall():
                problem = await self._fetch_services() or problem
        failed = [replace(problem, text=f"[downtime] {problem.text}")] if problem else []
        self._report_problems(Topic.DOWNTIME, (*failed, *self._known.problems))
        # Random, because all hosts of a site may have been started at the same time.
        return RETRY_SECONDS if problem else random.uniform(0.5, 1.0) * POLL_SECONDS

    async def _fetch_services(self) -> Problem | None:
        """Fetch the site's services, which show whether the whole site is down."""
        settings = self._settings
        try:
            fetched = await self._get(self._services_url(), SERVICES_BYTES_MAX, _check_services)
        except UnavailableError as error:
            consequence = "An outage of the whole site cannot drain this host until GOCDB lists its services"
            return with_consequence(error.problem, consequence)
        if settings == self._settings:
            self._services = read_services(fetched.body)
            self._known = self._read(self._document)
        return _stale(fetched)

    async def _get(self, url: str, bytes_max: int, check: Check) -> FetchedFile:
        return await self._fetcher.get(
            url,
            bytes_max=bytes_max,
            cache_seconds=POLL_SECONDS / 4,
            kind=KIND,
            check=check,
            confirm_gone_seconds=math.inf,  # a wrong address must not end known outages
        )


def _check_services(document: bytes) -> None:
    if not read_services(document):
        raise UnavailableError(
            "gocdb.no-services", "it lists no service in production", "check site in [downtime]"
        )


def _stale(fetched: FetchedFile) -> Problem | None:
    consequence = f"Still using the response from {format_utc(fetched.fetched_wall)}"
    return fetched.stale and with_consequence(fetched.stale, consequence)
