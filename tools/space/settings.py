"""The settings of factories that tools start: the files that an admin would write."""

from __future__ import annotations

import os
from collections.abc import Iterable, Mapping
from pathlib import Path

from tools.space.factory import Factory
from vacnet.config.key_file import format_key, read_keys
from vacnet.config.toml import SourceFile

DIRECTORY_MODE = 0o711
"""Machines that run as another user have to pass through, but need not list."""

_MAIN = """\
# Written by tools/space: factory {number} of a space of several on this host.
state_directory = "{state}"

[space]
name = "{space}"
listen = ["127.0.0.1:{port}"]

[factory]
name = "{name}"
processors = {processors}
# Several factories share this host, so none may judge by the load of all of them.
overload_per_processor = 1000
memory_free_min = "0 MiB"
disk_free_min = "0 MiB"
"""

_AS_ROOT = """
[runtimes.process]
process_user = "nobody"
"""


def write(
    factory: Factory, *, space: str, key: bytes, port: int, processors: int, encrypts: bool = False
) -> None:
    """Write the main settings and the key file of one factory."""
    (factory.config / "conf.d").mkdir(parents=True)
    factory.state.mkdir()
    for directory in (factory.directory, factory.state):
        directory.chmod(DIRECTORY_MODE)
    main = _MAIN.format(
        number=factory.number,
        state=factory.state,
        space=space,
        port=port,
        name=factory.name,
        processors=processors,
    )
    write_file(factory.config / "vacnet.toml", main + (_AS_ROOT if os.geteuid() == 0 else ""))
    write_keys(factory.config, [key], encrypts=encrypts)


def add(factory: Factory, name: str, fragment: str) -> None:
    """Write a fragment of settings beside the others; a running factory takes it over."""
    write_file(factory.config / "conf.d" / f"{name}.toml", fragment)


def write_keys(config: Path, keys: Iterable[bytes], *, encrypts: bool = False) -> None:
    """Write the key file; the first key seals."""
    lines = "".join(f"{format_key(key, encrypts=encrypts)}\n" for key in keys)
    write_file(config / "space.key", lines, mode=0o600)


def read_key(config: Path) -> bytes:
    """Return the key that seals."""
    keys, _ = read_keys(SourceFile("space.key", (config / "space.key").read_bytes()))
    return keys[0].secret


def write_peers(config: Path, peers: Mapping[str, str]) -> None:
    """Write the peers file: name by address."""
    lines = "".join(f'    "{address}",  # {name}\n' for address, name in peers.items())
    write_file(config / "peers.toml", f"peers = [\n{lines}]\n")


def write_file(path: Path, text: str, mode: int = 0o644) -> None:
    """Replace a file at once, as an editor does: a running factory never reads half of it."""
    draft = path.with_name(f".{path.name}.draft")
    draft.touch(mode=mode)
    draft.write_text(text, encoding="utf-8")
    draft.replace(path)
