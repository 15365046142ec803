"""In a space that fills up, large machines leave room for the targets that are still growing."""

import pytest

from tests.simulation.workers import QUICK, Run

LONG = "work_seconds = 14400\njob_started_seconds = 20"
LARGE = (f"target_share = 25\nmin_processors = 8\n{QUICK}", LONG)


def processors(small_options="", small_payload=LONG, seed=0):
    """Return what both targets have after five minutes on 192 processors."""
    small = (f"target_share = 75\n{QUICK}{small_options}", small_payload)
    found = (
        Run(3, 64, {"small": small, "large": LARGE}, seed, writes_job_started=False).until(300).processors()
    )
    return found["small"], found["large"]


@pytest.mark.parametrize("seed", range(2))
def test_large_machines_get_no_more_than_their_share_of_a_space_that_fills_up(seed):
    assert processors(seed=seed) in {(144, 48), (136, 56)}


@pytest.mark.parametrize(
    ("options", "payload"), [("max_machines_running = 16", LONG), ("", LONG + "\njobs = [[0, 16]]")]
)
def test_large_machines_take_the_rest_when_the_other_target_ceases_to_grow(options, payload):
    small, large = processors(options, payload)
    assert (small, large >= 160) == (16, True)
