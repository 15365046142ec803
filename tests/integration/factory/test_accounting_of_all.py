"""The report of three real factories is the sum of the files that they wrote for APEL."""

import json
import os
import secrets
import signal
import socket
from collections import Counter
from random import Random

import pytest

from tests.integration.factory.test_accounting import PATIENCE_SECONDS, records, run
from tools.space import settings
from tools.waiting import until
from vacnet.api.answers import DrainOrder
from vacnet.gossip.messages import Topic
from vacnet.gossip.observer import QueryClient
from vacnet.gossip.security import KeyRing

pytestmark = pytest.mark.slow

WORK = """\
#!/bin/sh
touch "$JOBOUTPUTS/job_started"
sleep 2
echo "200 done" >"$JOBOUTPUTS/shutdown_message"
"""
TARGET = """
[targets.{name}]
target_share = {share}
machine_model = "process"
user_data = "{work}"
backoff_seconds = 1
max_machines_per_factory = 1
memory_per_processor = "64 MiB"
"""
SHARES = {"atlas": 0.75, "lhcb": 0.25}
BENCHMARKS = ("{ HEPscore23 = 17.23456789 }", "{ HS06 = 11 }", "{}")
ASK = ("accounting", "--space", "--since", "1d")


@pytest.fixture
def fragment(directory):
    (work := directory / "work").write_text(WORK)
    targets = (TARGET.format(name=name, share=share, work=work) for name, share in SHARES.items())
    return f'[accounting]\nspool = "{directory}/spool"\n' + "".join(targets)


def work_and_export(member, spool):
    client = member.client()

    def ended():
        return next(client.accounting(0, 1 << 40)).machines

    def exported():
        os.kill(member.pid, signal.SIGHUP)  # reads the settings and writes what is new
        return sum(job["LocalUserId"] == member.name for job in records(spool)[0]) == len(ended())

    until(lambda: {one.target for one in ended()} == set(SHARES), PATIENCE_SECONDS, "both targets have run")
    client.drain(DrainOrder(reason="enough"))
    until(lambda: not client.machines().machines, PATIENCE_SECONDS, "all have ended")
    until(exported, PATIENCE_SECONDS, "all are exported")


def check_report(member, jobs, missing):
    sums = {name: Counter(promised=share) for name, share in SHARES.items()}
    for job in (job for job in jobs if job["LocalUserId"] not in missing):
        seconds = int(job["WallDuration"]) * int(job["Processors"])
        sums[job["Queue"]].update(
            machines=1,
            wall_seconds=int(job["WallDuration"]),
            cpu_seconds=int(job["CpuDuration"]),
            processor_seconds=seconds,
            score_seconds=seconds * float(job["ServiceLevel"]),
        )
    whole = sum(one["score_seconds"] for one in sums.values())
    report = json.loads(run(member, *ASK, "--json"))
    assert report["sums"] == [
        pytest.approx({**one, "name": name, "part": one["score_seconds"] / whole}, abs=1e-9)
        for name, one in sums.items()
    ]
    assert (report["complete"], report["missing"]) == (not missing, missing)
    return report


def by_id(jobs):
    return sorted(jobs, key=lambda job: job["LocalJobId"])


def test_the_report_agrees_with_the_files_and_names_who_is_missing(directory, make_space, monkeypatch):
    monkeypatch.setenv("TZ", "JST-9")
    space = make_space(3)
    first, second, third = space.members
    for member, benchmark in zip(space.members, BENCHMARKS, strict=True):
        settings.add(member, "benchmark", f"[factory]\nbenchmark = {benchmark}\n")
    space.start()
    for member in space.members:
        work_and_export(member, directory / "spool")
    jobs, _ = records(directory / "spool")

    for member in space.members:
        assert check_report(member, jobs, {})["without_benchmark"] == [third.name]
    run(second, *ASK, "--format", "apel", "--spool", directory / "again")
    assert by_id(records(directory / "again")[0]) == by_id(jobs)
    printed = run(second, *ASK, "--format", "apel-0.4")
    assert (printed.count("job-message"), printed.count("%%")) == (1, len(jobs))
    audited = json.loads(run(second, *ASK, "lhcb", "--format", "auditor"))
    assert len(audited) == sum(job["Queue"] == "lhcb" for job in jobs)
    assert json.loads(run(first, *ASK[:2], "--since=2025-11-01", "--json"))["since"] % 86_400 == 0

    third.stop()
    until(lambda: first.live() == 2, PATIENCE_SECONDS, "the third has departed")
    check_report(first, jobs, {third.name: "remote.departed"})
    second.kill()
    until(lambda: first.live() == 1, PATIENCE_SECONDS, "the second is silent")
    check_report(first, jobs, {third.name: "remote.departed", second.name: "remote.silent"})


def test_an_observe_key_does_not_read_the_accounting(make_space):
    space = make_space(1)
    (member,) = space.members
    keys = {"member": settings.read_key(member.config), "observe": secrets.token_bytes(32)}
    (member.config / "space.key").write_text("".join(f"{role} {key.hex()}\n" for role, key in keys.items()))
    space.start()
    for key in KeyRing(list(keys.items()), space.name).keys:
        query = QueryClient(key, Topic.ACCOUNTING, ("127.0.0.1", member.port), Random(1), 0)
        query.after = "?sums 0 1 0"
        query.wake(0)
        (datagram,) = query.drain()
        with socket.socket(socket.AF_INET, socket.SOCK_DGRAM) as udp:
            udp.settimeout(PATIENCE_SECONDS)
            udp.sendto(datagram.data, datagram.address)
            query.receive(udp.recv(1 << 16), 0)
        assert bool(query.details) == (key.role == "member")
