"""Runs a trial: starts the site, goes through rounds of faults, and waits for the last jobs."""

from __future__ import annotations

import re
import textwrap
import time
from collections.abc import Callable, Collection
from concurrent.futures import Future, ThreadPoolExecutor
from dataclasses import replace
from functools import partial
from itertools import chain
from pathlib import Path
from threading import Event
from typing import TextIO

from tests.integration.chaos import checker
from tests.integration.chaos.admin import Admin
from tests.integration.chaos.damage import Damage
from tests.integration.chaos.history import Answer, Harm, History, Record
from tests.integration.chaos.monitor import problems_on
from tests.integration.chaos.plan import COUNTED, DELAY_SECONDS_MAX, HOSTS, LONG_RUNNING, Fault, Kind, rounds
from tests.integration.chaos.site import ChaosHost, ChaosSite, chaos_site
from tools.waiting import until

ENGINES = ("bwrap", "cc", "nftables", "redis", "sshd", "workers")
CALM_SECONDS, CALM_SECONDS_MAX = 200, 400
"""The pause after a round. It goes on while health warns, so that the next round hides no wrong warning."""
ROUND_SECONDS_MIN = DELAY_SECONDS_MAX + 40
PATIENCE_SECONDS = 300
QUIET_SECONDS = 100
"""Longer than any job: if none has begun or ended for so long, the rest will not."""
EXPLAIN_SECONDS = 240
"""After so long a standstill, the story gets vacnet's reasons."""
BUG = re.compile(r"Traceback|decision\.failed|decision\.unexplained|record\.not-replayed")


def run_trial(seed: int, seconds: float, logs: Path, kinds: Collection[Kind] = tuple(Kind)) -> History:
    """Submit jobs for so many seconds. `logs` gets the story of the trial, and the logs of all programs."""
    with (
        (logs / "story").open("w", buffering=1) as story,
        ThreadPoolExecutor(len(HOSTS) + 3) as threads,
        chaos_site(logs) as site,
        (site.jobs / "records").open() as records,
    ):
        trial = Trial(site, story)
        try:
            trial.start(seed, records, threads)
            for faults in rounds(seed, kinds):
                if (left := seconds - trial.now() - CALM_SECONDS) < ROUND_SECONDS_MIN:
                    break
                trial.rage([replace(one, seconds=min(one.seconds, int(left) - one.delay)) for one in faults])
                trial.rest(seconds)
            trial.finish(seconds)
        finally:
            trial.is_over.set()
    return trial.history


class Trial:
    def __init__(self, site: ChaosSite, story: TextIO) -> None:
        self.history, self.is_over = History(), Event()
        self._site, self._story = site, story
        self._damage, self._admin = Damage(site), Admin(site, self.tell)
        self._began = time.monotonic()
        self._helpers: list[Future[None]] = []
        self._latest: dict[int, Answer] = {}
        self._explained: set[tuple[str, float]] = set()
        self._unread = ""

    def now(self) -> float:
        return time.monotonic() - self._began

    def tell(self, text: str) -> None:
        first, _, rest = text.strip().partition("\n")
        lines = f"{time.strftime('%T')} {self.now():6.1f} {first}\n{textwrap.indent(rest, ' ' * 20)}"
        self._story.write(f"{lines.rstrip()}\n")

    def start(self, seed: int, records: TextIO, threads: ThreadPoolExecutor) -> None:
        def repeat(seconds: float, work: Callable[[], None]) -> None:
            while not self.is_over.wait(seconds):
                work()

        self._damage.apply({})
        self._admin.want({})
        # Before the threads ask: msgspec can crash if several decode a type for the first time at once.
        self._wait(lambda: not any(problems_on(self._site.hosts[0])), PATIENCE_SECONDS, "the site is healthy")
        routines = [(0.5, partial(self._read, records)), (5, self._admin.work), (30, self._explain)]
        routines += [(5, partial(self._ask, host)) for host in self._site.hosts]
        self._helpers = [threads.submit(repeat, *routine) for routine in routines]
        self._wait(self._admin.is_done, PATIENCE_SECONDS, "all hosts have the targets")
        self._site.start_jobs(seed)
        self._wait(lambda: all(map(self._hosts_of, LONG_RUNNING)), PATIENCE_SECONDS, "all targets work")
        self.history.troubles.append((0, self.now()))
        self._admin.repeated_pushes = 0

    def rage(self, faults: list[Fault]) -> None:
        """Go through one round, and wait until the admin has made up for the commands that failed."""
        began, in_force, since = self.now(), {}, {}
        changes = [(at, one) for one in faults for at in (one.delay, one.delay + one.seconds)]
        for at, fault in sorted(changes, key=lambda change: change[0]):
            self._pass_time(began + at)
            if hosts := in_force.pop(fault, None):
                self.tell(f"HEALED {fault.kind}")
            else:
                in_force[fault], since[fault] = fault.hosts(self._hosts_of(fault.aim)), self.now()
                self.tell(f"FAULT {fault.kind} on {in_force[fault]} for {fault.seconds} s {fault.detail}")
            self._damage.apply(in_force)
            self._admin.want(in_force)
            if hosts:
                self.history.harms.append(Harm(fault.kind, hosts, since[fault], self.now()))
        self._wait(self._admin.is_done, PATIENCE_SECONDS, "the admin's commands succeed")
        self.history.troubles.append((began, self.now()))
        self.tell(f"CALM; pushes repeated so far: {self._admin.repeated_pushes}")

    def rest(self, end: float) -> None:
        def is_ok() -> bool:
            return not any(one.codes for one in self._latest.copy().values())

        latest = min(end, self.now() + CALM_SECONDS_MAX)
        self._pass_time(self.now() + CALM_SECONDS)
        self._wait(lambda: is_ok() or self.now() > latest, CALM_SECONDS_MAX, "the pause is over")

    def finish(self, end: float) -> None:
        def is_over() -> bool:
            jobs = [one for one in self.history.records if one.queue != "singleton"]
            sent = {(one.queue, one.number) for one in jobs if one.event == "sent"}
            ended = {(one.queue, one.number) for one in jobs if one.event == "ended"}
            return sent <= ended or self.now() > jobs[-1].at + QUIET_SECONDS

        self._pass_time(end)
        self._site.stop_jobs()
        self.history.seconds = self.now()
        self.tell("END of new jobs")
        self._pass_time(self.now() + 5)  # for the records of the last job and of the singleton
        self._wait(is_over, 6 * PATIENCE_SECONDS, "the last jobs have ended")
        self._site.save_machines()
        for host in self._site.hosts:
            if found := BUG.search(host.log.read_text(errors="replace")):
                self.history.crashes.append(f"{found[0]} in {host.log.name}")

    def _pass_time(self, end: float) -> None:
        self._wait(lambda: self.now() >= end, end - self.now() + PATIENCE_SECONDS, "the time has come")

    def _wait(self, condition: Callable[[], bool], seconds: float, what: str) -> None:
        def holds() -> bool:
            self._supervise()
            return condition()

        until(holds, seconds, what, poll_seconds=1)

    def _supervise(self) -> None:
        """Raise the error of a thread, and restart a factory that has crashed, as systemd would."""
        for helper in self._helpers:
            if helper.done():
                helper.result()
        for host in self._site.hosts:
            if host.factory and not host.has_factory():
                self.tell(f"CRASH of the factory on {host.number}")
                self.history.crashes.append(f"the factory on {host.number} ended at {self.now():.0f} s")
                host.start_factory()

    def _hosts_of(self, queue: str) -> set[int]:
        """Return the hosts of a queue's last few records."""
        hosts = [one.host for one in self.history.records if one.queue == queue and one.host]
        return set(hosts[-1:] if queue == "singleton" else hosts[-8:])

    def _read(self, records: TextIO) -> None:
        *lines, self._unread = (self._unread + records.read()).split("\n")
        self.history.records += [Record.parse(self.now(), line) for line in lines]
        with (self._site.logs / "records").open("a") as copy:
            copy.writelines(f"{self.now():.1f} {line}\n" for line in lines)

    def _ask(self, host: ChaosHost) -> None:
        problems = problems_on(host)
        answer = Answer(self.now(), host.number, *(tuple(one.code for one in part) for part in problems))
        latest = {number: one.codes for number, one in self._latest.copy().items()}
        if answer.codes != latest.get(host.number):
            known = set().union(*latest.values())
            new = {one.code: one.text for one in chain(*reversed(problems)) if one.code not in known}
            lines = "".join(f"\n{code}: {text}" for code, text in new.items())
            self.tell(f"{host.number}: health: {' '.join(sorted(answer.codes)) or 'OK'}{lines}")
        self._latest[host.number] = answer
        self.history.answers.append(answer)

    def _explain(self) -> None:
        so_far = History(records=list(self.history.records), seconds=self.now())
        for queue in COUNTED:
            for begin, end in checker.standstills(so_far, queue):
                if end - begin > EXPLAIN_SECONDS and (queue, begin) not in self._explained:
                    self._explained.add((queue, begin))
                    self.tell(f"STANDSTILL of {queue} since {begin:.0f} s")
                    for host in self._site.hosts:
                        self._admin.type(host, "why", queue)
                        self._admin.type(host, "machines")
