"""The logs of many machines, with a real record and real files."""

import os

import pytest

from tests import wording
from tests.unit.record.record_samples import Clocks, finish, machine
from vacnet.factory.control.console_log import Selection
from vacnet.factory.control.machine_logs import DELETED, MachineLogs

NOW = 1_800_000_000


class Host:
    def __init__(self, record, machines):
        self.record, self.machines, self.finished = record, machines, set()

    def logs(self, target="mandelbrot"):
        return MachineLogs(self.record, self.machines, self.finished.__contains__, target)

    async def start(self, number, output, **changes):
        await self.record.create_machine(machine(number, **{"started_wall": NOW, **changes}))
        if output:
            (self.machines / machine(number).id).mkdir()
            self.write(number, output)

    def write(self, number, output):
        with (self.machines / machine(number).id / "console.log").open("ab") as log:
            log.write(output)

    async def end(self, number):
        await self.record.finish_machine(machine(number).id, finish=finish(NOW + 100))
        self.finished.add(machine(number).id)


@pytest.fixture
async def host(tmp_path):
    (tmp_path / "machines").mkdir()
    record = await Clocks().open(tmp_path / "vacnet.db")
    yield Host(record, tmp_path / "machines")
    await record.close()


async def new(logs):
    return [(int(one.id[-2:]), lines) async for batch in logs.new() for one, lines in batch]


async def test_ended_running_and_later_machines_of_the_target_are_read_once(host):
    await host.start(1, b"ended")
    await host.end(1)
    await host.start(2, b"other\n", target="other")
    await host.start(3, b"\x1b[2Jrunning\nunfin", kind="VM")
    assert await (logs := host.logs()).begin(Selection())
    assert await new(logs) == [(1, b"ended"), (3, b"running\n")]
    await host.start(4, b"brief\n")
    await host.end(4)
    host.write(3, b"ished\n")
    assert await new(logs) == [(3, b"unfinished\n"), (4, b"brief\n")]
    assert await new(logs) == []


async def test_a_machine_is_found_that_gets_the_serial_of_one_that_never_started(host):
    await host.start(1, b"", started_wall=None)
    await (logs := host.logs()).begin(Selection())
    await host.end(1)
    await host.record.forget_machine(machine(1).id)
    await host.start(2, b"cannot start\n", started_wall=None)
    await host.end(2)
    assert [await new(logs), await new(logs)] == [[(2, b"cannot start\n")], []]


async def test_a_deleted_log_is_mentioned_if_it_may_have_had_newer_lines(host):
    await host.start(1, b"")
    await host.end(1)
    for since, expected in ((NOW + 50, [(1, DELETED)]), (NOW + 150, [])):
        await (logs := host.logs()).begin(Selection(since=since))
        assert await new(logs) == expected
    wording.check(DELETED.decode())


async def test_output_that_libvirt_has_moved_is_mentioned_if_it_may_be_wanted(host):
    await host.start(1, b"new\n", kind="VM")
    (moved := host.machines / machine(1).id / "console.log.0").touch()
    os.utime(moved, (100, 100))
    for since, is_mentioned in ((50, True), (150, False)):
        await (logs := host.logs()).begin(Selection(since=since))
        assert (bytes(moved) in (await new(logs))[0][1]) == is_mentioned


async def test_a_log_that_cannot_be_read_does_not_hide_the_others(host):
    await host.start(1, b"")
    (host.machines / machine(1).id / "console.log").mkdir(parents=True)
    await host.start(2, b"fine\n")
    await (logs := host.logs()).begin(Selection())
    (_, note), other = await new(logs)
    assert other == (2, b"fine\n")
    wording.check(note.decode())
