"""One host's part of a rollout, as its row shows it."""

import math

import pytest
from msgspec.structs import replace

from tests.unit.agent.long_running.builders import NEW, OLD, cases, clearly_worse, look, reporting, worker
from tests.unit.agent.small_space import NOW, PROBING, make_local, make_machine, make_outcome
from vacnet.agent.long_running.census import Group
from vacnet.agent.long_running.own_rollout import OwnRollout
from vacnet.decide.rollout import Replacement, RolloutStart
from vacnet.gossip.evidence_rows import Concern

SPARE = replace(NEW, idle_seconds=0, spare_machines=1)
OLD_SPARE = replace(SPARE, revision=b"old")


class Host:
    """A host alone, whose target got the revision `new` at `NOW`."""

    def __init__(self, outdated=2):
        self.now = NOW
        self.old = [worker(OLD) for _ in range(outdated)]
        self.local = make_local(OLD, PROBING, *self.old)
        self.own = OwnRollout()
        self.own.follow_revision(self.local)
        self.revise(NEW)
        self.review()

    def revise(self, target):
        self.local.define(target)
        return self.own.follow_revision(self.local)

    @property
    def row(self):
        return self.own.row(self.local, self.now)

    def review(self, seconds=0.0, **seen):
        """Let time pass and look once; return after how long the next look is due."""
        self.now += seconds
        due = self.own.review(self.local, look(self.now - NOW, **seen))
        self.own.follow_space(Replacement().plus([self.row]), self.now)
        self.own.verdicts.is_stopped = Replacement().plus([self.row]).is_stopped
        return due - self.now

    def start(self, target=NEW, **fields):
        machine = worker(target, age=NOW - self.now, **{"proved_at": None, "activity": reporting(), **fields})
        self.local.add(machine)
        self.review()
        return machine

    def start_good(self, **fields):
        return self.start(activity=reporting(succeeded=1), **fields)

    def start_hanging(self):
        machine = self.start(activity=worker().activity)
        self.review(75)
        return machine

    def end(self, machine, code=700):
        machine.ended_at = self.now
        self.own.note_end(machine, make_outcome(code), self.now, ran_jobs=False)
        self.review()

    def vacate(self, machine):
        self.own.vacate([machine])
        machine.leave_by = self.now

    def end_old(self):
        for machine in self.old:
            machine.leave_by = self.now
            self.end(machine, 200)


@pytest.fixture
def host():
    return Host()


# --- revisions and groups -----------------------------------------------------------------------------------


@pytest.mark.parametrize(("revision", "is_new"), [(b"newer", True), (b"new", False), (b"", False)])
def test_only_another_known_revision_begins_again(host, revision, is_new):
    host.end(host.start())
    assert host.revise(replace(NEW, revision=revision)) is is_new
    assert host.row.failed == (0 if is_new else 1)


def test_the_first_known_revision_is_no_change():
    assert not OwnRollout().follow_revision(make_local(NEW))


@pytest.mark.parametrize(("has_crashed", "error_code"), [(True, 0), (False, 600)])
def test_a_new_revision_clears_the_hosts_errors_if_successors_have_failed(host, has_crashed, error_code):
    if has_crashed:
        host.end(host.start())
    host.local.error_code = 600
    host.revise(OLD)
    assert host.local.error_code == error_code


@pytest.mark.parametrize(
    ("machine", "group"),
    **cases(
        an_old_worker=(worker(OLD), Group.OUTDATED),
        an_old_idle_spare=(make_machine(OLD_SPARE, waits=True), Group.OUTDATED),
        an_old_spare_with_a_job=(make_machine(OLD_SPARE, waits=True, proved_at=NOW), Group.CURRENT),
        a_worker_of_an_unknown_revision=(worker(replace(NEW, revision=b""), age=0), Group.CURRENT),
        a_young_worker=(worker(age=0), Group.ON_TRIAL),
        a_young_spare=(make_machine(SPARE, waits=True), Group.ON_TRIAL),
        a_worker_with_a_proof=(worker(age=30), Group.CURRENT),
        a_young_spare_that_leaves=(make_machine(SPARE, waits=True, leave_by=NOW), Group.CURRENT),
    ),
)
def test_machines_are_grouped_by_revision_and_age(host, machine, group):
    assert host.own.group_of(machine, NOW) is group


def test_no_worker_is_on_trial_without_a_rollout():
    host = Host(outdated=0)
    host.start()
    assert host.row.on_trial == 0


def test_no_worker_is_on_trial_on_a_host_that_stands_by(host):
    host.start()
    host.own.stands_by = True
    host.review()
    assert host.row.on_trial == 0


@pytest.mark.parametrize(
    ("irreplaceable", "is_awaited", "machine", "expected"),
    **cases(
        on_trial=((), False, worker(age=0), True),
        on_trial_for_a_command=((), True, worker(age=0), False),
        beside_such_a_trial=((), True, worker(OLD), True),
        kept_by_the_plan=([Group.OUTDATED], False, worker(OLD), False),
    ),
)
def test_a_worker_may_give_way_unless_the_rollout_needs_it(
    host, irreplaceable, is_awaited, machine, expected
):
    host.own.irreplaceable = frozenset(irreplaceable)
    host.own.set_awaited(is_awaited=is_awaited)
    assert host.own.is_replaceable(machine, NOW) is expected


def test_the_row_counts_outdated_workers_until_they_end_and_their_slots_until_they_are_asked(host):
    host.local.add(worker(OLD, jobs=4))
    host.local.ask_to_leave(host.old[0], NOW)
    assert host.row.outdated == 3
    assert host.row.outdated_serving == 2
    assert host.row.slots_outdated == 5
    assert host.row.slots_largest == 4


def test_the_groups_are_trusted_once_the_other_hosts_have_been_heard(host):
    assert host.own.census_due == NOW + 5
    assert Host(outdated=0).own.census_due == -math.inf


def test_a_restarted_factory_waits_for_the_other_hosts_again():
    local = make_local(NEW, PROBING, worker(OLD))
    own = OwnRollout(revision=b"new")
    own.restore(RolloutStart(b"new", began_at=NOW - 500, replaced=0), local)
    own.follow_space(Replacement(outdated=1), NOW)
    assert own.census_due == NOW + 5


@pytest.mark.parametrize(("age", "on_trial"), [(500, 1), (501, 0)])
def test_a_restarted_factory_tries_the_workers_since_the_rollouts_start_again(age, on_trial):
    local = make_local(NEW, PROBING, worker(age=age))
    own = OwnRollout(revision=b"new")
    own.restore(RolloutStart(b"new", began_at=NOW - 500, replaced=0), local)
    assert own.row(local, NOW).on_trial == on_trial


# --- verdicts -----------------------------------------------------------------------------------------------


def test_a_successor_whose_job_succeeds_has_passed_and_has_lasted_after_two_minutes(host):
    host.start_good()
    assert host.row.on_trial == 0
    assert host.row.passed == 1
    assert host.row.succeeded == 1
    assert host.review(119) == 1
    assert not host.row.has_lasted
    assert host.review(1) == math.inf
    assert host.row.has_lasted


@pytest.mark.parametrize(("is_behind", "has_run"), [(False, True), (True, False)])
def test_a_pass_shows_that_the_newest_version_has_run_unless_the_host_is_behind(host, is_behind, has_run):
    host.own.is_behind = is_behind
    host.start_good()
    assert host.row.has_run is has_run


@pytest.mark.parametrize(("proved_at", "has_run"), [(NOW, True), (None, False)])
def test_without_a_rollout_a_proof_shows_that_the_version_has_run(proved_at, has_run):
    host = Host(outdated=0)
    host.start(proved_at=proved_at)
    assert host.row.has_run is has_run


def test_a_successor_that_hangs_stops_the_rollout_until_it_recovers(host):
    successor = host.start_hanging()
    assert host.row.stopped
    assert host.row.fault is Concern.NO_REPORT
    successor.activity = reporting(succeeded=1)
    host.review()
    assert not host.row.stopped
    assert host.row.fault is Concern.NONE


def report_first_a_failed_job(host):
    """Return a successor whose one report clears its fault, and shows another."""
    successor = host.start_hanging()
    successor.activity = reporting(failed=1)
    host.review(space={"comparison": clearly_worse()})
    return successor


def test_a_fault_that_arises_as_another_clears_takes_its_place(host):
    report_first_a_failed_job(host)
    assert host.row.fault is Concern.FAILED_JOBS
    assert host.row.failed == 1


def test_the_rollout_goes_on_when_a_successor_has_recovered_from_two_faults_in_a_row(host):
    successor = report_first_a_failed_job(host)
    successor.activity = reporting(succeeded=9, failed=1)
    host.review()
    assert not host.row.stopped


def test_a_recovery_leaves_the_fault_of_another_successor(host):
    successor = host.start_hanging()
    host.start_hanging()
    successor.activity = reporting(succeeded=1)
    host.review()
    assert host.row.failed == 1


def test_the_end_of_a_successor_with_a_fault_is_no_second_failure(host):
    host.end(host.start_hanging())
    assert host.row.failed == 1


def test_a_hold_clears_faults_but_not_crashes(host):
    host.end(host.start())
    host.start_hanging()
    host.own.note_none_stays()
    assert host.row.failed == 1
    assert host.row.fault is Concern.NONE


def test_the_crash_of_an_outdated_worker_is_no_failure(host):
    host.end(host.old[0])
    assert host.row.failed == 0


def test_only_a_host_with_failures_says_that_the_rollout_has_stopped(host):
    host.own.verdicts.is_stopped = True
    assert not host.row.stopped


@pytest.mark.parametrize(
    ("passes", "code", "failed"),
    **cases(a_stop=(0, 700, 1), one_crash_among_many=(4, 700, 0), an_early_exit=(0, 200, 0)),
)
def test_only_crashes_that_stopped_the_rollout_outlast_the_outdated_workers(host, passes, code, failed):
    for _ in range(passes):
        host.start_good()
    host.end(host.start(), code)
    assert host.row.failed == 1
    host.end_old()
    host.review(1000)
    assert host.row.failed == failed


@pytest.mark.parametrize(("seconds", "passed"), [(129, 1), (130, 0)])
def test_passes_count_for_a_while_after_the_rollout(host, seconds, passed):
    host.start_good()
    host.end_old()
    host.review(seconds)
    assert host.row.passed == passed


def test_evidence_is_told_until_the_last_trial_is_over(host):
    successor = host.start()
    host.end_old()
    assert host.row.evidence is not None
    successor.activity = reporting(succeeded=1)
    host.review()
    assert host.row.evidence is None


@pytest.mark.parametrize(
    ("outdated", "target", "failed"),
    **cases(a_successor=(1, NEW, 1), without_a_rollout=(0, NEW, 0), of_the_old_revision=(1, OLD, 0)),
)
def test_a_machine_that_cannot_be_created_fails_only_as_a_successor(outdated, target, failed):
    host = Host(outdated)
    host.own.note_not_made(worker(target, age=0), failed_until=NOW + 20)
    assert host.row.failed == failed


@pytest.mark.parametrize(
    ("outdated", "failed_seconds", "seconds", "on_trial"),
    **cases(
        while_it_is_pulled=(1, 0, 0, 1),
        after_the_wait=(1, 0, 20, 0),
        if_it_is_missing=(1, 20, 0, 0),
        without_a_rollout=(0, 0, 0, 0),
    ),
)
def test_a_successor_that_waits_for_its_image_is_on_trial(outdated, failed_seconds, seconds, on_trial):
    host = Host(outdated)
    host.local.drop("successor", "no image", retry_seconds=20, now=NOW)
    host.own.note_not_made(worker(age=0), failed_until=NOW + failed_seconds)
    host.review(seconds)
    assert host.row.on_trial == on_trial


# --- room ---------------------------------------------------------------------------------------------------


@pytest.mark.parametrize(
    ("successor", "slots_vacated"),
    **cases(runs=({}, 0), is_being_created=({"started_at": None}, 1), leaves=({"leave_by": NOW}, 1)),
)
def test_vacated_slots_count_until_a_successor_runs(host, successor, slots_vacated):
    host.vacate(host.old[0])
    host.start(**successor)
    assert host.row.slots_vacated == slots_vacated


@pytest.mark.parametrize(("slots", "at_start"), [(1, 2), (2, 1)])
def test_a_successor_with_the_slots_of_two_workers_lowers_the_floor(host, slots, at_start):
    for machine in host.old:
        host.vacate(machine)
    host.start(jobs=slots)
    assert host.row.at_start == at_start


@pytest.mark.parametrize(
    ("fields", "is_stopped", "kept"),
    **cases(
        a_worker_that_has_ended=({"ended_at": NOW}, False, 1),
        one_that_still_has_the_room=({}, False, 0),
        a_spare=({"ended_at": NOW, "waits": True}, False, 0),
        after_a_stop=({"ended_at": NOW}, True, 0),
    ),
)
def test_the_room_of_vacating_workers_is_kept_while_the_rollout_goes_on(host, fields, is_stopped, kept):
    host.vacate(worker(OLD, **fields))
    host.own.verdicts.is_stopped = is_stopped
    assert len(host.own.room_kept()) == kept


def test_only_a_worker_that_was_chosen_is_vacating_and_only_until_a_stop(host):
    chosen, other = host.old
    assert not host.own.is_vacating(chosen)
    host.vacate(chosen)
    assert host.own.is_vacating(chosen)
    assert not host.own.is_vacating(other)
    host.end(host.start(started_at=None))
    assert not host.own.is_vacating(chosen)
