"""Real workers that start no job for minutes: only those that are really stuck are replaced."""

import json
import signal
import subprocess
import time

import psutil
import pytest

from tests.engines.workers import WORKERS
from tests.integration.queues.applications import Application
from tests.integration.queues.brokers import Redis
from tools.waiting import until

pytestmark = [
    pytest.mark.slow,
    *map(pytest.mark.engine, ("redis", "workers", "bwrap")),
    pytest.mark.timeout(900),
]

HOUR = 3600
TARGET = """
[targets.{name}]
target_share = 1
memory_per_processor = "512 MiB"
min_machines_running = 1
max_machines_running = 1
fizzle_seconds = 90
grace_seconds = 1
command = "{command}"
working_directory = "{app.directory}"
mounts = ["{app.directory}"]
environment = {{ {variables} }}
queue = {{ kind = "{app.kind}", url = "${{BROKER_URL}}" }}
"""
RATE_LIMIT = json.dumps({"task_default_rate_limit": "1/h"})


def target_of(name, app, flags=""):
    variables = ", ".join(f"{key} = {json.dumps(value)}" for key, value in app.environment.items())
    return TARGET.format(name=name, app=app, command=f"{' '.join(app.command)} {flags}", variables=variables)


def run(app, *words):
    program = WORKERS / "bin" / app.kind
    subprocess.run([program, *words], cwd=app.directory, env=app.environment, check=True, capture_output=True)


def warnings(site):
    """Return the code and the remedy of each warning about workers, by target."""
    conditions = site.factories[0].client().health().conditions
    problems = [one.problem for one in conditions if one.name in {"workers", "leaving"}]
    names = {one.target for one in site.machines()}
    return {
        name: found
        for name in names
        if (found := {one.code: one.remedy for one in problems if name in one.text})
    }


def freeze(app):
    workers = (one for one in psutil.process_iter(["cwd", "name"]) if one.info["cwd"] == str(app.directory))
    for worker in [one for one in workers if one.info["name"] == "rq"]:
        worker.send_signal(signal.SIGSTOP)


def test_only_deaf_and_frozen_workers_are_asked_to_leave(site):
    redis, restarted = Redis(site), Redis(site)
    apps = {
        "deaf": Application(site, "celery", f"{redis.url}/1"),
        "limited": Application(site, "celery", f"{redis.url}/2", APP_SETTINGS=RATE_LIMIT),
        "solo": Application(site, "celery", f"{redis.url}/3"),
        "long": Application(site, "celery", f"{redis.url}/4"),
        "outage": Application(site, "celery", restarted.url),
        "suspended": Application(site, "rq", f"{redis.url}/5"),
        "frozen": Application(site, "rq", f"{redis.url}/6"),
    }
    flags = {"solo": "-P solo"}
    targets = (target_of(name, app, flags.get(name, "")) for name, app in apps.items())
    site.start("[factory]\noverload_per_processor = 100\n" + "".join(targets), processors=len(apps))
    for app in apps.values():
        app.submit()
        site.wait(app.ended, "the first job has run")
        app.submit(HOUR if app in (apps["solo"], apps["long"], apps["outage"]) else 0)
    run(apps["deaf"], "-A", "celery_app", "control", "-t", "5", "cancel_consumer", "celery")
    run(apps["suspended"], "suspend")
    freeze(apps["frozen"])
    began = time.monotonic()
    jobs = {name: {app.submit() for _ in range(20)} for name, app in apps.items()}
    restarted.stop()
    site.wait(lambda: time.monotonic() > began + 30, "the outage has lasted")
    restarted.start()

    until(lambda: jobs["deaf"] <= set(apps["deaf"].ended()), 300, "the deaf worker's jobs have run")
    print(f"the jobs had run after {time.monotonic() - began:.0f} s")
    site.wait(lambda: "workers.replaced" in warnings(site).get("deaf", ()), "health tells of the replacement")
    site.wait(
        lambda: "machines.not-leaving" in warnings(site).get("frozen", ()), "health names the frozen worker"
    )
    found = {(name, code) for name, codes in warnings(site).items() for code in codes}
    passing = {("deaf", "workers.replaced"), ("frozen", "workers.replaced")}  # shown for under a minute
    assert found - passing == {("limited", "workers.blocked"), ("frozen", "machines.not-leaving")}
    assert {one.target for one in site.machines() if one.leave_reason or one.outcome} == {"deaf", "frozen"}
    (frozen,) = site.machines("frozen")
    assert f"vacnet stop {frozen.name} " in warnings(site)["frozen"]["machines.not-leaving"]
    site.stop(frozen)
    site.wait(lambda: jobs["frozen"] & set(apps["frozen"].ended()), "a new worker takes the jobs")
