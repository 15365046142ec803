"""Converts `volumes`, `tmpfs`, `secrets` and `configs`."""

from __future__ import annotations

import posixpath
import re
from collections.abc import Callable, Container

from vacnet.config.compose.draft import CHANGED, HOST_ONLY, NOT_CARRIED, Draft
from vacnet.config.compose.project import KeyPath
from vacnet.config.mounts import TargetMount

OpensEngine = Callable[[str], bool]
"""Whether a path of the host leads to the socket of an engine."""

_FOLDERS = {"secrets": "/run/secrets", "configs": "/"}
"""Where Compose puts such a file if its target is not absolute."""
_PATH_MAX = 4096
_ON_EVERY_HOST = ("/etc/localtime", "/etc/timezone", "/etc/passwd", "/etc/group", "/etc/ssl/")


def convert_volumes(draft: Draft, opens_engine: OpensEngine) -> None:
    service = draft.service
    volumes = service.items("volumes")
    targets = {posixpath.normpath(service.look(*path, "target", kind=str) or "") for path in volumes}
    mounts = [(path, _volume(draft, path, targets)) for path in volumes]
    mounts += [(path, _file(draft, path)) for section in _FOLDERS for path in service.items(section)]
    for path in service.items("tmpfs"):
        _in_memory(draft, path, (service.take(*path, kind=str) or "").partition(":")[0])
    local = []
    for path, mount in mounts:
        if mount is None:
            continue
        is_dangerous = not mount.is_volume and opens_engine(mount.source)
        draft.append(path, "mounts", str(mount), is_disabled=is_dangerous)
        if is_dangerous:
            text = f"with {mount.source}, any job could take over the host, so this mount is commented out"
            remedy = "enable it only if you trust every job as you trust root"
            draft.note(path, "compose.engine-socket", text, remedy, blocks=True)
        elif not mount.source.startswith(_ON_EVERY_HOST):
            local.append(mount)
    _note_local(draft, local)


def _volume(draft: Draft, path: KeyPath, targets: Container[str]) -> TargetMount | None:
    """`targets` has the paths at which all volumes are mounted."""
    service = draft.service
    kind = service.look(*path, "type", kind=str)
    subpath = service.look(*path, "volume", "subpath", kind=str)
    if subpath or kind not in {"bind", "volume", "tmpfs"}:
        service.take(*path, kind=object)
        text = "vacnet mounts only paths of the host and whole named volumes"
        draft.note(path, NOT_CARRIED, text, "put these files into a directory, and mount that", blocks=True)
        return None
    _, source, inside = (service.take(*path, key, kind=str) or "" for key in ("type", "source", "target"))
    inside = posixpath.normpath(inside)
    read_only = bool(service.take(*path, "read_only", kind=bool))
    service.enter(*path, "volume")
    service.take(*path, "consistency", kind=object)  # it means nothing on Linux
    service.take(*path, "bind", "create_host_path", kind=object)  # `config check` names a missing source
    if not source:
        if kind == "tmpfs":
            _in_memory(draft, path, inside)
        else:
            _anonymous(draft, path, inside, targets)
        return None
    if (label := service.take(*path, "bind", "selinux", kind=str)) == "Z":
        text = "Z becomes z, because several workers on a host share the files"
        draft.note(path, CHANGED, text, "remove z if other containers must not be able to use them")
    source = posixpath.normpath(source) if kind == "bind" else _volume_name(draft, path, source)
    return TargetMount(source, inside, read_only, relabels=bool(label))


def _volume_name(draft: Draft, path: KeyPath, key: str) -> str:
    volume = draft.project.declared("volumes", key)
    if volume.driver_opts or volume.driver not in {"", "local"}:
        text = f"vacnet does not pass on the driver and options of the volume {volume.name}"
        draft.note(
            path, HOST_ONLY, text, "create the volume with them on each host, before workers start there"
        )
    return volume.name


def _in_memory(draft: Draft, path: KeyPath, inside: str) -> None:
    draft.append(path, "tmp_binds", posixpath.normpath(inside))
    text = "each worker gets an empty directory there, but on disk and not in memory"
    draft.note(path, CHANGED, text, "use /dev/shm for files that must stay in memory")


def _anonymous(draft: Draft, path: KeyPath, inside: str, targets: Container[str]) -> None:
    """Such a volume begins with the image's files, which is why people put one inside another mount."""
    if any(inside[: slash.start()] in targets for slash in re.finditer("/", inside[:_PATH_MAX])):
        text = f"vacnet has no anonymous volumes, so another mount hides the image's files in {inside}"
        remedy = f'add a named volume to mounts, as in "NAME:{inside}", or remove the outer mount'
        draft.note(path, NOT_CARRIED, text, remedy, blocks=True)
    else:
        text = f"vacnet has no anonymous volumes, so the files in {inside} are lost when a worker ends"
        draft.note(path, NOT_CARRIED, text, "mount a named volume there if they must be kept")


def _file(draft: Draft, path: KeyPath) -> TargetMount | None:
    """Compose, too, only mounts the file of a secret or config."""
    section = path[0]
    name = draft.service.take(*path, "source", kind=str) or ""
    inside = posixpath.join(_FOLDERS[section], draft.service.take(*path, "target", kind=str) or name)
    if file := draft.project.declared(section, name).file:
        return TargetMount(posixpath.normpath(file), posixpath.normpath(inside), read_only=True)
    remedy = f'save it as a file, and add "FILE:{inside}:ro" to mounts'
    draft.note(path, NOT_CARRIED, f"{name} does not come from a file", remedy, blocks=True)
    return None


def _note_local(draft: Draft, mounts: list[TargetMount]) -> None:
    shared = "if workers on other hosts need the same files, put them on shared storage such as NFS"
    if volumes := dict.fromkeys(mount.source for mount in mounts if mount.is_volume):
        text = f"named volumes exist only on this host, and other hosts get empty ones: {', '.join(volumes)}"
        draft.note(("volumes",), HOST_ONLY, text, shared)
    if paths := dict.fromkeys(mount.source for mount in mounts if not mount.is_volume):
        text = f"workers start only on hosts that have these paths: {', '.join(paths)}"
        draft.note((), HOST_ONLY, text, shared)
