"""Checks of this host, for `vacnet doctor`.

Nothing is changed or started. Files of the kernel are read below `root`, so that tests can simulate another
host. A finding names the symptom, because that is what an admin notices first.
"""

from __future__ import annotations

import asyncio
import ctypes
import os
import re
import resource
import shutil
import stat
import subprocess
from pathlib import Path

import msgspec

from vacnet.cli.health import Findings, bad, good, warning
from vacnet.config.model import Model, Settings
from vacnet.decide.placement import factory_resources
from vacnet.drivers.host import (
    CVMFS,
    KVM,
    MOUNTINFO,
    QEMU,
    find_mount,
    find_tree_problem,
    inspect_kvm,
    lacks_files,
    look_at_repositories,
    parse_mounts,
)
from vacnet.drivers.libvirt.driver import LibvirtDriver
from vacnet.drivers.process import prepare
from vacnet.drivers.process.prepare import find_capabilities
from vacnet.factory.udp import RECEIVE_BUFFER_BYTES, Endpoint
from vacnet.machines import directory, selinux
from vacnet.machines.driver import UnavailableError
from vacnet.quantities import size


class Host(msgspec.Struct, frozen=True):
    """The host to check, and its settings as far as they could be read."""

    settings: Settings
    root: Path = Path("/")

    def read(self, path: str) -> str:
        """Return the contents of a kernel file; empty if it cannot be read."""
        try:
            return os.fsdecode((self.root / path.lstrip("/")).read_bytes())
        except OSError:
            return ""


def check_host(host: Host) -> Findings:
    """Run all checks of this host, and yield their findings."""
    checks = (_limits, _kvm, _clock, _memory, _disk, _selinux, _cgroups, _unit, _buffers, _neighbours, _cvmfs)
    for check in checks:
        yield from check(host)


FILES_MIN = 4096
"""Enough for the sockets, pipes and watches of a few hundred machines."""
CAP_SYS_RESOURCE = 24


def _limits(host: Host) -> Findings:
    open_files = resource.getrlimit(resource.RLIMIT_NOFILE)[1]
    if 0 <= open_files < FILES_MIN:
        words = (
            f"a factory started from this shell can open only {open_files} files, which is not enough for "
            "many machines"
        )
        yield warning(
            "host",
            words,
            "in a root shell, run `ulimit -n 65536` before `vacnet run`; the systemd unit printed by "
            "`vacnet files vacnet.service` already sets this limit",
        )
    lines = host.read("proc/self/status").splitlines()
    bounding = next((int(line.split()[1], 16) for line in lines if line.startswith("CapBnd:")), -1)
    if os.geteuid() == 0 and not bounding >> CAP_SYS_RESOURCE & 1:
        words = (
            "this container lacks CAP_SYS_RESOURCE, so Podman and other engines that raise resource limits "
            'fail with "error setting rlimits" or "setrlimit ... Operation not permitted"'
        )
        yield warning(
            "host",
            words,
            "start the container with `--cap-add SYS_RESOURCE`, or run the factory and the engines "
            "outside it",
        )


def _kvm(host: Host) -> Findings:
    if not any(target.machine_model in LibvirtDriver.models for target in host.settings.targets):
        return
    found, wanted = inspect_kvm(None, frozenset(), "", host.root), host.settings.libvirt.domain_type
    if found.why_no_kvm:
        why, remedy = found.why_no_kvm
        effect = "cannot start" if wanted == KVM else "are emulated, which is slow"
        if wanted != QEMU:
            yield warning("host", f"KVM is not available ({why}), so virtual machines {effect}", remedy)
    elif not (host.root / "dev/kvm").stat().st_mode & (stat.S_IRGRP | stat.S_IWGRP):
        words = (
            "only root can use /dev/kvm, so libvirt probes QEMU again each time a machine starts, which "
            "takes a minute"
        )
        yield bad(
            "host",
            words,
            "run `chgrp kvm /dev/kvm; chmod 660 /dev/kvm`, and add a udev rule that does so at each boot",
        )


STATUS_FIELD = 5
STA_UNSYNC = 0x40
"""The flag of adjtimex(2) for a clock that is not synchronised."""


def _clock(_host: Host) -> Findings:
    status = clock_status()
    if status is None:
        words = "cannot tell whether the clock is synchronised"
        yield warning("clock", words, "run `timedatectl` on the host to find out")
    elif status & STA_UNSYNC:
        words = "the clock is not synchronised, but certificates, logs and accounting need the correct time"
        yield warning(
            "clock",
            words,
            "install chrony or run `timedatectl set-ntp true`; if this is a container, do that on its host",
        )
    else:
        yield good("clock", "synchronised")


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


def _memory(host: Host) -> Findings:
    found = re.search(r"^MemTotal: *(\d+) kB", host.read("proc/meminfo"), re.MULTILINE)
    total = int(found[1]) << 10 if found else 0
    factory = host.settings.factory
    promised = factory_resources(factory).memory_bytes
    if total and promised > total * MEMORY_PROMISED_MAX:
        yield warning(
            "memory",
            f"machines may use {size(promised)} of memory together, but this host has only {size(total)}, so "
            "the kernel may kill them",
            f"set memory_per_processor in [factory] to at most {size(total // factory.processors)}, or lower "
            "processors",
        )
    elif total:
        yield good("memory", f"{size(total)}, of which machines may use {size(promised)}")


NETWORK_FILE_SYSTEMS = frozenset({"nfs", "nfs4", "cifs", "smb3", "ceph", "fuse.sshfs", "9p", "afs", "lustre"})


def _disk(host: Host) -> Findings:
    state = Path(host.settings.state_directory)
    there = next(path for path in (state, *state.parents) if path.exists())
    mount = find_mount(there, parse_mounts(host.read(MOUNTINFO)))
    kind, mount_options = (mount.kind, mount.options) if mount else ("a disk", ())
    unfit = {
        "on a network file system, which can damage the factory's database": kind in NETWORK_FILE_SYSTEMS,
        "in memory, so accounting, events and drains are lost on reboot": kind in {"tmpfs", "ramfs"},
        "mounted with noexec, so processes and containers cannot run their user_data": "noexec"
        in mount_options,
    }
    for words, is_so in unfit.items():
        if is_so:
            yield bad(
                "disk",
                f"{state} is {words}",
                "drain this host, set state_directory to a directory on a local disk that is mounted without "
                "noexec, and restart the factory",
            )
    free, least = shutil.disk_usage(there).free, host.settings.factory.disk_free_bytes_min
    nodes = os.statvfs(there)
    if free < least:
        words = f"{state} has {size(free)} free, but machines need at least {size(least)} to start"
        remedy = f"delete files on this disk (not in {state}), or lower disk_free_min in [factory]"
        yield bad("disk", words, remedy)
    elif lacks_files(nodes):
        words = f"{state} has less than 1% of its inodes free, so no machines will start"
        yield bad("disk", words, f"delete files on this disk (not in {state})")
    else:
        yield good("disk", f"{state} is on {kind} with {size(free)} free")


def _selinux(host: Host) -> Findings:
    if host.read("sys/fs/selinux/enforce") == "1":
        machines = directory.unfinished(Path(host.settings.state_directory) / "machines")
        for problem in selinux.find_mislabelled(machines):
            yield bad("selinux", problem.text, problem.remedy)


def _cgroups(host: Host) -> Findings:
    cgroups = host.root / "sys/fs/cgroup"
    if host.read("sys/fs/cgroup/cgroup.controllers"):
        yield good("cgroups", "version 2")
    elif (cgroups / "unified").is_dir():
        words = (
            "cgroups are in hybrid mode: Docker works, but Podman with crun fails with "
            '"cgroups in hybrid mode not supported"'
        )
        remedy = "to use Podman, add systemd.unified_cgroup_hierarchy=1 to the kernel command line and reboot"
        yield warning("cgroups", words, remedy)
    elif (cgroups / "memory").is_dir():
        yield good("cgroups", "version 1")
    else:
        words = "there are no cgroups, so machines' memory and processors cannot be limited"
        yield bad("cgroups", words, "run `mount -t cgroup2 none /sys/fs/cgroup`, or use a host with cgroups")


SYSTEMCTL_SECONDS = 10
_NOT_LOADED = {
    "not-found": (
        "systemd has no unit named vacnet",
        (
            "as root, run `vacnet files vacnet.service >/etc/systemd/system/vacnet.service` and `systemctl "
            "daemon-reload`"
        ),
    ),
    "masked": ("the vacnet unit is masked, so it cannot be started", "run `systemctl unmask vacnet`"),
    "": ("systemd did not answer, so the unit was not checked", "run `systemctl status vacnet`"),
}
"""What each LoadState of the unit means, and what to do."""
_UNREADABLE = "systemd cannot load the vacnet unit", "run `systemctl status vacnet` to see why"


def _unit(host: Host) -> Findings:
    if not (host.root / "run/systemd/system").is_dir():
        words = (
            "this host does not run systemd, so something else has to start the factory at boot, and restart "
            "it after a failure"
        )
        remedy = (
            "have this host's init system run `vacnet run`; if machines use Apptainer, also set `systemd "
            "cgroups = no` in apptainer.conf"
        )
        yield warning("unit", words, remedy)
        return
    systemctl, unit = _find_unit()
    if (state := unit.get("LoadState", "")) != "loaded":
        yield warning("unit", *_NOT_LOADED.get(state, _UNREADABLE))
        return
    if unit.get("KillMode") != "process":
        words = (
            f"the unit has KillMode={unit.get('KillMode')}, so restarting the factory kills all "
            "Apptainer and process machines"
        )
        remedy = (
            f"set KillMode=process, as in `vacnet files vacnet.service`, and run `{systemctl} daemon-reload`"
        )
        yield bad("unit", words, remedy)
    words = f"{unit.get('ActiveState')}, {unit.get('UnitFileState') or 'not enabled'}"
    if unit.get("ActiveState") != "active":
        remedy = (
            f"run `{systemctl} enable --now vacnet`; if the factory stops again, `{systemctl} status vacnet "
            "-n 50` says why"
        )
        yield bad("unit", f"systemd is not running the factory ({words})", remedy)
    elif unit.get("UnitFileState") == "disabled":
        yield warning(
            "unit", "the factory is running, but does not start at boot", f"run `{systemctl} enable vacnet`"
        )
    else:
        yield good("unit", words)


def _find_unit() -> tuple[str, dict[str, str]]:
    """Return `systemctl` with the options for the unit, and the unit: it may be a service of this user."""
    unit = _read_unit()
    if os.geteuid() and unit.get("LoadState") == "not-found":
        own = _read_unit("--user")
        if own.get("LoadState") == "loaded":
            return "systemctl --user", own
    return "systemctl", unit


def _read_unit(*options: str) -> dict[str, str]:
    fields = "LoadState,ActiveState,UnitFileState,KillMode"
    command = ["systemctl", *options, "show", "vacnet", "-p", fields]
    try:
        done = subprocess.run(  # noqa: S603 (a fixed command of the system)
            command, capture_output=True, encoding="utf-8", timeout=SYSTEMCTL_SECONDS, check=False
        )
    except (OSError, subprocess.TimeoutExpired):
        return {}
    return dict(line.partition("=")[::2] for line in done.stdout.splitlines())


def _buffers(host: Host) -> Findings:
    probe = Endpoint(("127.0.0.1:0",), lambda _data, _address: None)
    granted = probe.receive_buffer_bytes()
    probe.close()
    if granted >= RECEIVE_BUFFER_BYTES:
        yield good("buffers", f"gossip has a {size(granted)} receive buffer")
        return
    most = host.read("proc/sys/net/core/rmem_max").strip()
    limit = f" (net.core.rmem_max is {most})" if most else ""
    words = (
        f"the kernel limits gossip's receive buffer to {size(granted)}{limit}; in a large space, "
        "bursts of datagrams overflow the buffer, and the lost ones have to be sent again"
    )
    remedy = (
        f"run `sysctl -w net.core.rmem_max={RECEIVE_BUFFER_BYTES}`, add the setting to a file in "
        "/etc/sysctl.d, then restart the factory"
        + ("" if most else "; if this is a container, change the setting on its host")
    )
    yield warning("buffers", words, remedy)


NEIGHBOURS = "proc/sys/net/ipv4/neigh/default/gc_thresh3"
"""The maximum size of the kernel's neighbour table; 1,024 hosts by default."""
NEIGHBOURS_PART_MAX = 0.7


def _neighbours(host: Host) -> Findings:
    """Check the neighbour table: with over a thousand hosts in one network it can overflow."""
    known, most = len(host.read("proc/net/arp").splitlines()) - 1, int(host.read(NEIGHBOURS) or 0)
    if most and known > NEIGHBOURS_PART_MAX * most:
        words = (
            f"the kernel's neighbour table is filling up ({known} of {most} hosts); once it is full, "
            'this host cannot reach some of the others, and the kernel logs "neighbour table overflow"'
        )
        lines = " ".join(f"net.ipv4.neigh.default.gc_thresh{n}={8192 * 2**n}" for n in (1, 2, 3))
        yield warning(
            "neighbours", words, f"run `sysctl -w {lines}`, and add the settings to a file in /etc/sysctl.d"
        )


def _cvmfs(host: Host) -> Findings:
    wanted = sorted({name for target in host.settings.targets for name in target.host_repositories})
    if wanted and (problem := find_tree_problem(CVMFS, host.read(MOUNTINFO), host.root)):
        yield bad("cvmfs", problem.text, problem.remedy)
    paths = [host.root / "cvmfs" / name for name in wanted]
    for path, words in zip(paths, asyncio.run(look_at_repositories(paths)), strict=True):
        if words:
            what, _, remedy = words.partition("; ")
            yield bad("cvmfs", f"{what}, so machines that need it will not start", remedy)
        else:
            yield good("cvmfs", f"{path} is available")


# --- process machines -------------------------------------------------------------------------------


def check_processes(settings: Settings) -> Findings:
    """Yield how process machines are isolated and limited on this host, if any target needs them."""
    if not any(target.machine_model is Model.PROCESS for target in settings.targets):
        return
    state = Path(settings.state_directory)
    # The permissions of another user say nothing about those of the factory.
    if state.exists() and state.stat().st_uid != os.geteuid():
        words = "process machines were not checked: the factory runs as another user"
        yield warning("process", words, "run `vacnet doctor` as that user")
        return
    try:
        capabilities = asyncio.run(find_capabilities(settings.process, state))
        if state.exists():
            prepare.check_reach(capabilities.user, state)
    except UnavailableError as error:
        yield bad("process", str(error))
        return
    for words in capabilities.words():
        yield (warning if words.startswith(("no cgroup", "no sandbox")) else good)("process", words)
