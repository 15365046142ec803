"""A host that gets nothing done says so, with the last reason; an empty queue and orders are no fault."""

import asyncio
from random import Random
from types import MappingProxyType, SimpleNamespace

import pytest
from msgspec.structs import replace

from tests import wording
from tests.support.answer_builders import make_machine
from vacnet.agent.agent import Agent
from vacnet.agent.events import (
    AgentSettings,
    HostChanged,
    KeysChanged,
    MachineEnded,
    MachineProved,
    MachinesMeasured,
    MachineStarted,
    QueueAnswered,
    Restored,
    StartMachine,
    Woke,
)
from vacnet.agent.host_facts import HostFacts
from vacnet.agent.readiness import PeerContact
from vacnet.api.conditions import ENDING_SECONDS
from vacnet.config.model import Proof, Target
from vacnet.factory.health import work
from vacnet.factory.health.warnings import Warnings
from vacnet.factory.health.work import WorkWatch
from vacnet.outcomes import Ending, Policy, judge

pytestmark = pytest.mark.medium

NO_SQUID = b"600 no squid answers"
EMPTY = b"300 no work"
BROKEN_HOST = b"500 no scratch disk"
DONE = b"200 done"
LONG = 1200.0


class Site:
    """A factory alone with one target, whose machines live for five seconds or `life`."""

    def __init__(self, *others, **options):
        self.now, self.said, self.told = 1000.0, b"", []
        targets = (Target(**{"name": "atlas", "target_share": 1.0, **options}), *others)
        settings = AgentSettings(space="s", factory="f0", processors=2, targets=targets)
        restored = Restored(epoch=1, instance=bytes(8))
        self.agent = Agent(settings, restored, KeysChanged(()), Random(0), self.now)
        self.warnings = Warnings(self.told.append)
        record = SimpleNamespace(recent=self._recent)
        self.watch = WorkWatch(lambda: self.agent, list, record, self.warnings, str)
        self.ends, self.says_job_started, self.life = {}, False, 5.0
        self.load = None
        """The processors that each machine keeps busy; None if that is not measured."""

    async def _recent(self, _limit):
        code, _, text = self.said.decode().partition(" ")
        last = {"id": "1_atlas_00", "target": "atlas", "message_code": int(code), "message_text": text}
        return [SimpleNamespace(**last)]

    async def run(self, seconds, said):
        """Let time pass in which each machine ends with these words; return the warnings."""
        self.said, until = said, self.now + seconds
        while self.now < until:
            ended = {uuid for uuid, (at, _) in self.ends.items() if at <= self.now}
            for uuid in ended:
                _, lived = self.ends.pop(uuid)
                outcome = judge(Ending(lived_seconds=lived, message=said), Policy(fizzle_seconds=600))
                self.agent.handle(MachineEnded(uuid, outcome, lived), self.now)
            if self.load is not None:
                used = {uuid: self.load * (self.now - at + life) for uuid, (at, life) in self.ends.items()}
                self.agent.handle(MachinesMeasured(used), self.now)
            self.agent.handle(Woke(), self.now)
            for effect in self.agent.effects():
                if isinstance(effect, StartMachine):
                    self.agent.handle(MachineStarted(effect.uuid), self.now)
                    if self.says_job_started:
                        self.agent.handle(MachineProved(effect.uuid), self.now)
                    self.ends[effect.uuid] = self.now + self.life, self.life
            await self.watch.check_targets(self.now)
            self.now += 1.0
        return self.warnings.about("machines")


@pytest.mark.parametrize("said", [NO_SQUID, BROKEN_HOST])
async def test_machines_that_go_on_failing_are_told_once_with_the_last_reason(said):
    site = Site()
    assert await site.run(60.0, said) == ()
    (problem,) = await site.run(LONG, said)
    assert problem.code == "target.failing"
    assert said.decode() in problem.text
    wording.check(problem)
    assert [event.name for event in site.told] == ["machines.bad"]


async def test_machines_that_do_nothing_useful_for_hours_are_told_however_they_end(monkeypatch):
    monkeypatch.setattr("vacnet.view.work.USELESS_SECONDS", LONG)
    site = Site()
    assert await site.run(LONG - 60.0, b"100 removed by a cleaner") == ()
    (problem,) = await site.run(120.0, b"100 removed by a cleaner")
    assert problem.code == "target.useless"
    wording.check(problem)


async def test_machines_that_a_drain_has_ended_are_no_failures(monkeypatch):
    monkeypatch.setattr("vacnet.view.work.USELESS_SECONDS", LONG)
    monkeypatch.setattr("vacnet.view.work.USELESS_ENDS", 2)
    site = Site()
    await site.run(60.0, DONE)
    site.agent.handle(HostChanged(HostFacts(draining="new DIMMs")), site.now)
    assert await site.run(2 * LONG, b"100 stopped") == ()
    site.agent.handle(HostChanged(HostFacts()), site.now)
    assert await site.run(3.0, DONE) == ()


@pytest.mark.parametrize("said", [EMPTY, DONE])
async def test_an_empty_queue_and_work_are_no_fault(said, monkeypatch):
    monkeypatch.setattr("vacnet.view.work.USELESS_SECONDS", LONG / 2)
    site = Site()
    assert await site.run(LONG, said) == ()
    assert await site.run(60.0, NO_SQUID) == ()
    assert site.told == []


async def test_the_warning_ends_when_machines_do_better_for_a_while():
    site = Site()
    await site.run(LONG, NO_SQUID)
    assert await site.run(ENDING_SECONDS / 2, DONE)
    assert await site.run(3 * ENDING_SECONDS, DONE) == ()
    assert [event.name for event in site.told] == ["machines.bad", "machines.good"]


async def test_machines_that_seem_to_work_and_then_fail_do_not_end_the_warning():
    site = Site()
    await site.run(LONG, NO_SQUID)
    site.life = 400.0
    site.load = 1.0
    await site.run(2 * LONG, NO_SQUID)
    assert {event.name for event in site.told} == {"machines.bad"}


async def test_a_warning_that_waits_for_the_next_failure_says_so():
    site = Site()
    await site.run(LONG, NO_SQUID)
    site.life = 10 * LONG
    site.load = 1.0
    while not site.ends:
        await site.run(5.0, NO_SQUID)
    (problem,) = await site.run(300.0, NO_SQUID)
    assert problem.code == "target.kept-failing"
    wording.check(problem)


async def test_machines_that_seem_to_work_and_do_end_the_warning():
    site = Site()
    await site.run(LONG, NO_SQUID)
    site.life = 10 * LONG
    site.load = 1.0
    assert await site.run(LONG, DONE) == ()


async def test_machines_that_only_seem_to_work_are_useless(monkeypatch):
    monkeypatch.setattr("vacnet.view.work.USELESS_SECONDS", 2 * LONG)
    site = Site()
    site.life = 200.0
    site.load = 1.0
    (problem,) = await site.run(2 * LONG + 60.0, b"100 removed by a cleaner")
    assert problem.code == "target.useless"


@pytest.mark.parametrize(
    "facts",
    [HostFacts(draining="new DIMMs"), HostFacts(holds=MappingProxyType({"atlas": "held: bad image"}))],
)
async def test_an_order_of_the_admin_ends_it_at_once(facts):
    site = Site()
    assert await site.run(LONG, NO_SQUID)
    site.agent.handle(HostChanged(facts), site.now)
    assert await site.run(1.0, NO_SQUID) == ()


async def test_a_host_too_small_for_every_target_says_so():
    large = {"min_processors": 4, "max_processors": 4}
    others = Target(name="small", target_share=1.0), Target(name="none")
    sites = Site(**large), Site(others[0], **large), Site(others[1], target_share=0.0, **large)
    for site in sites:
        await site.run(10.0, DONE)
    (problem,), *well = [site.warnings.about("idle") for site in sites]
    assert problem.code == "idle.too-small"
    wording.check(problem)
    assert well == [(), ()]


async def test_jobs_that_stand_still_for_a_cause_without_a_condition_are_a_warning():
    site = Site(target_share=0.0, work_command="/bin/count")
    for _ in range(34):
        await site.run(10.0, DONE)
        site.agent.handle(QueueAnswered("atlas", 3), site.now)
    assert [event.name for event in site.told] == ["standstill.bad"]


async def test_a_factory_that_settles_for_ever_says_so():
    site = Site()
    site.agent.host.update(PeerContact(live=1, synced_at=None), site.now)
    await site.watch.check_targets(site.now + 500.0)
    assert site.warnings.about("idle") == ()
    await site.watch.check_targets(site.now + 700.0)
    (problem,) = site.warnings.about("idle")
    assert problem.code == "idle.not-synced"
    wording.check(problem)


def _machine(state):
    return make_machine(0, "atlas", state, processors=8, message="over")


def test_a_machine_that_said_how_it_ended_and_still_runs_is_told(tmp_path):
    warnings, machine = Warnings(lambda _event: None), replace(_machine("running"), directory=str(tmp_path))
    watch = WorkWatch(None, lambda: [machine], SimpleNamespace(problem=None), warnings, str)
    watch.check_machines(0.0)
    (tmp_path / "joboutputs").mkdir()
    (tmp_path / "joboutputs" / "shutdown_message").write_text("200 done\n")
    watch.check_machines(9000.0)
    watch.check_machines(12000.0)
    assert warnings.about("stuck") == ()
    watch.check_machines(12700.0)
    (problem,) = warnings.about("stuck")
    assert problem.code == "machine.stuck-running"
    wording.check(problem)


async def test_machines_are_not_stuck_while_the_host_sleeps(monkeypatch):
    site, rounds = Site(), iter(range(2))
    machines = [_machine("starting"), _machine("stopping")]
    watch = WorkWatch(lambda: site.agent, lambda: machines, SimpleNamespace(problem=None), site.warnings, str)

    async def sleep(_seconds):
        site.now += 36_000.0
        if next(rounds, None) is None:
            raise asyncio.CancelledError

    monkeypatch.setattr(work, "boot_seconds", lambda: site.now)
    monkeypatch.setattr(work, "tick", sleep)
    with pytest.raises(asyncio.CancelledError):
        await watch.run()
    assert site.warnings.about("stuck") == ()


@pytest.mark.parametrize(("state", "patience"), [("stopping", 90.0), ("starting", 3600.0), ("running", None)])
def test_a_machine_that_neither_ends_nor_starts_is_told(state, patience):
    warnings, record = Warnings(lambda _event: None), SimpleNamespace(problem=None)
    machines = [_machine(state)]
    told, others = {}, []
    watch = WorkWatch(None, lambda: machines, record, warnings, others.append)
    for now in range(0, 100_000, 30):
        watch.check_machines(float(now))
        if problems := warnings.about("stuck"):
            told[now] = problems
    assert min(told, default=None) == (patience and patience + 30)
    assert all(problem.code == f"machine.stuck-{state}" for (problem,) in told.values())
    if told:
        wording.check(warnings.about("stuck"))
    assert bool(others[-1]) is bool(told)
    machines.clear()
    watch.check_machines(100_000.0)
    assert warnings.about("stuck") == ()


async def test_machines_that_all_fail_after_job_started_are_told_within_a_minute():
    site = Site(proof=Proof.JOB_STARTED)
    site.says_job_started = True
    (problem,) = await site.run(60.0, NO_SQUID)
    assert (problem.code, problem.target) == ("target.failing-here", "atlas")
    assert site.agent.scheduler.targets["atlas"].status.window.number == 0


async def test_the_warning_lasts_between_slow_failures_and_ends_when_machines_outlive_them():
    site = Site(proof=Proof.JOB_STARTED)
    site.says_job_started, site.life = True, 900.0
    await site.run(6 * 900.0, NO_SQUID)
    assert [event.name for event in site.told] == ["machines.bad"]
    site.life = 86_400.0
    assert await site.run(4 * 900.0, NO_SQUID) == ()


def test_settings_that_differ_are_a_warning_only_once_that_has_lasted():
    rows = [SimpleNamespace(row=SimpleNamespace(settings_digest=digest)) for digest in (b"a", b"", b"b")]
    agent = SimpleNamespace(gossip=SimpleNamespace(table=SimpleNamespace(live=lambda _now: rows)))
    warnings = Warnings(lambda _event: None)
    watch, shown = WorkWatch(lambda: agent, list, None, warnings, str), []
    for now in (0.0, 500.0, 601.0):
        watch.check_settings(now)
        shown.append(len(warnings.notices()))
    assert shown == [0, 0, 1]
