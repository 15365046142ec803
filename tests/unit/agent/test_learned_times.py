"""What a factory learns about the lives of machines, and when it forgets that."""

import pytest

from tests.builders import make_settings
from vacnet.agent.learned_times import LearnedTimes

TARGET = '[targets.app]\ntarget_share = 1\ncommand = "/bin/true"\nfizzle_seconds = 30\n'


@pytest.mark.parametrize(("options", "age"), [("min_machines_running = 1", 30), ("", 150)])
def test_only_long_running_workers_cease_to_need_a_higher_age_once_the_hang_is_forgotten(options, age):
    (target,), times = make_settings(TARGET + options).targets, LearnedTimes()
    times.note_revoked_proof(target, lived_seconds=100, now=0)
    times.learn(target, proof_age_seconds=150, nowork_life_seconds=100)
    assert times.age_needed(target) == 150
    times.learn(target, proof_age_seconds=150, nowork_life_seconds=0)
    assert times.age_needed(target) == age
