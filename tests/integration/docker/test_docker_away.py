"""An engine that is not there, hangs, is restarted, has no room: told truthfully, and nothing is lost."""

import asyncio
import os
import random
import signal
import socket
import subprocess
import time
from contextlib import suppress
from pathlib import Path

import pytest
from docker.errors import NotFound

from tests import codes
from tests.integration.docker.conftest import put_image
from tests.integration.docker.docker_host import DockerHost, until
from tests.integration.docker.docker_site import Site
from vacnet.config.sections import DockerSettings
from vacnet.drivers.base import AwayError
from vacnet.drivers.docker.client import DockerTimeouts
from vacnet.drivers.docker.driver import DockerDriver
from vacnet.machines.driver import UnavailableError
from vacnet.machines.machine import NEVER_STARTED

pytestmark = pytest.mark.engine("docker")


async def test_a_missing_engine_is_reported_with_a_remedy(root):
    driver = DockerDriver(DockerSettings(socket=f"unix://{root}/docker.sock"), root, "f1")
    assert f"{root}/docker.sock" in (await driver.probe()).text
    with codes.raises(UnavailableError, "docker.no-socket"):
        await driver.list_machines()
    await driver.close()


async def test_a_socket_that_an_engine_left_behind_is_no_engine(root):
    with socket.socket(socket.AF_UNIX) as left:
        left.bind(str(root / "docker.sock"))
    driver = DockerDriver(DockerSettings(socket=f"unix://{root}/docker.sock"), root, "f1")
    assert (await driver.probe()).code == "docker.not-listening"
    await driver.close()


async def test_a_factory_without_containers_asks_no_engine_and_misses_none(root):
    driver = DockerDriver(DockerSettings(socket=f"unix://{root}/docker.sock"), root, "f1")
    assert await driver.list_machines() == {}
    with pytest.raises(TimeoutError):
        async with asyncio.timeout(0.3):
            await anext(driver.events())
    await driver.close()


@pytest.mark.slow
async def test_a_factory_that_had_containers_concludes_nothing_from_an_engine_that_is_away(own_site, engine):
    await own_site.driver().start(own_site.spec("exec sleep 1000"))
    engine.kill()
    again = own_site.driver()
    with pytest.raises(AwayError):
        await again.list_machines()
    engine.start()


def _stands(pid):
    """Return True if every thread of a process is stopped: one that is not may still answer."""
    states = (
        stat.read_text().rpartition(")")[2].split()[0] for stat in Path(f"/proc/{pid}/task").glob("*/stat")
    )
    return all(state in "TtZ" for state in states)


async def test_an_engine_that_hangs_is_reported_and_the_loop_goes_on(own_site, engine):
    driver = own_site.driver(timeouts=DockerTimeouts(probe_seconds=0.5, ask_seconds=0.5, make_seconds=0.5))
    assert await driver.probe() is None
    turns = 0

    async def turn():
        nonlocal turns
        while True:
            await asyncio.sleep(0.01)
            turns += 1

    turning = asyncio.create_task(turn())
    os.kill(engine.pid, signal.SIGSTOP)
    await until(lambda: _stands(engine.pid), "each of its threads has stopped")
    try:
        assert (await driver.probe()).code == "docker.timeout"
        with codes.raises(UnavailableError, "docker.timeout"):
            await driver.list_machines()
        with codes.raises(UnavailableError, "docker.timeout"):
            await driver.start(own_site.spec("exec sleep 1000"))
    finally:
        os.kill(engine.pid, signal.SIGCONT)
        turning.cancel()
    assert turns > 50


def _can_be_inspected(site, name):
    with suppress(NotFound):
        return site.api.inspect_container(name)


async def test_what_a_hanging_engine_made_after_we_gave_up_is_removed_when_it_shows(own_site, engine):
    timeouts = DockerTimeouts(ask_seconds=1.0, make_seconds=1.0)
    driver = own_site.driver(timeouts=timeouts, host_log_driver=False)  # so creating is the first request
    spec = own_site.spec("exec sleep 1000")
    await driver.probe()
    os.kill(engine.pid, signal.SIGSTOP)
    try:
        with pytest.raises(UnavailableError):
            await driver.start(spec)
    finally:
        os.kill(engine.pid, signal.SIGCONT)
    await until(own_site.containers, "the engine has made it after all", seconds=20.0)
    # The engine lists a container a moment before it can be inspected.
    await until(lambda: _can_be_inspected(own_site, spec.name), "it is complete", seconds=20.0)
    patient = own_site.driver()
    assert (await patient.list_machines())[spec.id].lost == NEVER_STARTED
    with_deadline = time.monotonic() + 20
    while own_site.containers():
        assert time.monotonic() < with_deadline
        try:
            assert await driver.list_machines() == {}
        except UnavailableError:
            continue


async def test_a_slow_engine_makes_a_start_slow_and_nothing_else(own_site, engine):
    driver = own_site.driver()
    spec = own_site.spec("exec sleep 1000")
    await driver.probe()
    os.kill(engine.pid, signal.SIGSTOP)
    starting = asyncio.create_task(driver.start(spec))
    await asyncio.wait([starting], timeout=1.5)
    assert not starting.done()
    os.kill(engine.pid, signal.SIGCONT)
    assert (await driver.list_machines()).get(spec.id) is None or starting.done()
    reference = await starting
    assert (await driver.list_machines())[spec.id].reference == reference


@pytest.fixture
def small(root):
    """A file system of twelve megabytes."""
    made = root / "small"
    made.mkdir()
    subprocess.run(["mount", "-t", "tmpfs", "-o", "size=12m", "none", str(made)], check=True)
    yield made
    subprocess.run(["umount", "--lazy", str(made)], check=True)


async def test_an_engine_without_room_is_reported_and_leaves_nothing(root, small, make_engine):
    engine = make_engine("--data-root", str(small))
    site = Site(root, engine.address, put_image(engine.address))
    driver = site.driver()
    await driver.probe()
    with pytest.raises(OSError, match="No space left"):
        (small / "ballast").write_bytes(b"x" * (12 << 20))
    with codes.raises(UnavailableError, "engine.cannot-start", "`docker system df`"):
        await driver.start(site.spec("exec sleep 1000"))
    (small / "ballast").unlink()
    assert site.containers() == []
    assert (await site.run(site.spec("exit 0"), driver)).exit_code == 0
    await site.close()
    engine.close()


SLEEP = "trap 'exit 0' TERM; while :; do sleep 0.1; done"
GONE = {
    "kill": {"100 engine restarted"},
    # A look may come while the engine, still answering, ends its containers.
    "stop": {"100 engine restarted", "100 ended from outside vacnet"},
}


@pytest.mark.slow
@pytest.mark.parametrize("how", GONE)
async def test_machines_that_end_with_their_engine_end_neutral_and_once(own_site, engine, how):
    host = DockerHost(own_site, SLEEP)
    await host.open_record()
    async with host.keeping() as keeper:
        for _ in range(4):
            keeper.start(host.wish())
        await until(lambda: [view.state for view in keeper.live()] == ["running"] * 4, "all run")
        await asyncio.to_thread(getattr(engine, how))
        await until(lambda: any(note.name == "engine.away" for note in host.notes), "it is missed")
        await asyncio.to_thread(engine.start)
        await host.settled(keeper)
        keeper.start(host.wish())
        await until(lambda: [view.state for view in keeper.live()] == ["running"], "the next one runs")
        keeper.stop(keeper.live()[0].uuid, "drain")
        await host.settled(keeper)
    messages = [str(end.outcome.message) for end in host.ends()]
    assert len(messages) == 5
    assert messages[-1] == "100 drain"
    assert set(messages[:-1]) <= GONE[how]
    assert await host.what_is_wrong() == []
    await host.record.close()


@pytest.mark.slow
async def test_machines_that_end_with_their_engine_while_no_factory_lives_are_reported_the_same(
    own_site, engine
):
    host = DockerHost(own_site, SLEEP)
    await host.open_record()
    async with host.keeping() as keeper:
        for _ in range(3):
            keeper.start(host.wish())
        await until(lambda: [view.state for view in keeper.live()] == ["running"] * 3, "all run")
    await asyncio.to_thread(engine.kill)
    await asyncio.to_thread(engine.start)
    async with host.keeping() as keeper:
        await host.settled(keeper)
    assert [str(end.outcome.message) for end in host.ends()] == ["100 engine restarted"] * 3
    assert await host.what_is_wrong() == []
    await host.record.close()


@pytest.mark.slow
async def test_an_exit_code_outlives_a_restart_of_the_engine(own_site, engine):
    driver = own_site.driver()
    spec = own_site.spec("exit 3")
    await own_site.run(spec, driver)
    ended = (await driver.list_machines())[spec.id].ended_wall or 0.0
    await driver.close()
    await asyncio.to_thread(engine.kill)
    await asyncio.to_thread(engine.start)
    seen = (await own_site.driver().list_machines())[spec.id]
    assert (seen.exit_code, seen.ended_wall) == (3, ended)


@pytest.mark.slow
async def test_after_the_record_is_lost_all_that_runs_is_adopted(own_site):
    host = DockerHost(
        own_site, "while ! [ -e $JOBOUTPUTS/go ]; do sleep 0.1; done; echo 200 > $JOBOUTPUTS/shutdown_message"
    )
    await host.open_record()
    async with host.keeping() as keeper:
        for _ in range(10):
            keeper.start(host.wish())
        await until(lambda: [view.state for view in keeper.live()] == ["running"] * 10, "all run")
        before = {view.id: (view.uuid, view.name) for view in keeper.live()}
    await host.lose_record()
    async with host.keeping() as keeper:
        await until(lambda: [view.state for view in keeper.live()] == ["running"] * 10, "all are adopted")
        assert {view.id: (view.uuid, view.name) for view in keeper.live()} == before
        adopted = [note.fields["id"] for note in host.notes if note.name == "machine.adopted"]
        assert sorted(map(str, adopted)) == sorted(before)
        for machine_id in before:
            (own_site.root / "machines" / machine_id / "joboutputs" / "go").touch()
        await host.settled(keeper)
    assert sorted(end.uuid for end in host.ends()) == sorted(one for one, _ in before.values())
    assert {str(end.outcome.message) for end in host.ends()} == {"200"}
    await host.record.close()


@pytest.mark.slow
@pytest.mark.timeout(900)
@pytest.mark.parametrize("restarts", [5, pytest.param(20, marks=pytest.mark.fuzz)])
async def test_nothing_is_lost_left_over_or_double_over_many_restarts_of_the_engine(
    own_site, engine, restarts
):
    seed = random.randrange(1 << 30)
    lots = random.Random(seed)
    host = DockerHost(own_site, "sleep $((RANDOM % 10 * 4)); echo 200 done > $JOBOUTPUTS/shutdown_message")
    await host.open_record()
    async with host.keeping() as keeper:
        for _ in range(restarts):
            for _ in range(lots.randrange(1, 5)):
                keeper.start(host.wish())
            await asyncio.sleep(lots.uniform(0, 4.0))  # the moment of the kill is what is random
            await asyncio.to_thread(engine.kill)
            await asyncio.to_thread(engine.start)
        await host.settled(keeper)
    assert await host.what_is_wrong() == [], f"seed {seed}"
    told = {str(end.outcome.message) for end in host.ends()}
    assert told <= {"200 done", "100 engine restarted"}, f"seed {seed}"
    assert "100 engine restarted" in told
    await host.record.close()


@pytest.mark.slow
async def test_a_health_check_has_no_result_if_the_engine_freezes_during_it(own_site, engine):
    spec = own_site.spec("exec sleep 1000")
    await own_site.driver().start(spec)
    driver, begun = (
        own_site.driver(timeouts=DockerTimeouts(ask_seconds=5.0)),
        spec.directory / "joboutputs/begun",
    )
    line = "touch $JOBOUTPUTS/begun; sleep 1000"
    check = asyncio.create_task(driver.run_check(spec.id, ["sh", "-c", line], 10.0))
    await until(begun.exists)
    os.kill(engine.pid, signal.SIGSTOP)
    try:
        with pytest.raises(AwayError):
            await check
    finally:
        os.kill(engine.pid, signal.SIGCONT)
    assert (await driver.run_check(spec.id, ["pidof", "sleep"], 120.0)).output.split() == ["1"]
