"""A factory and its processes at a shutdown; a script stands in for `systemctl`."""

from __future__ import annotations

import os
import shutil
import signal
from pathlib import Path

import pytest

from tests.integration.factory.test_drain import PATIENCE_SECONDS, ended, finish, running, vacnet
from tests.integration.faults.truth import record_of
from tests.support.toy_cloud import toy_cloud
from tools.space import settings
from tools.space.space import free_ports
from tools.waiting import until
from vacnet.api.answers import DrainOrder
from vacnet.api.conditions import SHUTTING_DOWN
from vacnet.record.store import DATABASE

pytestmark = pytest.mark.medium

FINISHES_ITS_JOB = """#!/bin/sh
trap 'touch "$JOBOUTPUTS/signalled"' TERM
touch "$JOBOUTPUTS/job_started"
while [ ! -e "$JOBOUTPUTS/finish" ]; do sleep 0.1; done
echo "200 done" >"$JOBOUTPUTS/shutdown_message"
"""
IN_A_CLOUD = """
[metadata]
listen = "127.0.0.1:{port}"
url = "http://127.0.0.1:{port}"

[runtimes.openstack]
cloud = "toy"
clouds_file = "{clouds_file}"

[targets.worker]
machine_model = "vm"
root_image = "image:blank"
max_machines_running = 1
"""


@pytest.fixture
def factory(make_space, directory, system_state):
    (directory / "work").write_text(FINISHES_ITS_JOB)
    return make_space(1).members[0]


@pytest.fixture
def cloud(tmp_path):
    with toy_cloud(tmp_path) as made:
        yield made


def start_job(factory, grace_seconds):
    settings.add(
        factory, "z", f"[targets.worker]\nmax_machines_running = 1\ngrace_seconds = {grace_seconds}\n"
    )
    factory.start()
    until(lambda: any(one.proven for one in running(factory)), PATIENCE_SECONDS, "a job has begun")
    return running(factory)[0]


def was_signalled(machine):
    return Path(machine.directory, "joboutputs/signalled").exists()


def wait_for_exit(factory):
    until(lambda: not factory.running(), PATIENCE_SECONDS, "the factory has exited")


def recorded_messages(factory):
    return [row.message for row in record_of(factory).rows.values()]


def start_again(factory):
    wait_for_exit(factory)
    factory.start(environment={"NOTIFY_SOCKET": ""})
    until(lambda: vacnet(factory, "machines").returncode == 0, PATIENCE_SECONDS, "the factory answers")


def run_at_shutdown(factory):
    done = vacnet(factory, "run", "--at-shutdown", "--config", str(factory.config))
    assert done.returncode == 0, done.stderr
    return done.stderr


def test_a_job_finishes_and_the_drain_of_the_admin_survives(factory):
    machine = start_job(factory, grace_seconds=600)
    drain = factory.client().drain(DrainOrder(reason="new disk"))
    os.kill(factory.pid, signal.SIGTERM)
    until(lambda: was_signalled(machine), PATIENCE_SECONDS, "the machine has its signal")
    assert factory.client().drain_state().left == (machine.id,)
    finish(machine)
    start_again(factory)
    assert ended(factory) == ["200 done"]
    assert factory.client().drain_state().words == drain.words


def test_the_machines_of_a_crashed_factory_are_stopped_and_no_drain_remains(factory):
    start_job(factory, grace_seconds=1)
    factory.kill()
    run_at_shutdown(factory)
    start_again(factory)
    assert ended(factory) == [f"100 {SHUTTING_DOWN}"]
    assert not factory.client().drain_state().draining


def test_no_machine_is_signalled_while_the_host_stays_up(factory, system_state):
    system_state.write_text("degraded")
    machine = start_job(factory, grace_seconds=1)
    factory.stop()
    run_at_shutdown(factory)
    assert not was_signalled(machine)


def test_no_factory_is_run_on_a_host_that_never_had_one(factory):
    assert run_at_shutdown(factory) == ""
    assert not (factory.state / DATABASE).exists()


@pytest.mark.skipif(os.geteuid() != 0, reason="needs root")
def test_root_does_not_open_the_record_of_another_users_factory(factory):
    database = factory.state / DATABASE
    database.touch()
    shutil.chown(database, "nobody")
    run_at_shutdown(factory)
    assert database.stat().st_size == 0


def test_the_factory_of_a_cloud_stops_nothing(cloud, factory):
    settings.add(factory, "z", IN_A_CLOUD.format(port=free_ports(1)[0], clouds_file=cloud.clouds_file))
    factory.start()
    until(lambda: running(factory), PATIENCE_SECONDS, "a server runs")
    (server_id,) = cloud.servers
    os.kill(factory.pid, signal.SIGTERM)
    wait_for_exit(factory)
    run_at_shutdown(factory)
    assert {one["id"]: one["status"] for one in cloud.servers.values()} == {server_id: "ACTIVE"}
    assert "factory.host-shutdown" not in factory.log.read_text()
