"""The real daemon with a fate: it kills itself with SIGKILL at a chosen step of a machine's life.

`python -m tests.integration.faults.doomed CONFIG` is `vacnet run` but for what the variable
VACNET_TEST_FATE says: where to die, what an admin, a foreign hand or an engine does at which
step, how often an engine fails first, and with which life-cycle table. Nothing of it is in `vacnet`: the
daemon announces its steps, and keeper and runtime are replaced by children of theirs that can be told.

The keeper looks at its engine every second instead of every ten: an hour of looking is no part of a kill.
"""

from __future__ import annotations

import asyncio
import os
import sys
import threading
from collections import Counter
from pathlib import Path
from signal import SIGKILL
from typing import Any

import msgspec

from tests.integration.faults.failing import Failing
from tests.integration.faults.fate import ADOPTED, REASON, STAR, VARIABLE, Fate
from tests.integration.faults.foreign_hand import remove
from tests.integration.faults.mutants import MUTANTS, swap_in
from vacnet.agent.events import AskToLeave, RestoredMachine
from vacnet.factory import drivers, factory
from vacnet.factory.daemon import run_factory
from vacnet.factory.host import boot_seconds
from vacnet.host.settings import RunOptions
from vacnet.machines import manager, reconcile
from vacnet.machines import worker as workers
from vacnet.machines.manager import MachineManager
from vacnet.machines.spec import Spec
from vacnet.outcomes import SPARE_NOT_NEEDED

FATE = msgspec.json.decode(os.environ.get(VARIABLE, "{}"), type=Fate)
WHEN_READY = " when ready"


def die() -> None:
    """End as kill -9 ends."""
    os.kill(os.getpid(), SIGKILL)


def die_soon(seconds: float) -> None:
    """Die in the midst of whatever is done so many seconds later; with 0 of them, here."""
    if not seconds:
        die()
    threading.Timer(seconds, die).start()


class Told(MachineManager):
    """The manager, which an admin or a foreign hand does something to at a step."""

    def __init__(self, **given: Any) -> None:
        reconcile.POLL_SECONDS, manager.CHECK_SECONDS, workers.RETRY_SECONDS = 1.0, 0.2, 0.2
        super().__init__(**{**given, "on_step": self._on_step})
        self._its_record = given["record"]
        self._passed: Counter[str] = Counter()
        self._waiting: set[asyncio.Task[None]] = set()

    async def adopt(self) -> tuple[RestoredMachine, ...]:
        adopted = await super().adopt()
        self._act(FATE.acts.get(ADOPTED, ""))
        return adopted

    def _on_step(self, point: str) -> None:
        self._passed[point] += 1
        if self._passed[point] == 1:
            self._act(FATE.acts.get(point, ""))
        passed = self._passed[point] if FATE.point else self._passed.total()
        if FATE.point in {"", point} and passed == FATE.passing:
            die_soon(FATE.delay_seconds)

    def _act(self, act: str) -> None:
        for spec in (one.machine.spec for one in self._workers if one.machine.spec.target.name == STAR):
            if act.endswith(WHEN_READY):
                self._waiting.add(
                    asyncio.create_task(self._do_when_ready(act.removesuffix(WHEN_READY), spec))
                )
            elif act == "remove when recorded":
                self._waiting.add(asyncio.create_task(self._remove_when_recorded(spec)))
            else:
                self._do(act, spec)

    def _do(self, act: str, spec: Spec) -> None:
        if act == "stop":
            self.stop(spec.uuid, REASON)
        elif act == "stop as spare":
            self.stop(spec.uuid, SPARE_NOT_NEEDED)
        elif act == "prove":
            (spec.directory / "joboutputs" / "job_started").touch()
        elif act == "lower":
            self.lower_deadline(boot_seconds() + 3600)
        elif act == "ask to leave":
            self.ask_to_leave(AskToLeave(spec.uuid, boot_seconds(), "", REASON))
        elif act == "remove":
            remove(spec.directory)

    async def _remove_when_recorded(self, spec: Spec) -> None:
        """A start is recorded lazily. Before that, a machine that its engine loses leaves no trace."""
        while (await self._its_record.machine(spec.id)).state != "running":  # noqa: ASYNC110 (a thread writes it)
            await asyncio.sleep(0.02)
        remove(spec.directory)

    async def _do_when_ready(self, act: str, spec: Spec) -> None:
        while not (spec.directory / "joboutputs" / "ready").exists():  # noqa: ASYNC110 (another process makes it)
            await asyncio.sleep(0.02)
        self._do(act, spec)


def main() -> int:
    """Run the factory of the settings named on the command line."""
    setattr(factory, "MachineManager", Told)  # noqa: B010 (the modules export neither name)
    troubled = type(FATE.driver, (Failing, getattr(drivers, FATE.driver)), {"away": FATE.away})
    setattr(drivers, FATE.driver, troubled)
    if FATE.mutant:
        swap_in(MUTANTS[FATE.mutant])
    return asyncio.run(run_factory(RunOptions(config=Path(sys.argv[-1]))))


if __name__ == "__main__":
    sys.exit(main())
