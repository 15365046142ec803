"""The driver for containers of Apptainer, for model `apptainer`.

An Apptainer container is a group of ordinary processes. So it uses the supervisor, cgroups and engine folder
of process machines (`drivers.process`). This file adds the command line, the image and the errors of a start.

Containers use user namespaces and no set-user-id program, so they need no privileges on the host. Paths
inside are the same as in Vac 3. The image is read-only. The home directory, `/tmp` and `/var/tmp` are folders
of the machine and count as its disk usage.

Sources: `apptainer exec --help`; "Bind Paths and Mounts" and "Environment and Metadata" in its user guide.
"""

from __future__ import annotations

import csv
import io
import os
import re
import shutil
import tempfile
from collections.abc import Sequence
from pathlib import Path

from msgspec.structs import replace

from vacnet.config.engines import APPTAINER, Model
from vacnet.config.model import Target
from vacnet.config.sections import ApptainerSettings, ProcessSettings
from vacnet.config.site import Settings
from vacnet.drivers.apptainer.checks import HOME, container_launch
from vacnet.drivers.apptainer.image_config import ImageConfig, read_image_config
from vacnet.drivers.apptainer.images import ApptainerImages, FindFile, tmpdir
from vacnet.drivers.base import launch_of, payload_variables, shorten
from vacnet.drivers.file_copies import with_mounts_copied
from vacnet.drivers.gpus import Gpus, Maker
from vacnet.drivers.host import CVMFS, FUSE, check_cvmfs_in_time, host_mounts
from vacnet.drivers.process.driver import ProcessDriver
from vacnet.drivers.process.gpus import usable_gpus
from vacnet.drivers.process.hosts_file import HOSTS, with_own_name
from vacnet.drivers.process.layer import Layer, own_copy
from vacnet.drivers.process.limits import SCRATCH, TMP, UNPACKED
from vacnet.drivers.process.plan import EngineFolder, PrivatePlan, User
from vacnet.drivers.process.prepare import (
    Capabilities,
    Command,
    marker,
    marker_inside,
    try_command,
    user_variables,
)
from vacnet.drivers.process.processes import read
from vacnet.drivers.process.sandbox import namespace_remedy
from vacnet.machines.driver import MachineStatus, UnavailableError
from vacnet.machines.environment import NO_LAUNCH, SYSTEM_PATH, Launch, public_command
from vacnet.machines.spec import (
    CONSOLE,
    CREDENTIALS,
    JOBOUTPUTS,
    PATH_NAMES,
    USER_DATA,
    Spec,
    machine_paths,
    token_path,
)
from vacnet.paths import exists
from vacnet.problems import Problem

PROGRAMS = ("apptainer", "singularity")
GPU_OPTIONS = {Maker.NVIDIA: "--nv", Maker.AMD: "--rocm"}
FAILED = 255
"""Apptainer's exit code if it cannot start a container. Its last line says why."""
_GO = {"GOGC": "off", "GOMEMLIMIT": "64MiB"}
"""Apptainer itself runs for only 0.1 s. Without garbage collection it is a tenth faster."""
_FATAL = "FATAL:"
_END_BYTES = 2048
_NOT_UNPACKED = re.compile(rb"^FATAL: +(while extracting .*)", re.MULTILINE | re.DOTALL)
_BEGIN_BYTES = 16384
_NO_SQUASHFUSE = (
    "install squashfuse on this host; without it, Apptainer unpacks the whole image for each container"
)


class ApptainerDriver(ProcessDriver):
    """Runs machines as containers of Apptainer."""

    traits = APPTAINER
    images: ApptainerImages
    _check_launch = staticmethod(container_launch)

    def __init__(
        self,
        settings: ApptainerSettings,
        process: ProcessSettings,
        state_directory: Path,
        factory: str,
        find_file: FindFile,
    ) -> None:
        """Manage containers as `ProcessDriver` manages processes, and run them as the same user.

        `find_file` returns the image file that a target names.
        """
        super().__init__(process, state_directory, factory)
        self.images = ApptainerImages(state_directory / "apptainer", settings, find_file, self._program_for)
        self._program = ""

    def use(self, settings: Settings) -> None:
        super().use(settings)
        self.images.settings = settings.apptainer

    async def _find_capabilities(self, settings: ProcessSettings) -> Capabilities:
        capabilities = await super()._find_capabilities(replace(settings, sandbox="none"))  # it is one itself
        if not self._program:
            self._program = await find_program(capabilities.user)
        return capabilities

    @property
    def details(self) -> tuple[str | Problem, ...]:
        """User and cgroups, without the sandbox, which containers do not need."""
        return super().details[:2]

    async def _command(self, spec: Spec) -> Command:
        if repositories := spec.target.cvmfs_repositories:
            await check_cvmfs_in_time(CVMFS, repositories, self._files)
        image = await self.images.ensure_image(spec.target, self._program, self._files)
        launch = await launch_of(spec, self._files)
        config = await self._image_config(spec.target, image)
        found = await self._capabilities_for(spec.target)
        gpus = (
            await self._files.run("the GPUs", lambda: usable_gpus(spec.gpus, found.user))
            if spec.gpus
            else None
        )
        inside = await with_mounts_copied(spec, self._site_files)
        command = build_command(inside, self._program, image, gpus, found.user_name)
        command = _with_own_name(replace(command, stop_signal=config.stop_signal), spec)
        return command if launch is NO_LAUNCH else _with_launch(command, spec.target, launch, config)

    async def _image_config(self, target: Target, image: Path) -> ImageConfig:
        if not target.gets_one_signal:
            return ImageConfig()
        return await self._files.run(str(image), lambda: read_image_config(image))

    async def _program_for(self, target: Target) -> str:
        await self._capabilities_for(target)
        return self._program

    def _describe(self, folder: EngineFolder) -> MachineStatus:
        found = super()._describe(folder)
        return replace(found, failed=_why_not_started(folder)) if found.exit_code == FAILED else found

    async def close(self) -> None:
        """End pulls and all watching. Machines keep running."""
        await self.images.close()
        await super().close()


async def find_program(user: User | None) -> str:
    """Return the path of Apptainer, or of its predecessor Singularity.

    Raises:
        UnavailableError: neither is installed, or this host does not allow containers without privileges.
    """
    program = next(filter(None, map(shutil.which, PROGRAMS)), None)
    if program is None:
        remedy = "install it, or run Apptainer targets only on other hosts"
        raise UnavailableError("apptainer.not-installed", "Apptainer is not installed on this host", remedy)
    if why := await _why_no_namespaces(program, user):
        text = f"Apptainer needs user namespaces, but this host does not allow them ({why})"
        raise UnavailableError("apptainer.no-namespaces", text, namespace_remedy(_ADD_PROFILE))
    return program


async def _why_no_namespaces(program: str, user: User | None) -> str:
    """Return why user namespaces do not work, or an empty string if Apptainer can use them.

    `unshare` is tried first, and then Apptainer itself. Ubuntu allows user namespaces only to programs with
    an AppArmor profile, which Apptainer has and `unshare` does not.
    """
    if not await try_command(["unshare", "--user", "--map-root-user", "--mount", "true"], user):
        return ""
    with tempfile.TemporaryDirectory() as name:  # the image, which is read only after that
        Path(name).chmod(0o755)  # noqa: ASYNC240 (a moment, and once in a factory's life)
        variables = ["-i", f"PATH={SYSTEM_PATH}", f"HOME={name}"]
        stderr = await try_command(
            ["env", *variables, program, "exec", "--userns", "--containall", name, "true"], user
        )
    return "" if _HAS_NAMESPACES in stderr else shorten(stderr)


_HAS_NAMESPACES = "container creation failed"
"""Apptainer's error for an unusable image. It means that creating the namespaces has worked."""
_ADD_PROFILE = (
    "install `apptainer_*.deb` from Apptainer's GitHub releases, which contains an AppArmor profile, or add "
    "/etc/apparmor.d/apptainer (see Apptainer's INSTALL.md)"
)


def build_command(
    spec: Spec, program: str, image: Path, gpus: Gpus | None = None, user_name: str = ""
) -> Command:
    """Return the command that runs a container. `gpus` are its own."""
    home = spec.directory
    paths = machine_paths(Model.APPTAINER, spec.directory)
    scratch = home / SCRATCH
    folders = [home / UNPACKED, *(home / TMP / name for name in PATH_NAMES)]
    binds = [(home / TMP, inside, "") for inside in ("/tmp", "/var/tmp")]  # noqa: S108 (inside the container)
    binds += [(home / name, path, "" if name == JOBOUTPUTS else "ro") for name, path in paths.items()]
    if exists(home / USER_DATA):
        binds.append((home / USER_DATA, "/user_data", "ro"))
    if spec.has_token:  # the directory, because the file in it is replaced
        folders.append(home / TMP / CREDENTIALS)
        binds.append((home / CREDENTIALS, str(Path(token_path(Model.APPTAINER, home)).parent), "ro"))
    if spec.target.cvmfs_repositories:
        binds.append((CVMFS, str(CVMFS), "ro"))
    for number, inside in enumerate(spec.target.tmp_binds):
        folders.append(scratch / f".bind{number}")
        binds.append((folders[-1], inside, ""))
    if spec.target.allow_containers and exists(FUSE):
        binds.append((FUSE, str(FUSE), ""))
    for mount in host_mounts(spec.target):
        binds.append((mount.source, mount.inside, "ro" if mount.read_only else ""))
    variables = payload_variables(spec, Model.APPTAINER) | dict([marker_inside(home)])
    variables |= user_variables(user_name)
    gpu_arguments = [GPU_OPTIONS[gpus.maker]] if gpus else []
    variables |= gpus.variables(spec.gpus) if gpus else {}  # Apptainer passes on the files of all GPUs
    return Command(
        engine=APPTAINER.name,
        arguments=[
            program,
            *("--quiet", "exec", "--userns", "--containall", "--cleanenv", "--hostname", spec.host_name),
            *gpu_arguments,
            *("--home", f"{scratch}:{HOME}", "--pwd", "/tmp"),  # noqa: S108 (inside the container)
            *(word for name, value in variables.items() for word in ("--env", f"{name}={value}")),
            *(word for bind in binds for word in ("--mount", _mount_argument(*bind))),
            str(image),
            spec.target.container_command,
        ],
        environment=_apptainer_environment(program, home),
        forwards=True,
        folders=folders,
    )


def _with_own_name(command: Command, spec: Spec) -> Command:
    """Let a container resolve its own name: Apptainer gives it the host's /etc/hosts as it is."""
    *options, image, program = command.arguments
    file = own_copy(spec.directory, HOSTS)
    return replace(
        command,
        arguments=[*options, "--mount", _mount_argument(file, str(HOSTS), "ro"), image, program],
        layer=Layer(files={file: with_own_name(read(str(HOSTS)) or b"", spec)}),
    )


def _with_launch(command: Command, target: Target, launch: Launch, config: ImageConfig) -> Command:
    """Adapt what `build_command` returned to a target's own command, variables and directory."""
    program, quiet, _, *options, image, container_command = command.arguments
    at = options.index("--pwd") + 1
    default_directory = (config.working_dir if target.runs_as_is else "") or options[at]

    def arguments(words: Sequence[str], directory: str) -> list[str]:
        entrypoint = config.entrypoint if target.entrypoint is None else ()
        inside = [*(entrypoint or ()), *words] if words else []
        inside = inside if target.runs_as_is else [container_command]
        placed = [*options[:at], directory or default_directory, *options[at + 1 :]]
        # Without --no-eval, a shell would expand the values of variables.
        return [program, quiet, "exec" if inside else "run", "--no-eval", *placed, image, *inside]

    prefix = f"{Path(program).name.upper()}ENV_"  # unlike --env, this is not shown by `ps`
    private: PrivatePlan = {
        "arguments": arguments(launch.command, launch.directory),
        "environment": command.environment
        | {prefix + name: value for name, value in launch.variables.items() if can_set(name)},
        "directory": "",
    }
    return replace(
        command, arguments=arguments(public_command(target), target.working_directory), private=private
    )


def can_set(variable: str) -> bool:
    """Whether Apptainer can give a container a variable of this name."""
    return variable.isidentifier() and variable not in {"HOME", "UID", "GID", "EUID"}


def _apptainer_environment(program: str, home: Path) -> dict[str, str]:
    """Return the environment of Apptainer itself. The payload does not see it."""
    return {
        "PATH": SYSTEM_PATH,
        "HOME": str(home / SCRATCH),
        **tmpdir(program, home / UNPACKED),
        **_GO,
        **dict([marker(home)]),
    }


def _mount_argument(source: Path, inside: str, option: str) -> str:
    """Return the value for `--mount`, which is a line of CSV."""
    fields = ["type=bind", f"source={source}", f"destination={inside}", *filter(None, [option])]
    line = io.StringIO()
    csv.writer(line, lineterminator="").writerow(fields)
    return line.getvalue()


def _why_not_started(folder: EngineFolder) -> str:
    """Return Apptainer's error if it could not start the container, or an empty string if the payload ran."""
    try:
        with (folder.directory / CONSOLE).open("rb") as file:
            if found := _NOT_UNPACKED.search(file.read(_BEGIN_BYTES)):  # including the output of unsquashfs
                return f"{shorten(found[1].decode(errors='replace'))}; {_NO_SQUASHFUSE}"
            file.seek(max(0, os.fstat(file.fileno()).st_size - _END_BYTES))
            last = file.read(_END_BYTES).strip().split(b"\n")[-1]
    except OSError:
        return ""
    line = " ".join(last.decode(errors="replace").split())
    return line.removeprefix(_FATAL).strip() if line.startswith(_FATAL) else ""
