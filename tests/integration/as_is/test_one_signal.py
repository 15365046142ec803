"""A worker that stays gets one signal, wherever it hides, and its job gets none."""

import asyncio
import json
import os
import shutil
from pathlib import Path

import pytest

from tests.integration.as_is.engines import (
    BWRAP,
    DOCKER,
    PLAIN,
    PODMAN,
    allow,
    machine,
    only_on,
    said,
    until_said,
)
from vacnet.drivers.docker import leaving as docker_leaving
from vacnet.drivers.process import leaving

WORKER = """
cd "$JOBOUTPUTS"
(until [ -e finish ]; do sleep 0.02; done; echo finished >>said) &
trap 'echo TERM >>said' TERM
trap 'echo USR1 >>said' USR1
echo ready >>said
until wait; do :; done
"""
RUN = "sh $JOBOUTPUTS/worker"
ONCE = ["ready", "TERM", "finished"]


async def _some_rounds():
    """Leave time for a signal that must not come."""
    await asyncio.sleep(3 * leaving.POLL_SECONDS)


async def _asked(site, spec, when="ready"):
    driver = site.driver()
    await driver.start(spec)
    await until_said(spec, when)
    await driver.ask_to_leave(spec.id)
    return driver


async def _finish(site, driver, spec, signal="TERM"):
    await until_said(spec, signal)
    await _some_rounds()
    allow(spec, "finish")
    return await site.ended(driver, spec.id)


async def test_neither_asking_again_nor_a_restart_nor_a_stop_sends_a_second_signal(site):
    spec = machine(site, WORKER, command=("sh", "-c", f"exec {RUN}"))
    driver = await _asked(site, spec)
    await until_said(spec, "TERM")
    await driver.ask_to_leave(spec.id)
    await driver.close()
    site.drivers.remove(driver)
    driver = site.driver()
    await driver.ask_to_leave(spec.id)
    await driver.stop(spec.id, 0.4)
    assert (await site.ended(driver, spec.id)).exit_code == 137
    assert said(spec) == ["ready", "TERM"]


async def test_a_stop_signals_the_worker_behind_a_shell_which_then_cleans_up(site):
    line = f"true && {RUN}; echo cleaned >>$JOBOUTPUTS/said"
    spec, driver = machine(site, WORKER, command=("sh", "-c", line), idle_seconds=0), site.driver()
    await driver.start(spec)
    await until_said(spec, "ready")
    _, status = await asyncio.gather(driver.stop(spec.id, 60), _finish(site, site.driver(), spec))
    assert (said(spec), status.exit_code) == ([*ONCE, "cleaned"], 0)


@pytest.mark.slow
@pytest.mark.parametrize(
    "line", [f"{RUN} | cat", f"sh -c '{RUN}; true'; true", f"{RUN} & wait", f"sleep 999 & {RUN}; true"]
)
async def test_other_ways_of_hiding_behind_a_shell(site, line):
    spec = machine(site, WORKER, command=("sh", "-c", line))
    await _finish(site, await _asked(site, spec), spec)
    assert said(spec) == ONCE


@only_on(BWRAP, DOCKER, PODMAN)
async def test_user_data_gets_the_chosen_signal(site):
    spec = machine(site, WORKER, user_data="worker", stop_signal="SIGUSR1")
    await _finish(site, await _asked(site, spec), spec, "USR1")
    assert said(spec) == ["ready", "USR1", "finished"]


async def test_a_worker_that_ignores_the_signal_while_it_boots_gets_it_afterwards(site):
    boot = "trap '' TERM; cd $JOBOUTPUTS; echo booting >>said; until [ -e boot ]; do sleep 0.02; done"
    spec = machine(site, boot + WORKER, command=("sh", "-c", f"exec {RUN}"))
    driver = await _asked(site, spec, "booting")
    await _some_rounds()
    allow(spec, "boot")
    await _finish(site, driver, spec)
    assert sorted(said(spec)) == sorted(["booting", *ONCE])


async def test_a_machine_that_is_asked_in_its_first_moment_leaves(site):
    spec, driver = machine(site, command=("sh", "-c", "while :; do sleep 0.1; done")), site.driver()
    await driver.start(spec)
    await driver.ask_to_leave(spec.id)
    assert not (await site.ended(driver, spec.id)).lost


@only_on(BWRAP, DOCKER, PODMAN)
async def test_a_loop_without_a_trap_ends_after_its_command(site):
    job = """awk 'BEGIN { print "ready"; fflush(); system("sleep 1"); print "finished" }'"""
    spec = machine(site, command=("sh", "-c", f"while :; do {job} >>$JOBOUTPUTS/said; done"))
    await site.ended(await _asked(site, spec), spec.id)
    assert said(spec)[-1] == "finished"


@pytest.mark.slow
async def test_a_loop_that_restarts_its_worker_ends(site):
    worker = "trap exit TERM; echo ready >>$JOBOUTPUTS/said; while :; do sleep 0.1; done"
    spec = machine(site, worker, command=("sh", "-c", f"while :; do {RUN}; done"))
    await site.ended(await _asked(site, spec), spec.id)
    assert said(spec) == ["ready", "ready"]


@only_on(PLAIN)
async def test_a_trap_for_the_exit_does_not_make_bash_the_worker(site):
    spec = machine(site, WORKER, command=("bash", "-c", f"trap 'echo bye >>$JOBOUTPUTS/said' EXIT; {RUN}"))
    await _finish(site, await _asked(site, spec), spec)
    assert said(spec) == [*ONCE, "bye"]


SLOW_BOOT = """
chdir $ENV{JOBOUTPUTS}; open STDOUT, ">>said"; $| = 1;
sub until_allowed { select undef, undef, undef, 0.02 until -e $_[0] }
print "ready\\n"; until_allowed "boot";
$SIG{TERM} = sub { print "TERM\\n" };
until_allowed "finish"; print "finished\\n";
"""


# As Dramatiq does. The kernel keeps a blocked signal even for process 1, so a second would kill the job.
BLOCKING_BOOT = "use POSIX; $term = POSIX::SigSet->new(SIGTERM); sigprocmask SIG_BLOCK, $term;" + (
    SLOW_BOOT.replace('until_allowed "finish"', 'sigprocmask SIG_UNBLOCK, $term; until_allowed "finish"')
)


@only_on(DOCKER, PODMAN)
@pytest.mark.parametrize("worker", [SLOW_BOOT, BLOCKING_BOOT], ids=["plain", "blocking"])
async def test_process_1_gets_one_signal_however_long_it_boots(site, monkeypatch, worker):
    monkeypatch.setattr(leaving, "BOOT_SECONDS", 0.0)
    host = tuple(f"{path}:{path}:ro" for path in ("/usr", "/lib", "/lib64") if os.access(path, os.F_OK))
    spec = machine(site, command=("perl", "-e", worker), mounts=host)
    driver = await _asked(site, spec)
    await _some_rounds()
    allow(spec, "boot")
    await _finish(site, driver, spec)
    assert said(spec) == ONCE


@only_on(DOCKER, PODMAN)
async def test_a_factory_that_is_not_root_signals_through_the_engine(site, monkeypatch):
    monkeypatch.setattr(docker_leaving, "_may_signal", lambda _pid: False)
    spec = machine(site, WORKER, command=("sh", "-c", f"{RUN}; true"))
    status = await _finish(site, await _asked(site, spec), spec)
    assert (said(spec), status.exit_code, status.lost) == (ONCE, 0, "")


@only_on(DOCKER, PODMAN)
async def test_a_factory_that_cannot_see_the_processes_signals_the_first(site, monkeypatch):
    monkeypatch.setattr(leaving, "BOOT_SECONDS", 0.0)
    monkeypatch.setattr(docker_leaving, "_find_first", lambda _container: None)
    spec = machine(site, WORKER, command=("sh", "-c", f"exec {RUN}"))
    await _finish(site, await _asked(site, spec), spec)
    assert said(spec) == ONCE


NODE_WORKER = """
const fs = require("fs"), say = (line) => fs.appendFileSync("said", line + "\\n");
process.on("SIGTERM", () => say("TERM"));
setInterval(() => { if (fs.existsSync("finish")) { say("finished"); process.exit(0); } }, 20);
say("ready");
"""


@pytest.mark.slow
@pytest.mark.engine("node")
@only_on(PLAIN, BWRAP)
async def test_the_worker_behind_npm_start(site):
    variables = {"PATH": f"{Path(shutil.which('node')).parent}:$PATH", "npm_config_update_notifier": "false"}
    line = "cd $JOBOUTPUTS && exec unshare --map-current-user --net npm start"
    spec = machine(site, NODE_WORKER, command=("sh", "-c", line), environment=variables)
    (spec.directory / "joboutputs" / "package.json").write_text(
        json.dumps({"scripts": {"start": "node worker"}})
    )
    status = await _finish(site, await _asked(site, spec), spec)
    assert (said(spec), status.exit_code) == (ONCE, 0)
