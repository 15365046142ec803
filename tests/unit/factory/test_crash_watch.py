"""A host that crashes again and again says so and waits; planned reboots and single crashes cost nothing."""

import re
from types import SimpleNamespace

import pytest

from tests import wording
from tests.unit.record.record_samples import Clocks
from vacnet.api.conditions import CRASH_WAIT_SECONDS, FACTORY_STABLE_SECONDS, HOST_STABLE_SECONDS
from vacnet.api.vetoes import Veto
from vacnet.factory.health.crashes import NOTE, CrashWatch
from vacnet.factory.health.warnings import Warnings

pytestmark = pytest.mark.medium


class Host:
    """A host with a record on disk that lasts from boot to boot."""

    def __init__(self, directory):
        self.path, self.boots, self.waits, self.events = directory / "vacnet.db", 0, "", []

    async def boot(self, *, up, stops):
        """Have a factory run for so many seconds after a boot; return the warnings at the end."""
        self.boots += 1
        return await self.run(up=up, stops=stops)

    async def run(self, *, up, stops):
        record = await Clocks().open(self.path)
        warnings = Warnings(self.events.append)
        watch = CrashWatch(record, SimpleNamespace(set_veto=self._wait), warnings)
        await watch.begin(f"boot {self.boots}", 20.0)
        watch.update(20.0 + up)
        if stops:
            watch.end()
        await record.close()
        return warnings.about("crashes")

    def _wait(self, veto, why):
        assert veto is Veto.CRASHES
        self.waits = why


@pytest.fixture
def host(tmp_path):
    return Host(tmp_path)


async def test_a_third_crash_in_a_row_is_told_and_the_host_waits_for_an_hour(host):
    told = [bool(await host.boot(up=600.0, stops=False)) for _ in range(4)]
    assert told == [False, False, False, True]
    assert host.waits.code == "host.crashes"
    assert host.events[-1].name == "crashes.bad"
    (problem,) = await host.boot(up=CRASH_WAIT_SECONDS, stops=False)
    wording.check([problem, host.waits], hide=re.findall(r"\d{4}-\d\d-\d\d \d\d:\d\d", str(host.waits)))
    await host.run(up=2 * CRASH_WAIT_SECONDS, stops=False)  # killed and started again
    assert not host.waits


async def test_planned_reboots_are_no_crashes(host):
    assert [await host.boot(up=600.0, stops=True) for _ in range(6)] == [()] * 6


async def test_six_hours_without_a_crash_or_a_restart_of_the_factory_end_it(host):
    for _ in range(4):
        await host.boot(up=600.0, stops=False)
    assert await host.run(up=600.0, stops=True)
    assert await host.run(up=600.0, stops=False) == ()
    for _ in range(3):
        await host.boot(up=600.0, stops=False)
    assert await host.run(up=HOST_STABLE_SECONDS, stops=False) == ()
    assert await host.boot(up=600.0, stops=False) == ()


async def test_a_factory_that_is_killed_again_and_again_says_so_until_it_has_run_for_an_hour(host):
    told = [bool(await host.run(up=60.0, stops=False)) for _ in range(6)]
    assert told == [False] * 5 + [True]
    wording.check(host.events[-1].fields["why"])
    assert not host.waits
    assert await host.run(up=FACTORY_STABLE_SECONDS, stops=False) == ()
    assert await host.run(up=60.0, stops=False) == ()


@pytest.mark.parametrize("note", ["", "rubbish", '{"boot_id": 3}'])
async def test_a_note_that_nobody_can_read_is_none(tmp_path, note):
    record = await Clocks().open(tmp_path / "vacnet.db")
    record.save_text(NOTE, note)
    warnings = Warnings(lambda _event: None)
    await CrashWatch(record, SimpleNamespace(set_veto=lambda *_: None), warnings).begin("boot 1", 20.0)
    assert "boot 1" in await record.text(NOTE)
    await record.close()


async def test_the_note_is_written_each_time_so_that_a_sick_disk_is_noticed(tmp_path):
    record = await Clocks().open(tmp_path / "vacnet.db")
    watch = CrashWatch(record, SimpleNamespace(set_veto=lambda *_: None), Warnings(lambda _event: None))
    await watch.begin("boot 1", 20.0)
    record.save_text(NOTE, "")
    watch.update(50.0)
    assert await record.text(NOTE)
    watch.end()
    watch.update(80.0)
    assert await record.text(NOTE) == "", "a factory that stops has not crashed"
    await record.close()
