"""What simulated machines do: they boot, take jobs from their target's queue, and end with a code.

All rules use this, so they differ only in which machines they make, where and when.
"""

from __future__ import annotations

import math
from collections.abc import Callable
from random import Random

import msgspec

from vacnet.config.model import Proof, Target
from vacnet.simulate.clock import Clock
from vacnet.simulate.cpu import COPYING_LOAD, GUEST_LOAD, JOB_LOAD, CpuMeter
from vacnet.simulate.jobs import JobQueue
from vacnet.simulate.site import Payload, Site
from vacnet.simulate.start_up import StartUp, Steps

DONE, EMPTY, DEADLINE = 200, 300, 100
"""The codes with which machines end: the work is done, there was no work, the deadline came first."""
START_SECONDS = 0.2
"""How long an engine takes to start a machine, which then boots."""
PROOF_SECONDS = 60.0
"""When a machine writes `job_started` or its first heartbeat, unless the payload has another time."""
SILENT_PART = 0.5
"""A guest asks for its user_data after this part of its boot."""
ENDLESS_JOBS = 1_000_000
"""What `work_command` prints for a queue that never runs dry."""


class Worker(msgspec.Struct, eq=False, kw_only=True):
    """The payload of one machine."""

    factory: str
    processors: int
    deadline_at: float
    on_end: Callable[[int], None]
    """Called with the code of its shutdown message."""
    on_proof: Callable[[], None] = lambda: None
    on_user_data: Callable[[], None] = lambda: None
    extra_boot_seconds: float = 0.0
    """That of its host."""
    speed: float = 1.0
    """That of its host; see `Site.speed`."""
    leave_by: float = math.inf
    """Its `shutdowntime`, once it was asked to leave."""
    jobs: int = 0
    """How many it runs now."""
    job_loads: list[float] = msgspec.field(default_factory=list)
    """The processors that those jobs keep busy. The oldest load ends with the next job."""
    jobs_done: int = 0
    waits: bool = False
    """Whether it waits for its first job until it is stopped."""
    stays: bool = False
    """Whether it waits for every job, until it is asked to leave."""
    is_measured: bool = False
    cpu: CpuMeter | None = None
    """From its start on, if it `is_measured`."""
    is_silent: bool = False
    """Whether it is a guest that has yet to ask for its user_data."""
    has_booted: bool = False
    is_over: bool = False


class Workload:
    """The queue and the workers of one target."""

    def __init__(self, target: Target, payload: Payload, clock: Clock, seconds: float, seed: int) -> None:
        """Prepare a run of `seconds`. Its random numbers do not depend on other targets."""
        self.target = target
        self.payload = payload
        self.clock = clock
        self.queue = JobQueue(payload, seconds, f"{seed} {target.name}")
        self.on_change: Callable[[], None] = lambda: None
        """Called when `unserved` may have grown."""
        self.booting_slots: list[tuple[float, int]] = [(0.0, 0)]
        """For how many jobs machines were booting, from each time on."""
        self.on_job: dict[str, Callable[[], None]] = {}
        """By factory: called once, when the next job arrives."""
        self.running = self.moves = 0
        """Jobs that run, and how often one has begun or ended."""
        self._rng = Random(f"{seed} {target.name}")
        self._load_rng = Random(f"{seed} {target.name} loads")
        self._noise_rng = Random(f"{seed} {target.name} noise")
        """For the meters alone, so that how often they are read changes nothing else."""
        self._start_up = StartUp(payload, f"{seed} {target.name}")
        self._booting: set[Worker] = set()
        self._listening: dict[Worker, None] = {}
        """Workers that stay, and have a free slot; oldest first."""
        self._idle: dict[Worker, None] = {}
        """Workers that wait for their first job; oldest first."""
        self._changes = iter(self.queue.changes())
        self._await_change()

    @property
    def is_booting(self) -> bool:
        return bool(self._booting)

    def counted(self) -> int:
        """Return what `work_command` prints."""
        return int(min(ENDLESS_JOBS, self.queue.waiting(self.clock.now) + self.payload.stuck_jobs))

    def unserved(self) -> float:
        """Return how many jobs wait for which no machine is booting."""
        return max(0, self.queue.waiting(self.clock.now) - self.booting_slots[-1][1])

    def start(self, worker: Worker) -> None:
        """Boot the worker of a machine that was just decided on."""
        self._booting.add(worker)
        self._expect(self.payload.slots(worker.processors))
        boot_seconds = START_SECONDS + self._rng.uniform(*self.payload.boot_seconds)
        boot_seconds += worker.extra_boot_seconds
        steps = self._start_up.draw(
            worker.factory, worker.speed, worker.processors, boot_seconds, self.clock.now
        )
        if worker.is_measured:
            self._use_cpu(worker, steps)
        if steps.guest.seconds:
            worker.is_silent = True
            self._add_load(worker, GUEST_LOAD)
            self._after(START_SECONDS + SILENT_PART * steps.guest.seconds, worker, self._ask_for_user_data)
        self._after(boot_seconds + steps.extra_seconds, worker, self._look)

    def stop(self, worker: Worker) -> None:
        """End a worker without a message. Its jobs are lost."""
        self.running -= 0 if worker.is_over else worker.jobs
        worker.is_over = True
        self._listening.pop(worker, None)
        self._idle.pop(worker, None)
        self._has_booted(worker)

    def ask_to_leave(self, worker: Worker, leave_by: float) -> None:
        """Tell a worker its new `shutdowntime`, or signal one that stays."""
        worker.leave_by = leave_by
        if worker.stays:
            self._listening.pop(worker, None)
            seconds = self.payload.signal_seconds if worker.jobs else START_SECONDS
            if seconds is not None:
                self.clock.after(seconds, self._end, worker, DONE)

    def _has_booted(self, worker: Worker) -> None:
        if worker in self._booting:
            self._booting.remove(worker)
            worker.has_booted = True
            self._expect(-self.payload.slots(worker.processors))
            self.on_change()

    def _expect(self, slots: int) -> None:
        self.booting_slots.append((self.clock.now, self.booting_slots[-1][1] + slots))

    def _await_change(self) -> None:
        if (at := next(self._changes, None)) is not None:
            self.clock.at(at, self._queue_changed)

    def _queue_changed(self) -> None:
        while self._listening and self.queue.waiting(self.clock.now):
            self._take_more(next(iter(self._listening)))
        while self._idle and self.queue.waiting(self.clock.now):
            del self._idle[worker := next(iter(self._idle))]
            self._take_first(worker)
        self.on_change()
        while self.on_job:
            self.on_job.popitem()[1]()
        self._await_change()

    # --- one worker -------------------------------------------------------------------------------------

    def _use_cpu(self, worker: Worker, steps: Steps) -> None:
        at = self.clock.now
        worker.cpu = CpuMeter(rng=self._noise_rng, processors=worker.processors, read_at=at)
        for seconds, load in steps:
            if seconds and load:
                self.clock.at(at, self._add_load, worker, load)
                self.clock.at(at + seconds, self._add_load, worker, -load)
            at += seconds

    def _ask_for_user_data(self, worker: Worker) -> None:
        worker.is_silent = False
        worker.on_user_data()

    def _look(self, worker: Worker) -> None:
        """Ask the queue for the first time."""
        self._has_booted(worker)
        payload = self.payload
        chance = self._rng.random()
        is_odd = chance - payload.error_part < (1.0 - payload.error_part) * payload.odd_300_part
        if chance < payload.error_part:
            self._end(worker, payload.error_code)
        elif self._load_rng.random() < payload.spinning_part:
            self._add_load(worker, 1.0)
            self.clock.at(worker.deadline_at, self._end, worker, DEADLINE)
        elif worker.stays:
            self._take_more(worker)
        elif worker.waits and not is_odd and not self.queue.waiting(self.clock.now):
            self._idle[worker] = None
            self.clock.at(worker.deadline_at, self._end, worker, DEADLINE)
        elif is_odd or not self.queue.waiting(self.clock.now):
            if self.target.proof is Proof.HEARTBEAT:  # heartbeats are written even without work
                self.clock.after(PROOF_SECONDS, worker.on_proof)
            self._wait(worker, payload.empty_seconds, None if is_odd else payload.ask_again_seconds)
        else:
            self._take_first(worker)

    def _wait(self, worker: Worker, seconds: float, ask_again_seconds: float | None) -> None:
        """Let a worker without a job end after `seconds`, unless it asks again and gets one."""
        if ask_again_seconds and ask_again_seconds < seconds:
            self._after(
                ask_again_seconds, worker, lambda _: self._ask_again(worker, seconds - ask_again_seconds)
            )
        else:
            code = self.payload.drained_code if worker.jobs_done else EMPTY
            self._after(seconds, worker, lambda _: self._end(worker, code))

    def _ask_again(self, worker: Worker, seconds_left: float) -> None:
        if not self.queue.waiting(self.clock.now):
            self._wait(worker, seconds_left, self.payload.ask_again_seconds)
        elif worker.jobs_done:
            self._take_more(worker)
        else:
            self._take_first(worker)

    def _take_first(self, worker: Worker) -> None:
        if self.payload.job_started_seconds is not None:
            self.clock.after(self.payload.job_started_seconds, worker.on_proof)
        elif self.target.proof is not Proof.FIZZLE:
            self.clock.after(0.0 if worker.waits else PROOF_SECONDS, worker.on_proof)
        while self._has_free_slot(worker) and self.queue.waiting(self.clock.now):
            self._run_job(worker)
        self._take_more(worker)

    def _take_more(self, worker: Worker) -> None:
        """Let a worker fill its slots. One that has no job then ends, unless it stays or asks again."""
        while self._wants_job(worker) and self.queue.waiting(self.clock.now):
            self._run_job(worker)
        wants_job = self._wants_job(worker)
        if wants_job and (worker.jobs or worker.stays):
            self._listening[worker] = None
            return
        self._listening.pop(worker, None)
        if wants_job and self.payload.ask_again_seconds:
            self._wait(worker, self.payload.empty_seconds, self.payload.ask_again_seconds)
        elif not worker.jobs:
            self._end(worker, self.payload.drained_code if wants_job else DONE)

    def _has_free_slot(self, worker: Worker) -> bool:
        return worker.jobs < self.payload.slots(worker.processors)

    def _wants_job(self, worker: Worker) -> bool:
        """Whether a worker takes a further job. It begins none that might not end in time."""
        if worker.stays:
            return worker.leave_by == math.inf and self._has_free_slot(worker)
        seconds_left = min(worker.leave_by, worker.deadline_at) - self.clock.now
        has_time = self.queue.longest_seconds() <= seconds_left
        return self.payload.stays and self._has_free_slot(worker) and has_time

    def _run_job(self, worker: Worker) -> None:
        self._count_job(worker, 1)
        worker.job_loads.append(self._load_of_job(worker))
        self._add_load(worker, worker.job_loads[-1])
        self._after(self.queue.take(self.clock.now), worker, self._job_done)

    def _load_of_job(self, worker: Worker) -> float:
        if self._load_rng.random() < self.payload.copying_part:
            return self._load_rng.uniform(*COPYING_LOAD)
        return self._load_rng.uniform(*JOB_LOAD) * worker.processors / self.payload.slots(worker.processors)

    def _job_done(self, worker: Worker) -> None:
        self._add_load(worker, -sum(worker.job_loads[:1]))
        del worker.job_loads[:1]
        self._count_job(worker, -1)
        worker.jobs_done += 1
        self._take_more(worker)

    def _add_load(self, worker: Worker, load: float) -> None:
        if worker.cpu:
            worker.cpu.add_load(load, self.clock.now)

    def _count_job(self, worker: Worker, more: int) -> None:
        worker.jobs += more
        self.running += more
        self.moves += 1

    def _after(self, seconds: float, worker: Worker, step: Callable[[Worker], None]) -> None:
        """Schedule a worker's next step, or its end if the deadline comes first."""
        if self.clock.now + seconds > worker.deadline_at:
            self.clock.at(worker.deadline_at, self._end, worker, DEADLINE)
        else:
            self.clock.after(seconds, lambda: None if worker.is_over else step(worker))

    def _end(self, worker: Worker, code: int) -> None:
        if not worker.is_over:
            self.stop(worker)
            worker.on_end(code)


def workloads(site: Site, clock: Clock, seed: int) -> dict[str, Workload]:
    """Return the workloads of all targets at the start of a run."""
    return {
        target.name: Workload(target, site.payload(target.name), clock, site.seconds, seed)
        for target in site.targets
    }
