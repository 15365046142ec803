"""What is alike for every engine, on a toy: nothing is left of a failed start, ends are waited for."""

import asyncio
from dataclasses import dataclass, replace
from types import MappingProxyType

import pytest
from structlog.testing import capture_logs

from tests import codes, wording
from tests.unit.drivers.docker_samples import spec_in
from vacnet.config.engines import EngineTraits
from vacnet.drivers import engine
from vacnet.drivers.base import AwayError, RefusalError
from vacnet.drivers.engine import EngineDriver, EngineObject
from vacnet.drivers.images import NoImages
from vacnet.machines.driver import MachineStatus, StartFailedError, UnavailableError, Usage


@dataclass(frozen=True, slots=True, kw_only=True)
class Thing(EngineObject):
    running: bool = True
    may_be_starting: bool = False

    def __str__(self):
        return f"thing {self.id}"


class ToyDriver(EngineDriver[Thing]):
    """An engine in memory; `fails` by method: what it raises."""

    traits = EngineTraits(name="toy", models=frozenset(), is_remote=False, has_address=True)
    images = NoImages()
    engine = "the toy"
    objects = "things"
    can_measure = True
    remedies = MappingProxyType({"no room": "make room"})

    def __init__(self, state_directory):
        super().__init__(state_directory)
        self.things = {}
        self.fails = {}
        self.cleaned = []
        self.obeys = True
        self.asked = 0

    def use(self, settings):
        """It has no settings."""

    def fail(self, method):
        if method in self.fails:
            raise self.fails[method]

    async def _check(self):
        self.fail("check")

    async def _snapshot(self):
        self.asked += 1
        seen, fails = dict(self.things), "snapshot" in self.fails
        await asyncio.sleep(0)  # an engine answers later, and others come meanwhile
        if fails:
            self.fail("snapshot")
        return seen

    async def _create(self, spec):
        self.things[spec.id] = Thing(id="1", machine_id=spec.id)
        self.fail("create")
        return "1"

    async def _ask_to_end(self, thing, grace_seconds):
        if self.obeys:
            self.end(thing)
        return await self._has_ended(thing, grace_seconds)

    async def _kill(self, thing):
        self.fail("kill")
        self.end(thing)

    def end(self, thing):
        self.things[thing.machine_id] = replace(thing, running=False)
        self._wake(thing.id)

    async def _is_running(self, thing):
        return self.things[thing.machine_id].running

    async def _delete(self, thing):
        self.fail("delete")
        del self.things[thing.machine_id]

    async def _clean_up(self, machine_id):
        self.cleaned.append(machine_id)

    async def _describe(self, things):
        return {
            one.machine_id: MachineStatus(
                machine_id=one.machine_id,
                running=one.running,
                usage=self._usages.get(one.machine_id, Usage()),
            )
            for one in things
        }

    async def _measure(self, things):
        return {one.machine_id: Usage(7.0) for one in things if self.can_measure}

    def _follow_events(self):
        self._changed.put_nowait("followed")


@pytest.fixture
async def driver(tmp_path):
    made = ToyDriver(tmp_path)
    yield made
    await made.close()


@pytest.fixture
def spec(tmp_path):
    return spec_in(tmp_path / "machines" / "100_t_00")


async def test_an_engine_is_asked_where_it_is_wanted_or_was_used_before(driver, spec, tmp_path):
    assert await driver.list_machines() == {}
    with pytest.raises(TimeoutError):
        await asyncio.wait_for(anext(driver.events()), 0.01)
    assert driver.asked == 0
    assert await driver.probe() is None
    assert await anext(driver.events()) == "followed"
    await driver.list_machines()
    assert driver.asked == 1
    await ToyDriver(tmp_path).list_machines()
    assert not (tmp_path / "toy.used").exists()
    await driver.start(spec)
    again = ToyDriver(tmp_path)
    await again.list_machines()
    assert again.asked == 1


async def test_that_it_was_used_is_written_down_before_anything_is_made(spec, tmp_path):
    driver = ToyDriver(tmp_path / "away")
    with pytest.raises(FileNotFoundError):
        await driver.start(spec)
    assert driver.things == {}


@pytest.mark.parametrize(
    ("error", "kind", "code"),
    [
        (RefusalError(1, "no room here"), UnavailableError, "engine.cannot-start"),
        (RefusalError(1, "never heard of"), StartFailedError, "engine.start-failed"),
        (StartFailedError("toy.broken", "broken"), StartFailedError, "toy.broken"),
        (UnavailableError("toy.no-image", "no image"), UnavailableError, "toy.no-image"),
    ],
)
async def test_nothing_is_left_of_a_start_that_failed(driver, spec, error, kind, code):
    driver.fails["create"] = error
    with wording.raises(kind, code):
        await driver.start(spec)
    assert (driver.things, driver.cleaned) == ({}, [spec.id])


async def test_a_start_that_selinux_denied_says_so(driver, spec, label):
    spec.directory.mkdir(parents=True, exist_ok=True)
    driver.fails["create"] = RefusalError(1, "console.log: Permission denied")
    with codes.raises(StartFailedError, "engine.start-failed"):
        await driver.start(spec)
    label(spec.directory, "var_lib_t")
    with pytest.raises(UnavailableError) as told:
        await driver.start(spec)
    assert f"`chcon --type container_file_t {spec.directory.parent}`" in told.value.problem.remedy


async def test_an_abandoned_machine_is_never_listed_and_is_removed(driver, spec):
    driver.fails = {"create": AwayError("toy.away", "away"), "snapshot": AwayError("toy.away", "away")}
    with capture_logs() as logs, pytest.raises(AwayError):
        await driver.start(spec)
    assert [line["event"] for line in logs] == ["toy.abandoned"]
    driver.fails = {"delete": RefusalError(1, "busy")}
    assert await driver.list_machines() == {}
    driver.fails = {}
    while driver.things:
        await asyncio.sleep(0)
        assert await driver.list_machines() == {}


async def test_a_machine_that_is_being_started_is_not_taken_for_one_that_ended(driver, spec):
    await driver.start(spec)
    driver.things[spec.id] = replace(driver.things[spec.id], running=False, may_be_starting=True)
    assert not (await driver.list_machines())[spec.id].running
    driver._starting.add(spec.id)
    assert await driver.list_machines() == {}


@pytest.mark.parametrize(("obeys", "grace_seconds"), [(True, 60.0), (False, 0.01), (False, 0.0)])
async def test_a_machine_is_asked_to_end_then_killed_measured_before_and_removed_only_then(
    driver, spec, obeys, grace_seconds
):
    await driver.start(spec)
    driver.obeys = obeys
    await driver.remove(spec.id)
    assert driver.things, "what runs is not removed"
    await driver.stop(spec.id, grace_seconds)
    assert not driver.things[spec.id].running
    assert (await driver.list_machines())[spec.id].usage == Usage(7.0)
    await driver.remove(spec.id)
    assert (driver.things, driver._usages) == ({}, {})


async def test_an_earlier_measurement_does_not_take_the_place_of_one_that_fails(driver, spec):
    await driver.start(spec)
    await driver.list_machines()
    assert await driver.measure([spec.id, "unknown"]) == {spec.id: Usage(7.0)}
    driver.can_measure = False
    assert await driver.measure([spec.id]) == {}


async def test_what_cannot_be_killed_or_removed_is_reported(driver, spec, monkeypatch):
    monkeypatch.setattr(engine, "KILL_SECONDS", 0.01)
    await driver.start(spec)
    monkeypatch.setattr(driver, "end", lambda _thing: None)
    with wording.raises(UnavailableError, "engine.kill-failed"):
        await driver.stop(spec.id, 0.0)
    driver.things[spec.id] = replace(driver.things[spec.id], running=False)
    driver.fails["delete"] = RefusalError(1, "busy")
    with wording.raises(UnavailableError, "engine.cannot-remove"):
        await driver.remove(spec.id)


async def test_an_engine_that_refuses_to_show_its_objects_has_shown_nothing(driver):
    driver.fails = {"snapshot": RefusalError(1, "sick"), "check": UnavailableError("toy.away", "start it")}
    assert (await driver.probe()).code == "toy.away"
    with wording.raises(UnavailableError, "engine.cannot-list"):
        await driver.list_machines()


async def test_machines_that_end_together_share_at_most_two_listings(driver):
    ended = [f"100_t_{number:02}" for number in range(50)]
    driver.things = {name: Thing(id=name, machine_id=name, running=False) for name in ended}
    await asyncio.gather(*map(driver.remove, ended))
    assert driver.things == {}
    assert driver.asked <= 2


async def test_a_running_listing_is_not_reused_for_later_callers(driver):
    early = asyncio.create_task(driver._list_objects())
    await asyncio.sleep(0)  # it has begun
    driver.things = {"1": Thing(id="1", machine_id="1")}
    driver.fails = {"snapshot": UnavailableError("toy.away", "away")}
    late = [asyncio.create_task(driver._list_objects()) for _ in range(3)]
    assert await early == {}
    assert [str(one) for one in await asyncio.gather(*late, return_exceptions=True)] == ["away"] * 3
    assert driver.asked <= 3, "its failure is shared as well"
    driver.fails = {}
    assert set(await driver._list_objects()) == {"1"}


async def test_a_state_has_to_last_without_interruption(tmp_path, monkeypatch):
    monkeypatch.setattr(engine, "PAUSE_CHECK_SECONDS", 0.0)
    driver = ToyDriver(tmp_path)
    driver.things = {"1": Thing(id="1", machine_id="1")}
    looks = iter([True, True, False, True])  # paused twice, for a moment each
    assert not await driver._stays_in_state("1", lambda _thing: next(looks), 60.0)
    assert await driver._stays_in_state("1", lambda thing: thing.running, 0.01)
    assert not await driver._stays_in_state("gone", lambda thing: thing.running, 0.0)
