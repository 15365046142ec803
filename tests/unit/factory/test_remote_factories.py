"""Asking another factory for its machines: pages over loss, names, and words for one that is silent."""

import asyncio
import socket
from types import SimpleNamespace
from uuid import UUID

import pytest

from tests import wording
from tests.builders import make_settings
from tests.unit.gossip.net import Net, ring
from vacnet.api.answers import RefusedError
from vacnet.api.client import ClientError
from vacnet.cli import remote as cli_remote
from vacnet.factory.control.orders import unknown_machine
from vacnet.factory.host import boot_seconds
from vacnet.factory.queries import remote
from vacnet.factory.queries.remote import RemoteFactories
from vacnet.gossip.core import Datagram, QueryReceived
from vacnet.gossip.messages import Topic
from vacnet.gossip.rows import Detail, MachineItem, QueryResult

RUNNING, ENDED = 30, 5
BORN = boot_seconds() - 100.0
STEP_SECONDS = 0.2
"""Ages travel in tenths, and two clocks are read one after the other."""


def _item(number, state):
    return MachineItem(
        id=f"1795520000_work_{number:02}",
        name=f"f1-{number:02}.example.org",
        uuid=str(UUID(int=number)),
        target="work",
        kind="PR",
        state=state,
        processors=1,
        memory_bytes=1 << 30,
        created_at=BORN,
        started_at=BORN,
        ended_at=BORN + 10.0 if state == "ended" else None,
    )


ITEMS = {
    Topic.MACHINES: tuple(_item(number, "running") for number in range(RUNNING)),
    Topic.ENDED: tuple(_item(number, "ended") for number in range(RUNNING + ENDED, RUNNING, -1)),
}


class There:
    """Factory f1 at work: its gossip is the real one, its shell tells the items."""

    def __init__(self, ago=0.0):
        self.net = Net()
        self.net.now = boot_seconds() - ago
        for name in ("f0.example.org", "f1.example.org"):
            self.net.add(name, peers=["f0.example.org"] if name != "f0.example.org" else ())
        assert self.net.run(30.0, until=self.net.complete) < 30.0
        self.asking = RemoteFactories(lambda: self.net.gossip("f0.example.org"), self.send)
        self.lost = 0
        self.asked = 0

    def send(self, data, address):
        """Carry a question there and its answer back, unless it is lost."""
        self.asked += 1
        if self.asked <= self.lost or address != self.net.address("f1.example.org"):
            return
        for answer in self.answer(data):
            if self.asking.take(answer):
                assert not self.asking.take(answer), "an answer counts once"

    def answer(self, data):
        gossip = self.net.gossip("f1.example.org")
        gossip.receive(data, self.net.address("f0.example.org"), self.net.now)
        for happening in gossip.events():
            if isinstance(happening, QueryReceived):
                gossip.answer(happening.query, _gathered(happening), boot_seconds())
        return [answer.data for answer in gossip.drain() if isinstance(answer, Datagram)]

    async def machines(self, ended=0):
        return (await self.asking.machines(self.asking.find("f1"), ended)).machines


def _gathered(asked):
    if asked.query.topic == Topic.DETAILS:
        return QueryResult(details=(Detail("factory", "f1.example.org"),))
    items = ITEMS[Topic(asked.query.topic)]
    ids = [item.id for item in items]
    first = ids.index(asked.query.after) + 1 if asked.query.after else 0
    return QueryResult(machines=items[first:])


@pytest.mark.parametrize("lost", [0, 1])
async def test_all_machines_come_over_loss_with_times_of_this_hosts_clock(lost):
    there = There()
    there.lost = lost
    least = boot_seconds() - BORN - STEP_SECONDS
    came = await there.machines()
    most = boot_seconds() - BORN + STEP_SECONDS
    assert [one.id for one in came] == [item.id for item in ITEMS[Topic.MACHINES]]
    assert {one.factory for one in came} == {"f1.example.org"}
    assert all(least < one.hours * 3600 < most for one in came)


async def test_the_last_ended_machines_follow_oldest_first():
    came = await There().machines(ended=3)
    assert [one.state for one in came] == ["running"] * RUNNING + ["ended"] * 3
    assert [one.id for one in came[-3:]] == [item.id for item in ITEMS[Topic.ENDED][:3]][::-1]


@pytest.mark.parametrize(("ago", "gone"), [(0.0, False), (330.0, False), (330.0, True)])
async def test_a_factory_that_does_not_answer_is_reported_with_when_it_was_heard(ago, gone, monkeypatch):
    there = There(ago)
    if gone:
        there.net.gossip("f1.example.org").goodbye(there.net.now)
        there.net.collect(there.net.nodes["f1.example.org"])
        there.net.run(1.0)
    monkeypatch.setattr(remote, "PATIENCE_SECONDS", 0.02)
    there.lost = 1 << 30
    monkeypatch.setattr(remote, "duration", lambda seconds: f"{seconds // 60:.0f}m")
    with wording.raises(RefusedError, "remote.no-answer"):
        await there.machines()


async def test_an_unknown_or_ambiguous_name_is_refused():
    there = There()
    assert there.asking.find("f1") is there.asking.find("f1.example.org")
    with wording.raises(RefusedError, "factory.unknown"):
        there.asking.find("f9")
    there.net.add("f1.example.net", peers=["f0.example.org"])
    assert there.net.run(30.0, until=there.net.complete) < 30.0
    with wording.raises(RefusedError, "factory.ambiguous"):
        there.asking.find("f1")


async def test_only_answers_to_what_is_asked_are_kept_from_the_agent(monkeypatch):
    there = There()
    seen = []
    send = there.send

    def hear_all(data, address):
        seen.extend(data for _, _, data in there.net.recorded)
        assert not any(map(there.asking.take, seen)), "no other datagram is taken while one is asked"
        send(data, address)

    monkeypatch.setattr(there.asking, "_send", hear_all)
    await there.machines()
    assert seen
    assert not there.asking.take(seen[0])


async def test_without_a_key_nobody_is_asked():
    there = There()
    there.net.gossip("f0.example.org").set_keys(type(ring())([], "test"), there.net.now)
    with wording.raises(RefusedError, "remote.no-key"):
        await asyncio.wait_for(there.machines(), 1.0)


@pytest.mark.parametrize(
    ("machine", "code"), [("f1-07.example.org", "machine.elsewhere"), ("f9-07", "machine.unknown")]
)
def test_a_machine_with_the_name_of_another_factory_is_looked_for_there(machine, code):
    agent = SimpleNamespace(gossip=There().net.gossip("f0.example.org"))
    error = unknown_machine(machine, agent, make_settings(), f"logs {machine}")
    assert (error.status, error.problem.code) == (404, code)
    wording.check(error)


@pytest.mark.medium
async def test_a_command_reads_the_machines_from_the_first_address_that_answers(monkeypatch):
    monkeypatch.setattr(cli_remote, "SILENCE_SECONDS", 1.0)
    there = There()
    key = there.net.gossip("f0.example.org").keys.sealing
    with socket.socket(type=socket.SOCK_DGRAM) as silent, socket.socket(type=socket.SOCK_DGRAM) as live:
        silent.bind(("127.0.0.1", 0))
        live.bind(("127.0.0.1", 0))

        def reply():
            data, sender = live.recvfrom(2048)
            for answer in there.answer(data):
                live.sendto(answer, sender)

        def read(*peers):
            access = cli_remote.Access(tuple(peer.getsockname() for peer in peers), key, "test")
            return asyncio.to_thread(cli_remote.read_machines, access, 3)

        asyncio.get_running_loop().add_reader(live, reply)
        found = await read(silent, live)
        asyncio.get_running_loop().remove_reader(live)
        with wording.raises(ClientError, "remote.no-answer", hide=[silent.getsockname()[1]]):
            await read(silent)
    assert (found.factory, len(found.machines)) == ("f1.example.org", RUNNING + 3)
