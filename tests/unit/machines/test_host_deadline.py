"""The host's deadline and the order to end all: given, moved, taken back, and kept over a restart."""

import math

import pytest
from msgspec.structs import replace

from tests.unit.machines.harness import PROCESS
from tests.unit.record.record_samples import accounting_rows
from tools.waiting import eventually
from vacnet.config.engines import Model
from vacnet.machines.driver import UnavailableError
from vacnet.machines.lifecycle import GRACE_SECONDS
from vacnet.outcomes import Kind

pytestmark = pytest.mark.medium

LIFE = 3600.0


def _due(manager):
    return manager.live()[0].deadline


def _file(harness, machine_id):
    return (harness.state / "machines" / machine_id / "machinefeatures" / "shutdowntime").read_text()


async def test_what_was_brought_forward_is_given_back_to_record_and_machine(harness):
    async with harness.running() as manager:
        machine_id = await harness.started(manager)
        own = _due(manager)
        manager.lower_deadline(harness.clock.boot + 600.0)
        await eventually(lambda: _file(harness, machine_id) != str(int(own)))
        manager.lower_deadline(math.inf)
        await eventually(lambda: _file(harness, machine_id) == str(int(own)))
    row = await harness.record.machine(machine_id)
    assert row is not None
    assert row.deadline_wall == own


async def test_it_is_given_back_also_by_a_factory_that_was_started_since(harness):
    async with harness.running() as manager:
        machine_id = await harness.started(manager)
        own = _due(manager)
        manager.lower_deadline(harness.clock.boot + 600.0)
        await eventually(lambda: _file(harness, machine_id) != str(int(own)))
    async with harness.running() as manager:
        assert _due(manager) < own
        manager.lower_deadline(math.inf)
        await eventually(lambda: _file(harness, machine_id) == str(int(own)))


@pytest.mark.parametrize(("second", "expected"), [(300.0, 300.0), (900.0, 900.0), (9000.0, LIFE)])
async def test_a_second_deadline_replaces_the_first_and_never_exceeds_the_machines_own(
    harness, second, expected
):
    steps = []
    async with harness.running(harness.new_manager(on_step=steps.append)) as manager:
        await harness.started(manager)
        manager.lower_deadline(harness.clock.boot + 600.0)
        manager.lower_deadline(harness.clock.boot + second)  # before the first was heard
        await eventually(lambda: steps.count("running-lowered.directory.deadline.after") == 2)
        assert _due(manager) == int(harness.clock.wall() + expected)


async def test_a_deadline_that_has_passed_is_not_put_off_by_being_told_again(harness):
    async with harness.running(harness.new_manager(intervals={"manager.CHECK_SECONDS": LIFE})) as manager:
        await harness.started(manager)
        at = harness.clock.boot + 5.0
        manager.lower_deadline(at)
        due = int(harness.clock.wall() + GRACE_SECONDS)
        await eventually(lambda: _due(manager) == due)
        harness.clock.boot += GRACE_SECONDS - 1.0
        manager.lower_deadline(at)
        looks = harness.engine.looks
        await eventually(lambda: harness.engine.looks > looks + 2)
        assert _due(manager) == due


async def test_one_that_is_found_late_is_held_to_it_too(harness):
    """No record has it, and its engine was away when the deadline was given."""
    async with harness.running() as manager:
        machine_id = await harness.started(manager)
    await harness.lose_record()
    harness.engine.away = "docker: connection refused"
    async with harness.running() as manager:
        manager.lower_deadline(harness.clock.boot + 600.0)
        harness.engine.away = ""
        await eventually(lambda: _file(harness, machine_id) == str(int(harness.clock.wall() + 600.0)))
        assert _due(manager) == int(harness.clock.wall() + 600.0)


async def test_one_that_was_wished_for_before_it_is_held_to_it_too(harness):
    """The wish waited until an epoch was durable, and the deadline came in the meantime."""
    async with harness.running() as manager:
        wish = harness.request()
        manager.lower_deadline(harness.clock.boot + 600.0)
        manager.start(wish)
        await eventually(lambda: [view.state for view in manager.live()] == ["running"])
        await eventually(lambda: _due(manager) == int(harness.clock.wall() + 600.0))


async def test_all_are_ended_neutral_with_the_reason(harness):
    async with harness.running() as manager:
        for uuid in ("uuid-1", "uuid-2"):
            await harness.started(manager, uuid)
        manager.end_all("new DIMMs")
        ends = [await harness.ended(uuid) for uuid in ("uuid-1", "uuid-2")]
    assert [(end.outcome.kind, str(end.outcome.message)) for end in ends] == [
        (Kind.NEUTRAL, "100 new DIMMs")
    ] * 2


async def test_what_runs_later_is_ended_too_until_the_order_is_taken_back(harness):
    async with harness.running() as manager:
        manager.end_all("new DIMMs")
        manager.start(harness.request("uuid-1"))
        await harness.ended("uuid-1")
        manager.end_all("")
        await harness.started(manager, "uuid-2")
        looks = harness.engine.looks
        await eventually(lambda: harness.engine.looks > looks + 3)
        assert [view.state for view in manager.live()] == ["running"]


async def test_a_start_that_a_kill_cut_off_is_not_ended_before_its_engine_has_spoken(harness):
    """Else its end would be written while it runs, and its accounting would be lost."""
    async with harness.running() as manager:
        machine_id = await harness.started(manager)
    await harness.record.change_machine(machine_id, state="created", started_wall=None, started_boot=None)
    harness.engine.away = "docker: connection refused"
    async with harness.running() as manager:
        assert manager.start_unconfirmed("uuid-1")
        manager.end_all("new DIMMs")
        looks = harness.engine.looks
        await eventually(lambda: harness.engine.looks > looks + 3)
        assert harness.ends("uuid-1") == []
        harness.engine.away = ""
        ended = await harness.ended()
    assert str(ended.outcome.message) == "100 new DIMMs"
    assert len(await accounting_rows(harness.record)) == 1


async def test_what_is_left_is_what_engines_show_and_what_is_not_dealt_with(harness):
    async with harness.running() as manager:
        assert (await manager.find_remaining()).ids == frozenset()
        machine_id = await harness.started(manager)
        assert (await manager.find_remaining()).ids == {machine_id}
    await harness.lose_record()
    manager = harness.new_manager()
    assert (await manager.find_remaining()).ids == {machine_id}, "no record knows it, and it runs"


async def test_an_engine_that_the_host_does_not_have_runs_nothing(harness, monkeypatch):
    monkeypatch.setattr(UnavailableError, "not_installed", True)
    harness.engine.away = "there is no engine"
    assert (await harness.new_manager().find_remaining()).unreachable == {}


async def test_an_engine_that_does_not_answer_is_named_and_nothing_is_concluded(harness):
    harness.engine.away = "docker: connection refused"
    remaining = await harness.new_manager().find_remaining()
    assert (remaining.ids, dict(remaining.unreachable)) == (
        frozenset(),
        {Model.PROCESS: "docker: connection refused"},
    )


async def test_a_machine_with_a_long_grace_period_is_stopped_earlier_and_gets_all_of_it(harness):
    async with harness.running() as manager:
        machine_id = await harness.started(manager, target=replace(PROCESS, grace_seconds=330))
        home = harness.state / "machines" / machine_id
        assert (home / "machinefeatures" / "grace_secs").read_text() == "330"
        assert (home / "jobfeatures" / "grace_secs_job").read_text() == "330"
        manager.lower_deadline(harness.clock.boot + 1000.0)
        await eventually(lambda: _due(manager) == int(harness.clock.wall() + 700.0))
        harness.clock.boot += 700.0
        await harness.ended()
    assert harness.engine.graces == [330]
