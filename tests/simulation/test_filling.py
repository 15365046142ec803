"""In a space that fills up, large machines leave room for the targets that are still growing."""

import pytest

from tests.simulation.workers import QUICK, Run

pytestmark = pytest.mark.medium

LONG = "work_seconds = 14400\njob_started_seconds = 20"
SLOW = "work_seconds = 14400\njob_started_seconds = 100"
EIGHT = "min_processors = 8"


def processors(small_options="", small_payload=LONG, size=EIGHT, seconds=300):
    """Return what a target with three quarters of the shares, and one of larger machines, have of 192."""
    targets = {
        "small": (f"target_share = 75\n{QUICK}{small_options}", small_payload),
        "large": (f"target_share = 25\n{QUICK}{size}", LONG),
    }
    found = Run(3, 64, targets, writes_job_started=False).until(seconds).processors()
    return found["small"], found["large"]


@pytest.mark.slow
@pytest.mark.parametrize(
    ("payload", "size"),
    [(LONG, EIGHT), (SLOW, EIGHT), (LONG, "max_processors = 8")],
    ids=["alike", "slower proofs", "a range of sizes"],
)
def test_large_machines_get_about_their_share_of_a_space_that_fills_up(payload, size):
    small, large = processors("", payload, size, seconds=1000)
    assert (small + large, 48 <= large <= 64) == (192, True)


@pytest.mark.parametrize(
    ("options", "payload"), [("max_machines_running = 16", LONG), ("", LONG + "\njobs = [[0, 16]]")]
)
def test_large_machines_take_the_rest_when_the_other_target_ceases_to_grow(options, payload):
    small, large = processors(options, payload)
    assert (small, large >= 160) == (16, True)


@pytest.mark.parametrize("cap", ["max_machines_running = 30", "max_machines_per_factory = 10"])
def test_no_room_is_left_for_what_a_cap_forbids(cap):
    small, large = processors(cap, SLOW, seconds=200)
    assert (small < 30, large >= 152) == (True, True)


def test_large_machines_do_not_wait_for_small_ones_that_cannot_fill_the_host():
    short = "work_seconds = 60"
    targets = {
        "small": (f"target_share = 1\n{QUICK}max_machines_per_factory = 2", short),
        "large": (f"target_share = 1\n{QUICK}{EIGHT}", short),
    }
    assert Run(1, 8, targets).until(900).machines("large", since=450)


def test_a_growing_target_gets_its_share_of_the_room_that_a_large_machine_frees():
    day = "work_seconds = 80000\n"
    targets = {
        "large": (
            "target_share = 9\nmin_processors = 8\nmax_processors = 8",
            "work_seconds = 4000\njobs = [[0, 2]]",
        ),
        "open": ("target_share = 1\ngain = 16", day),
        "growing": ("target_share = 9", day),
    }
    run = Run(2, 16, targets, writes_job_started=False)
    assert run.until(3000).processors() == {"large": 16, "open": 13, "growing": 3}
    assert run.until(7200).processors()["growing"] >= 13
