"""The moment at which a worker gets its stop signal."""

import signal
import subprocess
import sys

from vacnet.drivers.process import leaving, processes

WORKER = """
import signal, sys, time
doing, end = "computing", time.monotonic() + float(sys.argv[1])
signal.signal(signal.SIGTERM, lambda *_: sys.exit(doing))
print(flush=True)
while time.monotonic() < end:
    pass
doing = "sleeping"
time.sleep(3600)  # until the signal ends it
"""


def doing_when_signalled(computing_seconds):
    words = [sys.executable, "-c", WORKER, str(computing_seconds)]
    with subprocess.Popen(words, stdout=subprocess.PIPE, stderr=subprocess.PIPE, text=True) as worker:
        worker.stdout.readline()
        request = leaving.Leaving(signal.SIGTERM, lambda one, sent: processes.send(one.process, sent), {})
        request.advance(processes.find_process(worker.pid))
        return worker.stderr.read().strip()


def test_a_worker_gets_the_signal_once_it_sleeps(monkeypatch):
    monkeypatch.setattr(leaving, "AWAKE_SECONDS", 60)
    assert doing_when_signalled(0.5) == "sleeping"


def test_a_worker_that_never_sleeps_gets_the_signal_too():
    assert doing_when_signalled(3600) == "computing"
