"""Once a stop was asked, a machine is all of its processes, and not only its payload."""

import asyncio
import os
import signal

import pytest

from tests.integration.process.process_site import PATIENCE_SECONDS, token, until, with_argument
from vacnet.drivers.process import processes

FOR_EVER = 10 * PATIENCE_SECONDS
WORKER = """
trap 'asked=1' TERM
echo ready
until [ -n "$asked" ]; do sleep 0.05; done
echo asked
until [ -e $JOBOUTPUTS/go ]; do sleep 0.05; done
echo finished
"""
WRAPPER = "sh $JOBOUTPUTS/worker; echo not reached"


def daemon(word, before=":"):
    return f'(setsid sh -c "{before}; exec sleep {word}" </dev/null >/dev/null 2>&1 &)'


async def asked(site, script, daemons=()):
    """Start a machine and stop it; return its spec and the stop when its worker has got the signal."""
    spec, driver = site.spec(script), site.driver()
    (spec.directory / "joboutputs" / "worker").write_text(WORKER)
    await driver.start(spec)
    await until(lambda: "ready" in site.console(spec) and all(map(with_argument, daemons)), "all run")
    stop = asyncio.create_task(driver.stop(spec.id, FOR_EVER))
    await until(lambda: "asked" in site.console(spec) or stop.done(), "the worker is asked")
    return spec, stop


async def finish(site, spec):
    (spec.directory / "joboutputs" / "go").touch()
    driver = site.driver()
    status = await site.ended(driver, spec.id)
    assert "finished" in site.console(spec)
    return status


async def supervisor_of(site, spec):
    return int((await site.driver().list_machines())[spec.id].reference.split(":")[0])


async def cancel(site, spec, stop):
    stop.cancel()
    await site.driver().cancel_stop(spec.id)
    supervisor = await supervisor_of(site, spec)
    await until(lambda: processes.find_process(supervisor).state == "S", "the supervisor has handled that")


@pytest.mark.parametrize("start", ["", "setsid"], ids=["same group", "own session"])
async def test_a_worker_below_a_shell_gets_the_signal_and_its_time(site, start):
    spec, stop = await asked(site, f"{start} {WRAPPER}")
    assert (await finish(site, spec)).exit_code == 128 + signal.SIGTERM
    await stop


async def test_a_worker_below_a_shell_is_killed_when_its_time_is_over(site):
    word = token()
    spec, stop = await asked(site, f"sh $JOBOUTPUTS/worker {word}; echo not reached")
    stop.cancel()
    assert with_argument(word)
    await site.driver().stop(spec.id, 0.1)
    assert with_argument(word) == []


async def test_a_daemon_serves_the_worker_to_its_end_and_is_then_asked(site):
    word = token()
    spec, stop = await asked(site, f"{daemon(word)}; exec sh $JOBOUTPUTS/worker", [word])
    assert with_argument(word)
    assert (await finish(site, spec)).exit_code == 0
    await stop


async def test_after_a_cancelled_stop_a_machine_ends_with_its_payload_again(site):
    word = token()
    deaf = daemon(word, "trap '' TERM")
    spec, stop = await asked(site, f"{deaf}; exec sh $JOBOUTPUTS/worker", [word])
    await cancel(site, spec, stop)
    assert (await finish(site, spec)).exit_code == 0
    assert with_argument(word) == []


async def test_after_a_cancelled_stop_a_machine_without_its_shell_ends_with_its_worker(site):
    word, shell = token(), token()
    deaf = daemon(word, "trap '' TERM")
    spec, stop = await asked(site, f"{deaf}; exec sh -c '{WRAPPER}' {shell}", [word, shell])
    await until(lambda: not with_argument(shell), "the shell has ended")
    await cancel(site, spec, stop)
    await finish(site, spec)
    assert with_argument(word) == []


async def test_nothing_stays_paused_if_the_supervisor_is_killed_during_a_stop(site):
    spec, stop = await asked(site, WRAPPER)
    supervisor = await supervisor_of(site, spec)
    below = processes.descendants(supervisor, processes.table())
    os.kill(supervisor, signal.SIGKILL)
    await stop

    def are_gone():
        left = (processes.find_process(one.pid) for one in below)
        return not any(one and one.alive for one in left)

    await until(are_gone, "its processes are gone")  # in a sandbox, the kernel may still be ending them
