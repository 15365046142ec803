"""Finds targets whose machines would not get their GPUs on this host, or could use those of others."""

from __future__ import annotations

import asyncio
import stat
from collections.abc import Iterator
from contextlib import closing

from vacnet.cli.checks.capabilities import capabilities_for
from vacnet.cli.checks.isolation import is_other_users_factory
from vacnet.config.file_problems import FileProblem
from vacnet.config.model import KIND_OF_MODEL, Model, Target
from vacnet.config.pipe import possible_targets
from vacnet.config.site import Settings
from vacnet.drivers import gpus
from vacnet.drivers.base import RefusalError, is_installed
from vacnet.drivers.docker.client import DockerClient
from vacnet.drivers.process.gpus import usable_gpus
from vacnet.host.checks import at_setting
from vacnet.machines.driver import UnavailableError
from vacnet.problems import Problem, with_effect

_NO_START = "this target's machines will not start here"
_TOOLKIT = ("nvidia-container-runtime-hook", "nvidia-cdi-hook", "nvidia-ctk")
_CDI_FOLDERS = ("etc/cdi", "run/cdi")
"""Where Podman looks for descriptions of devices (Container Device Interface)."""

_NOT_FOR_VM = Problem(
    "gpus.not-for-vm",
    "vacnet cannot pass GPUs to virtual machines on this host, so they would start without GPUs but still "
    "reserve them",
    "remove gpus, or choose another machine_model (for a pipe, with allow_machine_models)",
)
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


def check_gpus(settings: Settings) -> Iterator[FileProblem]:
    """Yield the problems of targets with GPUs. Those that need more than are offered are only too large."""
    fitting = [
        (f"{section}.{target.name}.gpus", target)
        for section, targets in (("targets", settings.targets), ("pipes", possible_targets(settings)))
        for target in targets
        if 0 < target.gpus <= settings.factory.gpus
    ]
    of_host = _check_host(settings) if not all(_is_vm(target) for _, target in fitting) else None
    if of_host:
        yield at_setting(settings, "factory.gpus", of_host)
    found = {
        (key, problem): at_setting(settings, key, problem, target.places.get("gpus"))
        for key, target in fitting
        if (_is_vm(target) or not of_host) and (problem := _check_target(settings, target))
    }
    yield from found.values()


def _is_vm(target: Target) -> bool:
    return KIND_OF_MODEL[target.machine_model] == "VM"


def _check_host(settings: Settings) -> Problem | None:
    try:
        offered = gpus.find_gpus().only(range(settings.factory.gpus))
    except UnavailableError as error:
        return with_effect(error.problem, "machines with GPUs will fail")
    if divided := [str(number) for number, card in enumerate(offered.cards) if gpus.has_mig_instances(card)]:
        return Problem(
            "gpus.mig",
            f"MIG partitions GPU {', '.join(divided)}, but vacnet assigns only whole GPUs, so programs may "
            "not find a GPU",
            "turn MIG off with `nvidia-smi -mig 0`; machines_per_gpu lets machines share a GPU",
        )
    return None


def _check_target(settings: Settings, target: Target) -> Problem | None:
    if _is_vm(target):
        return _NOT_FOR_VM
    try:
        if target.machine_model is Model.DOCKER:
            return asyncio.run(_check_container(settings))
        return _check_process(settings, target)
    except UnavailableError as error:
        return with_effect(error.problem, _NO_START)


def _check_process(settings: Settings, target: Target) -> Problem | None:
    if not (found := capabilities_for(settings, target)):
        return None
    numbers = range(settings.factory.gpus)
    if found.user or not is_other_users_factory(settings):
        usable_gpus(numbers, found.user)
    else:
        gpus.find_gpus().only(numbers).check_files()
    if found.bwrap or target.machine_model is not Model.PROCESS:
        return None
    return Problem(
        "gpus.not-hidden",
        f"workers are told which GPUs to use, but can access all GPUs, because {found.no_sandbox_reason}",
        "run the workers in a sandbox, unless they never change CUDA_VISIBLE_DEVICES or ROCR_VISIBLE_DEVICES",
    )


async def _check_container(settings: Settings) -> Problem | None:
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
