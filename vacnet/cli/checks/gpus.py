"""Finds targets whose machines would not get their GPUs on this host, or could use those of others."""

from __future__ import annotations

from collections.abc import Iterator

from vacnet.cli.checks.engines.table import checks_for
from vacnet.config.file_problems import FileProblem
from vacnet.config.model import Target
from vacnet.config.pipe import possible_targets
from vacnet.config.site import Settings
from vacnet.drivers import gpus
from vacnet.host.checks import at_setting
from vacnet.machines.driver import UnavailableError
from vacnet.problems import Problem, with_effect

_NO_START = "this target's machines will not start here"
_NOT_FOR_VM = Problem(
    "gpus.not-for-vm",
    "vacnet cannot pass GPUs to virtual machines on this host, so they would start without GPUs but still "
    "reserve them",
    "remove gpus, or choose another machine_model (for a pipe, with allow_machine_models)",
)


def check_gpus(settings: Settings) -> Iterator[FileProblem]:
    """Yield the problems of targets with GPUs. Those that need more than are offered are only too large."""
    fitting = [
        (f"{section}.{target.name}.gpus", target)
        for section, targets in (("targets", settings.targets), ("pipes", possible_targets(settings)))
        for target in targets
        if 0 < target.gpus <= settings.factory.gpus
    ]
    of_host = _check_host(settings) if any(target.traits.gets_gpus for _, target in fitting) else None
    if of_host:
        yield at_setting(settings, "factory.gpus", of_host)
    found = {
        (key, problem): at_setting(settings, key, problem, target.places.get("gpus"))
        for key, target in fitting
        if not (of_host and target.traits.gets_gpus) and (problem := _check_target(settings, target))
    }
    yield from found.values()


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
    if not target.traits.gets_gpus:
        return _NOT_FOR_VM
    try:
        return checks_for(target).gpus(settings, target)
    except UnavailableError as error:
        return with_effect(error.problem, _NO_START)
