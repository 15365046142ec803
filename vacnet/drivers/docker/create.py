"""Turns a `Spec` into a container: the request to the engine, and the equivalent ``docker run`` command.

Each option is declared once, both for the Engine API and for ``docker run``. So the command in
the log matches what was created. The kernel enforces each container's limits on processors, memory and
processes. The payload's command is passed as a list, so no shell splits it.

Paths inside the container are the same as in Vac 3 (`machines.spec.machine_paths`). A pipe cannot choose
which parts of the host are visible: its `tmp_binds` only name paths inside. Host directories are passed as
mounts and not with ``-v``, which would create a missing source directory, owned by root. Only ``-v`` can
relabel a source for SELinux, so it is used for that, after `start` has checked that the source exists.

Differences from Vac 3: hard limits in addition to CPU shares, `no-new-privileges`, a log of limited size, and
the three Machine/Job Features variables, where payloads look first according to HSF-TN-2016-02.
"""

from __future__ import annotations

import errno
import json
import os
import shlex
from collections.abc import Iterator, Mapping, Sequence
from pathlib import Path
from typing import Any

import msgspec

from vacnet.config.engines import Model
from vacnet.config.libraries.recognise import needs_safe_moment
from vacnet.config.model import Target
from vacnet.config.mounts import parse_mount
from vacnet.config.sections import DockerSettings
from vacnet.drivers.base import payload_variables
from vacnet.drivers.docker.log_driver import FILES, log_options
from vacnet.drivers.docker.pull import image_reference
from vacnet.drivers.file_copies import as_originals
from vacnet.drivers.host import CVMFS, FUSE
from vacnet.drivers.process.limits import PERIOD_MICROSECONDS
from vacnet.machines.environment import NO_LAUNCH, Launch, public_command
from vacnet.machines.spec import (
    CREDENTIALS,
    JOBFEATURES,
    JOBOUTPUTS,
    LABEL_PREFIX,
    MACHINEFEATURES,
    TOKEN,
    USER_DATA,
    Spec,
    machine_paths,
    token_path,
)
from vacnet.paths import exists

USER_DATA_INSIDE = "/user_data"
TMP_BINDS = "tmp_binds"
"""The folder in the machine's directory that holds a folder for each of its `tmp_binds`."""
SECCOMP = "seccomp.json"
"""The file in the machine's directory that says which system calls containers inside it may use."""
SHARES_PER_PROCESSOR = 1024
"""The kernel's default weight of a cgroup, which Vac uses too."""
SHARES_MAX = 262_144
"""The kernel's maximum. With more, a container does not start."""
PIDS_MAX = 4_194_304
"""The kernel's maximum: PID_MAX_LIMIT, proc(5)."""

DISK_LABEL = LABEL_PREFIX + "disk_bytes"
ONE_SIGNAL_LABEL = LABEL_PREFIX + "one_signal"
SAFE_MOMENT_LABEL = LABEL_PREFIX + "safe_moment"

Json = dict[str, Any]


class Bind(msgspec.Struct, frozen=True):
    """A path of this host, or a named volume, that is mounted in the container."""

    source: Path
    """Relative if it is the name of a volume."""
    inside: str
    read_only: bool = False
    propagation: str = ""
    """Empty means the engine's default, `rprivate`."""

    @property
    def kind(self) -> str:
        return "bind" if self.source.is_absolute() else "volume"

    def mount(self) -> Json:
        """Return the mount in the form of the Engine API."""
        mount = {
            "Type": self.kind,
            "Source": str(self.source),
            "Target": self.inside,
            "ReadOnly": self.read_only,
        }
        return mount | ({"BindOptions": {"Propagation": self.propagation}} if self.propagation else {})

    def option(self) -> str:
        """Return the value for ``docker run --mount``."""
        parts = [f"type={self.kind}", f"source={self.source}", f"target={self.inside}"]
        parts += ["readonly"] if self.read_only else []
        parts += [f"bind-propagation={self.propagation}"] if self.propagation else []
        return ",".join(parts)


def machine_binds(spec: Spec, cvmfs: Path) -> Iterator[Bind]:
    """Yield the binds of a machine that need no label. Its directory has to be prepared before."""
    paths = machine_paths(Model.DOCKER, spec.directory)
    home = spec.directory
    if exists(home / USER_DATA):
        yield Bind(home / USER_DATA, USER_DATA_INSIDE, read_only=True)
    yield Bind(home / MACHINEFEATURES, paths[MACHINEFEATURES], read_only=True)
    yield Bind(home / JOBFEATURES, paths[JOBFEATURES], read_only=True)
    yield Bind(home / JOBOUTPUTS, paths[JOBOUTPUTS])
    if spec.has_token:  # the directory, because the file in it is replaced when the token is renewed
        yield Bind(home / CREDENTIALS, str(Path(token_path(Model.DOCKER, home)).parent), read_only=True)
    if spec.target.cvmfs_repositories:
        # With `rslave`, the container sees repositories that the host mounts later, but not the reverse.
        yield Bind(cvmfs, str(CVMFS), read_only=True, propagation="rslave")
    for inside in spec.target.tmp_binds:
        yield Bind(_tmp_bind(home, inside), inside)
    for mount in map(parse_mount, spec.target.mounts):
        if not mount.relabels:
            yield Bind(Path(mount.source), mount.inside, mount.read_only)


def _tmp_bind(home: Path, inside: str) -> Path:
    """Return the host directory of a temporary bind. Each bind has its own."""
    return home / TMP_BINDS / inside.strip("/").replace("_", "__").replace("/", "_")


def prepare(spec: Spec) -> None:
    """Create the folders and permissions that the binds need. This can be repeated.

    Each image chooses its own user, and that uid has no meaning on this host. So the folders are open to all
    users. Other users of this host cannot reach them, because they cannot enter the machine's directory.

    Raises:
        OSError: the disk is full or has an error.
    """
    home = spec.directory
    if exists(home / USER_DATA):
        (home / USER_DATA).chmod(0o755)
    (home / JOBOUTPUTS).chmod(0o777)
    for inside in spec.target.tmp_binds:
        folder = _tmp_bind(home, inside)
        folder.mkdir(parents=True, exist_ok=True)
        folder.chmod(0o777)
    if spec.target.allow_containers:
        (home / SECCOMP).write_text(seccomp_profile(), encoding="ascii")


def restrict_token(spec: Spec, user: int | None) -> None:
    """Let only the image's user read a machine's token. Do nothing if that user is not known.

    If the image's user is root, the owner does not matter. Otherwise the owner has to change, which only a
    factory that runs as root can do.
    """
    if user == 0 or (user is not None and os.geteuid() == 0):
        file = spec.directory / CREDENTIALS / TOKEN
        if user:
            os.chown(file, user, -1)
        file.chmod(0o600)


class ContainerOption(msgspec.Struct, frozen=True):
    """An option of a container, for the command line and for the Engine API."""

    arguments: Sequence[str]
    """The arguments of ``docker run``; empty if it has no such option."""
    top: Json
    """The fields in the body of ``POST /containers/create``."""
    host: Json
    """The fields in `HostConfig` of that body."""


def _top_level_option(arguments: Sequence[str], **values: object) -> ContainerOption:
    return ContainerOption(arguments, values, {})


def _host_config_option(arguments: Sequence[str], **values: object) -> ContainerOption:
    return ContainerOption(arguments, {}, values)


class ContainerPlan(msgspec.Struct, frozen=True, kw_only=True):
    """Everything that is needed to create a container."""

    spec: Spec
    settings: DockerSettings
    cvmfs: Path
    gpu_devices: tuple[Path, ...] = ()
    """The device files for the machine's GPUs if they are AMD's. NVIDIA's are asked for by number."""
    podman: bool = False
    """True if the engine is Podman. It needs GPUs by their Container Device Interface names, a seccomp
    profile as the path of a file, and the masked parts of /proc as a security option."""
    layer_bytes: int = 0
    """The size limit of the writable layer; 0 if there is none or the engine cannot enforce it."""
    launch: Launch = NO_LAUNCH
    log_driver: str = FILES

    @property
    def image(self) -> str:
        """The name of the image in the form that the engine expects."""
        return image_reference(self.spec.target.root_image)

    @property
    def command(self) -> list[str]:
        """The arguments for the image's entrypoint, without secrets. Empty for user_data or its `CMD`."""
        command = self.spec.target.container_command
        words = public_command(self.spec.target)[entrypoint_words(self.spec.target) :]
        return words if command == USER_DATA_INSIDE else [command]

    def body(self) -> Json:
        """Return the body of the request that creates the container."""
        filled = list(self.launch.command[entrypoint_words(self.spec.target) :])
        body: Json = {"Image": self.image, "Cmd": filled or self.command}
        host: Json = {}
        for option in _options(self):
            body.update(option.top)
            lists = host.keys() & option.host.keys() & {"SecurityOpt", "Devices"}
            host.update(option.host, **{key: host[key] + option.host[key] for key in lists})
        return {**body, "HostConfig": host}

    def command_line(self) -> str:
        """Return the ``docker run`` command that creates the same container. It contains no secrets."""
        arguments = [
            as_originals(word, self.spec.directory) for option in _options(self) for word in option.arguments
        ]
        return shlex.join(["docker", "run", "--detach", *arguments, self.image, *self.command])


def entrypoint_words(target: Target) -> int:
    """Return how many words of a target's command line become the container's entrypoint.

    ``docker run --entrypoint`` takes only one, and engines disagree on what an empty entrypoint means.
    """
    return 0 if target.entrypoint is None else 1


def _options(plan: ContainerPlan) -> Iterator[ContainerOption]:
    """Yield all options, in the order in which a person would write them."""
    spec = plan.spec
    yield _top_level_option(["--name", spec.name])
    if not plan.command and not spec.target.runs_as_is:
        yield _top_level_option(["--entrypoint", USER_DATA_INSIDE], Entrypoint=[USER_DATA_INSIDE])
    if spec.target.entrypoint is not None:
        written = public_command(spec.target)[0]
        yield _top_level_option(["--entrypoint", written], Entrypoint=[(*plan.launch.command, written)[0]])
    yield _top_level_option(["--hostname", spec.host_name], Hostname=spec.host_name)
    yield from _limit_options(spec, plan.settings)
    yield from _disk_options(plan)
    yield from _privilege_options(plan)
    yield from _gpu_options(plan)
    yield from _mount_options(plan)
    if network := spec.target.docker_network:
        yield _host_config_option(["--network", network], NetworkMode=network)
    yield _log_option(plan)
    # The engine waits this long for the container when the engine itself is stopped.
    seconds = max(spec.target.grace_seconds, plan.settings.stop_grace_seconds)
    yield _top_level_option(["--stop-timeout", str(seconds)], StopTimeout=seconds)
    yield from _program_options(spec, plan.launch)
    # Not in the command line: the factory should not manage a container that somebody creates by hand.
    yield _top_level_option([], Labels=build_labels(plan))


def _mount_options(plan: ContainerPlan) -> Iterator[ContainerOption]:
    binds = list(machine_binds(plan.spec, plan.cvmfs))
    arguments = [word for bind in binds for word in ("--mount", bind.option())]
    yield _host_config_option(arguments, Mounts=[bind.mount() for bind in binds])
    if labelled := [str(mount) for mount in map(parse_mount, plan.spec.target.mounts) if mount.relabels]:
        yield _host_config_option([word for one in labelled for word in ("--volume", one)], Binds=labelled)


def _program_options(spec: Spec, launch: Launch) -> Iterator[ContainerOption]:
    target = spec.target
    ours = payload_variables(spec, Model.DOCKER)
    # Given only a name, `docker run` takes the value from the admin's shell.
    names = [word for name in launch.variables for word in ("--env", name)]
    variables = [f"{name}={value}" for name, value in {**launch.variables, **ours}.items()]
    yield _top_level_option([*names, *_repeat_option("--env", ours)], Env=variables)
    if launch.directory:
        yield _top_level_option(["--workdir", target.working_directory], WorkingDir=launch.directory)
    if target.stop_signal:
        yield _top_level_option(["--stop-signal", target.stop_signal], StopSignal=target.stop_signal)
    if target.container_user:
        yield _top_level_option(["--user", target.container_user], User=target.container_user)
    if target.init:
        yield _host_config_option(["--init"], Init=True)


def _limit_options(spec: Spec, settings: DockerSettings) -> Iterator[ContainerOption]:
    processors = spec.processors
    memory = spec.memory_bytes
    quota = processors * PERIOD_MICROSECONDS
    shares = min(processors * SHARES_PER_PROCESSOR, SHARES_MAX)
    # Not NanoCpus: the engine refuses more of them than the host has processors, but a site may overcommit.
    yield _host_config_option(
        ["--cpu-period", str(PERIOD_MICROSECONDS), "--cpu-quota", str(quota)],
        CpuPeriod=PERIOD_MICROSECONDS,
        CpuQuota=quota,
    )
    if spec.cpus:
        yield _host_config_option(["--cpuset-cpus", spec.cpu_list], CpusetCpus=spec.cpu_list)
    yield _host_config_option(["--cpu-shares", str(shares)], CpuShares=shares)
    yield _host_config_option(
        ["--memory", str(memory), "--memory-swap", str(memory)], Memory=memory, MemorySwap=memory
    )
    # Half of the memory, as on a host. By default engines allow only 64 MiB. What is used counts as memory.
    yield _host_config_option(["--shm-size", str(memory // 2)], ShmSize=memory // 2)
    pids = min(processors * settings.pids_limit_per_processor, PIDS_MAX)
    yield _host_config_option(["--pids-limit", str(pids)], PidsLimit=pids)


def _disk_options(plan: ContainerPlan) -> Iterator[ContainerOption]:
    if size := plan.spec.disk_bytes:
        # The kernel stops a single file that exceeds the whole limit. `monitor` checks the total.
        limit = {"Name": "fsize", "Soft": size, "Hard": size}
        yield _host_config_option(["--ulimit", f"fsize={size}:{size}"], Ulimits=[limit])
        if plan.layer_bytes:
            layer = str(plan.layer_bytes)
            yield _host_config_option(["--storage-opt", f"size={layer}"], StorageOpt={"size": layer})


def _privilege_options(plan: ContainerPlan) -> Iterator[ContainerOption]:
    if not plan.spec.target.allow_new_privileges:
        yield _host_config_option(["--security-opt", "no-new-privileges"], SecurityOpt=["no-new-privileges"])
    if plan.spec.target.allow_containers:
        yield from _containers_inside(plan)


def _gpu_options(plan: ContainerPlan) -> Iterator[ContainerOption]:
    if plan.gpu_devices:
        yield from map(_device_option, plan.gpu_devices)
        # The files keep their groups, and the image's user need not be root.
        if groups := sorted({str(file.stat().st_gid) for file in plan.gpu_devices} - {"0"}):
            arguments = [word for group in groups for word in ("--group-add", group)]
            yield _host_config_option(arguments, GroupAdd=groups)
    elif plan.spec.gpus:
        yield nvidia_option(plan.spec.gpus, podman=plan.podman)


def nvidia_option(gpus: Sequence[int], *, podman: bool) -> ContainerOption:
    """Ask for particular GPUs. Asked only for so many, an engine gives the first ones to every container."""
    numbers = list(map(str, gpus))
    if podman:
        names = [f"nvidia.com/gpu={number}" for number in numbers]
        arguments = [word for name in names for word in ("--device", name)]
        return _host_config_option(arguments, DeviceRequests=[{"Driver": "cdi", "DeviceIDs": names}])
    request = {"DeviceIDs": numbers, "Capabilities": [["gpu"]]}
    return _host_config_option(["--gpus", f'"device={",".join(numbers)}"'], DeviceRequests=[request])


KERNEL_CALLS = (
    *("add_key", "bpf", "clock_adjtime", "clock_settime", "create_module", "delete_module", "finit_module"),
    *("init_module", "ioperm", "iopl", "kexec_file_load", "kexec_load", "keyctl", "open_by_handle_at"),
    *("perf_event_open", "quotactl", "reboot", "request_key", "settimeofday", "swapoff", "swapon"),
    *("userfaultfd", "vhangup"),
)
"""System calls that engines refuse by default and that containers inside a container do not need either."""


def seccomp_profile() -> str:
    """Return the seccomp profile of a container that may start containers itself."""
    refused = {"names": KERNEL_CALLS, "action": "SCMP_ACT_ERRNO", "errnoRet": errno.EPERM}
    return json.dumps({"defaultAction": "SCMP_ACT_ALLOW", "syscalls": [refused]})


def _containers_inside(plan: ContainerPlan) -> Iterator[ContainerOption]:
    """Yield the minimum that Apptainer needs inside: name spaces, mounts, an unmasked /proc and FUSE.

    /proc/sys cannot stay read-only: the kernel would refuse the new /proc of `apptainer exec --pid`.
    """
    file = f"seccomp={plan.spec.directory / SECCOMP}"
    profile = file if plan.podman else f"seccomp={seccomp_profile()}"
    yield _host_config_option(["--security-opt", file], SecurityOpt=[profile])
    yield _host_config_option(["--security-opt", "apparmor=unconfined"], SecurityOpt=["apparmor=unconfined"])
    if plan.podman:
        yield _host_config_option(["--security-opt", "unmask=ALL"], SecurityOpt=["unmask=ALL"])
    else:
        yield _host_config_option(
            ["--security-opt", "systempaths=unconfined"], MaskedPaths=[], ReadonlyPaths=[]
        )
    if exists(FUSE):
        yield _device_option(FUSE)


def _device_option(file: Path) -> ContainerOption:
    device = {"PathOnHost": str(file), "PathInContainer": str(file), "CgroupPermissions": "rwm"}
    return _host_config_option(["--device", str(file)], Devices=[device])


def _log_option(plan: ContainerPlan) -> ContainerOption:
    options = log_options(plan.log_driver, plan.spec, plan.settings)
    arguments = ["--log-driver", plan.log_driver, *_repeat_option("--log-opt", options)]
    return _host_config_option(arguments, LogConfig={"Type": plan.log_driver, "Config": options})


def _repeat_option(option: str, values: Mapping[str, str]) -> list[str]:
    return [word for name in values for word in (option, f"{name}={values[name]}")]


def build_labels(plan: ContainerPlan) -> dict[str, str]:
    """Return the labels that say who owns the container, and what we need to know after a restart."""
    one_signal = {ONE_SIGNAL_LABEL: "true"} if plan.spec.target.gets_one_signal else {}
    safe_moment = {SAFE_MOMENT_LABEL: "true"} if needs_safe_moment(plan.spec.target) else {}
    return {**plan.spec.labels(), DISK_LABEL: str(plan.spec.disk_bytes), **one_signal, **safe_moment}
