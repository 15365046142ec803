"""Senders that talk to each other, while the first of them has died unnoticed."""

import asyncio
from types import SimpleNamespace

from tests.support.answer_builders import make_factory, make_view
from vacnet.api.answers import RefusedError
from vacnet.factory.alerts import watch
from vacnet.factory.alerts.command import AlertCommand
from vacnet.factory.health.warnings import Warnings
from vacnet.factory.queries.ask_all import NO_ANSWER
from vacnet.problems import Problem

DEAD, *LIVE = NAMES = ("wn01", "wn02", "wn03", "wn04")
TURNS_PER_SECOND = 100


async def pass_time(seconds):
    """Count time in turns of the event loop, so that a busy computer changes no order."""
    for _ in range(round(seconds * TURNS_PER_SECOND)):
        await asyncio.sleep(0)


class Network(dict):
    """The alerts of each live factory."""

    def find(self, name):
        return name

    async def document(self, name, _topic, subject, _kind):
        if name != DEAD:
            return await self[name].document(subject)
        if subject != watch.LEDGER:
            return True
        await pass_time(5)
        raise RefusedError(504, Problem(NO_ANSWER, "no response"))


def alerts_of(name, network, directory):
    factory = SimpleNamespace(name=name, alert_command="/bin/mail", may_be_away=False)
    settings = SimpleNamespace(factory=factory, space=SimpleNamespace(name="vac"), state_directory=directory)
    table = SimpleNamespace(live=lambda _now: [SimpleNamespace(name=one) for one in NAMES])
    return watch.Alerts(lambda: settings, lambda: table, network, Warnings(lambda _: None), lambda _: None)


async def test_senders_that_have_all_waited_for_a_dead_one_send_one_message(tmp_path, monkeypatch):
    now, senders, network = 1000.0, [], Network()

    async def send(_command, _line, _message, factory):
        await pass_time(1)
        senders.append(factory)

    async def space(**_):
        return make_view((make_factory("wn02"), make_factory("wn09", state="silent")))

    monkeypatch.setattr(AlertCommand, "send", send)
    monkeypatch.setattr(watch, "boot_seconds", lambda: now)
    monkeypatch.setattr(watch, "asyncio", SimpleNamespace(**vars(asyncio) | {"sleep": pass_time}))
    network |= {name: alerts_of(name, network, tmp_path / name) for name in LIVE}
    for now in (1000.0, 1060.0, 1200.0):  # noqa: B007 (the clock reads it)
        await asyncio.gather(*(one._check(space) for one in network.values()))
    assert senders == ["wn02"]
