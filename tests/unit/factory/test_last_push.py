"""When a factory names the hosts that lack its last push, and tells the others that it delivers it."""

import json
import time
from types import SimpleNamespace

import pytest

from vacnet.factory.host import boot_seconds
from vacnet.factory.last_push import PUSHING_SECONDS, LastPush
from vacnet.gossip.rows import FactoryRow, Rollout, SharedSettings, TargetRow, initial_window
from vacnet.gossip.table import Table
from vacnet.host.pushes import CURRENT, RECORD

OWN, OLD = SharedSettings(2, b"22222222"), SharedSettings(1, b"11111111")


@pytest.fixture
def last_push(tmp_path):
    """Of a host that got push 2 a while ago, beside wn02, which has it too, and wn03, which lacks it."""
    table = Table(FactoryRow(name="wn01", shared=OWN), 1, boot_seconds())
    for name, shared in (("wn02", OWN), ("wn03", OLD)):
        table.add(name, 1, boot_seconds()).row = FactoryRow(name=name, shared=shared)
    target = SimpleNamespace(space=SimpleNamespace(replacement=SimpleNamespace(is_stopped=True)))
    agent = SimpleNamespace(
        gossip=SimpleNamespace(table=table, keys=SimpleNamespace(sealing=None)),
        settings=SimpleNamespace(factory="wn01"),
        host=SimpleNamespace(is_settling=False),
        scheduler=SimpleNamespace(targets={"app": target}),
    )
    write_record(tmp_path, time.time() - 2 * PUSHING_SECONDS)
    return LastPush(tmp_path, agent, was_removed=lambda _name: False)


def write_record(config, switched_at):
    (config / CURRENT).mkdir(parents=True, exist_ok=True)
    push = {"generation": 2, "id": "2" * 16, "time": 0, "author": "", "is_for_all": True}
    push["switched_at"] = switched_at
    (config / CURRENT / RECORD).write_text(json.dumps(push))


async def test_others_are_told_of_deliveries_only_after_a_promise(last_push):
    for is_delivering in (False, True):
        assert (await last_push.deliveries(is_delivering=is_delivering)).behind == ("wn03",)
        assert last_push.describe().delivers == is_delivering


async def test_no_host_is_named_while_the_admins_command_may_still_run(last_push):
    write_record(last_push.config, time.time())
    assert (await last_push.deliveries(is_delivering=True)).behind == ()


@pytest.mark.parametrize(("stopped_on", "behind"), [("wn02", ()), ("wn03", ("wn03",))])
async def test_a_stopped_rollout_counts_only_on_hosts_that_have_the_push(last_push, stopped_on, behind):
    row = TargetRow(target="app", window=initial_window(0), rollout=Rollout(stopped=True))
    last_push.agent.gossip.table.factories[stopped_on].targets["app"] = row
    assert (await last_push.deliveries(is_delivering=True)).behind == behind
    assert last_push.describe().delivers == bool(behind)


@pytest.mark.parametrize("generation", [2, 3])
async def test_a_silent_host_with_another_push_keeps_this_one_from_being_delivered(last_push, generation):
    silent = last_push.agent.gossip.table.add("wn04", 1, boot_seconds() - 3600)
    silent.row = FactoryRow(name="wn04", shared=SharedSettings(generation, b"33333333"))
    answer = await last_push.deliveries(is_delivering=True)
    assert (answer.behind, answer.obstacle.code) == ((), "delivery.not-newest")
