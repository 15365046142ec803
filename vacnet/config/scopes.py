"""Where each option of a target has an effect: on which machines, and together with which other options.

`vacnet config check` warns of an option outside its scope, and `docs/reference/settings.md` names each scope.
Combinations that cannot work at all are errors; see `contradictions`.
"""

from __future__ import annotations

from collections.abc import Callable, Mapping

import msgspec

from vacnet.config.engines import CLOUD_MODELS, ModelTraits
from vacnet.config.model import Target
from vacnet.problems import Problem

NO_EFFECT = "option.no-effect"


Machines = Callable[[ModelTraits], bool]
"""Selects machines by the traits of their model."""


def _all(_traits: ModelTraits) -> bool:
    return True


def _none(_traits: ModelTraits) -> bool:
    return False


class Need(msgspec.Struct, frozen=True):
    """What an option needs of the target's other options."""

    is_met: Callable[[Target], object]
    otherwise: str
    """Completes "it has no effect ..."."""


class Scope(msgspec.Struct, frozen=True):
    """Where an option has an effect."""

    machines: Machines = _all
    in_cloud: Machines = _all
    """Those of `machines` that also use the option in a cloud."""
    need: Need | None = None
    instead: tuple[tuple[Machines, str], ...] = ()
    """How to get what the option promises, for machines that ignore it. The first match applies."""


def _is_confined(target: Target) -> bool:
    return not target.traits.uses_sandbox or target.sandbox != "none"


def _with_program(traits: ModelTraits) -> bool:
    return traits.runs_program


def _with_own_kernel(traits: ModelTraits) -> bool:
    return traits.has_own_kernel


def _with_disk_image(traits: ModelTraits) -> bool:
    return traits.has_disk_image


def _with_container_image(traits: ModelTraits) -> bool:
    return traits.has_container_image


def _with_sandbox(traits: ModelTraits) -> bool:
    return traits.uses_sandbox


def _as_process_user(traits: ModelTraits) -> bool:
    return traits.runs_as_process_user


def _as_container_user(traits: ModelTraits) -> bool:
    return traits.runs_as_container_user


_PROGRAM = Scope(_with_program, in_cloud=lambda traits: traits.runs_program_in_cloud)
_IMAGE_CHECK = Scope(
    _with_disk_image,
    instead=((_with_container_image, "to pin the image, set root_image to docker://NAME@sha256:DIGEST"),),
)
_USER_IN_USER_DATA = (_with_own_kernel, "choose the user in user_data")
_WITH_COUNT = Scope(need=Need(lambda target: target.has_count, "without `queue` or `work_command`"))
_WITH_USER_DATA = Scope(need=Need(lambda target: target.user_data, "without `user_data`"))
_WITH_PROXY = Scope(need=Need(lambda target: target.needs_proxy, "unless `user_data_proxy` creates a proxy"))

_EVERYWHERE = (
    *("target_share", "share_half_life_days", "group", "accounting_fqan"),
    *("machine_model", "user_data", "network", "files_directory", "machines_dir_days"),
    *("min_processors", "max_processors", "memory_per_processor", "disk_gb_per_processor"),
    "gpus",  # virtual machines on a host get none, but reserve them: see `cli/checks/gpus.py`
    *("grace_seconds", "max_wallclock_seconds", "min_wallclock_seconds", "yield_seconds"),
    *("backoff_seconds", "backoff_max_seconds", "gain", "claim_wait_seconds"),
    *("fizzle_seconds", "heartbeat_file", "proof_seconds", "find_work_seconds"),
    *("queue", "work_command", "spare_machines"),
    *("min_machines_running", "max_machines_running", "max_processors_running", "max_machines_per_factory"),
    *("token_file", "token_command", "prolog_command", "epilog_command", "health_command"),
)

SCOPES: Mapping[str, Scope] = {
    **dict.fromkeys(_EVERYWHERE, Scope()),
    "root_image": Scope(
        lambda traits: traits.has_image, instead=((_all, "to run the image, change machine_model instead"),)
    ),
    "container_command": Scope(_with_program, instead=((_all, "start the program in user_data"),)),
    "command": _PROGRAM,
    "entrypoint": _PROGRAM,
    "environment": _PROGRAM,
    "environment_file": _PROGRAM,
    "working_directory": _PROGRAM,
    "stop_signal": _PROGRAM,
    "init": Scope(lambda traits: traits.may_run_init),
    "idle_seconds": _PROGRAM,
    "worker_health_command": Scope(_with_program, in_cloud=_none),
    "worker_health_seconds": Scope(
        _with_program,
        need=Need(lambda target: target.worker_health_command, "without `worker_health_command`"),
    ),
    "exit_codes": Scope(_with_program, instead=((_all, "have the machine write a shutdown message"),)),
    "mounts": Scope(in_cloud=_none),
    "tmp_binds": Scope(
        _with_container_image, instead=((_with_sandbox, "list writable directories in mounts"),)
    ),
    "cvmfs_repositories": Scope(
        lambda traits: not traits.has_own_kernel, instead=((_all, "a virtual machine mounts its own"),)
    ),
    "root_device": Scope(_with_disk_image, in_cloud=_none),
    "scratch_device": Scope(
        _with_disk_image,
        in_cloud=_none,
        need=Need(lambda target: target.traits.has_scratch_disk, "unless `machine_model` is `vm-raw`"),
    ),
    "metadata": Scope(lambda traits: traits.uses_metadata_service, in_cloud=_none),
    "image_sha256": _IMAGE_CHECK,
    "image_sha512": _IMAGE_CHECK,
    "image_signing_dn": _IMAGE_CHECK,
    "process_user": Scope(
        _as_process_user,
        in_cloud=_none,
        instead=(
            (_as_container_user, "set container_user instead, because the container otherwise runs as root"),
            _USER_IN_USER_DATA,
        ),
    ),
    "container_user": Scope(
        _as_container_user, instead=((_as_process_user, "set process_user instead"), _USER_IN_USER_DATA)
    ),
    "sandbox": Scope(_with_sandbox),
    "private_docker": Scope(_with_sandbox),
    "registry_mirror": Scope(
        _with_sandbox,
        need=Need(lambda target: target.private_docker, "without `private_docker`"),
        instead=((_with_container_image, "set the mirror in the container engine's own configuration"),),
    ),
    "allow_new_privileges": Scope(lambda traits: traits.may_gain_privileges),
    "allow_containers": Scope(
        lambda traits: not traits.has_own_kernel,
        need=Need(_is_confined, "on processes whose `sandbox` is `none`"),
    ),
    "heartbeat_seconds": Scope(need=Need(lambda target: target.heartbeat_file, "without `heartbeat_file`")),
    "proof": Scope(need=Need(lambda target: not target.is_long_running, "unless `idle_seconds` is 0")),
    "work_variables": Scope(need=Need(lambda target: target.work_command, "without `work_command`")),
    "work_seconds": _WITH_COUNT,
    "jobs_per_processor": _WITH_COUNT,
    "user_data_options": _WITH_USER_DATA,
    "user_data_files": _WITH_USER_DATA,
    "user_data_proxy": _WITH_USER_DATA,
    "legacy_proxy": _WITH_PROXY,
    "user_data_proxy_cert": _WITH_PROXY,
    "user_data_proxy_key": _WITH_PROXY,
}
"""The scope of every option."""


def why_no_effect(target: Target, option: str, *, in_cloud: bool) -> Problem | None:
    """Return why an option would have no effect on a target's machines, or None if it would have one."""
    scope = SCOPES[option]
    traits = target.traits
    if not scope.machines(traits):
        instead = next((advice for machines, advice in scope.instead if machines(traits)), "")
        remedy = f"remove it; {instead}" if instead else "remove it"
        return Problem(NO_EFFECT, f"this option has no effect on {traits.kind.plural}", remedy)
    if in_cloud and target.machine_model in CLOUD_MODELS and not scope.in_cloud(traits):
        remedy = "remove it, unless your own hosts run the same target"
        return Problem(NO_EFFECT, f"this option has no effect on {traits.kind.plural} in a cloud", remedy)
    if scope.need and not scope.need.is_met(target):
        text = f"this option has no effect {scope.need.otherwise}"
        return Problem(NO_EFFECT, text, "remove it, or change the option that it depends on")
    return None
