"""How many machines a factory in reserve may start, and when its workers move to the site's own hosts."""

import math
from types import SimpleNamespace

import pytest
from msgspec.structs import replace

from tests.unit.agent.one_host import OneHost, make_target
from vacnet.agent.long_running.demand import LongRunningDemand
from vacnet.agent.members import RULE_VERSION, CountedMembers, OtherFactory
from vacnet.agent.overflow import BOOT_SECONDS, MOVE_SECONDS, HeldBack, Overflow
from vacnet.config.model import Proof
from vacnet.decide.backoff import WindowState
from vacnet.decide.demand import Demand, DemandKind
from vacnet.decide.rule_version import Rules
from vacnet.decide.target_status import QueueAnswer, TargetReport
from vacnet.gossip.rows import FactoryRow, TargetRow

DELAY = 100
DELAYS = {"own": 0, "own2": 0, "earlier": 50, "same": DELAY, "later": 200}
"""The other factories."""


class Reserve:
    """A factory in reserve. `rows` has, by factory, the fields of its row for the target."""

    def __init__(self, **options):
        target = OneHost(make_target(**options))["t"]
        self.status = replace(target.status, state=WindowState.OPEN)
        is_long_running = target.definition.is_long_running
        self.source = LongRunningDemand(target.local, "f") if is_long_running else target.space.source
        self.overflow = Overflow(DELAY)
        self.rows = {}
        self.silent = set()
        self.free_processors = 0

    def see(self, now, waiting, kind=DemandKind.COUNTED, *, wanted=None, stands_still=False, **fields):
        """Follow a count; unless `wanted` says otherwise, no job has a machine."""
        wanted = waiting if wanted is None else wanted
        demand = Demand(kind, waiting=waiting, wanted=wanted, stands_still=stands_still)
        status = replace(self.status, demand=demand, **fields)
        rows = {name: TargetRow(target="t", window=status.window, **row) for name, row in self.rows.items()}
        reports = [
            TargetReport(name, live=name not in self.silent, keeps_tickets=True, row=row)
            for name, row in rows.items()
        ]
        self.overflow.review(status, self.source, reports, self._members(), now)
        return self.overflow

    def overdue(self, waiting, **fields):
        """Follow a count that has not changed for the whole delay."""
        self.see(0, waiting, **fields)
        return self.see(DELAY, waiting, **fields)

    def _members(self):
        others = {}
        for name, delay in DELAYS.items():
            row = FactoryRow(name=name, overflow_after_seconds=delay, processors_free=self.free_processors)
            member = SimpleNamespace(row=row, row_version=1)
            others[name] = OtherFactory(
                member, live=name not in self.silent, keeps_tickets=True, rule_version=RULE_VERSION
            )
        return CountedMembers(others, len(others) - len(self.silent), math.inf, Rules(RULE_VERSION))


@pytest.mark.parametrize(
    ("counts", "machines"),
    [
        pytest.param({0: 3, 99: 3}, 0, id="too early"),
        pytest.param({0: 3, 100: 3}, 3, id="after the delay"),
        pytest.param({0: 3, 50: 5, 100: 5}, 3, id="later jobs have their own delay"),
        pytest.param({0: 3, 50: 5, 150: 5}, 5, id="which passes too"),
        pytest.param({0: 3, 50: 5, 60: 3, 100: 3}, 1, id="the oldest jobs were served first"),
        pytest.param({0: 3, 50: 6, 60: 2, 149: 2}, 0, id="all of the oldest were served"),
        pytest.param({0: 3, 50: 6, 60: 2, 150: 2}, 2, id="the rest keep their age"),
        pytest.param({0: 3, 50: 0, 60: 3, 100: 3}, 0, id="the queue was empty in between"),
    ],
)
def test_only_jobs_that_have_waited_for_the_whole_delay_get_machines(counts, machines):
    reserve = Reserve()
    for now, waiting in counts.items():
        reserve.see(now, waiting)
    assert reserve.overflow.machines == machines


def test_a_factory_wakes_when_the_next_jobs_are_overdue():
    reserve = Reserve()
    assert reserve.see(0, 0).next_change(0) == math.inf
    assert reserve.see(10, 1).next_change(10) == 10 + DELAY
    assert reserve.see(110, 1).next_change(110) == math.inf


def test_an_offer_dates_from_its_beginning():
    reserve = Reserve()
    reserve.overdue(1)
    assert reserve.see(150, 2).offered_at == DELAY
    assert reserve.see(160, 0).offered_at == math.inf


@pytest.mark.parametrize(
    ("fields", "held_back"),
    [
        pytest.param({}, None, id="jobs are overdue"),
        pytest.param({"kind": DemandKind.UNANSWERED}, HeldBack.NO_COUNT, id="no answer"),
        pytest.param({"kind": DemandKind.VERSION_3}, HeldBack.NO_COUNT, id="beside old factories"),
        pytest.param({"wanted": 0}, HeldBack.NO_JOBS, id="all jobs have machines"),
        pytest.param({"kind": DemandKind.SPARE}, HeldBack.NO_JOBS, id="only spare machines are missing"),
        pytest.param({"machines_running": 5}, HeldBack.NO_JOBS, id="at the cap"),
        pytest.param({"state": WindowState.BACK_OFF, "available": 0}, HeldBack.NO_JOBS, id="a back-off"),
        pytest.param({"state": WindowState.PROBING, "taken": 1}, HeldBack.NO_JOBS, id="a probe is under way"),
    ],
)
def test_only_counted_jobs_that_lack_room_bring_out_the_reserve(fields, held_back):
    overflow = Reserve(max_machines_running=5).overdue(3, **fields)
    assert overflow.held_back is held_back
    assert overflow.machines == (0 if held_back else 3)


def test_the_reserve_starts_the_probe_that_jobs_have_waited_for():
    assert Reserve().overdue(3, state=WindowState.PROBING).machines == 1


def test_machines_that_are_wanted_for_a_minimum_do_not_count():
    assert Reserve().overdue(1, wanted=4).machines == 1


def test_the_delay_runs_only_while_one_of_the_own_hosts_is_heard():
    reserve = Reserve()
    reserve.silent = {"own", "own2"}
    assert reserve.overdue(3).held_back is HeldBack.CUT_OFF
    reserve.silent = set()
    assert reserve.see(DELAY + 1, 3).held_back is HeldBack.TOO_EARLY


@pytest.mark.parametrize(("stands_still", "machines"), [(False, 0), (True, 3)])
def test_jobs_that_no_worker_takes_keep_their_age_between_attempts(stands_still, machines):
    reserve = Reserve()
    reserve.see(0, 3)
    reserve.see(50, 3, wanted=0, stands_still=stands_still)
    assert reserve.see(DELAY, 3).machines == machines


@pytest.mark.parametrize(("factory", "machines"), [("own", 1), ("earlier", 1), ("same", 3), ("later", 3)])
def test_room_in_earlier_tiers_is_used_first(factory, machines):
    reserve = Reserve()
    reserve.rows = {factory: {"can_start": 2}}
    assert reserve.overdue(3).machines == machines


@pytest.mark.parametrize("room", [3, 4])
def test_nothing_starts_while_earlier_tiers_have_room_for_all(room):
    reserve = Reserve()
    reserve.rows = {"own": {"can_start": room}}
    overflow = reserve.overdue(3)
    assert overflow.held_back is HeldBack.ROOM_ELSEWHERE
    assert overflow.machines == 0


def test_the_room_of_a_silent_host_does_not_count():
    reserve = Reserve()
    reserve.rows = {"own": {"can_start": 3}}
    reserve.silent = {"own"}
    assert reserve.overdue(3).machines == 3


# --- servers that boot slowly -------------------------------------------------------------------------------


def booting(machines=2, **options):
    """Return a reserve that has started some machines for five jobs, which demand takes for lost."""
    reserve = Reserve(**options)
    reserve.overdue(5)
    reserve.rows = {"f": {"starts": machines, "machines_running": machines}}
    reserve.see(DELAY, 5)
    return reserve


@pytest.mark.parametrize(
    ("seconds", "waiting", "machines"),
    [
        pytest.param(1, 5, 3, id="two boot"),
        pytest.param(1, 4, 3, id="one has taken its job"),
        pytest.param(1, 2, 2, id="more jobs have left than they were for"),
        pytest.param(BOOT_SECONDS - 1, 5, 3, id="they still have time"),
        pytest.param(BOOT_SECONDS, 5, 5, id="they have taken too long"),
    ],
)
def test_jobs_get_no_second_server_while_their_first_boots(seconds, waiting, machines):
    assert booting(fizzle_seconds=60).see(DELAY + seconds, waiting).machines == machines


def test_servers_may_boot_for_a_longer_fizzle_seconds():
    overflow = booting(5, fizzle_seconds=900).overflow
    assert overflow.held_back is HeldBack.BOOTING
    assert overflow.next_change(DELAY) == DELAY + 900


def test_the_job_of_a_server_that_has_ended_gets_another():
    reserve = booting()
    reserve.rows = {"f": {"starts": 2, "machines_running": 1}}
    assert reserve.see(DELAY + 1, 5).machines == 4


def test_a_factory_that_restarts_with_fewer_starts_frees_no_job():
    reserve = booting()
    reserve.rows = {"f": {"starts": 0, "machines_running": 2}}
    assert reserve.see(DELAY + 1, 5).machines == 3


@pytest.mark.parametrize(
    ("proof", "asked_at", "machines"),
    [
        pytest.param(Proof.JOB_STARTED, DELAY + 2, 5, id="the count came after their jobs"),
        pytest.param(Proof.JOB_STARTED, DELAY, 3, id="the count may still have their jobs"),
        pytest.param(Proof.FIZZLE, DELAY + 2, 3, id="they are only old"),
    ],
)
def test_servers_with_a_job_are_not_booting_although_the_count_stays(proof, asked_at, machines):
    reserve = booting(proof=proof)
    reserve.rows["f"]["proven_running"] = 2
    assert reserve.see(DELAY + 3, 5, proof_at=DELAY + 1, answer=QueueAnswer(asked_at)).machines == machines


# --- moving home --------------------------------------------------------------------------------------------


def slots_to_move(reserve, kind=DemandKind.LONG_RUNNING, seconds=MOVE_SECONDS, **fields):
    for now in (0, seconds):
        reserve.see(now, 0, kind, jobs_unproven=4, **fields)
    return reserve.overflow.take_slots_to_move(seconds)


@pytest.mark.parametrize(
    ("rows", "slots"),
    [
        pytest.param({"own": {"can_start": 2}, "own2": {"can_start": 1}}, 3, id="own hosts"),
        pytest.param({"own": {"can_start": 2, "doubted": True}}, 0, id="a doubted host"),
        pytest.param({"earlier": {"can_start": 2}}, 0, id="another factory in reserve"),
    ],
)
def test_workers_move_to_fit_own_hosts_that_have_had_room_for_a_minute(rows, slots):
    reserve = Reserve(idle_seconds=60)
    reserve.rows = rows
    assert slots_to_move(reserve) == slots


@pytest.mark.parametrize(
    ("idle_seconds", "fields"),
    [
        pytest.param(60, {"seconds": MOVE_SECONDS - 1}, id="the room is new"),
        pytest.param(60, {"kind": DemandKind.UNANSWERED}, id="the queue does not answer"),
        pytest.param(0, {"kind": DemandKind.COUNTED}, id="its machines end by themselves"),
    ],
)
def test_no_worker_moves(idle_seconds, fields):
    reserve = Reserve(idle_seconds=idle_seconds)
    reserve.rows = {"own": {"can_start": 2}}
    assert slots_to_move(reserve, **fields) == 0


def test_after_a_move_the_wait_begins_again():
    reserve = Reserve(idle_seconds=60)
    reserve.rows = {"own": {"can_start": 2}}
    slots_to_move(reserve)
    assert reserve.overflow.take_slots_to_move(MOVE_SECONDS) == 0
    assert reserve.overflow.next_change(MOVE_SECONDS) == 2 * MOVE_SECONDS


@pytest.mark.parametrize(
    ("free", "running", "slots"),
    [(8, 0, 1), (2, 6, 1), (1, 0, 0), (8, 7, 0)],
    ids=["much room", "room for one", "the host is full", "the target has all that it may get there"],
)
def test_at_its_cap_one_worker_moves_at_a_time(free, running, slots):
    reserve = Reserve(size=2, idle_seconds=60, max_machines_running=4)
    reserve.rows = {"own": {"processors_possible": 8, "processors_running": running}}
    reserve.free_processors = free
    assert slots_to_move(reserve, machines_running=4) == slots
