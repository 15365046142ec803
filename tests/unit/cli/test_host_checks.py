"""What `vacnet doctor` finds on a host."""

import json
import os

import pytest
from msgspec.structs import replace

from tests import wording
from tests.builders import make_settings
from tests.unit.machines.samples import HOST as HOST_IDENTITY
from tests.unit.machines.samples import spec
from tools.space.space import free_ports
from vacnet.api.status import Status
from vacnet.cli.checks import host as host_checks
from vacnet.config.engines import Model
from vacnet.config.model import Target
from vacnet.machines.directory import FINISHED, prepare

OK, WARNING, CRITICAL = Status.OK, Status.WARNING, Status.CRITICAL
MOUNT = "30 1 0:1 / {point} {options} {fields}- {kind} source rw\n"


def _settings(state, targets=(), toml=""):
    text = f'[factory]\ndisk_free_min = "0 MiB"\n{toml}\n'
    return replace(make_settings(text, state_directory=str(state), processors=2), targets=targets)


def _check(root, files, *targets, toml=""):
    """Return the findings on a host with these kernel files."""
    for name, text in files.items():
        (root / name).parent.mkdir(parents=True, exist_ok=True)
        (root / name).write_text(text)
    return list(host_checks.check_host(host_checks.InspectedHost(_settings(root, targets, toml), root)))


def _about(subject, findings):
    return [one for one in findings if one.problem.code.startswith(subject)]


def _codes(findings):
    return [(one.status, one.problem.code) for one in findings]


def _expect(findings, *expected):
    """Check statuses and codes, and record the wording."""
    assert _codes(findings) == list(expected)
    if findings:
        wording.check([one.problem for one in findings])


def _mounts(point, kind="ext4", options="rw", *, fields=""):
    line = MOUNT.format(point=point, kind=kind, options=options, fields=fields)
    return {"proc/self/mountinfo": MOUNT.format(point="/", kind="ext4", options="rw", fields="") + line}


def _target(model=Model.DOCKER, *repositories):
    return Target(name="t", machine_model=model, cvmfs_repositories=repositories)


def test_every_problem_has_a_remedy(tmp_path):
    assert [one for one in _check(tmp_path, {}) if one.status is not OK and not one.problem.remedy] == []


@pytest.mark.parametrize(
    ("kind", "options", "code"),
    [("nfs4", "rw", "disk.network"), ("tmpfs", "rw", "disk.in-memory"), ("ext4", "rw,noexec", "disk.noexec")],
)
def test_an_unsuitable_file_system(tmp_path, kind, options, code):
    found = _about("disk", _check(tmp_path, _mounts(tmp_path, kind, options)))
    _expect([one for one in found if one.status is not OK], (CRITICAL, code))


def test_a_local_disk_is_good(tmp_path):
    (disk,) = _about("disk", _check(tmp_path, _mounts(tmp_path)))
    assert (disk.status, "ext4" in str(disk.problem)) == (OK, True)


def test_the_later_of_two_mounts_at_one_point_counts(tmp_path):
    later = MOUNT.format(point=tmp_path, kind="tmpfs", options="rw", fields="")
    files = {"proc/self/mountinfo": _mounts(tmp_path)["proc/self/mountinfo"] + later}
    assert (CRITICAL, "disk.in-memory") in _codes(_check(tmp_path, files))


@pytest.mark.parametrize(
    ("enforces", "found", "left", "reported"),
    [
        ("1", "var_lib_t", (), True),
        ("1", "container_file_t", (), False),
        ("1", "var_lib_t", (FINISHED,), False),
        ("0", "var_lib_t", (), False),
    ],
)
def test_a_machine_that_selinux_keeps_from_its_directory(tmp_path, label, enforces, found, left, reported):
    machine = spec(Model.DOCKER, directory=tmp_path / "machines" / "1700000000_grid-prod_03")
    prepare(machine, HOST_IDENTITY, None)
    label(machine.directory, found)
    for name in left:
        (machine.directory / name).touch()
    findings = _about("selinux", _check(tmp_path, {"sys/fs/selinux/enforce": enforces}))
    assert ["--type container_file_t" in str(one.problem) for one in findings] == [True] * reported


@pytest.mark.parametrize(
    ("kibibytes", "status", "code"),
    [(4_000_000, OK, "memory.enough"), (3_000_000, WARNING, "memory.overcommitted")],
)
def test_more_memory_for_machines_than_the_host_has(tmp_path, kibibytes, status, code):
    found = _check(tmp_path, {"proc/meminfo": f"MemTotal:  {kibibytes} kB\nMemFree: 9 kB\n"})
    _expect(_about("memory", found), (status, code))


@pytest.mark.parametrize(
    ("gibibytes", "line", "status", "code"),
    [
        (24, "", WARNING, "memory.unused"),
        (7, "", OK, "memory.enough"),
        (24, 'memory = "4 GiB"', OK, "memory.enough"),
        (24, 'memory = "auto"', OK, "memory.enough"),
        (1, 'memory = "auto"', WARNING, "memory.overcommitted"),
    ],
)
def test_much_less_memory_for_machines_than_the_host_has(tmp_path, gibibytes, line, status, code):
    found = _check(tmp_path, {"proc/meminfo": f"MemTotal:  {gibibytes << 20} kB\n"}, toml=line)
    _expect(_about("memory", found), (status, code))


@pytest.mark.parametrize(
    ("file", "status", "code"),
    [
        ("sys/fs/cgroup/cgroup.controllers", OK, "cgroups.v2"),
        ("sys/fs/cgroup/unified/cgroup.procs", WARNING, "cgroups.hybrid"),
        ("sys/fs/cgroup/memory/tasks", OK, "cgroups.v1"),
        ("sys/nothing", CRITICAL, "cgroups.none"),
    ],
)
def test_cgroups_of_each_version(tmp_path, file, status, code):
    _expect(_about("cgroups", _check(tmp_path, {file: "cpu memory"})), (status, code))


def test_hybrid_cgroups_are_no_warning_where_only_processes_run(tmp_path):
    only = Target(name="a", machine_model=Model.PROCESS)
    found = _check(tmp_path, {"sys/fs/cgroup/unified/cgroup.procs": ""}, only)
    assert _codes(_about("cgroups", found) + _about("host.no-capability", found)) == [(OK, "cgroups.hybrid")]


LOADED = "LoadState=loaded KillMode=process"


def _unit(root, monkeypatch, script):
    """Return the findings about the unit if `systemctl` is this script, which prints one field a word."""
    systemctl = root / "bin/systemctl"
    systemctl.parent.mkdir()
    systemctl.write_text(f"#!/bin/sh\n({script}) | tr ' ' '\\n'\n")
    systemctl.chmod(0o755)
    monkeypatch.setenv("PATH", str(systemctl.parent), prepend=os.pathsep)
    return _about("unit", _check(root, {"run/systemd/system/x": ""}))


@pytest.mark.parametrize(
    ("answer", "status", "code"),
    [
        ("LoadState=not-found", WARNING, "unit.missing"),
        ("LoadState=masked", WARNING, "unit.masked"),
        ("LoadState=error", WARNING, "unit.unreadable"),
        ("", WARNING, "unit.no-answer"),
        (f"{LOADED} ActiveState=failed", CRITICAL, "unit.inactive"),
        (f"{LOADED} ActiveState=active UnitFileState=disabled", WARNING, "unit.disabled"),
    ],
)
def test_each_state_of_the_unit(tmp_path, monkeypatch, answer, status, code):
    _expect(_unit(tmp_path, monkeypatch, f"echo {answer}"), (status, code))


def test_a_users_factory_has_its_unit_in_the_users_systemd(tmp_path, monkeypatch):
    monkeypatch.setattr("os.geteuid", lambda: 1000)
    script = f"[ $1 = --user ] && echo {LOADED} ActiveState=failed || echo LoadState=not-found"
    _expect(_unit(tmp_path, monkeypatch, script), (CRITICAL, "unit.inactive"))


def test_cvmfs_that_is_not_shared_and_a_missing_repository(tmp_path):
    (tmp_path / "cvmfs/good.example.org").mkdir(parents=True)
    target = _target(Model.DOCKER, "good.example.org", "none.example.org")
    repositories = [(OK, "cvmfs.available"), (CRITICAL, "cvmfs.unavailable")]
    found = _about("cvmfs", _check(tmp_path, _mounts("/cvmfs", "autofs"), target))
    assert _codes(found) == [(CRITICAL, "cvmfs.not-shared"), *repositories]
    for fields in ("shared:1 ", "master:7 "):  # an engine takes either
        found = _about("cvmfs", _check(tmp_path, _mounts("/cvmfs", "autofs", fields=fields), target))
        assert _codes(found) == repositories


def test_processes_are_not_checked_as_another_user(tmp_path, monkeypatch):
    settings = _settings(tmp_path, (_target(Model.PROCESS),))
    monkeypatch.setattr("os.geteuid", lambda: tmp_path.stat().st_uid + 1)
    _expect(list(host_checks.check_processes(settings)), (WARNING, "process.other-user"))


def test_cvmfs_and_kvm_are_checked_only_if_a_target_needs_them(tmp_path):
    assert not _about("cvmfs", _check(tmp_path, {}, _target(), _target(Model.VM, "mounts.example.org")))
    assert not _about("kvm", _check(tmp_path, {}, _target()))


@pytest.mark.parametrize("model", [Model.CERNVM3, Model.CERNVM4, Model.VM_RAW])
def test_a_virtual_machine_needs_no_repository_on_the_host(tmp_path, model):
    assert not _about("cvmfs", _check(tmp_path, {}, _target(model, "mounts.example.org")))


@pytest.mark.parametrize(
    ("flags", "wanted", "expected"),
    [
        ("fpu", "auto", [(WARNING, "kvm.no-virtualization")]),
        ("vmx", "kvm", [(WARNING, "kvm.no-device")]),
        ("fpu", "qemu", []),
    ],
)
def test_a_host_without_kvm(tmp_path, flags, wanted, expected):
    toml = f'[runtimes.libvirt]\ndomain_type = "{wanted}"'
    found = _check(tmp_path, {"proc/cpuinfo": f"flags : {flags}"}, _target(Model.VM), toml=toml)
    _expect(_about("kvm", found), *expected)


def test_kvm_that_the_group_cannot_open(tmp_path):
    (tmp_path / "dev").mkdir()
    (tmp_path / "dev/kvm").touch(mode=0o600)
    found = _check(tmp_path, {"proc/cpuinfo": "flags : vmx"}, _target(Model.VM))
    _expect(_about("host.kvm", found), (CRITICAL, "host.kvm-root-only"))


@pytest.mark.parametrize(("user", "expected"), [(0, [(WARNING, "host.no-capability")]), (1000, [])])
def test_a_missing_capability_matters_only_to_root(tmp_path, monkeypatch, user, expected):
    monkeypatch.setattr("os.geteuid", lambda: user)
    found = _check(tmp_path, {"proc/self/status": "CapBnd:\t000001fffeffffff\n"})
    _expect(_about("host.no-capability", found), *expected)


def test_a_small_receive_buffer(tmp_path, monkeypatch):
    monkeypatch.setattr(host_checks, "RECEIVE_BUFFER_BYTES", (1 << 31) - 1)
    (buffers,) = _about("buffers.small", _check(tmp_path, {"proc/sys/net/core/rmem_max": "212992\n"}))
    assert "212992" in str(buffers.problem)
    assert "sysctl -w net.core.rmem_max=" in str(buffers.problem)


@pytest.mark.parametrize(("known", "expected"), [(716, []), (717, [(WARNING, "neighbours.filling")])])
def test_a_neighbour_table_that_is_nearly_full(tmp_path, known, expected):
    files = {"proc/net/arp": "a header\n" + "a host\n" * known, host_checks.NEIGHBOURS: "1024\n"}
    _expect(_about("neighbours", _check(tmp_path, files)), *expected)


def test_the_kernel_reports_the_status_of_the_clock():
    assert host_checks.clock_status() in range(1 << 16)


# --- the command ----------------------------------------------------------------------------------


def _doctor(vacnet, config):
    done = vacnet("doctor", "--json", "--config", config)
    answer = json.loads(done.stdout)
    assert answer["schema"] == 1
    return done.returncode, answer["findings"]


def test_bad_settings_fail_the_check(vacnet, tmp_path):
    (tmp_path / "vacnet.toml").write_text("[spacy]\n")
    code, findings = _doctor(vacnet, tmp_path)
    assert code == 1
    assert any(one["verdict"] == "bad" and "spacy" in one["words"] for one in findings)


def test_a_host_without_settings_is_still_checked(vacnet, tmp_path):
    code, findings = _doctor(vacnet, tmp_path / "none")
    assert code == 1
    checks = {one["about"] for one in findings}
    assert {"settings", "clock", "disk", "cgroups", "unit", "buffers", "factory"} <= checks


def test_without_a_factory_the_ports_are_checked(vacnet, tmp_path):
    listen = f"127.0.0.1:{free_ports(1)[0]}"
    settings = f'state_directory = "{tmp_path}"\n[space]\nname = "s"\nlisten = ["{listen}"]\n'
    (tmp_path / "vacnet.toml").write_text(settings)
    found = {one["code"]: one["words"] for one in _doctor(vacnet, tmp_path)[1]}
    assert "control.no-factory" in found
    assert listen in found["sockets.free"]


@pytest.mark.parametrize(
    ("mode", "expected"),
    [(0o600, []), (0o640, [("warning", "secret.shared")]), (0o644, [("bad", "secret.open")])],
)
def test_the_mode_of_the_key_file_is_reported_once(vacnet, open_path, mode, expected):
    vacnet("config", "init", "--config", open_path, "--space", "s")
    (open_path / "space.key").chmod(mode)
    found = [one for one in _doctor(vacnet, open_path)[1] if one["code"].startswith("secret.")]
    assert [(one["verdict"], one["code"]) for one in found] == expected
    for one in found:
        wording.check([one["words"], one["remedy"]], hide=[open_path])


def test_an_unreadable_key_does_not_stop_the_other_checks(vacnet, tmp_path):
    directory = tmp_path / "etc"
    vacnet("config", "init", "--config", directory, "--space", "s")
    vacnet("peers", "add", "127.0.0.1:9", "--config", directory)
    (directory / "space.key").unlink()
    (directory / "space.key").mkdir()
    _, findings = _doctor(vacnet, directory)
    (peers,) = [one for one in findings if one["about"] == "peers"]
    assert (peers["code"], str(directory / "space.key") in peers["words"]) == ("peers.not-checked", True)
    assert {"disk", "factory"} <= {one["about"] for one in findings}
