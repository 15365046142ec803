"""A totals kept up to date row by row equals one made again of the same rows, whatever came before."""

from random import Random

import pytest
from msgspec import structs
from msgspec.structs import replace

from vacnet.config.model import Target
from vacnet.decide.target_status import TargetReport, TargetTotals, status_from_totals
from vacnet.gossip.rows import BackoffWindow, TargetRow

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
    window, said = _window(rng), dict[str, TargetReport]()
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
    assert (status.unproven, status.uncontradicted) == (64, 8)


def test_tickets_of_hosts_that_vanish_count_on():
    window = BackoffWindow(1, "f0", 0.0, 10.0, 1)
    row = TargetRow(target="t", window=window, tickets=3, proofs=1, noworks=1)
    totals = TargetTotals(window.identity, [TargetReport("f1", live=False, keeps_tickets=True, row=row)])
    status = status_from_totals(TARGET, window, totals, 6.0)
    assert (status.taken, status.proofs, status.noworks) == (3, 1, 1)
