"""The example's commands on the host, against a real Gitea and stand-ins for the other forges."""

from __future__ import annotations

import json
import time

import pytest

from tests.integration.ci_runner.example import Example
from tests.integration.ci_runner.forge_stand_ins import Forgejo, GitHub, GitLab
from tools.waiting import until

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
    done = example.run("waiting")
    assert done.stdout == "103\n"
    assert {"gpu", "other"} & set(done.stderr.split()) == {"gpu"}  # only of jobs that are meant for us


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
    for number in range(102 if forge.kind == "gitlab" else 52):
        example.output("register", str(number))
    for file in example.directory.iterdir():
        file.unlink()
    for uuid in (str(number), "0"):
        example.output("remove", uuid)
    assert forge.registrations() == number - 1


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
    [
        {"kind = gitea": "kind = other"},
        {"scope =": "place ="},
        {"[forge]": ""},
        {"orgs/team": "orgs/x"},
        {"orgs/team": "team"},
        {"labels = vacnet": "labels ="},
        {"https://forge.example.org": "127.0.0.1"},
        {"group = 1": "group = x"},
        {"labels = yes": "labels = maybe"},
    ],
)
def test_bad_settings_get_an_error(site, github, change):
    assert _fails_in_one_line(Example(site, github, change).run("register"))


def test_a_forge_that_cannot_be_reached_is_named(site):
    with Forgejo() as forge:
        example = Example(site, forge)
    done = example.run("waiting")
    assert (_fails_in_one_line(done), forge.url in done.stderr) == (True, True)


def test_settings_and_token_may_be_saved_as_on_windows(site, github):
    example = Example(site, github)
    for file in (example.token_file, example.home / "forge.ini"):
        file.write_text(file.read_text(), "utf-8-sig", newline="\r\n")
    assert example.output("waiting") == "0"


def test_an_answer_that_is_too_long_gets_an_error(site, github):
    github.submit("true", labels="x" * (33 << 20))
    assert _fails_in_one_line(Example(site, github).run("waiting"))


def test_the_token_follows_no_redirect_to_another_server(site, github):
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


@pytest.mark.parametrize("held", ["waiting", "pending"])
def test_a_queued_job_counts_while_another_of_its_run_is_held(site, github, held):
    github.submit("true", 2)[0].status = held
    assert Example(site, github).output("waiting") == "1"


@pytest.mark.parametrize(("setting", "count"), [("yes", "1"), ("no", "0")])
def test_githubs_usual_labels_are_counted_and_registered_unless_turned_off(site, github, setting, count):
    example = Example(site, github, {"default_labels = yes": f"default_labels = {setting}"})
    github.submit("true", 1, "self-hosted, Linux, vacnet")
    assert example.run("waiting").stdout.strip() == count
    example.output("register")
    (runner,) = github.runners.values()
    assert ({"self-hosted", "linux", "vacnet"} <= runner["labels"]) == (setting == "yes")


def test_a_label_that_names_an_image_counts_by_its_name(site):
    with Forgejo() as forge:
        forge.submit("true", 2, "node")
        assert (
            Example(site, forge, {"labels = vacnet": "labels = node:docker://node:22"}).output("waiting")
            == "2"
        )


def test_jobs_of_a_renamed_repository_are_counted(site, github):
    github.renamed["team/old"] = "team/library"
    github.submit("true", 2, repository="team/library")
    assert Example(site, github, {"repositories = *": "repositories = team/old"}).output("waiting") == "2"


@pytest.mark.slow
@pytest.mark.engine("gitea")
def test_all_commands_follow_a_repository_that_gitea_has_renamed(site, gitea):
    example = Example(site, gitea, {"scope = orgs/team": "scope = repos/team/app"})
    example.token_file.write_text(gitea.full_token)
    gitea.submit("true", 2)
    gitea.call("PATCH", "/repos/team/app", {"name": "new"})
    assert example.output("waiting") == "2"
    for command, left in (("register", 1), ("remove", 0)):
        example.output(command)
        assert gitea.call("GET", "/repos/team/new/actions/runners")["total_count"] == left


@pytest.mark.parametrize("kind", [GitHub, GitLab])
def test_a_repository_that_is_gone_is_named_and_fails_the_count_only_if_all_are(site, kind):
    with kind() as forge:
        example = Example(site, forge, {"repositories = *": "repositories = team/gone team/app"})
        assert example.run("waiting").stdout == "0\n"
        forge.submit("true")
        done = example.run("waiting")
        assert (done.stdout, "team/gone" in done.stderr) == ("1\n", True)
        forge.repositories.clear()
        assert _fails_in_one_line(example.run("waiting"))


@pytest.mark.slow
@pytest.mark.parametrize("kind", [GitHub, GitLab])
def test_counts_take_turns_through_many_repositories_and_stay_with_those_that_have_jobs(site, kind):
    with kind() as forge:
        forge.repositories = [f"team/r{number}" for number in range(200)]
        forge.submit("true", repository="team/r199")
        example = Example(site, forge)
        assert [example.output("waiting") for _ in range(5)] == ["0", "0", "1", "1", "1"]
        if kind is GitHub:  # no answer is paid for twice
            assert 5000 - forge.remaining == 3 + 200 * 4 + 1


@pytest.mark.slow
def test_a_repository_that_hangs_spoils_no_count_but_in_the_end_a_zero(site, github):
    example = Example(site, github)
    github.stalls = lambda request: "library" in request.path
    assert example.output("waiting") == "0"
    file = example.directory / "repositories"
    looks = json.loads(file.read_text())
    looks["team/library"]["failing"] -= 601
    file.write_text(json.dumps(looks))
    assert _fails_in_one_line(example.run("waiting"))
    github.submit("true")
    assert example.output("waiting") == "1"


def _with_app(site, github, changes=()):
    example = Example(site, github, {"# app_id =": "app_id =", **dict(changes)})
    example.token_file.write_text(github.make_app())
    return example


def test_an_app_logs_in_once_for_all_commands_and_keeps_its_token_to_itself(site, github):
    example = _with_app(site, github)
    github.submit("true")
    count, secret, _ = (example.output(command) for command in ("waiting", "register", "remove"))
    assert (count, github.logins, github.registrations()) == ("1", 1, 0)
    assert github.token not in secret
    assert (example.directory / "app-token").stat().st_mode & 0o077 == 0


def test_an_app_logs_in_again_before_its_hour_is_over_and_after_a_refusal(site, github):
    example = _with_app(site, github)
    example.output("waiting")
    file = example.directory / "app-token"
    file.write_text(json.dumps({**json.loads(file.read_text()), "made": time.time() - 3500}))
    assert (example.output("waiting"), github.logins) == ("0", 2)
    github.token = "the-former-one-is-revoked"  # noqa: S105 (made up)
    assert _fails_in_one_line(example.run("waiting"))
    assert (example.output("waiting"), github.logins) == ("0", 3)


@pytest.mark.parametrize("change", [{"123456": "7"}, {"orgs/team": "orgs/x"}, {"# app_id =": "# app_id ="}])
def test_an_app_that_cannot_log_in_gets_an_error_without_its_key(site, github, change):
    example = _with_app(site, github, change)
    done = example.run("register")
    assert _fails_in_one_line(done)
    assert example.token_file.read_text().splitlines()[1] not in done.stderr


def test_a_proxy_is_passed_on_unless_it_has_a_password(site, github):
    proxies = {"HTTP_PROXY": github.url, "https_proxy": github.url.replace("//", "//me:secret@")}
    printed = Example(site, github).run("register", **proxies).stdout
    assert json.loads(printed)["proxies"] == {"http_proxy": github.url}


def test_only_what_has_changed_costs_a_request(site, github):
    example = Example(site, github)
    runs = [github.submit("true", 2) for _ in range(20)]

    def count_and_cost():
        before = github.remaining
        return int(example.output("waiting")), before - github.remaining

    assert [count_and_cost() for _ in range(3)] == [(40, 1 + 2 * 4 + 20), (40, 0), (40, 0)]
    runs[0][0].status = "in_progress"
    assert count_and_cost() == (39, 3)
    (example.directory / "answers").unlink()  # as on the next host
    assert count_and_cost() == (39, 1 + 2 * 4 + 20)


def test_counting_leaves_requests_for_prologs_and_epilogs(site, github):
    example = Example(site, github)
    for _ in range(50):
        github.submit("true")
    github.remaining = 1010
    assert _fails_in_one_line(example.run("waiting"))
    left = github.remaining
    assert _fails_in_one_line(example.run("waiting"))
    assert github.remaining == left > 980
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
