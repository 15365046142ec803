"""A factory that an admin removes is gone everywhere, and back if it runs."""

import pytest

from tests.unit.gossip.net import space
from vacnet.gossip.core import NameConflict


def remove(net, name, *, at):
    net.gossip(at).remove_factory(name, net.now)
    net.collect(net.nodes[at])


def knowing(net, name):
    """Return the running factories that expect or count a factory."""
    tables = {node.name: node.gossip.table for node in net.running()}
    return {
        at
        for at, table in tables.items()
        if name in [one.name for one in (*table.expected(net.now), *table.counted(net.now))]
    }


@pytest.mark.parametrize("says_goodbye", [True, False])
def test_a_removal_reaches_all_and_also_a_factory_that_was_cut_off(says_goodbye):
    net = space(4, targets=1)
    if says_goodbye:
        net.gossip("f3").goodbye(net.now)
        net.collect(net.nodes["f3"])
    net.stop("f3")
    net.run(20.0)
    net.faults.cut = lambda *ends: "f2" in ends
    remove(net, "f3", at="f1")
    net.run(5.0)
    assert knowing(net, "f3") == {"f2"}
    net.faults.cut = lambda *_ends: False
    net.run(20.0, until=net.complete)
    assert (knowing(net, "f3"), net.equal()) == (set(), True)


def test_two_removals_at_once_are_one():
    net = space(3)
    net.stop("f2")
    net.run(20.0)
    for at in ("f0", "f1", "f0"):
        remove(net, "f2", at=at)
    assert (knowing(net, "f2"), net.equal()) == (set(), True)


@pytest.mark.parametrize("name", ["f0", "f1", "nobody"])
def test_a_live_or_unknown_factory_is_not_removed(name):
    net = space(2)
    remove(net, name, at="f0")
    assert net.complete()


@pytest.mark.parametrize("epoch", [1, 2, 3], ids=["state lost", "that of the removal", "higher"])
def test_a_removed_factory_that_starts_is_back(epoch):
    net = space(3, targets=1)
    net.stop("f2")
    net.run(20.0)
    remove(net, "f2", at="f0")
    net.run(5.0)
    net.add("f2", epoch=epoch, peers=["f0"])
    net.run(30.0, until=net.complete)
    assert (net.complete(), len(knowing(net, "f2"))) == (True, 3)


@pytest.mark.parametrize("seed", range(10))
def test_a_factory_that_was_only_cut_off_is_back_with_its_rows_and_without_a_conflict(seed):
    net = space(4, seed, targets=1)
    net.faults.cut = lambda sender, receiver: (sender < "f2") != (receiver < "f2")
    net.run(20.0)
    remove(net, "f3", at="f0")
    net.run(5.0)
    net.faults.cut = lambda *_ends: False
    net.run(60.0, until=net.complete)
    assert (net.complete(), net.told("f3", NameConflict)) == (True, [])
    assert list(net.gossip("f0").table.factories["f3"].targets) == ["target-0"]
