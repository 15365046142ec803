"""Which constraint keeps a target from starting a machine here, and how it is explained."""

from random import Random

import pytest
from msgspec.structs import replace

from tests import wording
from tests.unit.agent.one_host import NOW, PROBLEM, OneHost, make_machine, make_target, set_status
from vacnet.agent.agent import Agent
from vacnet.agent.constraints import CONSTRAINTS, Blocked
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
from vacnet.agent.overflow import Overflow
from vacnet.api.rules import Rule
from vacnet.config.engines import Model
from vacnet.config.model import Target
from vacnet.decide.host_failures import TRIAL_SECONDS, Cause, FailedJobs, LocalBackOff, Suspicion
from vacnet.decide.placement import Resources, fits
from vacnet.decide.rollout import Replacement
from vacnet.decide.target_status import Claim
from vacnet.gossip.rows import Hold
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
    assert started == []
    assert reason.rule == "quota.used-up"
    assert reason.words == "QUOTA"
    started, reason = _first_start(
        HostFacts(blocked={Rule.QUOTA_UNKNOWN: {EVERY_TARGET: Problem("test.broken", "WHY")}})
    )
    assert started == []
    assert reason.rule == "quota.unknown"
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
    assert max(counts) == 5
    assert counts[-1] == 5
    assert reason.rule == Rule.CLOUD_BUILDING
    wording.check(reason.words)


# --- the first unmet constraint -----------------------------------------------------------------------------


def _set(owner, **fields):
    for name, value in fields.items():
        setattr(owner, name, value)


CAUSES = {
    Rule.TARGET_BUG: lambda host: host["t"].pause_after_bug(NOW),
    Rule.SHARE_NONE: lambda host: _set(host["t"], offered=False),
    Rule.HOLD_SPACE: lambda host: _set(host["t"].local, hold=Hold(number=1, held=True)),
    Rule.HOLD_HERE: lambda host: host.report(holds={"t": "held"}),
    Rule.HOST_VETO: lambda host: host.report(draining="new fans"),
    Rule.ENGINE_AWAY: lambda host: host.report(engines_away={host["t"].definition.machine_model: PROBLEM}),
    Rule.FIT_NEVER: lambda host: host["t"].local.define(make_target(size=9)),
    Rule.FILES_AWAY: lambda host: host.report(blocked={Rule.FILES_AWAY: {"t": PROBLEM}}),
    Rule.OVERFLOW_RESERVE: lambda host: _set(host["t"].space, overflow=Overflow(60)),
    Rule.TIME_SHORT: lambda host: host.report(deadline_at=NOW + 1),
    Rule.FIT_NONE: lambda host: host.fill("t", 8),
}


@pytest.mark.parametrize("rule", CAUSES)
def test_a_cause_is_named_by_its_rule(rule):
    host = OneHost()
    assert host.check().first_unmet() is None
    CAUSES[rule](host)
    assert host.check().first_unmet() is rule


@pytest.mark.parametrize("rule", [rule for rule, test in CONSTRAINTS.items() if isinstance(test, Blocked)])
def test_the_daemon_can_block_one_target_and_leave_the_others(rule):
    host = OneHost(make_target("t"), make_target("other"))
    host.report(blocked={rule: {"t": PROBLEM}})
    assert host.check("t").first_unmet() is rule
    assert host.check("other").first_unmet() is None


def test_missing_files_do_not_stop_a_rollout_from_trying():
    host = OneHost()
    host.report(blocked={Rule.FILES_AWAY: {"t": PROBLEM}})
    host["t"].rollout.follow_space(Replacement(outdated=1), NOW)
    assert host.check().first_unmet() is None


def _jobs_fail_only_here(local):
    local.self_check.cause = Cause.HOST
    local.self_check.failed_jobs = FailedJobs(
        count=2, since=NOW - 100, last_at=NOW - 10, longest_seconds=HOUR
    )


PAUSES = {
    "not made": (Rule.TARGET_NOT_MADE, lambda local: local.drop("m", "no image", 10, NOW - 10)),
    "suspect": (Rule.LOCAL_SUSPECT, lambda local: _set(local.self_check, suspicion=Suspicion(1, 0.0, NOW))),
    "failed": (
        Rule.LOCAL_BACK_OFF,
        lambda local: _set(local, back_off=LocalBackOff(1, NOW), error_at=NOW - 10),
    ),
    "no work": (Rule.LOCAL_BACK_OFF, lambda local: _set(local, back_off=LocalBackOff(1, NOW, no_work=True))),
    "jobs failed": (Rule.LOCAL_BACK_OFF, _jobs_fail_only_here),
    "emptied": (Rule.LOCAL_DRAINED, lambda local: _set(local, emptied_until=NOW)),
}
"""Each ends at `NOW`."""


@pytest.mark.parametrize("case", PAUSES)
def test_a_pause_ends_at_its_time(case):
    rule, pause = PAUSES[case]
    host = OneHost()
    pause(host["t"].local)
    assert host.check(now=NOW - 1).first_unmet() is rule
    assert host.check(now=NOW).first_unmet() is None


@pytest.mark.parametrize("case", ["suspect", "failed", "no work", "jobs failed"])
def test_after_a_pause_one_machine_is_tried_before_more_start(case):
    rule, pause = PAUSES[case]
    host = OneHost()
    pause(host["t"].local)
    host.run("t")
    assert host.check().first_unmet() is rule


def test_long_after_a_pause_machines_start_together():
    host = OneHost()
    _set(host["t"].local, back_off=LocalBackOff(1, NOW - TRIAL_SECONDS), error_at=NOW - TRIAL_SECONDS - 10)
    host.run("t")
    assert host.check().first_unmet() is None


def test_a_host_without_failures_does_not_wait_for_its_first_machine():
    host = OneHost()
    host["t"].local.back_off = LocalBackOff(0, NOW - 1)
    host.run("t")
    assert host.check().first_unmet() is None


@pytest.mark.parametrize(
    ("cap", "unmet"), [(0, None), (3, None), (2, Rule.CAP_FACTORY), (1, Rule.CAP_FACTORY)]
)
def test_two_machines_reach_a_cap_of_two_on_this_host(cap, unmet):
    host = OneHost(make_target(max_machines_per_factory=cap))
    host.fill("t", 2)
    assert host.check().first_unmet() is unmet


RIVAL = Claim("rival", 0, NOW + 30, 2)


@pytest.mark.parametrize(
    ("cap", "status", "is_reached"),
    [
        ({"max_machines_running": 2}, {"machines_running": 1}, False),
        ({"max_machines_running": 2}, {"machines_running": 2}, True),
        ({"max_machines_running": 2}, {"machines_running": 1, "claims": (RIVAL,)}, True),
        ({"max_processors_running": 8}, {"processors": 6}, False),
        ({"max_processors_running": 8}, {"processors": 7}, True),
    ],
    ids=["one is left", "none is left", "a rival has claimed it", "room for one", "room for half of one"],
)
def test_a_cap_of_the_space_must_leave_a_whole_machine(cap, status, is_reached):
    host = OneHost(make_target(size=2, **cap))
    set_status(host["t"], **status)
    assert host.check().first_unmet() is (Rule.CAP_SPACE if is_reached else None)


def test_a_cap_of_the_space_must_leave_the_size_that_was_claimed():
    host = OneHost(make_target(max_processors=4, max_processors_running=8))
    set_status(host["t"], processors=5)
    host["t"].claim.claim(host["t"].status, 4, 1, NOW, alone=False)
    assert host.check().first_unmet() is Rule.CAP_SPACE


@pytest.mark.parametrize(
    ("options", "running", "unmet"),
    [
        pytest.param({}, 6, None, id="there is other room"),
        pytest.param({}, 7, Rule.ROOM_EPILOG, id="it has the last room"),
        pytest.param({"size": 2}, 7, Rule.FIT_NONE, id="its room would not be enough"),
        pytest.param({"max_machines_per_factory": 1}, 0, Rule.ROOM_EPILOG, id="it has the last place"),
        pytest.param({"max_machines_per_factory": 2}, 0, None, id="there is another place"),
    ],
)
def test_an_epilog_is_the_reason_only_if_its_end_allows_a_start(options, running, unmet):
    host = OneHost(make_target("t", **options), make_target("other"))
    host.fill("other", running)
    host.capacity.epilogs["ended"] = make_machine(host["t"].definition, processors=1).allocation
    assert host.check().first_unmet() is unmet


@pytest.mark.parametrize(("until", "unmet"), [(NOW + 1, Rule.ROOM_EPILOG), (NOW, None)])
def test_a_probe_lets_other_targets_choose_first_after_its_epilog(until, unmet):
    host = OneHost()
    host["t"].others_first_until = until
    assert host.check().first_unmet() is unmet


@pytest.mark.parametrize(
    ("holder", "how", "running", "unmet"),
    [
        pytest.param("t", "awaited", 5, Rule.ROOM_AWAITED, id="machines leave for it"),
        pytest.param("t", "awaited", 4, None, id="they have left"),
        pytest.param("t", "reservation", 5, Rule.ROOM_FILLING, id="room is kept for it"),
        pytest.param("t", "reservation", 4, None, id="that room is complete"),
        pytest.param("other", "reservation", 4, Rule.ROOM_KEPT, id="its room is kept for another"),
        pytest.param("other", "reservation", 5, Rule.FIT_NONE, id="that room would not be enough"),
        pytest.param("other", "reservation", 0, None, id="there is room for both"),
    ],
)
def test_kept_room_is_the_reason_only_while_it_makes_the_difference(holder, how, running, unmet):
    host = OneHost(make_target("t", 4), make_target("other"))
    host.fill("other", running)
    getattr(host[holder], how).processors = 4
    assert host.check().first_unmet() is unmet


def test_room_that_another_target_has_claimed_is_simply_taken():
    host = OneHost(make_target("t"), make_target("other", 8))
    host["other"].claim.claim(host["other"].status, 8, 1, NOW, alone=False)
    assert host.check().first_unmet() is Rule.FIT_NONE


def test_a_superslot_is_the_reason_if_it_has_the_only_free_processors():
    host = OneHost(
        make_target("t"), make_target("other", min_wallclock_seconds=60), processors_per_superslot=8
    )
    host.run("other", deadline_at=NOW + HOUR)
    assert host.check().first_unmet() is Rule.ROOM_SUPERSLOT
