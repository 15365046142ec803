"""The moment of the stop signal for a worker that, like RQ, must not get it while it takes a job."""

import base64
import os
import shlex
import signal
import subprocess
import sys
from contextlib import ExitStack, suppress

import pytest

from tools.waiting import until
from vacnet.config.libraries.recognise import needs_safe_moment
from vacnet.config.model import Target
from vacnet.config.queue import QUEUE
from vacnet.drivers.openstack import launch
from vacnet.drivers.process import processes, safe_moment

pytestmark = pytest.mark.medium

WORKER = """
import os, signal, sys, threading, time

def say(word):
    os.write(1, word.encode() + b"\\n")

def work(steps):
    doing = "starting"
    for number in (signal.SIGINT, signal.SIGTERM):
        signal.signal(number, lambda *_: (say(doing), os._exit(0)))
    threading.Thread(target=time.sleep, args=(3600,), daemon=True).start()
    for step in steps.split(","):
        doing, seconds = step.split("=")
        if doing == "job":
            signal.signal(signal.SIGALRM, print)
        end = time.monotonic() + float(seconds)
        if doing == "ready":
            say(doing)
        elif doing == "scheduler" and not os.fork():
            time.sleep(3600)  # a scheduler only waits for its signal
        while (left := end - time.monotonic()) > 0:
            if doing != "computing":
                time.sleep(left if doing == "idle" else min(left, 0.005))  # as RQ waits, or wakes for jobs
        signal.signal(signal.SIGALRM, signal.SIG_DFL)
    os._exit(0)

if len(sys.argv) == 2:
    work(sys.argv[1])
pool = []
signal.signal(signal.SIGTERM, lambda *_: [os.kill(pid, signal.SIGINT) for pid in pool])
pool += [os.fork() or work(steps) for steps in sys.argv[1:]]
if "POOL_HAS_THREAD" in os.environ:
    threading.Thread(target=time.sleep, args=(3600,), daemon=True).start()
for _ in pool:
    os.wait()
"""
"""Each argument lists the steps of one worker, which says in which step it got the signal."""
LIKE_SUDO = """
import os, signal, sys

child = os.fork() or os.execv(sys.argv[1], sys.argv[1:])
signal.signal(signal.SIGTERM, lambda number, _: os.kill(child, number))
while os.WIFSTOPPED(os.waitpid(child, os.WUNTRACED)[1]):
    os.kill(os.getpid(), signal.SIGSTOP)
    os.kill(child, signal.SIGCONT)
"""
"""What `sudo`, `su` and `runuser` do, which need root."""
LATE_JOB = "ready=0,taking=1.5,job=3600"


@pytest.fixture
def start():
    with ExitStack() as stack:

        def start(*workers, script="", interpreter="sh"):
            words = [sys.executable, "-c", WORKER, *workers]
            words = [interpreter, "-c", script.format(shlex.join(words))] if script else words
            main = stack.enter_context(
                subprocess.Popen(words, stdout=subprocess.PIPE, bufsize=0, process_group=0)
            )
            stack.callback(kill, main)
            assert [main.stdout.readline() for _ in workers] == [b"ready\n"] * len(workers)
            return main

        yield start


def kill(main):
    with suppress(ProcessLookupError):
        os.killpg(main.pid, signal.SIGKILL)


def send(one, number):
    processes.send(one.process, number)


def ask(main, send=send, done=None):
    """Follow a request to its end, and return what each process was doing when it got the signal."""
    request = safe_moment.TimedLeaving(signal.SIGTERM, send, {} if done is None else done)
    first = processes.find_process(main.pid)
    until(lambda: request.advance(first) or main.poll() is not None, 30, "it has left", poll_seconds=0.05)
    kill(main)  # what it has left behind would keep the pipe open
    return main.stdout.read().decode().split()


def test_a_worker_that_is_taking_a_job_gets_the_signal_once_it_runs_it(start):
    assert ask(start(LATE_JOB)) == ["job"]


def test_an_idle_worker_gets_the_signal(start, monkeypatch):
    monkeypatch.setattr(safe_moment, "PATIENCE_SECONDS", 3600)
    assert ask(start("ready=0,taking=1.5,idle=3600")) == ["idle"]


def test_a_worker_that_shows_neither_moment_gets_the_signal_in_the_end(start, monkeypatch):
    monkeypatch.setattr(safe_moment, "PATIENCE_SECONDS", 0.3)
    assert ask(start("ready=0,taking=3600")) == ["taking"]


def test_waits_for_a_processor_do_not_use_up_the_patience(start, monkeypatch):
    monkeypatch.setattr(safe_moment, "PATIENCE_SECONDS", 3)
    main = start("ready=0,computing=5,job=3600")
    with subprocess.Popen(["sh", "-c", "while :; do :; done"]) as rival:
        try:
            for pid in (main.pid, rival.pid):
                os.sched_setaffinity(pid, [min(os.sched_getaffinity(0))])
            os.setpriority(os.PRIO_PROCESS, main.pid, 5)
            assert ask(main) == ["job"]
        finally:
            rival.kill()


def test_a_job_cannot_end_while_a_slow_engine_sends_the_signal(start):
    def send_slowly(one, number):
        if number == signal.SIGTERM:
            with suppress(TimeoutError):
                until(lambda: not safe_moment.Candidate(one.process, number).catches_alarm, 1, "the job ends")
        send(one, number)

    assert ask(start("ready=0" + ",job=0.5,taking=0.5" * 30), send_slowly) == ["job"]


def test_the_workers_of_a_pool_get_the_signal_in_their_jobs_although_these_never_overlap(start):
    workers = ("ready=0" + ",job=0.4,taking=1.6" * 9, "ready=0" + ",taking=1,job=0.4,taking=0.6" * 9)
    assert ask(start(*workers)) == ["job", "job"]


def test_a_pool_with_a_thread_of_its_own_still_waits_for_its_workers(start, monkeypatch):
    monkeypatch.setenv("POOL_HAS_THREAD", "yes")
    assert ask(start(*["ready=0,taking=3,job=3600"] * 2)) == ["job", "job"]


def test_a_script_with_job_control_does_not_take_its_worker_for_ended(start):
    script = "set -m; trap 'kill $!' TERM; {} & wait $!; [ $? = 143 ] && echo asked; wait"
    assert sorted(ask(start("ready=0,job=20", script=script, interpreter="bash"))) == ["asked", "job"]


def test_a_launcher_that_stops_with_its_worker_still_passes_the_signal_on(start, tmp_path):
    (tmp_path / "like_sudo.py").write_text(LIKE_SUDO)
    script = f"trap 'kill $!' TERM; (exec -a sudo {sys.executable} {tmp_path}/like_sudo.py {{}}) & wait; wait"
    assert ask(start("ready=0,job=3600", script=script, interpreter="bash")) == ["job"]


def test_a_script_gets_the_signal_when_that_is_safe_for_its_worker(start):
    assert ask(start(LATE_JOB, script="trap 'kill $!' TERM; {} & until wait; do :; done")) == ["job"]


def test_a_worker_goes_on_if_its_script_keeps_the_signal_back(start, monkeypatch):
    monkeypatch.setattr(safe_moment, "ARRIVAL_SECONDS", 0.5)
    assert ask(start("ready=0,job=1,job=1", script="trap : TERM; {}")) == []


def test_the_scheduler_of_an_idle_worker_ends_first(start):
    assert ask(start("scheduler=0,ready=0,idle=3600")) == ["scheduler", "idle"]


def test_a_worker_that_an_ended_factory_left_paused_goes_on(start):
    def send_until_paused(one, number):
        if number == signal.SIGCONT:
            raise InterruptedError
        send(one, number)

    main, done = start("ready=0,job=3600"), {}
    with pytest.raises(InterruptedError):
        ask(main, send_until_paused, done)
    assert ask(main, done=done) == ["job"]


def test_a_server_of_a_cloud_waits_for_the_same_moment(start, tmp_path):
    (tmp_path / "leave.pyz").write_bytes(base64.b64decode(launch._leaving_program()))
    main = start("ready=0,taking=6,job=3600")  # longer than Python takes to start
    subprocess.run([sys.executable, "-I", tmp_path / "leave.pyz", str(main.pid), "", "yes"], check=True)
    assert main.stdout.read() == b"job\n"


@pytest.mark.parametrize(
    ("command", "kind", "is_needed"),
    [
        ("rq worker", "", True),
        ("./start", "rq", True),
        ("celery worker", "celery", False),
        ("./start", "", False),
    ],
)
def test_the_command_or_the_queue_shows_who_needs_a_safe_moment(command, kind, is_needed):
    queue = QUEUE({"kind": kind, "url": "redis://broker"}) if kind else None
    assert needs_safe_moment(Target(name="t", command=tuple(command.split()), queue=queue)) is is_needed
