"""The recipes of docs/queues.md for Prometheus and PostgreSQL, taken from the page."""

import re
import shutil
import subprocess
import tomllib
from urllib.error import HTTPError
from urllib.request import ProxyHandler, build_opener

import pytest

from tests.engines.queues import postgresql_programs
from tests.integration.pages.blocks import ROOT
from tests.integration.queues.brokers import PASSWORD
from tools.space.space import free_ports
from vacnet.brokers.command import JobCounter
from vacnet.brokers.counts import Count
from vacnet.machines.driver import UnavailableError

pytestmark = pytest.mark.slow
JOBS = """
    CREATE TABLE jobs (state text, run_at timestamptz DEFAULT now());
    INSERT INTO jobs VALUES ('waiting'), ('waiting'), ('waiting'), ('running'), ('running'), ('done');
    INSERT INTO jobs VALUES ('waiting', now() + interval '1 hour');
    CREATE USER vacnet PASSWORD 'SECRET';
    GRANT SELECT ON jobs TO vacnet;
""".replace("SECRET", PASSWORD)


def section(title):
    return (ROOT / "docs/queues.md").read_text().partition(f"\n## {title}\n")[2].partition("\n## ")[0]


def block(title, language):
    return re.search(rf"```{language}\n(.*?)```", section(title), re.DOTALL)[1]


def start_prometheus(site):
    """Return the address of a Prometheus in which two series of `jobs_waiting` add up to 7."""
    (port,) = free_ports(1)
    rules = (f"{{record: jobs_waiting, expr: vector({jobs}), labels: {{q: q{jobs}}}}}" for jobs in (3, 4))
    (site.directory / "rules.yml").write_text(f"groups: [{{name: a, rules: [{', '.join(rules)}]}}]")
    (site.directory / "prometheus.yml").write_text(
        "{global: {evaluation_interval: 1s}, rule_files: [rules.yml]}"
    )
    options = (
        "--config.file=prometheus.yml",
        "--storage.tsdb.path=data",
        f"--web.listen-address=127.0.0.1:{port}",
    )
    site.serve("prometheus", *options, port=port, cwd=site.directory)

    def has_both():
        try:
            with build_opener(ProxyHandler({})).open(
                f"http://127.0.0.1:{port}/api/v1/query?query=jobs_waiting"
            ) as answer:
                return answer.read().count(b"jobs_waiting") == 2
        except HTTPError as error:  # while it starts
            error.close()
            return False

    site.wait(has_both, "the rules are evaluated")
    return f"127.0.0.1:{port}"


@pytest.mark.engine("promtool")
async def test_prometheus_gives_the_sum_and_an_empty_result_is_a_failure(site, asker):
    text = block("HTTP and Prometheus", "toml").replace("prometheus.example.org:9090", start_prometheus(site))

    def queue(query="sum(jobs_waiting)"):
        return asker(**tomllib.loads(text.replace("sum(jobs_waiting)", query))["targets"]["shop"]["queue"])

    assert await queue().count() == Count(7)
    assert await queue('sum(jobs_waiting{q=~\\"q3|q5\\"}) * 2').count() == Count(6)
    assert await queue("sum(none)").failure() == "queue.no-number"
    assert await queue("sum(none) or vector(0)").count() == Count(0)
    assert await queue("sum(").failure() == "queue.status"


def start_postgresql(site):
    """Return the port of a server whose database `shop` has `JOBS`."""
    (port,), programs, data = free_ports(1), postgresql_programs(), site.directory / "data"
    data.mkdir()
    shutil.chown(data, "nobody")
    user = {"user": "nobody", "cwd": data}
    create = [
        programs / "initdb",
        "--no-sync",
        "-U",
        "admin",
        "--auth-host=scram-sha-256",
        "--auth-local=trust",
        data,
    ]
    subprocess.run(create, check=True, capture_output=True, **user)
    site.serve(
        programs / "postgres", "-D", data, "-k", data, "-h", "127.0.0.1", "-p", str(port), port=port, **user
    )
    address = ["-h", data, "-p", str(port), "-U", "admin"]
    site.wait(lambda: subprocess.call([programs / "pg_isready", "-q", *address]) == 0, "PostgreSQL is ready")
    subprocess.run([programs / "createdb", *address, "shop"], check=True)
    subprocess.run([programs / "psql", "-Xq", *address, "-c", JOBS, "shop"], check=True)
    return port


@pytest.mark.engine("postgresql")
async def test_postgresql_gives_both_counts_and_a_wrong_password_is_a_failure(site):
    text = block("PostgreSQL", "toml").replace("db.example.org", f"127.0.0.1 port={start_postgresql(site)}")
    command = tomllib.loads(text.replace("/etc/vacnet", str(site.directory)))["targets"]["shop"][
        "work_command"
    ]
    (site.directory / "files").mkdir()
    (site.directory / "files/count.sql").write_text(block("PostgreSQL", "sql"))
    passwords, line = site.directory / "pgpass", re.search(r"`(\S*:PASSWORD)`", section("PostgreSQL"))[1]
    passwords.touch(0o600)
    passwords.write_text(line.replace("PASSWORD", PASSWORD))
    assert await JobCounter().count(command) == Count(3, 2)
    passwords.write_text(line)
    with pytest.raises(UnavailableError, match="password"):
        await JobCounter().count(command)
