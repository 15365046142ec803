"""Polls the site's pipes, each independently of the others.

A pipe is fetched again after its `cache_seconds`. After a failure, this happens after 10 s, doubling up to 10
min. Pipes in local files are read every 10 s. An invalid document, such as an error page with status 200,
counts as a failure, and the last valid one stays in use. (Vac used an empty pipe for an hour instead.) After
a restart, the copies on disk are used until the servers respond.

If a server says that a pipe is gone, this may be a mistake. So the pipe's targets are only removed if the
server still says so after `CONFIRM_GONE_SECONDS`.
"""

from __future__ import annotations

import asyncio
from collections.abc import Callable, Mapping
from types import MappingProxyType

import structlog
from msgspec.structs import replace

from vacnet.config.pipe import (
    CACHE_SECONDS_MIN,
    ParsedPipe,
    may_use_local_addresses,
    read_document,
    read_pipe,
)
from vacnet.config.site import PipeSource, Settings
from vacnet.fetch.fetcher import FetchedFile, Fetcher, format_utc, with_consequence
from vacnet.fetch.http import Guard, WithdrawnError
from vacnet.machines.driver import UnavailableError
from vacnet.problems import Problem

KIND = "pipes"
RETRY_SECONDS = 10.0
RETRY_SECONDS_MAX = 600.0
FILE_SECONDS = 10.0
CONFIRM_GONE_SECONDS = 600.0
WITHDRAWN = b""
"""Stands for a document that is gone from its server."""

_log = structlog.get_logger("vacnet.fetch")


class PipePoller:
    """Polls the pipes in the settings while `run` is running."""

    def __init__(
        self,
        fetcher: Fetcher,
        changed: Callable[[Mapping[str, ParsedPipe]], None],
        wall: Callable[[], float],
        problems_changed: Callable[[], None] = lambda: None,
    ) -> None:
        """There are no pipes until `set_settings` is called.

        Args:
            fetcher: fetches the documents.
            changed: called with all pipes by prefix whenever one has changed.
            wall: returns Unix time.
            problems_changed: called whenever `problems` has changed.
        """
        self._fetcher = fetcher
        self._changed = changed
        self._wall = wall
        self._problems_changed = problems_changed
        self._settings: Settings | None = None
        self._documents: dict[str, bytes] = {}
        self._pipes: dict[str, ParsedPipe] = {}
        self._problems: dict[str, Problem] = {}
        self._tasks: dict[str, tuple[PipeSource, asyncio.Task[None]]] = {}
        self._settings_changed = asyncio.Event()

    @property
    def pipes(self) -> Mapping[str, ParsedPipe]:
        """The last valid content of each pipe by prefix, without pipes that were never available."""
        return MappingProxyType(self._pipes)

    @property
    def problems(self) -> Mapping[str, Problem]:
        """What is wrong with each pipe by prefix, without pipes that are fine."""
        return MappingProxyType(self._problems)

    def set_settings(self, settings: Settings) -> None:
        """Poll the pipes in these settings, and apply the settings to the documents already fetched."""
        urls = {source.prefix: source.vacuum_pipe_url for source in self._sources()}
        self._settings = settings
        same = {
            source.prefix for source in settings.pipes if urls.get(source.prefix) == source.vacuum_pipe_url
        }
        for prefix in urls.keys() - same:
            self._documents.pop(prefix, None)
            self._problems.pop(prefix, None)
        parsed = {source.prefix: self._parse_fetched(source, settings) for source in settings.pipes}
        self._set_pipes({prefix: pipe for prefix, pipe in parsed.items() if pipe})
        self._settings_changed.set()

    async def run(self) -> None:
        """Poll until cancelled, with a task for each pipe."""
        async with asyncio.TaskGroup() as group:
            while True:
                await self._settings_changed.wait()
                self._settings_changed.clear()
                wanted = {source.prefix: source for source in self._sources()}
                for prefix, (source, task) in list(self._tasks.items()):
                    if wanted.get(prefix) != source:
                        task.cancel()
                        del self._tasks[prefix]
                for prefix in wanted.keys() - self._tasks.keys():
                    self._tasks[prefix] = wanted[prefix], group.create_task(self._poll(wanted[prefix]))

    def _sources(self) -> tuple[PipeSource, ...]:
        return self._settings.pipes if self._settings else ()

    def _parse_fetched(self, source: PipeSource, settings: Settings) -> ParsedPipe | None:
        """Parse a pipe's document from memory or disk; None if there is no valid one."""
        document = self._documents.get(source.prefix)
        if document is None:
            copy = self._fetcher.copy(source.vacuum_pipe_url, kind=KIND)
            document = copy.body if copy else b""
        pipe = _parse(source, document, settings)
        if pipe.error:
            return None
        self._documents[source.prefix] = document
        return pipe

    async def _poll(self, source: PipeSource) -> None:
        failures = 0
        while True:
            fetched = await self._fetch(source)
            failures = failures + 1 if source.prefix in self._problems else 0
            await asyncio.sleep(self._delay(source, fetched, failures))

    def _delay(self, source: PipeSource, fetched: FetchedFile | None, failures: int) -> float:
        """Return how many seconds to wait before the pipe is fetched again."""
        if failures or fetched is None:
            return min(RETRY_SECONDS_MAX, RETRY_SECONDS * 2.0 ** min(failures - 1, 20))
        if not source.vacuum_pipe_url.startswith(("http://", "https://")):
            return FILE_SECONDS
        age = max(0.0, self._wall() - fetched.fetched_wall)
        return max(CACHE_SECONDS_MIN, self._cache_seconds(source) - age)

    def _cache_seconds(self, source: PipeSource) -> float:
        pipe = self._pipes.get(source.prefix)
        return pipe.cache_seconds if pipe else 0.0

    async def _fetch(self, source: PipeSource) -> FetchedFile | None:
        settings = self._settings
        assert settings is not None  # noqa: S101 (tasks are only created from settings)
        try:
            fetched = await self._fetcher.get(
                source.vacuum_pipe_url,
                bytes_max=settings.fetch.pipe_bytes_max,
                cache_seconds=self._cache_seconds(source),
                kind=KIND,
                limit="pipe_bytes_max",
                check=lambda body: _check(source, body, settings),
                confirm_gone_seconds=CONFIRM_GONE_SECONDS,
                guard=Guard.NONE if may_use_local_addresses(source, settings) else Guard.REDIRECTS,
            )
        except WithdrawnError as error:
            text = (
                f"{error.problem.text}. The server has returned this response for ten minutes, so this pipe "
                "now has no targets; running machines are not affected"
            )
            remedy = "check vacuum_pipe_url, or ask the pipe's publisher"
            self._update(source, WITHDRAWN, Problem("pipe.withdrawn", text, remedy))
        except UnavailableError as error:
            self._fail(source, error.problem)
        except Exception as error:  # noqa: BLE001 (a bug that one pipe triggers must not affect the others)
            _log.exception("a pipe could not be fetched", prefix=source.prefix)
            self._fail(source, _bug_problem("fetched", error))
        else:
            consequence = f"Using the copy from {format_utc(fetched.fetched_wall)}"
            self._update(source, fetched.body, fetched.stale and with_consequence(fetched.stale, consequence))
            return fetched
        return None

    def _fail(self, source: PipeSource, problem: Problem) -> None:
        if source.prefix in self._pipes:  # in memory only: the disk may have been full
            consequence = "Still using the last version"
        else:
            consequence = "There is no older copy, so this pipe has no targets"
        self._update(source, None, with_consequence(problem, consequence))

    def _update(self, source: PipeSource, document: bytes | None, problem: Problem | None) -> None:
        """Store the result of a fetch, unless the settings have changed meanwhile."""
        if self._settings is None or source not in self._settings.pipes:
            return
        before = self._problems.pop(source.prefix, None)
        if problem:
            self._problems[source.prefix] = replace(problem, text=f"[pipes.{source.prefix}] {problem.text}")
        if self._problems.get(source.prefix) != before:
            self._problems_changed()
        if document is None:
            return
        self._documents[source.prefix] = document
        pipes = {**self._pipes, source.prefix: _parse(source, document, self._settings)}
        if document == WITHDRAWN:
            del pipes[source.prefix]
        self._set_pipes(pipes)

    def _set_pipes(self, pipes: dict[str, ParsedPipe]) -> None:
        if pipes != self._pipes:
            self._pipes = pipes
            self._changed(self.pipes)


def _check(source: PipeSource, document: bytes, settings: Settings) -> None:
    if problem := _parse(source, document, settings).error:
        raise UnavailableError(problem)


def _parse(source: PipeSource, document: bytes, settings: Settings) -> ParsedPipe:
    """Parse a document. If that triggers a bug, `error` says so, and other pipes are still polled."""
    try:
        pipe = read_pipe(source, document, settings)
        # The fetcher puts the address in front of errors, without credentials, so they must not repeat it.
        error = pipe.error and read_document(document, settings.fetch.pipe_bytes_max, "it")
    except Exception as bug:  # noqa: BLE001 (the document may be hostile)
        _log.exception("a pipe could not be read", prefix=source.prefix)
        return ParsedPipe(error=_bug_problem("read", bug))
    return ParsedPipe(error=error) if isinstance(error, Problem) else pipe


def _bug_problem(action: str, error: Exception) -> Problem:
    text = f"the pipe could not be {action} because of a bug in vacnet ({type(error).__name__})"
    return Problem("pipe.bug", text, "please report it")
