"""How much of the load is put down to the extra threads of machines."""

import hashlib
import math
import os
import threading

import pytest
from msgspec.structs import replace

from tests.unit.machines.samples import spec
from tools.waiting import until
from vacnet.agent.events import AgentSettings
from vacnet.agent.readiness import Host
from vacnet.config.model import Target
from vacnet.drivers.process import processes
from vacnet.factory import excess_load
from vacnet.factory.excess_load import ExcessLoad
from vacnet.machines.driver import NoDriver, ProcessTree
from vacnet.machines.lifecycle import State
from vacnet.machines.machine import Machine

LIMIT = 2.5


class Busy:
    """A host with two processors and its driver. It has one pinned machine, whose process is this one."""

    def __init__(self, cgroup):
        self.now, self.threads, self.asked, self.cgroup = 100.0, 4, 0, cgroup
        self.machine = Machine(spec=spec(processors=1, cpus=(0,)), state=State.RUNNING, created_at=self.now)
        self.driver = self
        host = Host(AgentSettings(space="s", factory="f", processors=2), 0.0)
        self._excess = ExcessLoad(host, lambda: [(self.machine, self.driver)])

    def process_tree(self, _machine_id):
        self.asked += 1
        return ProcessTree(os.getpid(), [str(self.cgroup)])

    async def measure(self, load):
        self.now += 5
        return await self._excess.measure(load)


@pytest.fixture
def busy(tmp_path, monkeypatch):
    made = Busy(tmp_path)
    monkeypatch.setattr(excess_load, "boot_seconds", lambda: made.now)
    monkeypatch.setattr(excess_load, "runnable_threads", lambda one: made.threads * (one.pid == os.getpid()))
    return made


async def test_nothing_is_counted_while_the_load_is_low(busy):
    assert (await busy.measure(2.2), busy.asked) == (0.0, 0)


@pytest.mark.parametrize(("others", "is_too_high"), [(1, False), (2, True)])
async def test_as_the_load_rises_and_falls_only_that_of_others_can_exceed_the_limit(
    busy, others, is_too_high
):
    load, kept, counted = 0.0, math.exp(-5 / 60), []
    for busy.threads in [0] + [16] * 60 + [1] * 60:
        load = load * kept + (busy.threads + others) * (1 - kept)
        counted.append(load - await busy.measure(load))
    assert (max(counted) > LIMIT) is is_too_high
    assert counted[60] == pytest.approx(1 + others, abs=0.05)


@pytest.mark.parametrize(("load", "excess"), [(9.0, 3.0), (2.6, 2.6)])
async def test_after_a_restart_the_first_count_applies_at_once_up_to_the_load(busy, load, excess):
    assert await busy.measure(load) == excess


@pytest.mark.parametrize(
    ("options", "excess"), [({}, 0.0), ({"work_command": "count"}, 3.0), ({"idle_seconds": 60}, 3.0)]
)
async def test_without_pinning_only_the_threads_of_pilots_count_in_full(busy, options, excess):
    busy.machine.spec = replace(busy.machine.spec, cpus=(), target=Target(name="t", **options))
    assert await busy.measure(9.0) == excess


async def test_machines_of_other_engines_count_in_full(busy):
    busy.driver = NoDriver()
    assert await busy.measure(9.0) == 0.0


@pytest.mark.parametrize(("name", "second"), [("throttled_usec", 10**6), ("throttled_time", 10**9)])
async def test_threads_that_a_quota_holds_back_hide_no_other_load(busy, monkeypatch, name, second):
    monkeypatch.setattr(excess_load, "AVERAGE_SECONDS", 0.001)
    busy.machine.spec, busy.threads = replace(busy.machine.spec, cpus=(0, 1, 2, 3)), 8
    (busy.cgroup / "cpu.stat").write_text(f"{name} {15 * second}\n")  # three of four CPUs, for 5 s
    assert await busy.measure(9.0) == 1.0
    assert await busy.measure(9.0) == 7.0


async def test_a_count_that_hangs_does_not_keep_the_load_from_being_reported(busy, monkeypatch):
    freed = threading.Event()
    monkeypatch.setattr(excess_load, "COUNT_SECONDS", 0.01)
    monkeypatch.setattr(busy, "process_tree", lambda _machine_id: freed.wait() and None)
    try:
        assert await busy.measure(9.0) == 0.0
    finally:
        freed.set()


def test_each_thread_that_computes_is_counted():
    done, data = threading.Event(), bytes(1 << 24)

    def compute():
        while not done.is_set():
            hashlib.sha256(data)  # without the interpreter's lock

    threads = [threading.Thread(target=work) for work in (compute, compute, done.wait)]
    for thread in threads:
        thread.start()
    try:
        until(lambda: excess_load.runnable_threads(processes.find_process(os.getpid())) == 3, 10, "three run")
    finally:
        done.set()
        for thread in threads:
            thread.join()
