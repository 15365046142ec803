"""What a factory reports to monitoring: conditions by stable names, and numbers."""

import os
from random import Random
from types import MappingProxyType, SimpleNamespace

import msgspec

from tests import wording
from vacnet.agent.agent import Agent
from vacnet.agent.events import AgentSettings, HostChanged, KeysChanged, Restored, Ticket
from vacnet.agent.host_facts import HostFacts
from vacnet.agent.own_machine import OwnMachine
from vacnet.api.space import FactoryState
from vacnet.api.vetoes import Veto
from vacnet.config.engines import Model
from vacnet.config.model import Target
from vacnet.decide.host_failures import Suspicion
from vacnet.factory.control import answers
from vacnet.factory.control.answers import conditions, numbers
from vacnet.factory.health.warnings import Warnings
from vacnet.problems import Problem
from vacnet.view.work import keeps_failing_to_start

NOW = 1000.0


def _agent(facts, suspicions=None):
    settings = AgentSettings(
        space="s", factory="f0", processors=4, targets=(Target(name="a", target_share=1.0),)
    )
    restored = Restored(epoch=1, instance=bytes(8), suspicions=suspicions or {})
    agent = Agent(settings, restored, KeysChanged(()), Random(0), NOW)
    agent.handle(HostChanged(facts), NOW)
    return agent


def _warned(**lines):
    warned = Warnings(lambda _event: None)
    for topic, line in lines.items():
        warned.replace(topic, (Problem(f"{topic}.bad", line),))
    return warned


def _told(agent, warned=None):
    return {one.name: one.words for one in conditions(agent, warned or _warned(), NOW)}


def test_a_healthy_factory_has_no_conditions():
    assert _told(_agent(HostFacts())) == {}


def test_vetoes_topics_and_engines_are_reported_by_name():
    away = MappingProxyType({Model.PROCESS: Problem("test.broken", "no bubblewrap")})
    agent = _agent(HostFacts(draining="draining: new DIMMs", engines_away=away))
    told = _told(agent, _warned(settings="line 3", override="o.toml"))
    assert told == {
        "draining": "draining: new DIMMs",
        "settings": "line 3",
        "override": "o.toml",
        "engine": "process: no bubblewrap",
    }


def test_bad_settings_at_the_start_are_reported_as_a_restriction_alone():
    assert _told(_agent(HostFacts(vetoes={Veto.SETTINGS: Problem("settings.restricted", "line 3")}))) == {}


def test_a_host_that_suspects_itself_is_reported_as_a_black_hole():
    suspicion = Suspicion(count=1, since=NOW, until=NOW + 600.0, failed=5.0, tried=5.0)
    (found,) = conditions(_agent(HostFacts(), {"a": suspicion}), _warned(), NOW)
    assert found.name == "black-hole"
    wording.check(found.problem)


def _tried(agent, *, waits):
    """Try to make machines of target `a` that cannot be had, one after the other."""
    local = agent.scheduler.targets["a"].local
    for number, seconds in enumerate(waits):
        local.drop(f"u{number}", "https://example.org/i.img: HTTP 404", seconds, NOW)
    return _told(agent)


def test_a_target_that_cannot_start_is_reported_only_if_that_persists():
    agent = _agent(HostFacts())
    assert _tried(agent, waits=[10.0, 20.0, 40.0]) == {}
    assert "HTTP 404" in _tried(agent, waits=[80.0])["not-made"]


def test_the_report_ends_when_a_machine_runs_or_there_was_no_attempt_for_long():
    agent = _agent(HostFacts())
    _tried(agent, waits=[80.0])
    local = agent.scheduler.targets["a"].local
    assert keeps_failing_to_start(local, NOW + 100.0)
    assert not keeps_failing_to_start(local, NOW + 200.0)
    local.begin(OwnMachine("u9", local.target, 1, Ticket(0, "", 0), created_at=NOW), NOW)
    assert _told(agent) == {}


def _view(name, state, *, itself=False):
    values = dict.fromkeys(FactoryState.__struct_fields__, 0)
    values |= {"name": name, "state": state, "itself": itself, "machines_running": 3, "processors_total": 4}
    return FactoryState(**values)


def test_peers_are_counted_and_those_that_are_quiet_are_named(tmp_path):
    views = (
        _view("f0", "live", itself=True),
        _view("f1", "live"),
        _view("f2", "silent"),
        _view("f3", "departed"),
    )
    found = numbers(views, ("f9",), tmp_path, 7)
    assert (found.peers_live, found.peers_silent, found.peers_unheard) == (1, ("f2",), ("f9",))
    assert (found.machines_running, found.dropped_last_hour) == (3, 7)
    assert 0 < found.disk_free_bytes <= found.disk_total_bytes
    assert found.disk_total_bytes == os.statvfs(tmp_path).f_blocks * os.statvfs(tmp_path).f_frsize
    assert msgspec.json.decode(msgspec.json.encode(found), type=type(found)) == found


async def test_a_slow_history_has_the_time_at_which_it_was_finished(monkeypatch):
    clock = SimpleNamespace(now=1e9)
    monkeypatch.setattr(answers, "time", SimpleNamespace(time=lambda: clock.now))

    class SlowRecord:
        async def tallies(self, _since):
            clock.now += 9
            return ()

        async def oldest_time(self):
            return 1.0

    factory = SimpleNamespace(
        record=SlowRecord(), settings=lambda: SimpleNamespace(factory=SimpleNamespace(name="f0"))
    )
    assert (await answers.FactoryAnswers.history(factory, 5)).time == clock.now
