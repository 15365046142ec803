"""The demo's audit: each way in which records, queue and promises can disagree is found and said."""

from dataclasses import replace
from pathlib import Path

import pytest

from tools.demo.story import WORKER
from tools.demo.summary import Machine, Records, Workers, disagreements, read, summary, verdict

WORKED = Machine(
    factory="factory1.demo.example",
    uuid="a",
    target=WORKER,
    state="ended",
    outcome="ok",
    code=200,
    text="",
    cpu_seconds=1.5,
    created=100.0,
    lifetime_seconds=8.0,
    window_number=0,
    window_opener="",
    ticket=0,
)
IN_VAIN = replace(WORKED, uuid="b", outcome="nowork", code=300, created=120.0, window_number=1)
WORKERS = Workers(frozenset({"a"}), frozenset({"a", "b"}))


def _records(*machines: Machine) -> Records:
    return Records(("factory1.demo.example",), machines, frozenset(machine.uuid for machine in machines))


def test_records_that_agree_with_the_queue_have_no_disagreement() -> None:
    assert disagreements(_records(WORKED, IN_VAIN), WORKER, WORKERS) == []


@pytest.mark.parametrize(
    ("records", "workers", "words"),
    [
        (_records(IN_VAIN), WORKERS, "0 machines ended ok, 1 got work"),
        (_records(WORKED), WORKERS, "0 machines ended without work, 1 were turned away"),
        (_records(WORKED, IN_VAIN), Workers(frozenset({"c"}), frozenset({"b"})), "2 only one of both"),
        (
            _records(replace(WORKED, state="running", outcome=""), IN_VAIN),
            WORKERS,
            "1 machines have no outcome",
        ),
        (
            replace(_records(WORKED, IN_VAIN), accounted=frozenset("a")),
            WORKERS,
            "2 machines in the records, 1",
        ),
        (_records(WORKED, WORKED, IN_VAIN), WORKERS, "a machine is in two records"),
        (
            _records(WORKED, replace(IN_VAIN, created=107.9, window_number=0)),
            WORKERS,
            "window 0 of demo-mandelbrot was probed by two machines at once",
        ),
    ],
)
def test_each_disagreement_is_said_and_spoils_the_summary(
    records: Records, workers: Workers, words: str
) -> None:
    found = disagreements(records, WORKER, workers)
    assert any(words in line for line in found), found
    lines, agree = verdict(records, workers, "")
    assert not agree
    assert any(line.startswith("DISAGREES") and words in line for line in lines)


def test_a_probe_that_gave_its_ticket_back_may_be_followed_by_another_of_the_same_window() -> None:
    broken = replace(WORKED, target="demo-faulty", uuid="c", outcome="error", lifetime_seconds=1.0)
    next_one = replace(broken, uuid="d", outcome="ok", created=102.0)
    records = _records(WORKED, IN_VAIN, broken, next_one)
    assert disagreements(records, WORKER, WORKERS) == []
    lines = summary(records, WORKERS, "1 of 2 tiles done")
    assert any(line.startswith("demo-faulty: 1 window,") and "(2 in all" in line for line in lines)


def test_a_machine_that_was_ended_in_mid_work_is_told_and_spoils_nothing() -> None:
    broken = replace(WORKED, outcome="error", code=700, text="heartbeat file not updated")
    lines = summary(_records(broken, IN_VAIN), WORKERS, "1 of 2 tiles done")
    assert verdict(_records(broken, IN_VAIN), WORKERS, "")[1]
    told = (
        'demo-mandelbrot failed 1 time on factory1.demo.example ("700 heartbeat file not updated"), and ran'
    )
    assert any(line.startswith(told) for line in lines)


def test_the_summary_counts_by_target_factory_and_outcome() -> None:
    lines = summary(_records(WORKED, IN_VAIN), WORKERS, "1 of 2 tiles done")
    assert " ".join(lines[0].split()) == "target made on factory 1-1 ok no work error neutral CPU s"
    assert " ".join(lines[1].split()) == "demo-mandelbrot 2 2 1 1 0 0 3.0"
    assert "demo-mandelbrot: 2 windows, one probe in each." in lines


def test_what_the_story_could_not_show_spoils_the_verdict() -> None:
    lines, agree = verdict(_records(WORKED, IN_VAIN), WORKERS, "the phase 'growing' was not over after 25 s")
    assert not agree
    assert lines == ["FAILED: the phase 'growing' was not over after 25 s"]


def test_a_factory_stopped_before_it_had_a_record_has_made_nothing(tmp_path: Path) -> None:
    (tmp_path / "begun").mkdir()
    (tmp_path / "begun" / "vacnet.db").touch()
    records = read([("factory1", tmp_path / "none"), ("factory2", tmp_path / "begun")])
    assert records == Records(("factory1", "factory2"), (), frozenset())


def test_a_machine_that_was_ended_with_a_tile_is_no_disagreement_and_is_counted_by_itself() -> None:
    ended = replace(WORKED, uuid="c", outcome="neutral", created=110.0)
    records, workers = _records(WORKED, IN_VAIN, ended), Workers(frozenset("ac"), frozenset("b"))
    assert disagreements(records, WORKER, workers) == []
    lines = summary(records, workers, "1 of 2 tiles done")
    assert "1 of those that got work failed or were ended before they could tell." in lines
