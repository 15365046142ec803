"""What follows from the answers of a queue: the demand, and the verdicts on this host's machines."""

import math

import pytest
from msgspec.structs import replace

from tests.unit.agent.small_space import (
    BACK_OFF,
    HERE,
    NEVER_TRIED,
    NO_TICKET,
    NOW,
    OPEN,
    PROBING,
    QUEUE,
    SmallSpace,
    counted,
    make_local,
    make_machine,
    make_outcome,
    make_queue,
    make_row,
    make_status,
)
from vacnet.agent.queues.answers import CountedQueue
from vacnet.config.model import Proof
from vacnet.decide.backoff import WindowState
from vacnet.decide.demand import Demand
from vacnet.decide.host_order import Fitness

REPORTING = make_queue(proof=Proof.JOB_STARTED)
SPARE = replace(REPORTING, spare_machines=2)
OWN_BACK_OFF = replace(BACK_OFF, opener=HERE)


class Story:
    """A queue that this factory polls. Times are seconds from `NOW`."""

    def __init__(self, waiting, target=QUEUE, window=OPEN, **others):
        self.space = SmallSpace(target, window=window)
        self.local = self.space["t"].local
        for name, fields in others.items():
            self.space.add_factory(name, make_row(window, **fields))
        if waiting is not None:
            self.answer(0, waiting)

    def answer(self, at, waiting):
        self.local.queue.record(waiting, NOW + at)
        self.local.queue.asking_seconds = 0.0
        self.space.update(NOW + at)

    def wait(self, since, until, waiting):
        """Give the same answer every five seconds."""
        for at in range(since + 5, until + 1, 5):
            self.answer(at, waiting)

    def start(self, at, ticket=NO_TICKET):
        machine = make_machine(self.local.target, ticket, self.local.window, age=-at)
        self.space["t"].space.source.prepare(machine, self.status)
        self.local.add(machine)
        self.space.update(NOW + at)
        return machine

    def prove(self, at, machine):
        self.local.prove(machine, NOW + at)
        self.space.update(NOW + at)

    def end(self, at, machine, code):
        self.local.end(machine, make_outcome(code), NOW + at - machine.created_at, NOW + at)
        self.space.update(NOW + at)

    def hear(self, at, name, **fields):
        self.space.add_factory(name, make_row(self.local.window, **fields))
        self.space.update(NOW + at)

    @property
    def status(self):
        return self.space["t"].space.status

    @property
    def is_doubted(self):
        return self.local.self_check.doubted_until > -math.inf


# --- demand -----------------------------------------------------------------------------------------------


@pytest.mark.parametrize(
    ("window", "waiting", "set_aside", "state", "unserved"),
    [
        pytest.param(OPEN, 0, 0, WindowState.EMPTY, 0, id="no jobs"),
        pytest.param(NEVER_TRIED, 5, 0, WindowState.OPEN, 5, id="jobs need no probe"),
        pytest.param(OPEN, 5, 3, WindowState.OPEN, 3, id="one of those set aside is retried"),
        pytest.param(OPEN, 2, 3, WindowState.OPEN, 1, id="more are set aside than wait"),
        pytest.param(BACK_OFF, 5, 0, WindowState.BACK_OFF, 0, id="a back-off for errors holds for all"),
        pytest.param(PROBING, 5, 0, WindowState.PROBING, 0, id="and a probe follows it"),
        pytest.param(BACK_OFF, 5, 5, WindowState.BACK_OFF, 0, id="a back-off for missed jobs"),
        pytest.param(BACK_OFF, 7, 5, WindowState.OPEN, 2, id="does not hold for further ones"),
    ],
)
def test_the_count_decides_the_state_and_the_demand(window, waiting, set_aside, state, unserved):
    story = Story(waiting, window=window, other={"jobs_set_aside": set_aside})
    assert story.status.state is state
    assert story.status.demand.unserved == unserved


@pytest.mark.parametrize(("machines", "unserved"), [(1, 1), (2, 0), (3, 0)])
def test_jobs_whose_machines_are_booting_need_no_others(machines, unserved):
    story = Story(2, window=NEVER_TRIED)
    for _ in range(machines):
        story.start(1)
    assert story.status.demand.unserved == unserved
    assert story.status.state is WindowState.OPEN


def test_machines_that_take_several_jobs_are_rounded_up():
    assert Story(5, make_queue(jobs_per_processor=2)).status.demand.wanted == 3


def test_there_is_no_demand_between_a_290_and_the_next_answer():
    story = Story(5)
    story.end(2, story.start(1), 290)
    assert story.status.demand.unserved == 0
    story.answer(5, 5)
    assert story.status.demand.unserved == 5


@pytest.mark.parametrize(("later", "is_known"), [(14, True), (15, False)])
def test_the_demand_is_unknown_once_the_answer_has_expired(later, is_known):
    story = Story(5)
    story.space.update(NOW + later)
    assert story.status.demand.is_known is is_known


def test_machines_in_the_row_of_a_factory_that_joins_are_booting():
    story = Story(5)
    story.hear(1, "other", jobs_served=2, jobs_unproven=2)
    assert story.status.demand.unserved == 3


@pytest.mark.parametrize(("silent_seconds", "unserved"), [(0, 0), (60, 5)])
def test_the_many_starts_of_a_factory_that_was_silent_are_not_booting(silent_seconds, unserved):
    story = Story(5, other={})
    story.space.add_factory("other", silent_seconds=silent_seconds)
    story.space.update(NOW + 1)
    story.hear(2, "other", jobs_served=9, jobs_unproven=9)
    assert story.status.demand.unserved == unserved


@pytest.mark.parametrize(("room_elsewhere", "unserved"), [(1, 3), (0, 5)])
def test_a_restarted_factory_takes_its_machines_for_booting_if_another_host_can_judge(
    room_elsewhere, unserved
):
    story = Story(None, other={"can_start": room_elsewhere})
    story.local.add(make_machine(QUEUE, jobs=2, age=20))
    story.answer(0, 5)
    assert story.status.demand.unserved == unserved


@pytest.mark.parametrize(
    ("ticket", "set_aside", "jobs"),
    [
        pytest.param(NO_TICKET, 0, 1, id="for a job"),
        pytest.param(NO_TICKET, 5, 1, id="for a job beside those set aside"),
        pytest.param(0, 0, 1, id="a probe after errors"),
        pytest.param(0, 5, 0, id="a probe for jobs that are set aside"),
    ],
)
def test_a_new_machine_is_expected_to_take_jobs(ticket, set_aside, jobs):
    machine = make_machine(QUEUE, ticket)
    CountedQueue(make_local(QUEUE), HERE).prepare(machine, make_status(QUEUE, jobs_set_aside=set_aside))
    assert machine.jobs == jobs


@pytest.mark.parametrize(("target", "waits"), [(QUEUE, False), (SPARE, True)])
@pytest.mark.parametrize(("demand", "is_counted"), [(Demand(), False), (counted(1), True)])
def test_a_new_machine_knows_whether_it_waits_and_whether_jobs_were_counted(
    target, waits, demand, is_counted
):
    machine = make_machine(target)
    CountedQueue(make_local(target), HERE).prepare(machine, make_status(target, demand=demand))
    assert machine.waits is waits
    assert machine.is_counted is is_counted


# --- machines that find no work ---------------------------------------------------------------------------


def after_no_work(waiting, target=QUEUE, **others):
    """Return a story in which a machine for one of five jobs found none, and then so many were counted."""
    story = Story(5, target, **others)
    story.end(3, story.start(1), 300)
    story.answer(5, waiting)
    return story


@pytest.mark.parametrize(
    ("waiting", "proof_at", "is_doubted", "noworks"),
    [
        pytest.param(0, None, False, 0, id="the jobs were gone"),
        pytest.param(5, None, True, 1, id="it missed them"),
        pytest.param(5, NOW - 14, True, 0, id="it missed them while others find work"),
        pytest.param(5, NOW - 15, True, 1, id="that work is three periods older than the machine"),
    ],
)
def test_a_machine_without_work_is_judged_by_the_next_answer(waiting, proof_at, is_doubted, noworks):
    story = after_no_work(waiting, other={"proof_at": proof_at})
    assert story.is_doubted is is_doubted
    assert story.status.uncontradicted == noworks


@pytest.mark.parametrize(("asked_at", "is_judged"), [(2.9, False), (3, True)])
def test_only_a_poll_that_began_after_its_end_judges_a_machine(asked_at, is_judged):
    story = Story(5)
    story.end(3, story.start(1), 300)
    story.hear(5, "other", waiting=5, waiting_at=NOW + 5, asking_seconds=5 - asked_at)
    assert story.is_doubted is is_judged


def test_a_machine_without_work_is_a_nowork_if_no_answer_comes():
    story = Story(5)
    story.end(3, story.start(1), 300)
    assert story.status.uncontradicted == 0
    story.space.update(NOW + 15)
    assert story.status.uncontradicted == 1


@pytest.mark.parametrize(("target", "served"), [(QUEUE, 1), (REPORTING, 0)])
def test_the_job_of_a_machine_without_job_started_is_known_not_to_be_taken(target, served):
    assert after_no_work(0, target).local.jobs.served == served


def test_the_job_that_a_machine_has_missed_is_set_aside():
    assert after_no_work(5).status.jobs_set_aside == 1


@pytest.mark.parametrize(("before", "is_kept"), [(0, False), (2, True)], ids=["more", "fewer"])
def test_the_boot_time_is_learned_anew_when_more_jobs_are_set_aside(before, is_kept):
    story = Story(5, other={"jobs_set_aside": before})
    on_the_way = story.space["t"].space.source.on_the_way
    learned = on_the_way.boot_time
    story.hear(1, "other", jobs_set_aside=1)
    story.answer(5, 5)
    assert (on_the_way.boot_time is learned) is is_kept


@pytest.mark.parametrize(("waiting", "noworks"), [(5, 1), (4, 0)])
def test_a_miss_is_excused_when_its_jobs_are_released(waiting, noworks):
    story = after_no_work(5)
    story.answer(10, waiting)
    assert story.status.uncontradicted == noworks


def test_noworks_of_an_earlier_window_do_not_count():
    story = after_no_work(5)
    story.space.add_factory("other", make_row(replace(OPEN, number=2, opened_at=NOW + 6)))
    story.space.update(NOW + 6)
    assert story.status.uncontradicted == 0


@pytest.mark.parametrize(
    ("window", "code", "set_aside"),
    [
        pytest.param(OWN_BACK_OFF, 300, 5, id="its own back-off, after no work"),
        pytest.param(OWN_BACK_OFF, 600, 0, id="after an error"),
        pytest.param(BACK_OFF, 300, 0, id="that of another factory"),
        pytest.param(replace(OPEN, opener=HERE), 300, 0, id="no back-off"),
    ],
)
def test_a_restarted_factory_sets_the_jobs_of_its_back_off_aside_again(window, code, set_aside):
    story = Story(None, window=window)
    story.local.message_code = code
    story.answer(0, 5)
    assert story.status.jobs_set_aside == set_aside


@pytest.mark.parametrize(
    ("window", "then", "waiting", "set_aside"),
    [
        pytest.param(BACK_OFF, BACK_OFF, 9, 5, id="the same back-off"),
        pytest.param(BACK_OFF, BACK_OFF, 3, 3, id="no more than wait"),
        pytest.param(BACK_OFF, replace(BACK_OFF, number=2), 9, 0, id="the next back-off"),
        pytest.param(OPEN, OPEN, 9, 0, id="no back-off"),
    ],
)
def test_jobs_stay_set_aside_when_the_factory_that_did_so_is_gone(window, then, waiting, set_aside):
    story = Story(5, window=window, other={"jobs_set_aside": 5})
    story.space.add_factory("other", make_row(then))
    story.answer(5, waiting)
    assert story.status.jobs_set_aside == set_aside


@pytest.mark.parametrize(
    ("code", "state"),
    [pytest.param(300, WindowState.OPEN, id="no work"), pytest.param(600, WindowState.BACK_OFF, id="error")],
)
def test_a_back_off_after_a_probe_without_a_count_ends_with_the_next_answer(code, state):
    story = Story(0, window=NEVER_TRIED)
    story.space.update(NOW + 20)
    story.end(22, story.start(20, ticket=0), code)
    assert story.status.state is WindowState.BACK_OFF
    story.answer(23, 5)
    assert story.status.state is state


def test_a_back_off_after_a_probe_that_missed_jobs_outlasts_the_next_answers():
    story = Story(5, window=PROBING)
    story.end(2, story.start(1, ticket=0), 300)
    story.wait(0, 10, 5)
    assert story.status.state is WindowState.BACK_OFF
    assert story.status.jobs_set_aside == 5
    assert story.status.uncontradicted == 0


# --- machines that are late -------------------------------------------------------------------------------


def with_known_boot(seconds, target=REPORTING):
    """Return a story in which a machine has reported its job after so many seconds; 0 for none."""
    proof = {"proof_started_at": NOW - seconds, "proof_at": NOW} if seconds else {}
    return Story(1, target, other=proof)


@pytest.mark.parametrize(
    ("boot", "waiting", "target", "seconds"),
    [
        pytest.param(0, 1, REPORTING, 600, id="no boot is known"),
        pytest.param(0, 1, replace(REPORTING, fizzle_seconds=60), 600, id="also with short fizzle_seconds"),
        pytest.param(0, 1, replace(REPORTING, proof_seconds=700), 700, id="or proof_seconds"),
        pytest.param(10, 1, REPORTING, 120, id="two minutes at least"),
        pytest.param(50, 1, REPORTING, 150, id="three boots"),
        pytest.param(50, 0, REPORTING, 50, id="one boot if the queue is empty"),
        pytest.param(5000, 0, REPORTING, 600, id="a boot counts for ten minutes at most"),
    ],
)
def test_the_job_of_a_machine_that_reports_none_goes_to_another(boot, waiting, target, seconds):
    story = with_known_boot(boot, target)
    machine = story.start(0)
    story.answer(seconds, waiting)
    assert machine.jobs == 1
    story.answer(seconds + 2, waiting)
    assert machine.jobs == 0


@pytest.mark.parametrize(
    ("boot", "waiting", "seconds", "is_doubted"),
    [
        pytest.param(10, 1, 60, False, id="a minute"),
        pytest.param(10, 1, 61, True, id="more than a minute"),
        pytest.param(50, 1, 100, False, id="two slow boots"),
        pytest.param(50, 1, 101, True, id="more than two slow boots"),
        pytest.param(0, 0, 101, False, id="no job waits"),
    ],
)
def test_a_host_is_doubted_if_its_machine_is_late_to_report_a_job(boot, waiting, seconds, is_doubted):
    story = with_known_boot(boot)
    story.start(0)
    story.answer(seconds, waiting)
    assert story.is_doubted is is_doubted


def test_a_machine_that_has_reported_its_job_is_never_late():
    story = with_known_boot(10)
    story.prove(5, story.start(0))
    story.answer(1000, 1)
    assert not story.is_doubted


@pytest.mark.parametrize(("seconds", "is_doubted"), [(60, False), (65, True)])
def test_a_host_is_doubted_if_the_count_shows_that_its_machines_are_late(seconds, is_doubted):
    story = Story(3)
    for _ in range(3):
        story.start(0)
    story.wait(0, seconds, 3)
    assert story.is_doubted is is_doubted


# --- spare machines ---------------------------------------------------------------------------------------


@pytest.mark.parametrize(
    ("started_at", "waiting", "seconds", "is_doubted"),
    [
        pytest.param(0, 1, 65, False, id="a job has waited for a minute"),
        pytest.param(0, 1, 70, True, id="for longer"),
        pytest.param(0, 0, 70, False, id="no job waits"),
        pytest.param(10, 1, 70, False, id="the machine is young"),
    ],
)
def test_a_host_is_doubted_if_its_spare_machine_leaves_a_job_waiting(
    started_at, waiting, seconds, is_doubted
):
    story = Story(0, SPARE)
    story.prove(-100, story.start(-200))
    story.wait(0, started_at, waiting)
    story.start(started_at)
    story.wait(started_at, seconds, waiting)
    assert story.is_doubted is is_doubted


def test_a_host_whose_machines_are_all_busy_is_not_doubted_for_jobs_that_wait():
    story = Story(1, SPARE)
    story.prove(0, story.start(0))
    story.wait(0, 70, 1)
    assert not story.is_doubted


@pytest.mark.parametrize(("fitness", "missing"), [(Fitness.FIT, 2), (Fitness.DOUBTED, 0)])
def test_only_a_fit_host_replaces_the_spare_machines_of_a_doubted_one(fitness, missing):
    story = Story(None, SPARE, other={"jobs_unproven": 2, "doubted": True})
    story.local.fitness = fitness
    story.answer(0, 0)
    assert story.status.demand.spare_wanted == missing


def test_the_pause_of_spare_machines_ends_by_time_or_by_an_edit():
    story = Story(0, SPARE, other={})
    source = story.space["t"].space.source
    story.hear(1, "other", message_code=300, message_at=NOW + 1)
    assert source.next_change(NOW + 1) == NOW + 11
    assert source.next_change(NOW + 11) == math.inf
    source.edited()
    assert source.next_change(NOW + 1) == math.inf
