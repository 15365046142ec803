"""What Vac 3's commands and factories get from a factory of vacnet, over a real socket on loopback."""

import json
import socket
from types import SimpleNamespace

import msgspec
import pytest

from tests import wording
from tests.builders import make_settings
from tests.support.answer_builders import NOW, make_machine, make_target
from tests.unit.factory.vac_client import VacClient
from tools.space.space import free_ports
from tools.waiting import eventually
from vacnet.api.space import OutcomeState, SpaceView
from vacnet.config.model import Target
from vacnet.factory.health.warnings import Warnings
from vacnet.factory.vacquery import messages as vacquery
from vacnet.factory.vacquery import server as responder
from vacnet.factory.vacquery.messages import Status, answers, parse_query
from vacnet.factory.vacquery.server import VacResponder

SPACE = "vac01.example.org"
LHCB = Target(name="lhcb-prod", target_share=1, fizzle_seconds=600, accounting_fqan="/lhcb")


def _settings(lines=""):
    text = f'[space]\nname = "{SPACE}"\n[vacquery]\n{lines}'
    return make_settings(text, node_name="WN01.example.org", processors=8)


def _view(*ends):
    outcomes = tuple(
        OutcomeState(kind=kind, code=code, factory=factory, ago_seconds=ago)
        for kind, code, factory, ago in ends
    )
    return SpaceView(
        factories=(),
        targets=(make_target("lhcb-prod", "open", "", outcomes=outcomes),),
        starts_last_minute=0,
        rule_version=1,
    )


def _status(machines=(), targets=(LHCB,), view=None, lines=""):
    return Status(
        settings=_settings(lines),
        version="1.0",
        time=NOW + 0.9,
        machines=machines,
        targets=targets,
        space=view or _view(),
        host={},
    )


def _answers(topic, status):
    question = parse_query(json.dumps({"message_type": topic, "space": SPACE, "cookie": "c"}).encode())
    return [json.loads(datagram) for datagram in answers(status, question)]


# --- what is said ---------------------------------------------------------------------------------------


@pytest.mark.parametrize("topic", vacquery.TOPICS)
@pytest.mark.parametrize("count", [0, 3])
def test_as_many_messages_come_as_each_announces_and_one_at_least(topic, count):
    machines = [make_machine(number, "lhcb-prod", "running") for number in range(count)]
    targets = [Target(name=f"vo-{number}") for number in range(count)]
    found = _answers(topic, _status(machines, targets))
    names = {(message.get("machine"), message.get("machinetype")) for message in found}
    announced = {message.get("num_machines", message.get("num_machinetypes", 1)) for message in found}
    assert announced == {len(found)} == {len(names)}
    assert len(found) == (max(1, count) if topic != "factory_query" else 1)


def test_of_two_machines_with_one_name_the_later_is_told():
    old, new = (make_machine(0, "lhcb-prod", "running", hours=hours) for hours in (5, 1))
    (message,) = _answers("machines_query", _status([new, old]))
    assert message["created_time"] == int(new.created)


def test_a_machine_that_has_just_started_divides_nothing_by_zero():
    (message,) = _answers("machines_query", _status([make_machine(0, "lhcb-prod", "running", hours=0)]))
    assert message["heartbeat_time"] > message["started_time"]


def test_starting_machines_count_as_running_and_as_young():
    machines = [
        make_machine(0, "lhcb-prod", "starting", started=None, processors=2),
        make_machine(1, "lhcb-prod", "running", hours=0.1, processors=2),
        make_machine(2, "lhcb-prod", "running", processors=4),
        make_machine(3, "other", "running"),
    ]
    (message,) = _answers("machinetypes_query", _status(machines))
    counted = ("running_machines", "running_processors", "running_hs06", "num_before_fizzle", "fqan")
    assert [message[key] for key in counted] == [3, 8, 8.0, 2, "/lhcb"]


@pytest.mark.parametrize(
    ("ends", "code"),
    [
        ([], None),
        ([("ok", 200, "WN01.example.org", 9.0)], "200"),
        ([("nowork", 300, "WN01.example.org", 9.0), ("ok", 200, "b", 1.0)], "300"),
        ([("error", 600, "WN01.example.org", 5.0), ("error", 700, "WN01.example.org", 1.0)], "600"),
        ([("error", 500, "WN01.example.org", 1.0)], None),
    ],
)
def test_the_last_end_here_is_reported_unless_the_host_is_to_blame(ends, code):
    (message,) = _answers("machinetypes_query", _status(view=_view(*ends)))
    shutdown_message = message["shutdown_message"]
    assert (shutdown_message and shutdown_message[:3]) == code
    wording.check(shutdown_message)
    assert (message["shutdown_time"] or 0) <= int(NOW + 0.9)


def test_the_factory_bears_the_name_that_vac_lists():
    assert {message["factory"] for message in _answers("factory_query", _status())} == {"wn01.example.org"}
    (named,) = _answers("factory_query", _status(lines='factory = "old.example.org"'))
    assert named["factory"] == "old.example.org"


@pytest.mark.parametrize("topic", vacquery.TOPICS)
def test_the_longest_names_fit_into_one_packet_of_ascii(topic):
    host = "h" * 52 + ".example.org"  # as long as Linux lets it be
    name = ("t" * 31 + "-") * 2
    machine = make_machine(0, name[:63], "running", cpu_seconds=1e9 / 3, kind="SC", name=host)
    settings = msgspec.structs.replace(
        _settings(f'factory = "{host}"'),
        factory=msgspec.structs.replace(_settings().factory, site="Zürich" * 40),
    )
    status = _status([machine], [Target(name=name[:63], accounting_fqan="/é" * 400)], _view())
    measured = {**responder._measure_host("/srv"), "os_issue": "x" * 300}
    whole = msgspec.structs.replace(status, settings=settings, host=measured)
    question = {"message_type": topic, "space": SPACE, "cookie": "c" * 64}
    for datagram in answers(whole, parse_query(json.dumps(question).encode())):
        assert len(datagram) < 1400
        assert datagram.isascii()


# --- who is answered ------------------------------------------------------------------------------------


class _Factory:
    """What the responder reads, and a free port for it."""

    def __init__(self, lines, machines=2):
        (self.port,) = free_ports(1)
        self.events = []
        self.reads = 0
        self.made = [make_machine(number, "lhcb-prod", "running") for number in range(machines)]
        self.settings = lambda: _settings(f'listen = "127.0.0.1:{self.port}"\n{lines}')
        self.warnings = Warnings(self.events.append)
        self.manager = SimpleNamespace(live=lambda: self.made)
        self.targets = SimpleNamespace(all=lambda: (LHCB,))
        self.agent = self

    def view(self, _now):
        self.reads += 1
        return _view()


@pytest.fixture
async def ask(monkeypatch):
    """Return a function that starts a responder and asks it datagrams; it returns the factory and answers."""
    started = []
    monkeypatch.setattr(responder, "view_of", _Factory.view)

    async def ask(*datagrams, lines="", machines=2, until_received=False):
        factory = _Factory(lines, machines)
        started.append(vac := VacResponder(factory, factory.events.append))
        vac.start()
        with socket.socket(type=socket.SOCK_DGRAM) as ours:
            ours.bind(("127.0.0.1", 0))
            ours.settimeout(0)
            for datagram in datagrams:
                ours.sendto(datagram, ("127.0.0.1", factory.port))
            if until_received:
                await eventually(lambda: vac._endpoint.counters["received"] == len(datagrams))
            found = []
            while True:
                try:
                    found.append(json.loads(ours.recv(2048)))
                except BlockingIOError:
                    return factory, found

    yield ask
    for vac in started:
        vac.close()


def _question(**changes):
    question = {"message_type": "machines_query", "space": SPACE, "cookie": "a cookie"}
    return json.dumps(question | changes).encode()


async def test_a_question_in_new_or_old_words_is_answered_with_its_cookie(ask):
    old = json.dumps({"method": "machines", "space": SPACE, "cookie": "old"}).encode()
    factory, found = await ask(_question(), old, until_received=True)
    assert [message["cookie"] for message in found] == ["a cookie"] * 2 + ["old"] * 2
    assert (factory.reads, factory.events) == (1, [])


@pytest.mark.parametrize(
    ("datagram", "lines", "code"),
    [
        pytest.param(_question(), 'allow = ["192.0.2.0/24"]', "not-allowed", id="other network"),
        pytest.param(_question(), "allow = []", "not-allowed", id="no network"),
        pytest.param(_question(space="vac02\n"), "", "other-space", id="other space"),
        pytest.param(_question(filler="x" * 1024), "", "invalid", id="long"),
        pytest.param(_question(cookie=7), "", "invalid", id="number as cookie"),
        pytest.param(_question(cookie="x" * 200), "", "invalid", id="long cookie"),
        pytest.param(_question(message_type="machine_status"), "", "invalid", id="an answer"),
        pytest.param(b"\xff" * 9, "", "invalid", id="binary"),
        pytest.param(b'{"a":' + b"[" * 1000, "", "invalid", id="deep"),
        pytest.param(b"", "", "invalid", id="empty"),
    ],
)
async def test_anything_else_gets_no_answer_and_is_logged_once(ask, datagram, lines, code):
    factory, found = await ask(datagram, datagram, lines=lines, until_received=True)
    assert found == []
    (event,), (problem,) = factory.events, factory.warnings.current()
    assert (event.name, event.warning, problem.code) == ("vacquery.unanswered", True, f"vacquery.{code}")
    assert event.fields["why"] in str(problem)
    if datagram == b"" or code != "invalid":
        wording.check(problem)


async def test_no_more_is_sent_in_a_second_than_the_limit_and_one_answer(ask, monkeypatch):
    monkeypatch.setattr(responder, "ANSWERS_A_SECOND", 30)
    monkeypatch.setattr(responder, "boot_seconds", lambda: 100.0)
    _, found = await ask(*[_question()] * 9, machines=20, until_received=True)
    assert len(found) == 40


async def test_an_address_that_is_taken_is_a_warning_and_stops_nothing():
    factory = _Factory("")
    with socket.socket(type=socket.SOCK_DGRAM) as taken:
        taken.bind(("127.0.0.1", factory.port))
        vac = VacResponder(factory, factory.events.append)
        vac.start()
    (problem,) = factory.warnings.about("vacquery")
    assert problem.code == "listen.in-use"
    wording.check(problem, hide=[factory.port])
    vac.close()


def test_a_client_that_gets_nothing_asks_six_times():
    """It shows that the client of these tests would notice."""
    with socket.socket(type=socket.SOCK_DGRAM) as silent:
        silent.bind(("127.0.0.1", 0))
        vac = VacClient(SPACE, {"a": silent.getsockname()[1]}, silence_seconds=0.001)
        assert (vac.machines(), vac.rounds) == ([], 5)
