"""Converts the keys of a service: here its program and limits, and the others in the files beside this."""

from __future__ import annotations

import math
import re

from vacnet.config.compose.draft import CHANGED, HOST_ONLY, NOT_CARRIED, Draft, literal
from vacnet.config.compose.left_over import name_left_over
from vacnet.config.compose.network import convert_network
from vacnet.config.compose.project import KeyPath, Project, Service
from vacnet.config.compose.queue import propose_scaling
from vacnet.config.compose.volumes import OpensEngine, convert_volumes
from vacnet.config.long_running import FIZZLE_SECONDS
from vacnet.config.sections import MIB
from vacnet.config.show import SECRET_NAME
from vacnet.config.text import format_size
from vacnet.config.variables import TOTAL_MAX
from vacnet.passwords import LOGIN

SECRET_LENGTH_MIN = 8
"""A shorter value may be in a command by chance, as `1` or `true` are."""
_ADDRESS_WITH_LOGIN = rf"""[a-z][a-z0-9+]{{0,31}}://{LOGIN}[^\s'"]*"""
"""The scheme has a limit, because it is looked for from each letter of a long word."""
_SECONDS = {"h": 3600, "m": 60, "s": 1, "ms": 1e-3}
_LIMITS = ("deploy", "resources", "limits")


def convert(project: Project, service: str, *, name: str, file: str, opens_engine: OpensEngine) -> Draft:
    """Return the target `name` for a service of the project in `file`. Raises `ComposeError`."""
    draft = Draft(project, service, file)
    _convert_image(draft)
    _convert_variables(draft)
    _convert_program(draft)
    _convert_health_check(draft)
    _convert_limits(draft)
    _convert_gpus(draft)
    convert_network(draft)
    convert_volumes(draft, opens_engine)
    propose_scaling(draft)
    name_left_over(draft)
    if draft.variables:
        draft.options["environment_file"] = f"{name}.env"
    if len(draft.variables_text().encode()) > TOTAL_MAX:
        text = f"the variables take more than the {TOTAL_MAX} bytes that an environment file can have"
        remedy = f"shorten {name}.env, and pass long values in mounted files instead"
        draft.note(("environment",), NOT_CARRIED, text, remedy, blocks=True)
    return draft


def _convert_image(draft: Draft) -> None:
    service = draft.service
    image = service.take("image", kind=str) or _default_image(draft.project, service)
    draft.options["machine_model"] = "docker"  # whatever `[defaults]` says
    draft.set(("image",), "root_image", f"docker://{image}")
    is_built = service.take("build", kind=object) is not None
    is_never_pulled = image.startswith("localhost/") or service.look("pull_policy", kind=str) == "never"
    if is_never_pulled or image.removesuffix(":latest") in _built_images(draft.project):
        draft.note(
            ("build",) if is_built else ("image",),
            HOST_ONLY,
            f"vacnet builds no images, and {image} may exist only on this host",
            "for other hosts, push it to a registry and use that name in root_image; after a new build under "
            "the same name, run `vacnet target restart`",
        )


def _default_image(project: Project, service: Service) -> str:
    return f"{project.name}-{service.name}".lower()


def _built_images(project: Project) -> set[str]:
    """Often only one of the services that share an image has `build`."""
    return {
        (service.look("image", kind=str) or _default_image(project, service)).removesuffix(":latest")
        for service in (Service(project, name) for name in project.services)
        if service.look("build", kind=object) is not None
    }


def _convert_variables(draft: Draft) -> None:
    """All variables go into the private file, because no rule recognises every secret."""
    variables: dict[str, str | None] = draft.service.take("environment", kind=dict[str, str | None]) or {}
    for name, value in variables.items():
        if value is None:
            text = "this variable takes its value from your shell, where it is not set"
            remedy = "if the worker needs it, add it to the target's environment file"
            draft.note(("environment", name), NOT_CARRIED, text, remedy)
        else:
            draft.set_variable(name, value)


def _convert_program(draft: Draft) -> None:
    service = draft.service
    entrypoint, command = (service.take(key, kind=list[str]) for key in ("entrypoint", "command"))
    entrypoint = [] if entrypoint == [""] else entrypoint
    if [] in (entrypoint, command) and not (entrypoint or command):
        key = "entrypoint" if entrypoint == [] else "command"
        text = "vacnet cannot remove this from the image without a command that replaces it"
        draft.note((key,), NOT_CARRIED, text, 'set entrypoint = "" and a complete command', blocks=True)
    elif entrypoint is not None:
        draft.set(("entrypoint",), "entrypoint", _without_secrets(draft, entrypoint))
    if command:
        draft.set(("command",), "command", _without_secrets(draft, command))
    if directory := service.take("working_dir", kind=str):
        draft.set(("working_dir",), "working_directory", literal(directory))
    draft.set(("user",), "container_user", service.take("user", kind=str) or None)
    draft.set(("init",), "init", service.take("init", kind=bool) or None)
    draft.set(("stop_signal",), "stop_signal", service.take("stop_signal", kind=str))
    draft.set(("stop_grace_period",), "grace_seconds", _seconds(draft, "stop_grace_period"))
    for path in service.items("security_opt"):
        if re.fullmatch(r"no-new-privileges(?:[:=]true)?", service.look(*path, kind=str) or ""):
            service.take(*path, kind=str)  # as for every container


def _without_secrets(draft: Draft, words: list[str]) -> list[str]:
    """Replace each secret by a variable, where Compose has done the reverse."""
    line = "\0".join(words)
    secrets = {
        value
        for name, value in draft.variables.items()
        if SECRET_NAME.search(name) and len(value) >= SECRET_LENGTH_MIN and value in line
    }
    longest_first = map(re.escape, sorted(secrets, key=len, reverse=True))
    secret = re.compile(f"({'|'.join((_ADDRESS_WITH_LOGIN, *longest_first))})")
    return [
        "".join(
            draft.reference(part, "VACNET_COMMAND_SECRET") if index % 2 else literal(part)
            for index, part in enumerate(secret.split(word))
        )
        for word in words
    ]


def _seconds(draft: Draft, *path: str) -> int | None:
    """Read a duration such as `1m30s`."""
    if (text := draft.service.take(*path, kind=str)) is None:
        return None
    parts = re.findall(r"([0-9]{1,9}(?:\.[0-9]{1,9})?)(ms|[hms])", text)
    return math.ceil(sum(float(number) * _SECONDS[unit] for number, unit in parts))


def _convert_health_check(draft: Draft) -> None:
    service = draft.service
    key = "healthcheck"
    test: list[str] | None = service.take(key, "test", kind=list[str])
    if service.take(key, "disable", kind=bool) or test == ["NONE"]:
        text = "vacnet shows the result of an image's HEALTHCHECK, but replaces no worker because of it"
        draft.note((key,), NOT_CARRIED, text, "set worker_health_command to a check that suits the worker")
    elif test:
        draft.set((key, "test"), "worker_health_command", list(map(literal, test)))
        text = "unlike Compose, vacnet replaces a worker that keeps failing this check"
        draft.note(
            (key,), CHANGED, text, "make sure that a busy worker passes it, also while the broker is down"
        )
        draft.set((key, "interval"), "worker_health_seconds", _seconds(draft, key, "interval"))
    if (start := _seconds(draft, key, "start_period") or 0) > FIZZLE_SECONDS:
        draft.set((key, "start_period"), "fizzle_seconds", start)


def _first_set(draft: Draft, *paths: KeyPath) -> tuple[KeyPath, float]:
    """Return the first of some keys that mean the same, with its value; 0 if none is set."""
    found: list[tuple[KeyPath, float]] = [(one, draft.service.take(*one, kind=float) or 0) for one in paths]
    return next((one for one in found if 0 < one[1] < math.inf), (paths[0], 0))


def _convert_limits(draft: Draft) -> None:
    path, cpus = _first_set(draft, (*_LIMITS, "cpus"), ("cpus",))
    processors = max(1, math.ceil(cpus))
    if cpus:
        draft.set(path, "min_processors", processors)
    if cpus and cpus != processors:
        text = f"vacnet gives workers whole processors, so {cpus:g} becomes {processors}"
        draft.note(path, CHANGED, text, "to run more workers on a host, raise processors in [factory]")
    path, memory = _first_set(draft, (*_LIMITS, "memory"), ("mem_limit",))
    if memory:
        draft.set(path, "memory_per_processor", format_size(math.ceil(memory / processors / MIB) * MIB))
    limits = ["one processor"] * (not cpus) + ["this host's memory_per_processor (usually 2 GiB)"] * (
        not memory
    )
    if limits:
        options = ["min_processors"] * (not cpus) + ["memory_per_processor"] * (not memory)
        text = f"unlike Compose, vacnet limits each worker to {' and '.join(limits)}"
        draft.note((), CHANGED, text, f"if the worker needs more, set {' or '.join(options)}")


def _convert_gpus(draft: Draft) -> None:
    service = draft.service
    devices = service.items("deploy", "resources", "reservations", "devices")
    asked = [path for path in devices if "gpu" in (service.look(*path, "capabilities", kind=list[str]) or ())]
    count = 0
    for path in (*service.items("gpus"), *asked):
        number = service.look(*path, "count", kind=int) or 0
        named = service.look(*path, "device_ids", kind=list[str]) or ()
        service.take(*path, kind=object)
        count += number if number > 0 else len(named) or 1
        if number <= 0:
            text = "vacnet chooses the GPUs of each worker, and needs to know how many"
            draft.note(path, CHANGED, text, "check the number in gpus")
    draft.set(("gpus",), "gpus", count or None)
