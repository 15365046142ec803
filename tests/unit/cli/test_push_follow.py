"""`--wait` and `--undo-on-failure`. The pushes are real, and a table says how each version's rollout ends."""

import json

import pytest
from msgspec.structs import replace

from tests.unit.cli.push_site import PushSite, check_wording, set_version, version
from vacnet.api import client
from vacnet.api.rollouts import NOT_LEAVING, SpaceRollout, TargetRollout
from vacnet.cli import rollout
from vacnet.cli.push import course, follow
from vacnet.exits import Exit
from vacnet.problems import Problem

pytestmark = pytest.mark.medium

DONE = TargetRollout(name="app", outdated=0, on_trial=0, has_run=True, has_changed=True)
BUSY = replace(DONE, outdated=3, has_run=False)
STOPPED = replace(BUSY, problem=Problem("rollout.stopped", "app has stopped", "use --undo"), problem_on="wn2")


@pytest.fixture
def site(tmp_path, vacnet, monkeypatch):
    """Version 1 has been pushed. `ends` has the rollout of each version that does not simply succeed."""
    site = PushSite(tmp_path, vacnet, monkeypatch)
    site.ends, site.meanwhile = {}, []

    def answer(*_, **__):
        target = site.ends.get(version(site.hosts[0]), DONE)
        while site.meanwhile:
            site.meanwhile.pop()()
        is_over = not (target.outdated or target.problem)
        nobody = dict.fromkeys(("unconfirmed", "too_old", "absent"), ())
        return SpaceRollout(factory="wn1", time=0.0, is_over=is_over, targets=(target,), **nobody)

    site.real_rollout, site.client.rollout = site.client.rollout, answer
    monkeypatch.setattr(client, "POLL_SECONDS", 0.01)
    assert site.push() == {}
    return site


def deploy(site, number, end, *words):
    site.ends[number] = end
    set_version(site.hosts[0], number)
    return site.run("--yes", *words)


def test_a_good_version_stays_and_a_bad_one_is_rolled_back(site):
    assert deploy(site, 2, DONE, "--undo-on-failure").returncode == 0
    check_wording(done := deploy(site, 3, STOPPED, "--undo-on-failure", "--json"))
    assert (done.returncode, site.versions()) == (Exit.FAILED, [2, 2, 2])
    assert json.loads(done.stdout)["rolled_back_to"] == 2


@pytest.mark.parametrize(("words", "last"), [(["--wait"], 4), ([], 5)], ids=["waited for", "not waited for"])
def test_an_earlier_broken_push_is_passed_over(site, words, last):
    deploy(site, 2, STOPPED, *words)
    assert deploy(site, 3, STOPPED, "--undo-on-failure").returncode == Exit.FAILED
    assert (site.versions(), site.generations()) == ([1] * 3, [last] * 3)


def test_a_push_that_succeeds_on_a_second_wait_counts_as_good_again(site):
    deploy(site, 2, STOPPED, "--wait")
    assert deploy(site, 2, DONE, "--wait").returncode == 0
    deploy(site, 3, STOPPED, "--undo-on-failure")
    assert site.versions() == [2] * 3


def test_a_rollback_goes_at_most_one_push_further(site):
    deploy(site, 2, STOPPED)
    deploy(site, 3, STOPPED)
    check_wording(done := deploy(site, 4, STOPPED, "--undo-on-failure"))
    assert (done.returncode, site.versions()) == (Exit.FAILED, [2] * 3)


@pytest.mark.parametrize(
    "change",
    [{"outdated": 0}, {"has_run": True}, {"has_changed": False}],
    ids=["outage", "outage during the rollout", "other target"],
)
def test_a_failure_that_the_rollback_has_not_caused_leads_no_further_back(site, change):
    deploy(site, 2, replace(STOPPED, **change))
    check_wording(done := deploy(site, 3, STOPPED, "--undo-on-failure"))
    assert (done.returncode, site.versions()) == (Exit.FAILED, [2] * 3)
    site.ends[2] = DONE
    deploy(site, 4, STOPPED, "--undo-on-failure")
    assert site.versions() == [2] * 3


def test_a_worker_that_holds_up_the_rollback_keeps_its_own_advice(site):
    site.ends[1] = replace(STOPPED, problem=Problem(NOT_LEAVING, "a worker stays", "kill it"))
    assert deploy(site, 2, STOPPED, "--undo-on-failure").stderr.endswith("kill it\n")


def test_without_a_good_push_the_settings_stay(site):
    deploy(site, 1, STOPPED, "--wait")
    check_wording(done := deploy(site, 2, STOPPED, "--undo-on-failure"))
    assert (done.returncode, site.versions()) == (Exit.FAILED, [2] * 3)


def test_after_two_broken_pushes_the_advice_and_a_plain_undo_name_the_good_one(site):
    deploy(site, 2, STOPPED, "--wait")
    for done in (deploy(site, 3, STOPPED, "--wait"), site.run("--undo", "--yes")):
        assert "--undo --to 1" in done.stdout + done.stderr
        check_wording(done)
    assert site.versions() == [2] * 3


@pytest.mark.parametrize(
    ("end", "code"),
    [
        (BUSY, Exit.TOO_SLOW),
        (replace(DONE, left_on=("wn3",)), Exit.FAILED),
        (replace(STOPPED, problem=Problem("restart.not-fetched", "no registry")), Exit.FAILED),
        (DONE, Exit.NO_DAEMON),
        (replace(STOPPED, has_changed=False), Exit.FAILED),
    ],
    ids=["timeout", "workers on a host that is down", "registry", "host that is down", "other target"],
)
def test_only_a_bad_version_is_rolled_back(site, end, code):
    site.down.add(site.hosts[2])
    assert deploy(site, 2, end, "--undo-on-failure", "--timeout", "0").returncode == code
    assert site.versions() == [2, 2, 1]


def test_a_timeout_while_new_workers_fail_jobs_says_how_to_roll_back(site):
    done = deploy(site, 2, replace(BUSY, waits_for="failed-jobs"), "--undo-on-failure", "--timeout", "0")
    assert done.returncode == Exit.TOO_SLOW
    assert "--undo" in done.stderr.splitlines()[-1]
    check_wording(done)


def test_a_bad_version_that_was_edited_long_before_its_push_is_rolled_back(site):
    deploy(site, 2, replace(STOPPED, has_changed=False, is_latest=True), "--undo-on-failure")
    assert site.versions() == [1] * 3


def test_a_bad_version_is_rolled_back_although_a_host_is_down(site):
    site.down.add(site.hosts[2])
    assert deploy(site, 2, STOPPED, "--undo-on-failure").returncode == Exit.FAILED
    assert site.versions() == [1] * 3


@pytest.mark.parametrize("end", [BUSY, STOPPED], ids=["busy", "stopped"])
def test_a_later_push_ends_the_wait_at_once_and_is_not_rolled_back(site, end):
    def push_later():
        set_version(site.hosts[1], 3)
        with site.staged(site.hosts[1]) as steps:
            steps.switch()

    site.ends[3] = BUSY
    site.meanwhile.append(push_later)
    check_wording(done := deploy(site, 2, end, "--undo-on-failure", "--timeout", "20"))
    assert (done.returncode, site.versions()) == (Exit.FAILED, [3] * 3)


def test_without_a_factory_a_wait_ends_and_an_automatic_rollback_is_refused(site, monkeypatch):
    found = course.find_site

    def without_factory(*arguments):
        return replace(one := found(*arguments), own=replace(one.own, state="unknown"))

    monkeypatch.setattr(course, "find_site", without_factory)
    check_wording(done := deploy(site, 2, DONE, "--undo-on-failure"))
    assert (done.returncode, site.versions()) == (Exit.NO_DAEMON, [2, 1, 1])
    monkeypatch.setattr(follow, "START_SECONDS", 0.0)
    check_wording(done := site.run("--yes", "--wait"))
    assert (done.returncode, site.versions()) == (Exit.NO_DAEMON, [2, 2, 2])


def test_the_wait_ends_if_the_factory_stays_away(site, monkeypatch):
    site.client.rollout = site.real_rollout
    monkeypatch.setattr(rollout, "SILENT_SECONDS", 0.0)
    done = deploy(site, 2, DONE, "--undo-on-failure", "--timeout", "20")
    assert (done.returncode, site.versions()) == (Exit.NO_DAEMON, [2] * 3)


def test_a_push_from_linked_settings_warns_that_it_cannot_be_undone(site):
    folder = site.hosts[0] / "conf.d"
    folder.symlink_to(folder.rename(site.directory / "checkout"))
    assert deploy(site, 2, DONE, "--undo-on-failure").returncode == Exit.FAILED
    assert site.versions() == [2, 1, 1]
    check_wording(done := site.run("--yes"))
    assert (done.returncode, site.versions()) == (Exit.OK, [2] * 3)
    assert str(folder) in done.stderr
