"""Traces in the Standard Workload Format: which jobs a target gets, and what is said about a wrong file."""

import gzip
import os
import re
import subprocess
from pathlib import Path

import pytest

from tests import wording
from vacnet.config.toml import SourceFile
from vacnet.simulate import trace
from vacnet.simulate.scenario import read_site
from vacnet.simulate.site import Arrival

SCENARIO = """hours = 1
factories.host.processors = 8
targets.one.target_share = 1
payloads.one.trace = "jobs.swf"
"""


def job(submitted, seconds=60, processors=1, group=1, requested=-1):
    return f"1 {submitted} -1 {seconds} {processors} -1 -1 {requested} 900 -1 -1 4 {group} -1 -1 12 -1 -1\n"


@pytest.fixture
def read(tmp_path, monkeypatch):
    """Return a function that reads the scenario with a trace and further lines."""
    monkeypatch.chdir(tmp_path)

    def read(content, more=""):
        if content is not None:
            Path("jobs.swf").write_bytes(content.encode() if isinstance(content, str) else content)
        return read_site([SourceFile("site.toml", (SCENARIO + more).encode())])

    return read


def times(reading):
    assert reading.problems == ()
    return {name: [one.at for one in payload.traced] for name, payload in reading.site.payloads.items()}


TEXT = f"; Installation: Genève\n\n{job(30, 78)}  {job(7.5, 0)}"


@pytest.mark.parametrize(
    "content",
    [
        TEXT,
        TEXT.encode("latin-1"),
        TEXT.encode("utf-8-sig"),
        TEXT.replace("\n", "\r\n").replace(" ", "\t"),
        gzip.compress(TEXT.encode()),
        "1 30 -1 78 1 ; only five fields\n2 7.5 -1 0 1",
    ],
    ids=["plain", "latin-1", "bom", "windows", "gzip", "short"],
)
def test_a_trace_is_read_as_users_save_it(read, content):
    assert read(content).site.payloads["one"].traced == (Arrival(30, 1, 78), Arrival(7.5, 1, 0))


def test_only_the_jobs_of_the_run_are_kept_with_times_from_its_start(read):
    assert times(read(job(7199) + job(7200) + job(10799) + job(10800), "trace_from_hour = 2")) == {
        "one": [0, 3599]
    }


def test_unix_times_count_from_the_earliest_job(read):
    assert times(read(job(1_700_000_100) + job(1_700_000_000))) == {"one": [100, 0]}


def test_a_job_goes_to_the_smallest_target_of_its_group_that_holds_it(read):
    more = """
    targets.four = { target_share = 1, min_processors = 4 }
    payloads.four.trace = "../{directory}/jobs.swf"
    targets.theirs = { target_share = 1, min_processors = 8 }
    payloads.theirs = { trace = "jobs.swf", trace_groups = [6, 7], jobs_per_processor = 0.5 }
    """.replace("{directory}", Path.cwd().name)
    jobs = [job(1), job(2, processors=3), job(3, processors=-1, requested=4), job(4, processors=-1)]
    jobs += [job(5, group=7), job(6, group=6, processors=2), job(7, group=6, processors=3)]
    assert times(read("".join(jobs), more)) == {"one": [1, 4], "four": [2, 3], "theirs": [5, 6]}


def test_jobs_that_are_left_out_or_cut_short_are_listed_by_reason(read):
    jobs = (
        job(1, seconds=90000) + job(2, seconds=-1) + job(3, processors=2) + job(4, group=9) + job(5, group=9)
    )
    reading = read(jobs, "payloads.one.trace_groups = [1]")
    assert times(reading) == {"one": [1]}
    wording.check(reading.site.assumed)


def test_a_target_that_gets_no_job_of_its_trace_has_no_endless_work(read):
    site = read(job(1, processors=2)).site
    assert not site.payloads["one"].is_endless
    wording.check(site.assumed)


def test_a_wrong_line_is_named_with_its_number_and_what_to_do(read):
    wrong = (
        "JobID|Submit|Elapsed|AllocCPUS\n",
        job("2026-01-05T10:00:00"),
        job(5, seconds="nan"),
        job(-1),
        "1 " * 3000,
        job(5).encode("utf-16").decode("latin-1"),
    )
    problems = [read("; header\n" + line).problems[0] for line in wrong]
    assert {str(problem.place) for problem in problems} == {"jobs.swf:2"}
    wording.check(problems)


def test_a_trace_that_cannot_be_used_is_named_with_the_line_of_the_scenario(read, monkeypatch):
    monkeypatch.setattr(trace, "JOBS_MAX", 2)
    contents = (None, "; nothing\n", job(7200) + job(36000), job(1) * 3, gzip.compress(job(1).encode())[:-12])
    problems = [read(content).problems[0] for content in contents]
    Path("jobs.swf").unlink()
    os.mkfifo("jobs.swf")
    problems += read(None).problems
    assert {str(problem.place) for problem in problems} == {"site.toml:4"}
    wording.check(problems)


def test_the_page_s_conversion_of_a_slurm_log_gives_a_trace(read):
    page = (Path(__file__).parents[3] / "docs/operating/simulate.md").read_text(encoding="utf-8")
    (program,) = re.findall(r"awk -F'\|' '(.*?)'", page)
    log = "101|1767600000|78|1|500\n102|1767600060|3600|1|501\n"
    made = subprocess.run(("awk", "-F|", program), input=log, text=True, capture_output=True, check=True)
    reading = read(made.stdout, "payloads.one.trace_groups = [501]")
    assert reading.site.payloads["one"].traced == (Arrival(60, 1, 3600),)
