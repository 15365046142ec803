"""Each veto has all its parts, and reaches `why`, health, the peers and the plan for workers.

A new veto is tested here without an edit.
"""

import ast
import asyncio
from functools import cache
from pathlib import Path
from types import SimpleNamespace

import msgspec
import pytest
from msgspec.structs import replace

from tests.builders import make_settings
from tests.simulation.competing_site import NO_JOBS, CompetingSite
from tools.pages.markdown import ROOT
from tools.pages.monitoring import metrics_page
from tools.waiting import eventually
from vacnet.agent.events import HostChanged, SettingsChanged
from vacnet.api.conditions import CONDITIONS, HostCondition, Measure, SpaceCondition, Topic
from vacnet.api.rules import Rule
from vacnet.api.space import FactoryFlag
from vacnet.api.status import Status
from vacnet.api.vetoes import VETOES, Veto
from vacnet.console.why_answer import answer
from vacnet.factory.health.conditions import ConditionWatch, conditions
from vacnet.factory.health.crashes import CrashWatch, Run
from vacnet.factory.health.warnings import Warnings
from vacnet.factory.host import HostMonitor
from vacnet.factory.site_commands.health import HealthCommands, Pace
from vacnet.gossip.constants import LINE_BYTES_MAX
from vacnet.problems import Problem
from vacnet.view.space import view_of
from vacnet.view.vetoes import EXPLANATIONS
from vacnet.view.why import why_of

each_veto = pytest.mark.parametrize("veto", VETOES, ids=str)
WITH_CONDITION = [veto for veto, kind in VETOES.items() if kind.condition]

# --- no part is missing -------------------------------------------------------------------------------------


@cache
def vetoes_named_in(*patterns):
    paths = (path for pattern in patterns for path in (ROOT / "vacnet").glob(pattern))
    texts = (path.read_text(encoding="utf-8") for path in paths)
    nodes = (node for text in texts if "Veto." in text for node in ast.walk(ast.parse(text)))
    named = (node for node in nodes if isinstance(node, ast.Attribute) and ast.unparse(node.value) == "Veto")
    return {Veto[node.attr] for node in named}


@pytest.mark.parametrize("veto", Veto, ids=str)
def test_a_veto_has_a_row(veto):
    assert veto in VETOES, f"add a row for Veto.{veto.name} to VETOES in vacnet/api/vetoes.py"


@each_veto
def test_a_veto_has_a_name_of_its_own(veto):
    assert veto == f"host.{veto.condition_name}", "the name of a veto begins with `host.`"
    assert veto not in set(Rule), "vacnet/api/rules.py has a rule of this name"
    if VETOES[veto].condition:
        taken = {*Topic, *HostCondition, *Measure, *SpaceCondition}
        assert veto.condition_name not in taken, "vacnet/api/conditions.py has a condition of this name"


@each_veto
def test_something_raises_a_veto(veto):
    assert veto in vetoes_named_in("factory/**/*.py", "agent/readiness.py"), (
        f"nothing raises Veto.{veto.name}: add its check to `HostMonitor._measure` in vacnet/factory/host.py"
    )


def test_a_veto_that_the_agent_raises_has_an_explanation():
    missing = vetoes_named_in("agent/readiness.py") - EXPLANATIONS.keys()
    assert not missing, "add these to EXPLANATIONS in vacnet/view/vetoes.py"


@each_veto
def test_a_veto_has_a_note_or_a_flag_for_other_hosts(veto):
    kind = VETOES[veto]
    assert kind.note or kind.flag, "without a `note`, other hosts cannot say what is wrong"
    assert len(kind.note.encode()) <= LINE_BYTES_MAX, "the `note` is too long for the wire"


@each_veto
def test_the_remedy_of_a_veto_has_no_placeholder(veto):
    assert "{" not in VETOES[veto].remedy, "a veto is about no target, so nothing would fill it in"


def test_the_page_of_conditions_is_up_to_date():
    page = (ROOT / "docs/reference/metrics.md").read_text(encoding="utf-8")
    assert page == metrics_page(), (
        "docs/reference/metrics.md is outdated; run `.venv/bin/python -m tools.pages`"
    )


# --- a site on which one host has a veto --------------------------------------------------------------------

TWO_WORKERS = "target_share = 1\nidle_seconds = 120\nmin_machines_running = 2\n"
BEGINS = 40
PROBLEM = Problem("test.broken", "something is broken")


class Scene:
    """Two hosts with a worker each. The first has the parts of a daemon that deal with vetoes."""

    def __init__(self):
        self.site = CompetingSite(2, 4, app=(TWO_WORKERS, NO_JOBS)).until(BEGINS)
        assert self.site.by_host("app") == [1, 1]
        self.node, self.peer = self.site.nodes
        limits = replace(self.node.settings, memory_free_bytes_min=1, disk_free_bytes_min=1)
        self.node.tell(SettingsChanged(limits))
        self.events = []
        self.warnings = Warnings(self.events.append)
        self.monitor = HostMonitor(make_settings, {}, tuple, lambda facts: self.node.tell(HostChanged(facts)))
        record = SimpleNamespace(problem=None)
        no_disk = Path("/nonexistent")  # so that the free space of a real one raises no condition
        self.watch = ConditionWatch(
            self.node.agent, self.warnings, record, no_disk, self.monitor.set_conditions, self.events.append
        )

    def measure(self, **measured):
        self.monitor.facts = replace(self.monitor.facts, **measured)
        self.node.tell(HostChanged(self.monitor.facts))

    def meet_namesake(self):
        self.node.agent.host.note_conflict("another factory has this name", self.node.now)
        self.measure()

    def crash_again(self):
        async def note_of_last_boot(_key):
            return msgspec.json.encode(Run("last boot", 0.0, crashes=10))

        record = SimpleNamespace(text=note_of_last_boot, save_text=lambda *_: None)
        asyncio.run(CrashWatch(record, self.monitor, self.warnings).begin("this boot", 0.0))

    def fail_health_command(self):
        settings = make_settings('[factory]\nhealth_command = "/bin/false"')
        commands = HealthCommands(lambda: settings, tuple, self.monitor, self.warnings, Pace(confirm=0.0))

        async def run_until_it_fails():
            commands.note_settings()
            running = asyncio.create_task(commands.run())
            await eventually(lambda: self.warnings.about(Topic.HEALTH), poll_seconds=0.005)
            running.cancel()
            await asyncio.wait([running])

        asyncio.run(run_until_it_fails())

    def wait(self, seconds):
        self.watch.check(self.node.now)
        self.site.until(self.site.clock.now + seconds)

    def why(self):
        return why_of(self.node.agent, "app", self.node.now)

    def health(self):
        return {one.name: one for one in conditions(self.node.agent, self.warnings, self.node.now)}

    def seen_by_peer(self):
        factories = view_of(self.peer.agent, self.peer.now).factories
        return next(one for one in factories if one.name == self.node.name)

    def row_at_peer(self):
        members = self.peer.agent.gossip.table.live(self.peer.now)
        return next(one.row for one in members if one.name == self.node.name)


CAUSES = {
    Veto.DRAINING: lambda scene: scene.monitor.set_limits("new fans", None, None),
    Veto.SETTINGS: lambda scene: scene.monitor.set_limits("", None, PROBLEM),
    Veto.CONFLICT: Scene.meet_namesake,
    Veto.DEADLINE: lambda scene: scene.monitor.set_limits("", scene.node.now, None),
    Veto.CRASHES: Scene.crash_again,
    Veto.HEALTH: Scene.fail_health_command,
    Veto.OVERLOAD: lambda scene: scene.measure(load=1000.0),
    Veto.MEMORY: lambda scene: scene.measure(memory_free_bytes=0),
    Veto.DISK: lambda scene: scene.measure(disk_free_bytes=0),
}
"""The others are raised with `set_veto`. So is settling, which a live peer would end at once."""
REPORTED_AS = {
    Veto.SETTINGS: HostCondition.RESTRICTED,
    Veto.CRASHES: Topic.CRASHES,
    Veto.HEALTH: Topic.HEALTH,
}
"""For the vetoes without a condition of their own."""


@cache
def scene_with(veto):
    """Return the scene when the veto has lasted long enough for a worker to move."""
    scene = Scene()
    if veto in CAUSES:
        CAUSES[veto](scene)
    else:
        scene.monitor.set_veto(veto, PROBLEM)
    scene.wait(55)
    return scene


@each_veto
def test_why_names_a_veto_and_its_remedy(veto):
    why = scene_with(veto).why()
    assert [reason.rule for reason in why.vetoes] == [veto]
    assert why.reason.rule == Rule.HOST_VETO
    said = answer(why, 10_000)
    assert why.vetoes[0].words in said
    assert VETOES[veto].remedy in said


@each_veto
def test_health_reports_a_veto(veto):
    scene = scene_with(veto)
    if VETOES[veto].condition:
        assert scene.health()[veto.condition_name].problem.code == veto
        assert veto.condition_name in CONDITIONS  # the labels of the metric
    else:
        reported = [one.name for one in scene.watch.check(scene.node.now)]
        assert reported == [REPORTED_AS.get(veto)], "give its row a `condition`"


@pytest.mark.parametrize("veto", WITH_CONDITION, ids=str)
def test_the_beginning_of_a_veto_is_logged_once_unless_it_has_events_of_its_own(veto):
    scene = scene_with(veto)
    scene.watch.check(scene.node.now)
    assert [event.name for event in scene.events] == ["veto.began"] * VETOES[veto].is_logged


@each_veto
def test_peers_see_the_flag_and_the_note_of_a_veto(veto):
    scene = scene_with(veto)
    assert FactoryFlag.VETO in scene.seen_by_peer().flags
    assert VETOES[veto].flag in scene.row_at_peer().flags
    assert VETOES[veto].note in scene.seen_by_peer().note


@pytest.mark.parametrize("veto", WITH_CONDITION, ids=str)
def test_peers_see_the_condition_of_a_veto_unless_it_is_harmless(veto):
    status = VETOES[veto].condition.status
    seen = {one.name: one.status for one in scene_with(veto).row_at_peer().conditions}
    assert seen.get(veto.condition_name, Status.OK) == status


@each_veto
def test_a_peer_takes_over_the_minimum_unless_the_veto_is_passing(veto):
    at_peer = scene_with(veto).site.by_host("app")[1]
    assert at_peer == (1 if VETOES[veto].is_passing else 2)


# Workers must have ended by a deadline, so they leave before its veto begins.
@pytest.mark.parametrize("veto", [veto for veto in VETOES if veto is not Veto.DEADLINE], ids=str)
def test_a_worker_leaves_before_it_is_replaced_only_if_the_veto_says_why(veto):
    at_once = [request.reason for at, request in scene_with(veto).site.asked_to_leave if at == BEGINS]
    assert at_once == list(filter(None, [VETOES[veto].why_workers_leave]))


def test_when_a_veto_ends_all_four_places_follow():
    scene = Scene()
    scene.monitor.set_veto(Veto.DISK, PROBLEM)
    scene.wait(55)
    scene.monitor.set_veto(Veto.DISK, None)
    scene.wait(120)
    assert scene.why().vetoes == ()
    assert scene.health() == {}
    assert scene.events[-1].name == "veto.ended"
    assert scene.seen_by_peer().flags == ()
    assert scene.site.by_host("app") == [1, 1]


@pytest.mark.parametrize(
    ("own", "expected"),
    [("mend it", "mend it"), ("", VETOES[Veto.DISK].remedy)],
    ids=["its own", "that of the veto"],
)
def test_health_keeps_the_text_and_the_remedy_of_a_problem_apart(own, expected):
    scene = Scene()
    scene.monitor.set_veto(Veto.DISK, replace(PROBLEM, remedy=own))
    assert scene.health()["disk"].problem == Problem("host.disk", PROBLEM.text, expected)


def test_the_words_of_a_problem_are_not_sent_to_peers():
    scene = Scene()
    scene.monitor.set_veto(Veto.DISK, PROBLEM)
    scene.wait(1)
    assert FactoryFlag.VETO in scene.seen_by_peer().flags
    assert PROBLEM.text not in repr(scene.row_at_peer())


# --- what users rely on -------------------------------------------------------------------------------------


@pytest.mark.parametrize(
    ("rule", "flags"),
    [
        ("host.draining", 3),
        ("host.settings", 2),
        ("host.conflict", 18),
        ("host.deadline", 2),
        ("host.crashes", 2),
        ("host.health", 2),
        ("host.settling", 6),
        ("host.overload", 2),
        ("host.memory", 2),
        ("host.disk", 2),
    ],
)
def test_the_published_rules_keep_their_flags_on_the_wire(rule, flags):
    assert scene_with(Veto(rule)).row_at_peer().flags == flags
