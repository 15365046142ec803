"""The example's commands on the host, against a real Gitea and stand-ins for Forgejo and GitHub."""

from __future__ import annotations

import json
import time

import pytest

from tests.integration.ci_runner.example import Example
from tests.integration.ci_runner.forge_stand_ins import GitHub
from tools.space.space import until

pytestmark = pytest.mark.medium


def _fails_in_one_line(done) -> bool:
    return (done.returncode, done.stdout, len(done.stderr.splitlines())) == (1, "", 1)


def test_jobs_are_counted_over_all_pages_if_a_runner_has_all_their_labels(site, forge):
    example = Example(site, forge, {"labels = vacnet": "labels = vacnet big"})
    assert example.output("waiting") == "0"
    forge.submit("true", 101)
    forge.submit("true", 2, "big, vacnet")
    forge.submit("true", 4, "vacnet, gpu")
    forge.submit("true", 8, "other")
    assert example.output("waiting") == "103"


def test_each_machine_gets_its_own_runner_and_only_that_is_removed(site, forge):
    example = Example(site, forge)
    printed = [example.output("register", uuid) for uuid in ("first-uuid", "second-uuid")]
    assert len({json.loads(one)["token"] for one in printed}) == forge.registrations() == 2
    assert not any(secret in one for one in printed for secret in (forge.token, "-uuid"))
    for uuid, left in (("first-uuid", 1), ("first-uuid", 1), ("never-made", 1), ("second-uuid", 0)):
        example.output("remove", uuid)
        assert forge.registrations() == left
    assert list(example.directory.iterdir()) == []


@pytest.mark.slow
def test_a_runner_is_found_on_any_page_if_its_prolog_died_before_it_noted_anything(site, forge):
    example = Example(site, forge)
    for number in range(52):
        example.output("register", str(number))
    for file in example.directory.iterdir():
        file.unlink()
    for uuid in ("51", "0"):
        example.output("remove", uuid)
    assert forge.registrations() == 50


@pytest.mark.slow
@pytest.mark.engine("gitea")
def test_runners_can_be_those_of_one_repository(site, gitea):
    example = Example(site, gitea, {"scope = orgs/team": "scope = repos/team/app"})
    example.token_file.write_text(gitea.full_token)
    gitea.submit("true", 2)
    assert example.output("waiting") == "2"
    for command, left in (("register", 1), ("remove", 0)):
        example.output(command)
        assert gitea.call("GET", "/repos/team/app/actions/runners")["total_count"] == left


def test_a_wrong_token_fails_every_command_and_is_not_shown(site, forge):
    example = Example(site, forge)
    example.token_file.write_text("wrong-token")
    for command in ("waiting", "register", "remove"):
        done = example.run(command)
        assert _fails_in_one_line(done)
        assert "wrong-token" not in done.stderr


@pytest.mark.parametrize("mode", [0o640, 0o604])
def test_a_token_that_others_can_read_is_not_used(site, github, mode):
    example = Example(site, github)
    example.token_file.chmod(mode)
    assert _fails_in_one_line(example.run("register"))
    assert github.statuses == []


def test_a_token_file_with_a_second_line_is_not_quoted(site, github):
    example = Example(site, github)
    example.token_file.write_text(f"{github.token}\nmore\n")
    done = example.run("register")
    assert _fails_in_one_line(done)
    assert github.token not in done.stderr


@pytest.mark.parametrize(
    "change",
    [{"kind = gitea": "kind = other"}, {"scope =": "place ="}, {"[forge]": ""}, {"orgs/team": "orgs/x"}],
)
def test_bad_settings_get_an_error(site, github, change):
    assert _fails_in_one_line(Example(site, github, change).run("register"))


def test_the_token_follows_no_redirect(site, github):
    with GitHub() as other:
        github.moved_to = other.url
        assert _fails_in_one_line(Example(site, github).run("waiting"))
        assert other.statuses == []


def test_a_number_that_another_runner_has_by_now_is_left_alone(site, github):
    example = Example(site, github)
    example.output("register")
    github.runners[1]["name"] = "another"
    example.output("remove")
    assert github.registrations() == 1


def test_an_epilog_fails_until_github_lets_a_busy_runner_go(site, github):
    example = Example(site, github)
    example.output("register")
    github.runners[1]["busy"] = True
    assert _fails_in_one_line(example.run("remove"))
    github.runners[1]["busy"] = False
    example.output("remove")
    assert github.registrations() == 0


def test_jobs_of_a_run_in_progress_count_whatever_the_case_of_their_labels(site, github):
    example = Example(site, github, {"labels = vacnet": "labels = vacNet"})
    github.submit("true", 3, "VACnet")[0].status = "in_progress"
    assert example.output("waiting") == "2"


def test_only_what_has_changed_costs_a_request(site, github):
    example = Example(site, github)
    runs = [github.submit("true", 2) for _ in range(20)]

    def count_and_cost():
        before = github.remaining
        return int(example.output("waiting")), before - github.remaining

    assert [count_and_cost() for _ in range(3)] == [(40, 2 * 2 + 20), (40, 0), (40, 0)]
    runs[0][0].status = "in_progress"
    assert count_and_cost() == (39, 3)
    (example.directory / "answers").unlink()  # as on the next host
    assert count_and_cost() == (39, 2 * 2 + 20)


def test_counting_leaves_requests_for_prologs_and_epilogs(site, github):
    example = Example(site, github)
    for _ in range(50):
        github.submit("true")
    github.remaining = 1010
    assert _fails_in_one_line(example.run("waiting"))
    left = github.remaining
    assert _fails_in_one_line(example.run("waiting"))
    assert github.remaining == left > 990
    example.output("register")
    example.output("remove")


@pytest.mark.parametrize("limit", [{"remaining": 0}, {"retry_after": 600}])
def test_nothing_is_asked_while_a_rate_limit_holds(site, github, limit):
    example = Example(site, github)
    vars(github).update(limit)
    assert all(_fails_in_one_line(example.run(command)) for command in ("register", "waiting", "remove"))
    assert github.statuses == [403]


@pytest.mark.slow
@pytest.mark.parametrize("limit", [{"remaining": 500}, {"retry_after": 1}])
def test_counting_goes_on_after_a_rate_limit(site, github, limit):
    example = Example(site, github)
    vars(github).update(limit, reset=int(time.time()) + 2)
    example.run("waiting")
    assert {"limit", "reserve"} & {path.name for path in example.directory.iterdir()}
    github.remaining, github.retry_after = 5000, 0
    until(lambda: example.run("waiting").stdout == "0\n", 30, "it counts again")


@pytest.mark.slow
def test_a_slow_forge_gives_the_jobs_seen_so_far_but_never_a_false_zero(site, github):
    example = Example(site, github)
    github.stalls = lambda request: request.query.get("status") == "in_progress"
    assert _fails_in_one_line(example.run("waiting"))
    github.submit("true", 3)
    assert example.output("waiting") == "3"
