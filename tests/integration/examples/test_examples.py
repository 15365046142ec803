"""Each example of `conf/examples/` does its work on a real factory, which understands how it ended."""

from __future__ import annotations

import json
import tomllib
from pathlib import Path

import pytest

from tests.integration.examples.conftest import EXAMPLES, Service, StartExample
from tools.space.space import Member
from tools.waiting import until
from vacnet.api.answers import DrainOrder, StopOrder
from vacnet.api.client import ClientError
from vacnet.api.space import MachineState
from vacnet.cli.config.example import examples

PATIENCE_SECONDS = 120.0
NOTICE = "has not been run with a real"
WITH_THE_REAL_PROGRAM = {
    *("batch", "buildbot", "bullmq", "celery", "dask", "dramatiq", "htcondor", "pilot/dirac", "pilot/panda"),
    *("rq", "rq/burst", "sidekiq", "slurm"),
}
"""The examples that the tests of this folder, or of `pilots/`, run with their real programs."""


def _machines(factory: Member) -> tuple[MachineState, ...]:
    try:
        return factory.client().machines(ended=100).machines
    except ClientError:
        assert factory.running(), factory.last_words()
        return ()


def _ended(factory: Member, target: str = "") -> list[MachineState]:
    return [one for one in _machines(factory) if one.outcome and one.target.startswith(target)]


def _wait_for(factory: Member, message: str) -> MachineState:
    def found() -> list[MachineState]:
        return [one for one in _ended(factory) if one.message.startswith(message)]

    until(
        lambda: found() != [], PATIENCE_SECONDS, f"a machine ends with {message!r}:\n{factory.last_words()}"
    )
    return found()[0]


@pytest.mark.medium
def test_the_pilots_do_what_is_in_the_queue_and_say_when_it_is_empty(
    start: StartExample, service: Service, directory: Path
) -> None:
    results = directory / "results"
    results.mkdir()
    results.chmod(0o777)
    service.jobs = [f"echo {n} && sleep 0.2" for n in range(3)]
    factory = start("pilot")
    done = _wait_for(factory, "200 3 payloads done")
    assert (done.kind, done.outcome, done.target) == ("PR", "ok", "example-plain")
    log = Path(done.directory, "console.log").read_text()
    assert "payload 3 done" in log
    assert Path(done.directory, "joboutputs", "heartbeat").exists()


@pytest.mark.medium
def test_a_pilot_without_a_payload_reports_no_work_and_the_target_is_left_alone(
    start: StartExample, service: Service
) -> None:
    factory = start("pilot")
    assert _wait_for(factory, "300 ").outcome == "nowork"
    states = {target.name: target.state for target in factory.client().space().targets}
    assert states["example-plain"] == "back-off"
    assert service.jobs == []


@pytest.mark.medium
def test_a_pilot_that_is_asked_to_end_says_so(start: StartExample, service: Service) -> None:
    service.jobs = ["sleep 600"]
    factory = start("pilot")
    until(
        lambda: any(m.proven and m.state == "running" for m in _machines(factory)),
        PATIENCE_SECONDS,
        "it works",
    )
    machine = next(m for m in _machines(factory) if m.proven)
    factory.client().stop(machine.id, StopOrder(reason="a test"))
    assert _wait_for(factory, "100 asked to end").outcome == "neutral"


@pytest.fixture
def tasks(directory: Path) -> Path:
    made = directory / "tasks"
    for name in ("new", "taken", "done", "failed"):
        (made / name).mkdir(parents=True)
        (made / name).chmod(0o777)
    return made


@pytest.mark.medium
def test_a_batch_of_tasks_is_done_once_each(start: StartExample, tasks: Path) -> None:
    for number in range(20):
        (tasks / "new" / f"task-{number:02d}").write_text(f"echo {number} >>{tasks}/done/log\nsleep 0.1\n")
    (tasks / "new" / "task-bad").write_text("exit 1\n")
    factory = start("batch")
    _wait_for(factory, "290 ")
    until(lambda: all(one.outcome for one in _machines(factory)), PATIENCE_SECONDS, "all machines end")
    log = (tasks / "done" / "log").read_text().split()
    assert sorted(map(int, log)) == list(range(20))
    assert [path.name for path in (tasks / "failed").iterdir()] == ["task-bad"]
    assert list((tasks / "taken").iterdir()) == []


@pytest.mark.medium
def test_a_task_that_is_cut_off_goes_back(start: StartExample, tasks: Path) -> None:
    (tasks / "new" / "long").write_text("sleep 600\n")
    factory = start("batch")
    until(lambda: any(m.proven for m in _machines(factory)), PATIENCE_SECONDS, "it works")
    factory.client().drain(DrainOrder(reason="a test", now=True))
    _wait_for(factory, "100 asked to end, long goes back")
    assert [path.name for path in (tasks / "new").iterdir()] == ["long"]


def test_the_examples_are_what_their_page_names_and_their_files_can_be_read() -> None:
    folders = {path.name for path in EXAMPLES.iterdir() if path.is_dir()}
    page = (EXAMPLES / "README.md").read_text()
    assert {name for name in folders if f"| `{name}` |" in page} == folders
    for path in EXAMPLES.glob("*/vacnet.toml"):
        # Other sections hold for all targets of the host.
        assert set(tomllib.loads(path.read_text())) <= {"targets", "pipes"}
    assert json.loads((EXAMPLES / "pilot" / "example.pipe").read_text())["machinetypes"]


@pytest.mark.parametrize("name", sorted(examples().keys() - WITH_THE_REAL_PROGRAM))
def test_an_example_that_never_ran_with_the_real_program_says_so_at_its_top(name: str) -> None:
    first_lines = examples()[name].read_text().splitlines()[:3]
    assert any(NOTICE in line for line in first_lines)
