"""The built-in `grace_seconds` lets Sidekiq put its jobs back before it is killed."""

import pytest
from msgspec.structs import replace

from tests.builders import make_settings
from tests.unit.agent.small_space import NOW, make_machine
from vacnet.agent.workers.faults import Fault


def target_with(command, options=""):
    (target,) = make_settings(f'[targets.shop]\ntarget_share = 1\ncommand = "{command}"\n{options}').targets
    return target


@pytest.mark.parametrize(
    ("command", "options", "seconds"),
    [
        ("bundle exec sidekiq -t 600", "", 605),
        ("sh -c 'exec sidekiq --timeout=600'", "", 605),
        ("sidekiq -t ${SECONDS}", 'environment = { SECONDS = "90" }', 95),
        ("sidekiq -t 86400", "", 1800),
        ("sidekiq", "", 30),
        ("sidekiq -t 8", "", 30),
        ("sidekiq -t ${UNKNOWN}", "", 30),
        ("sidekiq -t 600", "grace_seconds = 30", 30),
        ("dramatiq shop --worker-shutdown-timeout 86400000", "", 30),
    ],
)
def test_the_grace_period_follows_sidekiqs_timeout_unless_it_is_set(command, options, seconds):
    assert target_with(command, options).grace_seconds == seconds


@pytest.mark.parametrize(("options", "is_same"), [("", True), ("grace_seconds = 605", False)])
def test_only_a_grace_period_that_is_set_changes_the_digest(options, is_same):
    target = target_with("sidekiq -t 600", options)
    assert (target.digest() == replace(target, grace_seconds=30).digest()) is is_same


@pytest.mark.parametrize(("options", "seconds"), [("", 30), ("grace_seconds = 605", 605)])
def test_only_a_grace_period_that_is_set_keeps_a_faulty_worker_in_its_place_for_longer(options, seconds):
    worker = make_machine(target_with("sidekiq -t 600", options))
    worker.note_fault(Fault.STUCK, NOW)
    assert worker.grace_ends_at == NOW + seconds
