"""The limits of a machine, and what is reported if it exceeds them."""

import os
import subprocess
from pathlib import Path

import pytest
from msgspec.structs import replace

from tests.integration.process.process_site import (
    MIB,
    PROCESSES_ALONE,
    cgroups_of,
    token,
    until,
    with_argument,
)
from tests.support.busy_machine import FOUR_BUSY, assert_that_three_threads_are_excess
from vacnet.drivers.process import processes, system_calls
from vacnet.drivers.process.prepare import NICENESS
from vacnet.factory.control.console_log import MISSING, LogReader, Place

CLONE_FS, CLONE_NEWNS = 0x200, 0x20000
NICENESS_MAX = 19
"""The kernel's: nobody is nicer."""
HOG = "(head -c 300000000 /dev/zero && sleep 1000) | tail -n 1"
"""Holds 300 MB in the memory of `tail`, which waits for a line's end; when it is killed all of it ends."""


async def test_a_machine_that_fills_its_memory_ends_for_it(site):
    driver = site.driver(guard_seconds=0.1)
    status = await site.run(site.spec(HOG, memory_bytes=64 * MIB), driver)
    assert status.out_of_memory
    assert status.exit_code != 0
    assert status.memory_limit_bytes == 64 * MIB
    assert status.memory_used_bytes > 60 * MIB
    assert (await site.driver().list_machines())[status.machine_id] == status


async def test_a_payload_that_outlives_the_end_of_a_greedy_child_did_not_end_for_memory(site):
    driver = site.driver()
    await driver.probe()
    if not _held_by_kernel(driver, "memory"):
        # Without one nobody can tell whose memory it was: the test before this one holds what then happens.
        pytest.skip("without a memory cgroup the whole machine is stopped")
    status = await site.run(site.spec(f"{HOG}; echo went on; exit 0", memory_bytes=64 * MIB), driver)
    assert (status.exit_code, status.out_of_memory) == (0, False)


def _held_by_kernel(driver, controller):
    return driver._capabilities is not None and controller in driver._capabilities.limited


@PROCESSES_ALONE
async def test_processors_and_tasks_are_held_by_the_kernel_where_it_can(site):
    driver = site.driver()
    spec = site.spec("grep -i nice /proc/self/status; nice; exec sleep 1000")
    await driver.start(spec)
    await until(lambda: site.console(spec), "the payload told its priority")
    if not _held_by_kernel(driver, "cpu"):
        assert _priority(site, spec) == min(os.nice(0) + NICENESS, NICENESS_MAX)
        return
    values = {name: text for path in cgroups_of(spec.id) for name, text in _limits(path).items()}
    quota = values.get("cpu.cfs_quota_us") or values["cpu.max"].split()[0]
    assert quota == "100000"
    assert values["pids.max"] == "4096"
    assert _priority(site, spec) == os.nice(0)


def _priority(site, spec):
    """Return what a payload said of its own; it has that of these tests, which may be nice themselves."""
    return int(site.console(spec).split()[-1])


def _limits(path):
    names = ("cpu.cfs_quota_us", "cpu.max", "pids.max")
    return {name: (path / name).read_text().strip() for name in names if (path / name).exists()}


async def test_cgroups_are_gone_when_a_machine_is_forgotten(site):
    driver = site.driver()
    spec = site.spec("exit 0")
    await site.run(spec, driver)
    await driver.remove(spec.id)
    assert cgroups_of(spec.id) == []


async def test_a_flood_of_output_is_bounded_and_keeps_its_beginning_and_its_end(site):
    flood = "head -c 60000000 /dev/zero | tr '\\0' x"
    spec = site.spec(f"echo first words; {flood}; echo; echo last words; exit 6")
    status = await site.run(spec)
    said = b"".join(LogReader(spec.directory / "console.log", Place()).new())
    assert status.exit_code == 6
    assert 8 * MIB < len(said) <= 13 * MIB
    assert said.startswith(b"first words\nxxx")
    assert said.endswith(b"xxx\nlast words\n")
    assert MISSING in said


async def test_output_goes_on_being_taken_while_no_factory_lives(site):
    first = site.driver()
    spec = site.spec("while ! [ -e $HOME/go ]; do sleep 0.02; done; head -c 1000000 /dev/zero; echo end")
    await first.start(spec)
    await first.close()
    site.drivers.remove(first)
    (spec.directory / "scratch" / "go").touch()
    await until(lambda: site.console(spec).endswith("end\n"), "all output is in the log")


async def test_a_machine_over_its_disk_is_stopped_and_says_so(site):
    word, driver = token(), site.driver(guard_seconds=0.1)
    fill = "for i in 1 2 3 4 5 6; do head -c 1000000 /dev/zero > $HOME/$i; done"
    spec = site.spec(f"{fill}; exec sleep {word}", disk_bytes=4_000_000)
    status = await site.run(spec, driver)
    assert (status.over_disk, status.out_of_memory, status.running) == (True, False, False)
    assert with_argument(word) == []
    assert (await site.driver().list_machines())[spec.id].over_disk


async def test_deleted_files_that_are_still_open_count_as_disk(site):
    fill = 'for i in 3 4 5 6 7; do eval "exec $i>$HOME/f"; rm $HOME/f; head -c 1000000 /dev/zero >&$i; done'
    spec = site.spec(f"{fill}; exec sleep 10", disk_bytes=4_000_000)
    status = await site.run(spec, site.driver(guard_seconds=0.1))
    assert (status.over_disk, status.running) == (True, False)


@pytest.fixture
def own_mounts():
    """Keep this thread's mounts from other tests, whose bwrap fails if one goes away while it starts."""
    directory, shared = Path.cwd(), os.open("/proc/thread-self/ns/mnt", os.O_RDONLY)
    system_calls.unshare(CLONE_NEWNS)
    subprocess.run(["mount", "--make-rslave", "/"], check=True)
    yield
    system_calls.unshare(CLONE_FS)  # from the threads that the test has started
    system_calls.setns(shared)
    os.close(shared)
    os.chdir(directory)


@pytest.fixture
def small(own_mounts, root):
    """A file system of eight megabytes for the machines' directories."""
    made = root / "machines"
    made.mkdir()
    subprocess.run(["mount", "-t", "tmpfs", "-o", "size=8m,mode=755", "none", str(made)], check=True)
    yield made
    subprocess.run(["umount", "--lazy", str(made)], check=True)


# Only root may mount a disk small enough to fill; the test before the fixture holds a machine's own limit for
# every user, and continuous integration is root.
@pytest.mark.skipif(os.geteuid() != 0, reason="only root can mount a small disk")
async def test_a_machine_that_fills_the_disk_of_the_host_is_stopped_and_says_so(small, site):
    fill = "i=0; while head -c 1000000 /dev/zero >$HOME/$i; do i=$((i + 1)); done"
    spec = site.spec(f"{fill}; exec sleep 1000", disk_bytes=4_000_000)
    await site.driver().start(spec)
    await until(lambda: os.statvfs(small).f_bavail == 0, "the disk is full")
    status = await site.ended(site.driver(guard_seconds=0.1), spec.id)
    assert (status.over_disk, status.running) == (True, False)


CUT_OFF = "head -c 9000000 /dev/zero >$JOBOUTPUTS/file"


@pytest.mark.parametrize("script", [f"exec {CUT_OFF}", f"trap '' XFSZ; {CUT_OFF} || exit 3"])
async def test_a_single_file_larger_than_the_whole_disk_is_cut_off_by_the_kernel(site, script):
    spec = site.spec(script, disk_bytes=3_000_000)
    status = await site.run(spec)
    assert status.over_disk
    assert (spec.directory / "joboutputs" / "file").stat().st_size == 3_000_000


async def test_a_machine_that_fails_with_room_on_its_disk_did_not_end_for_it(site):
    spec = site.spec("head -c 2000000 /dev/zero >$JOBOUTPUTS/file; exit 3", disk_bytes=3_000_000)
    status = await site.run(spec)
    assert (status.exit_code, status.over_disk) == (3, False)


async def test_links_out_of_a_machine_count_nothing(site):
    driver = site.driver(guard_seconds=0.05)
    spec = site.spec("ln -s /usr $HOME/usr; ln -s / $JOBOUTPUTS/all; sleep 0.7; exit 0", disk_bytes=1_000_000)
    status = await site.run(spec, driver)
    assert (status.exit_code, status.over_disk) == (0, False)


@pytest.mark.parametrize("sandbox", ["none"], indirect=True)
async def test_a_supervisor_adds_less_than_two_mebibytes_to_the_host(site):
    driver = site.driver()
    references = [await driver.start(site.spec("echo x; exec sleep 1000")) for _ in range(3)]
    for reference in references:
        rollup = (processes.read(f"/proc/{reference.split(':')[0]}/smaps_rollup") or b"").decode()
        private = [int(line.split()[1]) for line in rollup.splitlines() if line.startswith("Private_")]
        assert 0 < sum(private) < 2048


async def test_a_pinned_machine_sees_only_its_cpus(site):
    cpu = max(os.sched_getaffinity(0))
    spec = replace(site.spec("nproc; grep Cpus_allowed_list /proc/self/status"), cpus=(cpu,))
    await site.run(spec)
    assert site.console(spec).split() == ["1", "Cpus_allowed_list:", str(cpu)]


async def test_a_machine_whose_cpus_are_gone_runs_on_the_others(site):
    assert (await site.run(replace(site.spec("exit 4"), cpus=(4095,)))).exit_code == 4


async def test_threads_beyond_its_processors_are_counted(site):
    await assert_that_three_threads_are_excess(site.driver(), site.spec(FOUR_BUSY))
