"""Checks of a host that runs processes. `isolation.py`, `services.py` and `mounts.py` check their sandbox."""

from __future__ import annotations

from vacnet.cli.checks.capabilities import capabilities_for, capabilities_or_problem, is_other_users_factory
from vacnet.config.model import Target
from vacnet.config.site import Settings
from vacnet.drivers import gpus
from vacnet.drivers.process.gpus import usable_gpus
from vacnet.problems import Problem


def check_gpus(settings: Settings, target: Target) -> Problem | None:
    """Check that the target's user can open the GPUs, and that its sandbox would hide those of others."""
    if not (found := capabilities_for(settings, target)):
        return None
    numbers = range(settings.factory.gpus)
    if found.user or not is_other_users_factory(settings):
        usable_gpus(numbers, found.user)
    else:
        gpus.find_gpus().only(numbers).check_files()
    if found.bwrap or not target.traits.uses_sandbox:
        return None
    return Problem(
        "gpus.not-hidden",
        f"workers are told which GPUs to use, but can access all GPUs, because {found.no_sandbox_reason}",
        "run the workers in a sandbox, unless they never change CUDA_VISIBLE_DEVICES or ROCR_VISIBLE_DEVICES",
    )


def check_first_start(settings: Settings, target: Target) -> Problem | None:
    offer = capabilities_or_problem(settings, target)
    return offer if isinstance(offer, Problem) else None
