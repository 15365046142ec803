"""The limits of a container, and what is reported if it exceeds them."""

import os
from pathlib import Path

import pytest
from msgspec.structs import replace

from tests.integration.docker.docker_site import MIB, until
from tests.support.busy_machine import FOUR_BUSY, assert_that_three_threads_are_excess
from tools.engine import import_tiny_image
from vacnet.drivers.docker.monitor import cgroups_of
from vacnet.drivers.process import processes
from vacnet.factory.control.console_log import LogReader, Place

pytestmark = pytest.mark.engine("docker")

HOG = "dd if=/dev/zero of=/dev/null bs=300M count=1"
"""Reads 300 MB into one buffer."""
LINE = "0123456789012345678901234567890123456789012345678901234567890"


async def test_a_machine_that_fills_its_memory_ends_for_it(site):
    driver = site.driver()
    seen = await site.run(site.spec(f"exec {HOG}", memory_bytes=32 * MIB), driver)
    assert seen.out_of_memory
    assert (seen.exit_code, seen.lost) == (137, "")
    assert (seen.memory_used_bytes, seen.memory_limit_bytes) == (32 * MIB, 32 * MIB)
    assert (await site.driver().list_machines())[seen.machine_id].out_of_memory


async def test_a_payload_that_outlives_the_end_of_a_greedy_child_did_not_end_for_memory(site):
    seen = await site.run(site.spec(f"{HOG}; exit 0", memory_bytes=32 * MIB))
    assert (seen.exit_code, seen.out_of_memory, seen.memory_used_bytes) == (0, False, 0)


async def test_a_killed_payload_that_was_within_its_memory_did_not_end_for_it(site):
    driver = site.driver()
    spec = site.spec("exec sleep 1000", memory_bytes=32 * MIB)
    site.api.kill(await driver.start(spec))
    seen = await site.ended(driver, spec.id)
    assert (seen.exit_code, seen.out_of_memory) == (137, False)


async def test_processors_memory_swap_and_processes_are_held_by_the_kernel(site):
    driver = site.driver(pids_limit_per_processor=50)
    spec = site.spec("exec sleep 1000", processors=3)
    await driver.start(spec)
    host = site.inspect(spec.name)["HostConfig"]
    assert (host["CpuQuota"], host["CpuPeriod"], host["CpuShares"]) == (300_000, 100_000, 3072)
    assert (host["Memory"], host["MemorySwap"], host["PidsLimit"]) == (64 * MIB, 64 * MIB, 150)
    assert not host["Privileged"]
    assert not host["CapAdd"]
    paths = cgroups_of(site.inspect(spec.name)["State"]["Pid"], site.inspect(spec.name)["Id"])
    assert processes.counters(paths)["memory_limit_bytes"] == 64 * MIB
    assert any("nr_throttled" in processes.fields(f"{path}/cpu.stat") for path in paths)


async def test_a_machine_that_forks_without_end_stays_within_its_processes_and_can_be_ended(site):
    driver = site.driver(pids_limit_per_processor=60)
    spec = site.spec("(while :; do sleep 1000 & done) & exec tail -f /dev/null", memory_bytes=256 * MIB)
    reference = await driver.start(spec)
    await until(lambda: _processes(site, reference) >= 55, "its processes are used up")
    assert _processes(site, reference) <= 60
    await driver.stop(spec.id, 0.2)
    seen = (await driver.list_machines())[spec.id]
    assert (seen.running, seen.out_of_memory) == (False, False)


def _processes(site, reference):
    if not site.inspect(reference)["State"]["Running"]:
        return 0
    return len(site.api.top(reference)["Processes"])


async def test_a_flood_of_output_is_bounded_and_keeps_its_beginning_and_its_end(site):
    driver = site.driver(log_bytes_max=2 * MIB)
    flood = f"yes {LINE} | head -c 30000000"
    spec = site.spec(f"echo first words; sleep 1; {flood}; echo; echo last words; exit 6")
    await driver.start(spec)
    seen = await site.ended(driver, spec.id)
    await driver.remove(spec.id)
    said = b"".join(LogReader(spec.directory / "console.log", Place()).new())
    assert seen.exit_code == 6
    assert len(said) <= 13 * MIB
    assert said.startswith(b"first words\n")
    assert said.endswith(b"\nlast words\n")
    assert b"output is missing here, because the engine deleted it" in said


@pytest.mark.slow
async def test_a_flood_is_bounded_in_the_engine_too(site):
    driver = site.driver(log_bytes_max=2 * MIB)
    spec = site.spec(f"yes {LINE} | head -c 20000000; echo; echo end; exec sleep 1000")
    reference = await driver.start(spec)
    log = Path(site.inspect(reference)["LogPath"])
    await driver.list_machines()
    await until(lambda: site.console(spec).endswith("end\n"), "the flood is over")
    assert sum(file.stat().st_size for file in log.parent.glob("*.log*")) <= 3 * MIB


async def test_output_can_be_read_during_and_after_a_run(site):
    driver = site.driver()
    spec = site.spec(
        "echo one; while ! [ -e $JOBOUTPUTS/go ]; do sleep 0.02; done; echo two >&2; printf three"
    )
    await driver.start(spec)
    await driver.list_machines()
    await until(lambda: site.console(spec) == "one\n", "the first word is copied")
    (spec.directory / "joboutputs" / "go").touch()
    await site.ended(driver, spec.id)
    await driver.remove(spec.id)
    assert sorted(site.console(spec).split("\n")) == ["one", "three", "two"] or site.console(spec) == (
        "one\ntwo\nthree"
    )


async def test_output_is_neither_lost_nor_doubled_across_a_factory_restart(site):
    script = "i=0; while [ $i -lt 400 ]; do echo line $i; i=$((i+1)); [ $((i%20)) = 0 ] && sleep 0.05; done"
    spec = site.spec(script)
    for _ in range(4):
        driver = site.driver()
        await driver.start(spec)
        await driver.list_machines()
        await _more(site, spec)
        await driver.close()
    last = site.driver()
    await site.ended(last, spec.id)
    await last.remove(spec.id)
    assert site.console(spec).split("\n") == [*(f"line {n}" for n in range(400)), ""]


async def _more(site, spec):
    """Wait until more of a machine's words is copied than now, or there will be no more."""
    before = len(site.console(spec))
    await until(
        lambda: len(site.console(spec)) > before or not site.inspect(spec.name)["State"]["Running"],
        "more is copied",
    )


FILL = "for i in 1 2 3 4 5 6; do head -c 1000000 /dev/urandom > {place}/$i; done; sync; exec sleep 1000"


@pytest.mark.parametrize("place", ["/root", "/var/spool/joboutputs", "/scratch", "/volume"])
async def test_a_machine_over_its_disk_is_ended_and_says_so(site, place):
    image = import_tiny_image(site.api, "volume", ["VOLUME /volume"])
    spec = site.spec(
        FILL.format(place=place), disk_bytes=4_000_000, root_image=image, tmp_binds=("/scratch",)
    )
    seen = await site.run(spec)
    assert (seen.over_disk, seen.out_of_memory, seen.lost, seen.running) == (True, False, "", False)
    assert (await site.driver().list_machines())[spec.id].over_disk


@pytest.mark.parametrize("place", ["/root", "/var/spool/joboutputs"])
async def test_deleted_files_that_are_still_open_count_as_disk(site, place):
    one = f'eval "exec $i>{place}/f"; rm {place}/f; head -c 1000000 /dev/zero >&$i'
    spec = site.spec(f"for i in 3 4 5 6 7; do {one}; done; exec sleep 20", disk_bytes=4_000_000)
    assert (await site.run(spec)).over_disk


CUT_OFF = "head -c 9000000 /dev/zero >$JOBOUTPUTS/file"
NEVER = 1e6


@pytest.mark.parametrize(
    ("script", "exit_code"),
    [
        pytest.param(CUT_OFF, 153, id="the kernel kills"),
        pytest.param(f"exec {CUT_OFF}", 1, id="the first process is not killed"),
        pytest.param(f"trap '' XFSZ; {CUT_OFF} || exit 3", 3, id="who ignores the signal is not killed"),
    ],
)
async def test_a_single_file_larger_than_the_whole_disk_is_cut_off_by_the_kernel(site, script, exit_code):
    spec = site.spec(script, disk_bytes=3_000_000)
    seen = await site.run(spec, site.driver(disk_seconds=NEVER))
    assert (spec.directory / "joboutputs" / "file").stat().st_size == 3_000_000
    assert (seen.exit_code, seen.over_disk) == (exit_code, True)


async def test_a_machine_that_fails_with_room_on_its_disk_did_not_end_for_it(site):
    spec = site.spec("head -c 2000000 /dev/zero >$JOBOUTPUTS/file; exit 1", disk_bytes=3_000_000)
    seen = await site.run(spec, site.driver(disk_seconds=NEVER))
    assert (seen.exit_code, seen.over_disk) == (1, False)


async def test_a_machine_that_did_its_work_on_a_full_disk_did_not_end_for_it(site):
    spec = site.spec(f"{CUT_OFF}; exit 0", disk_bytes=3_000_000)
    seen = await site.run(spec, site.driver(disk_seconds=NEVER))
    assert (seen.exit_code, seen.over_disk) == (0, False)


async def test_links_out_of_a_machine_count_nothing(site):
    spec = site.spec("ln -s /bin $JOBOUTPUTS/x; ln -s / /root/y; sleep 0.7; exit 0", disk_bytes=1_000_000)
    seen = await site.run(spec)
    assert (seen.exit_code, seen.over_disk) == (0, False)


async def test_a_pinned_container_sees_only_its_cpus_and_keeps_its_quota(site):
    cpu = max(os.sched_getaffinity(0))
    script = "{ nproc; grep Cpus_allowed_list /proc/self/status; } >$JOBOUTPUTS/seen"
    spec = replace(site.spec(script), cpus=(cpu,))
    await site.run(spec)
    assert (spec.directory / "joboutputs/seen").read_text().split() == ["1", "Cpus_allowed_list:", str(cpu)]
    assert site.inspect(spec.name)["HostConfig"]["CpuQuota"] == 100_000


async def test_a_container_whose_cpus_the_engine_refuses_runs_unpinned(site):
    spec = replace(site.spec("exit 4"), cpus=(4095,))
    assert (await site.run(spec)).exit_code == 4
    assert site.inspect(spec.name)["HostConfig"]["CpusetCpus"] == ""


async def test_threads_beyond_its_processors_are_counted(site):
    await assert_that_three_threads_are_excess(site.driver(), site.spec(FOUR_BUSY))
