"""A container from start to removal: what it sees, how it ends, and what is reported."""

import asyncio
import subprocess
import time

import pytest

from tests import codes
from tests.integration.docker.docker_site import until
from tests.integration.faults.interrupted_removal import remove_until_deleted
from tests.unit.machines.samples import nest
from tools.engine import import_tiny_image
from vacnet.drivers.engine import ENDED_FROM_OUTSIDE, PAUSED
from vacnet.machines.directory import write_token
from vacnet.machines.driver import StartFailedError, UnavailableError

pytestmark = pytest.mark.engine("docker")


async def test_a_machine_finds_everything_at_the_places_that_payloads_rely_on(site):
    spec = site.spec(
        "exec 2>&1; hostname; cat /etc/machinefeatures/total_cpu; echo\n"
        "echo $MACHINEFEATURES $JOBFEATURES $JOBOUTPUTS\n"
        "echo x > /etc/jobfeatures/x; echo y > /user_data\n"
        "echo '200 done' > /var/spool/joboutputs/shutdown_message"
    )
    driver = site.driver()
    seen = await site.run(spec, driver)
    await driver.remove(spec.id)
    said = site.console(spec).splitlines()
    assert said[:3] == [spec.name, "1", "/etc/machinefeatures /etc/jobfeatures /var/spool/joboutputs"]
    assert [line.rpartition(": ")[2] for line in said[3:]] == ["Read-only file system"] * 2
    assert (spec.directory / "joboutputs" / "shutdown_message").read_text() == "200 done\n"
    assert (seen.exit_code, seen.lost, seen.out_of_memory, seen.over_disk) == (0, "", False, False)


async def test_the_name_of_a_container_resolves(site):
    assert (await site.run(site.spec("hostname -i"), site.driver())).exit_code == 0


async def test_an_image_with_a_user_and_an_entrypoint_of_its_own_runs_user_data_with_all_that_it_needs(site):
    image = import_tiny_image(site.api, "user", ["USER 1234:1234", 'ENTRYPOINT ["/bin/false"]'])
    spec = site.spec(
        "id -u; touch /var/spool/joboutputs/job_started /scratch/x && echo written\n"
        "cat $BEARER_TOKEN_FILE; stat -Lc ' %a' $BEARER_TOKEN_FILE",
        root_image=image,
        tmp_binds=("/scratch",),
        token_file="/site/token",  # noqa: S106 (a path)
    )
    (spec.directory / "credentials").mkdir()
    write_token(spec, b"secret")
    driver = site.driver()
    assert (await site.run(spec, driver)).exit_code == 0
    await driver.remove(spec.id)
    assert site.console(spec).split() == ["1234", "written", "secret", "600"]
    assert spec.directory.stat().st_mode & 0o077 == 0


async def test_temporary_binds_are_fresh_and_gone_when_the_machine_is_forgotten(site):
    driver = site.driver()
    spec = site.spec(
        "ls -A /scratch /var/a_b /var/a; touch /scratch/x", tmp_binds=("/scratch", "/var/a_b", "/var/a")
    )
    await site.run(spec, driver)
    assert len(list((spec.directory / "tmp_binds").iterdir())) == 3
    await driver.remove(spec.id)
    assert not (spec.directory / "tmp_binds").exists()
    assert set(site.console(spec).split()) == {"/scratch:", "/var/a_b:", "/var/a:"}


async def test_a_factory_that_is_killed_while_it_removes_a_machine_leaves_no_temporary_binds(site):
    driver, spec = site.driver(), site.spec("touch /scratch/x", tmp_binds=("/scratch",))
    await site.run(spec, driver)
    assert (spec.directory / "tmp_binds").exists()
    await remove_until_deleted(driver, spec.id)
    assert site.inspect(spec.name) == {}
    assert not (spec.directory / "tmp_binds").exists()


async def test_a_machine_with_deeply_nested_folders_in_a_temporary_bind_is_removed(site):
    driver, spec = site.driver(), site.spec("true", tmp_binds=("/scratch",))
    await site.run(spec, driver)
    (scratch,) = (spec.directory / "tmp_binds").iterdir()
    nest(scratch, 1365)
    await driver.remove(spec.id)
    assert site.inspect(spec.name) == {}
    assert not (spec.directory / "tmp_binds").exists()


async def test_the_command_is_one_word_whatever_is_in_it(site):
    driver = site.driver()
    spec = site.spec("exit 0", container_command="/bin/true;touch$IFS/x")
    with codes.raises(StartFailedError, "engine.start-failed", "/bin/true;touch"):
        await driver.start(spec)
    assert site.inspect(spec.name) == {}
    assert await driver.list_machines() == {}


async def test_an_entrypoint_gets_the_command_that_a_target_names(site):
    image = import_tiny_image(site.api, "tool", ['ENTRYPOINT ["/bin/busybox"]'])
    spec = site.spec("", root_image=image, container_command="pwd")
    assert (await site.run(spec)).exit_code == 0


async def test_a_command_of_the_image_needs_no_user_data(site):
    spec = site.spec("", container_command="/bin/true")
    (spec.directory / "user_data").unlink()
    assert (await site.run(spec)).exit_code == 0


async def test_a_second_start_of_the_same_machine_starts_nothing(site):
    first, second = site.driver(), site.driver()
    spec = site.spec("echo began; exec sleep 1000")
    references = {*await asyncio.gather(first.start(spec), first.start(spec)), await second.start(spec)}
    assert len(references) == 1
    assert len(site.containers()) == 1


async def test_an_end_is_reported_by_the_engine_and_not_found_by_asking_now_and_then(site):
    driver = site.driver()
    spec = site.spec("while ! [ -e $JOBOUTPUTS/go ]; do sleep 0.02; done; exit 42")
    await driver.start(spec)
    assert (await driver.list_machines())[spec.id].running
    (spec.directory / "joboutputs" / "go").touch()
    seen = await site.ended(driver, spec.id)
    told = time.time()
    assert seen.ended_wall is not None
    assert seen.exit_code == 42
    assert told - seen.ended_wall < 10.0  # who asks now and then asks every half minute


async def test_a_machine_that_is_asked_to_end_has_its_grace(site):
    driver = site.driver()
    spec = site.spec("trap 'echo asked; exit 7' TERM; echo ready; while :; do sleep 0.05; done")
    await driver.start(spec)
    await driver.list_machines()
    await until(lambda: "ready" in site.console(spec), "the trap is set")
    began = time.monotonic()
    await driver.stop(spec.id, 30.0)
    assert time.monotonic() - began < 10.0
    seen = (await driver.list_machines())[spec.id]
    await driver.remove(spec.id)
    assert (seen.running, seen.exit_code, seen.lost) == (False, 7, "")
    assert site.console(spec).split() == ["ready", "asked"]


async def test_a_machine_that_ignores_all_asking_is_killed_with_all_its_children(site):
    driver = site.driver()
    spec = site.spec(
        "trap '' TERM INT HUP; (trap '' TERM; sleep 1000)& sleep 1000 & while :; do sleep 1; done"
    )
    await driver.start(spec)
    shown = site.inspect(spec.name)
    await driver.stop(spec.id, 0.3)
    assert (await driver.list_machines())[spec.id].exit_code == 137
    assert not site.inspect(spec.name)["State"]["Running"]
    assert shown["State"]["Pid"] > 0


async def test_the_stop_signal_of_an_image_is_used(site):
    image = _with_stop_signal(site, "SIGUSR1")
    driver = site.driver()
    spec = site.spec("trap 'exit 9' USR1; echo ready; while :; do sleep 0.05; done", root_image=image)
    await driver.start(spec)
    await driver.list_machines()
    await until(lambda: "ready" in site.console(spec), "the trap is set")
    await driver.stop(spec.id, 30.0)
    assert (await driver.list_machines())[spec.id].exit_code == 9


def _with_stop_signal(site, signal):
    made = site.api.create_container_from_config({"Image": site.image, "Cmd": ["x"]})
    site.api.commit(made["Id"], repository="vacnet-tiny", tag="signal", conf={"StopSignal": signal})
    site.api.remove_container(made["Id"])
    return "vacnet-tiny:signal"


async def test_a_paused_machine_is_ended_too(site):
    driver = site.driver()
    spec = site.spec("exec sleep 1000")
    reference = await driver.start(spec)
    site.api.pause(reference)
    assert (await driver.list_machines())[spec.id].running
    await driver.stop(spec.id, 0.2)
    assert not (await driver.list_machines())[spec.id].running


async def test_a_machine_that_somebody_left_paused_is_ended_with_that_reason(site):
    driver = site.driver(pause_seconds=0.5)
    short, long = site.spec("exec sleep 1000"), site.spec("exec sleep 1000")
    references = [await driver.start(spec) for spec in (short, long)]
    for reference in references:
        site.api.pause(reference)
    assert (await driver.list_machines())[short.id].running
    site.api.unpause(references[0])
    assert (await site.ended(driver, long.id)).lost == PAUSED
    seen = await site.driver().list_machines()
    assert seen[short.id].running
    assert seen[long.id].lost == PAUSED


@pytest.mark.parametrize("away", [False, True], ids=["factory there", "factory away"])
async def test_a_machine_ends_once_though_somebody_had_all_containers_restarted(site, away):
    first = site.driver()
    spec = site.spec("echo begun; while [ ! -e $JOBOUTPUTS/go ]; do sleep 0.05; done; exit 3")
    reference = await first.start(spec)
    await first.list_machines()
    if away:
        await first.close()
    site.api.update_container(reference, restart_policy={"Name": "unless-stopped"})
    driver = site.driver() if away else first
    changes = driver.events()
    async with asyncio.timeout(60):
        while site.inspect(reference)["HostConfig"]["RestartPolicy"]["Name"] != "no":
            await driver.list_machines()
            await anext(changes)
    (spec.directory / "joboutputs" / "go").touch()
    assert (await site.ended(driver, spec.id)).exit_code == 3
    await driver.remove(spec.id)
    assert site.console(spec) == "begun\n"


async def test_stopping_and_forgetting_what_is_not_there_does_nothing(site):
    driver = site.driver()
    await driver.probe()
    await driver.stop("1_t_00", 10.0)
    await driver.remove("1_t_00")
    assert await driver.list_machines() == {}


async def test_a_machine_that_runs_is_not_forgotten(site):
    driver = site.driver()
    spec = site.spec("exec sleep 1000")
    await driver.start(spec)
    await driver.remove(spec.id)
    assert (await driver.list_machines())[spec.id].running


async def test_a_new_factory_finds_what_runs_and_what_ended_meanwhile(site):
    first = site.driver()
    running, ended = site.spec("exec sleep 1000"), site.spec("echo last words; exit 5")
    references = {spec.id: await first.start(spec) for spec in (running, ended)}
    await first.close()
    await until(lambda: not site.inspect(ended.name)["State"]["Running"], "one has ended")
    second = site.driver()
    seen = await second.list_machines()
    assert {one: seen[one].reference for one in seen} == references
    assert (seen[running.id].running, seen[ended.id].running, seen[ended.id].exit_code) == (True, False, 5)
    assert seen[running.id].labels.items() >= running.labels().items()
    await second.remove(ended.id)
    assert site.console(ended) == "last words\n"
    assert set(await second.list_machines()) == {running.id}


async def test_a_machine_that_was_removed_by_hand_is_gone_and_that_is_reported_at_once(site):
    driver = site.driver()
    spec = site.spec("exec sleep 1000")
    reference = await driver.start(spec)
    changes = driver.events()
    site.api.remove_container(reference, force=True)
    async with asyncio.timeout(20):
        while spec.id in await driver.list_machines():
            await anext(changes)


async def test_a_machine_that_somebody_else_killed_is_reported(site):
    driver = site.driver()
    spec = site.spec("exec sleep 1000")
    reference = await driver.start(spec)
    changes = driver.events()
    async with asyncio.timeout(20):
        await anext(changes)
    site.api.kill(reference)
    seen = await site.ended(driver, spec.id)
    assert (seen.exit_code, seen.lost) == (137, ENDED_FROM_OUTSIDE)


async def test_set_user_id_programs_give_nothing_unless_the_site_says_so(site):
    script = "grep NoNewPrivs /proc/self/status"
    driver = site.driver()
    for allowed, told in ((False, "1"), (True, "0")):
        spec = site.spec(script, allow_new_privileges=allowed)
        await site.run(spec, driver)
        await driver.remove(spec.id)
        assert site.console(spec).split()[-1] == told


async def test_what_a_machine_used_is_measured(site):
    driver = site.driver()
    spec = site.spec("while :; do :; done")
    await driver.start(spec)
    await driver.list_machines()
    ends = time.monotonic() + 30
    while (used := (await driver.measure([spec.id]))[spec.id]).cpu_seconds < 0.3:
        assert time.monotonic() < ends, used
        await asyncio.sleep(0.05)
    assert 0 < used.memory_bytes < 64 << 20
    await driver.stop(spec.id, 0.0)
    assert (await driver.list_machines())[spec.id].usage.cpu_seconds >= 0.3


async def test_a_container_that_its_engine_could_not_remove_is_removed_later(site):
    driver = site.driver()
    spec = site.spec("touch /stuck")
    container = await driver.start(spec)
    await site.ended(driver, spec.id)
    stuck = f"{site.inspect(container)['GraphDriver']['Data']['UpperDir']}/stuck"
    await asyncio.to_thread(subprocess.run, ["chattr", "+i", stuck], check=True)
    try:
        for _ in range(2):
            with codes.raises(UnavailableError, "engine.cannot-remove"):
                await driver.remove(spec.id)
    finally:
        await asyncio.to_thread(subprocess.run, ["chattr", "-i", stuck], check=True)
    await driver.remove(spec.id)
    assert site.containers() == []
