"""Judges a trial. What became of jobs is read from their own records, never from vacnet or from Redis.

Periods are sets of whole seconds.
"""

from __future__ import annotations

import math
from bisect import bisect_left
from collections import Counter, defaultdict
from collections.abc import Iterable, Iterator
from dataclasses import dataclass
from itertools import pairwise
from typing import NamedTuple

from tests.integration.chaos.history import Harm, History, Record
from tests.integration.chaos.plan import COUNTED, CUT_OFFS, HOSTS, POWER_CUTS, REDIS_OUTAGES, Kind

STUCK_SECONDS = 360
WRONG_WARNING_SECONDS_MAX = 120
WARNING_DUE_SECONDS = 300
"""After so long a standstill, a warning is right."""
WARNING_ENDS_SECONDS = 60
SETTLING_SECONDS = 120
"""The site is calm from so long after a round."""
AFTERMATH_SECONDS = 60
"""So long after a fault, Redis may still hand a job to a connection that the fault has broken."""
PREFETCH_SECONDS = 150
"""How long a Celery worker may hold a job without beginning it: two of the longest jobs."""
LATE_SECONDS = 10
"""How much longer than its own seconds a job may take on a loaded machine."""
CAPS = {"capped": 2, "singleton": 1}
NO_SINGLETON_SECONDS_MAX = 60


class Figure(NamedTuple):
    name: str
    value: int
    limit: int
    evidence: str

    @property
    def is_met(self) -> bool:
        return self.value <= self.limit

    def __str__(self) -> str:
        verdict = "met   " if self.is_met else "MISSED"
        return f"{verdict} {self.name}: {self.value} (at most {self.limit})  {self.evidence}".rstrip()


@dataclass
class Job:
    """Its first record of each event."""

    sent: Record | None = None
    began: Record | None = None
    ended: Record | None = None
    turn: float = math.inf
    """When it or a later job began. Queues keep their order, so by then it had left its queue."""


def judge(history: History) -> dict[str, Figure]:
    calm = _calm(history)
    lost = [job for job in _lost(history) if not any(_explains(harm, job) for harm in history.harms)]
    left = [job for queue in COUNTED for job in jobs_of(history, queue) if job.turn == math.inf]
    stuck = _standing(history, STUCK_SECONDS) & calm
    alone = calm - _running(history, "singleton").keys()
    over = {at for name, cap in CAPS.items() for at, count in _running(history, name).items() if count > cap}
    return {
        "unseen": _ok_while_stuck(history),
        "wrong": _wrong_warnings(history),
        "lost": Figure("jobs lost outside a fault", len(lost), 0, _named(lost)),
        "left": Figure("jobs left in a counted queue", len(left), 0, _named(left)),
        "stuck": _period("calm seconds with a stuck queue", stuck, 0),
        "singleton": _period("calm seconds without the singleton", alone, NO_SINGLETON_SECONDS_MAX),
        "caps": _period("calm seconds above a cap", over & calm, 0),
        "crashes": Figure("crashes and bugs", len(history.crashes), 0, "; ".join(history.crashes)),
    }


def summary(history: History) -> Iterator[str]:
    """Yield what the figures rest on."""
    lost = Counter(job.sent.queue for job in _lost(history))
    repeated = Counter((one.queue, one.number) for one in history.records if one.event == "began")
    for queue in (*COUNTED, "pilot"):
        jobs = [job for job in jobs_of(history, queue) if job.sent]
        longest = max((end - begin for begin, end in standstills(history, queue)), default=0)
        twice = sum(count > 1 for (name, _), count in repeated.items() if name == queue)
        yield (
            f"{queue}: {len(jobs)} jobs sent, {sum(bool(job.ended) for job in jobs)} done, {lost[queue]} "
            f"lost, {twice} begun twice; longest standstill {longest:.0f} s"
        )
    yield f"{len(history.answers)} answers of health; all was well for {len(_well(history))} s"


def jobs_of(history: History, queue: str) -> list[Job]:
    jobs: dict[int, Job] = defaultdict(Job)
    for record in reversed(history.records):
        if record.queue == queue:
            setattr(jobs[record.number], record.event, record)
    turn = math.inf
    for _, job in sorted(jobs.items(), reverse=True):
        job.turn = turn = min(turn, job.began.at if job.began else math.inf)
    return [job for _, job in sorted(jobs.items())]


def standstills(history: History, queue: str) -> Iterator[tuple[float, float]]:
    """Yield the times in which jobs waited, and none began or ended."""
    jobs = [job for job in jobs_of(history, queue) if job.sent]
    moves = [one.at for one in history.records if one.queue == queue and one.event != "sent"]
    for last, following in pairwise([0.0, *(at for at in moves if at < history.seconds), history.seconds]):
        oldest = bisect_left(jobs, following, key=lambda job: job.turn)
        if oldest < len(jobs) and jobs[oldest].sent.at < following:
            yield max(last, jobs[oldest].sent.at), following


def _ok_while_stuck(history: History) -> Figure:
    stuck = _standing(history, STUCK_SECONDS)
    wrong = [one for one in history.answers if not one.of_space and int(one.at) in stuck]
    evidence = f"stuck for {len(stuck)} s" + (f"; OK from {wrong[0].at:.0f} s" if wrong else "")
    return Figure("answers of OK while a counted queue was stuck", len(wrong), 0, evidence)


def _wrong_warnings(history: History) -> Figure:
    well, by_code = _well(history), defaultdict(set)
    for host in HOSTS:
        answers = [one for one in history.answers if one.host == host]
        for answer, until in zip(answers, [*(one.at for one in answers[1:]), history.seconds], strict=False):
            for code in answer.codes:
                by_code[code] |= _seconds(answer.at, until) & well
    evidence = "; ".join(f"{code} {_spans(seconds)}" for code, seconds in by_code.items() if seconds)
    seconds = len(set().union(*by_code.values()))
    return Figure("seconds of wrong warnings", seconds, WRONG_WARNING_SECONDS_MAX, evidence)


def _calm(history: History) -> set[int]:
    troubled = (_seconds(begin, end + SETTLING_SECONDS) for begin, end in history.troubles)
    return _seconds(0, history.seconds).difference(*troubled)


def _well(history: History) -> set[int]:
    """Return the calm seconds in which the records give no reason to warn."""
    standing = _standing(history, WARNING_DUE_SECONDS, afterwards=WARNING_ENDS_SECONDS)
    return (_calm(history) - standing) & _running(history, "singleton").keys()


def _standing(history: History, seconds: int, afterwards: int = 0) -> set[int]:
    """Return when some counted queue had stood still for so many seconds."""
    spans = (span for queue in COUNTED for span in standstills(history, queue))
    return set().union(
        *(_seconds(begin + seconds, end + afterwards) for begin, end in spans if end - begin > seconds)
    )


def _running(history: History, queue: str) -> Counter[int]:
    """Return for each second how many jobs of a queue, or copies of the singleton, certainly ran."""
    times = defaultdict(list)
    for record in history.records:
        if record.queue == queue and record.event != "sent":
            times[record.number, record.host].append(record.at)
    return Counter(second for one in times.values() for second in _seconds(one[0], one[-1]))


def _lost(history: History) -> list[Job]:
    """Return the jobs that left their queue and never ended."""
    jobs = (job for queue in (*COUNTED, "pilot") for job in jobs_of(history, queue))
    return [job for job in jobs if job.sent and not job.ended and job.turn < math.inf]


def _explains(harm: Harm, job: Job) -> bool:
    """Tell whether a fault hit a job or its way to a worker. A fault of vacnet alone excuses no loss."""
    queue = job.sent.queue
    if harm.kind is Kind.CLOCK_JUMP:
        return _has_seen_jump(job, harm)
    if harm.kind not in (POWER_CUTS if queue == "pilot" else POWER_CUTS | REDIS_OUTAGES | CUT_OFFS):
        return False
    if job.began:
        is_hit = job.began.host in harm.hosts and harm.begin < job.began.at + job.began.seconds + LATE_SECONDS
        return is_hit and job.began.at < harm.end + (0 if harm.kind in POWER_CUTS else AFTERMATH_SECONDS)
    held_until = job.turn + (PREFETCH_SECONDS if queue == "celery" else 0)
    return harm.begin < held_until and job.sent.at < harm.end + AFTERMATH_SECONDS


def _has_seen_jump(job: Job, harm: Harm) -> bool:
    """RQ measures a job's timeout by the time of day, so it kills the job when the clock jumps ahead."""
    if not (job.sent.queue in {"rq", "capped"} and job.began and job.began.host in harm.hosts):
        return False
    return any(job.began.at < at < job.began.at + job.began.seconds for at in (harm.begin, harm.end))


def _seconds(begin: float, end: float) -> set[int]:
    return set(range(math.ceil(begin), math.ceil(end)))


def _period(name: str, seconds: set[int], limit: int) -> Figure:
    return Figure(name, len(seconds), limit, _spans(seconds))


def _spans(seconds: set[int]) -> str:
    firsts = sorted(one for one in seconds if one - 1 not in seconds)
    lasts = sorted(one for one in seconds if one + 1 not in seconds)
    return ", ".join(f"{first}-{last + 1} s" for first, last in zip(firsts, lasts, strict=True))


def _named(jobs: Iterable[Job]) -> str:
    return "; ".join(
        f"{job.sent.queue} {job.sent.number} "
        + (
            f"begun at {job.began.at:.0f} s on {job.began.host}"
            if job.began
            else f"sent at {job.sent.at:.0f} s"
        )
        for job in jobs
    )
