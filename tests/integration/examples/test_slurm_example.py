"""The Slurm example, with a real Slurm, the example's service and real factories."""

from __future__ import annotations

import fcntl
from pathlib import Path

import pytest

from tests.integration.examples.site import Site
from tests.integration.examples.slurm_server import Slurm

pytestmark = [pytest.mark.slow, pytest.mark.engine("slurm")]


def test_three_factories_become_nodes_of_their_machines_size_until_the_jobs_are_done(site: Site) -> None:
    slurm = Slurm(site, factories=3)
    jobs = [slurm.submit("sleep 20") for _ in range(6)]
    site.start(slurm.settings, factories=3, processors=2)
    site.wait(lambda: len(slurm.nodes()) == 3, "there are three nodes")
    memory = int(Path(site.machines()[0].directory, "jobfeatures", "max_rss_bytes").read_text()) >> 20
    assert slurm.nodes("%N %c %m") == [f"factory{number} 2 {memory}" for number in (1, 2, 3)]
    site.wait(lambda: len(site.codes()) == 3, "the machines end")
    assert (site.codes(), slurm.nodes()) == (["290"] * 3, [])
    assert [(len(slurm.starts(job)), slurm.done(job)) for job in jobs] == [(1, True)] * 6


def test_jobs_that_fit_into_one_node_get_one_machine(site: Site) -> None:
    slurm = Slurm(site, factories=3)
    site.start(slurm.settings, factories=3)  # first: factories that have not met may both serve a job
    jobs = [slurm.submit("sleep 5") for _ in range(2)]
    site.wait(lambda: all(slurm.done(job) for job in jobs), "the jobs are done")
    assert [one.processors for one in site.machines()] == [2]


def test_only_jobs_that_could_run_now_are_counted(site: Site) -> None:
    slurm = Slurm(site)
    waiting = (site.directory / "slurm" / "waiting", "vacnet")
    assert slurm.run(*waiting) == "0"
    held = slurm.submit("sleep 1", "--hold")
    slurm.submit("sleep 1", "--begin=now+1hour")
    slurm.submit("sleep 1", f"--dependency=afterok:{held}")
    slurm.submit("sleep 1", "--array=1-3")
    site.wait(lambda: slurm.run(*waiting) == "3", "only the array is counted")


def test_the_job_of_a_stopped_machine_runs_again(site: Site) -> None:
    slurm = Slurm(site)
    job, once = slurm.submit("sleep 600"), slurm.submit("sleep 600", "--no-requeue")
    site.start(slurm.settings)
    site.wait(lambda: slurm.starts(job) and slurm.starts(once), "the jobs run")
    site.stop(site.machines()[0])
    site.wait(lambda: len(slurm.starts(job)) == 2, "the job runs again")
    assert (site.codes()[0], slurm.state(once)) == ("100", "CANCELLED")


def test_a_node_takes_no_new_job_when_shutdowntime_comes_forward(site: Site) -> None:
    slurm = Slurm(site)
    first = slurm.submit("sleep 15")
    site.start(slurm.settings)
    site.wait(lambda: slurm.starts(first) and site.machines()[0].proven, "the job runs")
    Path(site.machines()[0].directory, "machinefeatures", "shutdowntime").write_text("1")
    site.wait(lambda: slurm.nodes("%T") == ["draining"], "the node drains")
    second = slurm.submit("sleep 0")
    site.wait(lambda: slurm.done(second), "the second job is done")
    assert site.codes()[0] == "200"
    assert (len(slurm.starts(first)), slurm.done(first)) == (1, True)
    assert slurm.starts(second)[0] > slurm.starts(first)[0] + 15


def test_the_job_of_a_killed_machine_runs_again(site: Site) -> None:
    slurm = Slurm(site)
    job = slurm.submit("sleep 600")
    site.start(slurm.settings)
    site.wait(lambda: slurm.starts(job), "the job runs")
    site.kill(site.machines()[0])
    site.wait(lambda: len(slurm.starts(job)) == 2, "the job runs again")


def test_a_service_that_is_stopped_requeues_the_jobs_and_deletes_the_node(site: Site) -> None:
    slurm = Slurm(site)
    job = slurm.submit("sleep 600")
    site.start(slurm.settings)
    site.wait(lambda: slurm.starts(job), "the job runs")
    slurm.services[0].terminate()
    site.wait(site.codes, "the machine ends")
    assert (site.codes()[0], slurm.nodes(), slurm.state(job)) == ("500", [], "PENDING")


def test_a_node_that_gets_no_job_reports_no_work(site: Site) -> None:
    slurm = Slurm(site)
    slurm.submit("true", "--mincpus=3")
    site.start(slurm.settings)
    site.wait(site.codes, "a machine ends")
    assert site.codes()[0] == "300"


def test_the_service_refuses_bad_requests(site: Site) -> None:
    slurm = Slurm(site)
    bad = ["run 0 1000", "run 17 1000", "run 1 99999999", "run 1 1000 Feature=x", "run " + "1" * 100_000]
    with (slurm.requests / "factory1.request").open("w") as request:
        fcntl.flock(request, fcntl.LOCK_EX)
        for count, text in enumerate(bad, start=1):
            Path(request.name).write_text(text)
            site.wait(lambda n=count: slurm.log("factory1").count("\n") >= n, "it answers")  # type: ignore[misc]
    assert [line.split()[0] for line in slurm.log("factory1").splitlines()] == ["refused"] * len(bad)
    assert slurm.nodes() == []
