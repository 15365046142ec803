"""Fetches a target's image again for a restart, and notices images that have arrived or changed."""

from __future__ import annotations

import asyncio
import math
from collections.abc import Callable, Iterator
from contextlib import suppress

import msgspec

from vacnet.agent.events import Event, WakeOrdered
from vacnet.api.conditions import TargetProblem
from vacnet.config.model import Target
from vacnet.config.site import Settings
from vacnet.factory.drivers import Drivers
from vacnet.factory.host import boot_seconds, tick
from vacnet.factory.revisions.watch import Revisions
from vacnet.fetch.user_data import UserDataSource
from vacnet.machines.driver import UnavailableError
from vacnet.problems import Problem, ProblemError

CHECK_SECONDS = 1.0
RETRY_SECONDS = 60.0
"""Not sooner, because registries limit how often a site may ask."""
IDENTIFY_SECONDS = 10.0

_Attempt = tuple[int, bytes, Settings]
"""The number of the restart, the target's revision, and the settings: an edit may have removed the cause."""


class _Failure(msgspec.Struct, frozen=True):
    attempt: _Attempt
    problem: Problem
    retry_at: float


class Images(msgspec.Struct):
    """The images of a factory's targets."""

    revisions: Revisions
    drivers: Drivers
    sources: UserDataSource
    feed: Callable[[Event], None]
    changed: Callable[[], None]
    """Called when `digests` has changed."""
    digests: dict[str, bytes] = {}
    """By target, of the Docker image that its tag has on this host."""
    _fetching: set[str] = set()
    _failures: dict[str, _Failure] = {}

    async def run(self) -> None:
        async with asyncio.TaskGroup() as tasks:
            tasks.create_task(self._keep_identifying())
            while True:
                for target in self._due_for_restart():
                    self._fetching.add(target.name)
                    tasks.create_task(self._restart(target, self._attempt(target.name)))
                self._wake_waiting()
                await tick(CHECK_SECONDS)

    def failure(self, target: str) -> Problem | None:
        """Return why a target's restart is not carried out."""
        failure = self._failures.get(target)
        if failure is None or failure.attempt != self._attempt(target):
            return None
        text = f"{target} has not been restarted, and its workers keep running: {failure.problem.text}"
        remedy = "; ".join(filter(None, (failure.problem.remedy, "vacnet retries every minute")))
        return TargetProblem("restart.not-fetched", text, remedy, target=target)

    def _attempt(self, target: str) -> _Attempt:
        saved = self.revisions.targets[target].saved
        return saved.restarts_ordered, saved.revision, self.revisions.settings()

    def _due_for_restart(self) -> Iterator[Target]:
        for name, target in self.revisions.targets.items():
            if target.saved.restarts_pulled != target.saved.restarts_ordered and name not in self._fetching:
                retry_at = self._failures[name].retry_at if self.failure(name) else -math.inf
                if boot_seconds() >= retry_at:
                    yield self.revisions.definition(name)

    async def _restart(self, target: Target, attempt: _Attempt) -> None:
        """The revision changes only afterwards, so that no worker leaves for one with the same image."""
        try:
            await self.drivers.images_of(target).fetch_again(target)
            await self.sources.fetch_again(target)
        except (ProblemError, OSError) as error:
            problem = (
                error.problem if isinstance(error, ProblemError) else Problem("image.failed", str(error))
            )
            self._failures[target.name] = _Failure(attempt, problem, boot_seconds() + RETRY_SECONDS)
        else:
            self._failures.pop(target.name, None)
            self.revisions.restart(target.name, attempt[0])
        finally:
            self._fetching.discard(target.name)

    def _wake_waiting(self) -> None:
        """End the pause of each target whose image has arrived, or has failed to."""
        manager = self.revisions.manager
        manager.awaiting_image.intersection_update(self.revisions.targets)
        for name in list(manager.awaiting_image):
            target = self.revisions.definition(name)
            if not self.drivers.images_of(target).is_fetching(target):
                manager.awaiting_image.discard(name)
                self.feed(WakeOrdered(name))

    async def _keep_identifying(self) -> None:
        while True:
            found = {}
            for target in self.revisions.definitions():
                found[target.name] = self.digests.get(target.name, b"")
                with suppress(UnavailableError):  # reported as the condition `engine`
                    found[target.name] = await self.drivers.images_of(target).identify(target)
            if (digests := {name: digest for name, digest in found.items() if digest}) != self.digests:
                self.digests = digests
                self.changed()
            await tick(IDENTIFY_SECONDS)
