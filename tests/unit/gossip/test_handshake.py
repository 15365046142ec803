"""How a factory gets into the space or back into it, who stays out, and two factories with one name."""

import pytest
from msgspec.structs import replace

from tests.unit.gossip.net import SECRET, SPACE, Faults, Net, row_of, space
from vacnet.gossip import constants
from vacnet.gossip.constants import EPOCH_STEP_MAX
from vacnet.gossip.core import AddressValidated, FactoryLive, NameConflict, VersionMismatch
from vacnet.gossip.liveness import Liveness
from vacnet.gossip.membership import MetMember
from vacnet.gossip.messages import Hello, Origin, Rival, Type, Welcome, decode, encode
from vacnet.gossip.security import (
    Header,
    Reject,
    derive_key,
    factory_id,
    key_id,
    open_body,
    read_header,
    seal,
)
from vacnet.gossip.versions import common_version
from vacnet.view.notices import name_conflict_addresses, name_conflict_warnings, why_unheard


def _space_of(count):
    return space(count, targets=3)


def test_two_that_know_nobody_stay_alone():
    net = Net()
    net.add("a")
    net.add("b")
    net.run(30.0)
    assert net.live("a") == {"a"}
    assert net.nodes["a"].sent == 0


@pytest.mark.parametrize("lister", ["a", "b"])
def test_one_entry_in_either_list_joins_two(lister):
    net = Net()
    net.add("a")
    net.add("b")
    net.set_peers(lister, ["b" if lister == "a" else "a"])
    assert net.run(5.0, until=net.complete) < 0.5
    assert [h.name for h in net.told("a", AddressValidated)] == ["b"]
    assert net.told("b", FactoryLive) == [FactoryLive("a")]


@pytest.mark.medium
def test_a_newcomer_that_lists_one_is_in_every_table_within_three_seconds():
    net = _space_of(20)
    net.add("new", peers=["f7"])
    net.set_row("new", row_of("target-0", net.now))
    assert net.run(10.0, until=net.complete) < 3.0


@pytest.mark.medium
def test_a_newcomer_listed_by_one_is_in_every_table_within_three_seconds_of_the_edit():
    net = _space_of(20)
    net.add("new")
    net.run(20.0)
    net.set_peers("f7", ["f0", "new"])
    assert net.run(10.0, until=net.complete) < 3.0


@pytest.mark.slow
def test_a_newcomer_that_starts_long_after_it_was_listed_is_in_within_five_seconds():
    net = _space_of(10)
    net.add("new")
    net.stop("new")
    net.set_peers("f7", ["f0", "new"])
    net.run(600.0)
    net.add("new")
    assert net.run(10.0, until=net.complete) < 5.0


@pytest.mark.medium
def test_a_newcomer_is_in_within_five_seconds_though_a_tenth_is_lost():
    slow = 0
    for seed in range(20):
        net = space(8, seed=seed, faults=Faults(loss=0.1), targets=2)
        net.add("new", peers=["f3"])
        slow += net.run(30.0, until=lambda net=net: net.complete()) > 5.0
    assert slow <= 1


@pytest.mark.medium
def test_two_spaces_become_one_when_one_factory_lists_one_of_the_other():
    net = Net()
    for side in ("a", "b"):
        for number in range(8):
            net.add(f"{side}{number}", peers=[f"{side}0"])
    net.run(10.0)
    assert net.live("a3") == {f"a{number}" for number in range(8)}
    net.set_peers("a5", ["b6"])
    assert net.run(10.0, until=net.complete) < 5.0


def test_a_whole_space_started_again_forms_from_the_peers_of_one_file():
    net = Net()
    names = [f"f{number}" for number in range(10)]
    for number, name in enumerate(names):
        net.add(name, host=f"10.0.0.{number}")
    net.set_peers("f4", names)
    assert net.run(10.0, until=net.complete) < 3.0
    for epoch, name in enumerate(names, start=2):
        net.add(name, epoch=epoch, peers=names if name == "f4" else [])
    assert net.run(10.0, until=net.complete) < 3.0


def test_members_met_before_are_tried_after_a_restart():
    net = _space_of(5)
    met = [(h.name, h.address) for h in net.told("f3", AddressValidated)]
    assert {name for name, _ in met} == {"f0", "f1", "f2", "f4"}
    net.add("f3", epoch=2).set_members([MetMember(*one) for one in met], net.now)
    net.collect(net.nodes["f3"])
    assert net.run(10.0, until=net.complete) < 3.0


def test_one_that_lists_itself_among_all_never_meets_itself():
    net = Net()
    names = ["a", "b", "c"]
    for name in names:
        net.add(name)
    for name in names:
        net.set_peers(name, names)
    assert net.run(10.0, until=net.complete) < 1.0
    net.run(60.0)
    assert net.live("a") == set(names)
    assert not net.gossip("a")._name_conflict.is_active(net.now)
    assert net.gossip("a").counters.rejects[Reject.ITSELF] == 1


def test_a_configured_peer_that_is_away_for_two_days_is_met_when_it_comes_back():
    net = Net()
    net.add("a")
    net.add("b")
    net.set_peers("a", ["b"])
    net.run(5.0, until=net.complete)
    net.stop("b")
    net.run(30.0)
    net.now += 2 * 86_400.0
    net.run(30.0)
    assert "b" not in net.gossip("a").table.factories
    assert net.gossip("a")._core.seeds.unanswered_peers() == [net.address("b")]
    net.add("b", epoch=2)
    assert net.run(10.0, until=net.complete) < 5.0


def test_an_excluded_factory_is_dropped_and_stays_out():
    net = _space_of(4)
    gossip = net.gossip("f1")
    config = gossip._core.config
    gossip.set_config(type(config)(config.factory, frozenset({"f2"})), net.now)
    net.run(20.0)
    assert net.live("f1") == {"f0", "f1", "f3"}
    assert net.live("f3") == {"f0", "f1", "f2", "f3"}
    assert gossip.counters.rejects[Reject.EXCLUDED] > 0


def test_joining_makes_the_tables_equal_and_says_so():
    net = _space_of(3)
    assert all(node.gossip.synced_at is not None for node in net.running())
    net.add("new")
    net.run(10.0)
    assert net.gossip("new").synced_at is None
    net.set_peers("new", ["f1"])
    net.run(3.0)
    assert net.gossip("new").synced_at is not None


def test_a_factory_that_moves_to_a_new_address_is_found_there():
    net = _space_of(4)
    net.stop("f2")
    net.add("f2", host="10.9.9.9", epoch=2, peers=["f3"])
    assert net.run(10.0, until=net.complete) < 3.0
    assert net.gossip("f1").table.factories["f2"].address == ("10.9.9.9", 995)


def test_a_welcome_names_members_enough_to_meet_all_without_any_row():
    net = _space_of(6)
    net.faults.drop = lambda data: data[3] not in {Type.HELLO, Type.WELCOME}
    net.add("new", peers=["f3"])
    net.run(2.0)
    assert net.live("new") == {"new", "f0", "f1", "f2", "f3", "f4", "f5"}


def test_a_factory_that_proved_itself_is_asked_for_its_rows_at_once():
    net = Net()
    net.faults.drop = lambda data: data[3] in {Type.SYNC, Type.ANN}
    net.add("a")
    net.set_row("a", row_of("atlas", net.now, can_start=1))
    net.add("b", peers=["a"])
    net.run(0.05)
    assert net.gossip("b").table.factories["a"].targets["atlas"].can_start == 1


def test_what_people_alone_read_goes_with_the_next_beat():
    net = _space_of(2)
    net.run(10.0)
    gossip = net.gossip("f1")
    version = gossip.table.me.version
    gossip.set_factory_row(replace(gossip.table.me.row, load=7.0), net.now)
    net.collect(net.nodes["f1"])
    assert gossip.table.me.version == version
    net.run(6.0)
    assert net.gossip("f0").table.factories["f1"].row.load == 7.0


def test_a_load_that_has_gone_back_before_the_beat_is_told_to_nobody():
    net = _space_of(2)
    net.run(10.0)
    gossip, row = net.gossip("f1"), net.gossip("f1").table.me.row
    for load in (7.0, row.load):
        gossip.set_factory_row(replace(row, load=load), net.now)
    net.run(6.0)
    assert (gossip.table.me.row.load, net.gossip("f0").table.factories["f1"].row.load) == (row.load, row.load)


def test_the_address_a_factory_advertises_is_used_once_it_answers_there():
    net = _space_of(2)
    gossip = net.gossip("f1")
    row = gossip.table.me.row
    net._at["10.7.7.7", 4000] = net.nodes["f1"]
    gossip.set_factory_row(type(row)(name="f1", instance=row.instance, advertise="10.7.7.7:4000"), net.now)
    net.collect(net.nodes["f1"])
    net.run(5.0)
    assert net.gossip("f0").table.factories["f1"].address == ("10.7.7.7", 4000)
    assert net.liveness("f0", "f1") is Liveness.LIVE


def test_an_advertised_address_that_does_not_answer_is_not_used():
    net = _space_of(2)
    gossip = net.gossip("f1")
    row = gossip.table.me.row
    gossip.set_factory_row(type(row)(name="f1", instance=row.instance, advertise="10.7.7.7:4000"), net.now)
    net.collect(net.nodes["f1"])
    net.run(30.0)
    assert net.gossip("f0").table.factories["f1"].address == net.address("f1")
    assert net.complete()


KEY = derive_key(SECRET, SPACE)


@pytest.mark.parametrize(
    ("theirs", "spoken"), [((1, 1), 1), ((0, 5), 1), ((2, 3), None), ((0, 0), None), ((3, 2), None)]
)
def test_the_highest_version_of_both_is_spoken(theirs, spoken):
    assert common_version(*theirs) == spoken


def _hello(net, at, lowest, highest):
    header = Header(Type.HELLO, key_id(SECRET), factory_id("later"), 1, 1)
    hello = Hello(7, b"instance", "later", lowest, highest, padding=bytes(300))
    net.deliver(seal(header, encode(hello), KEY), ("10.0.0.77", 995), net.address(at))


def test_somebody_of_later_versions_is_answered_not_asked_and_the_admin_is_told_now_and_then():
    net = space(2)
    for _ in range(5):
        _hello(net, "f0", 2, 3)
        net.run(1.0)
    [told] = net.told("f0", VersionMismatch)
    assert isinstance(told, VersionMismatch)
    assert told.message.endswith("upgrade vacnet on this host")
    assert "versions 2 to 3" in told.message
    net.run(constants.SENDER_WARNING_SECONDS)
    _hello(net, "f0", 2, 3)
    assert len(net.told("f0", VersionMismatch)) == 2
    assert "later" not in net.gossip("f0").table.factories


def test_a_range_that_reaches_down_to_ours_is_no_hindrance():
    net = space(1)
    _hello(net, "f0", 1, 9)
    assert net.told("f0", VersionMismatch) == []


def test_whoever_answers_in_other_versions_is_told_too_and_not_linked():
    net = space(1)
    there = ("10.0.0.77", 995)
    net.gossip("f0").set_peers([there], net.now)
    net.collect(net.nodes["f0"])
    net.run(0.1)
    [greeting] = [data for _, to, data in net.recorded if to == there]
    hello = decode(Type.HELLO, open_body(greeting, KEY))
    assert isinstance(hello, Hello)
    welcome = Welcome(hello.nonce, 5, b"instance", "later", 2, 3)
    header = Header(Type.WELCOME, key_id(SECRET), factory_id("later"), 1, 1)
    net.deliver(seal(header, encode(welcome), KEY), there, net.address("f0"))
    assert len(net.told("f0", VersionMismatch)) == 1
    assert "later" not in net.gossip("f0").table.factories


@pytest.mark.parametrize("epoch", [1, 4, 5, 6])
def test_a_factory_restarted_with_any_epoch_is_accepted_within_a_second(epoch):
    net = space(5, targets=1)
    net.add("f2", epoch=5, peers=["f0"])
    net.run(10.0, until=net.complete)
    net.run(5.0)
    net.add("f2", epoch=epoch, peers=["f0"])
    net.set_row("f2", row_of("target-0", net.now, can_start=7))
    assert net.run(20.0, until=net.complete) < 1.0
    assert net.gossip("f4").table.factories["f2"].targets["target-0"].can_start == 7
    assert net.nodes["f2"].epoch == net.gossip("f2").epoch
    assert not net.gossip("f2")._name_conflict.is_active(net.now)


def test_a_factory_restarted_with_an_empty_disk_and_without_peers_is_found_by_the_others():
    net = space(5, targets=1)
    net.add("f2", epoch=9, peers=["f0"])
    net.run(20.0)
    net.add("f2", epoch=1)
    assert net.run(60.0, until=net.complete) < 30.0


def test_a_factory_restarted_elsewhere_with_a_lower_epoch_waits_a_second_and_jumps():
    net = space(4)
    net.add("f2", epoch=9, peers=["f0"])
    net.run(20.0)
    net.stop("f2")
    net.add("f2", epoch=1, host="10.3.3.3", peers=["f0"])
    assert net.run(20.0, until=net.complete) < 4.0
    assert 9 < net.gossip("f2").epoch <= 9 + EPOCH_STEP_MAX
    assert net.told("f2", NameConflict) == []


def test_the_raised_epoch_comes_before_the_first_datagram_that_bears_it():
    net = space(2)
    net.add("f1", epoch=9, peers=["f0"])
    net.run(10.0)
    net.add("f1", epoch=1, peers=["f0"])
    net.run(10.0)
    epochs = [read_header(data).epoch for sender, _, data in net.recorded if sender == net.address("f1")]
    assert 9 < epochs[-1] == net.nodes["f1"].epoch  # and the net refuses what is not yet durable


def test_the_highest_epoch_of_all_is_not_jumped_over():
    net = space(2)
    net.add("f1", epoch=(1 << 32) - 2, peers=["f0"])
    net.run(10.0)
    net.add("f1", epoch=1, peers=["f0"])
    net.run(30.0)
    assert net.gossip("f1").epoch == 1


def test_a_life_whose_rows_nobody_got_leaves_equal_tables():
    net = space(4, targets=2)
    net.run(5.0)
    net.stop("f1")
    net.run(20.0)
    net.faults.cut = lambda sender, receiver: {sender, receiver} == {"f1", "f2"} or receiver == "f3"
    gossip = net.add("f1", epoch=2, peers=["f0"])
    net.run(5.0, until=lambda: net.gossip("f0").table.factories["f1"].epoch == 2)
    net.stop("f1")
    net.faults.cut = lambda _sender, _receiver: False
    assert gossip.epoch == 2
    net.add("late", peers=["f2"])
    assert net.run(60.0, until=net.complete) < 30.0


@pytest.mark.medium
@pytest.mark.parametrize("epochs", [(5, 5), (5, 6), (6, 5), (5, 5000)])
def test_two_running_factories_of_one_name_notice_each_other(epochs):
    net = space(5)
    net.add("one", alias="twin", epoch=epochs[0], peers=["f0"])
    net.run(20.0)
    net.add("two", alias="twin", epoch=epochs[1], peers=["f3"])
    net.run(20.0)
    for name in ("one", "two"):
        assert net.gossip(name)._name_conflict.is_active(net.now), name
        told = net.told(name, NameConflict)
        assert told[0].factory == "twin"


@pytest.mark.slow
def test_twins_do_not_race_epochs():
    net = space(5)
    net.add("one", alias="twin", epoch=5, peers=["f0"])
    net.add("two", alias="twin", epoch=5, peers=["f3"])
    net.run(600.0)
    assert max(net.gossip(name).epoch for name in ("one", "two")) == 5
    assert all(net.gossip(name)._name_conflict.is_active(net.now) for name in ("one", "two"))


@pytest.mark.slow
def test_twins_that_cannot_reach_each_other_slow_down_and_say_so():
    net = space(5)
    net.add("one", alias="twin", epoch=5, peers=["f0"])
    net.add("two", alias="twin", epoch=5, peers=["f3"])
    net.faults.cut = lambda sender, receiver: {sender, receiver} == {"one", "two"}
    net.run(600.0)
    assert max(net.gossip(name).epoch for name in ("one", "two")) < 6 + 6 * EPOCH_STEP_MAX
    assert all(net.gossip(name)._name_conflict.is_active(net.now) for name in ("one", "two"))


@pytest.mark.medium
def test_a_conflict_ends_when_the_twin_is_stopped():
    net = space(5)
    net.add("one", alias="twin", epoch=6, peers=["f0"])
    net.add("two", alias="twin", epoch=5, peers=["f3"])
    net.run(30.0)
    net.stop("one")
    net.run(120.0)
    assert not net.gossip("two")._name_conflict.is_active(net.now)
    assert net.complete()
    assert 6 < net.gossip("two").epoch <= 6 + EPOCH_STEP_MAX


def test_two_lives_that_are_told_of_the_same_past_do_not_jump_to_one_epoch():
    """Three bore one name and one died; or one without record and time hears of an older life of its own."""
    epochs = set()
    for seed in (1, 2):
        net = space(2, seed=seed)
        net.add("nobody")
        net.stop("nobody")
        _tell(net, 10, 9000, "nobody")
        net.run(20.0)
        epochs.add(net.gossip("f1").epoch)
    assert len(epochs) == 2
    assert min(epochs) > 10


def test_two_lives_that_took_one_epoch_are_told_apart():
    net = space(3)
    gossip = net.gossip("f1")
    gossip.set_factory_row(replace(gossip.table.me.row, processors_free=3), net.now)
    net.run(8.0)
    net.stop("f1")
    held = list(net.gossip("f0")._anti_entropy.origins([(net.gossip("f0").table.factories["f1"], 0)]))
    net.stop("f2")
    net.add("f0", epoch=2)
    net.add("f1", epoch=1, peers=["f0"])
    net.run(1.0)
    fresh = net.gossip("f0")
    for origin in held:  # as if told by one who knows the last life only
        known = fresh._membership.find_or_add(origin)
        assert known is not None
        fresh._membership.apply(known, origin)
    net.collect(net.nodes["f0"])
    assert net.run(20.0, until=lambda: net.gossip("f1").epoch > 1 and net.complete()) < 3.0


def test_a_new_life_that_is_first_known_by_hearsay_is_no_rival_of_itself():
    net = space(3)
    net.stop("f1")
    membership = net.gossip("f0")._membership
    assert membership.find_or_add(Origin("f1", 2, 0, 0, 0, 1, 0, "", 0, None, [])) is not None
    net.add("f1", epoch=2, peers=["f0"])
    assert net.run(20.0, until=net.complete) < 3.0
    assert net.gossip("f1").epoch == 2


def _tell(net, epoch, silence, where):
    """Tell f1 of another life of its name."""
    gossip = net.gossip("f1")
    gossip._core.now = net.now
    rival = Rival(epoch, b"another!", *net.address(where), silence)
    gossip._handshake._greet_rival(rival)
    net.collect(net.nodes["f1"])
    return gossip._name_conflict


def test_each_jump_doubles_the_wait_before_the_next():
    net = space(2)
    net.add("nobody")
    net.stop("nobody")
    waits = []
    for epoch in (10, 10_000, 20_000, 30_000):
        waits.append(_tell(net, epoch, 9000, "nobody").next_at - net.now)
        net.run(20.0)
        assert epoch < net.gossip("f1").epoch <= epoch + EPOCH_STEP_MAX
    assert waits == [1.0, 2.0, 4.0, 8.0]


def test_an_epoch_is_never_lowered():
    net = space(2)
    net.add("f1", epoch=7, peers=["f0"])
    net.run(10.0)
    _tell(net, 3, 0, "f1")
    net.run(5.0)
    assert net.gossip("f1").epoch == 7
    assert not net.gossip("f1")._name_conflict.is_active(net.now)


def test_nobody_believes_what_others_say_of_itself():
    net = space(3)
    net.set_row("f1", row_of("atlas", net.now, can_start=5))
    net.run(5.0)
    lie = net.gossip("f2").table.factories["f1"]
    lie.targets["atlas"] = row_of("atlas", net.now, can_start=99)
    lie.versions["atlas"] = 50
    lie.advance(lie.epoch, 50)
    net.run(30.0)
    assert net.gossip("f1").table.me.targets["atlas"].can_start == 5


def _twins(seed=1):
    net = space(4, seed)
    net.add("one", alias="twin", epoch=5, peers=["f0"])
    net.run(10.0)
    net.add("two", alias="twin", epoch=5, peers=["f3"])
    net.run(20.0)
    return net


def _conflict(net, at, of):
    known = net.gossip(at).table.factories.get(of)
    return known.conflict_address(net.now) if known else None


@pytest.mark.medium
@pytest.mark.parametrize("name", ["f0", "f1", "f2", "f3"])
def test_every_third_factory_knows_where_both_are(name):
    net = _twins()
    known = net.gossip(name).table.factories["twin"]
    assert {known.address, known.conflict_address(net.now)} == {net.address("one"), net.address("two")}
    (warning,) = name_conflict_warnings(net.gossip(name).table, net.now)
    ((address, problem),) = why_unheard(net.gossip(name), net.now).items()
    assert warning.code == problem.code == "name.conflict"
    assert "10.0.0.5:995" in warning.text
    assert "10.0.0.6:995" in warning.text
    assert name_conflict_addresses(net.gossip(name), net.now) == {address}
    assert f"{known.address[0]}:995" in problem.text


@pytest.mark.medium
def test_it_lasts_as_long_as_both_run_and_ends_a_minute_after():
    net = _twins()
    for _ in range(20):
        net.run(15.0)
        assert _conflict(net, "f1", "twin") is not None
    net.stop("two")
    net.run(90.0)
    assert _conflict(net, "f1", "twin") is None
    assert not name_conflict_addresses(net.gossip("f1"), net.now)


@pytest.mark.medium
@pytest.mark.parametrize("host", ["10.3.3.3", "10.0.0.3"])
@pytest.mark.parametrize("epoch", [1, 8, 9, 10])
def test_the_next_incarnation_of_a_factory_is_no_conflict_wherever_it_begins(epoch, host):
    net = space(4)
    net.add("f2", epoch=9, peers=["f0"])
    net.run(20.0)
    net.stop("f2")
    net.add("f2", epoch=epoch, host=host, peers=["f0"])
    others = ("f0", "f1", "f3")
    took = net.run(120.0, until=lambda: any(_conflict(net, name, "f2") for name in others))
    assert took >= 120.0
    assert net.complete()
