"""A site without `queue` does not pay for the libraries of queues."""

import pytest

from tests.integration.examples.site import Site
from tools.space.space import Space
from tools.waiting import until

TARGET = '[targets.shop]\ntarget_share = 1\ncommand = "/bin/true"\nwork_command = "/bin/echo 0"\n'


@pytest.mark.medium
def test_a_factory_without_a_queue_imports_no_client():
    with Site() as site, Space.make(site.directory / "s", 1, name="lean", fragment=TARGET) as space:
        (factory,) = space.members
        factory.start(environment={"PYTHONPROFILEIMPORTTIME": "1"})
        space.wait_whole()
        until(lambda: factory.space().targets[0].waiting == 0, 30, "the jobs are counted")
        imported = {line.rpartition("|")[2].strip() for line in factory.log.read_text().splitlines()}
    assert "vacnet.brokers.counter" in imported
    assert imported & {"redis", "aiormq", "asyncpg", "jmespath"} == set()
