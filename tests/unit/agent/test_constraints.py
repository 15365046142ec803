"""Why a target cannot start here: too large for the host, or without a CernVM-FS repository."""

from random import Random

import pytest
from msgspec.structs import replace

from tests import wording
from vacnet.agent.agent import Agent
from vacnet.agent.events import (
    AgentSettings,
    HostChanged,
    KeysChanged,
    MachineAdopted,
    MachineProved,
    MachineStarted,
    Restored,
    RestoredMachine,
    SettingsChanged,
    StartMachine,
    Ticket,
    Woke,
)
from vacnet.agent.host_facts import EVERY_TARGET, HostFacts
from vacnet.api.rules import Rule
from vacnet.config.engines import Model
from vacnet.config.model import Target
from vacnet.decide.placement import Resources, fits
from vacnet.problems import Problem
from vacnet.view.why import why_of

GIB = 1 << 30


@pytest.mark.parametrize(
    ("processors", "memory_gib", "words"),
    [
        (4, 64, "too large for this host: needs 8 processors (this factory offers 4)"),
        (8, 8, "too large for this host: needs 16.0 GiB of memory (this factory offers 8.0 GiB)"),
        (8, 16, ""),
    ],
)
def test_what_never_fits_is_told_with_what_the_host_has(processors, memory_gib, words):
    large = Target(
        name="large", target_share=1.0, min_processors=8, max_processors=8, memory_bytes_per_processor=2 * GIB
    )
    settings = AgentSettings(
        space="s", factory="f", processors=processors, memory_bytes=memory_gib * GIB, targets=(large,)
    )
    agent = Agent(settings, Restored(epoch=1, instance=bytes(8)), KeysChanged(()), Random(1), 0.0)
    agent.handle(HostChanged(HostFacts()), 0.0)
    why = why_of(agent, "large", 0.0)
    assert why is not None
    assert why.reason is not None
    told = why.reason.words if why.reason.rule == "fit.never" else ""
    assert told == words


HOUR = 3600.0


def _beside_a_machine(target, *others, size=1, deadline_at=None):
    """Return why a target is not started on 8 processors, 2 of which a machine of it has for 5 hours."""
    settings = AgentSettings(
        space="s", factory="f", processors=8, processors_per_superslot=size, targets=(target, *others)
    )
    agent = Agent(settings, Restored(epoch=1, instance=bytes(8)), KeysChanged(()), Random(1), 0.0)
    machine = RestoredMachine(
        uuid="u",
        target=target.name,
        processors=2,
        created_at=0.0,
        started_at=0.0,
        proved_at=1.0,
        ticket=Ticket(0, "", -1),
        deadline_at=5 * HOUR,
    )
    agent.handle(MachineAdopted(machine), 0.0)
    agent.handle(HostChanged(HostFacts(deadline_at=deadline_at)), 0.0)
    why = why_of(agent, target.name, 0.0)
    assert why is not None
    assert why.reason is not None
    return why.reason.words


def test_free_processors_of_a_group_that_outlives_a_target_are_not_said_to_end_too_soon():
    target = Target(name="t", target_share=1.0, max_wallclock_seconds=3600)
    joins = Target(name="joins", target_share=1.0, min_wallclock_seconds=3600)
    words = _beside_a_machine(target, joins, size=8)
    wording.check(words)


def test_a_group_that_no_target_can_join_keeps_no_processors():
    target = Target(name="t", target_share=1.0)
    assert "deadline" not in _beside_a_machine(target, size=8)


def test_a_limit_of_processors_is_told_with_what_one_more_machine_needs():
    words = _beside_a_machine(Target(name="t", target_share=1.0, min_processors=2, max_processors_running=3))
    wording.check(words)


def test_a_deadline_is_told_with_how_far_it_is_away():
    target = Target(name="t", target_share=1.0, min_wallclock_seconds=7200)
    words = _beside_a_machine(target, deadline_at=HOUR)
    wording.check(words)


def _unmet(target, facts):
    """Return the constraint that keeps a target off a host of these facts, once the host has settled."""
    settings = AgentSettings(space="s", factory="f", processors=1, targets=(target,))
    agent = Agent(settings, Restored(epoch=1, instance=bytes(8)), KeysChanged(()), Random(1), 0.0)
    agent.handle(HostChanged(facts), 0.0)
    agent.handle(HostChanged(facts), 60.0)
    why = why_of(agent, target.name, 60.0)
    assert why is not None
    return why.reason.rule if why.reason else ""


@pytest.mark.parametrize(
    ("model", "repositories", "is_out"),
    [
        (Model.DOCKER, ("b.example.org", "a.example.org"), True),
        (Model.APPTAINER, ("a.example.org",), True),
        (Model.PROCESS, ("a.example.org",), True),
        (Model.PROCESS, ("b.example.org",), False),
        (Model.PROCESS, ("c.example.org",), True),
        (Model.VM, ("a.example.org",), False),
        (Model.VM_RAW, ("a.example.org",), False),
        (Model.CERNVM3, ("a.example.org",), False),
        (Model.CERNVM4, ("a.example.org",), False),
    ],
)
def test_a_repository_that_hangs_or_is_unknown_keeps_only_those_from_starting_that_see_it(
    model, repositories, is_out
):
    target = Target(name="t", target_share=1.0, machine_model=model, cvmfs_repositories=repositories)
    facts = HostFacts(
        repositories={
            "a.example.org": Problem("test.broken", "/cvmfs/a.example.org hangs"),
            "b.example.org": None,
        }
    )
    assert (_unmet(target, facts) == "cvmfs.away") is is_out


@pytest.mark.parametrize(
    ("credentials", "is_out"),
    [({}, False), ({"t": None}, False), ({"t": Problem("test.broken", "x509cert.pem expired")}, True)],
)
def test_a_target_starts_nothing_while_its_credentials_are_lacking(credentials, is_out):
    target = Target(name="t", target_share=1.0)
    assert (
        _unmet(target, HostFacts(blocked={Rule.CREDENTIALS_AWAY: credentials})) == "credentials.away"
    ) is is_out


@pytest.mark.parametrize(("name", "room_in"), [("other", 5 * HOUR), ("running", None)])
def test_nobody_waits_for_the_end_of_a_machine_to_start_one_more_of_its_target(name, room_in):
    targets = [
        Target(name=each, target_share=1.0, min_processors=8, max_processors=8, min_wallclock_seconds=60)
        for each in ("running", "other")
    ]
    settings = AgentSettings(space="s", factory="f", processors=8, targets=tuple(targets))
    agent = Agent(settings, Restored(epoch=1, instance=bytes(8)), KeysChanged(()), Random(1), 0.0)
    machine = RestoredMachine(
        uuid="u",
        target="running",
        processors=8,
        created_at=0.0,
        started_at=0.0,
        proved_at=1.0,
        ticket=Ticket(0, "", -1),
        deadline_at=5 * HOUR,
    )
    agent.handle(MachineAdopted(machine), 0.0)
    scheduler = agent.scheduler
    assert scheduler.capacity.room_in(scheduler.targets[name], 0.0) == room_in


def test_a_target_without_gpus_fits_while_one_is_kept():
    assert fits(Target(name="t"), Resources(4, 1 << 40, 1 << 40, -1)) == 1


def _scheduler(*targets, processors=8, gpus=0):
    settings = AgentSettings(space="s", factory="f", processors=processors, gpus=gpus, targets=targets)
    agent = Agent(settings, Restored(epoch=1, instance=bytes(8)), KeysChanged(()), Random(1), 0.0)
    return agent.scheduler


def test_a_claim_on_several_machines_takes_the_gpus_of_all():
    scheduler = _scheduler(Target(name="t", target_share=1.0, gpus=1), gpus=4)
    target = scheduler.targets["t"]
    target.claim.claim(target.status, 1, 3, 0.0, alone=False)
    assert scheduler.capacity.free(0.0).gpus == 1


def _first_start(facts):
    target = Target(name="t", target_share=1.0, max_processors=8)
    settings = AgentSettings(space="s", factory="f", processors=8)
    agent = Agent(settings, Restored(epoch=1, instance=bytes(8)), KeysChanged(()), Random(1), 0.0)
    agent.handle(HostChanged(facts), 0.0)
    agent.handle(SettingsChanged(replace(settings, targets=(target,))), 0.0)
    agent.handle(Woke(), 0.0)
    started = [effect.processors for effect in agent.effects() if isinstance(effect, StartMachine)]
    return started, why_of(agent, "t", 0.0).reason


def test_a_quota_that_is_used_up_is_the_reason_and_a_largest_size_is_kept():
    started, reason = _first_start(
        HostFacts(blocked={Rule.QUOTA_USED_UP: {"t": Problem("test.broken", "QUOTA")}})
    )
    assert (started, reason.rule, reason.words) == ([], "quota.used-up", "QUOTA")
    started, reason = _first_start(
        HostFacts(blocked={Rule.QUOTA_UNKNOWN: {EVERY_TARGET: Problem("test.broken", "WHY")}})
    )
    assert (started, reason.rule) == ([], "quota.unknown")
    assert _first_start(HostFacts(processors_max={"t": 4}))[0] == [4]
    assert _first_start(HostFacts())[0] == [8]


def test_no_more_machines_are_starting_than_allowed_for_all_targets_together():
    targets = tuple(Target(name=name, target_share=1.0, gain=16) for name in "ab")
    settings = AgentSettings(space="s", factory="f", processors=100, starting_max=5, targets=targets)
    agent = Agent(settings, Restored(epoch=1, instance=bytes(8)), KeysChanged(()), Random(1), 0.0)
    starting, counts = [], []
    for now in range(120):
        agent.handle(Woke(), now)
        starting += [effect.uuid for effect in agent.effects() if isinstance(effect, StartMachine)]
        counts.append(len(starting))
        if starting and now % 10 == 0:
            agent.handle(MachineStarted(uuid := starting.pop(0)), now)
            agent.handle(MachineProved(uuid), now)
    reason = why_of(agent, "a", 120.0).reason
    assert (max(counts), counts[-1], reason.rule) == (5, 5, Rule.CLOUD_BUILDING)
    wording.check(reason.words)
