"""Reads the reports of real workers as a factory does. The test starts them, in place of an engine."""

import asyncio
import time
from itertools import count
from types import SimpleNamespace

from tests.integration.queues.asking import PATIENCE_SECONDS
from tests.unit.machines.samples import spec
from vacnet.agent.long_running.own_rollout import OwnRollout
from vacnet.config.engines import Model
from vacnet.config.model import Target
from vacnet.config.queue import QUEUE
from vacnet.config.sections import FetchSettings
from vacnet.drivers.process import processes
from vacnet.factory.host import boot_seconds
from vacnet.factory.reports.reader import ReportReader
from vacnet.machines.lifecycle import State
from vacnet.machines.machine import Machine

NAME = "wn01-03.example.org"
_uuids = count()


def in_host(name):
    """Return what gives a program a host name of its own, as a container does."""
    return ["unshare", "--uts", "sh", "-c", f'hostname {name} && exec "$@"', "-"]


class Reporter:
    def __init__(self, app, **keys):
        self.app = app
        queue = QUEUE({"kind": app.kind, "url": app.url, "name": app.queue, **keys})
        self.target = Target(name="shop", machine_model=Model.PROCESS, queue=queue, idle_seconds=60)
        self.machines = []
        self.news = []
        self.rollout = OwnRollout()
        scheduled = SimpleNamespace(definition=self.target, rollout=self.rollout)
        self.reader = ReportReader(
            lambda: self.machines, lambda: {"shop": scheduled}, FetchSettings, self.news.append
        )

    def add_machine(self, name=NAME):
        made = spec(uuid=f"uuid{next(_uuids)}", name=name, target=self.target)
        self.machines.append(Machine(spec=made, state=State.RUNNING, created_at=boot_seconds()))
        return self.machines[-1]

    def start(self, *flags, name=NAME):
        """Return a new machine with a host name, and its worker."""
        return self.add_machine(name), self.app.start_worker(*flags, wrapper=in_host(name))

    def start_without_sandbox(self, name=NAME):
        machine = self.add_machine(name)
        supervisor = self.app.start_worker(wrapper=["sh", "-c", '"$@"; true', "-"])
        machine.reference = f"{supervisor.pid}:{processes.find_process(supervisor.pid).start}"
        return machine

    async def read(self):
        """Return the event of one round; None if there is none."""
        self.news.clear()
        await self.reader.report()
        return self.news[0] if self.news else None

    async def wait(self, condition):
        end = time.monotonic() + PATIENCE_SECONDS
        while not condition(news := await self.read()):
            assert time.monotonic() < end, (news, (self.app.directory / "output").read_text()[-1500:])
            await asyncio.sleep(0.1)
        return news

    async def until(self, machine, **wanted):
        """Read until the machine's report has these fields, and return it."""

        def fitting(news):
            own = (one for one in news.reports or () if one.uuid == machine.spec.uuid)
            return next((one for one in own if all(getattr(one, k) == v for k, v in wanted.items())), None)

        return fitting(await self.wait(fitting))
