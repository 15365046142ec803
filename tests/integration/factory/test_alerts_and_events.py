"""`vacnet alert test` and `vacnet events --space`, with real factories."""

import json

import pytest

from tests.integration.factory.test_drain import vacnet
from tools.space.space import Space
from tools.waiting import until

pytestmark = pytest.mark.medium


@pytest.fixture
def space(directory):
    with Space.make(directory / "s", 2) as made:
        made.start()
        yield made


def test_a_failing_alert_command_shows_in_health_until_a_test_succeeds(space, directory):
    first, second = space.members
    box = directory / "box"

    def send_test():
        return vacnet(first, "alert", "test")

    def has_warning():
        return "alerts" in [one.name for one in second.client().space().troubles]

    assert send_test().returncode != 0
    space.settings("alerts", f'[factory]\nalert_command = "/usr/bin/tee {box}/message"\n')
    until(lambda: "/usr/bin/tee" in send_test().stderr, 60, "the command fails")
    until(has_warning, 60, "the other host knows")
    box.mkdir()
    assert send_test().returncode == 0
    assert first.name in (box / "message").read_text()
    until(lambda: not has_warning(), 60, "the warning has ended")


def test_the_events_of_all_hosts_come_in_the_order_of_time(space):
    first, second = space.members
    for member in (second, first):
        vacnet(member, "drain", "--reason", "new memory")

    def hosts(*filters):
        lines = vacnet(first, "events", "--space", "--json", *filters).stdout.splitlines()
        return [json.loads(line)["factory"] for line in lines]

    until(lambda: hosts("factory.drained-*") == [second.name, first.name], 60, "both drains are listed")
    assert hosts("factory.drained-*", "--tail", "1") == [first.name]
    assert hosts("--target", "none") == []
    second.kill()
    assert second.name in vacnet(first, "events", "--space").stderr
