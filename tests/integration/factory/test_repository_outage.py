"""While no server of a CernVM-FS repository can be reached, a real factory starts nothing that needs it."""

from __future__ import annotations

import sys
from collections.abc import Iterator
from pathlib import Path

import pytest

from tests.integration.factory.conftest import MakeSpace, target_in
from tests.integration.factory.test_drain import finish, running, vacnet
from tests.support.cvmfs import NAME, Client, Server, Squid, write_mountinfo
from tools.waiting import until

pytestmark = pytest.mark.medium

PATIENCE_SECONDS = 60.0
RUN = """
from pathlib import Path
import vacnet.drivers.host
vacnet.drivers.host.CVMFS = Path({tree!r})
from vacnet.factory.cvmfs import repositories, servers
repositories.CHECK_SECONDS = 0.2
servers.PAUSE_SECONDS = {pause}
servers.CONFIRMED_SECONDS = 0
servers.MOUNTINFO = {mountinfo!r}
from vacnet.cli import main
main()
"""


@pytest.fixture
def fragment(directory: Path) -> str:
    return f'{target_in(directory)}cvmfs_repositories = ["{NAME}"]\n'


@pytest.fixture
def server() -> Iterator[Server]:
    made = Server()
    yield made
    made.stop()


@pytest.fixture
def squid() -> Iterator[Squid]:
    made = Squid()
    yield made
    made.stop()


def _fill_a_factory(make_space: MakeSpace, directory: Path, server: Server, squid: Squid, pause: float):
    tree = directory / "cvmfs"
    Client(tree, [server.url], [squid.url])
    (member,) = make_space(1).members
    program = RUN.format(tree=str(tree), mountinfo=write_mountinfo(tree), pause=pause)
    member.start((sys.executable, "-c", program, "run", "--config"))
    until(lambda: len(running(member)) == 2, PATIENCE_SECONDS, "both run")
    return member


def _reports_outage(member) -> bool:
    return "cvmfs.unreachable" in {one.problem.code for one in member.client().health().conditions}


def test_no_machine_starts_between_the_start_of_an_outage_and_the_next_regular_probe(
    make_space: MakeSpace, directory: Path, server: Server, squid: Squid
) -> None:
    member = _fill_a_factory(make_space, directory, server, squid, pause=300.0)
    server.stop()
    squid.let_pass(5)
    for machine in running(member):
        finish(machine)
    until(lambda: _reports_outage(member), PATIENCE_SECONDS, "the next start notices it")
    assert sum(one.started is not None for one in member.client().machines(ended=100).machines) == 2


def test_no_machine_starts_during_an_outage_and_work_resumes_after_it(
    make_space: MakeSpace, directory: Path, server: Server, squid: Squid
) -> None:
    member = _fill_a_factory(make_space, directory, server, squid, pause=0.0)
    server.stop()
    squid.let_pass(20)
    until(lambda: server.url in vacnet(member, "why", "worker").stdout, PATIENCE_SECONDS, "it is noticed")
    assert _reports_outage(member)
    for machine in running(member):
        finish(machine)
    until(lambda: not running(member), PATIENCE_SECONDS, "both have ended")
    asked = len(squid.requests)
    until(lambda: len(squid.requests) > asked + 20, PATIENCE_SECONDS, "the outage has lasted")
    assert not running(member)

    server.start()
    until(lambda: len(running(member)) == 2, PATIENCE_SECONDS, "work resumes")
