"""Every question to a queue is answered, and failures are told without flooding the log."""

import asyncio

import pytest

from tests import wording
from vacnet.agent.events import AskQueue
from vacnet.config.model import Target
from vacnet.config.sections import FetchSettings
from vacnet.factory.health.warnings import Warnings
from vacnet.factory.queues import QUIET_SECONDS, QueueAsker


class Queue:
    """A queue whose command prints a file, and the asker of a factory."""

    def __init__(self, file):
        self.file, self.now, self.events = file, 0.0, []
        self.commands = {"t": f"/bin/cat {file}", "other": "/bin/echo 1"}
        self.answers = asyncio.Queue()
        self.warnings = Warnings(lambda event: self.events.append(event.name))
        self.asker = QueueAsker(
            lambda: self.commands, FetchSettings, self.answers.put_nowait, self.warnings, lambda: self.now
        )

    async def ask(self, printed, name="t", after=5.0):
        self.now += after
        self.file.write_text(printed)
        self.asker.ask(AskQueue(Target(name=name, work_command=self.commands[name])))
        (answer,) = (await self.answers.get()).events
        assert answer.target == name
        return answer.waiting


@pytest.fixture
async def queue(tmp_path):
    made = Queue(tmp_path / "jobs")
    task = asyncio.create_task(made.asker.run())
    yield made
    task.cancel()
    await asyncio.wait([task])


async def test_a_failure_is_told_once_however_its_words_vary_and_so_is_its_end(queue):
    assert [await queue.ask(f"error {number}") for number in range(5)] == [None] * 5
    assert [problem.code for problem in queue.warnings.about("queues")] == ["queue.no-number"]
    assert await queue.ask("4") == 4
    assert (queue.events, queue.asker.failure_counts) == (["queues.bad", "queues.good"], {"t": 5})


async def test_a_lasting_failure_gets_its_new_cause_after_a_while(queue):
    await queue.ask("one cause")
    await queue.ask("another", after=QUIET_SECONDS)
    assert queue.events == ["queues.bad", "queues.bad"]


async def test_another_kind_of_failure_is_told_within_a_minute(queue):
    await queue.ask("error")
    queue.file = queue.file.rename(queue.file.with_name("elsewhere"))
    await queue.ask("", after=55)
    assert [problem.code for problem in queue.warnings.about("queues")] == ["queue.command-failed"]


async def test_the_warning_of_a_second_outage_ends_with_it(queue):
    for printed in ("error", "1") * 2:
        await queue.ask(printed, after=20)
    assert queue.warnings.about("queues") == ()


async def test_the_warning_of_a_command_that_keeps_failing_now_and_then_stays_and_says_so(queue):
    for printed in ("error", "1") * 10:
        await queue.ask(printed)
    assert queue.events == ["queues.bad", "queues.good"] * 2 + ["queues.bad"]
    (problem,) = queue.warnings.about("queues")
    assert problem.code == "queue.keeps-failing"
    wording.check(problem)
    await queue.ask("1", after=55)
    assert queue.warnings.about("queues") == ()


async def test_the_warning_ends_with_the_command(queue):
    await queue.ask("error")
    del queue.commands["t"]
    await queue.ask("", "other")
    assert queue.warnings.about("queues") == ()


async def test_a_command_that_hangs_delays_no_other_target(queue):
    queue.asker.ask(AskQueue(Target(name="t", work_command="/bin/sleep 600")))
    assert await queue.ask("", "other") == 1
