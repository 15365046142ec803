"""Whoever is killed, and whenever: no machine is lost, none runs unseen, no exit code is forgotten."""

import asyncio
import json
import os
import random
import signal
import subprocess
import sys

import pytest

from tests.integration.process.process_site import cgroups_of, of_machines, token, until, with_argument
from vacnet.config.engines import Model
from vacnet.drivers.process import processes, status
from vacnet.drivers.process.status import SUPERVISOR_LOST
from vacnet.machines.driver import UnavailableError
from vacnet.machines.machine import REBOOTED

KILLS = 40


async def _killed_starts(site, count, seed):
    """Return the ids of machines whose factory was killed around their start."""
    words = [str(site.root), site.sandbox, site.prefix, str(count), str(seed)]
    running = await asyncio.create_subprocess_exec(
        sys.executable, "-m", "tests.integration.process.killing", *words, stdout=subprocess.PIPE
    )
    said, _ = await running.communicate()
    assert running.returncode == 0
    return said.decode().split()


@pytest.mark.slow
async def test_after_kills_at_any_moment_of_a_start_nothing_runs_that_is_not_seen(site):
    seed = random.randrange(1 << 30)
    ids = await _killed_starts(site, KILLS, seed)
    driver = site.driver()
    machines = await driver.list_machines()
    running = {machine_id for machine_id, one in machines.items() if one.running}
    assert len(ids) == KILLS
    assert set(machines) <= set(ids)
    assert of_machines(site.prefix) <= running, f"seed {seed}"
    # Apptainer takes a while until the payload itself runs.
    await until(lambda: of_machines(site.prefix) == running, f"all that are shown run, seed {seed}")
    assert running, f"every start was killed too early, seed {seed}"
    assert len(running) < KILLS, f"no start was killed in its midst, seed {seed}"
    never = set(ids) - set(machines)
    assert never
    assert not [one for one in never if (site.root / "machines" / one / "engine" / "plan.json").exists()]
    assert not [one for one in never if cgroups_of(one)]


async def test_an_exit_code_is_kept_when_the_machine_ends_while_no_factory_lives(site):
    word, first = token(), site.driver()
    spec = site.spec(f"while ! [ -e $HOME/go ]; do sleep 0.02; done; exit 42 # {word}")
    reference = await first.start(spec)
    await first.close()
    site.drivers.remove(first)
    (spec.directory / "scratch" / "go").touch()
    supervisor = int(reference.split(":")[0])
    await until(lambda: not _alive(supervisor), "the supervisor has ended")
    status = (await site.driver().list_machines())[spec.id]
    assert (status.exit_code, status.lost, status.running) == (42, "", False)


def _alive(pid):
    one = processes.find_process(pid)
    return one is not None and one.alive


async def test_a_machine_that_runs_is_adopted_and_its_end_is_noticed_at_once(site):
    first = site.driver()
    spec = site.spec("while ! [ -e $HOME/go ]; do sleep 0.02; done; exit 5")
    reference = await first.start(spec)
    await first.close()
    site.drivers.remove(first)
    second = site.driver()
    adopted = (await second.list_machines())[spec.id]
    assert (adopted.running, adopted.reference) == (True, reference)
    (spec.directory / "scratch" / "go").touch()
    async with asyncio.timeout(10):
        assert await anext(second.events()) == spec.id
    assert (await second.list_machines())[spec.id].exit_code == 5


async def test_a_template_that_was_killed_is_replaced(site):
    driver = site.driver()
    first = site.spec("exec sleep 1000")
    await driver.start(first)
    template = driver._fork_server._process
    assert template is not None
    template.kill()
    template.wait()
    second = site.spec("exec sleep 1000")
    await driver.start(second)
    machines = await driver.list_machines()
    assert [machines[one.id].running for one in (first, second)] == [True, True]


async def _lose(site, **events):
    """Start a machine, kill its keeper while no factory lives, change what it recorded; return the id."""
    word, driver = token(), site.driver()
    spec = site.spec(f"exec sleep {word}")
    reference = await driver.start(spec)
    await until(lambda: with_argument(word), "the payload sleeps")
    await driver.close()
    site.drivers.remove(driver)
    supervisor = int(reference.split(":")[0])
    os.kill(supervisor, signal.SIGKILL)
    # Entering a user name space, as Apptainer does, undoes the death of a process with its parent.
    outlives = site.model is Model.APPTAINER
    await until(lambda: not _alive(supervisor), "the supervisor is gone")
    await until(lambda: outlives or not of_machines(spec.id), "so is the payload")
    record = spec.directory / "engine" / "keeper.json"
    record.write_text(json.dumps({**json.loads(record.read_text()), **events}))
    return spec.id


async def test_after_a_reboot_a_machine_is_reported_as_lost_to_it(site):
    machine_id = await _lose(site, boot_id="00000000-0000-0000-0000-000000000000")
    status = (await site.driver().list_machines())[machine_id]
    assert (status.running, status.lost, status.exit_code) == (False, REBOOTED, None)


async def test_a_number_that_was_used_again_is_never_mistaken(site):
    stranger = await asyncio.create_subprocess_exec("sleep", "1000", start_new_session=True)
    try:
        machine_id = await _lose(site, pid=stranger.pid, payload_pid=stranger.pid)
        driver = site.driver()
        assert not (await driver.list_machines())[machine_id].running
        await driver.stop(machine_id, 0.0)
        await driver.remove(machine_id)
        assert _alive(stranger.pid)
    finally:
        stranger.kill()
        await stranger.wait()


@pytest.mark.slow
@pytest.mark.parametrize("sandbox", ["none"], indirect=True)
async def test_a_machine_that_cannot_be_ended_hides_no_end_of_another(site, monkeypatch):
    """Its keeper was killed, and what it left hangs on a file system that does not answer."""
    driver = site.driver()
    stuck, other = site.spec("exec sleep 600"), site.spec("exit 5")
    supervisor = int((await driver.start(stuck)).split(":")[0])
    await driver.start(other)

    def fail(*_):
        raise UnavailableError("test.unavailable", "processes 4711 do not end when killed")

    with monkeypatch.context() as hanging:
        hanging.setattr(status, "end_processes", fail)
        os.kill(supervisor, signal.SIGKILL)
        await until(lambda: not _alive(supervisor), "the supervisor has ended")
        while (shown := await driver.list_machines())[other.id].running:  # noqa: ASYNC110 (each look is one)
            await asyncio.sleep(0.01)
        assert shown[other.id].exit_code == 5
        assert shown[stuck.id].running
    assert (await driver.list_machines())[stuck.id].lost == SUPERVISOR_LOST


@pytest.mark.slow
async def test_a_machine_whose_folder_is_removed_is_ended_by_its_supervisor(site):
    word, driver = token(), site.driver()
    spec = site.spec(f"exec sleep {word}")
    supervisor = int((await driver.start(spec)).split(":")[0])
    await until(lambda: with_argument(word), "the payload sleeps")
    (spec.directory / "engine" / "plan.json").unlink()
    await until(lambda: not with_argument(word), "the supervisor has noticed")
    await until(lambda: not _alive(supervisor), "the supervisor has ended")
    assert await driver.list_machines() == {}
    await driver.remove(spec.id)


async def test_a_damaged_record_of_one_machine_does_not_hide_the_others(site):
    driver = site.driver()
    good, bad = site.spec("exit 0"), site.spec("exit 0")
    for spec in (good, bad):
        await site.run(spec, driver)
    (bad.directory / "engine" / "plan.json").write_text('{"machine": ')
    assert set(await site.driver().list_machines()) == {good.id}
    await driver.remove(bad.id)
    assert cgroups_of(bad.id) == []
    assert not (bad.directory / "engine").exists()


def _supervisor_files(directory):
    return {path.name for path in (directory / "engine").iterdir()}


async def test_pids_are_on_disk_before_the_payload_runs(site):
    driver = site.driver()
    spec = site.spec("exec sleep 1000")
    await driver.start(spec)
    assert {"lock", "plan.json", "keeper.json"} <= _supervisor_files(spec.directory)
    record = json.loads((spec.directory / "engine" / "keeper.json").read_text())
    assert record["boot_id"] == processes.boot_id()
    assert f"{record['pid']}:{record['start']}" == (await driver.list_machines())[spec.id].reference
