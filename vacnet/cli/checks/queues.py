"""Asks each target's queue, and checks that the queue and the worker fit together."""

from __future__ import annotations

import asyncio
from collections.abc import Iterator, Sequence
from contextlib import suppress
from functools import partial

from vacnet.agent.queues.asking import TIMEOUT_SECONDS
from vacnet.brokers.command import JobCounter
from vacnet.brokers.counter import QueueCounter
from vacnet.cli.checks.similar_queues import Counted, find_uncounted
from vacnet.cli.checks.worker_flags import check_flags
from vacnet.config.libraries.kinds import QueueKind
from vacnet.config.libraries.library import UNSEEN
from vacnet.config.model import Target
from vacnet.config.postgresql_address import ignored_parameters
from vacnet.config.queue import Queue, Server, Service
from vacnet.config.text import clean
from vacnet.config.values import RefusedError
from vacnet.drivers.base import HangSafeReader
from vacnet.machines.driver import UnavailableError
from vacnet.machines.environment import read_launch
from vacnet.problems import Problem, ProblemError, with_effect
from vacnet.tasks import Tasks

Found = tuple[str, Problem]
"""An option, and what is wrong with it."""


class QueueChecks:
    """Call `check` for each target that has a count, and then `find_uncounted`."""

    def __init__(self, ca_file: str) -> None:
        self._ca_file = ca_file
        self._counted: dict[str, Counted] = {}
        self._listening = Tasks[tuple[QueueKind, str, str], Problem | None]()

    async def check(self, target: Target) -> list[Found]:
        found = await _check_worker(target, target.queue) if target.queue else []
        try:
            if target.queue:
                found += [("queue", problem) for problem in await self._count(target, target.queue)]
            else:
                await JobCounter().count(target)
        except UnavailableError as error:
            otherwise = (
                "running workers are kept, and at least one worker runs"
                if target.is_long_running
                else "workers are started to look for jobs"
            )
            effect = f"another host polls the queue, or else {otherwise}"
            found.append(("queue" if target.queue else "work_command", with_effect(error.problem, effect)))
        return found

    async def _count(self, target: Target, queue: Queue) -> list[Problem]:
        counter = QueueCounter()
        try:
            # As a factory does before the first worker: it then sends other commands, which may be refused.
            count = await counter.count(target, queue, self._ca_file, may_share=True)
            if not (failover := counter.failover):
                return []
            self._counted[target.name] = Counted(target, failover.queue, failover.in_use.server, count)
            problems = list(failover.problems(with_outages=True))  # a misspelt address looks like an outage
        finally:
            await counter.close()
        if queue.kind is QueueKind.POSTGRESQL:
            problems += _check_parameters(failover.queue.url)
        if queue.kind is QueueKind.POSTGRESQL and not count.waiting:
            from vacnet.brokers.postgresql import why_rows_hidden  # most sites need no client of PostgreSQL

            with suppress(TimeoutError):
                async with asyncio.timeout(TIMEOUT_SECONDS):
                    problems += filter(None, [await why_rows_hidden(failover.queue, self._ca_file)])
        return problems + await self._ask_library(target, failover.queue, failover.in_use.server)

    async def _ask_library(self, target: Target, queue: Queue, server: Server) -> list[Problem]:
        if server.service is not Service.REDIS:
            return []
        from vacnet.brokers.libraries.parts import parts_of  # most sites need no client of Redis

        parts = parts_of(queue.kind)
        problems = []
        if parts.why_uncounted and (hidden := await parts.why_uncounted(queue, server, self._ca_file)):
            problems.append(hidden)
        if parts.why_unheard and target.is_long_running:
            listen = partial(parts.why_unheard, queue, server, self._ca_file)
            if unheard := await self._listening.run((queue.kind, server.url, queue.prefix), listen):
                problems.append(with_effect(unheard, UNSEEN))
        return problems

    async def find_uncounted(self, targets: Sequence[Target]) -> list[tuple[Target, Problem]]:
        counted = [self._counted[one.name] for one in targets if one.name in self._counted]
        others = [one for one in targets if one.name not in self._counted]
        return await find_uncounted(counted, others, self._ca_file)


def _check_parameters(url: str) -> Iterator[Problem]:
    """Call this only after a login: until then, a parameter may be the rest of a password with `&`."""
    if names := ignored_parameters(url):
        listed = clean(", ".join(names))
        text = f"vacnet ignores {listed} in the queue's url, so it may count other jobs than workers see"
        remedy = (
            "write a setting of the server as options=-cNAME%3DVALUE, and one for TLS as sslmode; "
            "for anything else, give `queue` a url without it"
        )
        yield Problem("queue.ignored-parameter", text, remedy)


async def _check_worker(target: Target, queue: Queue) -> list[Found]:
    def check() -> list[Found]:
        launch = read_launch(target)
        return [
            *(("command", problem) for problem in check_flags(target, queue, launch)),
            *(
                ("queue", problem)
                for problem in _check_delayed_jobs(target, queue.expanded(launch.variables))
            ),
        ]

    try:
        return await HangSafeReader().run(f"{target.name}'s files", check)
    except (ProblemError, RefusedError, OSError):  # other checks report the variables, program and address
        return []


def _check_delayed_jobs(target: Target, queue: Queue) -> Iterator[Problem]:
    """AMQP tells neither what a worker holds, nor the type of a queue."""
    holds_jobs = queue.library.holds_delayed_jobs and queue.is_on_rabbitmq
    keeps_worker = target.min_machines_running or target.spare_machines
    if holds_jobs and target.is_long_running and not (queue.management_url or keeps_worker):
        text = (
            "a worker that holds a delayed job or a retry looks idle, and is restarted again and again; "
            "a quorum queue drops the job after 20 restarts"
        )
        remedy = 'add management_url = "http://HOST:15672" to `queue`, or set min_machines_running = 1'
        yield Problem("queue.no-management", text, remedy)
