"""A keeper with a real record and real containers, which a test may take away and bring back."""

import asyncio
import uuid
from collections import Counter
from contextlib import asynccontextmanager
from functools import partial
from unittest.mock import patch

from tests.integration.docker.docker_site import MIB, PATIENCE_SECONDS
from tools.waiting import eventually
from vacnet.agent.events import (
    Event,
    MachineEnded,
    MachineNotMade,
    Notify,
    RestoredMachine,
    StartMachine,
    Ticket,
)
from vacnet.config.engines import Model
from vacnet.config.model import Target
from vacnet.drivers.docker.driver import DockerDriver
from vacnet.drivers.process import processes
from vacnet.factory.host import HostClock
from vacnet.machines.manager import MachineManager
from vacnet.machines.spec import HostIdentity, Template
from vacnet.record.store import Record

BOOT_ID = "11111111-1111-1111-1111-111111111111"


class Script:
    """User_data from memory."""

    def __init__(self, body):
        self.body = f"#!/bin/sh\n{body}\n".encode()

    async def template(self, _target):
        return Template(self.body, "")

    async def file(self, _target, _name):
        raise NotImplementedError


class DockerHost:
    """What outlives a keeper."""

    def __init__(self, site, script):
        self.site = site
        self.script = Script(script)
        self.clock = HostClock()
        self.told: list[Event] = []
        self.notes: list[Notify] = []
        self.restored: tuple[RestoredMachine, ...] = ()
        self.record: Record
        self.driver: DockerDriver

    async def open_record(self):
        self.record = await Record.open(
            self.site.root / "vacnet.db",
            factory=self.site.factory("f1"),
            wall=self.clock.wall,
            boottime=self.clock.boottime,
            boot_id=BOOT_ID,
        )

    async def lose_record(self):
        await self.record.close()
        for path in self.site.root.glob("vacnet.db*"):
            path.unlink()
        await self.open_record()

    def keeper(self):
        self.driver = self.site.driver()
        return MachineManager(
            record=self.record,
            drivers=[self.driver],
            state_directory=self.site.root,
            host=HostIdentity(
                factory=self.site.factory("f1"),
                space="test",
                boot_id=BOOT_ID,
                host=self.site.prefix,
                domain=".example.org",
            ),
            sources=self.script,
            send_to_agent=self.told.append,
            notify=self.notes.append,
            clock=self.clock,
        )

    @asynccontextmanager
    async def keeping(self):
        """Adopt and run until the block ends; then the keeper and its driver are gone."""
        with (
            patch.multiple("vacnet.machines.reconcile", POLL_SECONDS=1.0, RECONNECT_SECONDS=0.1),
            patch("vacnet.machines.manager.CHECK_SECONDS", 0.2),
            patch("vacnet.machines.worker.RETRY_SECONDS", 0.2),
        ):
            keeper = self.keeper()
            self.restored = await keeper.adopt()
            task = asyncio.create_task(keeper.run())
            try:
                yield keeper
                assert not task.done(), task
            finally:
                task.cancel()
                await asyncio.gather(task, return_exceptions=True)
                await self.driver.close()

    def wish(self, **target):
        options = {"fizzle_seconds": 1, "exit_codes": {3: 300}, **target}
        return StartMachine(
            uuid=str(uuid.uuid4()),
            target=Target(
                name="t",
                machine_model=Model.DOCKER,
                root_image=self.site.image,
                user_data="script",
                memory_bytes_per_processor=32 * MIB,
                **options,
            ),
            processors=1,
            deadline_at=self.clock.boottime() + 3600,
            ticket=Ticket(7, "wn02.example.org", 3),
        )

    def ends(self):
        return [event for event in self.told if isinstance(event, MachineEnded)]

    def not_made(self):
        return [event for event in self.told if isinstance(event, MachineNotMade)]

    async def rows(self):
        return {row.id: row for row in await self.record.machines(unfinished=False)}

    async def settled(self, keeper):
        """Wait until nothing lives and the engine has nothing of ours."""
        await until(lambda: not keeper.live() and not self.site.containers(), "all has ended")

    async def what_is_wrong(self):
        """Compare record, what was told and the engine, once all has ended."""
        rows = await self.rows()
        told = Counter(event.uuid for event in self.ends())
        wrong = [f"{row.id} is left unfinished" for row in rows.values() if row.state != "ended"]
        wrong += [f"{one['Names']} is left over" for one in self.site.containers()]
        wrong += [f"{one} still runs" for one in await asyncio.to_thread(stray, self.site.prefix)]
        wrong += [f"the end of {one} was told {n} times" for one, n in told.items() if n > 1]
        wrong += [f"{row.id} ended untold" for row in rows.values() if row.uuid not in told]
        wrong += [f"{note.fields['id']} was adopted" for note in self.notes if note.name == "machine.adopted"]
        return wrong


def stray(prefix):
    """Return the host names with a prefix that living processes have, whatever their engine knows of them."""
    found, marker = set(), f"HOSTNAME={prefix}".encode()
    for one in processes.table().values():
        for entry in (processes.read(f"/proc/{one.pid}/environ") or b"").split(b"\0"):
            if one.alive and entry.startswith(marker):
                found.add(entry.decode())
    return found


until = partial(eventually, seconds=PATIENCE_SECONDS, poll_seconds=0.05, in_thread=True)
"""For a condition that asks an engine."""
