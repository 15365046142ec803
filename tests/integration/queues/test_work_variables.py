"""The example of `work_variables` in docs/workers/queues.md, with a real factory and a real server."""

import re

import pytest

from tests.integration.pages.blocks import ROOT
from tests.integration.queues.brokers import PASSWORD, Redis
from tests.integration.queues.test_factory_asks import vacnet, waiting

pytestmark = [pytest.mark.slow, pytest.mark.engine("redis")]


def test_a_missing_password_is_named_until_the_file_has_it(site):
    redis, variables = Redis(site), site.directory / "shop.env"
    redis.run("zadd", "jobs", "1", "one")
    redis.run("config", "set", "requirepass", PASSWORD)
    variables.touch(0o600)
    example = re.search(
        r"```toml\n([^`]*work_variables[^`]*)```", (ROOT / "docs/workers/queues.md").read_text()
    )[1]
    example = example.replace("shop.env", str(variables)).replace(
        "redis.example.org", f"127.0.0.1 -p {redis.port}"
    )
    site.start(f'{example}target_share = 1\ncommand = "/bin/sleep 600"\nwork_seconds = 2\n')
    (factory,) = site.factories

    def names_it(*words):
        return "REDISCLI_AUTH in work_variables" in " ".join(vacnet(factory, *words).split())

    assert names_it("config", "check")
    site.wait(lambda: names_it("why", "shop"), "`why` names the variable")
    variables.write_text(f"REDISCLI_AUTH={PASSWORD}\n")
    site.wait(lambda: waiting(factory) == 1, "the job is counted")
    assert not names_it("config", "check")
    assert PASSWORD not in factory.log.read_text()
