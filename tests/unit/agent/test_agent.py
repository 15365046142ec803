"""Events in, effects out: what an agent does with news of machines, queues and its host."""

import random

import pytest
from msgspec.structs import replace

from tests.simulation.world import Scenario, World
from tests.unit.agent.small_space import TARGET, WORKERS, make_outcome, make_queue, make_target
from vacnet.agent import events, scheduler
from vacnet.agent.agent import Agent
from vacnet.agent.events import (
    AgentSettings,
    KeysChanged,
    MachineAdopted,
    MachineEnded,
    MachineStarted,
    Restored,
    RestoredMachine,
    SettingsChanged,
    StartMachine,
    Ticket,
    Woke,
)
from vacnet.agent.workers.news import WorkerChecked, WorkerReport, WorkersReported
from vacnet.config.model import Proof, Target
from vacnet.decide.host_failures import Suspicion
from vacnet.gossip.broadcast import is_urgent
from vacnet.gossip.rows import Asking, BackoffWindow, Flags, TargetRow
from vacnet.outcomes import Ending, Policy, judge
from vacnet.view.space import view_of
from vacnet.view.why import why_of

NOW = 1000.0


def _settings(share):
    target = Target(name="work", target_share=share)
    return AgentSettings(space="s", factory="f.example", processors=4, targets=(target,))


def _agent():
    """Return an agent that starts nothing by itself: the share of its target is 0."""
    restored = Restored(epoch=1, instance=b"12345678")
    return Agent(_settings(0.0), restored, KeysChanged(()), random.Random(1), NOW)


def _machine(target="work", processors=3):
    return RestoredMachine(
        uuid="u-1",
        target=target,
        processors=processors,
        created_at=NOW - 50.0,
        started_at=NOW - 40.0,
        proved_at=None,
        ticket=Ticket(0, "", -1),
    )


def _free(agent):
    return view_of(agent, NOW).factories[0].processors_free


def _starts(agent):
    """Return how many machines it starts within a while once its target has a share."""
    agent.handle(SettingsChanged(_settings(1.0)), NOW)
    at = NOW
    starts = 0
    for _ in range(50):
        at = max(at + 0.1, min(agent.next_timer(), at + 5.0))
        agent.handle(Woke(), at)
        starts += sum(isinstance(effect, StartMachine) for effect in agent.effects())
    return starts


# --- machines that an engine shows after the start --------------------------------------------------------


def test_its_processors_are_taken_at_once_and_once_only():
    agent = _agent()
    agent.handle(MachineAdopted(_machine()), NOW)
    assert _free(agent) == 1
    agent.handle(MachineAdopted(_machine()), NOW)
    assert _free(agent) == 1
    assert view_of(agent, NOW).targets[0].machines_running == 1


def test_nothing_is_started_on_the_room_that_it_has():
    crowded = _agent()
    empty = _agent()
    crowded.handle(MachineAdopted(_machine(processors=4)), NOW)
    assert _starts(crowded) == 0
    assert _starts(empty) > 0


def test_a_target_that_is_not_offered_any_more_counts_too():
    agent = _agent()
    agent.handle(MachineAdopted(_machine("gone")), NOW)
    assert _free(agent) == 1
    assert {target.name for target in view_of(agent, NOW).targets} == {"work", "gone"}


def test_its_end_gives_the_room_back_and_counts():
    agent = _agent()
    agent.handle(MachineAdopted(_machine()), NOW)
    outcome = judge(Ending(lived_seconds=40.0, message=b"200 done\n"), Policy(fizzle_seconds=600))
    agent.handle(MachineEnded("u-1", outcome, 40.0), NOW + 1)
    assert _free(agent) == 4
    assert [one.code for one in view_of(agent, NOW + 1).targets[0].outcomes] == [200]


@pytest.mark.parametrize(("news", "urgent"), [({}, False), ({"claim": 0}, True), ({"tickets": 1}, True)])
def test_the_first_row_of_a_target_is_urgent_only_if_it_takes_a_ticket(news, urgent):
    window = BackoffWindow(3, "f.example", opened_at=NOW, length_seconds=60, streak=1)
    assert is_urgent(None, TargetRow(target="work", window=window, **news), "f.example") is urgent


def test_who_lacks_room_is_told_which_target_has_it_and_until_when():
    agent = _agent()
    agent.handle(MachineAdopted(replace(_machine("atlas", processors=4), deadline_at=NOW + 3600.0)), NOW)
    agent.handle(SettingsChanged(_settings(1.0)), NOW + 1.0)
    why = why_of(agent, "work", NOW + 1.0)
    assert why.reason.rule == "fit.none"
    assert [(one.target, one.processors) for one in why.holders] == [("atlas", 4)]
    assert why.room_in == 3599.0


def test_the_age_of_a_machine_that_never_asked_what_to_do_is_no_proof_before_it_asks():
    """As one whose image boots with UEFI only hangs in the BIOS for ever."""
    target = Target(name="work", target_share=0.0, proof=Proof.FIZZLE, fizzle_seconds=60)

    def proofs(*news, seconds):
        settings = AgentSettings(space="s", factory="f.example", processors=4, targets=(target,))
        restored = Restored(epoch=1, instance=b"12345678")
        agent = Agent(settings, restored, KeysChanged(()), random.Random(1), NOW)
        agent.handle(MachineAdopted(replace(_machine(), created_at=NOW, started_at=None)), NOW)
        for at, event in news:
            agent.handle(event, NOW + at)
        agent.handle(Woke(), NOW + seconds)
        return agent.scheduler.targets["work"].local.proof_at is not None

    silent = MachineStarted("u-1", silent=True)
    heard = MachineStarted("u-1")
    end = judge(Ending(lived_seconds=900.0, message=None, stopped="never asked"), Policy(fizzle_seconds=60))
    assert proofs((0, heard), seconds=900)
    assert not proofs((0, silent), seconds=900)
    assert not proofs((0, silent), (900, MachineEnded("u-1", end, 900.0)), seconds=901)
    assert proofs((0, silent), (30, heard), seconds=900)


@pytest.mark.medium
def test_joining_a_space_does_not_list_its_members_once_for_each_of_them(monkeypatch):
    world = World(Scenario(factories=30), 1, ())
    for node in world.nodes[:-1]:
        node.boot()
    world.clock.run_until(20.0)
    lists = []
    members_of = scheduler.members_of
    monkeypatch.setattr(
        scheduler, "members_of", lambda table, now: lists.append(table) or members_of(table, now)
    )
    world.nodes[-1].boot()
    world.clock.run_until(40.0)
    table = world.nodes[-1].agent.gossip.table
    assert len(table.factories) == 30
    assert sum(one is table for one in lists) < 10


# --- events and their effects -----------------------------------------------------------------------------


class Alone:
    """An agent without peers. Times are seconds from its start."""

    def __init__(self, target=TARGET, **options):
        settings = AgentSettings(space="s", factory="f.example", processors=4, targets=(target,))
        keys = KeysChanged((("member", bytes(32)),))
        restored = Restored(epoch=1, instance=bytes(8))
        self.agent = Agent(settings, restored, keys, random.Random(1), NOW, **options)
        self.target = self.agent.scheduler.targets["t"]
        self.effects = self.agent.effects()

    def tell(self, at, event):
        """Return whether the event has caused a decision."""
        decision = self.agent.decision
        self.agent.handle(event, NOW + at)
        self.effects += self.agent.effects()
        return self.agent.decision is not decision

    def run(self, since, until, waiting=None):
        """Wake the agent whenever it asks for that, and answer its polls if there is a count."""
        for _ in range(1000):
            if (at := max(since, self.agent.next_timer() - NOW)) > until:
                return self
            self.tell(at, Woke())
            if waiting is not None and self.take(events.AskQueue):
                self.tell(at, events.QueueAnswered("t", waiting))
        raise AssertionError("the agent does not come to rest")

    def take(self, kind):
        """Return the effects of a kind that have not been taken yet."""
        found = [effect for effect in self.effects if isinstance(effect, kind)]
        self.effects = [effect for effect in self.effects if not isinstance(effect, kind)]
        return found

    def first_machine(self):
        self.run(0, 0, waiting=1)
        return self.target.local.machines[self.take(StartMachine)[0].uuid]

    @property
    def row(self):
        return self.agent.gossip.table.me.targets["t"]


def test_a_start_that_is_reported_twice_counts_once():
    alone = Alone()
    machine = alone.first_machine()
    alone.tell(1, MachineStarted(machine.uuid))
    assert not alone.tell(2, MachineStarted(machine.uuid))
    assert machine.started_at == NOW + 1


def test_an_end_that_is_reported_twice_counts_once():
    alone = Alone()
    ended = MachineEnded(alone.first_machine().uuid, make_outcome(200), 1.0)
    alone.tell(1, ended)
    alone.tell(2, ended)
    assert alone.row.message_at == NOW + 1


@pytest.mark.parametrize(
    "event",
    [
        MachineStarted("unknown"),
        WorkerChecked("unknown", is_healthy=False),
        events.WakeOrdered("unknown"),
        events.QueueAnswered("unknown", 1),
        WorkersReported("unknown", ()),
    ],
    ids=lambda event: type(event).__name__,
)
def test_news_of_unknown_machines_and_targets_is_ignored(event):
    assert not Alone().run(0, 1).tell(1, event)


@pytest.mark.parametrize(("has_epilog", "free"), [(False, 4), (True, 3)])
def test_the_room_of_a_machine_stays_taken_until_its_epilog_has_run(has_epilog, free):
    alone = Alone()
    uuid = alone.first_machine().uuid
    alone.tell(1, MachineEnded(uuid, make_outcome(300), 1.0, has_epilog))
    assert alone.agent.gossip.table.me.row.processors_free == free
    alone.tell(2, events.RoomFreed(uuid))
    assert alone.agent.gossip.table.me.row.processors_free == 4


def test_a_probe_without_work_opens_a_window_that_is_saved_and_published():
    alone = Alone()
    alone.tell(1, MachineEnded(alone.first_machine().uuid, make_outcome(300), 1.0))
    window = BackoffWindow(1, "f.example", NOW + 1, 10.0, 1)
    assert alone.take(events.PersistWindow) == [events.PersistWindow("t", window)]
    assert alone.row.window == window


def test_a_spare_machine_that_takes_a_job_while_it_is_being_stopped_stays():
    alone = Alone(make_queue(spare_machines=1, proof=Proof.JOB_STARTED))
    machine = alone.first_machine()
    alone.target.local.ask_to_leave(machine, NOW + 30)
    alone.tell(1, events.MachineProved(machine.uuid))
    assert not machine.is_leaving


def test_a_hold_is_saved_and_published_and_nothing_starts():
    alone = Alone(make_queue())
    alone.tell(0, events.HoldOrdered("t", held=True, reason="broken"))
    assert [effect.hold for effect in alone.take(events.PersistHold)] == [alone.row.hold]
    assert not alone.run(0, 30).take(StartMachine)


def test_each_order_to_restart_is_saved_with_the_next_number():
    alone = Alone()
    for at in (1, 2):
        alone.tell(at, events.RestartOrdered("t"))
    assert [effect.number for effect in alone.take(events.PersistRestart)] == [1, 2]


def test_a_suspicion_is_saved_once_and_flags_the_factory():
    alone = Alone()
    suspicion = Suspicion(count=1, since=NOW, until=NOW + 100)
    alone.target.local.self_check.suspicion = suspicion
    alone.tell(1, SettingsChanged(replace(alone.agent.settings, targets=(TARGET, make_target("sound")))))
    alone.run(1, 10)
    assert alone.take(events.PersistSuspicion) == [events.PersistSuspicion("t", suspicion)]
    assert Flags.SUSPECT in alone.agent.gossip.table.me.row.flags


def test_a_decision_is_recorded_only_if_it_chooses_or_has_new_reasons():
    alone = Alone(make_target(target_share=0))
    assert len(alone.take(events.Decided)) == 1
    assert alone.tell(1, SettingsChanged(alone.agent.settings))
    assert not alone.take(events.Decided)
    alone.tell(2, events.HostChanged(replace(alone.agent.host.facts, draining="repair")))
    assert len(alone.take(events.Decided)) == 1


def notices(alone):
    return [effect.name for effect in alone.take(events.Notify)]


@pytest.mark.parametrize(("late", "expected"), [(2.0, []), (2.1, ["loop.stalled"])])
def test_a_stall_is_logged(late, expected):
    alone = Alone()
    alone.tell(5, Woke(late))
    assert notices(alone) == expected


def test_the_end_of_a_conflict_of_names_is_logged_once():
    alone = Alone()
    alone.agent.host.note_conflict("words", NOW)
    for at in (0, 30):
        alone.tell(at, SettingsChanged(alone.agent.settings))
    assert notices(alone) == []
    assert notices(alone.run(30, 100)) == ["factory.conflict-over"]


@pytest.mark.parametrize(
    ("waiting", "change", "decides"),
    [
        pytest.param(0, {"load": 0.1}, False, id="a measurement on an idle host"),
        pytest.param(1, {"load": 0.1}, True, id="one target has a job"),
        pytest.param(0, {"draining": "repair"}, True, id="an order"),
    ],
)
def test_facts_of_the_host_cause_a_decision_unless_they_can_change_nothing(waiting, change, decides):
    alone = Alone(make_queue())
    alone.tell(0, SettingsChanged(replace(alone.agent.settings, targets=(make_queue(), make_queue("idle")))))
    alone.tell(0, events.QueueNews((events.QueueAnswered("t", waiting), events.QueueAnswered("idle", 0))))
    alone.run(0, 1)
    assert alone.tell(1, events.HostChanged(replace(alone.agent.host.facts, **change))) is decides


@pytest.mark.parametrize(
    ("waiting", "seconds"), [pytest.param(0, 0.1, id="no machine"), pytest.param(1, 1.0, id="a machine")]
)
def test_a_queue_that_reports_a_job_is_polled_sooner_if_no_machine_could_take_it(waiting, seconds):
    alone = Alone(make_queue()).run(0, 0, waiting)
    alone.tell(0.01, events.QueueChanged("t"))
    assert alone.agent.scheduler.ask_at == NOW + seconds


@pytest.mark.parametrize("waiting", [0, 1])
def test_each_answer_is_published_at_once(waiting):
    alone = Alone(make_queue()).run(0, 31, waiting)
    assert alone.row.waiting_at == NOW + 30


@pytest.mark.parametrize(
    ("waiting", "asking", "starts"),
    [(1, Asking.ABLE, 1), (None, Asking.FAILED, 0)],
    ids=["a job", "a failure"],
)
def test_an_answer_that_differs_ends_the_rest_of_an_empty_queue(waiting, asking, starts):
    alone = Alone(make_queue()).run(0, 31, waiting=0).run(31, 35)
    alone.tell(35, events.QueueAnswered("t", waiting))
    assert alone.row.asking is asking
    assert len(alone.take(StartMachine)) == starts


def test_an_ordinary_report_of_a_worker_is_published_without_a_decision():
    alone = Alone(WORKERS)
    uuid = alone.first_machine().uuid
    alone.tell(0, MachineStarted(uuid))
    for at in (1, 2):
        alone.run(at, at)
        decides = alone.tell(at, WorkersReported("t", (WorkerReport(uuid=uuid, running=1),)))
    assert not decides
    assert alone.row.workers.jobs_running == 1


def test_a_failed_health_check_causes_a_decision():
    alone = Alone(WORKERS)
    assert alone.tell(0, WorkerChecked(alone.first_machine().uuid, is_healthy=False))


def test_a_poll_is_made_also_if_the_timer_is_late():
    alone = Alone(make_queue()).run(0, 1, waiting=0)
    alone.tell(5.5, Woke())
    assert alone.take(events.AskQueue)


def test_a_target_that_is_no_longer_offered_leaves_a_row_that_says_so():
    alone = Alone(make_target(target_share=0))
    alone.tell(1, SettingsChanged(replace(alone.agent.settings, targets=())))
    assert alone.row.gone


def test_a_decision_that_changes_nothing_publishes_no_row():
    alone = Alone(make_target(target_share=0)).run(0, 1)
    version = alone.agent.gossip.table.me.version
    assert alone.tell(1, SettingsChanged(alone.agent.settings))
    assert alone.agent.gossip.table.me.version == version


def test_a_factory_that_waits_for_its_peers_does_not_decide_at_every_event():
    alone = Alone(make_target(target_share=0))
    alone.tell(0, events.PeersChanged((), unresolved=1))
    assert alone.agent.host.is_settling
    assert not alone.tell(1, Woke())


def test_the_first_report_of_a_job_that_is_done_causes_a_decision():
    alone = Alone(WORKERS)
    report = WorkerReport(uuid=alone.first_machine().uuid, running=0, done=0)
    alone.tell(0, MachineStarted(report.uuid))
    alone.tell(1, WorkersReported("t", (report,)))
    assert alone.run(1, 2).tell(2, WorkersReported("t", (replace(report, done=1),)))
