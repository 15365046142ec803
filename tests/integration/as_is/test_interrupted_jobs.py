"""Each engine tells a worker without a handler from a sound one, and counts the tasks killed for memory."""

import asyncio
import os

import pytest
from msgspec.structs import replace

from tests.integration.as_is.engines import BWRAP, DOCKER, PLAIN, PODMAN, allow, machine, only_on, until_said
from vacnet.drivers.process import handlers, leaving
from vacnet.machines.driver import Reaction, StopSignal
from vacnet.machines.steps import HANDLER_DUE

READY = "cd $JOBOUTPUTS; echo ready >>said"
BUSY = """'BEGIN { system("mkfifo never"); print "busy" >>"said"; close("said"); getline <"never" }'"""
"""For awk. It starts no program once it is busy, because system(3) blocks all signals for a moment."""
NO_HANDLER = f"{READY}; exec $(which awk) {BUSY}"
"""Without a path, BusyBox would run awk inside its shell."""
RERAISES = f"trap 'trap - TERM; kill -TERM $$' TERM; {READY}; echo busy >>said; sleep 999 & wait"
RUN = "sh $JOBOUTPUTS/worker"
KILLED, HANDLED = StopSignal("SIGTERM", Reaction.KILLED), StopSignal("SIGTERM", Reaction.HANDLED)
SIGWAIT = """import signal
signal.pthread_sigmask(signal.SIG_BLOCK, [signal.SIGTERM])
print("busy", flush=True)
signal.sigwait([signal.SIGTERM])
"""


async def _asked(site, spec):
    driver = site.driver()
    await driver.start(spec)
    await until_said(spec, "busy")
    await driver.ask_to_leave(spec.id)
    return driver


async def _end(site, worker, line):
    spec = machine(site, worker, command=("sh", "-c", line))
    return await site.ended(await _asked(site, spec), spec.id)


@pytest.mark.slow
async def test_a_worker_without_a_handler_is_killed_although_its_shell_succeeds(site):
    assert (await _end(site, NO_HANDLER, f"{RUN}; true")).stop_signal == KILLED


async def test_a_worker_without_a_handler_is_killed_by_a_trap_that_forwards_the_signal(site, monkeypatch):
    monkeypatch.setattr(handlers, "AT_ONCE_SECONDS", 600.0)
    line = f"trap 'kill $!; wait $!; exit $?' TERM; {RUN} & wait"
    assert (await _end(site, NO_HANDLER, line)).stop_signal == KILLED


async def test_a_worker_that_raises_the_signal_again_has_handled_it(site):
    status = await _end(site, RERAISES, f"{RUN}; exit $?")
    assert status.exit_code == 143
    assert status.stop_signal == HANDLED


@only_on(PLAIN)
@pytest.mark.parametrize(
    "child",
    [
        pytest.param("(echo busy; sleep 999; true) | tee -a said", id="a copier of its log"),
        pytest.param(f"ln -s $(which awk) redis-cli; ./redis-cli {BUSY}", id="a client that waits for a job"),
    ],
)
async def test_an_idle_script_with_a_trap_is_not_judged_by_its_helper(site, child):
    worker = f"trap 'exit 143' TERM; {READY}; {child} & wait"
    assert (await _end(site, worker, f"exec {RUN}")).stop_signal == HANDLED


@pytest.mark.slow
@only_on(BWRAP)
async def test_a_helper_without_a_handler_does_not_count_against_a_sound_worker(site):
    assert (await _end(site, RERAISES, f"{RUN} & sleep 999; true")).stop_signal == HANDLED


@pytest.mark.slow
@pytest.mark.skipif(not os.access("/usr/bin/python3", os.X_OK), reason="needs the system's Python")
@only_on(PLAIN)
async def test_a_worker_in_sigwait_is_not_taken_for_killed(site):
    line = "exec /usr/bin/python3 $JOBOUTPUTS/worker >$JOBOUTPUTS/said"
    assert (await _end(site, SIGWAIT, line)).stop_signal != KILLED


@only_on(DOCKER, PODMAN)
async def test_process_1_without_a_handler_ignores_the_signal_as_the_next_factory_sees(site, monkeypatch):
    monkeypatch.setattr(leaving, "BOOT_SECONDS", 0.0)
    spec = machine(site, NO_HANDLER, command=("sh", "-c", f"exec {RUN}"))
    await _asked(site, spec)
    driver = site.driver()
    async with asyncio.timeout(120):
        while not (sent := (await driver.list_machines())[spec.id].stop_signal):  # noqa: ASYNC110 (it has no event)
            await asyncio.sleep(0.05)
    assert sent == StopSignal("SIGTERM", Reaction.IGNORED)


@pytest.mark.slow
@only_on(BWRAP, DOCKER)
async def test_a_slow_start_gets_no_signal_until_the_handler_is_due(site):
    boot = f"$(which awk) 'BEGIN {{ system(\"echo busy >>said; sleep {leaving.BOOT_SECONDS + 1:.0f}\") }}'"
    spec = machine(site, f"{READY}; {boot}; true", command=("sh", "-c", f"exec {RUN}"))
    (spec.directory / HANDLER_DUE).write_text(str(10**12))
    assert (await site.ended(await _asked(site, spec), spec.id)).stop_signal is None


async def test_tasks_killed_at_the_memory_limit_are_counted_while_the_worker_runs_and_at_its_end(site):
    task = "dd if=/dev/zero of=/dev/null bs=300M count=1"
    worker = (
        f"{task} && echo unlimited >$JOBOUTPUTS/unlimited; {READY}; until [ -e finish ]; do sleep 0.05; done"
    )
    spec, driver = (
        replace(machine(site, worker, command=("sh", "-c", RUN)), memory_bytes=128 << 20),
        site.driver(),
    )
    await driver.start(spec)
    await until_said(spec, "ready")
    if (spec.directory / "joboutputs" / "unlimited").exists():
        pytest.skip("without a memory cgroup the whole machine is stopped")
    await driver.list_machines()
    usage = (await driver.measure([spec.id]))[spec.id]
    assert usage.oom_kills == 1
    assert not usage.is_below_limit
    allow(spec, "finish")
    assert (await site.ended(driver, spec.id)).usage.oom_kills == 1
