"""Reads the output of `docker compose config --format json`, in which all keys have their long form."""

from __future__ import annotations

from collections.abc import Iterator
from typing import Any, TypeVar

import msgspec

from vacnet.config.text import decode_text
from vacnet.problems import ProblemError

T = TypeVar("T")
KeyPath = tuple[str, ...]
"""The way to a value in a service. An item of a list has its index."""

BYTES_MAX = 16 << 20
_RENDER = "import the Compose file itself, or the output of `docker compose config --format json`"


class ComposeError(ProblemError):
    """The text is not what Compose writes."""


class Declared(msgspec.Struct, frozen=True):
    """A network, volume, secret or config at the top level."""

    name: str = ""
    """What the engine calls it."""
    internal: bool = False
    file: str = ""
    driver: str = ""
    driver_opts: dict[str, Any] = {}


class Project(msgspec.Struct, frozen=True):
    """A whole project, with each `$$` read as a dollar sign."""

    name: str
    services: dict[str, dict[str, Any]] = {}
    networks: dict[str, Declared | None] = {}
    volumes: dict[str, Declared | None] = {}
    secrets: dict[str, Declared | None] = {}
    configs: dict[str, Declared | None] = {}

    def declared(self, section: str, key: str) -> Declared:
        found: Declared = getattr(self, section).get(key) or Declared()
        return found if found.name else msgspec.structs.replace(found, name=f"{self.name}_{key}")


def parse_project(data: bytes) -> Project:
    """Raises `ComposeError`. Its message quotes no value."""
    try:
        return msgspec.convert(_unescape(msgspec.json.decode(decode_text(data))), Project)
    except (msgspec.MsgspecError, RecursionError, UnicodeError) as error:
        raise ComposeError(
            "compose.not-rendered", f"this is not JSON from Compose ({error})", _RENDER
        ) from None


def _unescape(value: object) -> object:
    if isinstance(value, dict):
        return {key: _unescape(inner) for key, inner in value.items()}
    if isinstance(value, list):
        return list(map(_unescape, value))
    return value.replace("$$", "$") if isinstance(value, str) else value


class Service:
    """The keys of one service. It notes which are taken, so that none is forgotten."""

    def __init__(self, project: Project, name: str) -> None:
        self.name = name
        self._keys = project.services[name]
        self._taken: set[KeyPath] = set()
        self._opened: set[KeyPath] = {()}

    def look(self, *path: str, kind: type[T]) -> T | None:
        """Return a value, or None if it is not set. Raises `ComposeError` if it is not of this kind."""
        value: Any = self._keys
        for step in path:
            value = _child(value, step)
        try:
            return None if value is None else msgspec.convert(value, kind, strict=False)
        except msgspec.ValidationError as error:
            text = f"{self.dotted(path)} is not in the form that Compose writes ({error})"
            raise ComposeError("compose.not-rendered", text, _RENDER) from None

    def take(self, *path: str, kind: type[T]) -> T | None:
        """Like `look`, but the caller has to carry the value over, or say why it does not."""
        self.enter(*path[:-1])
        self._taken.add(path)
        return self.look(*path, kind=kind)

    def enter(self, *path: str) -> None:
        """Take a table itself, but none of its keys."""
        self._opened.update(path[:length] for length in range(len(path) + 1))

    def items(self, *path: str) -> list[KeyPath]:
        """Return the paths of the items of a list."""
        items: list[Any] = self.look(*path, kind=list) or []
        return [(*path, str(index)) for index in range(len(items))]

    def dotted(self, path: KeyPath) -> str:
        return ".".join(("services", self.name, *path))

    def left(self) -> Iterator[KeyPath]:
        """Yield each key that has a value and was not taken."""
        return self._left((), self._keys)

    def _left(self, path: KeyPath, value: object) -> Iterator[KeyPath]:
        if path in self._taken or value in (None, {}, []):
            return
        if path in self._opened and (children := _children(value)):
            for step, inner in children.items():
                yield from self._left((*path, step), inner)
        else:
            yield path


def _child(value: object, step: str) -> Any:
    if isinstance(value, list):
        return value[int(step)] if step.isdecimal() and int(step) < len(value) else None
    return value.get(step) if isinstance(value, dict) else None


def _children(value: object) -> dict[str, Any]:
    if isinstance(value, list):
        return {str(index): item for index, item in enumerate(value)}
    return value if isinstance(value, dict) else {}
