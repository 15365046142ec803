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
from vacnet.gossip.rows import FactoryRow, RowCondition

pytestmark = pytest.mark.medium


def other(name, epoch=1, *, keeps_crashing=False, may_be_away=False):
    conditions = [RowCondition("crashes", "", 1, 0.0)] if keeps_crashing else []
    row = FactoryRow(name=name, conditions=tuple(conditions))
    return SimpleNamespace(name=name, factory_id=name, epoch=epoch, row=row, may_be_away=may_be_away)


class Host:
    """A host with a record on disk that lasts from boot to boot."""

    def __init__(self, directory):
        self.path, self.boots, self.waits, self.events = directory / "vacnet.db", 0, "", []
        self.others, self.outlasts = [other("wn02")], False

    async def boot(self, *, up, stops):
        """Have a factory run for so many seconds after a boot; return the warnings at the end."""
        self.boots += 1
        return await self.run(up=up, stops=stops)

    async def run(self, *, up, stops):
        record = await Clocks().open(self.path)
        warnings = Warnings(self.events.append)
        watch = CrashWatch(record, SimpleNamespace(set_veto=self._wait), warnings)
        await watch.begin(f"boot {self.boots}", 20.0)
        watch.compare(self.others, 30.0)
        if self.outlasts:
            watch.compare([], 30.0 + up)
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


@pytest.mark.parametrize(("down", "counts"), [(4, False), (2, False), (1, True)])
async def test_a_crash_counts_only_if_most_other_hosts_ran_on(host, down, counts):
    for boot in range(4):
        host.others = [other(f"wn{number}", boot if number < down else 1) for number in range(4)]
        warnings = await host.boot(up=600.0, stops=False)
    assert (bool(warnings), bool(host.waits)) == (counts, counts)


@pytest.mark.parametrize("outlasts", [False, True], ids=["only workstations", "on a battery"])
async def test_a_power_cut_of_all_hosts_is_no_crash(host, outlasts):
    host.outlasts = outlasts
    for boot in range(4):
        host.others = [other("wn02", boot, may_be_away=not outlasts)]
        assert not await host.boot(up=600.0, stops=False)


async def test_workstations_that_come_and_go_excuse_no_crash(host):
    for boot in range(4):
        host.others = [other("wn02"), *(other(f"desk{one}", boot, may_be_away=True) for one in range(3))]
        await host.boot(up=600.0, stops=False)
    assert host.waits


@pytest.mark.parametrize("others", [[], [other("wn02", keeps_crashing=True)]], ids=["alone", "all crash"])
async def test_a_host_that_keeps_crashing_warns_but_works_if_no_better_one_is_live(host, others):
    host.others = others
    for _ in range(4):
        warnings = await host.boot(up=600.0, stops=False)
    assert (bool(warnings), host.waits) == (True, None)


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
