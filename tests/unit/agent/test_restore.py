"""A factory that starts again knows of its machines what it knew: each life is led twice, and once restored.

Led: a local hears of a machine as things happen to it. Restored: an agent begins with what the record keeps
of the same life. Both have to say the same of it to the space.
"""

from random import Random

import pytest
from msgspec import structs
from msgspec.structs import replace

from tests.unit.agent.small_space import QUEUE, WORKERS, SmallSpace, make_queue
from vacnet.agent.agent import Agent
from vacnet.agent.events import (
    AgentSettings,
    KeysChanged,
    MachineEnded,
    PastEnd,
    Restored,
    RestoredMachine,
    SettingsChanged,
    Ticket,
)
from vacnet.agent.local_target import new_local_target
from vacnet.agent.own_machine import OwnMachine
from vacnet.agent.restore import restore
from vacnet.config.model import Target
from vacnet.decide.host_failures import Suspicion
from vacnet.gossip.rows import BackoffWindow
from vacnet.outcomes import Ending, Policy, judge

FIZZLE = 60
TARGET = Target(name="work", target_share=1, fizzle_seconds=FIZZLE, backoff_seconds=600)
WINDOW = BackoffWindow(number=3, opener="f.example", opened_at=1000.0, length_seconds=600.0, streak=1)
BEGAN = 2000.0
NOW = 3000.0

SAME = (
    "tickets",
    "proofs",
    "noworks",
    "uncontradicted",
    "unproven",
    "proof_at",
    "proof_started_at",
    "proof_age_seconds",
    "nowork_life_seconds",
    "message_code",
    "message_at",
    "error_at",
)
"""Fields of a row that a machine's life alone decides."""


def _past(message, lived, *, proved=None, ticket=0, stopped=""):
    """Return what the record keeps of a machine that began at `BEGAN`; no message: it goes on."""
    ending = Ending(lived_seconds=lived, message=message.encode(), stopped=stopped)
    ended = bool(message or stopped)
    return RestoredMachine(
        uuid=f"u-{ticket}-{lived}",
        target="work",
        processors=1,
        created_at=BEGAN,
        started_at=BEGAN,
        proved_at=None if proved is None else BEGAN + proved,
        ticket=Ticket(*WINDOW.identity, ticket),
        ended_at=BEGAN + lived if ended else None,
        outcome=judge(ending, Policy(fizzle_seconds=FIZZLE)) if ended else None,
    )


def _led(*lives):
    """Return a local that was told of each thing when it happened, and woken every second."""
    local = new_local_target(TARGET, BEGAN)
    local.adopt(WINDOW)
    machines = {one.uuid: _machine(one) for one in lives}
    for machine in machines.values():
        local.add(machine)
    for second in range(int(BEGAN), int(NOW) + 1):
        for one in lives:
            if one.proved_at == second:
                local.prove(machines[one.uuid], second)
            if one.ended_at == second and one.outcome is not None:
                local.end(machines[one.uuid], one.outcome, second - BEGAN, second)
        local.pass_time(second)
    return local


def _machine(past):
    return OwnMachine(past.uuid, TARGET, 1, past.ticket, past.created_at, started_at=past.started_at)


def _agent(*names, **past):
    restored = Restored(epoch=1, instance=bytes(8), **past)  # type: ignore[arg-type]
    return Agent(_settings(*names), restored, KeysChanged(()), Random(1), NOW)


def _settings(*names):
    targets = tuple(TARGET for name in names if name == "work")
    return AgentSettings(space="s", factory="f.example", processors=4, targets=targets)


def _restored(*lives):
    scheduler = _agent("work").scheduler
    restore(
        scheduler,
        Restored(epoch=1, instance=bytes(8), machines=lives, windows={"work": WINDOW}),
        NOW,
        lambda *bug: pytest.fail(str(bug)),
    )
    return scheduler.targets["work"].local


def _said(local):
    row = local.row(NOW)
    return {name: getattr(row, name) for name in SAME}


LIVES = {
    "proved by age and drained": [_past("", 100, stopped="drain")],
    "proved by age and ended long after without more work": [_past("300 no more work", 500)],
    "proved by age, which an early 300 takes back": [_past("300 no work", 100)],
    "ended before it proved": [_past("300 no work", 30)],
    "ended badly after it proved by age": [_past("700 broken", 100)],
    "proved by a file and drained": [_past("", 100, proved=20, stopped="drain")],
    "runs and has proved by age": [_past("", 0)],
    "one proved before another failed": [_past("", 0), _past("700 broken", 200, ticket=1)],
    "one proved after another failed": [_past("", 0), _past("700 broken", 20, ticket=1)],
    "the older proof ended last": [_past("", 0, proved=400), _past("200 done", 300, proved=10, ticket=1)],
    "the message of the one that ended last counts": [
        _past("600 no proxy", 500, proved=10),
        _past("200 done", 300, proved=10, ticket=1),
    ],
}


@pytest.mark.parametrize("name", LIVES)
def test_a_restored_machine_says_what_it_said_before(name):
    assert _said(_restored(*LIVES[name])) == _said(_led(*LIVES[name]))


DRAINED = judge(Ending(lived_seconds=500.0, stopped="drain"), Policy(fizzle_seconds=FIZZLE))


@pytest.mark.parametrize("over", [True, False])
def test_one_that_ended_young_while_no_factory_ran_has_not_proved_by_its_age(*, over):
    """Its engine shows its end at the start, or is away and shows it later."""
    agent = _agent("work", machines=(replace(_past("", 0), over=over),), windows={"work": WINDOW})
    local = agent.scheduler.targets["work"].local
    if over:
        assert _said(local)["proofs"] == 0
        assert local.verdict_at is None
    agent.handle(MachineEnded("u-0-0", DRAINED, 5.0), NOW + 1.0)
    assert _said(local)["proofs"] == 0
    assert "u-0-0" not in local.machines


@pytest.mark.parametrize("started_at", [BEGAN, None])
def test_one_that_came_of_age_while_no_factory_ran_has_proved_when_its_end_is_told(started_at):
    """A kill may have kept its start from being written."""
    past = replace(_past("", 0), over=True, started_at=started_at)
    agent = _agent("work", machines=(past,), windows={"work": WINDOW})
    agent.handle(MachineEnded("u-0-0", DRAINED, 500.0), NOW + 1.0)
    local = agent.scheduler.targets["work"].local
    assert _said(local)["proofs"] == 1
    assert "u-0-0" in local.machines


def test_noworks_of_machines_that_had_proved_open_no_window_after_a_restart():
    """Pilots that ran out of work after hours: as many of them as would open a window in an open target."""
    ended = [_past("300 no more work", 500 + number, ticket=-1) for number in range(4)]
    window = structs.replace(WINDOW, open=True)
    agent = _agent("work", machines=tuple(ended), windows={"work": window})
    assert agent.scheduler.targets["work"].local.window == window


def test_the_past_of_a_target_that_a_pipe_brings_later_is_not_lost():
    suspicion = Suspicion(count=1, since=2900.0, until=9000.0)
    agent = _agent(windows={"work": WINDOW}, suspicions={"work": suspicion})
    agent.handle(SettingsChanged(_settings("work")), NOW)
    local = agent.scheduler.targets["work"].local
    assert local.window == WINDOW
    assert local.self_check.suspicion == suspicion


def test_the_window_of_a_target_of_which_only_a_machine_is_left_is_not_lost():
    agent = _agent(machines=(_past("", 0),), windows={"work": WINDOW})
    assert agent.scheduler.targets["work"].local.window.identity == WINDOW.identity


def test_a_factory_starts_after_two_machines_were_stopped_at_once_and_an_old_one_failed():
    later = BEGAN + 36_000
    stopped = [
        replace(_past("", lived, stopped="drain"), created_at=later, started_at=later, ended_at=later + lived)
        for lived in (10, 11)
    ]
    restored = Restored(epoch=1, instance=bytes(8), machines=(_past("700 broken", 36_100), *stopped))
    agent = Agent(_settings("work"), restored, KeysChanged(()), Random(1), later + 200)
    check = agent.scheduler.targets["work"].local.self_check
    assert 0 < check.verdicts.failed <= check.verdicts.tried
    assert not check.suspicion.count


@pytest.mark.parametrize("comes_late", [False, True])
def test_a_machine_that_is_known_only_by_its_labels_has_the_size_of_its_target_today(comes_late):
    settings = replace(_settings(), gpus=3, targets=(replace(TARGET, gpus=2),))
    machine = replace(_past("", 0), definition=Target(name="work"))
    restored = Restored(epoch=1, instance=bytes(8), machines=(machine,))
    agent = Agent(_settings() if comes_late else settings, restored, KeysChanged(()), Random(1), NOW)
    agent.handle(SettingsChanged(settings), NOW)
    assert agent.scheduler.capacity.unclaimed(NOW).gpus == 1


def _restore(target=TARGET, **past):
    """Return the target of a scheduler that has restored this and decided nothing yet."""
    space = SmallSpace(replace(target, name="work"), window=WINDOW)
    restore(
        space.scheduler, Restored(epoch=1, instance=bytes(8), **past), NOW, lambda *bug: pytest.fail(str(bug))
    )
    return space["work"]


@pytest.mark.parametrize(
    ("ends", "code", "at"),
    [([("work", 200, 10.0), ("work", 300, 20.0)], 300, 20.0), ([("other", 200, 10.0)], 0, None)],
    ids=["the last of two", "of another target"],
)
def test_the_last_end_of_a_target_is_restored(ends, code, at):
    ends = tuple(PastEnd(target=name, code=code, at=at) for name, code, at in ends)
    local = _restore(ends=ends, windows={"work": WINDOW}).local
    assert local.message_code == code
    assert local.message_at == at


@pytest.mark.parametrize(
    ("proved", "proof_at"),
    [
        pytest.param(10, BEGAN + 10, id="in its life"),
        pytest.param(-10, BEGAN, id="before it"),
        pytest.param(40, BEGAN + 30, id="after it"),
    ],
)
def test_a_proof_is_restored_within_the_life_of_its_machine(proved, proof_at):
    assert _restore(machines=(_past("200 done", 30, proved=proved),)).local.proof_at == proof_at


@pytest.mark.parametrize(
    ("then", "today", "waits"),
    [
        pytest.param(make_queue("work", spare_machines=1), QUEUE, True, id="started as a spare machine"),
        pytest.param(make_queue("work"), make_queue(spare_machines=1), False, id="started before that"),
        pytest.param(None, make_queue(spare_machines=1), True, id="not known"),
    ],
)
def test_a_restored_machine_waits_for_a_job_if_its_own_definition_says_so(then, today, waits):
    target = _restore(today, machines=(replace(_past("", 0), definition=then),))
    (machine,) = target.local.unfinished()
    assert machine.waits is waits
    assert target.has_spares


def test_a_restored_worker_is_looked_after_although_its_target_has_ceased_to_be_long_running():
    worker = replace(_past("", 0), definition=replace(WORKERS, name="work"))
    assert _restore(machines=(worker,)).has_long_running


def test_the_age_of_a_restored_machine_counts_from_its_start_and_not_from_its_creation():
    machine = replace(_past("", 0), created_at=BEGAN - 500)
    assert _restore(machines=(machine,)).local.proof_at == BEGAN + FIZZLE
