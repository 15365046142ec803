"""The HTCondor example, with a real pool and real factories, in a network name space of their own."""

from __future__ import annotations

import os
import re
import subprocess
import time

import pytest

from tests.integration.examples.htcondor_pool import HTCondor
from tests.integration.examples.jobs import Jobs
from vacnet.api.answers import DrainOrder

pytestmark = [pytest.mark.slow, pytest.mark.engine("htcondor")]


@pytest.fixture
def pool(site):
    return HTCondor(site)


@pytest.fixture
def jobs(site, pool):
    return Jobs(site)


def _submit(pool, jobs, *lines):
    job = jobs.new()
    pool.submit(job.command, *lines)
    return job


def _on_host(site, script):
    variables = {"PATH": os.environ["PATH"], "VACNET_MACHINE": "gone", "VACNET_FACTORY": "host"}
    words = [site.directory / "htcondor" / script]
    return subprocess.run(words, env=variables, capture_output=True, text=True, check=False)


def _without_count(pool):
    return re.sub(r"(work_command|jobs_per_processor) = .*", "", pool.settings)


def test_jobs_share_one_slot_that_is_no_larger_than_they_need(site, pool, jobs):
    made = [_submit(pool, jobs), _submit(pool, jobs, "request_cpus=2")]
    pool.submit("true", "hold=true")
    site.wait(lambda: _on_host(site, "waiting").stdout == "3\n", "the idle jobs are counted")
    site.start(pool.settings, processors=8)
    site.wait(lambda: all(job.starts for job in made), "both jobs run")
    assert [one.processors for one in site.machines()] == [3]
    assert pool.slots("TotalSlotCpus") == ["3"]
    jobs.let_end()
    site.wait(site.codes, "the machine ends")
    assert (site.codes(), pool.slots("Name")) == (["290"], [])
    assert [(len(job.starts), len(job.ends)) for job in made] == [(1, 1)] * 2


def test_the_job_of_a_stopped_machine_runs_again(site, pool, jobs):
    job = _submit(pool, jobs)
    site.start(pool.settings)
    site.wait(lambda: job.starts, "the job runs")
    idle = ("condor_status", "-submitters", "-af", "IdleJobs")
    site.wait(lambda: pool.run(*idle) == "0\n", "the negotiator no longer expects a job")
    site.stop(site.machines()[0])
    site.wait(lambda: job.starts[1:], "the job runs again")
    assert site.codes() == ["100"]


def test_only_the_slots_of_a_killed_machine_are_withdrawn_and_the_next_job_starts(site, pool, jobs):
    made = [_submit(pool, jobs, "request_cpus=2", "job_lease_duration=20") for _ in range(2)]
    site.start(pool.settings, factories=2, processors=2)
    site.wait(lambda: all(job.starts for job in made), "both jobs run")
    killed, other = site.machines()
    site.kill(killed)

    def is_known(machine):
        names = pool.run("condor_status", "-any", "-af", "Name")
        return f"{machine.id}@{machine.factory}" in names

    site.wait(lambda: not is_known(killed), "its slots are gone")
    assert is_known(other)
    after = _submit(pool, jobs)
    after.may_end.set()
    site.wait(lambda: after.ends, "the next job is done")
    site.wait(lambda: sum(len(job.starts) for job in made) == 3, "the lease ends, and the job runs again")


def test_a_node_with_an_earlier_shutdowntime_ends_its_job_and_begins_no_other(site, pool, jobs):
    first = _submit(pool, jobs)
    site.start(pool.settings)
    site.wait(lambda: first.starts, "the job runs")
    site.factories[0].client().drain(DrainOrder(reason="a test", by=time.time() + 1000))
    site.wait(lambda: pool.slots("Start") == ["false"], "the slot refuses jobs")
    second = _submit(pool, jobs)
    site.wait(lambda: "no match" in pool.run("condor_q", "-af", "LastRejMatchReason"), "one is refused")
    jobs.let_end()
    site.wait(site.codes, "the machine ends")
    assert (site.codes(), len(first.ends), second.starts) == (["200"], 1, [])


def test_a_node_that_gets_no_job_reports_no_work(site, pool):
    pool.submit("true", "request_cpus=5")
    site.start(pool.settings)
    site.wait(site.codes, "a machine ends")
    assert site.codes()[0] == "300"


def test_a_spare_node_outwaits_its_patience_and_takes_the_next_job(site, pool, jobs):
    site.start(pool.settings + "spare_machines = 1\n", processors=2)
    site.wait(lambda: pool.slots("Name"), "a node waits")
    site.wait(lambda: time.time() > site.machines()[0].created + 30, "its patience is over")
    job = _submit(pool, jobs)
    job.may_end.set()
    site.wait(site.codes, "the machine ends")
    assert (site.codes()[0], len(job.ends)) == ("290", 1)


def test_a_refused_token_is_a_fault_for_the_node_and_for_the_commands_of_the_host(site, pool):
    assert [_on_host(site, script).returncode for script in ("waiting", "withdraw")] == [0, 0]
    pool.token.write_text(pool.token.read_text().rpartition(".")[0] + ".AAAA\n")
    assert 0 not in [_on_host(site, script).returncode for script in ("waiting", "withdraw")]
    site.start(_without_count(pool))
    site.wait(site.codes, "a machine ends")
    assert site.codes()[0] == "700"
