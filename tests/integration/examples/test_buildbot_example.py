"""The Buildbot example, with a real master and a real factory."""

from __future__ import annotations

import subprocess

import pytest

from tests.integration.examples.buildbot_server import RETRY, SUCCESS, Buildbot
from tests.integration.examples.site import Site

pytestmark = [pytest.mark.slow, pytest.mark.engine("workers")]


def _codes(site: Site) -> list[str]:
    return [one.message[:3] for one in site.machines() if one.outcome]


def test_each_build_gets_a_machine_and_none_follows_the_last(site: Site) -> None:
    master = Buildbot(site)
    waiting = [site.directory / "buildbot" / "waiting", master.address]
    assert subprocess.check_output(waiting) == b"0\n"
    jobs = [master.submit("sleep 3"), master.submit("sleep 3")]
    assert subprocess.check_output(waiting) == subprocess.check_output([*waiting, "1"]) == b"2\n"
    site.start(master.settings, processors=1)
    site.wait(lambda: len(_codes(site)) >= 2, "two machines end")
    site.wait(lambda: site.factories[0].client().space().targets[0].state == "empty", "the queue is empty")
    assert (_codes(site), len({one.uuid for one in site.machines()})) == (["200", "200"], 2)
    assert all(master.done(job) for job in jobs)
    assert subprocess.check_output(waiting) == b"0\n"


def test_a_build_whose_machine_is_stopped_is_repeated(site: Site) -> None:
    master = Buildbot(site)
    job = master.submit("sleep 10")
    site.start(master.settings)
    site.wait(lambda: any(one.proven for one in site.machines()), "a machine builds")
    site.stop(next(one for one in site.machines() if one.proven))
    site.wait(lambda: master.done(job), "the build is done")
    assert [build["results"] for build in master.builds(job)] == [RETRY, SUCCESS]
    assert "100" in _codes(site)


def test_a_wrong_password_counts_against_the_target(site: Site) -> None:
    master = Buildbot(site)
    master.password.write_text("wrong")
    job = master.submit("sleep 0")
    site.start(master.settings, processors=1)
    site.wait(lambda: _codes(site), "a machine ends")
    assert (_codes(site)[0], master.starts(job)) == ("400", [])


def test_a_worker_that_gets_no_build_reports_no_work(site: Site) -> None:
    master = Buildbot(site)
    site.start(master.settings.replace("work_command =", "# work_command ="), processors=1)
    site.wait(lambda: _codes(site), "a machine ends")
    assert _codes(site)[0] == "300"
