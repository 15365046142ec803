"""From the files of an engine folder to what is said of a machine: each row of the table in `status.py`."""

import os
import subprocess
import sys
import time
from unittest.mock import Mock

import pytest

from vacnet.config.sections import ProcessSettings
from vacnet.drivers.process import processes, status
from vacnet.drivers.process.driver import ProcessDriver
from vacnet.machines.machine import REBOOTED

PLAN = {
    "machine": "m1",
    "labels": {"vacnet.factory": "f1"},
    "disk_bytes": 1000,
    "memory_bytes": 1000,
    "cgroups": [],
}
KEEPER = {
    "pid": 1,
    "start": 2,
    "boot_id": "another",
    "payload_pid": 1,
    "payload_start": 2,
    "started_wall": 5.0,
}
ENDED = {"exit_code": 3, "ended_wall": 9.0, "cpu_seconds": 1.5, "memory_peak_bytes": 7}


def _folder(tmp_path, **content):
    """Make the engine folder of a machine without a keeper that lives."""
    (tmp_path / processes.FOLDER).mkdir()
    (tmp_path / processes.FOLDER / processes.LOCK).touch()
    handle = processes.open_folder(str(tmp_path))
    for name, values in content.items():
        processes.write(handle, f"{name}.json", values)
    os.close(handle)
    return tmp_path


@pytest.fixture
def running(tmp_path):
    """The directory of a machine without cgroups, whose supervisor is this process."""
    directory = _folder(tmp_path, plan=PLAN, keeper=KEEPER | {"pid": os.getpid()})
    handle = processes.open_folder(str(directory))
    lock = processes.lock(handle)
    assert lock is not None
    yield directory
    os.close(lock)
    os.close(handle)


def test_without_cgroups_the_cpu_time_of_ended_processes_counts(running):
    before = status.Measurement().usage_in(running).cpu_seconds
    burn = "import time\nwhile time.process_time() < 0.05: pass"
    subprocess.run([sys.executable, "-S", "-c", burn], check=True)
    after = status.Measurement().usage_in(running).cpu_seconds
    assert before is not None
    assert after is not None
    assert after - before >= 0.03


def test_one_measurement_reads_the_table_of_processes_once(running, monkeypatch):
    table = Mock(wraps=processes.table)
    monkeypatch.setattr(processes, "table", table)
    measurement = status.Measurement()
    for _ in range(3):
        measurement.usage_in(running)
    assert table.call_count == 1


def test_the_cpu_time_of_a_machine_whose_supervisor_is_gone_is_unknown(tmp_path):
    directory = _folder(tmp_path, plan=PLAN, keeper=KEEPER)
    assert status.Measurement().usage_in(directory).cpu_seconds is None


def test_an_end_is_reported_with_all_that_was_recorded(tmp_path):
    found = status.read_folder(_folder(tmp_path, plan=PLAN, keeper=KEEPER, ended=ENDED))
    assert found is not None
    told = status.describe(found)
    assert (told.machine_id, told.reference, told.running) == ("m1", "1:2", False)
    assert (told.started_wall, told.ended_wall, told.exit_code, told.lost) == (5.0, 9.0, 3, "")
    assert (told.usage.cpu_seconds, told.usage.memory_bytes) == (1.5, 7)


def test_a_keeper_that_has_the_lock_runs_and_one_that_has_not_does_not(tmp_path):
    folder = _folder(tmp_path, plan=PLAN, keeper=KEEPER)
    handle = processes.open_folder(str(folder))
    mine = processes.lock(handle)
    assert mine is not None
    during = status.read_folder(folder)
    os.close(mine)
    after = status.read_folder(folder)
    os.close(handle)
    assert during is not None
    assert after is not None
    assert (during.running, after.running) == (True, False)


def test_looking_keeps_nobody_else_from_looking(tmp_path):
    handle = processes.open_folder(str(_folder(tmp_path)))
    one, two = processes.lock(handle, shared=True), processes.lock(handle, shared=True)
    assert one is not None
    assert two is not None
    assert processes.lock(handle) is None
    for each in (one, two, handle):
        os.close(each)


@pytest.mark.parametrize("content", [{"plan": PLAN}, {"plan": PLAN, "ended": {"failed": "no such user"}}])
def test_a_start_that_was_cut_off_or_refused_is_cleared(tmp_path, content):
    folder = _folder(tmp_path, **content)
    assert status.settle(folder) is None
    assert not (folder / processes.FOLDER).exists()


def test_a_machine_of_another_boot_is_lost_to_it_and_stays_so(tmp_path):
    folder = _folder(tmp_path, plan=PLAN, keeper=KEEPER)
    settled = status.settle(folder)
    assert settled is not None
    assert (status.describe(settled).lost, settled.finished) == (REBOOTED, True)
    assert status.read_folder(folder) == settled


def test_nothing_is_made_of_a_folder_without_a_plan(tmp_path):
    assert status.read_folder(tmp_path) is None
    assert status.read_folder(_folder(tmp_path, keeper=KEEPER)) is None


KILLED = {**ENDED, "exit_code": 137, "oom_kills": 1, "memory_limit_bytes": 1000}

MEMORY = (
    (KILLED, None, (True, 7, 1000)),
    ({**KILLED, "exit_code": 0}, None, (False, 0, 0)),
    ({**KILLED, "oom_kills": 0}, None, (False, 0, 0)),
    (ENDED, {"memory_used_bytes": 1500, "memory_limit_bytes": 1000}, (True, 1500, 1000)),
)


@pytest.mark.parametrize(("ended", "over", "told"), MEMORY)
def test_running_out_of_memory_is_recognised(tmp_path, ended, over, told):
    content = {"plan": PLAN, "keeper": KEEPER, "ended": ended, **({"over": over} if over else {})}
    found = status.read_folder(_folder(tmp_path, **content))
    assert found is not None
    one = status.describe(found)
    assert (one.out_of_memory, one.memory_used_bytes, one.memory_limit_bytes) == told


DISK = (
    (153, 1000, None, True),
    (153, 0, None, False),
    (0, 1000, None, False),
    (0, 1000, {"disk_used_bytes": 1}, True),
)


@pytest.mark.parametrize(("exit_code", "limit", "over", "told"), DISK)
def test_exceeding_the_disk_limit_is_recognised(tmp_path, exit_code, limit, over, *, told):
    plan = {**PLAN, "disk_bytes": limit}
    content = {"plan": plan, "keeper": KEEPER, "ended": {**ENDED, "exit_code": exit_code}}
    found = status.read_folder(_folder(tmp_path, **content, **({"over": over} if over else {})))
    assert found is not None
    assert status.describe(found).over_disk is told


@pytest.mark.medium
def test_directories_of_ended_machines_cost_little_more_than_to_ask_whether_they_are_there(tmp_path):
    names = [f"{number}_t_00" for number in range(2000)]
    for name in names:
        (tmp_path / "machines" / name).mkdir(parents=True)
    _folder(tmp_path / "machines" / names[7], plan=PLAN)

    def ask():
        return [os.path.lexists(f"{tmp_path}/machines/{name}/{processes.FOLDER}") for name in names]

    def find():
        return status.find_folders(tmp_path / "machines")

    assert [path.name for path in find()] == [names[7]]
    assert _seconds(find) < 3 * _seconds(ask)


def test_directories_of_ended_machines_are_searched_once(tmp_path, monkeypatch):
    for name in ("1_t_00", "2_t_00"):
        (tmp_path / "machines" / name).mkdir(parents=True)
    _folder(tmp_path / "machines" / "1_t_00", plan=PLAN)
    driver = ProcessDriver(ProcessSettings(), tmp_path, "f1")
    before = driver._read_folders()
    monkeypatch.delattr(status, "find_folders")
    assert driver._read_folders() == before != []


def _seconds(do):
    """Return the processor time that something takes when nothing disturbs it."""
    taken = []
    for _ in range(10):
        begun = time.process_time()
        do()
        taken.append(time.process_time() - begun)
    return min(taken)
