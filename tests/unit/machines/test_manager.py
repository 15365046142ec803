"""The manager with a toy engine and a real record: what becomes of machines, and what the agent is told."""

import asyncio
import errno
from datetime import datetime

import pytest
import structlog.testing
from msgspec import structs
from msgspec.structs import replace

from tests import wording
from tests.unit.machines.harness import PROCESS
from tests.unit.machines.toy_engine import ToyObject, ToyRuntime
from tools.waiting import eventually
from vacnet.agent.events import MachineNotMade
from vacnet.config.engines import Model
from vacnet.config.model import Target
from vacnet.machines import directory, reconcile
from vacnet.machines.driver import MachineStatus, Usage
from vacnet.machines.lifecycle import GRACE_SECONDS
from vacnet.machines.machine import AVOIDED_SECONDS, DEADLINE_REASON, NOT_CREATED, REMOVED
from vacnet.machines.rows import ended_machine_state
from vacnet.outcomes import Blame, Kind, Message
from vacnet.record.rows import NotWrittenError


async def test_a_machine_is_started_told_and_its_end_judged_once(harness):
    async with harness.running() as manager:
        machine_id = await harness.started(manager)
        harness.engine.end(machine_id, message="300 no more work")
        ended = await harness.ended()
        await eventually(lambda: harness.engine.objects == {})
    assert harness.events_of("uuid-1") == ["MachineStarted", "MachineEnded"]
    assert (ended.outcome.kind, ended.outcome.blame) == (Kind.NOWORK, Blame.TARGET)
    row = await harness.record.machine(machine_id)
    assert row is not None
    assert (row.state, row.message_code, row.ticket_number) == ("ended", 300, 3)
    (starting,) = (note for note in harness.notes if note.name == "machine.starting")
    until_when = datetime.fromisoformat(str(starting.fields["until"]))
    assert (until_when.timestamp(), until_when.tzinfo is None) == (int(row.deadline_wall), False)


async def test_what_is_not_to_be_had_makes_no_machine_and_says_when_to_try_again(harness):
    harness.sources.away = "https://example.org/user_data: HTTP 503: ask its owner"
    async with harness.running() as manager:
        for number, seconds in enumerate((10.0, 20.0, 40.0)):
            uuid = f"uuid-{number}"
            manager.start(harness.request(uuid))
            await eventually(lambda uuid=uuid: harness.events_of(uuid) != [])
            assert harness.events[-1] == MachineNotMade(uuid, harness.sources.away, seconds)
        assert manager.live() == []
    assert await harness.record.machines(unfinished=False) == []
    assert harness.engine.starts == []


async def test_a_machine_made_ends_the_row_of_failures(harness):
    async with harness.running() as manager:
        for away, uuid in (("no", "uuid-1"), ("", "uuid-2"), ("no", "uuid-3")):
            harness.sources.away = away
            manager.start(harness.request(uuid))
            await eventually(lambda uuid=uuid: harness.events_of(uuid) != [])
    seconds = [event.retry_seconds for event in harness.events if isinstance(event, MachineNotMade)]
    assert seconds == [10.0, 10.0]


async def test_an_engine_that_is_away_at_the_start_leaves_no_trace_of_the_machine(harness):
    async with harness.running() as manager:
        harness.engine.away = "docker: connection refused"
        manager.start(harness.request())
        await eventually(lambda: harness.events_of("uuid-1") == ["MachineNotMade"])
        await eventually(lambda: manager.live() == [])
    assert await harness.record.machines(unfinished=False) == []
    assert [path.name for path in (harness.state / "machines").iterdir()] == []


async def test_a_refused_start_is_an_error_of_this_factory_with_the_words_of_the_engine(harness):
    harness.engine.refusal = "no such command: /user_data"
    async with harness.running() as manager:
        manager.start(harness.request())
        ended = await harness.ended()
    assert (ended.outcome.kind, ended.outcome.blame) == (Kind.ERROR, Blame.FACTORY)
    assert str(ended.outcome.message) == "500 no such command: /user_data"
    assert not ended.outcome.stopped
    assert harness.events_of("uuid-1") == ["MachineEnded"]


async def test_a_script_that_no_host_can_run_is_an_error_of_its_target(harness):
    harness.sources.body = b"echo hello\n"
    target = structs.replace(PROCESS, user_data="https://example.org/worker")
    async with harness.running() as manager:
        manager.start(harness.request(target=target))
        ended = await harness.ended()
    assert (ended.outcome.kind, ended.outcome.blame) == (Kind.ERROR, Blame.TARGET)
    assert ended.outcome.message.code == 600
    assert target.user_data not in ended.outcome.message.text
    wording.check(ended.outcome.message)
    assert not ended.outcome.stopped
    assert harness.engine.starts == []


async def test_a_script_of_this_host_that_is_none_is_its_own_error_for_others_may_have_a_good_one(harness):
    harness.sources.body = b"echo hello\n"
    async with harness.running() as manager:
        manager.start(harness.request(target=structs.replace(PROCESS, user_data="/etc/vacnet/files/worker")))
        ended = await harness.ended()
    assert (ended.outcome.kind, ended.outcome.blame) == (Kind.ERROR, Blame.FACTORY)
    assert ended.outcome.message.code == 500
    assert "/etc/vacnet/files/worker" in ended.outcome.message.text


async def test_a_full_disk_is_no_fault_of_the_machine(harness, monkeypatch):
    def full(*_):
        raise OSError(errno.ENOSPC, "No space left on device")

    monkeypatch.setattr(directory, "prepare", full)
    async with harness.running() as manager:
        manager.start(harness.request())
        await eventually(lambda: harness.events_of("uuid-1") == ["MachineNotMade"])
    assert isinstance(harness.events[0], MachineNotMade)
    wording.check(harness.events[0].reason)


async def test_a_model_no_engine_makes_is_told_with_what_to_do(harness):
    async with harness.running() as manager:
        manager.start(harness.request(target=Target(name="cern", machine_model=Model.CERNVM4)))
        await eventually(lambda: harness.events_of("uuid-1") == ["MachineNotMade"])
    assert isinstance(harness.events[0], MachineNotMade)
    assert "cernvm4" in harness.events[0].reason
    wording.check(harness.events[0].reason)


async def test_an_end_that_is_seen_before_the_start_is_through_is_looked_at_again(harness, monkeypatch):
    start = ToyRuntime.start

    async def start_slowly(runtime, spec):
        reference, looks = await start(runtime, spec), harness.engine.looks
        harness.engine.end(spec.id, message="200 done")
        await eventually(lambda: harness.engine.looks > looks)
        return reference

    monkeypatch.setattr(ToyRuntime, "start", start_slowly)
    async with harness.running(harness.new_manager(intervals={"reconcile.POLL_SECONDS": 3600.0})) as manager:
        manager.start(harness.request())
        ended = await harness.ended()
    assert str(ended.outcome.message) == "200 done"


async def test_a_stop_while_it_starts_waits_for_the_start_and_then_ends_it(harness):
    harness.engine.gate = asyncio.Event()
    async with harness.running() as manager:
        manager.start(harness.request())
        await eventually(lambda: [view.state for view in manager.live()] == ["starting"])
        manager.stop("uuid-1", "admin: kernel update")
        manager.stop("uuid-1", "a second reason")
        harness.engine.gate.set()
        ended = await harness.ended()
    assert harness.events_of("uuid-1") == ["MachineStarted", "MachineEnded"]
    assert (ended.outcome.kind, str(ended.outcome.message)) == (Kind.NEUTRAL, "100 admin: kernel update")
    assert ended.outcome.stopped
    assert harness.engine.running == []


async def test_a_stop_before_the_engine_was_asked_never_asks_it(harness):
    async with harness.running() as manager:
        manager.start(harness.request())
        manager.stop("uuid-1", "admin: changed my mind")
        ended = await harness.ended()
    assert ended.outcome.kind is Kind.NEUTRAL
    assert harness.engine.starts == []
    assert harness.events_of("uuid-1") == ["MachineEnded"]


async def test_an_end_while_it_starts_is_judged_after_the_start_is_told(harness):
    async with harness.running() as manager:
        harness.engine.on_start = lambda machine_id: harness.engine.end(
            machine_id, message="200 done at once"
        )
        manager.start(harness.request())
        ended = await harness.ended()
    assert harness.events_of("uuid-1") == ["MachineStarted", "MachineEnded"]
    assert ended.outcome.kind is Kind.OK


async def test_a_start_is_told_in_words_and_units_that_an_admin_reads(harness):
    async with harness.running() as manager:
        machine_id = await harness.started(manager)
    (note,) = [note for note in harness.notes if note.name == "machine.starting"]
    assert note.fields["memory"] == "2.0 GiB"
    assert note.fields["disk"] == "not limited"
    assert str(note.fields["until"]).startswith("1970-01-1")
    assert note.fields["directory"] == str(harness.state / "machines" / machine_id)


async def test_an_end_seen_many_times_is_told_once(harness):
    async with harness.running() as manager:
        machine_id = await harness.started(manager)
        harness.engine.forgets = False
        harness.engine.end(machine_id, message="200 done")
        await harness.ended()
        looks = harness.engine.looks
        harness.engine.say(machine_id)
        await eventually(lambda: harness.engine.looks > looks + 5)
    assert len(harness.ends("uuid-1")) == 1


async def test_a_machine_that_a_foreign_hand_removed_ends_neutral(harness):
    async with harness.running() as manager:
        harness.engine.vanish(await harness.started(manager))
        ended = await harness.ended()
    assert ended.outcome.message == Message(100, REMOVED)
    wording.check(ended.outcome.message)
    assert ended.outcome.stopped


async def test_while_an_engine_is_away_nothing_is_concluded(harness):
    async with harness.running() as manager:
        await harness.started(manager)
        harness.engine.away = "docker: connection refused"
        looks = harness.engine.looks
        await eventually(lambda: harness.engine.looks > looks + 5)
        assert [view.state for view in manager.live()] == ["running"]
        assert [note.name for note in harness.notes if note.name.startswith("engine.")] == ["engine.away"]
        harness.engine.away = ""
        await eventually(lambda: harness.notes[-1].name == "engine.back")
    assert harness.events_of("uuid-1") == ["MachineStarted"]


async def test_an_engine_that_nobody_wants_is_not_missed_until_somebody_does(harness):
    harness.wanted, harness.engine.away = False, "docker: connection refused"
    async with harness.running():
        looks = harness.engine.looks
        await eventually(lambda: harness.engine.looks > looks + 5)
        assert harness.notes == []
        harness.wanted = True
        await eventually(lambda: [note.name for note in harness.notes] == ["engine.away"])


async def test_a_stop_that_the_engine_could_not_hear_is_repeated_when_it_is_back(harness):
    async with harness.running() as manager:
        await harness.started(manager)
        harness.engine.away = "docker: connection refused"
        manager.stop("uuid-1", "drain")
        await eventually(lambda: [view.state for view in manager.live()] == ["stopping"])
        harness.engine.away = ""
        ended = await harness.ended()
    assert str(ended.outcome.message) == "100 drain"


async def test_a_machine_is_ended_at_its_deadline(harness):
    async with harness.running() as manager:
        await harness.started(manager)
        harness.clock.boot += 3600.0
        ended = await harness.ended()
    assert ended.outcome.message == Message(100, DEADLINE_REASON)
    wording.check(ended.outcome.message)


async def test_a_lowered_deadline_is_told_to_the_machine_and_outlives_a_restart(harness):
    async with harness.running() as manager:
        machine_id = await harness.started(manager)
        manager.lower_deadline(harness.clock.boot + 600.0)
        told = harness.state / "machines" / machine_id
        due = str(int(harness.clock.wall() + 600.0))
        await eventually(lambda: (told / "machinefeatures" / "shutdowntime").read_text() == due)
        await eventually(lambda: (told / "jobfeatures" / "shutdowntime_job").read_text() == due)
    async with harness.running():
        harness.clock.boot += 601.0
        await harness.ended()


async def test_a_deadline_is_never_announced_sooner_than_the_grace_promised(harness):
    async with harness.running() as manager:
        await harness.started(manager)
        manager.lower_deadline(harness.clock.boot - 5.0)
        await eventually(lambda: manager.live()[0].deadline == int(harness.clock.wall() + GRACE_SECONDS))


async def test_a_job_started_file_proves_once(harness):
    async with harness.running() as manager:
        machine_id = await harness.started(manager)
        (harness.state / "machines" / machine_id / "joboutputs" / "job_started").touch()
        await eventually(lambda: "MachineProved" in harness.events_of("uuid-1"))
        harness.engine.end(machine_id, message="200 done")
        await harness.ended()
    assert harness.events_of("uuid-1") == ["MachineStarted", "MachineProved", "MachineEnded"]


async def test_a_proof_written_just_before_the_end_counts_and_is_told_first(harness):
    async with harness.running(harness.new_manager(intervals={"manager.CHECK_SECONDS": 3600.0})) as manager:
        machine_id = await harness.started(manager)
        (harness.state / "machines" / machine_id / "joboutputs" / "job_started").touch()
        harness.engine.end(machine_id, message="600 lost its network")
        await harness.ended()
    assert harness.events_of("uuid-1") == ["MachineStarted", "MachineProved", "MachineEnded"]


async def test_a_machine_without_its_heartbeat_file_is_ended_after_fizzle_seconds(harness):
    beating = structs.replace(PROCESS, heartbeat_file="heartbeat", heartbeat_seconds=120)
    async with harness.running() as manager:
        await harness.started(manager, target=beating)
        await _let_it_be_looked_at_for(harness, manager, 70.0)
        ended = await harness.ended()
    assert (ended.outcome.kind, ended.outcome.blame) == (Kind.ERROR, Blame.FACTORY)
    assert ended.outcome.message == Message(700, NOT_CREATED)
    wording.check(ended.outcome.message)


async def test_a_suspended_host_ends_no_machine_for_its_heartbeat(harness):
    beating = structs.replace(PROCESS, heartbeat_file="heartbeat", heartbeat_seconds=30)
    async with harness.running() as manager:
        machine_id = await harness.started(manager, target=beating)
        (harness.state / "machines" / machine_id / "joboutputs" / "heartbeat").touch()
        await _let_it_be_looked_at_for(harness, manager, 5.0)
        harness.clock.boot += 3000.0
        await _let_it_be_looked_at_for(harness, manager, 5.0)
        assert set(harness.events_of("uuid-1")) == {"MachineStarted"}


async def test_numbers_are_the_lowest_free_and_ids_are_never_given_twice(harness):
    async with harness.running() as manager:
        ids = []
        for number in range(4):
            machine_id = await harness.started(manager, f"uuid-{number}")
            ids.append(machine_id)
            if number % 2:
                harness.engine.end(machine_id)
                # Not `live`: an ended machine keeps its number until it has been cleaned up.
                await eventually(lambda number=number: len(list(manager._workers)) == (number + 1) // 2)
    assert [machine_id.rsplit("_", 1)[1] for machine_id in ids] == ["00", "01", "01", "02"]
    assert len(set(ids)) == 4


async def test_a_number_whose_name_a_stranger_has_is_passed_over_for_a_while(harness):
    harness.engine.strangers = frozenset({"wn01-00.example.org", "wn01-01.example.org"})
    async with harness.running() as manager:
        for uuid in ("uuid-0", "uuid-1"):
            manager.start(harness.request(uuid))
            await eventually(lambda uuid=uuid: harness.events_of(uuid) != [])
        ids = [await harness.started(manager, "uuid-2")]
        harness.engine.strangers = frozenset()
        harness.clock.boot += AVOIDED_SECONDS
        ids.append(await harness.started(manager, "uuid-3"))
    assert [event.retry_seconds for event in harness.events if isinstance(event, MachineNotMade)] == [
        10.0,
        10.0,
    ]
    assert [machine_id.rsplit("_", 1)[1] for machine_id in ids] == ["02", "00"]


async def test_efficiency_and_memory_are_measured_and_kept(harness):
    async with harness.running() as manager:
        machine_id = await harness.started(manager)
        for seconds in (10.0, 100.0):
            harness.clock.boot += seconds
            harness.engine.objects[machine_id].usage = Usage(seconds, 1 << 20)
            await eventually(lambda seconds=seconds: manager.live()[0].cpu_seconds == seconds)
        view = manager.live()[0]
        harness.engine.end(machine_id, message="200 done")
        await harness.ended()
    assert view.cpu_efficiency == pytest.approx(100 / 110)
    assert view.cpu_efficiency_recent == pytest.approx(0.9)
    assert view.memory_used_bytes == 1 << 20
    row = await harness.record.machine(machine_id)
    assert row is not None
    assert (row.cpu_seconds, row.memory_peak_bytes) == (100.0, 1 << 20)


async def test_the_size_of_a_virtual_machines_process_is_not_shown_as_its_memory_in_use(harness):
    async with harness.running() as manager:
        machine_id = await harness.started(manager)
        machine = manager._workers.by_id(machine_id).machine
        machine.spec = replace(machine.spec, target=replace(PROCESS, machine_model=Model.VM))
        harness.engine.objects[machine_id].usage = Usage(1.0, 1 << 20)
        await eventually(lambda: manager.live()[0].cpu_seconds > 0.0)
        assert manager.live()[0].memory_used_bytes is None


async def test_a_machine_that_ended_while_no_factory_ran_has_what_was_kept_or_is_told_as_unmeasured(harness):
    async with harness.running() as manager:
        ids = [await harness.started(manager, uuid) for uuid in ("uuid-1", "uuid-2")]
        harness.clock.boot += 100.0
        harness.engine.objects[ids[0]].usage = Usage(90.0, 1 << 20)
        await eventually(lambda: manager.live()[0].cpu_seconds > 0.0)
        await manager.keep_usage()
    for machine_id in ids:
        harness.engine.wall = harness.clock.wall()
        harness.engine.end(machine_id)
    async with harness.running():
        await harness.ended("uuid-1")
        await harness.ended("uuid-2")
    rows = [row for row in await harness.record.machines(unfinished=False) if row.id in ids]
    told = {row.id: ended_machine_state(row, "wn01.example.org", "").cpu_efficiency for row in rows}
    assert told == {ids[0]: pytest.approx(0.9), ids[1]: None}


async def test_machines_run_on_when_the_keeper_is_cancelled(harness):
    async with harness.running() as manager:
        machine_id = await harness.started(manager)
    assert harness.engine.running == [machine_id]
    assert harness.engine.stops == []


async def test_an_outcome_waits_for_a_record_that_cannot_be_written(harness, monkeypatch):
    failing = [True]
    real = harness.record.finish_machine

    async def finish_machine(machine_id, *, finish):
        if failing[0]:
            raise NotWrittenError("the disk is full: make room on it")
        return await real(machine_id, finish=finish)

    monkeypatch.setattr(harness.record, "finish_machine", finish_machine)
    async with harness.running() as manager:
        harness.engine.end(await harness.started(manager), message="200 done")
        await eventually(lambda: any(note.name == "machine.step-failed" for note in harness.notes))
        assert harness.ends("uuid-1") == []
        failing[0] = False
        ended = await harness.ended()
    assert ended.outcome.kind is Kind.OK


async def test_a_fault_that_lasts_is_complained_of_once(harness):
    async with harness.running() as manager:
        machine_id = await harness.started(manager)
        harness.engine.end(machine_id, message="200 done")
        await eventually(lambda: manager.live() == [] and not harness.engine.objects)
        harness.engine.forget_fails = "device or resource busy"
        harness.engine.objects[machine_id] = ToyObject(_leftover(machine_id), None)
        looks = harness.engine.looks
        await eventually(lambda: harness.engine.looks > looks + 5)
    complaints = [note for note in harness.notes if note.name == "machine.step-failed"]
    assert [note.fields["error"] for note in complaints] == ["device or resource busy"]


async def test_an_object_that_cannot_be_read_is_told_of_every_ten_minutes(harness, monkeypatch):
    async def fail(*_args):
        raise ValueError("odd labels")

    def told():
        return [note.fields["why"] for note in harness.notes if note.name == "machine.unread"]

    monkeypatch.setattr(reconcile, "machine_of_object", fail)
    harness.engine.objects["1_t_00"] = ToyObject(_leftover("1_t_00"), None)
    async with harness.running():
        looks = harness.engine.looks
        with structlog.testing.capture_logs() as lines:
            await eventually(lambda: harness.engine.looks > looks + 5)
        assert told() == ["ValueError: odd labels"]
        assert ("machine.unread", "debug") in [(line["event"], line["log_level"]) for line in lines]
        harness.clock.boot += 600
        await eventually(lambda: len(told()) == 2)


async def test_a_console_log_without_end_is_bounded(harness):
    async with harness.running() as manager:
        log = harness.state / "machines" / await harness.started(manager) / "console.log"
        log.write_bytes(b"y" * (directory.LOG_BYTES_MAX + 1))
        await eventually(lambda: not directory.is_log_too_long(log))
        assert b"[vacnet: " in log.read_bytes()


async def test_a_pattern_that_makes_no_host_name_is_refused_in_words(harness):
    harness.host = replace(harness.host, machine_name_pattern="{host}")
    async with harness.running() as manager:
        manager.start(harness.request())
        await eventually(lambda: harness.events_of("uuid-1") == ["MachineNotMade"])
    assert isinstance(harness.events[0], MachineNotMade)
    assert "machine_name_pattern '{host}'" in harness.events[0].reason


async def test_no_note_carries_the_value_of_an_option(harness):
    secret = structs.replace(PROCESS, user_data_options={"password": "hunter2"})
    harness.sources.body = b"#!/bin/sh\n##user_data_option_password##"
    async with harness.running() as manager:
        machine_id = await harness.started(manager, target=secret)
    home = harness.state / "machines" / machine_id
    assert (home / "user_data").read_bytes() == b"#!/bin/sh\nhunter2"
    row = await harness.record.machine(machine_id)
    assert row is not None
    assert b"hunter2" not in row.spec + (home / "spec.json").read_bytes()
    assert "hunter2" not in repr(harness.notes)


def _leftover(machine_id):
    return MachineStatus(machine_id=machine_id, labels={"vacnet.factory": "wn01.example.org"}, running=False)


async def _let_it_be_looked_at_for(harness, manager, seconds):
    """Move the clock second by second and let the manager look each time."""
    for _ in range(round(seconds)):
        harness.clock.boot += 1.0
        await manager.check()


async def test_waits_double_from_ten_seconds_to_ten_minutes_until_a_success(harness):
    context = harness.new_manager()._context
    assert [context.count_failure("a") for _ in range(8)] == [10, 20, 40, 80, 160, 320, 600, 600]
    assert context.count_failure("b") == 10
    context.clear_failures("a")
    assert context.count_failure("a") == 10


async def test_machines_that_fail_side_by_side_do_not_double_the_wait(harness):
    context = harness.new_manager()._context
    created_at = context.clock.boottime() - 1
    assert [context.count_failure("a", created_at) for _ in range(3)] == [10, 10, 10]
