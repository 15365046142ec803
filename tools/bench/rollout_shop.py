"""The application of the benchmark `rollout`: its versions, a Redis that always has jobs, and what ran."""

from __future__ import annotations

import subprocess
import tempfile
from collections import Counter
from collections.abc import Callable, Iterator, Sequence
from contextlib import ExitStack, contextmanager, suppress
from pathlib import Path
from typing import NamedTuple

import redis

from tests.engines.workers import WORKERS
from tests.integration.queues.applications import kill
from tools.waiting import until

WORKER_COUNT = 12
OLD, GOOD, CRASHING = "old", "good", "crashing"
FAILING, FAILING_AT_ONCE = "failing", "failing-at-once"
ALL_JOBS_FAIL = (FAILING, FAILING_AT_ONCE)
"""Their workers start and keep running. A job raises an exception after its usual time, or at once."""
VISIBLE = WORKERS.parent
"""What a worker needs besides /usr. Sandboxes hide /tmp."""
PATIENCE_SECONDS, DRAIN_SECONDS = 120.0, 40.0

_PROGRAM = """\
import random, time, uuid
import rq

if {crashes}:
    raise ImportError("this version is broken")
WORKER = uuid.uuid4().hex

def work(number):
    store = rq.get_current_job().connection
    store.rpush("log", f"start {{number}} {version} {{WORKER}} {{time.time()}}")
    if {sleeps}:
        time.sleep(random.Random(number).uniform(4, 6))
    if {fails}:
        store.rpush("log", f"fail {{number}} {version} {{WORKER}} {{time.time()}}")
        raise KeyError("currency")
    store.rpush("log", f"end {{number}} {version} {{WORKER}} {{time.time()}}")
"""
_FEEDER = f"""\
import sys, time
import redis, rq

store = redis.Redis(unix_socket_path=sys.argv[1])
queue = rq.Queue(connection=store)
while not store.exists("enough"):
    for _ in range({WORKER_COUNT} - len(queue)):
        queue.enqueue("shop.work", store.incr("sent"), result_ttl=0)
    time.sleep(0.25)
"""


class Entry(NamedTuple):
    """A line of the jobs' log."""

    event: str
    job: str
    version: str
    worker: str
    wall: float


class Shop:
    """Twelve jobs wait at all times, until `drain`."""

    def __init__(
        self, directory: Path, url: str, store: redis.Redis, feeder: subprocess.Popen[bytes]
    ) -> None:
        """Use `running_shop` instead."""
        self.url, self._directory, self._store, self._feeder = url, directory, store, feeder

    def command(self, version: str) -> list[str]:
        """Return an unchanged worker. It imports the program at its start, as its file of settings."""
        flags = f"--url {self.url} --path {self._directory / version} --config shop --quiet"
        return [str(WORKERS / "bin/rq"), "worker", *flags.split()]

    def log(self) -> list[Entry]:
        """Return the starts, ends and failures of all jobs so far, oldest first."""
        lines = map(str.split, self._store.lrange("log", 0, -1))
        return [Entry(event, job, version, worker, float(at)) for event, job, version, worker, at in lines]

    def wait_until_all_work(self) -> None:
        """Wait until each of the first workers has taken a job."""
        until(lambda: len({one.worker for one in self.log()}) >= WORKER_COUNT, PATIENCE_SECONDS, "all work")

    def never_begun(self) -> int:
        """Return how many jobs have not started. RQ can drop one that it takes as it is signalled."""
        return int(self._store.get("sent")) - len({one.job for one in self.log()})

    def drain(self) -> int:
        """Let the last jobs end; return how many were lost, or were started more than once."""
        self._store.set("enough", 1)
        self._feeder.wait(PATIENCE_SECONDS)
        sent = int(self._store.get("sent"))

        def lost() -> int:
            return sent - len({one.job for one in self.log() if one.event != "start"})

        with suppress(TimeoutError):
            until(lambda: not lost(), DRAIN_SECONDS, "all jobs have ended")
        starts = Counter(one.job for one in self.log() if one.event == "start")
        return lost() + sum(count > 1 for count in starts.values())


def fewest_working(log: Sequence[Entry], first_wall: float, last_wall: float) -> int:
    """Return the minimum between two times. A worker works from its first job to the end of its last.

    One that fails all its jobs never works.
    """
    log = [one for one in log if one.version not in ALL_JOBS_FAIL]
    began = {one.worker: one.wall for one in reversed(log)}
    ended = {one.worker: one.wall for one in log}
    times = [first_wall, *(at for at in ended.values() if first_wall <= at <= last_wall)]
    return min(sum(began[one] <= at < ended[one] for one in began) for at in times)


def count_failed(log: Sequence[Entry], last_wall: float) -> int:
    """Return how many jobs had failed by a time."""
    return sum(one.event == "fail" and one.wall <= last_wall for one in log)


@contextmanager
def running_shop(inside: Callable[[Sequence[str]], Sequence[str]], address: str) -> Iterator[Shop]:
    """Run Redis at an address; `inside` makes a command run in the network of the workers."""
    with ExitStack() as stack:
        directory = Path(stack.enter_context(tempfile.TemporaryDirectory(prefix="shop-", dir=VISIBLE)))
        directory.chmod(0o755)
        for version in (OLD, GOOD, CRASHING, *ALL_JOBS_FAIL):
            (directory / version).mkdir()
            program = _PROGRAM.format(
                version=version,
                crashes=version == CRASHING,
                sleeps=version != FAILING_AT_ONCE,
                fails=version in ALL_JOBS_FAIL,
            )
            (directory / version / "shop.py").write_text(program, encoding="utf-8")

        def start(words: Sequence[str]) -> subprocess.Popen[bytes]:
            process = stack.enter_context(subprocess.Popen(words, stdout=subprocess.DEVNULL))
            stack.callback(kill, process)
            return process

        socket = directory / "redis.sock"
        options = f"--bind {address} --protected-mode no --unixsocket {socket} --dir {directory}"
        start(inside(["redis-server", *options.split(), "--save", ""]))
        until(socket.exists, PATIENCE_SECONDS, "Redis listens")
        store = stack.enter_context(redis.Redis(unix_socket_path=str(socket), decode_responses=True))
        feeder = start([str(WORKERS / "bin/python"), "-c", _FEEDER, str(socket)])
        yield Shop(directory, f"redis://{address}", store, feeder)
