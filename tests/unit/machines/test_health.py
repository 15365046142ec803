"""When a worker counts as healthy, who is told, and what an image's own check may cause."""

import asyncio

import pytest
from msgspec.structs import replace

from tests import wording
from tests.unit.machines.harness import PROCESS
from tests.unit.machines.toy_engine import ToyRuntime
from tools.waiting import eventually
from vacnet.agent.events import AskToLeave
from vacnet.agent.workers.news import WorkerChecked
from vacnet.api.space import WorkerHealth
from vacnet.console.machines import machine_row
from vacnet.drivers.docker.image_check import parse_image_check
from vacnet.machines.driver import CheckResult, ImageCheck, UnavailableError
from vacnet.machines.health import describe_failure
from vacnet.machines.spec import as_stored

UNCHECKED = replace(PROCESS, idle_seconds=60, revision=b"1")
CHECKED = replace(UNCHECKED, worker_health_command=("ping", "$$HOST"))
PASS, FAIL = CheckResult(0, "pong"), CheckResult(1, "no\nanswer\n")
AWAY = UnavailableError("toy.away", "the engine is away")


class CheckingRuntime(ToyRuntime):
    """Each check lasts until the test gives its result."""

    def __init__(self, engine):
        super().__init__(engine)
        self.command, self.result = None, None

    async def run_check(self, _machine_id, command, _seconds):
        self.command, self.result = command, asyncio.get_running_loop().create_future()
        return await self.result

    async def next_check(self):
        await eventually(lambda: self.result is not None and not self.result.done())
        return self.result

    async def answer(self, *results):
        for result in results:
            check = await self.next_check()
            (check.set_exception if isinstance(result, Exception) else check.set_result)(result)
        await self.next_check()


@pytest.fixture
def runtime(harness, monkeypatch):
    monkeypatch.setattr("vacnet.machines.health._pause", lambda *_, **__: 0.0)
    return CheckingRuntime(harness.engine)


@pytest.fixture
async def manager(harness, runtime):
    async with harness.running(harness.new_manager(drivers=[runtime])) as running:
        await harness.started(running, target=CHECKED)
        _follow(running, CHECKED)
        await runtime.next_check()
        yield running


def _follow(manager, target):
    manager.health.follow({target.name: target})


def _told(harness):
    return [event.is_healthy for event in harness.events if isinstance(event, WorkerChecked)]


def _shown(manager):
    (machine,) = manager.live()
    return machine.health, machine.health_output


async def _make_unhealthy(runtime):
    await runtime.answer(PASS, FAIL, FAIL, FAIL)


async def test_three_failures_in_a_row_make_a_worker_unhealthy_and_one_pass_healthy(
    harness, runtime, manager
):
    assert (runtime.command, _shown(manager)) == (["ping", "$HOST"], (WorkerHealth.STARTING, ""))
    await runtime.answer(PASS, FAIL, FAIL, PASS, FAIL, FAIL)
    assert (_told(harness), _shown(manager)) == ([True], (WorkerHealth.HEALTHY, "exit code 1: no answer"))
    await runtime.answer(FAIL, FAIL)
    assert (_told(harness), _shown(manager)[0]) == ([True, False], WorkerHealth.UNHEALTHY)
    wording.check(machine_row(manager.live()[0], 0.0).cells["message"].text)
    await runtime.answer(PASS)
    assert (_told(harness), _shown(manager)) == ([True, False, True], (WorkerHealth.HEALTHY, ""))
    logged = [(one.name, one.fields.get("output")) for one in harness.notes if "healthy" in one.name]
    healthy = ("machine.healthy", None)
    assert logged == [healthy, ("machine.unhealthy", "exit code 1: no answer"), healthy]


async def test_failures_do_not_count_while_a_worker_starts_up(harness, runtime, manager):
    await runtime.answer(*[FAIL] * 5)
    harness.clock.boot += CHECKED.fizzle_seconds
    await runtime.answer(FAIL, FAIL, FAIL)  # the first of them began in time
    assert (_told(harness), _shown(manager)[0]) == ([], WorkerHealth.STARTING)
    await runtime.answer(FAIL)
    assert _told(harness) == [False]


async def test_a_check_that_cannot_be_run_is_unknown(harness, runtime, manager):
    await runtime.answer(PASS, *[AWAY] * 5)
    assert (_told(harness), _shown(manager)) == ([True], ("", ""))
    assert [one.name for one in harness.notes].count("machine.unchecked") == 1


async def test_a_leaving_worker_is_not_checked_but_still_shows_why_it_leaves(runtime, manager):
    await _make_unhealthy(runtime)
    manager.ask_to_leave(AskToLeave("uuid-1", 0.0, "", "it is unhealthy"))
    await eventually(lambda: manager.live()[0].leave_reason)
    _follow(manager, CHECKED)
    await eventually(runtime.result.cancelled)
    assert _shown(manager)[0] == WorkerHealth.UNHEALTHY


async def test_an_edited_command_begins_anew_in_the_same_worker(harness, runtime, manager):
    await _make_unhealthy(runtime)
    edited = replace(CHECKED, worker_health_command=("other",))
    await eventually(lambda: _follow(manager, edited) or runtime.command == ["other"])
    assert (_told(harness), _shown(manager)) == ([True, False, None], (WorkerHealth.STARTING, ""))


@pytest.mark.parametrize(
    "target",
    [UNCHECKED, replace(CHECKED, worker_health_command=("other",), revision=b"2")],
    ids=["removed", "deployed with new code"],
)
async def test_a_command_that_no_longer_applies_takes_its_verdict_back(harness, runtime, manager, target):
    await _make_unhealthy(runtime)
    _follow(manager, target)
    await eventually(runtime.result.cancelled)
    assert (_told(harness), _shown(manager)) == ([True, False, None], ("", ""))


async def test_the_next_factory_checks_an_outdated_worker_whose_command_has_a_password(harness, runtime):
    target = replace(CHECKED, worker_health_command=("ping", "redis://:hunter2@broker"))
    assert "hunter2" not in str(as_stored(target))
    async with harness.running(harness.new_manager(drivers=[runtime])) as manager:
        await harness.started(manager, target=target)
    async with harness.running(harness.new_manager(drivers=[runtime])) as manager:
        _follow(manager, replace(target, revision=b"2"))
        await runtime.answer(PASS)
        assert (runtime.command, _told(harness)) == (list(target.worker_health_command), [True])
    assert runtime.result.cancelled()


async def _image_says(harness, manager, verdict, target=UNCHECKED):
    (found,) = harness.engine.objects.values()
    reported = ImageCheck(verdict, PASS if verdict is WorkerHealth.HEALTHY else FAIL)
    found.seen = replace(found.seen, image_check=reported)
    await eventually(lambda: manager.unfinished()[0].image_check == reported)
    _follow(manager, target)
    return list(manager.health.image_problems())


async def test_an_images_check_warns_only_after_it_has_passed_and_replaces_nobody(harness, runtime):
    async with harness.running() as manager:
        await harness.started(manager, target=UNCHECKED)
        assert await _image_says(harness, manager, WorkerHealth.UNHEALTHY) == []
        wording.check(machine_row(manager.live()[0], 0.0).cells["message"].text)
        assert await _image_says(harness, manager, WorkerHealth.HEALTHY) == []
    async with harness.running(harness.new_manager(drivers=[runtime])) as manager:
        (problem,) = await _image_says(harness, manager, WorkerHealth.UNHEALTHY)
        wording.check(problem)
        assert await _image_says(harness, manager, WorkerHealth.UNHEALTHY, CHECKED) == []
    told = [event for event in harness.events if isinstance(event, WorkerChecked)]
    assert [(one.is_healthy, one.by_image) for one in told] == [(False, True), (True, True), (False, True)]


@pytest.mark.parametrize(
    "state", [{}, {"Health": {"Status": ""}}, {"Health": {"Status": "healthy", "Log": 1}}]
)
def test_a_container_without_a_readable_check_has_none(state):
    assert parse_image_check(state) is None


def test_the_output_of_a_check_is_one_short_line_of_text():
    said = describe_failure(CheckResult(None, "x" * 4000 + "\n\x1b[2J redis://:hunter2@broker\n"))
    assert said.startswith("timed out: ...xxx")
    assert said.endswith(r"x \x1b[2J redis://***@broker")
    assert len(said) < 256
