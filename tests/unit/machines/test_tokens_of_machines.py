"""A machine has its target's newest token in a directory of its own, whatever factory looks after it."""

import asyncio
import threading

import pytest
from msgspec import structs
from msgspec.structs import replace

from tests.unit.machines.harness import PROCESS
from tests.unit.machines.metadata_samples import HOST, resident
from tests.unit.machines.samples import killed_before_renaming
from tests.unit.machines.toy_engine import ToyRuntime
from tools.waiting import eventually
from vacnet.config.engines import Model
from vacnet.machines import directory
from vacnet.machines.directory import prepare, remove_credentials, write_token
from vacnet.machines.driver import UnavailableError
from vacnet.machines.metadata_pages import MachineMetadata
from vacnet.machines.metadata_router import Request, SessionTokens, respond
from vacnet.machines.steps import Steps

WITH_TOKEN = structs.replace(PROCESS, token_file="/site/token")  # noqa: S106 (a path)


def _gives(harness, token, away=""):
    async def give(_target):
        if away:
            raise UnavailableError("toy.away", away)
        return token

    harness.sources.token = give


@pytest.mark.medium
async def test_it_is_replaced_also_after_a_restart_and_stays_where_there_is_no_newer(harness):
    _gives(harness, b"first")
    async with harness.running() as manager:
        machine_id = await harness.started(manager, target=WITH_TOKEN)
        token = harness.state / "machines" / machine_id / "credentials" / "token"
        assert (token.read_bytes(), token.stat().st_mode & 0o777) == (b"first", 0o600)
        _gives(harness, b"second")
        await eventually(lambda: token.read_bytes() == b"second")
    _gives(harness, b"third")
    async with harness.running() as manager:
        await eventually(lambda: token.read_bytes() == b"third")
        _gives(harness, b"", "the command hangs")
        await manager.refresh_tokens()
        assert token.read_bytes() == b"third"
    assert not any("third" in str(note) for note in harness.notes)


async def test_it_does_not_outlive_its_machine(harness):
    """The directory is kept for days."""
    _gives(harness, b"secret")
    async with harness.running() as manager:
        machine_id = await harness.started(manager, target=WITH_TOKEN)
        manager.stop("uuid-1", "enough")
        await harness.ended()
        token = harness.state / "machines" / machine_id / "credentials" / "token"
        await eventually(lambda: not token.exists())
        assert token.parent.parent.is_dir()


async def test_a_new_token_that_arrives_after_the_end_is_not_written(harness):
    asked, ended = asyncio.Event(), asyncio.Event()

    async def give_late(_target):
        asked.set()
        await ended.wait()
        return b"second"

    _gives(harness, b"first")
    async with harness.running() as manager:
        machine_id = await harness.started(manager, target=WITH_TOKEN)
        token = harness.state / "machines" / machine_id / "credentials" / "token"
        harness.sources.token = give_late
        refresh = asyncio.create_task(manager.refresh_tokens())
        await asked.wait()
        manager.stop("uuid-1", "enough")
        await eventually(lambda: machine_id not in manager._unfinished_ids())
        ended.set()
        await refresh
    assert not token.exists()


async def test_it_is_not_written_again_while_the_end_is_being_recorded(harness, monkeypatch):
    finish_machine = harness.record.finish_machine

    async def refresh_and_finish(machine_id, *, finish):
        await manager.refresh_tokens()
        return await finish_machine(machine_id, finish=finish)

    monkeypatch.setattr(harness.record, "finish_machine", refresh_and_finish)
    _gives(harness, b"secret")
    async with harness.running() as manager:
        machine_id = await harness.started(manager, target=WITH_TOKEN)
        harness.engine.vanish(machine_id)
        await harness.ended()
    assert not (harness.state / "machines" / machine_id / "credentials" / "token").exists()


@pytest.mark.medium
async def test_its_removal_waits_for_a_write_in_progress(harness, monkeypatch):
    writing, may_finish = threading.Event(), threading.Event()

    def write_slowly(spec, token):
        writing.set()
        may_finish.wait()
        write_token(spec, token)

    _gives(harness, b"secret")
    async with harness.running() as manager:
        machine_id = await harness.started(manager, target=WITH_TOKEN)
        (worker,) = manager._workers
        monkeypatch.setattr(directory, "write_token", write_slowly)
        refresh = asyncio.create_task(manager.refresh_tokens())
        await eventually(writing.is_set)
        removal = asyncio.create_task(worker.steps.credentials_remove())
        await asyncio.wait([removal], timeout=0.2)  # time for a removal that wrongly does not wait
        may_finish.set()
        await asyncio.gather(refresh, removal)
    assert not (harness.state / "machines" / machine_id / "credentials" / "token").exists()


async def test_the_next_factory_does_not_write_it_for_an_ended_machine_on_the_engine(harness, monkeypatch):
    engine_forget, had_token = Steps.engine_forget, []

    async def refresh_and_forget(steps):
        await steps.refresh_token()
        had_token.append(token.exists())
        await engine_forget(steps)

    _gives(harness, b"secret")
    harness.engine.forget_fails = "device or resource busy"
    async with harness.running() as manager:
        machine_id = await harness.started(manager, target=WITH_TOKEN)
        token = harness.state / "machines" / machine_id / "credentials" / "token"
        manager.stop("uuid-1", "enough")
        await harness.ended()
        await eventually(lambda: not token.exists())
    monkeypatch.setattr(Steps, "engine_forget", refresh_and_forget)
    async with harness.running():
        await eventually(lambda: had_token)
    assert not any(had_token)


def test_a_copy_that_a_killed_factory_was_writing_is_removed_too(tmp_path):
    spec = replace(resident(tmp_path).spec, target=WITH_TOKEN)
    prepare(spec, HOST, None, b"first")
    with killed_before_renaming():
        write_token(spec, b"second")
    assert len(list((spec.directory / "credentials").iterdir())) == 2
    (spec.directory / "credentials" / ".abcd1234.unfinished").write_text("of an older version")
    remove_credentials(spec)
    assert list((spec.directory / "credentials").iterdir()) == []


async def test_it_is_removed_before_the_engine_forgets_the_machine(harness):
    """After a kill, the next factory finishes a removal only if the engine still lists the machine."""
    had_token = []

    class Watching(ToyRuntime):
        async def remove(self, machine_id):
            had_token.append((harness.state / "machines" / machine_id / "credentials" / "token").exists())
            await super().remove(machine_id)

    _gives(harness, b"secret")
    async with harness.running(harness.new_manager(drivers=[Watching(harness.engine)])) as manager:
        await harness.started(manager, target=WITH_TOKEN)
        manager.stop("uuid-1", "enough")
        await eventually(lambda: had_token)
    assert not any(had_token)


async def test_a_token_that_cannot_be_removed_does_not_keep_the_machine_on_its_engine(harness):
    _gives(harness, b"secret")
    async with harness.running() as manager:
        machine_id = await harness.started(manager, target=WITH_TOKEN)
        token = harness.state / "machines" / machine_id / "credentials" / "token"
        token.unlink()
        token.mkdir()
        manager.stop("uuid-1", "enough")
        await eventually(lambda: machine_id not in harness.engine.objects)
    assert token.exists()


def test_user_data_with_the_key_of_a_proxy_does_not_outlive_its_machine_either(tmp_path):
    for needs_proxy in (True, False):
        target = replace(PROCESS, user_data="/site/job", user_data_proxy=needs_proxy)
        (tmp_path / str(needs_proxy)).mkdir()
        spec = replace(resident(tmp_path / str(needs_proxy)).spec, target=target)
        prepare(spec, HOST, b"#!/bin/sh\n")
        remove_credentials(spec)
        assert (spec.directory / "user_data").exists() is not needs_proxy


async def test_without_a_token_there_is_no_machine(harness):
    _gives(harness, b"", "the token expired")
    async with harness.running() as manager:
        manager.start(harness.request(target=WITH_TOKEN))
        await eventually(lambda: "MachineNotMade" in harness.events_of("uuid-1"))
    assert list((harness.state / "machines").glob("*")) == []


def _asked(machine, path="/credentials/token", base=""):
    answer = respond(Request("GET", path), MachineMetadata(machine, base=base), SessionTokens(b""), 0.0)
    return answer.status, answer.body


def test_a_virtual_machine_asks_for_it(tmp_path):
    machine = resident(tmp_path, user_data=b"curl http://169.254.169.253/credentials/token")
    assert _asked(machine)[0] == 404
    prepare(machine.spec, HOST, b"curl http://169.254.169.253/credentials/token", b"first")
    assert _asked(machine) == (200, b"first")
    write_token(machine.spec, b"second")
    assert _asked(machine) == (200, b"second")
    base = "http://169.254.169.254:4711/uuid"
    assert _asked(machine, "/user-data", base) == (200, f"curl {base}/credentials/token".encode())


def test_in_a_container_any_user_may_read_it_and_nobody_else_on_the_host(tmp_path):
    spec = replace(resident(tmp_path).spec, target=structs.replace(WITH_TOKEN, machine_model=Model.DOCKER))
    prepare(spec, HOST, None, b"token")
    assert (spec.directory / "credentials" / "token").stat().st_mode & 0o777 == 0o644
    assert spec.directory.stat().st_mode & 0o077 == 0
