"""Fills in user_data templates, and checks user_data that a machine executes as a program.

All ``##user_data_...##`` patterns of a template are replaced in a single pass. So patterns within values are
not replaced, and whoever writes one option cannot use it to read another. Patterns without a value are
removed, so that machines do not take them for values.

Sources: HSF-TN-2016-04 section 3, execve(2), "Interpreter scripts".
"""

from __future__ import annotations

import re
from collections.abc import Callable, Mapping

import msgspec

from vacnet.config.model import PROXY_OPTION, Target
from vacnet.config.text import normalize_user_data
from vacnet.machines.driver import NoProgramError, StartFailedError
from vacnet.machines.spec import PATH_NAMES, USER_DATA, HostIdentity, Sources, Spec, machine_paths, token_path
from vacnet.paths import exists
from vacnet.problems import Problem

_PATTERN = re.compile(rb"##user_data_([A-Za-z0-9_,]*)##")
_WEB = ("http://", "https://")


class TemplateValues(msgspec.Struct, frozen=True):
    """Everything that a template can refer to."""

    spec: Spec
    host: HostIdentity
    template_url: str = ""
    options: Mapping[str, str] = msgspec.field(default_factory=dict)
    files: Mapping[str, bytes] = msgspec.field(default_factory=dict)
    """The contents of the files named by `user_data_file_XXX` options; the key is XXX."""


async def fetch_sources(
    spec: Spec, host: HostIdentity, sources: Sources
) -> tuple[tuple[bytes, TemplateValues] | None, bytes | None]:
    """Return a machine's template with its values, and the target's token; None for what it does not have.

    Raises:
        UnavailableError: something cannot be read at the moment.
    """
    target = spec.target
    template = await sources.template(target) if target.user_data else None
    names = {**host.user_data_files, **target.user_data_files}
    files = {key: await sources.file(target, name) for key, name in names.items()}
    if target.needs_proxy:
        files[PROXY_OPTION] = await sources.proxy(target, spec.deadline_wall)
    token = await sources.token(target) if target.has_token else None
    if template is None:
        return None, token
    options = {**host.user_data_options, **target.user_data_options}
    return (template.body, TemplateValues(spec, host, template.url, options, files)), token


def _path(name: str) -> Callable[[TemplateValues], str]:
    return lambda c: machine_paths(c.spec.target.machine_model, c.spec.directory)[name]


def _token_url(context: TemplateValues) -> str:
    spec = context.spec
    return token_path(spec.target.machine_model, spec.directory) if spec.has_token else ""


def _if_web(url: str) -> str:
    return url if url.startswith(_WEB) else ""


AUTOMATIC: Mapping[str, Callable[[TemplateValues], str]] = {
    "url": lambda c: _if_web(c.template_url),
    "space": lambda c: c.spec.space,
    "site": lambda c: c.host.site,
    "machinetype": lambda c: c.spec.target.name,
    "machine_hostname": lambda c: c.spec.name,
    "manager_version": lambda c: c.host.version,
    "manager_hostname": lambda c: c.spec.factory,
    # The specification begins these three names with ``manager_``, but Vac 3 does not.
    **{f"{start}{name}_url": _path(name) for start in ("", "manager_") for name in PATH_NAMES},
    "token_url": _token_url,
    "root_image_url": lambda c: _if_web(c.spec.target.root_image),
    "uuid": lambda c: c.spec.uuid,
    # Deprecated, but still used in sites' templates.
    "vmtype": lambda c: c.spec.target.name,
    "vm_hostname": lambda c: c.spec.name,
    "vmlm_version": lambda c: c.host.version,
    "vmlm_hostname": lambda c: c.spec.factory,
}


def substitute(template: bytes, context: TemplateValues) -> bytes:
    """Replace or remove every pattern of a template. The case of pattern names is ignored.

    Files are available as ``option_XXX`` and as the deprecated ``file_XXX``. An option with the same XXX
    overrides a file.
    """
    files = {f"{kind}_{name}": body for name, body in context.files.items() for kind in ("option", "file")}
    values = {
        **{name: value(context).encode() for name, value in AUTOMATIC.items()},
        **files,
        **{f"option_{name}": text.encode() for name, text in context.options.items()},
    }
    return normalize_user_data(
        _PATTERN.sub(lambda match: values.get(match[1].decode().lower(), b""), template)
    )


# --- user_data as a program -----------------------------------------------------------------------

USER_DATA_COMMAND = "/user_data"
"""The default of `container_command`, which executes the user_data itself."""
PROGRAM_START_BYTES = 256
"""The kernel examines only this much of a program (BINPRM_BUF_SIZE)."""
_ELF = b"\x7fELF"


def executes_user_data(target: Target) -> bool:
    """Whether a target's machines execute their user_data."""
    return (
        target.traits.runs_program and not target.runs_as_is and target.container_command == USER_DATA_COMMAND
    )


def check_program(spec: Spec) -> None:
    """Make sure that a machine's user_data is a program, if the machine executes it.

    Only its first line is checked. Whether the interpreter exists is known only to the engine.

    Raises:
        NoProgramError: it is not a program, and comes from a web address, so no host could start it.
        StartFailedError: it is not a program, but it is a file of this host, and other hosts may have a
        better one.
    """
    path = spec.directory / USER_DATA
    target = spec.target
    if not executes_user_data(target) or not exists(path):
        return
    is_shared = target.user_data.startswith(_WEB)
    name = "user_data" if is_shared else f"user_data {target.user_data}"  # an address may hold a secret
    with path.open("rb") as file:
        problem = why_no_program(name, file.read(PROGRAM_START_BYTES))
    if problem:
        raise NoProgramError(problem) if is_shared else StartFailedError(problem)


def why_no_program(name: str, start: bytes) -> Problem | None:
    """Explain why the file `name`, which starts with these bytes, is not a program; None if it is one.

    The bytes themselves are not quoted, because they may be secret.
    """
    if start.startswith(_ELF) or parse_interpreter(start):
        return None
    if not start.strip():
        text = f"{name} is empty, but must be a program, such as a script whose first line is #!/bin/sh"
        return Problem("user-data.empty", text)
    return Problem(
        "user-data.no-program",
        f"{name} does not begin with #! and an interpreter path",
        "begin the script with a line such as #!/bin/sh",
    )


_CLOUD_INIT_STARTS = (
    b"#!",
    b"#cloud-",
    b"#include",
    b"#part-handler",
    b"## template:",
    b"content-type:",
    b"mime-version:",
    b"from ",
    b"[",  # sections of CernVM
    b"\x1f\x8b",  # gzip
)


def why_ignored_by_cloud_init(name: str, start: bytes) -> Problem | None:
    """Explain why cloud-init ignores the file `name`, which starts with these bytes; None if it does not."""
    if start.lstrip().lower().startswith(_CLOUD_INIT_STARTS):
        return None
    return Problem(
        "user-data.ignored",
        f"{name} does not begin with #cloud-config or #!, so cloud-init ignores this file",
        "make its first line #cloud-config or, for a script, #!/bin/sh",
    )


def parse_interpreter(start: bytes) -> bytes:
    """Return the interpreter's path from the first line of a script; empty if there is none."""
    line = start.partition(b"\n")[0]
    words = line.removeprefix(b"#!").split()
    return words[0] if line.startswith(b"#!") and words and words[0].startswith(b"/") else b""
