"""Which listed peers a factory excuses, from its table, its peer list and what other factories tell it."""

import asyncio
import time
from types import SimpleNamespace

import pytest

from tools.waiting import eventually
from vacnet.config.peers_file import Peer
from vacnet.factory.absences import Absences
from vacnet.factory.host import boot_seconds
from vacnet.factory.peers import Excuse, Resolver
from vacnet.gossip.rows import FactoryRow, Flags
from vacnet.gossip.table import Table

ADDRESS = ("10.0.0.7", 8885)
OWN = ("10.0.0.1", 8885)


class Factory:
    """All names lead to a factory called `desk`. It can ask one `other` factory."""

    def __init__(self):
        self.table = Table(FactoryRow(name="own"), 1, boot_seconds())
        self.removed, self.other, self.questions = [], None, 0
        self.resolver = Resolver(lambda _event: None, lookup=lambda _host, _port: [ADDRESS])
        record = SimpleNamespace(save_text=lambda *_: None)
        self.absences = Absences(
            lambda: self.table, self.resolver, lambda: {OWN}, record, self, self.removed.append
        )

    def others(self):
        return {"other": None}, {}

    async def document(self, *_question):
        self.questions += 1
        return await self.other.absences.document("")

    async def list(self, *hosts):
        before = self.resolver.peers()
        self.resolver.use(Peer(host, host, 8885) for host in hosts)
        self.absences.follow_list(before, has_errors=False)
        await eventually(lambda: self.resolver.has_looked_up_all)
        self.absences.review()

    def meet(self, flags=Flags.NONE, silent_seconds=0):
        desk = self.table.add("desk", 1, boot_seconds() - silent_seconds)
        desk.row, desk.row_version, desk.address = FactoryRow(name="desk", flags=flags), 1, ADDRESS
        self.absences.review()

    def forget(self):
        self.table.remove("desk")
        self.absences.review()

    async def excuses_after_asking(self, other):
        """Let it run for one round."""
        self.other = other
        running = asyncio.create_task(self.absences.run())
        await asyncio.sleep(0)  # nothing in the round waits
        running.cancel()
        return [one.excuse for one in self.resolver.peers()]


@pytest.fixture
async def pair():
    made = Factory(), Factory()
    for one in made:
        await one.list("desk.example.org")
    return made


def an_hour_later(monkeypatch):
    later = time.time() + 3601
    monkeypatch.setattr(time, "time", lambda: later)


async def test_the_removal_of_a_workstation_that_gossip_has_forgotten_reaches_the_others(pair, monkeypatch):
    first, second = pair
    for one in pair:
        one.meet(Flags.MAY_BE_AWAY)
        one.forget()
    assert await second.excuses_after_asking(first) == [Excuse.AWAY]
    an_hour_later(monkeypatch)
    await first.list()
    assert await second.excuses_after_asking(first) == [Excuse.REMOVED]


async def test_an_old_removal_does_not_hide_a_host_that_has_run_since(pair, monkeypatch):
    first, second = pair
    await first.list()
    an_hour_later(monkeypatch)
    second.meet()
    second.forget()
    assert await second.excuses_after_asking(first) == [None]


async def test_a_respelt_line_removes_no_host():
    factory = Factory()
    await factory.list(ADDRESS[0])
    factory.meet(silent_seconds=100)
    await factory.list("desk.example.org")
    assert factory.removed == []
    await factory.list()
    assert factory.removed == ["desk"]


async def test_a_new_line_for_an_address_that_a_workstation_once_had_is_expected(monkeypatch):
    factory = Factory()
    await factory.list()
    factory.meet(Flags.MAY_BE_AWAY)
    factory.forget()
    an_hour_later(monkeypatch)
    await factory.list("server.example.org")
    assert [one.excuse for one in factory.resolver.peers()] == [None]


@pytest.mark.parametrize("is_listed_anew", [False, True])
async def test_a_host_that_runs_after_its_removal_is_noted_unless_listed_anew(monkeypatch, is_listed_anew):
    factory = Factory()
    await factory.list("desk.example.org")
    await factory.list()
    an_hour_later(monkeypatch)
    await factory.list(*["desk.example.org"] * is_listed_anew)
    factory.meet()
    assert factory.absences.was_removed("desk") is not is_listed_anew


async def test_a_factory_asks_nobody_about_its_own_line():
    factory = Factory()
    await factory.list(OWN[0])
    await factory.excuses_after_asking(None)
    assert factory.questions == 0
