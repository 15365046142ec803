"""`vacnet logs --follow`, while the machine ends."""

import asyncio
from types import SimpleNamespace

from tests.unit.machines.toy_engine import ToyRuntime
from vacnet.factory.control.answers import FactoryAnswers
from vacnet.factory.control.console_log import Selection
from vacnet.machines.spec import CONSOLE


async def test_a_followed_log_has_the_lines_that_are_copied_when_the_machine_is_removed(harness):
    may_remove = asyncio.Event()

    class CopiesLate(ToyRuntime):
        async def remove(self, machine_id):
            await may_remove.wait()
            console.write_text("first\nlast\n")
            await super().remove(machine_id)

    async with harness.running(harness.new_manager(drivers=[CopiesLate(harness.engine)])) as manager:
        machine_id = await harness.started(manager)
        console = harness.state / "machines" / machine_id / CONSOLE
        console.write_text("first\n")
        harness.engine.end(machine_id)
        await harness.ended()

        settings = SimpleNamespace(state_directory=harness.state)
        factory = SimpleNamespace(record=harness.record, manager=manager, settings=lambda: settings)
        pieces = FactoryAnswers.log(factory, machine_id, Selection(), follow=True)
        assert [await anext(pieces), await anext(pieces)] == [b"", b"first\n"]
        may_remove.set()
        assert [piece async for piece in pieces] == [b"last\n"]
