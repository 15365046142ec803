"""Prologs, epilogs and health checks that fail, hang, flap or flood, as real programs."""

import asyncio
import os
import subprocess
from contextlib import asynccontextmanager, nullcontext
from functools import partial
from pathlib import Path
from types import SimpleNamespace

import pytest
from msgspec.structs import replace

from tests import wording
from tests.builders import make_settings
from tests.unit.machines.conftest import harness  # noqa: F401 (a fixture)
from tests.unit.machines.harness import PROCESS
from tools.waiting import eventually
from vacnet.agent.events import RoomFreed
from vacnet.api.conditions import Topic
from vacnet.api.rules import Rule
from vacnet.config.model import Target
from vacnet.drivers.process.processes import find_process
from vacnet.drivers.process.sandbox import TURNED_OFF, check_own_token
from vacnet.factory.health.warnings import Warnings
from vacnet.factory.host import HostMonitor
from vacnet.factory.site_commands.epilogs import Epilogs
from vacnet.factory.site_commands.health import HealthCommands, Pace
from vacnet.factory.site_commands.pending import PendingEpilogs
from vacnet.factory.site_commands.prologs import Prologs
from vacnet.machines.directory import read_spec
from vacnet.machines.driver import UnavailableError
from vacnet.machines.machine import REBOOTED
from vacnet.machines.spec import Spec

GIGABYTE = "head -c 1000000000 /dev/zero"
TROUBLES = pytest.mark.parametrize(
    ("script", "code", "seconds"),
    [
        ("echo 'no route' >&2; exit 3", "command-failed", 30),
        ("sleep 600", "timeout", 0.2),
        (GIGABYTE, "too-large", 30),
        (f"{GIGABYTE} >&2", "too-large", 30),
    ],
)


class Host:
    """The commands of a factory with one target, all three of which are one script."""

    def __init__(self, home, script, seconds=30):
        self.home, self.events, self.program = home, [], home / "program"
        self.write(script)
        commands = dict.fromkeys(("prolog_command", "epilog_command", "health_command"), str(self.program))
        self.target = Target(name="ci", **commands)
        self.warnings, self.pending = Warnings(self.events.append), PendingEpilogs(home)
        self.monitor = HostMonitor(make_settings, {}, tuple, lambda _facts: None)
        settings = SimpleNamespace(factory=SimpleNamespace(name="wn01", health_command=""))
        targets = lambda: (self.target,)  # noqa: E731
        self.prologs = Prologs(self.pending, self.warnings, targets, seconds)
        self.epilogs = Epilogs(self.pending, self.warnings, targets, self.events.append, seconds, 0.01)
        pace = Pace(seconds, 0.01, 0.01, 0.01)
        self.health = HealthCommands(lambda: settings, targets, self.monitor, self.warnings, pace)

    def write(self, script):
        new = self.home / "new"
        new.write_text(f"#!/bin/sh\ncd {self.home}\necho $VACNET_MACHINE >>runs\n{script}\n")
        new.chmod(0o755)
        new.rename(self.program)

    def runs(self):
        return (self.home / "runs").read_text().splitlines() if (self.home / "runs").exists() else []

    async def machine(self, number=0):
        numbers = ("memory_bytes", "disk_bytes", "created_wall", "deadline_at", "deadline_wall")
        spec = Spec(
            id=f"1790000000_ci_{number:02d}",
            target=self.target,
            processors=1,
            number=number,
            directory=Path(),
            **dict.fromkeys(("uuid", "name", "factory", "space", "window_opener"), "x"),
            **dict.fromkeys((*numbers, "ticket_number", "window_number"), 0),
        )
        await self.epilogs.save(spec)
        return spec

    def blocked(self, rule):
        return bool(self.monitor.facts.why_blocked(rule, "ci"))

    def warning(self, topic):
        (problem,) = self.warnings.about(topic)
        wording.check(str(problem).replace(str(self.home), "/etc/vacnet"))
        return problem.code


until = partial(eventually, seconds=30, poll_seconds=0.01)


@asynccontextmanager
async def running(part):
    async with asyncio.TaskGroup() as group:
        task = group.create_task(part.run())
        yield
        task.cancel()


@TROUBLES
async def test_a_bad_prolog_makes_no_machine_and_warns_until_one_succeeds(tmp_path, script, code, seconds):
    host = Host(tmp_path, script, seconds)
    with pytest.raises(UnavailableError):
        await host.prologs.run(await host.machine())
    assert host.warning(Topic.PROLOGS) == f"prolog.{code}"
    host.write('echo \'{ "any": "text" }\'')
    host.prologs.seconds = 30
    assert await host.prologs.run(await host.machine()) == b'{ "any": "text" }'
    assert not host.warnings.current()


@pytest.mark.parametrize(
    ("script", "secret"),
    [
        ("echo hunter; echo got hunter >&2", "hunter"),
        ("set -x; t=0123456789abcdef0123456789; set +x", "0123"),
    ],
)
async def test_the_error_of_a_prolog_is_quoted_without_its_token(tmp_path, script, secret):
    host = Host(tmp_path, script.replace("set +x", "{ set +x; } 2>/dev/null") + "; exit 1")
    with pytest.raises(UnavailableError) as caught:
        await host.prologs.run(await host.machine())
    quoted = str(caught.value).partition("`")[2]
    assert quoted
    assert secret not in quoted


async def test_prologs_run_side_by_side(tmp_path):
    host = Host(tmp_path, 'until [ "$(wc -l <runs)" = 8 ]; do sleep 0.05; done; echo $VACNET_MACHINE')
    specs = [await host.machine(number) for number in range(8)]
    assert await asyncio.gather(*map(host.prologs.run, specs)) == [spec.id.encode() for spec in specs]


@TROUBLES
async def test_a_bad_epilog_is_tried_again_and_warns_until_it_succeeds(tmp_path, script, code, seconds):
    host = Host(tmp_path, script, seconds)
    async with running(host.epilogs):
        host.epilogs.start((await host.machine()).id, None, None)
        await until(lambda: len(host.runs()) > 2)
        assert host.warning(Topic.EPILOGS) == f"epilog.{code}"
        host.write("")
        await until(lambda: not host.warnings.current())
    assert not await host.epilogs.saved()
    assert [event.name for event in host.events] == ["epilogs.bad", "epilogs.good"]


async def test_an_epilog_that_keeps_failing_is_given_up_and_delays_no_other(tmp_path):
    host = Host(tmp_path, '[ "$VACNET_MACHINE" != 1790000000_ci_00 ]')
    async with running(host.epilogs):
        for number in range(3):
            host.epilogs.start((await host.machine(number)).id, None, None)
        await until(lambda: len(host.pending.machine_ids()) == 1 and host.warnings.current())
        host.epilogs.give_up_seconds = 0
        await until(lambda: not host.warnings.current())
    assert [one.fields["id"] for one in host.events if one.name == "epilog.given-up"] == ["1790000000_ci_00"]
    assert not await host.epilogs.saved()


async def test_the_room_is_freed_once_when_a_retry_has_succeeded(tmp_path):
    host, freed = Host(tmp_path, 'echo "$VACNET_LATE" >>late; [ "$(wc -l <runs)" = 3 ]'), []
    async with running(host.epilogs):
        host.epilogs.start((await host.machine()).id, None, lambda: freed.append(len(host.runs())))
        await until(lambda: freed)
    assert (freed, (tmp_path / "late").read_text().split()) == ([3], [])


@pytest.mark.parametrize(("failure", "seconds"), [("exit 1", 30), ("sleep 600", 0.2)])
async def test_an_epilog_that_never_succeeds_frees_the_room_and_is_then_late(tmp_path, failure, seconds):
    host = Host(tmp_path, f'[ -e freed ] && echo "late: $VACNET_LATE" >>late; {failure}', seconds)
    host.epilogs.room_seconds, late = 0.05, tmp_path / "late"
    spec = await host.machine()
    assert await host.epilogs.keeps_room(spec.id) == spec
    async with running(host.epilogs):
        host.epilogs.start(spec.id, None, (tmp_path / "freed").touch)
        await until(lambda: late.exists() and late.read_text().count("\n") > 1)
    assert set(late.read_text().splitlines()) == {"late: 1"}
    assert await host.epilogs.keeps_room(spec.id) is None


async def test_a_restart_does_not_take_back_the_room_that_a_hanging_epilog_has_freed(tmp_path):
    host, freed = Host(tmp_path, "sleep 600", seconds=0.5), asyncio.Event()  # an epilog that hangs
    host.epilogs.room_seconds, host.epilogs.retry_seconds = 0.5, 600
    spec = await host.machine()
    async with running(host.epilogs):
        host.epilogs.start(spec.id, None, freed.set)
        await freed.wait()
        assert await host.epilogs.keeps_room(spec.id) is None


async def test_an_epilog_that_an_older_release_saved_runs_with_all_variables(tmp_path):
    host = Host(tmp_path, 'set -u; echo "[$VACNET_GPUS] $VACNET_LATE" >said')
    file = host.pending.folder / (await host.machine()).id
    file.write_text('{"target":"ci","command":"/bin/false","variables":{},"failed_wall":null}\n')
    assert await host.epilogs.keeps_room(file.name) is None
    async with running(host.epilogs):
        host.epilogs.start(file.name, None, None)
        await until(lambda: host.warnings.current() or not file.exists())
    assert (tmp_path / "said").read_text() == "[] 1\n"


async def test_cpus_and_gpus_stay_taken_until_the_epilog_has_run_even_after_a_restart(
    harness,  # noqa: F811
    tmp_path,
    monkeypatch,
):
    def with_commands():
        host, manager = Host(tmp_path, "until [ -e go ]; do sleep 0.02; done"), harness.new_manager()
        manager._context.epilogs = host.epilogs
        return host, manager

    async def cpus_of_next(manager, uuid):
        return read_spec(harness.state / "machines" / await harness.started(manager, uuid)).cpus

    monkeypatch.setattr(os, "sched_getaffinity", lambda _pid: {5000, 5001, 5002})
    harness.host = replace(harness.host, pinned_processors=3)
    host, manager = with_commands()
    async with running(host.epilogs), harness.running(manager):
        manager.start(
            replace(harness.request("first", replace(PROCESS, epilog_command=str(host.program))), gpus=(1,))
        )
        await until(lambda: harness.engine.running)
        (first,) = manager.unfinished()
        harness.engine.end(first.spec.id)
        assert (await harness.ended("first")).has_epilog
        assert await cpus_of_next(manager, "second") != first.spec.cpus
    host, manager = with_commands()
    async with running(host.epilogs), harness.running(manager):
        assert manager.room_of_epilogs()["first"].gpus == (1,)
        assert await cpus_of_next(manager, "third") != first.spec.cpus
        assert RoomFreed("first") not in harness.events
        (tmp_path / "go").touch()
        await until(lambda: RoomFreed("first") in harness.events)
        assert await cpus_of_next(manager, "fourth") == first.spec.cpus


@pytest.mark.parametrize("is_recorded", [True, False])
async def test_a_machine_that_is_not_made_keeps_room_only_if_it_is_freed_again(
    harness,  # noqa: F811
    tmp_path,
    is_recorded,
):
    if not is_recorded:
        harness.host = replace(harness.host, machine_name_pattern="no name")
    host, manager = Host(tmp_path, '[ -n "$VACNET_OUTCOME" ]'), harness.new_manager()
    manager._context.prologs, manager._context.epilogs = host.prologs, host.epilogs
    async with running(host.epilogs), harness.running(manager):
        manager.start(harness.request(target=replace(host.target, machine_model=PROCESS.machine_model)))
        await until(lambda: len(harness.events) == 1 + is_recorded)
    assert harness.events[0].has_epilog is is_recorded
    assert harness.events[1:] == [RoomFreed("uuid-1")] * is_recorded


async def test_an_epilog_whose_file_cannot_be_read_is_kept_and_reported(tmp_path):
    host = Host(tmp_path, "")
    file = host.pending.folder / (await host.machine()).id
    file.rename(tmp_path / "whole")
    file.write_text("{")
    async with running(host.epilogs):
        host.epilogs.start(file.name, None, None)
        await until(host.warnings.current)
        assert host.warning(Topic.EPILOGS) == "epilog.file-unusable"
        (tmp_path / "backup").hardlink_to(tmp_path / "whole")
        (tmp_path / "whole").rename(file)
        await until(host.runs)


async def test_the_last_line_of_an_epilog_is_quoted_without_what_looks_like_a_token(tmp_path):
    host = Host(tmp_path, "echo refused: 0123456789abcdef0123456789; exit 1")
    async with running(host.epilogs):
        host.epilogs.start((await host.machine()).id, None, None)
        await until(host.warnings.current)
    assert "abcdef" not in str(host.warnings.current())


async def test_a_repaired_epilog_command_also_serves_earlier_machines(tmp_path):
    host = Host(tmp_path, "exit 1")
    async with running(host.epilogs):
        host.epilogs.start((await host.machine()).id, None, None)
        await until(host.warnings.current)
        host.target = replace(host.target, epilog_command="/bin/true")
        await until(lambda: not host.pending.machine_ids())


async def test_a_hanging_prolog_of_a_killed_factory_is_killed_before_the_epilog(tmp_path):
    host = Host(tmp_path, "", seconds=0.5)
    spec = await host.machine()
    with (host.pending.folder / spec.id).open("a") as file:
        subprocess.run(["flock", str(file.fileno())], pass_fds=[file.fileno()], check=True)  # noqa: ASYNC221
        orphan = subprocess.Popen(["sleep", "60"], pass_fds=[file.fileno()], start_new_session=True)  # noqa: ASYNC220
        print(orphan.pid, find_process(orphan.pid).start, file=file)
    async with running(host.epilogs):
        host.epilogs.start(spec.id, None, None)
        await until(lambda: not host.pending.machine_ids())
    assert orphan.wait(5) == -9


async def test_the_epilog_of_a_machine_that_a_reboot_has_ended_runs_with_that_outcome(harness, tmp_path):  # noqa: F811
    def with_commands():
        host, manager = (
            Host(tmp_path, 'echo "$VACNET_OUTCOME $VACNET_MESSAGE" >>ended'),
            harness.new_manager(),
        )
        manager._context.epilogs = host.epilogs
        return host, manager

    host, manager = with_commands()
    async with harness.running(manager):
        await harness.started(manager, target=replace(PROCESS, epilog_command=str(host.program)))
    for machine_id in list(harness.engine.running):
        harness.engine.end(machine_id, exit_code=137)
    harness.host = replace(harness.host, boot_id="boot-2")
    host, manager = with_commands()
    async with running(host.epilogs), harness.running(manager):
        await until(lambda: not host.pending.machine_ids())
    assert (tmp_path / "ended").read_text() == f"neutral 100 {REBOOTED}\n"


@pytest.mark.parametrize(("reason", "is_refused"), [("", False), (TURNED_OFF, False), ("no bwrap", True)])
async def test_an_own_token_needs_a_sandbox_unless_the_site_has_turned_it_off(tmp_path, reason, is_refused):
    spec = await Host(tmp_path, "").machine()
    check_own_token(spec, reason)
    with pytest.raises(UnavailableError) if is_refused else nullcontext():
        check_own_token(replace(spec, has_own_token=True), reason)


@TROUBLES
async def test_a_bad_health_check_blocks_from_the_start_until_it_passes(tmp_path, script, code, seconds):
    host = Host(tmp_path, script, seconds)
    host.health.note_settings()
    async with running(host.health):
        await until(lambda: not host.blocked(Rule.HEALTH_UNCHECKED))
        assert host.blocked(Rule.HEALTH_FAILED)
        assert host.warning(Topic.HEALTH) == f"health.{code}"
        host.write("")
        await until(lambda: not host.blocked(Rule.HEALTH_FAILED))
    assert [event.name for event in host.events] == ["health-command.bad", "health-command.good"]


@pytest.mark.medium
@pytest.mark.parametrize(("period", "events"), [(2, []), (6, ["bad", "good", "bad", "good", "bad"])])
async def test_a_flapping_health_check_does_not_fill_the_log(tmp_path, period, events):
    host = Host(tmp_path, f"[ $((($(wc -l <runs) - 1) % {period})) -lt {period // 2} ]")
    host.health.note_settings()
    async with running(host.health):
        await until(lambda: len(host.runs()) > 30)
    assert [event.name for event in host.events] == [f"health-command.{name}" for name in events]
    if events:
        wording.check(host.warnings.about(Topic.HEALTH))


@pytest.mark.parametrize(("tries", "is_shown"), [((0,), False), ((0, 10, 30, 70), True)])
async def test_the_warning_of_a_prolog_ends_after_its_pause(tmp_path, monkeypatch, tries, is_shown):
    host = Host(tmp_path, "exit 3")
    spec = await host.machine()
    for now in tries:
        monkeypatch.setattr("vacnet.factory.site_commands.prologs.boot_seconds", lambda now=now: now)
        with pytest.raises(UnavailableError):
            await host.prologs.run(spec)
    monkeypatch.setattr("vacnet.factory.site_commands.prologs.boot_seconds", lambda: tries[-1] + 55)
    host.prologs.review()
    assert bool(host.warnings.about(Topic.PROLOGS)) == is_shown


async def test_not_here_blocks_without_a_warning_until_the_check_is_removed(tmp_path):
    host = Host(tmp_path, "exit 75")
    host.health.note_settings()
    async with running(host.health):
        await until(lambda: len(host.runs()) > 3)
        assert host.blocked(Rule.HEALTH_NOT_HERE)
        host.target = replace(host.target, health_command="")
        host.health.note_settings()
        assert not host.blocked(Rule.HEALTH_NOT_HERE)
    assert not host.events
