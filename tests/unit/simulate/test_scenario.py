"""A scenario that is wrong: each mistake is reported once, with file, line, value and what was expected."""

from __future__ import annotations

import pytest

from tests import wording
from vacnet.config.model import Proof
from vacnet.config.toml import SourceFile
from vacnet.simulate.scenario import read_site
from vacnet.simulate.site import Payload, Periods

GOOD = """
hours = 2
[factories.node]
count = 3
processors = 8
memory_per_processor = "4 GiB"
benchmark = { HS06 = 12.5 }
[targets.one]
target_share = 2
min_processors = 4
proof = "job_started"
root_image = "docker://registry.example.org/one:1"
machine_model = "docker"
[payloads.one]
empty_hours = [[0.5, 1]]
jobs = [[0, 20], [1, 5]]
[target_shares]
one = [[1.5, 4], [1, 3]]
[network]
loss = 0.05
delay_seconds = [0.01, 0.2]
"""


def test_a_scenario_says_factories_targets_payloads_and_network():
    site = read_site([SourceFile("good.toml", GOOD.encode())]).site
    assert site is not None
    assert (site.name, site.factories, site.processors, site.seconds) == ("good.toml", 3, 24, 7200)
    assert site.hosts[0].memory_bytes_per_processor == 4 << 30
    assert site.hosts[0].benchmark_per_processor == 12.5
    assert (site.targets[0].max_processors, site.targets[0].proof) == (4, Proof.JOB_STARTED)
    assert site.payloads["one"] == Payload(empty_hours=Periods(((0.5, 1.0),)), jobs=((0.0, 20.0), (1.0, 5.0)))
    assert [site.targets_at(hour * 3600)[0].target_share for hour in (0, 0.9, 1, 1.6)] == [2, 2, 3, 4]
    assert site.share_changes == (3600, 5400)
    assert (site.network.loss, site.network.delay_seconds) == (0.05, (0.01, 0.2))


def problem_after(was, becomes):
    reading = read_site([SourceFile("bad.toml", GOOD.replace(was, becomes).encode())])
    assert reading.site is None
    (problem,) = reading.problems
    return problem


@pytest.mark.parametrize(
    ("was", "becomes", "line", "key", "code"),
    [
        ("count = 3", "count = 0", 4, "factories.node.count", "value.invalid"),
        ("count = 3", "cuont = 3", 4, "factories.node.cuont", "key.unknown"),
        ("target_share = 2", 'target_share = "2"', 9, "targets.one.target_share", "value.has-quotes"),
        ("proof =", "max_processors = 2\nproof =", 11, "targets.one.max_processors", "target.max-below-min"),
        ("one = [[1.5", "on = [[1.5", 18, "target_shares.on", "key.unknown"),
        ("[payloads.one]", "[payloads.on]", 14, "payloads.on", "key.unknown"),
        ("loss = 0.05", "loss = 5", 20, "network.loss", "value.invalid"),
        ("hours = 2", "hours = ", 2, "", "toml.syntax"),
        ("[factories.node]", "[factories]\nnode = 3\n[factories.b]", 4, "factories.node", "key.misplaced"),
        ("[network]", "[netwrok]", 19, "netwrok", "key.unknown"),
    ],
)
def test_a_mistake_is_reported_as_in_settings(was, becomes, line, key, code):
    problem = problem_after(was, becomes)
    assert (str(problem.place), problem.key, problem.code) == (f"bad.toml:{line}", key, code)


@pytest.mark.parametrize(("was", "becomes"), [("[payloads.one]", "[payloads.on]"), ("one = [[", "on = [[")])
def test_a_misspelt_target_gets_a_suggestion(was, becomes):
    assert "`one`" in str(problem_after(was, becomes))


def test_mistakes_that_only_scenarios_can_have():
    problems = [
        problem_after("processors = 8", ""),
        problem_after("[targets.one]", "[factories.b]\ncount = 2000\nprocessors = 1\n[targets.one]"),
        problem_after("target_share = 2", "target_share = 0"),
        problem_after("[[0.5, 1]]", "[[1, 0.5]]"),
        problem_after("[[0, 20], [1, 5]]", "[20]"),
        problem_after("[[1.5, 4], [1, 3]]", "3"),
        problem_after("[0.01, 0.2]", "[0.2, 0.01]"),
    ]
    assert [problem.place.line for problem in problems] == [3, 3, 8, 15, 16, 18, 21]
    wording.check(problems)


def test_mistakes_in_jobs_and_outages():
    problems = [
        problem_after("jobs = [[0, 20], [1, 5]]", written)
        for written in (
            "jobs_per_hour = 1e6",
            "jobs_per_hour = [60]",
            "boot_seconds = [90, 30]",
            "trace_groups = [2]",
            'trace = "a.swf"\ntrace_groups = ["atlas"]',
            "[factories.b]\nprocessors = 1\ndown_hours = [2, 3]",
        )
    ]
    assert [problem.place.line for problem in problems] == [16, 16, 16, 16, 17, 18]
    wording.check(problems)


def test_mistakes_in_what_pilots_do():
    problems = [
        problem_after("jobs = [[0, 20], [1, 5]]", written)
        for written in (
            "ask_again_seconds = 60",
            "ask_again_seconds = 0",
            "benchmark_seconds = -1",
            "spinning_part = 5",
            "measures_cpu = false",
        )
    ]
    assert [problem.place.line for problem in problems] == [16] * 5
    wording.check(problems)


def test_nothing_at_all_lacks_factories_and_targets():
    reading = read_site([SourceFile("empty.toml", b"")])
    assert [problem.key for problem in reading.problems] == ["factories", "targets"]
    wording.check(reading.problems)


def test_a_change_on_top_is_told_by_its_own_name():
    files = [SourceFile("good.toml", GOOD.encode()), SourceFile("--set", b"targets.one.target_share = -1\n")]
    (problem,) = read_site(files).problems
    assert (str(problem.place), problem.key) == ("--set:1", "targets.one.target_share")


def test_a_misplaced_key_is_sent_to_a_section_of_scenarios():
    wording.check(str(problem_after("hours = 2", "overflow_after_seconds = 5")))


@pytest.mark.parametrize(("seconds", "notes"), [(0, 0), (300, 1)])
def test_a_limit_on_finding_work_is_named_as_not_simulated(seconds, notes):
    text = f"""
        factories.wn = {{ count = 1, processors = 4 }}
        targets.pilot = {{ target_share = 1, proof = "job_started", find_work_seconds = {seconds} }}
    """
    assert len(read_site([SourceFile("site.toml", text.encode())]).site.assumed) == notes
