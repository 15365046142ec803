"""How many slots workers that stay need. `tests/simulation/test_long_running.py` has whole sites."""

from vacnet.agent.long_running.load import FIRST_STEP, Need, Reading
from vacnet.config.model import Target
from vacnet.decide.target_status import QueueAnswer

TARGET = Target(name="t", idle_seconds=120, fizzle_seconds=30)


def reading(at, waiting, slots):
    return Reading(QueueAnswer(at, at, waiting), slots, held=0, is_exact=False, is_creating=False)


def test_workers_beyond_the_first_step_are_needed_while_jobs_wait_for_them():
    need = Need()
    need.read(TARGET, reading(0, waiting=60, slots=0))
    assert need.slots == FIRST_STEP
    need.slots_changed(FIRST_STEP + 2, now=1)  # a late host has started the same ones as another
    need.read(TARGET, reading(2, waiting=60, slots=FIRST_STEP + 2))
    assert need.slots == FIRST_STEP + 2


def test_a_worker_whose_first_job_was_hidden_by_a_burst_does_not_hold_back_the_last_job():
    need = Need()
    need.slots_changed(1, now=0)
    need.read(TARGET, reading(1, waiting=3, slots=1))  # four jobs came, and the worker took one
    need.read(TARGET, reading(2, waiting=3, slots=1))
    need.slots_changed(2, now=2)
    need.read(TARGET, reading(4, waiting=1, slots=3))
    assert need.slots == 3
    need.read(TARGET, reading(5, waiting=1, slots=3))
    assert need.slots == 4
