"""What an alert says, which factories send it, and how the command runs."""

import pytest
from msgspec.structs import replace

from tests import wording
from tests.support.answer_builders import make_factory, make_view
from tests.support.scenes import NOW
from tests.unit.api.test_causes import DEAD, HOSTS, outage, trouble
from vacnet.api.answers import RefusedError
from vacnet.factory.alerts.command import AlertCommand
from vacnet.factory.alerts.faults import Fault, sighting_of
from vacnet.factory.alerts.ledger import News
from vacnet.factory.alerts.message import alert, trial_alert
from vacnet.factory.alerts.senders import KEPT_SECONDS, Senders

SILENT = [Fault("silent", host="wn09")]
SIGHTINGS = {
    "a drain": ({}, [trouble("draining")], []),
    "a dead host": ({"state": "silent"}, [trouble("isolated")], SILENT),
    "a host that never came": ({"state": "unknown"}, [], SILENT),
    "a reboot": ({"state": "departed", "heard_seconds": 300.0}, [], []),
    "a host that stays off": ({"state": "departed", "heard_seconds": 700.0}, [], SILENT),
    "a workstation": ({"state": "silent", "may_be_away": True}, [], []),
    "a dead server": (
        {},
        [outage("a"), outage("b"), trouble("machines", "a")],
        [Fault("queues", outage=DEAD)],
    ),
    "a target": ({}, [trouble("jobs", "a")], [Fault("jobs", "a")]),
    "each host": ({}, [trouble("keys")], [Fault("keys", host=name) for name in HOSTS]),
}


@pytest.mark.parametrize(("host", "troubles", "faults"), SIGHTINGS.values(), ids=SIGHTINGS)
def test_what_is_a_fault(host, troubles, faults):
    state = make_view((make_factory("wn01"), make_factory("wn09", **host)), troubles=tuple(troubles))
    assert list(sighting_of(state).faults) == faults


@pytest.mark.usefixtures("utc")
def test_a_message_combines_the_faults_and_quotes_no_problem():
    quoting = (trouble(name, "mail", "`700 hunter2`", "queue.timeout") for name in ("machines", "queues"))
    hosts = tuple(make_factory(f"wn{number:02}", state="silent") for number in range(4, 60))
    state = replace(make_view(hosts), troubles=(*quoting, outage("shop")))
    news = [News(fault, 0.0) for fault in sighting_of(state).faults]
    ended = News(Fault("disk-free", host="wn02"), -3600.0, -60.0)
    message = alert([*news, ended], [Fault("keys", host="wn03")], "vac.example.org", "wn01", NOW)
    assert "hunter2" not in message
    wording.check([message, alert([ended], [], "vac.example.org", "wn01", NOW), trial_alert("vac", "wn01")])


@pytest.mark.usefixtures("utc")
def test_a_removed_host_is_not_taken_for_one_that_is_back():
    ended = [News(Fault("silent", host="wn02"), -3600.0, -60.0)]
    back, removed = (alert(ended, [], "vac.example.org", "wn01", NOW, gone) for gone in ((), ["wn02"]))
    assert back.splitlines()[0] != removed.splitlines()[0]
    wording.check(removed)


def test_a_message_is_short_however_much_is_wrong():
    news = [News(Fault(f"kind{number % 100}", host=f"wn{number}"), 0.0) for number in range(5000)]
    assert len(alert(news, [], "vac.example.org", "wn01", NOW)) < 2000


NAMES = [f"wn{number:04}" for number in range(2000)]


def senders_among(with_command, me, too_old=()):
    asked = []

    async def ask(name):
        asked.append(name)
        if name in too_old:
            raise RefusedError(409, "remote.too-old")
        return name in with_command

    return Senders(me, ask), asked


async def test_where_all_have_a_command_only_the_first_few_are_asked_and_only_once():
    senders, asked = senders_among(set(NAMES), NAMES[-1])
    assert await senders.find(NAMES, 0.0) == await senders.find(NAMES, 5.0) == asked == NAMES[:5]
    assert await senders.find(NAMES[1:], 10.0) == NAMES[1:6]


async def test_two_senders_find_each_other_among_thousands_of_older_factories():
    both = [NAMES[700], NAMES[1900]]
    senders, _ = senders_among(both, both[0], too_old=set(NAMES[:700]))
    assert await senders.find(NAMES, 0.0) == both


async def test_a_new_command_is_noticed():
    with_command = []
    senders, _ = senders_among(with_command, "b")
    assert await senders.find("ab", 0.0) == ["b"]
    with_command.append("a")
    assert await senders.find("ab", KEPT_SECONDS) == ["a", "b"]


def program(path, text, mode=0o755):
    path.write_text(f"#!/bin/sh\n{text}\n")
    path.chmod(mode)
    return path


async def test_the_command_gets_the_message_and_its_arguments_as_they_are(tmp_path):
    script = program(tmp_path / "send", '{ echo "$VACNET_SUBJECT|$1|$2"; cat; } >"$0.out"')
    message = "first $(id) %s\n\n`id` \\n\n"
    assert await AlertCommand().send(f"{script} '$HOME x' ;", message, "wn01") is None
    assert (tmp_path / "send.out").read_text() == f"first $(id) %s|$HOME x|;\n{message}"


@pytest.mark.parametrize(
    ("text", "mode", "code"),
    [
        ('echo "cannot post to $1" >&2; exit 22', 0o755, "alert.command-failed"),
        ("sleep 600", 0o755, "alert.timeout"),
        ("true", 0o644, "command.cannot-run"),
        ("true", 0o777, "program.open"),
    ],
)
async def test_a_failure_is_explained_without_the_arguments(tmp_path, text, mode, code):
    line = f"{program(tmp_path / 'send', text, mode)} https://chat.example.org/hooks/hunter2"
    problem = await AlertCommand(0.2 if "sleep" in text else 30).send(line, "text\n", "wn01")
    assert problem.code == code
    assert "hunter2" not in str(problem)
