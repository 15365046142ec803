"""How many long-running workers a target needs, from the answers of its queue.

All numbers are *slots*: a worker has one for each job that it runs at once. `Need` grows in steps while jobs
wait, and `Keep` shrinks in steps once they have not for a while. Workers are started up to the first, and
asked to leave down to the second.

While jobs wait, every slot is either busy or *untried*: its worker was started, and has yet to take a job.
So the slots that are needed are the busy ones, and one for each waiting job. Some queues count the busy ones,
and some workers report their jobs, a few seconds late. The rest follows from how the count changes.
"""

from __future__ import annotations

import math
from collections import deque

import msgspec

from vacnet.config.libraries.recognise import may_drop_held_jobs
from vacnet.config.model import Target
from vacnet.decide.target_status import QueueAnswer

FIRST_STEP = 4
"""So many workers start at once. Each further step doubles their number."""
STEP_SECONDS = 4.5
"""The least time between two steps; just below the built-in `work_seconds`."""
DRAIN_SECONDS = 10.0
"""No step is taken if the queue will be empty in this time anyway."""
BACKLOG_SECONDS = 60.0
"""A step quadruples the workers if the count falls, but would take longer than this to reach zero."""
CONFIRM_SECONDS = 0.8
"""Where running jobs are not counted, an idle worker gets this long to take a job before another starts."""
TRIES = 3
"""How many workers in a row are started for a job that none takes."""
RETRY_SECONDS = 600.0
"""How long such jobs are then set aside, and how long a worker may take to be created."""
RECENT_PART = 1 / 8
"""Slots that were in use within this part of `idle_seconds` stay. The last worker stays for all of it."""
SHRINK_STEPS = 4
"""So many steps down fit into that time."""
FIRST_PART = 1 / 16
"""The first step down. Each further one is twice as large, but leaves half of the slots."""
MISTAKE_PART = 0.5
"""A step down was a mistake if jobs wait again within this part of `idle_seconds`."""
PATIENCE_FACTOR = 4
PATIENCE_MAX = 64
STATISTICS_SECONDS = 15.0
"""RabbitMQ's management API may take this long to show that a worker holds a job."""
HELD_SECONDS = 1800.0
"""RabbitMQ's usual `consumer_timeout`. No worker holds the same job for longer."""


class Reading(msgspec.Struct, frozen=True):
    """An answer of the queue, and the workers of the space at that time."""

    answer: QueueAnswer
    slots: int
    """Of the workers that were not asked to leave."""
    held: int
    """Jobs that those are known to hold."""
    is_exact: bool
    """Whether they run no others."""
    is_creating: bool
    """Whether a worker has yet to begin its boot, for example because its image is being pulled."""
    busy: int = 0
    """Slots that are known to run a job."""

    @property
    def runs_no_job(self) -> bool:
        """Whether there are workers, and it is certain that none has a job."""
        return self.is_exact and self.slots > 0 and not self.held


class Need(msgspec.Struct):
    """The slots that the jobs need now.

    That is all slots but the untried ones, plus one for each waiting job. A count says nothing about how long
    its jobs take, so the need is approached under a *ceiling* that doubles in steps: short jobs are gone
    before many workers have started, and long ones are reached in a logarithmic number of steps.
    """

    slots: int = 0
    is_settled: bool = True
    """False while the next answer is likely to change `slots`."""
    set_aside: int = 0
    """Waiting jobs that no worker takes."""
    failed_tries: int = 0
    """How often new workers have taken no job since the count last fell."""
    taken_at: float = -math.inf
    """When a job was last seen to be taken."""
    _empty_at: float = -math.inf
    _last: QueueAnswer = QueueAnswer()
    _waiting_since: float = math.inf
    _untried: int = 0
    _maybe_busy: int = 0
    """Slots that were untried when the count rose. The new jobs may hide that they have taken some."""
    _rose_at: float = -math.inf
    _tried_at: float = -math.inf
    _written_off: int = 0
    """Slots that have taken no job in time. They count as busy."""
    _ceiling: int = 0
    _waiting_at_step: int = 0
    _stepped_at: float = -math.inf

    @property
    def moved_at(self) -> float:
        """When a job was last seen to be taken, or the queue to be empty."""
        return max(self.taken_at, self._empty_at)

    def slots_changed(self, more: int, now: float) -> None:
        """Note that workers were started, or are gone."""
        self._untried = max(0, self._untried + more)
        if more > 0:
            self._tried_at = now

    def try_again(self) -> None:
        self.set_aside = 0
        self.failed_tries = min(1, self.failed_tries)

    def read(self, target: Target, reading: Reading) -> None:
        """Follow a new answer."""
        answer = reading.answer
        last = self._last
        self._follow_jobs(reading)
        self._write_off(target, reading)
        if waiting := answer.waiting - self.set_aside:
            fall = last.waiting - answer.waiting
            self._grow(target, reading, drains=fall * DRAIN_SECONDS > waiting * (answer.at - last.at))
            return
        # Only a live worker runs a delayed job, or recovers those of a dead one.
        self.slots = int(reading.held + self.set_aside > 0)
        self.is_settled = True
        self._waiting_since = math.inf
        self._untried = 0
        self._written_off = 0

    def _follow_jobs(self, reading: Reading) -> None:
        answer = reading.answer
        last = self._last
        self._last = reading.answer
        taken = max(0, last.waiting - answer.waiting, answer.running - max(0, last.running))
        if taken or answer.has_moved:
            self.taken_at = answer.at
        if not last.waiting:
            self._empty_at = answer.at
        if taken or (reading.is_creating and answer.at < self.moved_at + RETRY_SECONDS):
            self._tried_at = answer.at
        if answer.waiting < (self.set_aside or last.waiting):
            self.set_aside = self.failed_tries = 0
        elif self.set_aside and answer.at >= self._stepped_at + RETRY_SECONDS:
            self.try_again()
        self._count_untried(reading, taken, rise=answer.waiting - last.waiting)

    def _count_untried(self, reading: Reading, taken: int, rise: int) -> None:
        """Without a count of running jobs, each job that is seen to be taken uses up one untried slot."""
        untried = self._untried - taken
        if reading.is_exact:
            untried = reading.slots - reading.held - self._written_off
        elif not rise and self._rose_at < self.taken_at < reading.answer.at and untried <= self._maybe_busy:
            untried = 0  # the count stands still after younger slots took jobs, so these have had time too
        self._untried = max(0, min(reading.slots - reading.busy, untried))
        self._maybe_busy = min(self._untried, self._maybe_busy)
        if rise > 0:
            self._maybe_busy = self._untried
            self._rose_at = reading.answer.at

    def _write_off(self, target: Target, reading: Reading) -> None:
        """Cease to count on workers that take no job. If that keeps happening, the jobs are to blame."""
        at = reading.answer.at
        waiting = reading.answer.waiting - self.set_aside
        is_overdue = at >= max(self._tried_at, self._waiting_since) + target.fizzle_seconds
        if not (waiting and is_overdue and (self._untried or reading.runs_no_job)):
            return
        self.failed_tries = self.failed_tries + 1
        self._tried_at = at
        # Otherwise jobs may be taken unseen, while more arrive.
        if self.failed_tries >= TRIES and (self._untried >= waiting or reading.runs_no_job):
            self.set_aside = reading.answer.waiting
            self._stepped_at = at
        self._written_off = self._written_off + self._untried
        self._untried = 0

    def _grow(self, target: Target, reading: Reading, *, drains: bool) -> None:
        at = reading.answer.at
        slots = reading.slots
        needed = slots - self._untried + reading.answer.waiting - self.set_aside
        # While no job is taken, workers boot slowly or are of no use, so steps come ever further apart.
        pause = max(STEP_SECONDS, self._stepped_at - self.moved_at if slots >= self._ceiling else 0.0)
        if self._waiting_since == math.inf:
            self._waiting_since = self._stepped_at = at
            self._waiting_at_step = reading.answer.waiting
            self._ceiling = slots + max(slots, FIRST_STEP * target.slots_each)
        elif needed > self._ceiling and not drains and at >= self._stepped_at + pause:
            self._ceiling *= 4 if self._has_long_backlog(reading.answer) else 2
            self._stepped_at = at
            self._waiting_at_step = reading.answer.waiting
        is_sure = reading.is_exact or not slots or at >= self._waiting_since + CONFIRM_SECONDS
        self.slots = min(needed, max(slots, self._ceiling if is_sure else 0))
        self.is_settled = self.slots == needed

    def _has_long_backlog(self, answer: QueueAnswer) -> bool:
        """Return whether the fall of the count since the last step shows that the jobs are not tiny."""
        fall = self._waiting_at_step - answer.waiting
        return 0 < fall * BACKLOG_SECONDS < answer.waiting * (answer.at - self._stepped_at)


class HeldJobs(msgspec.Struct):
    """Jobs that would run again if their worker were asked to leave. RabbitMQ does not say who has them."""

    forbid_leaving: bool = False
    """This has a limit, because some applications always have a delayed job or a retry."""
    _waited_at: float = -math.inf
    _held_since: float = math.inf

    def read(self, target: Target, answer: QueueAnswer) -> None:
        at = answer.at
        if answer.waiting:
            self._waited_at = at
        self._held_since = min(self._held_since, at) if answer.running > 0 else math.inf
        is_held = answer.running > 0 and at < max(self._held_since, self._waited_at) + HELD_SECONDS
        may_be_held = is_held or at < self._waited_at + STATISTICS_SECONDS
        self.forbid_leaving = may_be_held and may_drop_held_jobs(target)


class Keep(msgspec.Struct):
    """The slots that stay: the most that were in use lately, and those that no step down has reached yet.

    A queue that looks empty may be one whose workers just keep up. So each step down is an experiment: the
    steps begin small, and if jobs have to wait soon after one, use is remembered for longer.
    """

    slots: int = 0
    patience: int = 1
    """Multiplies the time for which use counts. It grows when workers that seemed idle were not."""
    held_jobs: HeldJobs = msgspec.field(default_factory=HeldJobs)
    _peaks: deque[tuple[float, int]] = msgspec.field(default_factory=deque)
    """When so many slots were last in use; the greatest first."""
    _used_at: float = -math.inf
    _step: int = 0
    _stepped_at: float | None = None

    def seconds(self, target: Target) -> float:
        """Return for how long use counts."""
        return self.patience * RECENT_PART * target.idle_seconds

    def note_use(self, slots: int, at: float) -> None:
        if slots:
            self._used_at = at
        while self._peaks and self._peaks[-1][1] <= slots:
            self._peaks.pop()
        self._peaks.append((at, slots))
        self.slots = max(self.slots, slots)

    def read(self, target: Target, reading: Reading, needed: int) -> None:
        """Follow a new answer, for which so many slots are needed."""
        at = reading.answer.at
        used = max(needed, reading.held, int(reading.answer.has_moved))
        self.note_use(min(used, reading.slots), at)
        self.slots = min(self.slots, reading.slots)
        self._judge_step(target, at, lacks_slots=needed > reading.slots)
        while self._peaks[0][0] <= at - self.seconds(target):
            self._peaks.popleft()
        peak = max(self._peaks[0][1], int(at < self._used_at + target.idle_seconds))
        self.held_jobs.read(target, reading.answer)
        if self.slots <= peak:
            self.slots = peak
            self._step = 0
        elif self.held_jobs.forbid_leaving:
            return
        elif self._stepped_at is None or at >= self._stepped_at + self.seconds(target) / SHRINK_STEPS:
            self._step = max(2 * self._step, target.slots_each, int(FIRST_PART * self.slots))
            self.slots = max(peak, self.slots - self._step, self.slots // 2)
            self._stepped_at = at

    def _judge_step(self, target: Target, at: float, *, lacks_slots: bool) -> None:
        if self._stepped_at is None:
            return
        if at > self._stepped_at + MISTAKE_PART * target.idle_seconds:
            self.patience = max(1, self.patience // 2)
            self._stepped_at = None
        elif lacks_slots:
            self.patience = min(PATIENCE_MAX, PATIENCE_FACTOR * self.patience)
            self._stepped_at = None
