"""Checks of a host that runs containers with Docker or Podman."""

from __future__ import annotations

import asyncio
import stat
from collections.abc import Iterator, Sequence
from contextlib import closing
from pathlib import Path

from vacnet.cli.checks.places import at_target
from vacnet.cli.files import FOLDER, INSTALL_DROP_INS, INSTALL_PODMAN_DROP_IN
from vacnet.config.engines import DOCKER
from vacnet.config.file_problems import FileProblem
from vacnet.config.model import Target
from vacnet.config.sections import DockerSettings
from vacnet.config.site import Settings
from vacnet.console.doctor import warning
from vacnet.console.health import Finding
from vacnet.drivers import gpus
from vacnet.drivers.base import RefusalError, is_installed
from vacnet.drivers.docker.client import DockerClient, is_podman
from vacnet.drivers.docker.driver import find_engine_problem
from vacnet.drivers.docker.named_objects import find_missing_objects
from vacnet.drivers.docker.pull import find_missing_images, image_reference
from vacnet.drivers.docker.start import remaps_users, user_number
from vacnet.host.checks import at_setting
from vacnet.machines.driver import UnavailableError
from vacnet.paths import exists
from vacnet.problems import Problem, with_effect

PODMAN_DROP_IN = "etc/containers/containers.conf.d/10-vacnet.conf"
_NO_START = "this target's machines will not start here"
_TOOLKIT = ("nvidia-container-runtime-hook", "nvidia-cdi-hook", "nvidia-ctk")
_CDI_FOLDERS = ("etc/cdi", "run/cdi")
"""Where Podman looks for descriptions of devices (Container Device Interface)."""

_NO_TOOLKIT = Problem(
    "gpus.no-toolkit", "Docker cannot pass NVIDIA GPUs to containers", "install the NVIDIA container toolkit"
)
_NO_GROUPS = Problem(
    "gpus.no-groups",
    "containers cannot open the GPUs' device files, because this engine cannot give them the host's groups",
    "give /dev/kfd and /dev/dri/renderD* the mode 666 with a udev rule, or set machine_model to apptainer",
)
_NO_CDI = Problem(
    "gpus.no-cdi",
    "Podman has no CDI specification for this host's GPUs",
    "install the NVIDIA container toolkit, and run `nvidia-ctk cdi generate --output=/etc/cdi/nvidia.yaml`",
)
_ROOT_OF_HOST = Problem(
    "containers.root-of-host",
    "a Docker container that runs as root or becomes root can write to this host's /proc/sys, and so take "
    "over the host",
    'unless you trust its jobs with this host, set machine_model = "apptainer", or set container_user to a '
    "user other than root and leave allow_new_privileges off",
)


def check_engine(settings: Settings, targets: Sequence[Target]) -> Iterator[FileProblem]:
    if problem := asyncio.run(find_engine_problem(settings.docker)):
        yield at_setting(settings, "runtimes.docker.socket", problem, targets[0].places.get("machine_model"))
        return
    images = sorted({target.root_image for target in targets if target.root_image})
    missing = asyncio.run(find_missing_images(settings.docker, images))
    for target in targets:
        if target.root_image in missing:
            yield at_target(target, "root_image", missing[target.root_image])
        for option, problem in asyncio.run(find_missing_objects(settings.docker, target)):
            yield at_target(target, option, problem)


def check_gpus(settings: Settings, _target: Target) -> Problem | None:
    return asyncio.run(_why_no_gpus(settings))


async def _why_no_gpus(settings: Settings) -> Problem | None:
    with closing(DockerClient(settings.docker.socket)) as client:
        try:
            podman = await client.ask(lambda api: api.podman)
            options = await client.ask(lambda api: api.info().get("SecurityOptions") or ())
        except (UnavailableError, RefusalError):  # reported with the socket
            return None
    if files := gpus.for_container(range(settings.factory.gpus), podman):
        has_other_ids = not {"name=rootless", "name=userns"}.isdisjoint(options)
        is_open_to_all = all(file.stat().st_mode & stat.S_IWOTH for file in files)
        return _NO_GROUPS if has_other_ids and not is_open_to_all else None
    if podman:
        has_cdi = any(any((gpus.ROOT / folder).glob("*")) for folder in _CDI_FOLDERS)
        return None if has_cdi else with_effect(_NO_CDI, _NO_START)
    return None if is_installed(*_TOOLKIT) else with_effect(_NO_TOOLKIT, _NO_START)


def check_nested_containers(settings: Settings, target: Target) -> Problem | None:
    return _ROOT_OF_HOST if asyncio.run(_may_be_hosts_root(settings.docker, target)) else None


async def _may_be_hosts_root(docker: DockerSettings, target: Target) -> bool:
    """Whether a target's containers may run as this host's root. If that cannot be found out, they may."""
    with closing(DockerClient(docker.socket)) as client:
        try:
            options = await client.ask(lambda api: api.info().get("SecurityOptions") or ())
            if "name=rootless" in options or await client.ask(remaps_users):
                return False
            if target.allow_new_privileges or not (target.root_image or target.container_user):
                return True
            if target.container_user:
                return user_number({}, target.container_user) == 0
            image = await client.ask(lambda api: api.image(image_reference(target.root_image)))
        except (UnavailableError, RefusalError):
            return True
    return user_number(image or {}) == 0


def diagnose_drop_ins(settings: Settings, root: Path) -> Iterator[Finding]:
    """Yield for `doctor` which files below `root` are missing that keep the engine up during a shutdown."""
    if not settings.pipes and all(target.machine_model not in DOCKER.models for target in settings.targets):
        return
    names = sorted(str(path.relative_to(FOLDER)) for path in FOLDER.glob("systemd/system/*/*.conf"))
    if any(not exists(root / "etc" / name) and not exists(root / "usr/lib" / name) for name in names):
        yield warning(
            "shutdown.drop-ins-missing",
            "systemd lacks vacnet's drop-in files for Docker and Podman, so it may kill containers during "
            "their grace period",
            f"as root, run `{INSTALL_DROP_INS}` and `systemctl daemon-reload`",
        )
    if is_podman(settings.docker.socket.removeprefix("unix://")) and not exists(root / PODMAN_DROP_IN):
        yield warning(
            "shutdown.podman-exits",
            f"/{PODMAN_DROP_IN} is missing, so workers in Podman lose their jobs if the host shuts down "
            "while the factory is stopped",
            f"as root, run `{INSTALL_PODMAN_DROP_IN}` and `systemctl try-restart podman`",
        )
