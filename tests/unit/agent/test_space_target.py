"""When the next window of a target opens, which factory opens it, and how long its back-off lasts."""

import math

import pytest
from msgspec.structs import replace

from tests.unit.agent.small_space import (
    BACK_OFF,
    HERE,
    NOW,
    OPEN,
    PROBING,
    QUEUE,
    TARGET,
    WOKEN,
    WORKERS,
    SmallSpace,
    counted,
    end_machine,
    make_local,
    make_queue,
    make_row,
    make_target,
    running,
)
from vacnet.agent.demand_source import DemandSource
from vacnet.agent.events import AskQueue, PersistHold, PersistRestart, PersistWindow, QueueAnswered
from vacnet.agent.long_running.demand import LongRunningDemand
from vacnet.agent.queues.answers import CountedQueue
from vacnet.agent.space_target import new_space_target
from vacnet.config.queue import Queue, QueueKind
from vacnet.decide.backoff import Scale, WindowState
from vacnet.decide.host_order import Fitness
from vacnet.decide.rule_version import Rules
from vacnet.gossip.rows import RESERVATION, Asking, BackoffWindow, Hold, Rollout

BACKS_OFF = "the next window opens"
PAUSES_HERE = "only this host pauses"
GOES_ON = "nothing happens"


def result_of(space, now=NOW):
    """Update the target, and say what its machines have led to."""
    local = space["t"].local
    number = local.window.number
    space.update(now)
    if local.window.number > number:
        return BACKS_OFF
    return PAUSES_HERE if local.back_off.no_work else GOES_ON


def state(space):
    return space["t"].space.status.state


def find_no_work(space, machines, *, first_ticket=None, at=NOW):
    for number in range(machines):
        end_machine(space["t"].local, 300, -1 if first_ticket is None else first_ticket + number, at=at)


def effects_of(kind, effects):
    return [effect for effect in effects if isinstance(effect, kind)]


# --- growth -----------------------------------------------------------------------------------------------


@pytest.mark.parametrize(
    ("proofs", "expected", "tickets"),
    [
        (0, WindowState.PROBING, 1),
        (1, WindowState.GROWING, 3),
        (31, WindowState.GROWING, 63),
        (32, WindowState.OPEN, 64),
    ],
)
def test_proofs_on_any_host_add_tickets_until_the_target_is_open(proofs, expected, tickets):
    space = SmallSpace()
    space.add_factory("other", make_row(proofs=proofs))
    space.update()
    assert state(space) is expected
    assert space["t"].space.status.available == tickets


def test_a_target_stays_open_when_the_factory_with_the_proofs_is_gone():
    space = SmallSpace()
    space.add_factory("other", make_row(proofs=32))
    space.update()
    space.add_factory("other", make_row(gone=True))
    space.update()
    assert state(space) is WindowState.OPEN


# --- when the next window opens ---------------------------------------------------------------------------


@pytest.mark.parametrize(
    ("window", "code", "ticket", "result"),
    [
        pytest.param(PROBING, 300, 0, BACKS_OFF, id="the probe finds no work"),
        pytest.param(PROBING, 600, 0, BACKS_OFF, id="the probe fails by the target's fault"),
        pytest.param(PROBING, 290, 0, BACKS_OFF, id="the probe empties the queue"),
        pytest.param(PROBING, 200, 0, GOES_ON, id="the probe finds work"),
        pytest.param(PROBING, 100, 0, GOES_ON, id="the probe says nothing"),
        pytest.param(PROBING, 300, -1, GOES_ON, id="a machine without a ticket finds no work"),
        pytest.param(BACK_OFF, 300, 0, GOES_ON, id="a nowork during the back-off"),
    ],
)
def test_the_first_nowork_on_a_ticket_closes_a_probing_target(window, code, ticket, result):
    space = SmallSpace(window=window)
    end_machine(space["t"].local, code, ticket)
    assert result_of(space) == result


@pytest.mark.parametrize(
    ("here", "elsewhere", "result"),
    [
        pytest.param(1, {"proofs": 8}, GOES_ON, id="one in eight"),
        pytest.param(1, {"proofs": 7}, BACKS_OFF, id="one in seven"),
        pytest.param(1, {"proofs": 8, "noworks": 1}, BACKS_OFF, id="two hosts together"),
        pytest.param(0, {"proofs": 1, "noworks": 2}, GOES_ON, id="none of them here"),
        pytest.param(1, {"proofs": 1, **running(1)}, PAUSES_HERE, id="only here, and others have work"),
        pytest.param(2, {"proofs": 1, **running(1)}, BACKS_OFF, id="only here, but no ticket is left"),
        pytest.param(1, {"proofs": 2, "noworks": 1, **running(2)}, BACKS_OFF, id="not only here"),
    ],
)
def test_noworks_beyond_an_eighth_of_the_proofs_close_a_growing_target(here, elsewhere, result):
    space = SmallSpace()
    space.add_factory("other", make_row(**elsewhere))
    find_no_work(space, here, first_ticket=1)
    assert result_of(space) == result


@pytest.mark.parametrize(
    ("here", "elsewhere", "result"),
    [
        pytest.param(1, {}, GOES_ON, id="one"),
        pytest.param(2, {}, BACKS_OFF, id="two"),
        pytest.param(2, {"can_start": 1}, BACKS_OFF, id="two, although another host has room"),
        pytest.param(1, {"uncontradicted": 1}, BACKS_OFF, id="two hosts together"),
        pytest.param(0, {"uncontradicted": 9}, GOES_ON, id="none of them here"),
        pytest.param(2, {"unproven": 24}, GOES_ON, id="below an eighth of the unproven"),
        pytest.param(3, {"unproven": 24}, BACKS_OFF, id="an eighth of the unproven"),
        pytest.param(2, {"machines_running": 48}, GOES_ON, id="below a sixteenth of the machines"),
        pytest.param(3, {"machines_running": 48}, BACKS_OFF, id="a sixteenth of the machines"),
        pytest.param(1, {"uncontradicted": 1, **running(48)}, BACKS_OFF, id="proven ones excuse none"),
        pytest.param(2, running(3), PAUSES_HERE, id="only here, and others have work"),
        pytest.param(2, {"noworks": 1, **running(3)}, BACKS_OFF, id="also on a ticket elsewhere"),
        pytest.param(2, {"proof_at": NOW + 2, "proof_started_at": NOW + 1}, GOES_ON, id="later work"),
        pytest.param(2, {"proof_at": NOW + 2, "proof_started_at": NOW - 1}, BACKS_OFF, id="earlier work"),
    ],
)
def test_noworks_that_no_later_work_contradicts_close_an_open_target(here, elsewhere, result):
    space = SmallSpace(window=OPEN)
    space.add_factory("other", make_row(OPEN, **elsewhere))
    find_no_work(space, here)
    assert result_of(space, NOW + 2) == result


def space_after_a_stray():
    """Return an open target with 48 machines, of which the newest found work after one here found none."""
    space = SmallSpace(window=OPEN)
    find_no_work(space, 1)
    space.update()
    work = {"proof_at": NOW + 2, "proof_started_at": NOW + 1, **running(48)}
    space.add_factory("other", make_row(OPEN, **work))
    space.update(NOW + 2)
    space.add_factory("other", make_row(OPEN, uncontradicted=1, **work))
    return space


@pytest.mark.parametrize(("hours", "result"), [(5, GOES_ON), (7, BACKS_OFF)])
def test_proven_machines_excuse_noworks_for_six_hours_after_a_stray(hours, result):
    space = space_after_a_stray()
    find_no_work(space, 1, at=NOW + hours * 3600)
    assert result_of(space, NOW + hours * 3600) == result


@pytest.mark.parametrize(
    ("started_at", "expected"),
    [
        pytest.param(NOW + 1, WindowState.OPEN, id="started after them"),
        pytest.param(NOW - 1, WindowState.BACK_OFF, id="started before them"),
    ],
)
def test_a_target_that_its_first_strays_closed_opens_again_when_a_machine_finds_work(started_at, expected):
    space = SmallSpace(window=OPEN)
    find_no_work(space, 2)
    space.update()
    space.add_factory("other", make_row(OPEN, proof_at=NOW + 2, proof_started_at=started_at))
    space.update(NOW + 2)
    assert state(space) is expected


@pytest.mark.parametrize(
    ("proofs", "weighs_evidence", "expected"),
    [
        pytest.param(3, True, WindowState.OPEN, id="growing"),
        pytest.param(0, True, WindowState.BACK_OFF, id="only probing"),
        pytest.param(3, False, WindowState.BACK_OFF, id="beside an older factory"),
    ],
)
def test_a_target_that_its_first_stray_stopped_from_growing_opens_when_a_machine_finds_work(
    proofs, weighs_evidence, expected
):
    scale = Scale(weighs_evidence=weighs_evidence)
    space = SmallSpace()
    space.add_factory("other", make_row(proofs=proofs))
    find_no_work(space, 1, first_ticket=proofs)
    space.update(scale=scale)
    assert state(space) is WindowState.BACK_OFF
    space.add_factory("other", make_row(proof_at=NOW + 2, proof_started_at=NOW + 1))
    space.update(NOW + 2, scale)
    assert state(space) is expected


def test_no_second_back_off_is_forgiven_after_another_factory_has_forgiven_one():
    forgiven = replace(BACK_OFF, open=True)
    space = SmallSpace(window=forgiven)
    space.update()
    find_no_work(space, 2)
    space.update()
    space.add_factory("other", make_row(forgiven, proof_at=NOW + 2, proof_started_at=NOW + 1))
    space.update(NOW + 2)
    assert state(space) is WindowState.BACK_OFF


FAILS = {"error_at": NOW - 1}
WORKS = {"verdict_at": NOW - 1}


@pytest.mark.parametrize(
    ("failed_at", "others", "result"),
    [
        pytest.param(NOW, [FAILS, WORKS], BACKS_OFF, id="two of three"),
        pytest.param(NOW, [WORKS, WORKS], GOES_ON, id="only here"),
        pytest.param(None, [FAILS, FAILS], GOES_ON, id="not here"),
        pytest.param(OPEN.opened_at - 1, [FAILS, FAILS], GOES_ON, id="here in an earlier window"),
    ],
)
def test_errors_on_most_hosts_close_a_target(failed_at, others, result):
    space = SmallSpace(window=OPEN)
    for number, fields in enumerate(others):
        space.add_factory(f"other-{number}", make_row(OPEN, **fields))
    if failed_at:
        end_machine(space["t"].local, 500, at=failed_at)
    assert result_of(space) == result


# --- how long its back-off lasts --------------------------------------------------------------------------


@pytest.mark.parametrize(
    ("streak", "elsewhere", "seconds"),
    [
        pytest.param(1, {}, 20, id="doubles without a proof"),
        pytest.param(9, {}, 80, id="up to backoff_max_seconds"),
        pytest.param(2, {"proofs": 1}, 10, id="begins again after a proof on a ticket"),
        pytest.param(2, {"proof_at": NOW, "proof_started_at": NOW - 500}, 10, id="or of a later machine"),
        pytest.param(2, {"proof_at": NOW, "proof_started_at": NOW - 2000}, 40, id="not of an earlier one"),
    ],
)
def test_the_back_off(streak, elsewhere, seconds):
    window = replace(PROBING, streak=streak)
    space = SmallSpace(window=window)
    space.add_factory("other", make_row(window, **elsewhere))
    find_no_work(space, 1, first_ticket=0)
    space.update()
    assert space["t"].local.window.length_seconds == seconds


def test_a_long_back_off_from_a_partition_is_shortened_by_work_on_the_other_side():
    space = SmallSpace(window=BackoffWindow(5, HERE, NOW - 20, length_seconds=80.0, streak=4))
    space.add_factory("other", make_row(OPEN, proof_at=NOW, proof_started_at=NOW - 10))
    space.update()
    assert state(space) is WindowState.PROBING


def test_waking_ends_the_back_off_and_the_pause_of_this_host():
    space = SmallSpace(window=BACK_OFF)
    end_machine(space["t"].local, 500)
    space["t"].space.wake(NOW)
    space.update()
    assert state(space) is WindowState.PROBING
    assert space["t"].is_candidate


@pytest.mark.parametrize(
    ("window", "others", "is_woken"),
    [
        pytest.param(BACK_OFF, [], True, id="the only host"),
        pytest.param(BACK_OFF, ["old", "old"], True, id="the first host"),
        pytest.param(BACK_OFF, ["new", "new"], True, id="the last host"),
        pytest.param(BACK_OFF, ["new", "old"], False, id="a host in between"),
        pytest.param(PROBING, [], False, id="no back-off"),
    ],
)
def test_an_edit_wakes_a_target_on_the_first_and_on_the_last_host(window, others, is_woken):
    space = SmallSpace(window=window)
    digests = {"old": b"old", "new": TARGET.digest()}
    for number, version in enumerate(others):
        space.add_factory(f"other-{number}", make_row(window, digest=digests[version]))
    space.update()
    space["t"].space.edited(NOW)
    space.update()
    assert space["t"].local.window.is_woken is is_woken


# --- rows of others ---------------------------------------------------------------------------------------


@pytest.fixture(params=["first rows", "later rows"])
def space(request):
    """Return a space that has yet to read any row, and one that has; they are read in different ways."""
    space = SmallSpace()
    if request.param == "later rows":
        space.add_factory("other", make_row())
        space.update()
    return space


@pytest.mark.parametrize(
    ("window", "is_saved"),
    [
        pytest.param(replace(BACK_OFF, number=2), True, id="the next"),
        pytest.param(OPEN, True, id="the same, but open"),
        pytest.param(replace(PROBING, opened_at=PROBING.opened_at - 2), True, id="clearly older"),
        pytest.param(replace(PROBING, opened_at=PROBING.opened_at - 0.5), False, id="hardly older"),
        pytest.param(PROBING, False, id="the same"),
    ],
)
def test_the_window_of_another_factory_is_adopted_and_saved_if_it_is_news(space, window, is_saved):
    space.add_factory("other", make_row(window))
    effects = space.update()
    assert space["t"].local.window == window
    assert effects == ([PersistWindow("t", window)] if is_saved else [])


def test_a_hold_of_another_factory_is_adopted_and_saved(space):
    hold = Hold(1, "other", NOW, held=True, reason="broken")
    space.add_factory("other", make_row(hold=hold))
    assert space.update() == [PersistHold("t", hold)]


def test_a_restart_that_another_factory_ordered_is_adopted_and_saved(space):
    space.add_factory("other", make_row(rollout=Rollout(restarts=2)))
    assert space.update() == [PersistRestart("t", 2)]


def test_the_machines_of_a_forgotten_factory_cease_to_count():
    space = SmallSpace()
    space.add_factory("other", make_row(**running(3)))
    space.update()
    space.add_factory("other", silent_seconds=2 * 86_400)
    space.update()
    assert space["t"].space.status.machines_running == 0


def test_others_are_all_reports_but_this_factorys_own(space):
    space.add_factory("other", make_row())
    space.update()
    assert [report.factory for report in space["t"].space.others()] == ["other"]


@pytest.mark.parametrize(("hears_another", "taken"), [(True, 1), (False, 0)])
def test_only_a_factory_that_hears_nobody_uses_the_tickets_of_a_silent_one(hears_another, taken):
    space = SmallSpace()
    space.add_factory("silent", make_row(tickets=1), silent_seconds=60)
    if hears_another:
        space.add_factory("other", make_row())
    space.update()
    assert space["t"].space.status.taken == taken


def test_own_processors_count_by_their_weight():
    space = SmallSpace(weight=2.5)
    space.add_machines("t", 4)
    space.update()
    assert space["t"].space.status.processors == 4
    assert space["t"].space.status.work == 10.0


@pytest.mark.parametrize(
    ("after", "processors"),
    [
        pytest.param({"starts": 4, **running(1, 2)}, 6, id="three ended"),
        pytest.param({"starts": 6, **running(4, 2)}, 4, id="two were replaced"),
        pytest.param({"starts": 14, **running(4, 2)}, 8, id="no more than had run"),
        pytest.param({"starts": 5, **running(5, 2)}, 0, id="one more started"),
        pytest.param({"starts": 0, **running(4, 2)}, 0, id="the factory was restarted"),
    ],
)
def test_processors_that_come_free_on_another_host_are_a_surge(after, processors):
    space = SmallSpace()
    other = space.add_factory("other", make_row(starts=4, **running(4, 2)))
    space.update()
    other.targets["t"] = make_row(**after)
    space["t"].space.row_changed("other")
    space.update()
    assert space["t"].space.turnover.surge(NOW) == pytest.approx(processors, rel=0.11)


def test_a_factory_may_begin_and_cease_to_offer_a_target():
    space = SmallSpace()
    other = space.add_factory("other")
    space.update()
    for row in (make_row(**running(2)), make_row(gone=True)):
        other.targets["t"] = row
        space["t"].space.row_changed("other")
        space.update()
        assert space["t"].space.status.machines_running == row.machines_running


@pytest.mark.parametrize(
    ("row", "seconds"),
    [
        pytest.param(make_row(), math.inf, id="nothing"),
        pytest.param(make_row(replace(BACK_OFF, number=2)), 55, id="the back-off ends"),
        pytest.param(make_row(claim=0, claim_at=NOW), 31, id="a claim expires"),
        pytest.param(make_row(claim=RESERVATION, claim_at=NOW), 86_400, id="a reservation expires"),
    ],
)
def test_the_next_update_is_due_when_time_alone_changes_the_status(row, seconds):
    space = SmallSpace()
    space.add_factory("other", row)
    space.update()
    assert space["t"].space.next_update(NOW) == NOW + seconds
    assert space["t"].space.next_decision(NOW) == NOW + seconds


def test_an_order_to_wake_that_has_to_wait_sets_the_next_update():
    space = SmallSpace(window=BACK_OFF)
    for at in (NOW, NOW + 1):
        space["t"].space.wake(at)
        space.update(at)
    assert space["t"].space.next_update(NOW + 1) == NOW + 5


def test_a_changed_row_needs_an_update_at_once():
    space = SmallSpace()
    space.update()
    space["t"].space.row_changed("other")
    assert space["t"].space.next_update(NOW + 1) == NOW + 1


# --- queues -----------------------------------------------------------------------------------------------


@pytest.mark.parametrize(
    ("target", "version", "is_offered", "source"),
    [
        pytest.param(TARGET, 4, True, DemandSource, id="no count"),
        pytest.param(QUEUE, 4, True, CountedQueue, id="a count"),
        pytest.param(QUEUE, 3, True, DemandSource, id="a count beside older factories"),
        pytest.param(QUEUE, 4, False, DemandSource, id="a count, but not offered"),
        pytest.param(WORKERS, 3, False, LongRunningDemand, id="long-running workers, always"),
    ],
)
def test_the_source_of_demand_follows_the_settings_and_the_rules(target, version, is_offered, source):
    space_target = new_space_target(make_local(target), HERE, NOW)
    has_changed = space_target.choose_source(Rules(version), is_offered=is_offered)
    assert type(space_target.source) is source
    assert has_changed is (source is not DemandSource)


def poll(space, waiting, at):
    """Let this factory ask the queue, and get an answer at once."""
    assert effects_of(AskQueue, space.update(at))
    space["t"].space.source.record_answer(QueueAnswered("t", waiting), at)
    space.update(at)


@pytest.mark.parametrize(("machines", "has_workers"), [(0, False), (1, True)])
def test_a_poll_says_whether_machines_may_take_jobs_meanwhile(machines, has_workers):
    space = SmallSpace(QUEUE)
    space.add_machines("t", machines)
    assert effects_of(AskQueue, space.update()) == [AskQueue(QUEUE, has_workers)]


@pytest.mark.parametrize(
    ("waiting", "machines", "is_dormant"),
    [
        pytest.param(0, 0, True, id="neither"),
        pytest.param(1, 0, False, id="a job"),
        pytest.param(0, 1, False, id="a machine"),
        pytest.param(None, 0, False, id="no answer"),
    ],
)
def test_a_target_is_dormant_without_jobs_and_machines(waiting, machines, is_dormant):
    space = SmallSpace(QUEUE)
    space.add_machines("t", machines)
    poll(space, waiting, NOW)
    assert space["t"].space.is_dormant is is_dormant


def test_the_answer_of_a_dormant_target_expires_without_a_decision():
    space = SmallSpace(QUEUE)
    poll(space, 0, NOW)
    assert space["t"].space.next_update(NOW) == NOW + 15
    assert space["t"].space.next_decision(NOW) == math.inf


def test_the_answer_of_a_target_with_jobs_expires_with_a_decision():
    space = SmallSpace(QUEUE)
    poll(space, 1, NOW)
    assert space["t"].space.next_decision(NOW) == NOW + 15


@pytest.mark.parametrize(
    ("seconds", "is_at_rest"),
    [
        pytest.param(9, False, id="not yet"),
        pytest.param(10, True, id="after two periods"),
        pytest.param(20, False, id="its last answer has expired"),
    ],
)
def test_a_dormant_target_comes_to_rest(seconds, is_at_rest):
    space = SmallSpace(QUEUE)
    poll(space, 0, NOW)
    poll(space, 0, NOW + 5)
    assert space["t"].space.is_at_rest(NOW + seconds) is is_at_rest


@pytest.mark.parametrize("is_counted", [True, False], ids=["to be judged", "to be excused"])
def test_a_target_does_not_come_to_rest_while_a_machine_without_work_awaits_an_answer(is_counted):
    space = SmallSpace(QUEUE)
    poll(space, 0, NOW)
    end_machine(space["t"].local, 300, at=NOW + 1, is_counted=is_counted)
    space.update(NOW + 1)
    assert not space["t"].space.is_at_rest(NOW + 12)


@pytest.mark.parametrize(("jobs", "is_at_rest"), [(0, True), (5, False)])
def test_a_target_comes_to_rest_only_if_no_factory_has_jobs_set_aside(jobs, is_at_rest):
    space = SmallSpace(QUEUE, window=WOKEN)
    space.add_factory("other", make_row(WOKEN, jobs_set_aside=jobs))
    poll(space, 0, NOW)
    assert space["t"].space.is_at_rest(NOW + 12) is is_at_rest


@pytest.mark.parametrize(("waiting", "streak"), [(0, 0), (1, 1)])
def test_an_empty_queue_ends_a_back_off_for_errors(waiting, streak):
    space = SmallSpace(QUEUE, window=BACK_OFF)
    poll(space, waiting, NOW)
    assert space["t"].local.window.streak == streak


@pytest.mark.parametrize(
    ("waiting", "asked_at", "is_paused"),
    [
        pytest.param(1, NOW + 1, False, id="new jobs"),
        pytest.param(0, NOW + 1, True, id="none"),
        pytest.param(1, NOW - 1, True, id="the jobs from before"),
    ],
)
def test_the_pause_after_a_machine_emptied_the_queue_ends_when_jobs_are_counted(waiting, asked_at, is_paused):
    space = SmallSpace(QUEUE, window=OPEN)
    space.update(NOW - 1)
    end_machine(space["t"].local, 290)
    space.add_factory("other", make_row(OPEN, waiting=waiting, waiting_at=asked_at))
    space.update(NOW + 1)
    assert (space["t"].local.emptied_until > NOW + 1) is is_paused


def space_that_missed_jobs(machines, *others):
    """Return a space whose machines here found no work, while 30 jobs stayed in the count."""
    space = SmallSpace(QUEUE, window=OPEN)
    for number, fields in enumerate(others):
        space.add_factory(f"other-{number}", make_row(OPEN, **fields))
    poll(space, 30, NOW)
    for _ in range(machines):
        end_machine(space["t"].local, 300, at=NOW + 3, lived=2, is_counted=True, jobs=1)
    poll(space, 30, NOW + 5)
    return space


@pytest.mark.parametrize(
    ("others", "number"),
    [
        pytest.param([], 2, id="the only host"),
        pytest.param([{"can_start": 1}], 1, id="another can try"),
        pytest.param([{"can_start": 1, "doubted": True}], 2, id="the other is doubted"),
        pytest.param([{"can_start": 1, "doubted": True}, {"can_start": 1}], 1, id="one of two can try"),
        pytest.param([{"can_start": 1, "uncontradicted": 1}], 2, id="the other has tried"),
        pytest.param([{"machines_running": 1}], 1, id="another has taken a job"),
    ],
)
def test_missed_jobs_open_the_next_window_only_if_no_other_host_is_left_to_try(others, number):
    assert space_that_missed_jobs(2, *others)["t"].local.window.number == number


def test_a_window_that_missed_jobs_open_sets_the_whole_count_aside():
    assert space_that_missed_jobs(2)["t"].space.status.jobs_set_aside == 30


def test_a_window_that_errors_open_sets_no_jobs_aside():
    space = space_that_missed_jobs(1)
    end_machine(space["t"].local, 600, at=NOW + 6)
    space.update(NOW + 6)
    assert space["t"].local.window.number == 2
    assert space["t"].space.status.jobs_set_aside == 0


def test_errors_close_a_queue_only_after_an_answer_that_came_later():
    space = SmallSpace(QUEUE, window=OPEN)
    poll(space, 30, NOW)
    for _ in range(2):
        end_machine(space["t"].local, 600, at=NOW + 1, lived=1)
    assert result_of(space, NOW + 1) == GOES_ON
    poll(space, 30, NOW + 5)
    assert state(space) is WindowState.BACK_OFF


def test_a_factory_that_leaves_the_polls_to_another_does_not_ask():
    space = SmallSpace(QUEUE)
    space["t"].local.fitness = Fitness.UNFIT
    space.add_factory("other", make_row(asking=Asking.ABLE))
    assert not effects_of(AskQueue, space.update())


@pytest.mark.parametrize(
    ("window", "is_forgotten"),
    [
        pytest.param(replace(BACK_OFF, number=2), True, id="machines closed the target"),
        pytest.param(BackoffWindow(2, "other", NOW, 0.0, 0), False, id="somebody woke it"),
    ],
)
def test_an_old_life_without_work_is_forgotten_with_a_window_that_machines_opened(window, is_forgotten):
    space = SmallSpace()
    end_machine(space["t"].local, 300, at=NOW - 2000, lived=900)
    space.add_factory("other", make_row(window))
    space.update()
    assert space["t"].space.status.nowork_life_seconds == (0 if is_forgotten else 900)


@pytest.mark.parametrize(
    ("window", "is_forgotten"),
    [pytest.param(OPEN, True, id="open"), pytest.param(PROBING, False, id="needs a probe")],
)
def test_an_old_life_without_work_is_forgotten_with_an_answer_unless_a_probe_is_needed(window, is_forgotten):
    space = SmallSpace(QUEUE, window=window)
    end_machine(space["t"].local, 300, at=NOW - 2000, lived=900)
    poll(space, 1, NOW)
    assert space["t"].space.status.nowork_life_seconds == (0 if is_forgotten else 900)


@pytest.mark.parametrize(("factory", "tier"), [(HERE, 60), ("own host", 0), ("cloud", 300)])
def test_the_tier_of_a_factory_is_its_delay(factory, tier):
    space = SmallSpace(overflow_after_seconds=60)
    space.add_factory("own host")
    space.add_factory("cloud", overflow_after_seconds=300)
    space.update()
    assert space["t"].space.tier_of(factory) == tier


@pytest.mark.parametrize(
    ("fields", "has_started"),
    [
        pytest.param({}, False, id="nothing"),
        pytest.param({"claim": 0, "claim_at": NOW}, True, id="a claim"),
        pytest.param({"jobs_served": 1, "jobs_unproven": 1}, True, id="a start"),
    ],
)
def test_a_factory_has_started_its_part_with_a_claim_or_a_start_since_the_answer(fields, has_started):
    space = SmallSpace(QUEUE, window=OPEN)
    space.add_factory("other", make_row(OPEN))
    poll(space, 5, NOW)
    space.add_factory("other", make_row(OPEN, **fields))
    space.update(NOW + 1)
    assert space["t"].space.has_started("other") is has_started


@pytest.mark.parametrize(("delay", "cuts"), [(0, 0), (60, 1)])
def test_a_factory_in_reserve_plans_to_keep_no_spare_machine(delay, cuts):
    space = SmallSpace(make_queue(spare_machines=1), overflow_after_seconds=delay)
    space.add_machines("t", 1, proved_at=None, jobs=1, waits=True)
    poll(space, 0, NOW)
    space.set_status("t", demand=counted(0, spare=1))
    assert len(space["t"].space.plan().leave) == cuts


def test_a_poll_that_is_overdue_is_made():
    space = SmallSpace(QUEUE)
    poll(space, 0, NOW)
    assert not list(space["t"].space.ask_if_due(NOW + 4))
    assert list(space["t"].space.ask_if_due(NOW + 6))


@pytest.mark.parametrize(("waiting", "due"), [(0, 10), (1, 11)])
def test_a_factory_that_leaves_the_polls_to_another_falls_in_step_only_for_a_dormant_target(waiting, due):
    space = SmallSpace(make_target(queue=Queue(kind=QueueKind.RQ, url="redis://broker")))
    space["t"].local.fitness = Fitness.UNFIT
    space.add_factory("other", make_row(asking=Asking.ABLE, waiting=waiting, waiting_at=NOW))
    space.update()
    space.update(NOW + 6)
    assert space["t"].local.queue.due == NOW + due


def test_a_doubt_is_among_the_effects_of_answers_until_it_ends():
    space = SmallSpace(QUEUE)
    before = space["t"].space.effect_of_answers(NOW)
    space["t"].local.self_check.doubted_until = NOW + 10
    assert space["t"].space.effect_of_answers(NOW) != before
    assert space["t"].space.effect_of_answers(NOW + 10) == before


def test_the_machines_that_a_reserve_may_start_are_among_the_effects_of_answers():
    space = SmallSpace(QUEUE, overflow_after_seconds=60)
    space.update()
    before = space["t"].space.effect_of_answers(NOW)
    space["t"].space.overflow.machines = 1
    assert space["t"].space.effect_of_answers(NOW) != before


def test_an_empty_queue_excuses_no_back_off_while_jobs_are_set_aside():
    space = SmallSpace(QUEUE, window=BACK_OFF)
    space.add_factory("other", make_row(BACK_OFF, jobs_set_aside=5))
    poll(space, 0, NOW)
    assert space["t"].local.window == BACK_OFF
