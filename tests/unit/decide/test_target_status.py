"""How the rows of all factories add up, and that doing so row by row gives the same as all at once."""

from random import Random

import pytest
from msgspec import structs
from msgspec.structs import replace

from tests.unit.decide.statuses import NOW, OPEN, PROBING, report, status_with
from vacnet.config.model import Target
from vacnet.decide.backoff import Scale, WindowState
from vacnet.decide.demand import Demand, DemandKind
from vacnet.decide.target_status import TargetReport, TargetTotals, status_from_totals, workers_of
from vacnet.gossip.rows import RESERVATION, BackoffWindow, Rollout, TargetRow
from vacnet.gossip.worker_rows import Workers

TARGET = Target(name="t", target_share=1.0)
NAMES = [f"f{number}" for number in range(8)]


def _window(rng):
    return BackoffWindow(rng.randint(1, 2), rng.choice(NAMES[:2]), 0.0, 10.0, 1)


def _peer(name, rng):
    row = TargetRow(
        target="t",
        window=_window(rng),
        gone=rng.random() < 0.1,
        machines_running=rng.randint(0, 3),
        processors_running=rng.randint(0, 3),
        processors_claimed=rng.randint(0, 1),
        can_start=rng.randint(0, 1),
        unproven=rng.randint(0, 2),
        proven_running=rng.randint(0, 2),
        proven_earlier=rng.randint(0, 1),
        machines_waiting=rng.randint(0, 1),
        empty_seconds=rng.choice((0.0, 60.0, 90.0)),
        empty_cpu_seconds=rng.choice((0.0, 2.0, 4.0)),
        tickets=rng.choice((0, 1, 6)),
        proofs=rng.randint(0, 2),
        noworks=rng.randint(0, 2),
        claim=rng.choice((-2, -1, 0, 3)),
        claim_at=rng.choice((None, 5.0)),
        proof_at=rng.choice((None, 1.0, 2.0)),
        proof_started_at=rng.choice((None, 0.5, 1.5)),
        uncontradicted=rng.randint(0, 2),
        proof_age_seconds=rng.choice((0.0, 60.0)),
        nowork_life_seconds=rng.choice((0.0, 30.0)),
    )
    live = rng.random() < 0.7
    return TargetReport(name, live, live or rng.random() < 0.5, row, weight=rng.choice((1.0, 2.5)))


def _copy(peer, rng):
    """Return the same factory's row with another window, as all rows get it."""
    return structs.replace(peer, row=structs.replace(peer.row, window=_window(rng)))


@pytest.mark.parametrize("seed", range(20))
def test_a_tally_kept_is_a_tally_made(seed):
    rng = Random(seed)
    window = _window(rng)
    said = {}
    kept = TargetTotals(window.identity)
    for _ in range(100):
        name = rng.choice(NAMES)
        if rng.random() < 0.1:
            kept.drop(name)
            said.pop(name, None)
        else:
            copies = name in said and rng.random() < 0.3
            said[name] = _copy(said[name], rng) if copies else _peer(name, rng)
            kept.put(said[name])
        if rng.random() < 0.1:
            window = _window(rng)
            kept.set_window(window.identity)
        made = TargetTotals(window.identity, said.values())
        found, due = (status_from_totals(TARGET, window, totals, 6.0) for totals in (kept, made))
        assert replace(found, candidates=(), claims=()) == replace(due, candidates=(), claims=())
        assert set(found.candidates) == set(due.candidates)
        assert set(found.claims) == set(due.claims)


def test_hosts_that_vanish_while_a_target_grows_open_no_window():
    """What speaks against it goes with them, as what that is weighed against does."""
    window = BackoffWindow(1, "f0", 0.0, 10.0, 1, open=True)
    row = TargetRow(target="t", window=window, unproven=8, uncontradicted=1)
    totals = TargetTotals(
        window.identity,
        [TargetReport(f"f{number}", live=number < 8, keeps_tickets=True, row=row) for number in range(16)],
    )
    status = status_from_totals(TARGET, window, totals, 6.0)
    assert status.unproven == 64
    assert status.uncontradicted == 8


def test_tickets_of_hosts_that_vanish_count_on():
    window = BackoffWindow(1, "f0", 0.0, 10.0, 1)
    row = TargetRow(target="t", window=window, tickets=3, proofs=1, noworks=1)
    totals = TargetTotals(window.identity, [TargetReport("f1", live=False, keeps_tickets=True, row=row)])
    status = status_from_totals(TARGET, window, totals, 6.0)
    assert status.taken == 3
    assert status.proofs == 1
    assert status.noworks == 1


OLD = replace(PROBING, number=0)
SOURCES = {
    "live": {},
    "old window": {"window": OLD},
    "silent": {"live": False},
    "long silent": {"live": False, "keeps_tickets": False},
}
EVERYWHERE = set(SOURCES)
LIVE = {"live", "old window"}


@pytest.mark.parametrize(
    ("field", "row", "counts_from"),
    [
        pytest.param(field, row, counts_from, id=field)
        for field, row, counts_from in [
            ("machines_running", {"machines_running": 1}, EVERYWHERE),
            ("processors", {"processors_starting": 1}, EVERYWHERE),
            ("machines_silent", {"machines_starting": 1}, EVERYWHERE - LIVE),
            ("taken", {"tickets": 1}, {"live", "silent"}),
            ("proofs", {"proofs": 1}, {"live", "silent"}),
            ("noworks", {"noworks": 1}, {"live", "silent"}),
            ("uncontradicted", {"uncontradicted": 1}, {"live"}),
            ("claims", {"claim": 0, "claim_at": NOW}, {"live"}),
            ("jobs_set_aside", {"jobs_set_aside": 1}, {"live"}),
            ("reservations", {"claim": RESERVATION, "claim_at": NOW}, LIVE),
            ("candidates", {"can_start": 1}, LIVE),
            ("unproven", {"unproven": 1}, LIVE),
            ("workers", {"jobs_unproven": 1, "workers": Workers(1, 1)}, LIVE),
            ("work_possible", {"processors_possible": 1}, LIVE),
        ]
    ],
)
def test_whose_rows_count(field, row, counts_from):
    found = {name for name, source in SOURCES.items() if getattr(status_with(report(**source, **row)), field)}
    assert found == counts_from


def test_machines_on_tickets_are_neither_workers_nor_reservations():
    found = status_with(report(machines_running=3, tickets=1))
    assert found.workers == 0
    assert found.reservations == ()


@pytest.mark.parametrize(
    "field", ["proof_at", "proof_started_at", "proof_age_seconds", "nowork_life_seconds", "jobs_set_aside"]
)
def test_the_greatest_value_in_any_row_counts(field):
    assert getattr(status_with(report("f1", **{field: 7}), report("f2", **{field: 5})), field) == 7


def test_without_rows_there_is_no_proof_and_no_learned_time():
    found = status_with()
    assert found.proof_at is None
    assert found.proof_started_at is None
    assert found.proof_age_seconds == 0
    assert found.nowork_life_seconds == 0


def test_the_count_that_was_asked_for_last_wins_over_a_slow_answer():
    quick = report("f1", waiting=3, waiting_at=95.0, asking_seconds=1.0)
    slow = report("f2", waiting=9, waiting_at=99.0, asking_seconds=20.0)
    assert status_with(quick, slow).answer.waiting == 3
    assert status_with(quick, slow).answered_at == 99.0


def test_the_newest_version_and_a_wish_for_a_trial_count_from_live_hosts():
    reports = [
        report("f1", version=2),
        report("f2", version=4),
        report("f3", version=6, wants_trial=True, live=False),
    ]
    maxima = TargetTotals(PROBING.identity, reports).maxima
    assert maxima.version == 4
    assert not maxima.wants_trial
    assert TargetTotals(PROBING.identity, [report(wants_trial=True)]).maxima.wants_trial


def test_only_live_hosts_with_something_to_replace_are_in_a_rollout():
    outdated = Rollout(outdated=1)
    reports = [
        report("f1", rollout=outdated),
        report("f2", rollout=outdated, live=False),
        report("f3", rollout=Rollout(restarts=1)),
    ]
    assert list(TargetTotals(PROBING.identity, reports).rollouts) == ["f1"]


ANSWER = {"waiting": 3, "waiting_at": 50.0}


@pytest.mark.parametrize(
    ("before", "after"),
    [
        pytest.param(report(**ANSWER), report(waiting=3, waiting_at=55.0), id="the same answer again"),
        pytest.param(
            report(**ANSWER), report(waiting=3, waiting_at=55.0, asking_seconds=20), id="a slow answer"
        ),
        pytest.param(report(**ANSWER), report(), id="the answer is dropped"),
        pytest.param(report(), report(**ANSWER), id="the first answer"),
        pytest.param(report(**ANSWER), report(**ANSWER, gone=True), id="the target is dropped"),
        pytest.param(report(can_start=1), report(can_start=1, gone=True), id="a candidate drops it"),
        pytest.param(report(can_start=1), report(), id="a candidate is full"),
        *(
            pytest.param(report(window=OLD, **row), report(**row), id=f"{next(iter(row))} enter the window")
            for row in [
                {"tickets": 1},
                {"proofs": 1},
                {"noworks": 1},
                {"uncontradicted": 1},
                {"jobs_set_aside": 1},
                {"claim": 0, "claim_at": NOW},
            ]
        ),
    ],
)
def test_a_new_row_leaves_no_trace_of_the_one_before(before, after):
    totals = TargetTotals(PROBING.identity, [before])
    assert status_from_totals(TARGET, PROBING, totals, NOW) == status_with(before)
    totals.put(after)
    assert status_from_totals(TARGET, PROBING, totals, NOW) == status_with(after)


@pytest.mark.parametrize(
    ("row", "workers"),
    [
        pytest.param({"jobs_unproven": 8}, Workers(4, 8), id="several slots each"),
        pytest.param({"jobs_unproven": 3}, Workers(3, 6), id="no more than have slots"),
        pytest.param({"jobs_unproven": 8, "processors_leaving": 2}, Workers(3, 6), id="one is leaving"),
        pytest.param({"jobs_unproven": 1, "processors_leaving": 8}, Workers(1, 2), id="a slot has a worker"),
    ],
)
def test_the_workers_of_an_older_release_are_estimated_from_its_machines(row, workers):
    assert workers_of(report(machines_running=4, processors_running=8, **row).row) == workers


@pytest.mark.parametrize(("life", "seconds"), [(40.0, 40), (4000.0, 300)])
def test_a_machine_that_hung_does_not_set_how_long_a_look_into_the_queue_takes(life, seconds):
    assert status_with(report(nowork_life_seconds=life)).look_seconds == seconds


@pytest.mark.parametrize(
    ("window", "unserved", "known"), [(OPEN, 1, True), (OPEN, 0, False), (PROBING, 1, False)]
)
def test_jobs_are_known_if_they_need_a_machine_and_the_target_is_open(window, unserved, known):
    assert status_with(window=window, demand=Demand(DemandKind.COUNTED, 1, unserved)).has_known_jobs is known


@pytest.mark.parametrize(
    ("state", "streak", "needs_probe", "is_paused"),
    [
        (WindowState.BACK_OFF, 1, True, True),
        (WindowState.PROBING, 1, True, False),
        (WindowState.PROBING, 0, False, False),
        (WindowState.GROWING, 1, False, False),
        (WindowState.EMPTY, 1, False, True),
    ],
)
def test_which_states_need_a_probe_and_which_start_nothing(state, streak, needs_probe, is_paused):
    found = status_with(window=replace(PROBING, streak=streak), state=state)
    assert found.needs_probe is needs_probe
    assert found.is_paused is is_paused


@pytest.mark.parametrize(("seconds", "gain"), [(5, 1), (600, 15)])
def test_the_gain_follows_how_long_the_last_proof_took(seconds, gain):
    totals = TargetTotals(PROBING.identity, [report(proof_at=NOW, proof_started_at=NOW - seconds)])
    assert status_from_totals(TARGET, PROBING, totals, NOW, Scale(256)).gain == gain


@pytest.mark.parametrize(
    ("proofs", "waiting", "state", "available"),
    [
        pytest.param(0, 1, WindowState.PROBING, 1, id="a machine of an earlier window delays no probe"),
        pytest.param(15, 2, WindowState.GROWING, 0, id="more than an eighth wait"),
        pytest.param(16, 2, WindowState.GROWING, 33, id="an eighth wait"),
        pytest.param(1, 1, WindowState.GROWING, 3, id="a single one waits, and may be a stray"),
        pytest.param(40, 6, WindowState.GROWING, 0, id="it does not open meanwhile"),
        pytest.param(40, 5, WindowState.OPEN, 64, id="it opens when they have found work"),
    ],
)
def test_no_ticket_is_given_out_while_many_machines_only_wait(proofs, waiting, state, available):
    row = TargetRow(target="t", window=PROBING, proofs=proofs, machines_waiting=waiting)
    totals = TargetTotals(PROBING.identity, [TargetReport("a", live=True, keeps_tickets=True, row=row)])
    status = status_from_totals(TARGET, PROBING, totals, NOW)
    assert (status.state, status.available) == (state, available)
