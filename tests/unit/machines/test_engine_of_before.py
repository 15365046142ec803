"""An admin names another engine and restarts the factory: machines on the one of before are not lost."""

from tests import wording
from tests.unit.machines.toy_engine import ToyEngine, ToyRuntime
from tools.waiting import eventually
from vacnet.config.engines import Model
from vacnet.machines.reconcile import BOOT_SECONDS, ENGINE_GONE
from vacnet.outcomes import Message


async def _with_another_engine(harness):
    """Return another engine, and a manager that makes machines there and has one on the engine of before."""
    async with harness.running() as manager:
        machine_id = await harness.started(manager)
    before, now = ToyRuntime(harness.engine), ToyRuntime(ToyEngine())
    now.engine.wall = harness.engine.wall
    before.leftovers = frozenset({machine_id})
    return now.engine, harness.new_manager(drivers=[now, before])


async def test_its_machines_go_on_there_and_others_are_made_on_the_new_one(harness):
    engine, manager = await _with_another_engine(harness)
    async with harness.running(manager):
        (machine_id,) = harness.engine.running
        made = await harness.started(manager, "uuid-2")
        assert (engine.running, harness.engine.running) == ([made], [machine_id])
        harness.engine.end(machine_id, message="200 done")
        assert str((await harness.ended()).outcome.message) == "200 done"


async def test_while_it_is_away_nothing_is_concluded_until_it_must_be_gone(harness):
    engine, manager = await _with_another_engine(harness)
    harness.engine.away = "no such socket"
    async with harness.running(manager):
        looks = engine.looks
        await eventually(lambda: engine.looks > looks + 2)
        assert [view.state for view in manager.live()] == ["running"]
        assert Model.PROCESS not in (await manager.find_remaining()).unreachable
        harness.clock.boot += BOOT_SECONDS
        ended = await harness.ended()
        assert ended.outcome.message == Message(100, ENGINE_GONE)
        wording.check(ended.outcome.message)


async def test_one_that_has_only_moved_to_another_address_still_has_them(harness):
    engine, manager = await _with_another_engine(harness)
    engine.objects, harness.engine.away = harness.engine.objects, "no such socket"
    async with harness.running(manager):
        engine.end(engine.running[0], message="200 done")
        assert str((await harness.ended()).outcome.message) == "200 done"
