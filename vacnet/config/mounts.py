"""The syntax of `mounts`, which is Compose's short syntax for `volumes`."""

from __future__ import annotations

import msgspec
from msgspec.structs import replace

from vacnet.config.patterns import MOUNTED_PATH
from vacnet.config.values import RefusedError, pattern

VOLUME_NAME = r"[A-Za-z0-9][A-Za-z0-9_.-]{1,254}"
"""What Docker and Podman accept."""
_OPTIONS = r"(?::(?:r[ow](?:,z)?|z(?:,r[ow])?))?"
_MOUNT = pattern(
    "a mount such as /srv/queue, /srv/data:/data:ro or VOLUME:/data",
    MOUNTED_PATH,
    rf"(?:{MOUNTED_PATH}|{VOLUME_NAME}):{MOUNTED_PATH}{_OPTIONS}",
)


def _convert(value: object) -> object:
    if isinstance(value, str) and value.startswith((".", "~")):
        raise RefusedError(" (the path on the host must be absolute)")
    if isinstance(value, str) and "Z" in value.rpartition(":")[2].split(","):
        raise RefusedError(" (Z would lock out all workers on a host but the newest, so write z)")
    return _MOUNT(value)


MOUNT = replace(_MOUNT, convert=_convert).called('like `"/srv/data:/data:ro"`')


class TargetMount(msgspec.Struct, frozen=True):
    """One entry of `mounts`."""

    source: str
    """A directory, file or socket of the host, or the name of a volume."""
    inside: str
    read_only: bool = False
    relabels: bool = False
    """Whether the engine gives the source the SELinux label that all containers may use."""

    @property
    def is_volume(self) -> bool:
        return not self.source.startswith("/")

    def __str__(self) -> str:
        options = ",".join(["ro"] * self.read_only + ["z"] * self.relabels)
        return ":".join(filter(None, (self.source, self.inside, options)))


def parse_mount(text: str) -> TargetMount:
    """Parse an entry that `MOUNT` has accepted."""
    source, inside, written = [*text.split(":"), "", ""][:3]
    options = written.split(",")
    return TargetMount(source, inside or source, "ro" in options, "z" in options)
