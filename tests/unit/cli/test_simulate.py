"""`vacnet simulate` as an admin meets it: tables, JSON, changes on the command line, and what is wrong."""

import io
import json
import re
import sys
import time
import tomllib
from collections import Counter

import msgspec
import pytest
from msgspec.structs import replace

from tests import wording
from tests.support import scenes
from tests.support.canned_factory import answering, answers
from tests.unit.console.test_console_why import IDLE
from vacnet.api.answers import WhyState
from vacnet.api.evidence import EvidenceFacts
from vacnet.cli.app import FactoryOptions
from vacnet.cli.simulate import LIVE_SPACE, USES_CPU, SimulationProgress, build_site, live_scenario
from vacnet.console.simulate import LEGEND
from vacnet.quantities import duration

SCENARIO = """
hours = 0.25
[factories.node]
count = 2
processors = 4
[targets.one]
target_share = 3
backoff_seconds = 60
[targets.two]
target_share = 1
backoff_seconds = 60
[payloads.one]
work_seconds = 300
[payloads.two]
empty_hours = [[0, 1]]
"""


@pytest.fixture
def scenario(tmp_path):
    path = tmp_path / "site.toml"
    path.write_text(SCENARIO)
    return path


@pytest.mark.medium
def test_a_table_a_chart_and_what_the_figures_mean(vacnet, scenario):
    done = vacnet("simulate", scenario)
    assert (done.returncode, done.stderr) == (0, "")
    first, *lines = done.stdout.splitlines()
    assert first.startswith(f"simulation of {scenario}")
    assert "2 factories, 8 processors   rule vacnet   0.25 h   seed 0" in first
    assert [line.split()[:2] for line in lines if line.startswith(("one", "two"))] == [
        ["one", "75.0%"],
        ["two", "25.0%"],
    ]
    assert any("ooo one ooo" in line for line in lines)
    assert LEGEND["probes"] in done.stdout
    assert LEGEND["wait"] not in done.stdout


@pytest.mark.medium
def test_in_ascii_the_chart_is_drawn_too(vacnet, scenario):
    done = vacnet("simulate", scenario, "--ascii")
    assert done.stdout.isascii()
    assert "####" in done.stdout


@pytest.mark.medium
def test_json_has_every_number_and_is_the_same_for_the_same_seed(vacnet, scenario):
    one, again, other = (
        vacnet("simulate", scenario, "--json", "--seed", seed).stdout for seed in ("1", "1", "2")
    )
    assert one == again
    assert one != other
    result = json.loads(one)
    assert (result["schema"], result["rule"], result["seed"], result["processors"]) == (1, "vacnet", 1, 8)
    assert [target["name"] for target in result["targets"]] == ["one", "two"]
    assert len(result["idle_over_time"]) == 60


def test_changes_stand_above_the_file_and_in_the_result(vacnet, scenario):
    changes = ("targets.one.target_share=1", "payloads.two.empty_hours=[]", "targets.two.proof=job_started")
    words = [word for change in changes for word in ("--set", change)]
    done = vacnet("simulate", scenario, "--json", *words, "--add-factories", "3", "--rule", "vac3")
    assert (done.returncode, done.stderr) == (0, "")
    result = json.loads(done.stdout)
    assert result["changes"] == [*changes, "3 more factories"]
    assert (result["factories"], result["rule"]) == (5, "vac3")
    assert [target["asked"] for target in result["targets"]] == [0.5, 0.5]
    assert all(target["machines_started"] for target in result["targets"])


def test_what_was_got_before_the_changes_stands_beside_what_is_got_with_them(vacnet, scenario):
    changes = ("--set", "targets.one.target_share=1", "--set", "payloads.two.empty_hours=[]")
    compared = ("--compare", "--rule", "vac3", "--json")
    done = vacnet("simulate", scenario, *changes, "--set", "hours=1", *compared)
    plain = vacnet("simulate", scenario, "--set", "hours=1", *compared[1:])
    result, before = json.loads(done.stdout), json.loads(plain.stdout)
    assert result["before"] == {**before, "changes": []}
    assert result["before"]["targets"][0]["got"] > 0.85
    assert result["targets"][0]["got"] == pytest.approx(0.5, abs=0.2)
    shown = vacnet("simulate", scenario, *changes, "--set", "hours=1", *compared[:3]).stdout
    assert "asked  before    got" in shown
    was, now = (run["targets"][0]["got_in_all"] for run in (before, result))
    assert re.search(f"{was:.1%} +{now:.1%}", shown)


def test_a_trace_beside_the_scenario_gives_waits_also_before_the_changes(vacnet, scenario):
    scenario.write_text(SCENARIO.replace("work_seconds = 300", 'trace = "jobs.swf"'))
    scenario.with_name("jobs.swf").write_text("1 10 -1 60 1\n2 3000 -1 60 1\n3 3100 -1 60 99\n")
    changes = ("--set", "hours=1", "--set", "payloads.one.boot_seconds=60", "--compare", "--rule", "central")
    result = json.loads(vacnet("simulate", scenario, *changes, "--json").stdout)
    now, before = result["targets"][0], result["before"]["targets"][0]
    assert (now["jobs_started"], now["wait_mean_seconds"], now["wait_p95_seconds"]) == (2, 60.2, 60.2)
    assert (before["jobs_started"], before["wait_mean_seconds"]) == (2, 5.2)
    shown = vacnet("simulate", scenario, *changes).stdout
    assert result["assumed"][0] in shown
    assert re.search(r"^one .* 2 +5s +1m00s +1m00s ", shown, re.MULTILINE)


@pytest.mark.medium
def test_a_site_whose_shares_all_fall_to_nothing_is_shown(vacnet, scenario):
    changes = ("target_shares.one=[[0, 0]]", "target_shares.two=[[0, 0]]")
    done = vacnet("simulate", scenario, *(word for change in changes for word in ("--set", change)))
    assert (done.returncode, done.stderr) == (0, "")


MISTAKES = {
    "nothing": ((), 2, "--from-live"),
    "both": (("SITE", "--from-live"), 2, "--from-live"),
    "no-file": (("SITE.missing",), 66, "site.toml.missing"),
    "misspelt": (("share",), 66, "shares"),
    "no-value": (("SITE", "--set", "hours"), 2, "--set 'hours'"),
    "bad-key": (("SITE", "--set", "a b=3"), 2, "--set 'a b=3'"),
    "bad-value": (("SITE", "--set", "targets.one.target_share=lots"), 78, '"lots"'),
    "no-toml": (("SITE", "--set", "targets.tow.target_share=1 1"), 78, "--set:1: "),
    "negative": (("SITE", "--add-factories", "-1"), 2, "--add-factories -1"),
    "too-many": (("SITE", "--add-factories", "99999999"), 2, "2000"),
    "rule": (("SITE", "--rule", "vac2"), 2, "`vacnet simulate --help`"),
}


@pytest.mark.parametrize(("words", "code", "named"), MISTAKES.values(), ids=MISTAKES)
def test_a_mistake_is_reported_in_one_line(vacnet, scenario, words, code, named):
    done = vacnet("simulate", *(word.replace("SITE", str(scenario)) for word in words))
    assert (done.returncode, done.stdout) == (code, "")
    assert len(done.stderr.splitlines()) == 1
    assert named in done.stderr
    if code == 2 and "--rule" not in words:  # other messages are recorded where they are made
        wording.check(done.stderr)


def test_each_mistake_of_a_scenario_has_its_line(vacnet, tmp_path):
    bad = tmp_path / "bad.toml"
    bad.write_text(SCENARIO.replace("count = 2", "count = -2").replace("300", "0"))
    done = vacnet("simulate", bad)
    assert (done.returncode, done.stdout) == (78, "")
    count, work = done.stderr.splitlines()
    assert count.startswith(f"vacnet: {bad}:4: factories.node.count: -2 ")
    assert work.startswith(f"vacnet: {bad}:13: payloads.one.work_seconds: 0 ")


def live_answers(space, why=IDLE):
    whys = {
        f"/v1/targets/{target.name}/why": WhyState(factory=space.factory, time=scenes.NOW, why=why)
        for target in space.targets
    }
    return {**answers(), "/v1/space": space, **whys}


@pytest.mark.slow
def test_the_live_space_is_what_the_factory_says_and_the_rest_is_told_as_assumed(vacnet, short_path):
    space = scenes.SPACES["healthy"]
    with answering(short_path / "control.sock", live_answers(space)) as socket:
        done = vacnet("simulate", "--from-live", "--json", "--set", "hours=0.2", socket=socket)
        shown = vacnet("simulate", "--from-live", "--set", "hours=0.2", socket=socket)
    assert (done.returncode, done.stderr) == (0, "")
    result = json.loads(done.stdout)
    live = [factory for factory in space.factories if factory.state == "live"]
    assert result["scenario"] == LIVE_SPACE
    assert (result["factories"], result["processors"]) == (len(live), sum(f.processors_total for f in live))
    assert {target["name"] for target in result["targets"]} == {target.name for target in space.targets}
    for target in space.targets:
        assert any(text.startswith(f"{target.name}: ") for text in result["assumed"])
    assert result["assumed"][0] in shown.stdout


def _live_pilots(short_path, **changes):
    """Return the scenario of a live space whose `why` has these changes, and the assumptions."""
    live = live_answers(scenes.SPACES["healthy"], replace(IDLE, **changes))
    with answering(short_path / "control.sock", live) as socket:
        file, _, assumed = live_scenario(FactoryOptions(socket=socket, config=short_path))
    return tomllib.loads(file.data.decode()), assumed


def test_a_gain_that_vacnet_has_raised_is_not_simulated_as_the_targets_own(short_path):
    scenario, _ = _live_pilots(short_path, gain=2, window=replace(IDLE.window, gain=16))
    assert {target["gain"] for target in scenario["targets"].values()} == {2}


def test_it_is_told_as_assumed_that_jobs_show_in_cpu_time(short_path):
    facts = EvidenceFacts(
        shows_work=True, empty_seconds=0, empty_cpu_seconds=0, waiting_age_seconds=None, machines=()
    )
    scenario, assumed = _live_pilots(short_path, evidence=facts)
    assert sum(USES_CPU in text for text in assumed) == len(scenario["targets"])


@pytest.mark.parametrize("jobs", ["jobs_per_hour=60", "jobs=[[0, 5]]"])
def test_given_jobs_run_although_the_live_queue_is_empty_and_the_comparison_has_none(
    vacnet, short_path, jobs
):
    space = scenes.SPACES["healthy"]
    empty = tuple(msgspec.structs.replace(target, waiting=0) for target in space.targets[:2])
    space = msgspec.structs.replace(space, targets=empty)
    changes = ("--set", "hours=0.2", "--set", f"payloads.{empty[0].name}.{jobs}")
    with answering(short_path / "control.sock", live_answers(space)) as socket:
        done = vacnet("simulate", "--from-live", "--quick", "--compare", "--json", *changes, socket=socket)
    result = json.loads(done.stdout)

    assert [one["name"] for one in result["targets"] if one["jobs_started"]] == [empty[0].name]
    assert all(one["machines_useless"] for one in result["before"]["targets"])
    wording.check(result["assumed"])


def test_a_live_factory_in_reserve_is_simulated_as_that(short_path, tmp_path):
    space = scenes.SPACES["healthy"]
    rented = msgspec.structs.replace(space.factories[1], name="cloud", overflow_after_seconds=120)
    space = msgspec.structs.replace(space, factories=(*space.factories, rented))
    with answering(short_path / "control.sock", live_answers(space)) as socket:
        file, _, _ = live_scenario(FactoryOptions(socket=socket, config=tmp_path))
    (kind,) = build_site([file]).reserve
    assert (kind.name, kind.count, kind.overflow_after_seconds) == ("reserve-1", 1, 120)


def test_what_the_settings_of_the_host_say_is_not_guessed(short_path, tmp_path):
    space = scenes.SPACES["healthy"]
    name, *others = (target.name for target in space.targets)
    (tmp_path / "vacnet.toml").write_text(
        f"""
        [space]
        name = "{space.space}"
        [factory]
        name = "{space.factory}"
        processors_per_superslot = 4
        [targets.{name}]
        container_command = "/bin/work"
        root_image = "docker://registry.example.org/work:1"
        proof = "job_started"
        min_processors = 2
        """
    )
    with answering(short_path / "control.sock", live_answers(space)) as socket:
        file, _, assumed = live_scenario(FactoryOptions(socket=socket, config=tmp_path))
    scenario = tomllib.loads(file.data.decode())
    options = {"target_share": 1.0, "gain": IDLE.window.gain, "group": IDLE.group}
    said = {"min_processors": 2, "max_processors": 2, "proof": "job_started"}
    assert scenario["targets"][name] == {**options, **said}
    assert {kind["processors_per_superslot"] for kind in scenario["factories"].values()} == {4}
    notes = Counter(text.partition(":")[0] for text in assumed)  # one on the payload, one on guessed options
    assert [notes[target] for target in (name, *others)] == [1, *[2] * len(others)]
    wording.check(assumed)


def test_a_live_space_without_targets_is_said_to_have_none(vacnet, short_path):
    space = msgspec.structs.replace(scenes.SPACES["healthy"], targets=())
    with answering(short_path / "control.sock", live_answers(space)) as socket:
        done = vacnet("simulate", "--from-live", socket=socket)
    assert done.returncode == 1
    wording.check(done.stderr)


def test_without_a_factory_the_live_space_cannot_be_had(vacnet):
    done = vacnet("simulate", "--from-live")
    assert done.returncode == 69
    assert len(done.stderr.splitlines()) == 1


class _Terminal(io.StringIO):
    def isatty(self):
        return True


@pytest.mark.parametrize(
    ("stream", "patience", "last"), [(_Terminal(), 1, "\r\x1b[K"), (io.StringIO(), 30, "left\n")]
)
def test_a_long_run_tells_how_far_it_is(monkeypatch, stream, patience, last):
    monkeypatch.setattr(sys, "stderr", stream)
    now = [100.0]
    monkeypatch.setattr(time, "monotonic", lambda: now[0])
    with SimulationProgress() as progress:
        now[0] = 99.9 + patience
        progress(0.1)
        assert stream.getvalue() == ""
        now[0] = 100.0 + patience
        progress(0.2)
        assert f"simulated 20%, about {duration(4 * patience)} left" in stream.getvalue()
        progress(0.3)
        assert "30%" not in stream.getvalue()
        now[0] += patience
        progress(0.5)
        assert "simulated 50%" in stream.getvalue()
    assert stream.getvalue().endswith(last)


@pytest.mark.medium
def test_the_plot_is_saved_beside_json(vacnet, scenario, tmp_path):
    done = vacnet("simulate", scenario, "--json", "--svg", tmp_path / "plot.svg")
    assert json.loads(done.stdout)["processors"] == 8
    assert ">one<" in (tmp_path / "plot.svg").read_text()
