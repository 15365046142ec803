"""The recipe of docs/workers/queues.md for Prometheus, taken from the page."""

import re
import tomllib
from urllib.error import HTTPError
from urllib.request import ProxyHandler, build_opener

import pytest

from tests.integration.pages.blocks import ROOT
from tools.space.space import free_ports
from vacnet.brokers.counts import Count

pytestmark = pytest.mark.slow


def section(title):
    return (ROOT / "docs/workers/queues.md").read_text().partition(f"\n## {title}\n")[2].partition("\n## ")[0]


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
