"""Finds options that a target sets, and that have no effect on its machines."""

from __future__ import annotations

from collections.abc import Iterable, Iterator

from vacnet.cli.checks.places import at_target
from vacnet.config.file_problems import FileProblem
from vacnet.config.model import Target
from vacnet.config.options import OPTIONS
from vacnet.config.scopes import why_no_effect
from vacnet.config.site import Settings
from vacnet.drivers.openstack.driver import why_unfit

_BUILT_IN = Target(name="")


def check_options(settings: Settings, targets: Iterable[Target]) -> Iterator[FileProblem]:
    """Warn only of a target's own section, because `[defaults]` serves targets of all kinds."""
    in_cloud = settings.in_cloud
    for target in targets:
        if in_cloud and why_unfit(target, settings.openstack):  # reported with the project
            continue
        own = (option for option in OPTIONS if f"targets.{target.name}.{option}" in settings.places)
        for option in own:
            problem = why_no_effect(target, option, in_cloud=in_cloud)
            if problem and not _is_reset(target, option):
                yield at_target(target, option, problem)


def _is_reset(target: Target, option: str) -> bool:
    """Whether an option is set to its built-in value, which is how a target undoes `[defaults]`."""
    if option == "proof" and target.is_long_running:  # the built-in value has replaced the written one
        return False
    field = OPTIONS[option].field
    return bool(getattr(target, field) == getattr(_BUILT_IN, field))
