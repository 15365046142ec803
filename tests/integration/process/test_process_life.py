"""The life of a process machine as the factory sees it: start, watch, stop, forget."""

import asyncio
import errno
import os
import subprocess
import time

import pytest
from msgspec.structs import replace

from tests import codes
from tests.integration.process.process_site import MIB, PROCESSES_ALONE, token, until, with_argument
from vacnet.drivers.process.by_hand import equivalent_command
from vacnet.drivers.process.processes import find_process
from vacnet.drivers.process.status import read_folder
from vacnet.machines.driver import StartFailedError, UnavailableError

GLIBC_SIGNALS = 0b11 << 31
"""32 and 33 are glibc's own and cannot be set by anybody else; its posix_spawn, which make uses, may
leave the first ignored."""


async def test_exit_code_and_output_are_kept(site):
    spec = site.spec("echo to stdout; echo to stderr >&2; exit 7")
    status = await site.run(spec)
    assert (status.running, status.exit_code, status.lost) == (False, 7, "")
    assert (status.out_of_memory, status.over_disk) == (False, False)
    assert status.labels["vacnet.factory"] == "f1"
    assert status.started_wall is not None
    assert status.ended_wall is not None
    assert time.time() - 60 < status.started_wall <= status.ended_wall
    assert site.console(spec) == "to stdout\nto stderr\n"


async def test_a_machine_with_a_longer_name_than_the_kernel_takes_starts(site):
    spec = replace(site.spec("hostname"), name=f"{'n' * 50}-00.grid.example.org")
    assert (await site.run(spec)).exit_code == 0
    if site.sandbox != "none":  # which has the host's own
        assert site.console(spec) == f"{'n' * 50}-00\n"


async def test_a_payload_killed_by_a_signal_has_128_and_its_number(site):
    assert (await site.run(site.spec("kill -SEGV $$"))).exit_code == 128 + 11


async def test_a_change_is_reported_within_a_second_of_the_end(site):
    driver = site.driver()
    spec = site.spec("read line < $HOME/go; exit 0")
    (spec.directory / "scratch").mkdir()
    await driver.start(spec)
    events = driver.events()
    waiting = asyncio.ensure_future(anext(events))
    (spec.directory / "scratch" / "go").write_text("go\n")
    async with asyncio.timeout(10):
        assert await waiting == spec.id


@PROCESSES_ALONE
async def test_a_payload_sees_its_own_places_and_nothing_of_the_factory(site, monkeypatch):
    for number in range(100):
        monkeypatch.setenv(f"VACNET_TEST_{number}", "x" * 1000)
    spec = site.spec("env; pwd; cat $MACHINEFEATURES/total_cpu; echo 200 ok > $JOBOUTPUTS/shutdown_message")
    await site.run(spec)
    said = site.console(spec)
    assert "VACNET_TEST_" not in said
    assert f"VACNET_MACHINE={spec.id}\n" in said
    assert f"VACNET_UUID={spec.uuid}\n" in said
    assert "HOSTNAME=host-00.example.org\n" in said
    assert f"JOBFEATURES={spec.directory}/jobfeatures\n" in said
    assert said.endswith(f"{spec.directory}/scratch\n1")
    assert (spec.directory / "joboutputs" / "shutdown_message").read_text() == "200 ok\n"


async def test_standard_input_is_empty_and_signals_are_as_a_program_expects(site):
    spec = site.spec(
        "cat; (kill -PIPE $(exec sh -c 'echo $PPID'); echo ignored); grep SigIgn /proc/self/status"
    )
    await site.run(spec)
    title, mask = site.console(spec).split()[-2:]
    assert title == "SigIgn:"
    assert int(mask, 16) & ~GLIBC_SIGNALS == 0
    assert "ignored" not in site.console(spec)


async def test_a_second_start_finds_the_first_machine(site):
    word, driver = token(), site.driver()
    spec = site.spec(f"exec sleep {word}")
    first = await driver.start(spec)
    assert await driver.start(spec) == first
    assert await site.driver().start(spec) == first
    await until(lambda: with_argument(word), "the payload sleeps")
    await driver.stop(spec.id, 5)
    assert await driver.start(spec) == first
    assert with_argument(word) == []


async def test_starts_of_one_machine_at_the_same_time_start_it_once(site):
    drivers = [site.driver() for _ in range(4)]
    spec = site.spec("echo begun >> $HOME/begun; exec sleep 1000")
    references = await asyncio.gather(*(one.start(spec) for driver in drivers for one in (driver, driver)))
    assert len(set(references)) == 1
    begun = spec.directory / "scratch" / "begun"
    await until(lambda: begun.exists() and begun.read_text(), "the payload has begun")
    await drivers[0].stop(spec.id, 5)
    assert begun.read_text() == "begun\n"


async def test_stop_asks_first_and_waits_for_a_payload_that_listens(site):
    driver = site.driver()
    spec = site.spec("trap 'echo asked; exit 3' TERM; echo ready; while :; do sleep 0.05; done")
    await driver.start(spec)
    await until(lambda: "ready" in site.console(spec), "the payload is ready")
    await driver.stop(spec.id, 20)
    status = (await driver.list_machines())[spec.id]
    assert (status.exit_code, status.lost) == (3, "")
    assert site.console(spec).startswith("ready\n")
    assert site.console(spec).endswith("asked\n")


async def test_stop_kills_a_payload_that_ignores_it(site):
    word, driver = token(), site.driver()
    spec = site.spec(f"trap '' TERM; sleep {word}; sleep {word}; sleep {word}")
    await driver.start(spec)
    await until(lambda: with_argument(word), "the payload sleeps")
    begun = time.monotonic()
    await driver.stop(spec.id, 0.3)
    assert 0.3 <= time.monotonic() - begun < 10
    assert with_argument(word) == []
    assert (await driver.list_machines())[spec.id].exit_code == 137


async def test_stop_while_starting_leaves_nothing_that_runs(site):
    word, driver = token(), site.driver()
    for delay in (0.0, 0.001, 0.003, 0.01):
        spec = site.spec(f"exec sleep {word}")
        starting = asyncio.create_task(driver.start(spec))
        await asyncio.sleep(delay)
        await driver.stop(spec.id, 0.1)
        await starting
        await driver.stop(spec.id, 0.1)
        assert with_argument(word) == []
        assert not (await driver.list_machines())[spec.id].running


async def test_stop_and_forget_of_an_unknown_machine_do_nothing(site):
    driver = site.driver()
    await driver.stop("nobody-knows", 1.0)
    await driver.remove("nobody-knows")
    assert await driver.list_machines() == {}


async def test_forget_leaves_what_the_factory_keeps_and_nothing_of_the_engine(site):
    driver = site.driver()
    spec = site.spec("echo x > $HOME/file; echo 200 ok > $JOBOUTPUTS/shutdown_message")
    await site.run(spec, driver)
    await driver.remove(spec.id)
    assert await driver.list_machines() == {}
    left = {path.name for path in spec.directory.iterdir()}
    assert left == {"machinefeatures", "jobfeatures", "joboutputs", "user_data", "console.log"}


async def test_a_machine_that_has_ended_is_not_listed_for_a_supervisor_that_lingers(site):
    spec, driver = site.spec("exit 0"), site.driver()
    await site.run(spec, driver)
    lingering = {"pid": os.getpid(), "start": find_process(os.getpid()).start}
    assert driver._exits.watch(replace(read_folder(spec.directory), supervisor=lingering)).is_set()
    await driver.remove(spec.id)
    assert await driver.list_machines() == {}


async def test_the_command_that_repeats_a_machine_works_after_its_end(site):
    spec, driver = site.spec("echo ran; exit 4"), site.driver()
    await site.run(spec, driver)
    command = equivalent_command(read_folder(spec.directory).plan)
    await driver.remove(spec.id)
    done = await asyncio.to_thread(subprocess.run, ["sh", "-c", command], capture_output=True, text=True)
    assert (done.returncode, done.stdout) == (4, "ran\n"), done.stderr


async def test_a_running_machine_is_not_forgotten(site):
    driver = site.driver()
    spec = site.spec("exec sleep 1000")
    await driver.start(spec)
    await driver.remove(spec.id)
    assert (await driver.list_machines())[spec.id].running


async def test_two_factories_on_one_host_see_each_their_own(site):
    one, two = site.driver("f1"), site.driver("f2")
    first, second = site.spec("exec sleep 1000"), site.spec("exec sleep 1000", factory="f2")
    await one.start(first)
    await two.start(second)
    assert set(await one.list_machines()) == {first.id}
    assert set(await two.list_machines()) == {second.id}


USELESS = (
    (b"echo no interpreter\n", "program.no-interpreter"),
    (b"", "program.no-interpreter"),
    (b"#!sh\n", "program.no-interpreter"),
    (b"#!/no/such/interpreter -x\n", "program.interpreter-missing"),
    (b"#!/etc/passwd\n", "program.interpreter-missing"),
    (b"#!/etc\n", "program.interpreter-missing"),
)


@PROCESSES_ALONE
@pytest.mark.parametrize(("script", "code"), USELESS)
async def test_user_data_that_cannot_be_executed_is_refused(site, script, code):
    driver = site.driver()
    spec = site.spec(script)
    with codes.raises(StartFailedError, code):
        await driver.start(spec)
    assert await driver.list_machines() == {}
    assert not (spec.directory / "engine").exists()


@pytest.mark.parametrize("sandbox", ["none"], indirect=True)
async def test_a_failed_execve_is_reported_with_the_kernels_error(site):
    driver = site.driver()
    spec = site.spec(b"\x7fELF not really")
    with codes.raises(StartFailedError, "process.start-failed", "/user_data", os.strerror(errno.ENOEXEC)):
        await driver.start(spec)
    assert await driver.list_machines() == {}
    assert not (spec.directory / "engine").exists()


@PROCESSES_ALONE
async def test_a_container_command_is_one_program_and_never_a_shells_business(site):
    assert (await site.run(site.spec("exit 9", command="/bin/true"))).exit_code == 0
    for command, code in (
        ("/bin/true; reboot", "program.unreadable"),
        ("true", "program.relative"),
        ("/etc/passwd", "program.no-interpreter"),
    ):
        with codes.raises(StartFailedError, code):
            await site.driver().start(site.spec("exit 9", command=command))


@pytest.mark.medium
async def test_usage_grows_while_it_runs_and_counts_children_that_have_ended(site):
    driver = site.driver()
    burn = "sh -c 'ulimit -t 1; while :; do :; done'"  # a second of processor time, however busy the host
    wait_for = "wait_for() { while ! [ -e $HOME/$1 ]; do sleep 0.02; done; }"
    spec = site.spec(
        f"{wait_for}; echo begun; wait_for go; {burn}; echo burnt; wait_for again; {burn} & wait; sleep 0.2",
        memory_bytes=64 * MIB,
    )
    await driver.start(spec)
    await until(lambda: "begun" in site.console(spec), "it has started, which takes Apptainer some time too")
    before = (await driver.measure([spec.id]))[spec.id]
    (spec.directory / "scratch" / "go").touch()
    await until(lambda: "burnt" in site.console(spec), "a child has used some time and ended")
    during = (await driver.measure([spec.id]))[spec.id]
    (spec.directory / "scratch" / "again").touch()
    after = (await site.ended(driver, spec.id)).usage
    first, second = during.cpu_seconds - before.cpu_seconds, after.cpu_seconds - during.cpu_seconds
    assert first > 0.5
    assert second > 0.5
    assert 0 < during.memory_bytes < 64 * MIB
    assert (await driver.measure(["nobody-knows"]))["nobody-knows"].cpu_seconds is None


async def test_a_host_directory_is_mounted_at_the_configured_path(site):
    shared = site.root / "shared"
    shared.mkdir()
    shared.chmod(0o777)
    (shared / "task").write_text("work\n")
    spec = site.spec(f"cat {shared}/task; echo done >{shared}/result", mounts=(str(shared),))
    assert (await site.run(spec)).exit_code == 0
    assert site.console(spec) == "work\n"
    assert (shared / "result").read_text() == "done\n"


async def test_a_directory_that_is_missing_is_no_outcome(site):
    with codes.raises(UnavailableError, "mounts.not-directory", "/no/such"):
        await site.driver().start(site.spec("exit 0", mounts=("/no/such",)))


@pytest.mark.parametrize("sandbox", ["none"], indirect=True)
async def test_without_a_sandbox_a_directory_is_where_it_is(site):
    with codes.raises(UnavailableError, "mounts.needs-sandbox", "/srv", "'none'"):
        await site.driver().start(site.spec("exit 0", mounts=("/srv:/srv:ro",)))
