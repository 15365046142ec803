"""Checks of this host, for `vacnet doctor`.

Nothing is changed or started. Files of the kernel are read below `root`, so that tests can simulate another
host. A finding names the symptom, because that is what an admin notices first.
"""

from __future__ import annotations

import asyncio
import ctypes
import os
import resource
import shutil
from collections.abc import Iterator
from pathlib import Path

import msgspec
from msgspec.structs import replace

from vacnet.api.status import Status
from vacnet.cli.checks.capabilities import capabilities_or_problem, is_other_users_factory
from vacnet.cli.checks.engines.libvirt import diagnose_kvm
from vacnet.cli.checks.shutdown import check_shutdown
from vacnet.config.sections import AUTO
from vacnet.config.site import Settings
from vacnet.config.text import format_size
from vacnet.console.doctor import bad, good, warning
from vacnet.console.health import Finding
from vacnet.drivers.host import (
    CVMFS,
    MOUNTINFO,
    find_mount,
    find_repository_problems,
    find_tree_problem,
    is_low_on_inodes,
    parse_mounts,
)
from vacnet.drivers.process import prepare
from vacnet.factory.systemd import ask_systemctl
from vacnet.factory.udp import ENLARGE_BUFFER, Endpoint
from vacnet.host.memory import automatic_memory, total_memory
from vacnet.host.settings import nearest_existing, offered_memory
from vacnet.host.udp_socket import RECEIVE_BUFFER_BYTES
from vacnet.machines import directory, selinux
from vacnet.machines.driver import UnavailableError
from vacnet.paths import exists, is_dir
from vacnet.problems import Problem
from vacnet.quantities import size


class InspectedHost(msgspec.Struct, frozen=True):
    """The host to check, and its settings as far as they could be read."""

    settings: Settings
    root: Path = Path("/")

    def read(self, path: str) -> str:
        """Return the contents of a kernel file; empty if it cannot be read."""
        try:
            return os.fsdecode((self.root / path.lstrip("/")).read_bytes())
        except OSError:
            return ""


def check_host(host: InspectedHost) -> Iterator[Finding]:
    checks = (
        _check_limits,
        _check_kvm,
        _check_clock,
        _check_memory,
        _check_disk,
        _check_selinux,
        _check_cgroups,
        _check_unit,
        _check_buffers,
        _check_neighbours,
        _check_cvmfs,
    )
    for_machines = {_check_kvm, _check_memory, _check_selinux, _check_cgroups, _check_cvmfs}
    for check in checks:
        if not (host.settings.in_cloud and check in for_machines):
            yield from check(host)


FILES_MIN = 4096
"""Enough for the sockets, pipes and watches of a few hundred machines."""
CAP_SYS_RESOURCE = 24


def _check_limits(host: InspectedHost) -> Iterator[Finding]:
    open_files = resource.getrlimit(resource.RLIMIT_NOFILE)[1]
    if 0 <= open_files < FILES_MIN:
        yield warning(
            "host.open-files",
            f"a factory started from this shell can open only {open_files} files, which is not enough for "
            "many machines",
            "in a root shell, run `ulimit -n 65536` before `vacnet run`; the systemd unit printed by "
            "`vacnet files vacnet.service` already sets this limit",
        )
    lines = host.read("proc/self/status").splitlines()
    bounding = next((int(line.split()[1], 16) for line in lines if line.startswith("CapBnd:")), -1)
    if _may_use_engines(host) and os.geteuid() == 0 and not bounding >> CAP_SYS_RESOURCE & 1:
        yield warning(
            "host.no-capability",
            "this container lacks CAP_SYS_RESOURCE, so Podman and other engines that raise resource limits "
            'fail with "error setting rlimits" or "setrlimit ... Operation not permitted"',
            "start the container with `--cap-add SYS_RESOURCE`, or run the factory and the engines "
            "outside it",
        )


def _may_use_engines(host: InspectedHost) -> bool:
    """Return whether anything but processes may run here. A pipe may bring any kind of machine."""
    settings = host.settings
    have_images = {target.traits.has_image for target in settings.targets}
    has_only_processes = have_images == {False} and not settings.pipes
    return not (settings.in_cloud or has_only_processes)


def _check_kvm(host: InspectedHost) -> Iterator[Finding]:
    return diagnose_kvm(host.settings, host.root)


STATUS_FIELD = 5
STA_UNSYNC = 0x40
"""The flag of adjtimex(2) for a clock that is not synchronised."""


def _check_clock(_host: InspectedHost) -> Iterator[Finding]:
    status = clock_status()
    if status is None:
        text = "cannot tell whether the clock is synchronised"
        yield warning("clock.unknown", text, "run `timedatectl` on the host to find out")
    elif status & STA_UNSYNC:
        yield warning(
            "clock.unsynchronised",
            "the clock is not synchronised, but certificates, logs and accounting need the correct time",
            "install chrony or run `timedatectl set-ntp true`; if this is a container, do that on its host",
        )
    else:
        yield good("clock.synchronised", "synchronised")


def clock_status() -> int | None:
    """Return `status` from adjtimex(2); None if the call fails."""
    fields = (ctypes.c_long * 32)()  # struct timex: modes, four longs, status, each as wide as a long
    try:
        result = ctypes.CDLL(None).adjtimex(ctypes.byref(fields))
    except (OSError, AttributeError):
        return None
    return None if result < 0 else int(fields[STATUS_FIELD])


MEMORY_PROMISED_MAX = 1.1
"""How much memory machines may be promised, as a multiple of what the kernel reports.

A host with 2 GiB for each processor reports a little less, because the kernel keeps some for itself.
"""
MEMORY_OFFERED_MIN = 2 / 3
"""How little a host without `memory` may offer, as a part of what `auto` would."""


def _check_memory(host: InspectedHost) -> Iterator[Finding]:
    if not (total := total_memory(host.root)):
        return
    factory = host.settings.factory
    offered = offered_memory(factory, host.root)
    automatic = automatic_memory(factory, total)
    use_auto = f'set memory = "{AUTO}" in [factory] to offer {size(automatic)}'
    if offered > total * MEMORY_PROMISED_MAX:
        lower = f"lower memory_per_processor in [factory] to less than {size(total)}"
        yield warning(
            "memory.overcommitted",
            f"machines may use {size(offered)} of memory in total, but this host has only {size(total)}, so "
            "the kernel may kill them",
            use_auto if automatic <= total * MEMORY_PROMISED_MAX else f'{lower}, with memory = "{AUTO}"',
        )
    elif not factory.memory_bytes and offered < automatic * MEMORY_OFFERED_MIN:
        yield warning(
            "memory.unused",
            f"this host has {size(total)} of memory, but machines may use only {size(offered)} in total",
            f'{use_auto}; if the rest is for other programs, set memory = "{format_size(offered)}"',
        )
    else:
        yield good("memory.enough", f"{size(total)}, of which machines may use {size(offered)}")


NETWORK_FILE_SYSTEMS = frozenset({"nfs", "nfs4", "cifs", "smb3", "ceph", "fuse.sshfs", "9p", "afs", "lustre"})


def _check_disk(host: InspectedHost) -> Iterator[Finding]:
    state = Path(host.settings.state_directory)
    existing = nearest_existing(state)
    mount = find_mount(existing, parse_mounts(host.read(MOUNTINFO)))
    kind, options = (mount.kind, mount.options) if mount else ("a disk", ())
    move = (
        "drain this host, set state_directory to a directory on a local disk that is mounted without "
        "noexec, and restart the factory"
    )
    if kind in NETWORK_FILE_SYSTEMS:
        text = f"{state} is on a network file system, which can damage the factory's database"
        yield bad("disk.network", text, move)
    if kind in {"tmpfs", "ramfs"}:
        text = f"{state} is in memory, so accounting, events and drains are lost on reboot"
        yield bad("disk.in-memory", text, move)
    if "noexec" in options and not host.settings.in_cloud:
        text = f"{state} is mounted with noexec, so processes and containers cannot run their user_data"
        yield bad("disk.noexec", text, move)
    free = shutil.disk_usage(existing).free
    needed = host.settings.factory.disk_free_bytes_min
    delete = "delete files on this disk that are not vacnet's"
    if free < needed:
        text = f"{state} has {size(free)} free, but machines need at least {size(needed)} to start"
        yield bad("disk.full", text, f"{delete}, or lower disk_free_min in [factory]")
    elif is_low_on_inodes(os.statvfs(existing)):
        text = f"{state} has less than 1% of its inodes free, so no machines will start"
        yield bad("disk.no-inodes", text, delete)
    else:
        yield good("disk.enough", f"{state} is on {kind} with {size(free)} free")


def _check_selinux(host: InspectedHost) -> Iterator[Finding]:
    if host.read("sys/fs/selinux/enforce") == "1":
        machines = directory.unfinished(Path(host.settings.state_directory) / "machines")
        for problem in selinux.find_mislabelled(machines):
            yield Finding(Status.CRITICAL, "selinux", problem)


def _check_cgroups(host: InspectedHost) -> Iterator[Finding]:
    cgroups = host.root / "sys/fs/cgroup"
    if host.read("sys/fs/cgroup/cgroup.controllers"):
        yield good("cgroups.v2", "version 2")
    elif is_dir(cgroups / "unified") and not _may_use_engines(host):
        yield good("cgroups.hybrid", "hybrid mode")
    elif is_dir(cgroups / "unified"):
        yield warning(
            "cgroups.hybrid",
            "cgroups are in hybrid mode: Docker works, but Podman with crun fails with "
            '"cgroups in hybrid mode not supported"',
            "to use Podman, add systemd.unified_cgroup_hierarchy=1 to the kernel command line and reboot",
        )
    elif is_dir(cgroups / "memory"):
        yield good("cgroups.v1", "version 1")
    else:
        text = "there are no cgroups, so machines' memory and processors cannot be limited"
        yield bad(
            "cgroups.none", text, "run `mount -t cgroup2 none /sys/fs/cgroup`, or use a host with cgroups"
        )


def _not_loaded(name: str, load_state: str) -> Finding:
    install = f"vacnet files {name}.service >/etc/systemd/system/{name}.service"
    status = f"run `systemctl status {name}`"
    findings = {
        "not-found": warning(
            "unit.missing",
            f"systemd has no unit named {name}",
            f"as root, run `{install}` and `systemctl daemon-reload`",
        ),
        "masked": warning(
            "unit.masked",
            f"the {name} unit is masked, so it cannot be started",
            f"run `systemctl unmask {name}`",
        ),
        "": warning("unit.no-answer", "systemd did not respond, so the unit was not checked", status),
    }
    unreadable = warning("unit.unreadable", f"systemd cannot load the {name} unit", f"{status} to see why")
    return findings.get(load_state, unreadable)


def _check_unit(host: InspectedHost) -> Iterator[Finding]:
    if not is_dir(host.root / "run/systemd/system"):
        yield warning(
            "unit.no-systemd",
            "this host does not run systemd, so something else has to start the factory at boot, and restart "
            "it after a failure",
            "have this host's init system run `vacnet run`; if machines use Apptainer, also set `systemd "
            "cgroups = no` in apptainer.conf",
        )
        return
    is_project = host.settings.in_cloud
    name = "vacnet-cloud" if is_project and Path(host.settings.state_directory).name != "vacnet" else "vacnet"
    systemctl, unit = _find_unit(name)
    if (state := unit.get("LoadState", "")) != "loaded":
        yield _not_loaded(name, state)
        return
    if unit.get("KillMode") != "process" and not is_project:
        yield bad(
            "unit.kill-mode",
            f"the unit has KillMode={unit.get('KillMode')}, so restarting the factory kills all "
            "Apptainer and process machines",
            f"set KillMode=process, as in `vacnet files vacnet.service`, and run `{systemctl} daemon-reload`",
        )
    status = f"{unit.get('ActiveState')}, {unit.get('UnitFileState') or 'not enabled'}"
    if unit.get("ActiveState") != "active":
        yield bad(
            "unit.inactive",
            f"systemd is not running the factory ({status})",
            f"run `{systemctl} enable --now {name}`; if the factory stops again, `{systemctl} status {name} "
            "-n 50` shows why",
        )
    elif unit.get("UnitFileState") == "disabled":
        text = "the factory is running, but does not start at boot"
        yield warning("unit.disabled", text, f"run `{systemctl} enable {name}`")
    else:
        yield good("unit.active", status)
    if unit.get("ActiveState") == "active" and systemctl == "systemctl" and not is_project:
        yield from check_shutdown(host.settings, host.root)


def _find_unit(name: str) -> tuple[str, dict[str, str]]:
    """Return `systemctl` with the options for the unit, and the unit: it may be a service of this user."""
    unit = _read_unit(name)
    if os.geteuid() and unit.get("LoadState") == "not-found":
        own = _read_unit(name, "--user")
        if own.get("LoadState") == "loaded":
            return "systemctl --user", own
    return "systemctl", unit


def _read_unit(name: str, *options: str) -> dict[str, str]:
    fields = "LoadState,ActiveState,UnitFileState,KillMode"
    shown = ask_systemctl(*options, "show", name, "-p", fields)
    return dict(line.partition("=")[::2] for line in shown.splitlines())


def _check_buffers(host: InspectedHost) -> Iterator[Finding]:
    probe = Endpoint(("127.0.0.1:0",), lambda _data, _address: None)
    granted = probe.receive_buffer_bytes()
    probe.close()
    if granted >= RECEIVE_BUFFER_BYTES:
        yield good("buffers.enough", f"gossip has a {size(granted)} receive buffer")
        return
    maximum = host.read("proc/sys/net/core/rmem_max").strip()
    limit = f" (net.core.rmem_max is {maximum})" if maximum else ""
    yield warning(
        "buffers.small",
        f"the kernel limits gossip's receive buffer to {size(granted)}{limit}; in a large space, "
        "bursts of datagrams overflow the buffer, and the lost ones have to be sent again",
        ENLARGE_BUFFER + ("" if maximum else "; if this is a container, change the setting on its host"),
    )


NEIGHBOURS = "proc/sys/net/ipv4/neigh/default/gc_thresh3"
"""The maximum size of the kernel's neighbour table; 1,024 hosts by default."""
NEIGHBOURS_FRACTION_MAX = 0.7


def _check_neighbours(host: InspectedHost) -> Iterator[Finding]:
    """Check the neighbour table: with over a thousand hosts in one network it can overflow."""
    known = len(host.read("proc/net/arp").splitlines()) - 1
    maximum = int(host.read(NEIGHBOURS) or 0)
    if maximum and known > NEIGHBOURS_FRACTION_MAX * maximum:
        values = " ".join(f"net.ipv4.neigh.default.gc_thresh{n}={8192 * 2**n}" for n in (1, 2, 3))
        yield warning(
            "neighbours.filling",
            f"the kernel's neighbour table is filling up ({known} of {maximum} hosts); once it is full, "
            'this host cannot reach some of the others, and the kernel logs "neighbour table overflow"',
            f"run `sysctl -w {values}`, and add the settings to a file in /etc/sysctl.d",
        )


def _check_cvmfs(host: InspectedHost) -> Iterator[Finding]:
    wanted = sorted({name for target in host.settings.targets for name in target.host_repositories})
    if wanted and (problem := find_tree_problem(CVMFS, host.read(MOUNTINFO), host.root)):
        yield Finding(Status.CRITICAL, "cvmfs", problem)
    paths = [host.root / "cvmfs" / name for name in wanted]
    for path, problem in zip(paths, asyncio.run(find_repository_problems(paths)), strict=True):
        if problem:
            text = f"{problem.text}, so machines that need this repository will not start"
            yield Finding(Status.CRITICAL, "cvmfs", replace(problem, text=text))
        else:
            yield good("cvmfs.available", f"{path} is mounted")


def check_processes(settings: Settings) -> Iterator[Finding]:
    """Yield how process machines are isolated and limited on this host, if any target needs them."""
    targets = [target for target in settings.targets if target.traits.uses_sandbox]
    if not targets:
        return
    state = Path(settings.state_directory)
    if is_other_users_factory(settings):
        text = "process machines were not checked: the factory runs as another user"
        yield warning("process.other-user", text, "run `vacnet doctor` as that user")
        return
    offers = (capabilities_or_problem(settings, target) for target in targets)
    yield from dict.fromkeys(found for offer in offers for found in _check_isolation(offer, state))


def _check_isolation(capabilities: prepare.Capabilities | Problem, state: Path) -> Iterator[Finding]:
    if isinstance(capabilities, Problem):
        yield Finding(Status.CRITICAL, "process", capabilities)
        return
    try:
        if exists(state):
            prepare.check_reach(capabilities.user, state)
    except UnavailableError as error:
        yield Finding(Status.CRITICAL, "process", error.problem)
        return
    for item in capabilities.describe():
        yield (
            good("process.feature", item)
            if isinstance(item, str)
            else Finding(Status.WARNING, "process", item)
        )
