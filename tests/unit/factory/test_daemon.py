"""How the daemon ends when a part of it fails, and that it follows a wall clock that is set."""

import asyncio
import contextlib
import errno
import time
from types import SimpleNamespace

from msgspec.structs import replace

from tests import wording
from tests.unit.record.record_samples import Clocks, machine
from tools.space.space import free_ports
from tools.waiting import eventually
from vacnet.api.vetoes import Veto
from vacnet.factory import daemon, factory
from vacnet.factory.daemon import EXIT_CONFLICT, EXIT_FAULT, run_factory
from vacnet.factory.host import HostMonitor
from vacnet.host.settings import NO_KEY, RunOptions, find

SETTINGS = """
state_directory = "{home}/state"
[space]
name = "test.example"
listen = "127.0.0.1:{port}"
[runtimes.docker]
socket = "unix://{home}/docker.sock"
[runtimes.libvirt]
uri = "qemu+unix:///session?socket={home}/libvirt.sock"
"""
"""No engine of this host is asked: there is none at these sockets."""


def _configure(home, more=""):
    (port,) = free_ports(1)
    (home / "vacnet.toml").write_text(SETTINGS.format(home=home, port=port) + more)
    return RunOptions(config=home)


async def test_a_factory_of_which_a_part_fails_ends_and_leaves_no_task_behind(tmp_path, monkeypatch):
    async def fail(_monitor, _excess_in):
        raise RuntimeError("broken")

    monkeypatch.setattr(HostMonitor, "run", fail)
    assert await run_factory(_configure(tmp_path)) == EXIT_FAULT
    assert asyncio.all_tasks() == {asyncio.current_task()}


async def test_an_edit_while_the_settings_are_read_at_a_start_is_noticed(tmp_path, monkeypatch):
    _configure(tmp_path)
    read = daemon.files.read

    def edited_meanwhile(places):
        found = read(places)
        _configure(tmp_path, "# another\n")
        return found

    monkeypatch.setattr(daemon.files, "read", edited_meanwhile)
    opened = await daemon._open(find(RunOptions(config=tmp_path / "vacnet.toml")))
    await opened.record.close()
    assert opened.watch.edited()


async def test_a_file_that_keeps_a_factory_from_running_is_reported_with_what_to_do(
    tmp_path, monkeypatch, capsys
):
    def refuse(*_):
        raise PermissionError(errno.EACCES, "Permission denied", "/closed/control.sock")

    monkeypatch.setattr(daemon, "Factory", refuse)
    assert await run_factory(_configure(tmp_path)) == EXIT_CONFLICT
    wording.check(capsys.readouterr().err)


async def test_without_a_key_not_even_one_machine_starts(tmp_path, monkeypatch):
    facts = []
    monkeypatch.setattr(factory.EventLoop, "feed", lambda _loop, event: facts.append(event))
    running = asyncio.create_task(run_factory(_configure(tmp_path)))
    await eventually(lambda: facts)
    assert facts[0].facts.vetoes[Veto.SETTINGS].text == str(NO_KEY)
    running.cancel()
    await asyncio.wait([running])


async def test_the_hosts_deadline_is_at_its_time_of_day_also_when_the_clock_is_set(tmp_path, monkeypatch):
    """A host that boots with a wrong clock has it set when a time server answers."""
    ahead, deadlines = 86_400.0, []

    def note(_monitor, _draining, deadline_at, _restricted):
        deadlines.append(deadline_at - time.clock_gettime(time.CLOCK_BOOTTIME))
        _monitor.facts = replace(_monitor.facts, deadline_at=deadline_at)

    monkeypatch.setattr("vacnet.factory.restrictions.time", SimpleNamespace(time=lambda: time.time() + ahead))
    monkeypatch.setattr("vacnet.factory.host.CLOCK_SECONDS", 0.01)
    monkeypatch.setattr(HostMonitor, "set_limits", note)
    options = _configure(tmp_path, f"[factory]\nshutdown_time = {int(time.time()) + 3600}\n")
    running = asyncio.create_task(run_factory(options))
    await eventually(lambda: deadlines and deadlines[-1] < 0.0)
    ahead = 0.0
    await eventually(lambda: 3590.0 < deadlines[-1] <= 3600.0)
    running.cancel()
    await asyncio.wait([running])


async def test_an_engine_that_is_gone_is_missed_for_its_machines_also_where_no_target_wants_it(
    tmp_path, monkeypatch
):
    monitors = []

    class Monitor(HostMonitor):
        def __init__(self, *words):
            super().__init__(*words)
            monitors.append(self)

    monkeypatch.setattr(factory, "HostMonitor", Monitor)
    options = _configure(tmp_path, '[factory]\nname = "node1.example.org"\n')
    record = await Clocks().open(tmp_path / "state" / "vacnet.db")
    await record.create_machine(machine(model="docker", kind="DC"))
    await record.close()
    (tmp_path / "state" / "docker.used").touch()
    running = asyncio.create_task(run_factory(options))
    await eventually(lambda: monitors and "docker" in monitors[0].facts.engines_away)
    running.cancel()
    await asyncio.wait([running])


async def test_a_task_that_loses_a_cancellation_is_cancelled_again(monkeypatch):
    monkeypatch.setattr(daemon, "CANCEL_SECONDS", 0.001)
    lost = []

    async def lose_one():
        with contextlib.suppress(asyncio.CancelledError):
            await asyncio.sleep(3600)
        lost.append(1)
        await asyncio.sleep(3600)

    task = asyncio.create_task(lose_one())
    await asyncio.sleep(0)
    async with asyncio.timeout(60):
        await daemon.cancel_all([task])
    assert (task.cancelled(), lost) == (True, [1])
