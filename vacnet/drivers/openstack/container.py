"""The user_data that makes a plain cloud image run a target's container, report back, and power off.

It is `container.sh`, after the values of one machine. The engine's arguments are those of the drivers for
Docker and Apptainer, with the paths of the server. Every value is quoted, so the shell interprets none. The
target's own user_data, the features, the token and the `launch` are not in it: the server fetches them from
the factory.
"""

from __future__ import annotations

import re
import shlex
from collections.abc import Iterable, Mapping, Sequence
from pathlib import Path

import msgspec
from msgspec.structs import replace

from vacnet.config.engines import Model
from vacnet.config.libraries.recognise import needs_safe_moment
from vacnet.config.model import Proof, Target
from vacnet.config.sections import DockerSettings
from vacnet.drivers.apptainer.driver import build_command
from vacnet.drivers.docker.create import (
    SECCOMP,
    TMP_BINDS,
    ContainerPlan,
    machine_binds,
    nvidia_option,
    seccomp_profile,
)
from vacnet.drivers.docker.pull import image_reference, image_registry
from vacnet.drivers.host import CVMFS
from vacnet.drivers.openstack.launch import needs_launch
from vacnet.drivers.process.limits import SCRATCH, TMP
from vacnet.machines.directory import read_small
from vacnet.machines.driver import MachineStatus, MetadataClient
from vacnet.machines.metadata_pages import MachineMetadata
from vacnet.machines.spec import (
    CONSOLE,
    CREDENTIALS,
    EXIT,
    JOBFEATURES,
    JOBOUTPUTS,
    MACHINEFEATURES,
    REPORTS,
    USER_DATA,
    Spec,
)
from vacnet.machines.uploads import FILE_BYTES_MAX
from vacnet.paths import exists

HOME = Path("/var/lib/vacnet-container")
"""The machine's directory in the server."""
OVERTIME_SECONDS = 600
"""How long after its longest possible life a server ends by itself, in case its factory is gone."""

_SCRIPT = Path(__file__).with_suffix(".sh")
_EXIT = re.compile(rb"([0-9]{1,3})(?: ([0-9]{1,18}))?\n")
"""The exit code and, if the container was killed for its memory, the limit."""
_EXIT_BYTES_MAX = 64
_HAS_AMD = '[ -n "$has_amd" ]'
"""Only the server knows whose GPUs it has: see `prepare_gpus` in the script."""
_GPU_OPTION = f'"$({_HAS_AMD} && echo --rocm || echo --nv)" '
_KEY = re.compile(r"\w+", re.ASCII)


class _Engine(msgspec.Struct, frozen=True):
    """What the script needs to know about one machine model; paths are those of the factory."""

    image: str
    writable: Sequence[Path]
    functions: Mapping[str, str]
    """The bodies of shell functions by name."""


def reports_age(target: Target) -> bool:
    """Whether a server says when its container has passed `fizzle_seconds`: its own boot takes longer."""
    return needs_launch(target) and target.proof is Proof.FIZZLE


def container_user_data(
    spec: Spec, base_url: str, settings: DockerSettings | None = None, *, pin: str = "", home: Path = HOME
) -> bytes:
    """Build the user_data of a server that runs a container. Blocks.

    Args:
        spec: the machine, whose directory has been prepared.
        base_url: what `MetadataService.add_remote` returned.
        settings: the site's limits for Docker containers.
        pin: see `WayBack`.
        home: the machine's directory in the server.
    """
    target = spec.target
    metadata = MachineMetadata(MetadataClient(spec=spec))
    is_docker = target.machine_model is Model.DOCKER
    engine = _docker(spec, settings or DockerSettings(), home) if is_docker else _apptainer(spec, home)
    uploads = {file: name for name, file in REPORTS.items()}
    values = {
        "base": base_url,
        "pin": pin,
        "home": home,
        "model": "docker" if is_docker else "apptainer",
        "name": spec.name,
        "image": engine.image,
        "container_user": target.container_user,
        "repositories": " ".join(_repositories(spec)),
        "machine_keys": " ".join(filter(_KEY.fullmatch, metadata.feature_keys(MACHINEFEATURES))),
        "job_keys": " ".join(filter(_KEY.fullmatch, metadata.feature_keys(JOBFEATURES))),
        "has_gpus": "yes" if target.gpus else "",
        "has_token": "yes" if spec.has_token else "",
        "has_user_data": "yes" if exists(spec.directory / USER_DATA) else "",
        "has_launch": "yes" if needs_launch(target) else "",
        "one_signal": "yes" if target.gets_one_signal else "",
        "safe_moment": "yes" if needs_safe_moment(target) else "",
        "outlives_deadline": "yes" if target.outlives_deadline else "",
        "fizzle_seconds": target.fizzle_seconds if reports_age(target) else "",
        "memory_bytes": spec.memory_bytes,
        "grace_seconds": target.grace_seconds,
        "life_seconds": target.max_wallclock_seconds + OVERTIME_SECONDS,
        "file_bytes_max": FILE_BYTES_MAX,
        "log_name": uploads[CONSOLE],
        "exit_name": uploads[EXIT],
    }
    readable = _quote(
        (spec.directory / name for name in (MACHINEFEATURES, JOBFEATURES, CREDENTIALS)), spec, home
    )
    writable = _quote((spec.directory / JOBOUTPUTS, *engine.writable), spec, home)
    functions = {
        "make_folders": f"mkdir -p {readable} {writable} && chmod 777 {writable}",
        **engine.functions,
    }
    lines = (
        "#!/bin/sh",
        *(f"{name}={shlex.quote(str(value))}" for name, value in values.items()),
        *(f"{name}() {{ {body}; }}" for name, body in functions.items()),
        _SCRIPT.read_text(encoding="utf-8"),
    )
    return "\n".join(lines).encode()


def _quote(words: Iterable[object], spec: Spec, home: Path) -> str:
    """Quote words for the shell, with the server's directory in place of the factory's."""
    return shlex.join(str(word).replace(str(spec.directory), str(home)) for word in words)


def _repositories(spec: Spec) -> list[str]:
    """List the CernVM-FS repositories of a machine, including the one that has its image."""
    image = Path(spec.target.root_image)
    of_image = image.relative_to(CVMFS).parts[:1] if image.is_relative_to(CVMFS) else ()
    return [*spec.target.cvmfs_repositories, *(name for name in of_image if re.fullmatch(r"[\w.-]+", name))]


def _docker(spec: Spec, settings: DockerSettings, home: Path) -> _Engine:
    image = image_reference(spec.target.root_image)
    registry = image_registry(image)
    if not image.startswith(f"{registry}/"):  # Podman does not assume a registry
        image = f"{registry}/{image}"
    spec = replace(spec, target=replace(spec.target, root_image=image))
    profile = f"printf %s {shlex.quote(seccomp_profile())} >{shlex.quote(str(home / SECCOMP))} && "
    functions = {}
    # The server has only this container, so SELinux has no other to protect from it.
    for program, more in (("docker", ()), ("podman", ("--security-opt", "label=disable"))):
        plan = ContainerPlan(spec=spec, settings=settings, cvmfs=CVMFS, podman=program == "podman")
        _, _, _, *arguments = shlex.split(plan.command_line())  # after `docker run --detach`
        create = f'{program} create "$@"'
        if needs_launch(spec.target):  # that adds the image and the command
            create = f"with_launch {create}"
            arguments = arguments[: -1 - len(plan.command)]
        create += f" {_quote((*more, *arguments), spec, home)}"
        create = profile + create if spec.target.allow_containers else create
        functions[f"create_{program}"] = _set_gpu_arguments(plan) + create
    sources = (bind.source for bind in machine_binds(spec, CVMFS))
    return _Engine(image, [path for path in sources if path.parent == spec.directory / TMP_BINDS], functions)


def _set_gpu_arguments(plan: ContainerPlan) -> str:
    """Return shell code that puts the arguments for a container's GPUs into `$@`."""
    if not (numbers := range(plan.spec.target.gpus)):
        return ""
    nvidia = shlex.join(nvidia_option(numbers, podman=plan.podman).arguments)
    return f"if {_HAS_AMD}; then set -- --device /dev/kfd --device /dev/dri; else set -- {nvidia}; fi; "


def _apptainer(spec: Spec, home: Path) -> _Engine:
    image = spec.target.root_image
    if ":" in image and "://" not in image and not image.startswith("/"):
        image = f"docker://{image}"
    file = Path(image) if image.startswith("/") else home / "image.sif"
    command = build_command(spec, "apptainer", file, user_name="nobody")
    variables = _quote((f"{name}={value}" for name, value in command.environment.items()), spec, home)
    verb, options = (_quote(words, spec, home) for words in (command.arguments[1:3], command.arguments[3:]))
    run = f'exec env -i {variables} "$@" {verb} {_GPU_OPTION if spec.target.gpus else ""}{options}'
    writable = [spec.directory / SCRATCH, spec.directory / TMP, *command.folders]
    return _Engine(image, writable, {"run_apptainer": run})


def with_container_end(status: MachineStatus, directory: Path) -> MachineStatus:
    """Add to an ended server's status what it reported about its container's end, if anything."""
    found = _EXIT.fullmatch(read_small(directory, EXIT, _EXIT_BYTES_MAX) or b"")
    if found is None:
        return status
    limit = int(found[2] or 0)
    return replace(
        status,
        exit_code=int(found[1]),
        out_of_memory=limit > 0,
        memory_used_bytes=limit,
        memory_limit_bytes=limit,
    )
