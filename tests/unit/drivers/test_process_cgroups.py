"""What is read from the kernel's files, as values."""

import os
import re
from contextlib import ExitStack
from pathlib import Path

import pytest
from hypothesis import given
from hypothesis import strategies as st

from tests import wording
from vacnet.drivers.process import limits, processes
from vacnet.drivers.process.program import find_program
from vacnet.machines.driver import StartFailedError
from vacnet.machines.user_data import parse_interpreter

HYBRID = """\
24 1 0:22 / /sys/fs/cgroup ro,nosuid - tmpfs tmpfs ro,mode=755
25 24 0:23 / /sys/fs/cgroup/unified rw,nosuid shared:9 - cgroup2 cgroup2 rw
26 24 0:24 / /sys/fs/cgroup/cpu,cpuacct rw,nosuid shared:10 - cgroup cgroup rw,cpu,cpuacct
27 24 0:25 /docker/abc /sys/fs/cgroup/memory rw - cgroup cgroup rw,memory
"""
OWN = "4:cpu,cpuacct:/system.slice\n3:memory:/docker/abc/unit\n1:name=systemd:/x\n0::/user.slice/a:b.scope\n"


def test_mounts_of_both_versions_are_found_with_what_they_show():
    mounts = limits.parse_cgroup_mounts(HYBRID)
    assert mounts[""] == ("/sys/fs/cgroup/unified", "/")
    assert mounts["cpu"] == mounts["cpuacct"] == ("/sys/fs/cgroup/cpu,cpuacct", "/")
    assert mounts["memory"] == ("/sys/fs/cgroup/memory", "/docker/abc")


def test_a_mount_point_that_is_no_utf8_hides_no_other(tmp_path):
    file = tmp_path / "mountinfo"
    file.write_bytes(b"23 1 0:21 / /srv/M\xfcller\x0c\x85 rw - ext4 /dev/sdb rw\n" + HYBRID.encode())
    assert limits.parse_cgroup_mounts(processes.text(str(file))) == limits.parse_cgroup_mounts(HYBRID)


def test_our_own_cgroup_is_found_below_what_is_mounted():
    mounts, own = limits.parse_cgroup_mounts(HYBRID), limits.parse_cgroups(OWN)
    assert limits.own_cgroup_path(mounts["memory"], own["memory"]) == "/sys/fs/cgroup/memory/unit"
    assert limits.own_cgroup_path(mounts["cpu"], own["cpu"]) == "/sys/fs/cgroup/cpu,cpuacct/system.slice"
    assert limits.own_cgroup_path(mounts[""], own[""]) == "/sys/fs/cgroup/unified/user.slice/a:b.scope"
    assert limits.own_cgroup_path(("/sys/fs/cgroup", "/"), "/") == "/sys/fs/cgroup"


def test_the_leaf_we_once_moved_into_is_not_taken_for_our_cgroup():
    assert limits.own_cgroup_path(("/sys/fs/cgroup", "/"), "/unit/factory") == "/sys/fs/cgroup/unit"


def test_names_of_cgroups_stay_below_their_base_and_tell_factories_apart():
    trees = (limits.Tree("/base", 1, frozenset({"cpu"})),)
    for name, below in (("a.example.org", "a.example.org"), ("../../x", "_.._x"), ("..", "_")):
        (one,) = limits.cgroup_folders(trees, name, Path("/state/1"), "m1")
        assert re.fullmatch(rf"/base/vacnet/{re.escape(below)}-[0-9a-f]{{8}}/m1", one)
        assert limits.cgroup_folders(trees, name, Path("/state/2"), "m1") != [one]


def test_a_cgroup_is_made_although_another_machine_ends_and_removes_its_parent(tmp_path, monkeypatch):
    trees = (limits.Tree(str(tmp_path), 1, frozenset({"cpu"})),)
    ending, starting = (limits.cgroup_folders(trees, "a", Path("/state"), name) for name in ("m1", "m2"))
    limits.make_cgroups(trees, ending, processors=1, memory_bytes=1)
    mkdir = os.mkdir

    def mkdir_as_the_other_ends(*arguments):
        try:
            mkdir(*arguments)
        except FileExistsError:
            limits.remove_cgroups(ending)
            raise

    monkeypatch.setattr(os, "mkdir", mkdir_as_the_other_ends)
    limits.make_cgroups(trees, starting, processors=1, memory_bytes=1)
    assert Path(starting[0]).is_dir()


def test_a_machine_may_use_as_many_processors_as_it_has():
    files = limits.control_files(processors=8, memory_bytes=1 << 30)
    assert files["cpu.cfs_quota_us"] == "800000"
    assert files["cpu.max"] == "800000 100000"
    assert files["memory.max"] == files["memory.limit_in_bytes"] == str(1 << 30)
    assert (files["memory.swap.max"], files["pids.max"]) == ("0", "8192")


COUNTERS = (
    (
        {
            "memory.oom_control": "oom_kill_disable 0\nunder_oom 0\noom_kill 3\n",
            "memory.max_usage_in_bytes": "4096\n",
            "memory.limit_in_bytes": "8192\n",
            "cpuacct.usage": "1500000000\n",
        },
        {"oom_kills": 3, "memory_peak_bytes": 4096, "memory_limit_bytes": 8192, "cpu_seconds": 1.5},
    ),
    (
        {
            "memory.events": "low 0\noom 1\noom_kill 2\n",
            "memory.peak": "4096\n",
            "memory.max": "8192\n",
            "cpu.stat": "usage_usec 2500000\nuser_usec 1\n",
        },
        {"oom_kills": 2, "memory_peak_bytes": 4096, "memory_limit_bytes": 8192, "cpu_seconds": 2.5},
    ),
    ({"memory.max": "max\n"}, {}),
    ({}, {}),
)


@pytest.mark.parametrize(("content", "counted"), COUNTERS)
def test_both_versions_count_the_same_things(tmp_path, content, counted):
    for name, text in content.items():
        (tmp_path / name).write_text(text)
    assert processes.counters([str(tmp_path)]) == counted


def test_counters_of_several_trees_are_put_together(tmp_path):
    for folder, name, text in (("cpu", "cpuacct.usage", "1000000000"), ("memory", "memory.peak", "5")):
        (tmp_path / folder).mkdir()
        (tmp_path / folder / name).write_text(text)
    paths = [str(tmp_path / "cpu"), str(tmp_path / "memory")]
    assert processes.counters(paths) == {"cpu_seconds": 1.0, "memory_peak_bytes": 5}


def test_memory_in_use_leaves_out_what_the_kernel_may_drop(tmp_path):
    (tmp_path / "memory.current").write_text("1000\n")
    (tmp_path / "memory.stat").write_text("anon 1\ninactive_file 300\n")
    assert processes.memory_bytes(str(tmp_path)) == 700


@given(st.binary(max_size=15).filter(lambda name: b"\n" not in name))
def test_a_name_with_brackets_and_spaces_does_not_move_the_fields(name):
    fields = [b"S", b"7", b"8", b"9", *(str(number).encode() for number in range(7, 53))]
    one = processes.parse_stat(4, b"4 (" + name + b") " + b" ".join(fields) + b"\n")
    assert (one.state, one.parent, one.session, one.start) == ("S", 7, 9, 22)
    assert (one.own_ticks, one.children_ticks) == (14 + 15, 16 + 17)


def test_descendants_are_found_through_all_generations():
    def make(pid, parent):
        rest = b" ".join([b"0"] * 48)
        return processes.parse_stat(pid, f"{pid} (x) S {parent} ".encode() + rest)

    family = {pid: make(pid, parent) for pid, parent in ((2, 1), (3, 2), (4, 3), (5, 1), (6, 4), (7, 5))}
    assert [one.pid for one in processes.descendants(2, family)] == [3, 4, 6]
    assert processes.descendants(7, family) == []


def test_a_process_is_found_by_number_and_start_alone():
    own = processes.find_process(os.getpid())
    assert own is not None
    handle = processes.open_process(own.pid, own.start)
    assert handle is not None
    os.close(handle)
    assert processes.open_process(own.pid, own.start + 1) is None


INTERPRETERS = (
    (b"#!/bin/sh\n", "/bin/sh"),
    (b"#! /usr/bin/env python3\nx", "/usr/bin/env"),
    (b"#!/bin/sh", "/bin/sh"),
    (b"#!sh\n", None),
    (b"#!\n/bin/sh", None),
    (b" #!/bin/sh\n", None),
    (b"", None),
)


@pytest.mark.parametrize(("start", "interpreter"), INTERPRETERS)
def test_an_interpreter_is_read_as_the_kernel_reads_it(start, interpreter):
    assert parse_interpreter(start).decode() == (interpreter or "")


@given(st.binary(max_size=300))
def test_any_first_bytes_give_an_absolute_interpreter_or_none(start):
    interpreter = parse_interpreter(start)
    assert interpreter.startswith(b"/") or not interpreter


@pytest.mark.parametrize("start", [b"", b"echo\n", b"#!/bin/\0sh\n"])
def test_a_program_without_an_interpreter_is_refused(tmp_path, start):
    (tmp_path / "user_data").write_bytes(start)
    with wording.raises(StartFailedError, "program.no-interpreter"):
        find_program("/user_data", tmp_path / "user_data")


def test_the_copy_of_user_data_that_a_machine_has_is_not_named_as_what_to_correct(tmp_path):
    (tmp_path / "user_data").write_text("#!/no/such/python\n")
    with wording.raises(StartFailedError, "program.interpreter-missing"):
        find_program("/user_data", tmp_path / "user_data")


def test_what_cannot_be_read_is_named(tmp_path):
    with wording.raises(StartFailedError, "program.unreadable"):
        find_program("/user_data", tmp_path / "user_data")


def test_disk_is_counted_as_du_counts_it(tmp_path):
    (tmp_path / "deep" / "er").mkdir(parents=True)
    file = tmp_path / "deep" / "er" / "file"
    file.write_bytes(b"x" * 100_000)
    once = limits.disk_bytes([tmp_path])
    assert once >= 100_000
    (tmp_path / "other name").hardlink_to(file)
    (tmp_path / "link").symlink_to("/usr")
    with (tmp_path / "sparse").open("wb") as sparse:
        sparse.truncate(1 << 30)
    assert once <= limits.disk_bytes([tmp_path]) < once + 50_000
    assert limits.disk_bytes([tmp_path / "not there"]) == 0


def test_only_files_deleted_in_the_directories_count_while_they_are_open(tmp_path):
    own, other = tmp_path / "machine" / "scratch", tmp_path / "queue" / "scratch"
    with ExitStack() as files:
        for folder in (own, other):
            folder.mkdir(parents=True)
            for name in ("kept", "deleted"):
                file = files.enter_context((folder / name).open("wb"))
                file.write(b"x" * 100_000)
                file.flush()
            (folder / "deleted").unlink()
        size = limits.disk_bytes([own])
        assert limits.deleted_bytes([os.getpid(), 1 << 22], [own]) == size >= 100_000
    assert limits.deleted_bytes([os.getpid()], [own]) == 0


def test_a_file_that_goes_while_disk_is_counted_takes_nothing_from_those_beside_it(tmp_path):
    for number in range(9):
        (tmp_path / str(number)).write_bytes(b"x")
    with os.scandir(tmp_path) as entries:
        _, second, *others = [entry.name for entry in entries]
    walk = limits._walk([str(tmp_path)])
    next(walk)
    (tmp_path / second).unlink()
    assert len(list(walk)) == len(others)
