"""`vacnet machines`, `targets`, `why` and `history`."""

import json
import re
import time
from datetime import datetime

import msgspec
import pytest
from msgspec import structs

from tests import wording
from tests.support import scenes
from tests.support.answer_builders import make_machine
from tests.support.canned_factory import answering, answers
from tests.unit.accounting.test_accounting_formats import MACHINE, OWNER
from tests.unit.console.test_console_why import IDLE
from vacnet.api.answers import Accounting, Flaw, Machines, SpaceMachines, WhyState
from vacnet.cli.app import FactoryOptions
from vacnet.cli.history import history
from vacnet.command_errors import UsageError
from vacnet.exits import Exit


def test_another_factorys_machines_are_asked_for_by_name(vacnet, daemon):
    told = json.loads(vacnet("machines", "--factory", "vac02.example.org", "--json", socket=daemon).stdout)
    assert (told["factory"], told["asked_by"]) == ("vac02.example.org", "vac01.example.org")
    shown = vacnet("machines", "--factory", "vac02.example.org", socket=daemon).stdout
    assert "vac01.example.org" in shown


def test_a_factory_that_the_one_here_does_not_know_is_no_input(vacnet, daemon):
    done = vacnet("machines", "--factory", "vac99.example.org", socket=daemon)
    assert (done.returncode, done.stdout) == (Exit.NO_INPUT, "")


def test_one_machine_is_looked_for_here_and_then_on_all_hosts(vacnet, short_path):
    here = scenes.MACHINES["working"]
    there = msgspec.structs.replace(
        here.machines[0], name="vac02-07.example.org", factory="vac02.example.org"
    )
    everywhere = SpaceMachines(
        factory=here.factory, time=here.time, machines=(there,), counted=2, missing={"vac03": "remote.silent"}
    )
    with answering(short_path / "s", {**answers(), "/v1/space/machines": everywhere}):
        for machine in (here.machines[0], there):
            told = vacnet("machines", machine.name.partition(".")[0], "--json", socket=short_path / "s")
            assert [one["name"] for one in json.loads(told.stdout)["machines"]] == [machine.name]
        assert there.id in vacnet("machines", there.name, socket=short_path / "s").stdout
        done = vacnet("machines", "vac09-01", socket=short_path / "s")
    assert (done.returncode, done.stdout) == (Exit.NO_INPUT, "")
    wording.check(done.stderr)


def test_factory_and_peer_exclude_each_other(vacnet, daemon):
    done = vacnet("machines", "--factory", "vac02", "--peer", "192.0.2.1", socket=daemon)
    assert done.returncode == Exit.WRONG_USE
    wording.check(done.stderr)


@pytest.mark.parametrize(
    ("words", "path", "ended", "told"),
    [
        (
            "--all --factory vac02.example.org",
            "/v1/factories/vac02.example.org/machines",
            200,
            "`vacnet machines --ended 10000`",
        ),
        ("--ended 200 --factory vac02.example.org", "/v1/factories/vac02.example.org/machines", 200, ""),
        ("--all --factory vac02.example.org", "/v1/factories/vac02.example.org/machines", 199, ""),
        ("--all", "/v1/machines", 10_000, "`vacnet history --since 92d`"),
        ("--all", "/v1/machines", 200, ""),
    ],
)
def test_a_list_that_may_be_truncated_says_so(vacnet, short_path, words, path, ended, told):
    machines = scenes.MACHINES["working"]
    one = structs.replace(machines.machines[0], state="ended", ended=1.0)
    many = structs.replace(machines, machines=(one,) * ended)
    with answering(short_path / "control.sock", {path: many}) as socket:
        done = vacnet("machines", *words.split(), "--json", socket=socket)
    assert len(json.loads(done.stdout)["machines"]) == ended
    assert told in done.stderr
    assert bool(told) == bool(done.stderr)


def test_targets_can_be_named_and_all_others_are_left_out(vacnet, daemon):
    done = vacnet("history", "ska-sim", "--json", socket=daemon)
    assert {tally["target"] for tally in json.loads(done.stdout)["tallies"]} == {"ska-sim"}


def test_history_refuses_only_targets_that_do_not_exist(vacnet, daemon):
    done = vacnet("history", "--by", "factory", "lhcb-prod", socket=daemon)
    assert done.returncode == 0
    wrong = vacnet("history", "lhcb-prd", socket=daemon)
    assert (wrong.returncode, wrong.stdout) == (Exit.NO_INPUT, "")
    wording.check(wrong.stderr)


@pytest.mark.parametrize(
    ("since", "code"),
    [("last week", "time.invalid"), ("93d", "time.too-old"), ("2999-01-01", "time.not-past")],
)
def test_a_time_that_cannot_be_counted_from_is_refused(daemon, since, code):
    with pytest.raises(UsageError) as caught:
        history(since=since, options=FactoryOptions(socket=daemon))
    assert (caught.value.problem.code, caught.value.exit_code) == (code, Exit.WRONG_USE)
    assert f"--since {since!r}" in str(caught.value)


def test_a_count_may_end_before_now(vacnet, daemon):
    def hours(*words):
        told = json.loads(vacnet("history", "--json", *words, socket=daemon).stdout)
        return {tally["hour"] for tally in told["tallies"]}

    last = max(hours())
    until = datetime.fromtimestamp(last).astimezone().strftime("%Y-%m-%dT%H:%M")
    assert hours("--until", until) == hours() - {last}


def test_a_machine_that_has_just_ended_is_accounted_for(vacnet, short_path):
    now = time.time()
    machine = structs.replace(MACHINE, started=now - 60, ended=now)
    past = Accounting(factory="vac01", time=now, owner=OWNER, machines=(machine,))
    with answering(short_path / "s", {"/v1/accounting": past}) as socket:
        done = vacnet("accounting", "--by", "machine", "--json", socket=socket)
    assert [one["name"] for one in json.loads(done.stdout)["machines"]] == [MACHINE.name]


@pytest.mark.parametrize("flag", ["--by=factory", "--space"])
def test_the_history_of_the_space_says_who_is_missing(vacnet, daemon, flag):
    done = vacnet("history", flag, "--json", socket=daemon)
    assert json.loads(done.stdout)["missing"]["vac3.example.org"] == "remote.too-old"


def test_a_moment_of_another_day_is_reported_with_its_date(vacnet, daemon):
    told = vacnet("why", "--at", "26h", socket=daemon).stderr
    assert re.search(r"^vacnet: --at 26h .* \d{4}-\d\d-\d\d \d\d:\d\d$", told, re.MULTILINE)


@pytest.mark.parametrize("refused", [(Flaw(name="own", words="no image"),), ()], ids=["refused", "none"])
def test_where_no_target_is_offered_it_is_said_why(vacnet, short_path, refused):
    space = msgspec.structs.replace(scenes.SPACES["healthy"], targets=(), refused=refused)
    with answering(short_path / "control.sock", answers() | {"/v1/space": space}) as socket:
        plain, as_json = vacnet("why", socket=socket), vacnet("why", "--json", socket=socket)
    assert plain.returncode == 0
    wording.check(plain.stdout)
    assert (as_json.stdout, as_json.stderr) == ("", plain.stdout)


def test_problems_of_the_target_follow_the_answer(vacnet, short_path):
    told = "pipe: a.user_data_proxy: is true"
    flawed = WhyState(factory="f", time=scenes.NOW, why=IDLE, flaws=(told,))
    with answering(short_path / "control.sock", answers() | {"/v1/targets/a/why": flawed}) as socket:
        assert vacnet("why", "a", socket=socket).stdout.endswith(f"\n\n{told}\n\n")


@pytest.mark.parametrize(
    ("ago", "has_successor", "is_shown"), [(60, True, True), (7200, False, True), (7200, True, False)]
)
def test_why_shows_a_crash_on_this_host_until_it_is_old_and_a_later_machine_works(
    vacnet, short_path, ago, has_successor, is_shown
):
    here = scenes.SPACES["healthy"].factory
    crashed = make_machine(1, IDLE.target, "ended", ended=scenes.NOW - ago, outcome="error")
    later = (make_machine(2, IDLE.target, "running", hours=ago / 7200, proven=True),) * has_successor
    given = {
        "/v1/targets/a/why": WhyState(factory=here, time=scenes.NOW, why=IDLE),
        "/v1/machines": Machines(factory=here, time=scenes.NOW, machines=(crashed, *later)),
        f"/v1/machines/{crashed.id}/log": b"Traceback\n",
    }
    with answering(short_path / "control.sock", answers() | given) as socket:
        assert ("Traceback" in vacnet("why", "a", socket=socket).stdout) == is_shown


@pytest.mark.parametrize("options", [(), ("--factory", IDLE.factory)], ids=["space", "one-host"])
def test_why_asks_a_host_that_can_run_the_target_unless_one_is_named(vacnet, short_path, options):
    there = IDLE.has[1].factory
    small = WhyState(
        factory=IDLE.factory, time=scenes.NOW, why=structs.replace(IDLE, too_large="needs 1 GPU")
    )
    more = {
        "/v1/targets/idle/why": small,
        f"/v1/factories/{IDLE.factory}/targets/idle/why": small,
        f"/v1/factories/{there}/targets/idle/why": structs.replace(
            small, why=structs.replace(IDLE, factory=there)
        ),
    }
    with answering(short_path / "control.sock", answers() | more) as socket:
        head = vacnet("why", "idle", *options, socket=socket).stdout.partition(":")[0]
    assert head == f"idle on {IDLE.factory if options else there}"
