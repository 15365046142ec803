"""Gives each machine's directory an SELinux type that lets the machine's engine write there.

If SELinux is enforcing, Podman's containers can only write to `container_file_t`, and libvirt's log daemon
can only create console logs in libvirt's own types. Neither can write to the type that new directories in
`/var/lib` get. New files inherit the type of their directory, so it is set while the directory is empty.
`restorecon` does not reset these types, because the policy lists them as customizable.

Sources: container-selinux, container.te; selinux-policy, virt.te and customizable_types.
"""

from __future__ import annotations

import os
from collections.abc import Iterable, Iterator
from contextlib import suppress
from pathlib import Path
from shlex import quote

from vacnet.config.engines import MODEL_TRAITS, Model
from vacnet.machines.spec import Spec
from vacnet.problems import Problem

IMAGE_TYPE = "virt_content_t"
"""The type that libvirt gives to shared images. Policies differ in which other types it can replace."""

_ATTRIBUTE = "security.selinux"
_TYPE = 2
"""Position of the type in an SELinux context, after user and role."""


def relabel_for_engine(directory: Path, model: Model) -> None:
    """Let the engine of this model write to an empty directory."""
    if wanted := MODEL_TRAITS[model].selinux_type:
        set_type(directory, wanted)


def set_type(path: Path, wanted: str) -> None:
    """Change a file's type, if SELinux is in use. Errors are ignored, because the engine may work anyway."""
    context = _context(path)
    if context and context[_TYPE] != wanted:
        context[_TYPE] = wanted
        with suppress(OSError):
            os.setxattr(path, _ATTRIBUTE, os.fsencode(":".join(context)))


def find_mislabelled(specs: Iterable[Spec]) -> Iterator[Problem]:
    """Yield a problem for each machine that SELinux prevents from writing to its directory."""
    return filter(None, (_label_problem(spec, "chcon --recursive", spec.directory) for spec in specs))


def remedies(spec: Spec) -> dict[str, str]:
    """Return a remedy for "permission denied" when the engine starts a machine, if SELinux is the cause.

    The directory to relabel is the parent: the machine's own is removed, and the next one inherits its type.
    """
    problem = _label_problem(spec, "chcon", spec.directory.parent)
    return {"permission denied": str(problem)} if problem else {}


def _label_problem(spec: Spec, command: str, to_relabel: Path) -> Problem | None:
    wanted = spec.target.traits.selinux_type
    context = _context(spec.directory)
    if not wanted or not context or context[_TYPE] == wanted:
        return None
    return Problem(
        "selinux.mislabelled",
        f"SELinux prevents {spec.name} from writing to {spec.directory}, because the directory's type is "
        f"{context[_TYPE]}",
        f"run `{command} --type {wanted} {quote(str(to_relabel))}`",
    )


def _context(path: Path) -> list[str]:
    """Return a file's SELinux context (user, role, type, level); empty if it has none."""
    with suppress(OSError):
        fields = os.fsdecode(os.getxattr(path, _ATTRIBUTE)).split(":")
        return fields if len(fields) > _TYPE else []
    return []
