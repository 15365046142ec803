"""The example for a directory of jobs: killed machines, spare ones, and folders that it cannot use."""

from __future__ import annotations

import os
import time

import pytest

from tests.integration.examples.jobs import Jobs
from tests.integration.examples.queues import Batch
from vacnet.api.answers import DrainOrder

pytestmark = [pytest.mark.slow, pytest.mark.engine("curl"), pytest.mark.engine("bwrap")]


def machine_with_the_task(site):
    """Two hosts that have just met may both start a machine for one task."""

    def find():
        return next((one for one in site.machines() if one.proven and not one.ended), None)

    site.wait(find, "a machine has the task")
    return find()


def _files(batch):
    return sorted(str(path.relative_to(batch.tasks)) for path in batch.tasks.glob("*/*"))


def test_the_last_task_gets_another_machine_if_its_own_is_killed(site):
    batch, job = Batch(site), Jobs(site).new()
    batch.submit(job.command)
    site.start(batch.settings, factories=2, processors=1)
    site.wait(lambda: job.starts, "the task runs")
    site.kill(machine_with_the_task(site))
    job.may_end.set()
    site.wait(lambda: "290" in site.codes(), "a machine has done it")
    assert (len(job.starts), _files(batch)) == (2, ["done/task-0"])


def test_a_task_that_runs_is_left_to_its_machine(site):
    batch, job = Batch(site), Jobs(site).new()
    batch.submit(job.command)
    site.start(batch.settings, factories=2, processors=1)
    site.wait(lambda: job.starts, "the task runs")
    site.wait(lambda: site.factories[0].client().space().targets[0].waiting == 0, "it is not counted")
    batch.submit("true")
    site.wait(lambda: "290" in site.codes(), "another machine has come and gone")
    assert len(job.starts) == 1


def test_a_task_that_kills_each_machine_fails_after_three(site):
    batch, job = Batch(site), Jobs(site).new()
    job.may_end.set()
    batch.submit(f"{job.command}; kill -KILL $PPID")
    batch.submit("true")
    site.start(batch.settings + "backoff_seconds = 1\n", factories=3, processors=1)
    site.wait(lambda: job.starts[3:] or _files(batch) == ["done/task-1", "failed/task-0"], "it is given up")
    assert len(job.starts) == 3


def test_a_stopped_task_goes_back_only_when_it_is_over_and_overwrites_no_newer_one(site):
    batch = Batch(site)
    book = batch.tasks / "done" / ".book"
    batch.submit(f"trap 'sleep 3; echo over >>{book}; exit' TERM; echo began >>{book}; sleep 600 & wait")
    site.start(batch.settings, factories=2, processors=1)
    site.wait(book.exists, "the task runs")
    site.stop(machine_with_the_task(site))
    site.wait(lambda: book.read_text().count("began") == 2, "it runs again")
    assert book.read_text().split() == ["began", "over", "began"]
    for factory in site.factories:
        factory.client().drain(DrainOrder(reason="test"))
    (batch.tasks / "new" / "task-0").write_text("newer")
    site.wait(lambda: "100" in site.codes(), "the first machine has ended")
    site.stop(machine_with_the_task(site))
    site.wait(lambda: site.codes().count("100") == 2, "it is stopped again")
    assert (batch.tasks / "new" / "task-0").read_text() == "newer"
    assert any((batch.tasks / "taken").glob("task-0.*"))


def test_a_failed_task_is_named_in_the_log_and_ends_its_machine_with_an_error(site):
    batch = Batch(site)
    batch.submit("exit 3")
    batch.submit("true")
    site.start(batch.settings, factories=1, processors=1)
    site.wait(lambda: "290" in site.codes(), "the next machine has done the good task")
    machine = site.machines()[0]
    assert machine.message == "600 task-0 has failed"
    assert b"".join(site.factories[0].client().log(machine.id)) == b"task-0 has failed with exit code 3\n"


def test_a_task_that_signals_its_own_process_group_runs_once(site):
    batch = Batch(site)
    batch.submit("trap 'kill 0' EXIT")
    site.start(batch.settings, processors=1)
    site.wait(site.codes, "a machine ends")
    assert site.codes()[0] == "600"  # its own signal ends it


def test_a_spare_machine_waits_for_a_task_and_its_successor_ends_when_it_is_stopped(site):
    batch = Batch(site)
    site.start(batch.settings + "spare_machines = 1\n", processors=1)
    site.wait(
        lambda: site.machines() and time.time() > site.machines()[0].created + 3, "a machine has looked"
    )
    batch.submit("true")
    site.wait(lambda: [one for one in site.machines()[1:] if one.state == "running"], "another one waits")
    site.stop(site.machines()[1])
    site.wait(lambda: site.codes()[1:], "it ends")
    assert (site.codes()[:2], _files(batch)) == (["290", "100"], ["done/task-0"])


@pytest.mark.parametrize("folder", ["new", "taken", "done", "failed"])
def test_a_folder_that_cannot_be_written_is_a_fault_and_no_task_is_taken(site, folder):
    batch = Batch(site)
    batch.submit("true")
    (batch.tasks / folder).chmod(0o555)
    site.start(batch.settings, processors=1)
    site.wait(site.codes, "a machine ends")
    assert (site.codes()[0], _files(batch)) == ("500", ["new/task-0"])
    assert str(batch.tasks / folder) in site.machines()[0].message


@pytest.mark.skipif(os.geteuid() != 0, reason="only root can run machines as another user")
def test_a_task_that_only_its_owner_may_move_is_a_fault(site):
    batch = Batch(site)
    batch.submit("true")
    (batch.tasks / "new").chmod(0o1777)
    site.start(batch.settings, processors=1)
    site.wait(site.codes, "a machine ends")
    assert site.codes()[0] == "500"
