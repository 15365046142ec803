"""What a short job costs as a process machine: processor time beside a plain `Popen` of the same program.

A real factory with many places runs jobs of a few seconds, first with an empty state directory, then with
30,000 directories of ended machines. Everything that it starts counts: its helpers, and the jobs themselves,
as they do for `Popen`. Neither side has a sandbox. How busy the places are is read from the record.

The environment sets another size: `PLACES=128 JOB_SECONDS=30 WARM_UP_SECONDS=120 KEPT=0`; `KEPT` names the
numbers of directories to try.
"""

from __future__ import annotations

import ctypes
import os
import sqlite3
import struct
import subprocess
import tempfile
import time
from collections.abc import Iterator
from contextlib import closing
from pathlib import Path

from tools.bench.figure import Figure, pss_mib
from tools.bench.past import example_spec
from tools.space import Member, Space
from vacnet.config.engines import Model
from vacnet.config.model import Target
from vacnet.machines.directory import FINISHED, SPEC
from vacnet.machines.spec import encode_spec

PLACES = int(os.environ.get("PLACES", "16"))
JOB_SECONDS = float(os.environ.get("JOB_SECONDS", "2"))
WARM_UP_SECONDS = float(os.environ.get("WARM_UP_SECONDS", "120"))
"""Until a target is open, its machines start one after another."""
KEPT = tuple(map(int, os.environ.get("KEPT", "0 30000").split()))
PLAIN_JOBS = 200
DAY_SECONDS = 86_400

_PAYLOAD = """\
#!/bin/sh
: >"$JOBOUTPUTS/job_started"
sleep {seconds:g}
echo "200 done" >"$JOBOUTPUTS/shutdown_message"
"""
_SETTINGS = """
[runtimes.process]
sandbox = "none"

[targets.work]
target_share = 1
machine_model = "process"
user_data = "{payload}"
proof = "job_started"
fizzle_seconds = 1
backoff_seconds = 1
memory_per_processor = "64 MiB"
"""
_OCCUPIED = """
    SELECT total(max(0, min(coalesce(ended_wall, :until), :until) - max(started_wall, :began)))
    FROM machines WHERE started_wall IS NOT NULL
"""


def measure(seconds: float) -> Iterator[Figure]:
    """Measure each for so many seconds after the warm-up."""
    with tempfile.TemporaryDirectory(prefix="vn") as name:
        directory = Path(name)
        directory.chmod(0o711)
        payload = directory / "payload"
        payload.write_text(_PAYLOAD.format(seconds=JOB_SECONDS), encoding="utf-8")
        payload.chmod(0o755)
        spent = ProcessorTime()
        plain = _run_plainly(payload, directory / "plain", spent)
        for kept in KEPT:
            fragment = _SETTINGS.format(payload=payload)
            with Space.make(directory / f"s{kept}", 1, processors=PLACES, fragment=fragment) as space:
                _keep(space.member(1).state, kept)
                yield from _run_factory(space, spent, seconds, plain, kept)


def _run_plainly(payload: Path, directory: Path, spent: ProcessorTime) -> float:
    """Return the milliseconds of processor time of one job, run by `Popen` with its output in a file."""
    before, running = spent.seconds(), list[subprocess.Popen[bytes]]()
    for number in range(PLAIN_JOBS):
        home = directory / str(number)
        home.mkdir(parents=True)
        with (home / "output").open("wb") as output:
            environment = {"PATH": os.environ["PATH"], "JOBOUTPUTS": str(home)}
            running.append(
                subprocess.Popen([payload], stdout=output, stderr=output, cwd=home, env=environment)
            )
    for job in running:
        job.wait()
    return 1000 * (spent.seconds() - before) / PLAIN_JOBS


def _run_factory(
    space: Space, spent: ProcessorTime, seconds: float, plain: float, kept: int
) -> Iterator[Figure]:
    member = space.member(1)
    space.start()
    time.sleep(WARM_UP_SECONDS)
    began, before, ended = time.time(), spent.seconds(), _count_ended(member)
    time.sleep(seconds)
    until, ended = time.time(), _count_ended(member) - ended
    own = 1000 * (spent.seconds() - before) / max(1, ended)
    name, how = f"{kept} kept", f"{ended} jobs of {JOB_SECONDS:g} s on {PLACES} places in {seconds:g} s"
    yield Figure(f"process machine, {name}: processor time", own, "ms", None, how, plain)
    busy = 100 * _occupied_seconds(member, began, until) / (until - began) / PLACES
    yield Figure(f"process machine, {name}: places with a job", busy, "%", None, how)
    yield Figure(f"process machine, {name}: memory of the factory", pss_mib(member.pid), "MiB", None, how)


def _keep(state: Path, count: int) -> None:
    """Make directories as machines leave them that ended yesterday and are kept for days."""
    target, now = Target(name="past", machine_model=Model.PROCESS), time.time()
    for number in range(count):
        spec = example_spec(state, number, target, int(now) - DAY_SECONDS + number // 60)
        (spec.directory / "joboutputs").mkdir(parents=True)
        (spec.directory / SPEC).write_bytes(encode_spec(spec))
        (spec.directory / FINISHED).touch()
        os.utime(spec.directory / FINISHED, (now + DAY_SECONDS, now - DAY_SECONDS))


def _count_ended(member: Member) -> int:
    return int(_ask(member, "SELECT coalesce(sum(count), 0) FROM counts WHERE what = 'ended'"))


def _occupied_seconds(member: Member, began: float, until: float) -> float:
    """Return for how long machines ran between two times, all together."""
    return _ask(member, _OCCUPIED, began=began, until=until)


def _ask(member: Member, question: str, **values: float) -> float:
    with closing(sqlite3.connect(f"file:{member.state}/vacnet.db?mode=ro", uri=True)) as record:
        (answer,) = record.execute(question, values).fetchone()
        return float(answer)


# --- processor time -------------------------------------------------------------------------------

_PERF_EVENT_OPEN = {"x86_64": 298, "aarch64": 241}
_SOFTWARE_TASK_CLOCK = 1, 1
_INHERIT_AND_EXCLUDE_KERNEL = 1 << 1 | 1 << 5
_CLOSE_ON_EXEC = 8
_ATTRIBUTE_BYTES = 112


class ProcessorTime:
    """The processor time of this thread and of all that it starts from now on, whoever becomes their parent.

    `wait4` does not do: nobody waits for a factory's supervisors. Sources: perf_event_open(2).
    """

    def __init__(self) -> None:
        """Begin to count.

        Raises:
            OSError: the kernel lets nobody count here.
        """
        kind, clock = _SOFTWARE_TASK_CLOCK
        attribute = struct.pack(
            "=IIQQQQQ", kind, _ATTRIBUTE_BYTES, clock, 0, 0, 0, _INHERIT_AND_EXCLUDE_KERNEL
        )
        call, number = ctypes.CDLL(None, use_errno=True).syscall, _PERF_EVENT_OPEN[os.uname().machine]
        self._handle = call(number, attribute.ljust(_ATTRIBUTE_BYTES, b"\0"), 0, -1, -1, _CLOSE_ON_EXEC)
        if self._handle < 0:
            code = ctypes.get_errno()
            raise OSError(code, f"perf_event_open: {os.strerror(code)}")

    def seconds(self) -> float:
        """Return the seconds so far."""
        (nanoseconds,) = struct.unpack("Q", os.read(self._handle, 8))
        return float(nanoseconds) / 1e9
