"""The variables and the target of docs/workers/airflow.md, with Airflow's real scheduler and API server."""

import json
import subprocess
from urllib.request import Request, urlopen

import pytest

from tests.engines.applications import AIRFLOW
from tests.integration.pages.blocks import ROOT, Block, blocks_of
from tests.integration.queues.brokers import Redis
from tests.integration.queues.postgresql_server import Postgresql
from tools.space.space import free_ports

pytestmark = [pytest.mark.slow, *map(pytest.mark.engine, ("airflow", "redis", "postgresql", "bwrap"))]

PAGE = list(blocks_of(ROOT / "docs/workers/airflow.md"))
SHORT = [f"short-{number}" for number in range(4)]
DAG = """
from urllib.request import urlopen

from airflow.sdk import DAG, task


@task
def job(name):
    print(name, "has begun")
    urlopen(f"{url}/{{name}}")
    print(name, "is done")


with DAG("shop", is_paused_upon_creation=False):
    tasks = [job.override(task_id=name, retries=1)(name) for name in {names}]
    tasks[0] >> tasks[1]
"""
RUN = "dags/shop/dagRuns/first"


class Airflow:
    def __init__(self, recipe):
        self._recipe = recipe
        self._database = Postgresql(recipe.site)
        self._port, self._health_port = free_ports(2)
        recipe.host.words |= {
            "airflow.example.org:8080": f"127.0.0.1:{self._port}",
            "redis://:PASSWORD@redis.example.org": Redis(recipe.site).url,
            "postgresql://airflow:PASSWORD@db.example.org/airflow": self._database.url,
            "/opt/airflow/venv": str(AIRFLOW.home),
            "/opt/airflow/dags": f"{recipe.home}/dags",
        }
        dag = DAG.format(url=recipe.jobs.url, names=["long", "last", *SHORT])
        recipe.host.do(Block(dag, "/opt/airflow/dags/shop.py"))

    def start(self):
        """Start the servers, with the variables of the workers."""
        recipe, program = self._recipe, AIRFLOW.home / "bin/airflow"
        lines = (recipe.host.etc / "conf.d/airflow.env").read_text().splitlines()
        recipe.run("install -d -o nobody /srv/servers")
        variables = dict(line.split("=", 1) for line in lines) | {
            "PATH": f"{program.parent}:/usr/bin:/bin",
            "HOME": f"{recipe.home}/srv/servers",
            "AIRFLOW__CORE__LOAD_EXAMPLES": "False",
            "AIRFLOW__CORE__SIMPLE_AUTH_MANAGER_ALL_ADMINS": "True",
            "AIRFLOW__DATABASE__SQL_ALCHEMY_CONN": self._database.url,
        }
        options = {"env": variables, "user": "nobody", "cwd": variables["HOME"]}
        for words in ("db migrate", "dags reserialize"):
            subprocess.run([program, *words.split()], check=True, **options)
        words = f"api-server --host 127.0.0.1 --port {self._port}".split()
        recipe.site.serve(program, *words, port=self._port, **options)
        health = {"ENABLE_HEALTH_CHECK": "True", "SCHEDULER_HEALTH_CHECK_SERVER_PORT": str(self._health_port)}
        variables |= {f"AIRFLOW__SCHEDULER__{name}": value for name, value in health.items()}
        recipe.site.serve(program, "scheduler", "--skip-serve-logs", port=self._health_port, **options)
        urlopen(f"http://127.0.0.1:{self._port}/execution/health").close()  # its first answer is slow
        with urlopen(f"http://127.0.0.1:{self._port}/auth/token") as answer:
            self._token = json.load(answer)["access_token"]

    def ask(self, path, order=None):
        headers = {"Authorization": f"Bearer {self._token}", "Content-Type": "application/json"}
        body = json.dumps(order).encode() if order else None
        with urlopen(Request(f"http://127.0.0.1:{self._port}/api/v2/{path}", body, headers)) as answer:
            return json.load(answer)

    def succeeded(self):
        """Return the tasks that have succeeded at their first try."""
        tasks = self.ask(f"{RUN}/taskInstances?state=success&try_number=1")["task_instances"]
        return sorted(one["task_id"] for one in tasks)

    def log(self, task):
        return [line["event"] for line in self.ask(f"{RUN}/taskInstances/{task}/logs/1")["content"]]


def test_each_task_runs_once_through_a_drain_and_its_log_outlives_the_workers(recipe):
    airflow, jobs = Airflow(recipe), recipe.jobs
    recipe.follow(PAGE)
    assert recipe.advice() == []
    airflow.start()
    assert recipe.machines() == []

    jobs.finish(*SHORT, "last")
    airflow.ask("dags/shop/dagRuns", {"dag_run_id": "first", "logical_date": None})
    recipe.wait(lambda: airflow.succeeded() == SHORT and "long" in jobs.begun, "only the long task is left")
    recipe.wait(
        lambda: [one.worker_state for one in recipe.running()] == ["busy"], "idle workers have exited"
    )
    assert "long has begun" in airflow.log("long")

    (busy,) = recipe.running()
    recipe.run("vacnet drain --reason test")
    recipe.wait(lambda: "Warm shutdown" in recipe.run(f"vacnet logs {busy.id}"), "it has got the signal")
    jobs.finish("long")
    recipe.wait(lambda: not recipe.running(), "the busy worker has exited")

    recipe.run("vacnet undrain")  # the last task needs a new worker
    names = ["last", "long", *SHORT]
    recipe.wait(lambda: airflow.succeeded() == names, "all tasks have succeeded")
    recipe.wait(lambda: not recipe.running(), "no worker is left")
    assert sorted(jobs.begun) == names
    assert [name for name in names if f"{name} is done" not in airflow.log(name)] == []
