"""Removes the images that no target, machine or recent rollback needs."""

from __future__ import annotations

import time
from collections.abc import Iterator
from contextlib import suppress

import msgspec
import structlog

from vacnet.config.model import Target
from vacnet.drivers.base import RefusalError
from vacnet.factory.drivers import Drivers
from vacnet.factory.host import boot_seconds, tick
from vacnet.factory.revisions.watch import GONE_KEPT
from vacnet.factory.targets import TargetCatalog
from vacnet.machines.driver import UnavailableError
from vacnet.machines.manager import MachineManager
from vacnet.record.store import Record
from vacnet.throttle import Throttle

RECORD_KEY = "images"
PREVIOUS_KEPT = 2
"""How many earlier images of a target stay for a rollback. An attempt to fix a bad version may be bad too."""
GONE_SECONDS = 86400.0
"""How long the images of a removed target stay, since its removal may be rolled back too."""
CHECK_SECONDS = 2.0
REPEAT_SECONDS = 60.0
"""How often to look if no target or machine has changed: others may have stopped using an image."""

_Image = tuple[str, str]
"""The engine, and the image's key in its store."""

log = structlog.get_logger(__name__)


class _History(msgspec.Struct):
    current: _Image | None = None
    previous: list[_Image] = []
    """The newest comes first."""
    gone_wall: float | None = None
    """When the target was removed."""


class OldImages(msgspec.Struct):
    """Remembers the recent images of each target, and has the stores remove all others."""

    record: Record
    catalog: TargetCatalog
    manager: MachineManager
    drivers: Drivers
    _histories: dict[str, _History] = {}
    _saved: str = "{}"
    _engines: set[str] = set()
    """Those in use since the factory started. Other engines are left alone."""
    _throttle: Throttle = msgspec.field(default_factory=Throttle)

    async def run(self) -> None:
        await self.load()
        seen = None
        due_at = 0.0
        while True:
            await tick(CHECK_SECONDS)
            state = self.catalog.all(), {target.revision for target in self._of_machines()}
            if state != seen or boot_seconds() >= due_at:
                await self.remove(time.time())
                seen = state
                due_at = boot_seconds() + REPEAT_SECONDS

    async def load(self) -> None:
        with suppress(msgspec.DecodeError):  # there is none yet
            text = await self.record.text(RECORD_KEY)
            self._histories = msgspec.json.decode(text, type=dict[str, _History])
            self._saved = text

    async def remove(self, now_wall: float) -> None:
        """Note the present images of all targets, and remove the old ones."""
        self._engines.update(engine for engine, _ in self._needed())
        for target in self.catalog.all():
            await self._note(target)
        self._forget_removed_targets(now_wall)
        if (text := msgspec.json.encode(self._histories).decode()) != self._saved:
            self.record.save_text(RECORD_KEY, text)
            self._saved = text
        for engine in self._engines & self.drivers.images.keys():
            keys = {key for where, key in self._needed() if where == engine}
            try:
                with suppress(UnavailableError):  # reported as the condition `engine`
                    await self.drivers.images[engine].keep_only(keys)
            except (RefusalError, OSError) as error:
                if self._throttle.is_due(engine, str(error)):
                    log.warning("image.not-removed", engine=engine, why=str(error))

    async def _note(self, target: Target) -> None:
        history = self._histories.get(target.name, _History())
        image = self.drivers.stored_image(target)
        if image == history.current:
            return
        # A mistyped name, or a version that never ran here, must not displace the last one that did.
        if history.current and await self._may_be_here(*history.current):
            history.previous.insert(0, history.current)
        previous = [one for one in history.previous if one != image]
        self._histories[target.name] = _History(image, previous[:PREVIOUS_KEPT])

    async def _may_be_here(self, engine: str, key: str) -> bool:
        try:
            return engine in self.drivers.images and await self.drivers.images[engine].has(key)
        except (UnavailableError, RefusalError, OSError):
            return True

    def _forget_removed_targets(self, now_wall: float) -> None:
        offered = {target.name for target in self.catalog.all()}
        absent = []
        for name, history in list(self._histories.items()):
            if name in offered or self.catalog.is_missing_by_error(name):
                history.gone_wall = None
            elif history.gone_wall is None:
                history.gone_wall = now_wall
            if history.gone_wall is not None and now_wall - history.gone_wall >= GONE_SECONDS:
                del self._histories[name]
            elif name not in offered:
                absent.append(name)
        for name in absent[:-GONE_KEPT]:  # a pipe can make up any number of names
            del self._histories[name]

    def _needed(self) -> set[_Image]:
        images = set(map(self.drivers.stored_image, (*self.catalog.all(), *self._of_machines())))
        for history in self._histories.values():
            images.update((history.current, *history.previous))
        return {image for image in images if image}

    def _of_machines(self) -> Iterator[Target]:
        return (machine.spec.target for machine in self.manager.unfinished())
