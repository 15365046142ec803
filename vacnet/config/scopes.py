"""Where each option of a target has an effect: on which engines, and together with which other options.

`vacnet config check` warns of an option outside its scope, and `docs/reference/settings.md` names each scope.
Combinations that cannot work at all are errors; see `contradictions`.
"""

from __future__ import annotations

import enum
from collections.abc import Callable, Mapping

import msgspec

from vacnet.config.model import Model, Target
from vacnet.problems import Problem

NO_EFFECT = "option.no-effect"


class Engine(enum.StrEnum):
    """What runs a machine. Each value is what messages call such machines."""

    PROCESS = "processes"
    DOCKER = "Docker containers"
    APPTAINER = "Apptainer containers"
    VM = "virtual machines"


_ENGINES = {Model.PROCESS: Engine.PROCESS, Model.DOCKER: Engine.DOCKER, Model.APPTAINER: Engine.APPTAINER}


class Need(msgspec.Struct, frozen=True):
    """What an option needs of the target's other options."""

    is_met: Callable[[Target], object]
    otherwise: str
    """Completes "it has no effect ..."."""


class Scope(msgspec.Struct, frozen=True):
    """Where an option has an effect."""

    engines: tuple[Engine, ...] = tuple(Engine)
    not_in_cloud: tuple[Engine, ...] = ()
    """Those of `engines` that use the option only on a host."""
    need: Need | None = None
    instead: Mapping[Engine, str] = msgspec.field(default_factory=dict)
    """How to get what the option promises, on engines that ignore it."""


def _is_confined(target: Target) -> bool:
    return target.machine_model is not Model.PROCESS or target.sandbox != "none"


_CONTAINERS = (Engine.DOCKER, Engine.APPTAINER)
_NOT_VM = (Engine.PROCESS, *_CONTAINERS)
_VM = (Engine.VM,)

_PROGRAM = Scope(_NOT_VM, not_in_cloud=(Engine.APPTAINER,))
_IMAGE_CHECK = Scope(
    _VM, instead=dict.fromkeys(_CONTAINERS, "to pin the image, set root_image to docker://NAME@sha256:DIGEST")
)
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
        (*_CONTAINERS, Engine.VM), instead={Engine.PROCESS: "to run the image, change machine_model instead"}
    ),
    "container_command": Scope(_NOT_VM, instead={Engine.VM: "start the program in user_data"}),
    "command": _PROGRAM,
    "entrypoint": _PROGRAM,
    "environment": _PROGRAM,
    "environment_file": _PROGRAM,
    "working_directory": _PROGRAM,
    "stop_signal": _PROGRAM,
    "init": Scope((Engine.DOCKER,)),
    "idle_seconds": _PROGRAM,
    "worker_health_command": Scope(_NOT_VM, not_in_cloud=_CONTAINERS),
    "worker_health_seconds": Scope(
        _NOT_VM, need=Need(lambda target: target.worker_health_command, "without `worker_health_command`")
    ),
    "exit_codes": Scope(_NOT_VM, instead={Engine.VM: "have the machine write a shutdown message"}),
    "mounts": Scope(not_in_cloud=(*_CONTAINERS, Engine.VM)),
    "tmp_binds": Scope(_CONTAINERS, instead={Engine.PROCESS: "list writable directories in mounts"}),
    "cvmfs_repositories": Scope(_NOT_VM, instead={Engine.VM: "a virtual machine mounts its own"}),
    "root_device": Scope(_VM, not_in_cloud=_VM),
    "scratch_device": Scope(
        _VM,
        not_in_cloud=_VM,
        need=Need(lambda target: target.machine_model is Model.VM_RAW, "unless `machine_model` is `vm-raw`"),
    ),
    "metadata": Scope(_VM, not_in_cloud=_VM),
    "image_sha256": _IMAGE_CHECK,
    "image_sha512": _IMAGE_CHECK,
    "image_signing_dn": _IMAGE_CHECK,
    "process_user": Scope(
        (Engine.PROCESS, Engine.APPTAINER),
        not_in_cloud=(Engine.APPTAINER,),
        instead={
            Engine.DOCKER: "set container_user instead, because the container otherwise runs as root",
            Engine.VM: "choose the user in user_data",
        },
    ),
    "container_user": Scope(
        (Engine.DOCKER,),
        instead={
            **dict.fromkeys((Engine.PROCESS, Engine.APPTAINER), "set process_user instead"),
            Engine.VM: "choose the user in user_data",
        },
    ),
    "sandbox": Scope((Engine.PROCESS,)),
    "private_docker": Scope((Engine.PROCESS,)),
    "registry_mirror": Scope(
        (Engine.PROCESS,),
        need=Need(lambda target: target.private_docker, "without `private_docker`"),
        instead=dict.fromkeys(_CONTAINERS, "set the mirror in the container engine's own configuration"),
    ),
    "allow_new_privileges": Scope((Engine.DOCKER,)),
    "allow_containers": Scope(_NOT_VM, need=Need(_is_confined, "on processes whose `sandbox` is `none`")),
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
    engine = _ENGINES.get(target.machine_model, Engine.VM)
    if engine not in scope.engines:
        remedy = f"remove it; {scope.instead[engine]}" if engine in scope.instead else "remove it"
        return Problem(NO_EFFECT, f"this option has no effect on {engine}", remedy)
    if in_cloud and engine in scope.not_in_cloud:
        remedy = "remove it, unless your own hosts run the same target"
        return Problem(NO_EFFECT, f"this option has no effect on {engine} in a cloud", remedy)
    if scope.need and not scope.need.is_met(target):
        text = f"this option has no effect {scope.need.otherwise}"
        return Problem(NO_EFFECT, text, "remove it, or change the option that it depends on")
    return None
